//! Proposals on a follower, whose leader is behind a proxy that tampers with forwarded commands.

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::state::CheckedState;
use super::example::simulation::{SETTINGS, format};
use super::host::error::{ErrorKind, ProposeError};
use super::host::storage::{bootstrap, voter_node};
use super::host::{Host, Result};
use super::net::client::Client;
use super::net::forward::{FORWARD_PREFIX, decode_request};
use super::net::guard::Gate;
use super::net::listen::accept;
use super::net::lookup::{Resolver, look_up};
use super::server::calls::Shared;
use super::server::pending::Pending;
use super::server::{Event, Server};
use bytes::Bytes;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::cell::RefCell;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

const WAIT: Duration = Duration::from_secs(60);

/// The only voter, which is node 1, or an observer.
struct Node {
    address: SocketAddr,
    shared: Arc<Shared>,
    events: SyncSender<Event>,
}

impl Node {
    /// Each node advertises `proxy`, so that all requests to the leader go there.
    fn start(id: i32, proxy: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, proxy) = (listener.local_addr()?, proxy.to_string().parse::<Address>()?);
        let (report, started) = mpsc::channel();
        thread::spawn(move || -> Result<()> {
            let (mut disk, clock) = (MemoryDisk::new(0), SystemClock::new());
            let mut random = SeededRandom::new(id.try_into()?);
            let node = format(&mut disk, ("c", id), proxy.clone(), &mut random)?;
            if id == 1 {
                bootstrap(&mut disk, VoterSet::new([voter_node(&node)]), clock.timestamp())?;
            }
            let state = CheckedState::default();
            let host = Host::start(SETTINGS, &[proxy], state, disk, random, &clock)?;
            let (events, inbox) = mpsc::sync_channel(100);
            let resolver = Resolver::new(Box::new(look_up));
            let mut server =
                Server::new(host, clock, events.clone(), resolver, Gate::default(), usize::MAX);
            let _listeners = accept(vec![listener], (100, 0), events.clone(), Gate::default())?;
            let (shared, timer) = (Arc::clone(&server.shared), Arc::clone(&server.shared));
            thread::spawn(move || timer.keep_time_limits());
            report.send(Self { address, shared: Arc::clone(&shared), events }).unwrap();
            server.run(&inbox).unwrap();
            shared.with(|calls| calls.report_end(Ok(())));
            Ok(())
        });
        Ok(started.recv()?)
    }

    fn propose(&self, command: &'static str, timeout: Duration) -> Result<Vec<u8>, ProposeError> {
        let (promise, pending) = Pending::new();
        self.shared.with(|calls| {
            let key = calls.new_key(timeout);
            calls.proposals.add(key, command.into(), promise);
        });
        self.events.send(Event::Wake).unwrap();
        pending.wait()
    }

    fn topics(&self) -> Result<Bytes> {
        Ok(Client::new(&[self.address.to_string().parse()?]).send(b"list")?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.shared.with(|calls| calls.stop_at = Some(Instant::now()));
    }
}

/// Passes a frame to the leader, and returns its response.
type Relay<'a> = &'a dyn Fn(&[u8]) -> Bytes;

/// Starts a leader and its follower. `tamper` gets each frame of forwarded commands and their number,
/// and returns the response, or `None` to close the connection.
fn start(
    tamper: impl Fn(&[u8], usize, Relay<'_>) -> Option<Bytes> + Send + Sync + 'static,
) -> Result<(Node, Node)> {
    let proxy = TcpListener::bind("127.0.0.1:0")?;
    let (address, tamper) = (proxy.local_addr()?, Arc::new(tamper));
    let leader = Node::start(1, address)?;
    let target = leader.address;
    let serve = move |client: TcpStream| -> Result<()> {
        let deadline = || Instant::now() + WAIT;
        let frames = |stream: TcpStream| Gate::default().wrap(stream.into(), None, deadline());
        let mut client = frames(client)?;
        let server = RefCell::new(frames(TcpStream::connect(target)?)?);
        let relay = |frame: &[u8]| {
            server.borrow_mut().write(frame, deadline())?;
            server.borrow_mut().read(u32::MAX, deadline())
        };
        loop {
            let frame = client.read(u32::MAX, deadline())?;
            let response = if frame.starts_with(FORWARD_PREFIX) {
                let count = decode_request(&frame, "c")?.unwrap().len();
                tamper(&frame, count, &|frame| relay(frame).unwrap()).ok_or("it is closed")?
            } else {
                relay(&frame)?
            };
            client.write(&response, deadline())?;
        }
    };
    thread::spawn(move || {
        for client in proxy.incoming().map_while(Result::ok) {
            let serve = serve.clone();
            thread::spawn(move || serve(client));
        }
    });
    Ok((leader, Node::start(2, address)?))
}

/// Proposes until a command times out for this reason, which a slow machine can delay.
fn assert_not_applied(follower: &Node, reason: &str) {
    let has_reason = |_| match follower.propose("create a", Duration::from_millis(500)) {
        Err(ProposeError::NotApplied(error)) => {
            assert_eq!(error.kind(), ErrorKind::TimedOut);
            error.to_string().contains(reason)
        }
        other => panic!("{other:?}"),
    };
    assert!((0..120).any(has_reason), "no error has: {reason}");
}

#[test]
fn a_leader_that_closes_each_connection_gets_no_command() -> Result<()> {
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&sent);
    let (_leader, follower) = start(move |_, count, _| {
        counter.fetch_add(count, Ordering::SeqCst);
        None
    })?;
    assert_not_applied(&follower, "does not respond");
    assert_eq!(sent.load(Ordering::SeqCst), 0);
    Ok(())
}

#[test]
fn a_leader_refuses_another_cluster_id_and_a_later_version() -> Result<()> {
    // The last bytes of the cluster id, and of the version.
    for (index, reason) in [(8, "another cluster"), (3, "finish the upgrade")] {
        let (leader, follower) = start(move |frame, _, relay| {
            let mut frame = [frame, b"\0\0\0\x08create b"].concat();
            frame[index] += 1;
            Some(relay(&frame))
        })?;
        assert_not_applied(&follower, reason);
        assert_eq!(leader.topics()?, "");
    }
    Ok(())
}

#[test]
fn a_rejected_command_is_sent_again() -> Result<()> {
    let attempts = AtomicUsize::new(0);
    let (_leader, follower) = start(move |frame, count, relay| {
        let is_rejected = attempts.fetch_add(count, Ordering::SeqCst) < 3 && count > 0;
        Some(if is_rejected { Bytes::from_static(&[0, 1]) } else { relay(frame) })
    })?;
    assert_eq!(follower.propose("create a", WAIT)?, b"created");
    Ok(())
}

#[test]
fn a_command_without_a_valid_response_is_unknown_and_is_never_sent_again() -> Result<()> {
    let responses: [Option<&[u8]>; 7] = [
        None,
        Some(&[]),
        Some(&[9]),
        Some(&[0, 2]),
        Some(&[0, 9]),
        Some(&[0, 1, 1]),
        Some(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff]),
    ];
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&sent);
    let (_leader, follower) = start(move |frame, count, relay| {
        let response = relay(frame);
        match responses.get(counter.fetch_add(count, Ordering::SeqCst)) {
            Some(invalid) if count > 0 => invalid.map(Bytes::from_static),
            _ => Some(response),
        }
    })?;
    for response in responses {
        let result = follower.propose("create a", WAIT);
        assert!(matches!(result, Err(ProposeError::Unknown(_))), "{response:?}: {result:?}");
    }
    assert_eq!(follower.propose("list", WAIT)?, b"a");
    assert_eq!(sent.load(Ordering::SeqCst), responses.len() + 1);
    Ok(())
}

#[test]
fn a_response_may_take_over_ten_seconds_if_its_caller_waits() -> Result<()> {
    let (_leader, follower) = start(|frame, count, relay| {
        thread::sleep(Duration::from_secs(if count > 0 { 11 } else { 0 }));
        Some(relay(frame))
    })?;
    assert_eq!(follower.propose("create a", Duration::MAX)?, b"created");
    Ok(())
}

#[test]
fn a_committed_command_that_the_local_state_lacks_is_unknown() -> Result<()> {
    let (_leader, follower) = start(|frame, count, relay| {
        let mut response = relay(frame).to_vec();
        if count > 0 {
            // The first byte of the offset.
            response[2] = 1;
        }
        Some(response.into())
    })?;
    let is_committed = |_| {
        let result = follower.propose("create a", Duration::from_secs(1));
        matches!(result.unwrap_err(), ProposeError::Unknown(it) if it.to_string().contains("is committed"))
    };
    assert!((0..60).any(is_committed));
    Ok(())
}

#[test]
fn a_frame_that_is_cut_short_or_has_too_much_is_invalid() {
    let header = b"\xff\xfd\0\0\0\0\0\x01c";
    let frame = Bytes::from([&header[..], b"\0\0\0\x02ab"].concat());
    assert_eq!(decode_request(&frame, "c").unwrap(), Ok(vec!["ab".into()]));
    for length in (FORWARD_PREFIX.len()..frame.len()).filter(|&length| length != header.len()) {
        assert!(decode_request(&frame.slice(..length), "c").is_err(), "{length}");
    }
    let too_large = [vec![0, 0x10, 0, 1], vec![0; (1 << 20) + 1]].concat();
    for commands in [vec![0; 4 * 1_001], too_large] {
        assert!(decode_request(&[&header[..], &commands].concat().into(), "c").is_err());
    }
}

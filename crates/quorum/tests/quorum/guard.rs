//! Peers that are refused, silent or slow, and guards that panic.

use crate::cluster::{
    Cluster, Log, Result, SHORT, WAIT, commit, in_parallel, shut_down, wait_until,
};
use crate::peers::{IDENTIFY, Peer, connect, exchange};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{Config, Guard, GuardedStream, Node, Socket, Status};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::panic::{RefUnwindSafe, UnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const WARNING: &str = "guarded connection";

const fn assert_auto_traits<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}

const _: () = assert_auto_traits::<(Config, Node, Status)>();

/// A guard that leaves all bytes as they are, and first passes the name of each call to a hook.
#[derive(Clone)]
struct Hooks(Arc<Hook>);

type Hook = dyn Fn(&str) -> io::Result<()> + Send + Sync;

struct Stream(Socket, Hooks);

impl Guard for Hooks {
    fn connect(&self, _: &str, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        self.0("connect")?;
        Ok(Box::new(Stream(socket, self.clone())))
    }

    fn accept(&self, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        self.0("accept")?;
        Ok(Box::new(Stream(socket, self.clone())))
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.1.0("read")?;
        self.0.read(buffer)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.0("write")?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let _is_ignored = self.1.0("drop");
    }
}

fn start(
    mut config: Config,
    hook: impl Fn(&str) -> io::Result<()> + Send + Sync + 'static,
) -> Result<Node> {
    config.set_guard(Hooks(Arc::new(hook)));
    Ok(Node::start(config, Log::default())?)
}

/// Fails one call of a guard while it is on, with a text that only this test logs.
struct Fault {
    call: &'static str,
    text: String,
    is_on: AtomicBool,
    count: AtomicU32,
}

impl Fault {
    fn new(cluster: &Cluster, call: &'static str, is_on: bool) -> Arc<Self> {
        let text = format!("{call} fails in {}.", cluster.name());
        Arc::new(Self { call, text, is_on: is_on.into(), count: 0.into() })
    }

    fn check(&self, call: &str) -> io::Result<()> {
        if call != self.call || !self.is_on.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.count.fetch_add(1, Ordering::SeqCst);
        Err(io::Error::other(&*self.text))
    }
}

#[test]
fn a_refused_node_backs_off_and_both_sides_warn_rarely() -> Result {
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(2, 1)?;
    let fault = Fault::new(&cluster, "accept", true);
    let refusal = Arc::clone(&fault);
    let leader = start(cluster.config(0), move |call| refusal.check(call))?;
    let began_at = Instant::now();
    let refused = start(Config::new(cluster.directory(1), &cluster.addresses[..1]), |_| Ok(()))?;
    wait_until("the node has tried nine times", || fault.count.load(Ordering::SeqCst) >= 9);
    assert!(began_at.elapsed() >= 8 * Duration::from_millis(250), "{:?}", began_at.elapsed());
    warnings.await_rare(&[WARNING, &fault.text]);
    warnings.await_rare(&["closed a guarded connection", &cluster.addresses[0]]);
    assert_eq!(refused.status().end_offset, 0);

    fault.is_on.store(false, Ordering::SeqCst);
    commit(&refused, "a")?;
    shut_down(&[leader, refused])
}

#[test]
fn a_silent_or_slow_client_loses_its_connection_and_delays_no_other() -> Result {
    let warnings = Warnings::from_now();
    let stall = |is_silent: bool| {
        let cluster = Cluster::new(2, 1)?;
        let leader = start(cluster.config(0), |_| Ok(()))?;
        let began_at = Instant::now();
        let mut stalled = connect(&cluster.addresses[0])?;
        let admitted = connect(&cluster.addresses[0])?;
        exchange(&admitted, IDENTIFY)?;
        if !is_silent {
            let mut socket = stalled.try_clone()?;
            thread::spawn(move || {
                for byte in [0, 0, 1].into_iter().chain([0; 250]) {
                    socket.write_all(&[byte])?;
                    thread::sleep(SHORT);
                }
                io::Result::Ok(())
            });
        }
        let (observer, _) = cluster.start(1)?;
        commit(&observer, "a")?;
        let read = stalled.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(read, Ok(0) | Err(io::ErrorKind::ConnectionReset)), "{read:?}");
        // It has ten seconds, and a connection that has sent a frame has sixty.
        assert!((10..55).contains(&began_at.elapsed().as_secs()), "{:?}", began_at.elapsed());
        warnings.await_rare(&[WARNING, &stalled.local_addr()?.to_string()]);
        thread::sleep(SHORT);
        exchange(&admitted, IDENTIFY)?;
        shut_down(&[leader, observer])
    };
    in_parallel([true, false], stall).map(drop)
}

#[test]
fn a_silent_or_slow_server_loses_its_connection_and_the_node_finds_the_leader() -> Result {
    let warnings = Warnings::from_now();
    let stall = |is_silent: bool| {
        let cluster = Cluster::new(3, 1)?;
        let (close, closed) = mpsc::channel();
        let _stalled = Peer::new(&cluster.addresses[2], move |mut socket: TcpStream| {
            if is_silent {
                let _is_reset = io::copy(&mut socket, &mut io::sink());
            } else {
                socket.write_all(&[0, 1, 0, 0])?;
                while socket.write_all(&[0]).is_ok() {
                    thread::sleep(SHORT);
                }
            }
            Ok(close.send(())?)
        })?;
        let nodes = [&cluster.addresses[0], &cluster.addresses[2]];
        let node = start(Config::new(cluster.directory(1), nodes), |_| Ok(()))?;
        closed.recv_timeout(WAIT)?;
        warnings.await_rare(&[WARNING, &cluster.addresses[2]]);
        let (leader, _) = cluster.start(0)?;
        commit(&node, "a")?;
        shut_down(&[leader, node])
    };
    in_parallel([true, false], stall).map(drop)
}

#[test]
fn a_guard_that_panics_costs_only_that_connection() -> Result {
    const MAX_CONNECTIONS: u32 = 8;
    let warnings = Warnings::from_now();
    let panic_in = |(call, id): (&'static str, usize)| {
        let cluster = Cluster::new(2, 1)?;
        let fault = Fault::new(&cluster, call, false);
        let start_node = |index: usize| {
            let mut config = Config::new(cluster.directory(index), &cluster.addresses[..1]);
            config.max_connections = MAX_CONNECTIONS as usize;
            let fault = Arc::clone(&fault);
            start(config, move |call| {
                if index == id && fault.check(call).is_err() {
                    // Unlike `panic!`, this prints no backtrace, which is slow.
                    resume_unwind(Box::new(fault.text.clone()));
                }
                Ok(())
            })
        };
        let nodes = [start_node(0)?, start_node(1)?];
        nodes[1].caught_up(WAIT).wait()?;

        // The observer has a connection for its fetches, and needs one to forward.
        fault.is_on.store(true, Ordering::SeqCst);
        wait_until("each connection could have been lost", || {
            let _may_fail = nodes[1].propose("a", SHORT).wait();
            let _may_fail = exchange(connect(&cluster.addresses[id]).unwrap(), IDENTIFY);
            fault.count.load(Ordering::SeqCst) > MAX_CONNECTIONS
                && warnings.count(&[WARNING, &fault.text]) > 0
        });
        // A node has a limit for panics, and one for the handshakes of each direction.
        let count = warnings.count(&[&fault.text]);
        assert!(count <= 3 * warnings.most_of_one_kind(), "{count} warnings of {call}");
        fault.is_on.store(false, Ordering::SeqCst);
        commit(&nodes[1], "b")?;
        nodes[1].add_voter(&cluster.nodes[1], WAIT).wait()?;

        // The node's own thread drops the connections that are idle.
        fault.is_on.store(true, Ordering::SeqCst);
        shut_down(&nodes)
    };
    let cases = [
        ("connect", 1),
        ("accept", 0),
        ("read", 0),
        ("read", 1),
        ("write", 0),
        ("write", 1),
        ("drop", 0),
        ("drop", 1),
    ];
    in_parallel(cases, panic_in).map(drop)
}

#[test]
fn a_node_without_a_guard_says_that_its_peer_uses_tls() -> Result {
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(1, 1)?;
    let (node, _) = cluster.start(0)?;
    connect(&cluster.addresses[0])?.write_all(&[0x16, 3, 1, 7])?;
    wait_until("the node warns", || warnings.count(&["369295623 bytes", "the peer uses TLS"]) > 0);
    shut_down(&[node])
}

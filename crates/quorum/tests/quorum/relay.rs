//! With a guard, no byte is sent or served outside it. Each node advertises the address of a relay,
//! which records all bytes, and listens on another one.

use crate::cluster::{
    Cluster, Result, WAIT, commit, free_address, in_parallel, leader, shut_down, wait_until,
};
use crate::peers::{IDENTIFY, Peer, connect, write_frame};
use kafka_coordination_quorum::{Guard, GuardedStream, Socket};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, mem};

const GREETING: &[u8; 6] = b"masked";

/// A guard whose bytes the test can read. It keeps each host to which it has connected.
#[derive(Clone, Default)]
struct Mask(Arc<Mutex<BTreeSet<String>>>);

impl Guard for Mask {
    fn connect(&self, host: &str, mut socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        self.0.lock().unwrap().insert(host.into());
        socket.write_all(GREETING)?;
        Ok(Box::new(Masked { socket, unsent: Vec::new() }))
    }

    fn accept(&self, mut socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        let mut greeting = [0; 6];
        socket.read_exact(&mut greeting)?;
        if greeting != *GREETING {
            return Err(io::Error::other("the greeting is wrong"));
        }
        Ok(Box::new(Masked { socket, unsent: Vec::new() }))
    }
}

/// It inverts each byte, and sends nothing before a flush.
struct Masked {
    socket: Socket,
    unsent: Vec<u8>,
}

fn invert(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| !byte).collect()
}

impl Read for Masked {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.socket.read(buffer)?;
        invert(&buffer[..count]).as_slice().read(buffer)
    }
}

impl Write for Masked {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unsent.write(&invert(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all(&mem::take(&mut self.unsent))
    }
}

/// For each connection, the bytes of its requests and those of its responses.
#[derive(Clone, Default)]
struct Recording(Arc<Mutex<Vec<[Vec<u8>; 2]>>>);

impl Recording {
    fn relay(&self, address: &str, target: &str) -> Result<Peer> {
        let recording = self.clone();
        let target = target.to_owned();
        Peer::new(address, move |client| {
            let server = TcpStream::connect(&target)?;
            let mut connections = recording.0.lock().unwrap();
            let index = connections.len();
            connections.push(Default::default());
            drop(connections);
            let directions = [(0, &client, &server), (1, &server, &client)];
            let copy = |(direction, mut from, mut to): (usize, &TcpStream, &TcpStream)| {
                let mut buffer = [0; 4096];
                while let Ok(count @ 1..) = from.read(&mut buffer) {
                    recording.0.lock().unwrap()[index][direction].extend(&buffer[..count]);
                    if to.write_all(&buffer[..count]).is_err() {
                        break;
                    }
                }
                Ok(to.shutdown(Shutdown::Both)?)
            };
            in_parallel(directions, copy).map(drop)
        })
    }

    /// Asserts that all bytes are the guard's. Returns the API key of each request with a response.
    fn served_keys(&self) -> BTreeSet<i16> {
        let connections = self.0.lock().unwrap().clone();
        let mut keys = BTreeSet::new();
        for [requests, responses] in connections {
            let (greeting, requests) = requests.split_at(requests.len().min(GREETING.len()));
            assert!(GREETING.starts_with(greeting), "a connection begins with {greeting:?}");
            let exchanges = masked_frames(requests).into_iter().zip(masked_frames(&responses));
            keys.extend(exchanges.map(|(request, _)| i16::from_be_bytes([request[0], request[1]])));
        }
        keys
    }
}

/// The last frame can be cut short, and is then left out.
fn masked_frames(bytes: &[u8]) -> Vec<Vec<u8>> {
    let bytes = invert(bytes);
    let mut rest = &bytes[..];
    let mut frames = Vec::new();
    while let Some((&length, after)) = rest.split_first_chunk() {
        let length = u32::from_be_bytes(length) as usize;
        assert!(length < 1 << 20, "these bytes are not masked: {:?}", invert(rest));
        let Some((frame, after)) = after.split_at_checked(length) else { break };
        frames.push(frame.to_vec());
        rest = after;
    }
    frames
}

#[track_caller]
fn assert_serves_no_plain_frame(address: &str) -> Result {
    let api_versions = b"\0\x12\0\0\0\0\0\x01\xff\xff";
    for request in [IDENTIFY, b"\xff\xfe", b"\xff\xffplain", b"\xff\xfd\0\x01", api_versions] {
        let mut socket = connect(address)?;
        write_frame(&socket, request)?;
        let read = socket.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(read, Ok(0) | Err(io::ErrorKind::ConnectionReset)), "{read:?}");
    }
    Ok(())
}

#[test]
fn each_byte_of_each_path_passes_through_the_guard() -> Result {
    let mut cluster = Cluster::unformatted(3)?;
    let recording = Recording::default();
    let listened = [(); 3].map(|()| free_address());
    let relays = cluster.addresses.iter().zip(&listened).map(|(at, to)| recording.relay(at, to));
    let _relays = relays.collect::<Result<Vec<_>>>()?;
    // A certificate has a name, so the guard must never get the address that the name has led to.
    for address in &mut cluster.addresses {
        *address = address.replace("127.0.0.1", "localhost");
    }
    let mask = Mask::default();
    let join = |id: usize| {
        let mut config = cluster.config(id);
        config.set_guard(mask.clone());
        config.listen_address = Some(listened[id].clone());
        config.records_per_snapshot = 5;
        config.snapshot_retention = Duration::ZERO;
        cluster.join(id, config)
    };
    let joined = in_parallel(0..3, |id| {
        if id == 2 {
            // The others are in `prepare` until this node comes.
            wait_until("node 0 listens", || connect(&listened[0]).is_ok());
            assert_serves_no_plain_frame(&listened[0])?;
        }
        join(id)
    })?;
    let (mut nodes, logs): (Vec<_>, Vec<_>) = joined.into_iter().unzip();
    assert_serves_no_plain_frame(&listened[leader(&nodes)])?;
    for node in nodes.iter().cycle().take(9) {
        commit(node, "masked")?;
    }
    assert!(logs[2].commands().iter().all(|command| command == "masked"));
    wait_until("each node has a snapshot", || (0..3).all(|id| cluster.has_snapshot(id)));

    let paths = [
        ("Fetch", 1),
        ("ApiVersions", 18),
        ("Vote", 52),
        ("BeginQuorumEpoch", 53),
        ("EndQuorumEpoch", 54),
        ("FetchSnapshot", 59),
        ("DescribeCluster", 60),
        ("AddRaftVoter", 80),
        ("RemoveRaftVoter", 81),
        ("the voters", -2),
        ("forwarded commands", -3),
        ("the first start", -4),
    ];
    // On a slow machine, a leader can have stopped before its resignation has a response.
    for attempt in 0.. {
        let id = leader(&nodes);
        nodes[id].shut_down(WAIT).wait()?;
        fs::remove_dir_all(cluster.directory(id))?;
        nodes[id] = join(id)?.0;
        nodes[id].add_voter(&nodes[id].status().local, WAIT).wait()?;
        let served = recording.served_keys();
        let missing: Vec<_> = paths.iter().filter(|(_, key)| !served.contains(key)).collect();
        if missing.is_empty() {
            break;
        }
        assert!(attempt < 5, "no relay has seen {missing:?}");
    }
    shut_down(&nodes)?;
    recording.served_keys();
    assert_eq!(Vec::from_iter(&*mask.0.lock().unwrap()), ["localhost"]);
    Ok(())
}

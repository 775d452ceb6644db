//! Nodes and a client, behind a name of whose addresses only one is the leader's.

#[allow(dead_code, clippy::duplicate_mod, reason = "this copy calls the `lookup` below")]
#[path = "../../src/net/client.rs"]
mod client;
#[path = "../../../../tests/support/silent.rs"]
mod silent;

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::state::CheckedState;
use super::example::simulation::{SETTINGS, format};
use super::host::storage::{Disk, bootstrap, voter_node};
use super::host::{Host, Result};
use super::net::guard::Gate;
use super::net::listen::accept;
use super::net::lookup::Resolver;
use super::net::{connection, guard, route};
use super::server::Server;
use client::Client;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

mod lookup {
    use super::{Address, SocketAddr};
    use std::collections::BTreeMap;
    use std::io;
    use std::sync::Mutex;

    static NAMES: Mutex<BTreeMap<&str, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

    pub(super) fn supply(name: &'static str, addresses: &[SocketAddr]) {
        NAMES.lock().unwrap().insert(name, addresses.into());
    }

    /// Each lookup swaps the first two of three addresses, so the last never comes first.
    pub(super) fn look_up(name: &Address) -> io::Result<Vec<SocketAddr>> {
        let mut names = NAMES.lock().unwrap();
        let addresses = names.get_mut(&*name.host).ok_or(io::ErrorKind::NotFound)?;
        if addresses.len() == 3 {
            addresses.swap(0, 1);
        }
        Ok(addresses.clone())
    }
}

const LEADER_ID: i32 = 1;

/// The only voter, or an observer. It stops when this is dropped.
struct Node {
    address: SocketAddr,
    /// The end of its log after each turn.
    end_offsets: Receiver<i64>,
}

impl Node {
    /// All nodes have one name, which is also their bootstrap server.
    fn start(id: i32, name: &str) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, name) = (listener.local_addr()?, Address { host: name.into(), port: 1 });
        let (sender, end_offsets) = mpsc::channel();
        thread::spawn(move || -> Result<()> {
            let (mut disk, clock) = (MemoryDisk::new(0), SystemClock::new());
            let mut random = SeededRandom::new(id.try_into()?);
            let node = format(&mut disk, ("c", id), name.clone(), &mut random)?;
            if id == LEADER_ID {
                bootstrap(&mut disk, VoterSet::new([voter_node(&node)]), clock.timestamp())?;
            }
            let state = CheckedState::default();
            let host = Host::start(SETTINGS, &[name], state, disk.clone(), random, &clock)?;
            let (events, inbox) = mpsc::sync_channel(1);
            let resolver = Resolver::new(Box::new(lookup::look_up));
            let mut server =
                Server::new(host, clock, events.clone(), resolver, Gate::default(), usize::MAX);
            let _listeners = accept(vec![listener], (100, 0), events, Gate::default())?;
            loop {
                server.turn(&inbox)?;
                sender.send(disk.synced_end_offset()?)?;
            }
        });
        Ok(Self { address, end_offsets })
    }

    fn joins(&self) -> bool {
        (0..450).any(|_| {
            thread::sleep(Duration::from_millis(100));
            self.end_offsets.try_iter().any(|offset| offset > 0)
        })
    }
}

#[test]
fn a_node_and_a_client_pass_a_silent_address_and_one_that_never_responds() -> Result<()> {
    let (silent, hung) = (silent::bind("127.0.0.1:0"), TcpListener::bind("127.0.0.1:0")?);
    let leader = Node::start(LEADER_ID, "silent.test")?;
    for name in ["silent.test", "silent-for-client.test"] {
        lookup::supply(name, &[silent.local_addr()?, hung.local_addr()?, leader.address]);
    }
    let node = Node::start(2, "silent.test")?;
    let voters = Client::new(&["silent-for-client.test:1".parse()?]).describe();
    assert!(node.joins());
    assert_eq!(voters?.0, LEADER_ID);
    Ok(())
}

#[test]
fn a_node_leaves_its_own_address_and_a_client_passes_it() -> Result<()> {
    let (leader, node) = (Node::start(LEADER_ID, "all.test")?, Node::start(2, "all.test")?);
    for name in ["all.test", "all-for-client.test"] {
        lookup::supply(name, &[node.address, leader.address]);
    }
    assert!(node.joins());
    assert_eq!(Client::new(&["all-for-client.test:1".parse()?]).send(b"create a")?, "created");
    Ok(())
}

#[test]
fn a_client_follows_a_node_to_a_leader_that_it_does_not_know() -> Result<()> {
    let (leader, node) = (Node::start(LEADER_ID, "hint.test")?, Node::start(2, "hint.test")?);
    lookup::supply("hint.test", &[leader.address]);
    lookup::supply("hint-for-client.test", &[node.address]);
    assert!(node.joins());
    let nodes = ["hint-for-client.test:1".parse()?];
    assert_eq!(Client::new(&nodes).send(b"create a")?, "created");

    // The frame of a command would not show that it is meant for another cluster.
    let only_once = |_: &str| false;
    let nodes = ["hint.test:1".parse()?];
    let refusal =
        Client::of_cluster(&nodes, "other", Gate::default(), Duration::from_secs(2), only_once)
            .send(b"create b")
            .unwrap_err();
    assert!(refusal.to_string().contains("another cluster"), "{refusal}");
    assert_eq!(Client::new(&nodes).send(b"list")?, "a");
    Ok(())
}

fn copy_frame(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<u64> {
    let mut size = [0; 4];
    from.read_exact(&mut size)?;
    to.write_all(&size)?;
    io::copy(&mut from.take(u32::from_be_bytes(size).into()), &mut to)
}

/// A listener with SASL does that.
#[test]
fn a_node_leaves_an_address_that_closes_each_connection_after_the_handshake() -> Result<()> {
    let leader = Node::start(LEADER_ID, "closing.test")?;
    let closing = TcpListener::bind("127.0.0.1:0")?;
    lookup::supply("closing.test", &[closing.local_addr()?, leader.address]);
    let target = leader.address;
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, _) = closing.accept()?;
            let server = TcpStream::connect(target)?;
            copy_frame(&client, &server)?;
            copy_frame(&server, &client)?;
        }
    });
    assert!(Node::start(2, "closing.test")?.joins());
    Ok(())
}

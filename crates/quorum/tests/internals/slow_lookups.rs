//! A node's lookups of names, when they are slow, hang or fail.

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::state::CheckedState;
use super::example::simulation::{SETTINGS, format};
use super::host::storage::{bootstrap, voter_node};
use super::host::{Host, Result};
use super::net::client::Client;
use super::net::guard::Gate;
use super::net::listen::accept;
use super::net::lookup::Resolver;
use super::server::Server;
use crate::events::events;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Barrier, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

fn local(port: u16) -> Vec<SocketAddr> {
    vec![([127, 0, 0, 1], port).into()]
}

/// Runs the voter with this index, until `is_done`.
fn run_voter(
    index: usize,
    names: &[Address],
    listener: TcpListener,
    is_done: &AtomicBool,
) -> Result<()> {
    // Each thread formats all disks in the same way, since a disk cannot leave its thread.
    let (mut disks, mut voters, mut random) = (Vec::new(), Vec::new(), SeededRandom::new(0));
    for (id, name) in (1..).zip(names) {
        let mut disk = MemoryDisk::new(0);
        voters.push(voter_node(&format(&mut disk, ("c", id), name.clone(), &mut random)?));
        disks.push(disk);
    }
    let (mut disk, clock) = (disks.swap_remove(index), SystemClock::new());
    bootstrap(&mut disk, VoterSet::new(voters), clock.timestamp())?;
    let (state, random) = (CheckedState::default(), SeededRandom::new(index as u64));
    let host = Host::start(SETTINGS, names, state, disk, random, &clock)?;
    let resolver = Resolver::new(Box::new(|to| {
        thread::sleep(Duration::from_secs(5));
        Ok(local(to.port))
    }));
    let (events, inbox) = mpsc::sync_channel(1);
    let mut server =
        Server::new(host, clock, events.clone(), resolver, Gate::default(), usize::MAX);
    let _listeners = accept(vec![listener], (100, 0), events, Gate::default())?;
    while !is_done.load(Ordering::Relaxed) {
        server.turn(&inbox)?;
    }
    Ok(())
}

#[test]
fn a_quorum_commits_with_lookups_of_five_seconds() -> Result<()> {
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let ports = listeners.each_ref().map(|it| it.local_addr().unwrap().port());
    let names = ports.map(|port| Address { host: "voter.test".into(), port });
    let addresses = ports.map(|port| Address { host: "127.0.0.1".into(), port });
    let is_done = AtomicBool::new(false);
    let response = thread::scope(|threads| {
        for (index, listener) in listeners.into_iter().enumerate() {
            let (names, is_done) = (&names, &is_done);
            threads.spawn(move || run_voter(index, names, listener, is_done).unwrap());
        }
        // A read goes through the log too, and can be repeated after an unknown outcome.
        let read = || Client::new(&addresses).send(b"list");
        let response = read().or_else(|_| read()).or_else(|_| read());
        is_done.store(true, Ordering::Relaxed);
        response
    })?;
    assert_eq!(response, "");
    Ok(())
}

/// Checks that `run` warns of this name, and at most once in ten seconds.
fn assert_warns(fields: &str, run: impl FnOnce()) {
    let start = Instant::now();
    let warnings = events(run);
    assert!(
        warnings.iter().all(|it| it.starts_with("WARN") && it.contains(fields)),
        "{warnings:?}"
    );
    let intervals = 1 + start.elapsed().as_secs() / 10;
    assert!((1..=intervals).contains(&(warnings.len() as u64)), "{warnings:?}");
}

#[test]
fn a_lookup_that_hangs_keeps_one_thread_and_no_address_is_cached() -> Result<()> {
    let (hanging, other): (Address, Address) = ("hanging.test:1".parse()?, "other.test:1".parse()?);
    let gate = Arc::new(Barrier::new(2));
    let (held, count) = (Arc::clone(&gate), AtomicU16::new(1));
    // The nth lookup finds the port n, and the first one hangs.
    let resolver = Arc::new(Resolver::new(Box::new(move |_| {
        let number = count.fetch_add(1, Ordering::Relaxed);
        if number == 1 {
            held.wait();
            held.wait();
        }
        Ok(local(number))
    })));
    let (shared, name) = (Arc::clone(&resolver), hanging.clone());
    let first = thread::spawn(move || shared.resolve(&name, Duration::MAX));
    gate.wait();
    assert_warns(r#"name="hanging.test""#, || {
        for _ in 0..100 {
            resolver.resolve(&hanging, Duration::ZERO).unwrap_err();
        }
    });
    assert_eq!(resolver.resolve(&other, Duration::MAX)?, local(2));
    gate.wait();
    assert_eq!(first.join().unwrap()?, local(1));
    assert_eq!(resolver.resolve(&hanging, Duration::MAX)?, local(3));
    Ok(())
}

#[test]
fn only_a_lookup_that_fails_or_outlasts_its_request_gets_a_warning() -> Result<()> {
    let (found, unknown): (Address, Address) = ("found.test:1".parse()?, "unknown.test:2".parse()?);
    let resolver = Resolver::new(Box::new(|to| match to.port {
        1 => Ok(local(1)),
        _ => Err(io::Error::other("no such name")),
    }));
    let find = |timeout| assert_eq!(resolver.resolve(&found, timeout).unwrap(), local(1));
    assert_eq!(events(|| find(Duration::MAX)), [""; 0]);
    assert_warns(r#"name="found.test""#, || find(Duration::ZERO));
    assert_warns(r#"name="unknown.test" problem="no such name""#, || {
        for _ in 0..100 {
            resolver.resolve(&unknown, Duration::MAX).unwrap_err();
        }
    });
    Ok(())
}

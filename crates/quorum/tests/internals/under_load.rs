//! A node's loop, with many commands that wait for it, and with large batches.

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::state::CheckedState;
use super::example::simulation::{SETTINGS, format};
use super::host::storage::{Disk, bootstrap, voter_node};
use super::host::{Host, Outcome, Result, Settings};
use super::net::client::{COMMAND_PREFIX, encode_outcome};
use super::net::connection::MAX_REQUEST_BYTES;
use super::net::guard::Gate;
use super::net::listen::accept;
use super::net::lookup::{Resolver, look_up};
use super::server::{Event, Server};
use crate::events::without_host_mistakes;
use bytes::Bytes;
use kafka_coordination::kraft::log::{decode_log_batches, encode_data_batch};
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::cell::Cell;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

fn only_voters_disk(address: &str) -> Result<MemoryDisk> {
    let mut disk = MemoryDisk::new(0);
    let node = format(&mut disk, ("c", 1), address.parse()?, &mut SeededRandom::new(0))?;
    bootstrap(&mut disk, VoterSet::new([voter_node(&node)]), SystemClock::new().timestamp())?;
    Ok(disk)
}

/// The node makes no snapshot, so its log keeps all batches.
pub(crate) fn start(
    disk: &MemoryDisk,
    voter: &str,
    events: SyncSender<Event>,
) -> Result<Server<MemoryDisk, CheckedState>> {
    let clock = SystemClock::new();
    let settings = Settings { append_linger_ms: 0, records_per_snapshot: u32::MAX, ..SETTINGS };
    let (state, random) = (CheckedState::default(), SeededRandom::new(0));
    let host = Host::start(settings, &[voter.parse()?], state, disk.clone(), random, &clock)?;
    Ok(Server::new(
        host,
        clock,
        events,
        Resolver::new(Box::new(look_up)),
        Gate::default(),
        usize::MAX,
    ))
}

fn largest_batch_bytes(disk: &MemoryDisk) -> usize {
    disk.0.borrow().batches.iter().map(|(_, bytes)| bytes.len()).max().unwrap_or(0)
}

struct Burst {
    sync_count: usize,
    largest_batch_bytes: usize,
}

/// The only voter gets this many commands at once, and takes turns until it has applied each.
fn burst(command_count: usize, frame_bytes: usize) -> Result<Burst> {
    let disk = only_voters_disk("a:1")?;
    let (events, inbox) = mpsc::sync_channel(2 * command_count);
    let mut server = start(&disk, "a:1", events.clone())?;

    let sync_count = Rc::new(Cell::new(0));
    let counter = Rc::clone(&sync_count);
    disk.0.borrow_mut().fails_at = Box::new(move |step| {
        counter.set(counter.get() + usize::from(step == "sync"));
        false
    });
    let (respond, responses) = mpsc::channel();
    for name in 0..command_count {
        let command = [COMMAND_PREFIX, format!("create {name}").as_bytes()].concat();
        let mut frame = vec![0; frame_bytes];
        frame[..command.len()].copy_from_slice(&command);
        events.send(Event::Request(frame.into(), respond.clone())).unwrap();
    }
    let mut received = Vec::new();
    while received.len() < command_count {
        server.turn(&inbox)?;
        received.extend(responses.try_iter());
        // An invalid request spares the next turn its wait for an event.
        events.send(Event::Request("".into(), respond.clone())).unwrap();
    }
    let created = encode_outcome(&Outcome::Applied("created".into()));
    assert!(received.iter().all(|response| *response == created));
    Ok(Burst { sync_count: sync_count.get(), largest_batch_bytes: largest_batch_bytes(&disk) })
}

#[test]
fn commands_that_wait_share_a_sync() {
    assert_eq!(without_host_mistakes(|| burst(250, 20)).unwrap().sync_count, 1);
}

/// Only the timer writes commands, so each sync is a turn of the timer.
#[test]
fn the_timer_has_its_turn_after_each_500_commands() {
    assert_eq!(without_host_mistakes(|| burst(2_000, 20)).unwrap().sync_count, 4);
}

#[test]
fn each_batch_of_a_burst_crosses_a_link_of_9_megabits_in_two_seconds() {
    for (count, bytes) in [(100, 100_000), (80, MAX_REQUEST_BYTES as usize)] {
        let largest = without_host_mistakes(|| burst(count, bytes)).unwrap().largest_batch_bytes;
        assert!((bytes..=2 * 9_000_000 / 8).contains(&largest), "{largest}");
    }
}

/// Up to release 0.1.7, the example wrote such batches.
#[test]
fn a_log_with_a_batch_of_8_mib_replicates() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let (events, inbox) = mpsc::sync_channel(1);
    let mut disk = only_voters_disk(&address)?;
    // The first start elects the voter in epoch 1.
    start(&disk, &address, events.clone())?;
    let commands = vec![vec![0; (1 << 20) - 20]; 8];
    let now = SystemClock::new().timestamp();
    let mut bytes = Vec::new();
    encode_data_batch(disk.synced_end_offset()?, 1, now, &commands, &mut bytes)?;
    let bytes = Bytes::from(bytes);
    let batch = decode_log_batches(&bytes).next().unwrap()?;
    disk.append(&batch, &bytes)?;
    disk.sync_log()?;
    disk.store_synced_end_offset(batch.last_offset + 1)?;
    let mut leader = start(&disk, &address, events.clone())?;
    let _listeners = accept(vec![listener], (100, 0), events, Gate::default())?;

    let follower = thread::spawn(move || -> Result<()> {
        let mut disk = MemoryDisk::new(0);
        format(&mut disk, ("c", 2), "b:1".parse()?, &mut SeededRandom::new(1))?;
        let (events, inbox) = mpsc::sync_channel(1);
        let mut follower = start(&disk, &address, events)?;
        let deadline = Instant::now() + Duration::from_secs(60);
        while !disk.read_log(batch.base_offset)?.starts_with(&bytes) {
            assert!(Instant::now() < deadline, "the batch has not arrived");
            follower.turn(&inbox)?;
        }
        Ok(())
    });
    while !follower.is_finished() {
        leader.turn(&inbox)?;
    }
    follower.join().unwrap()
}

/// The test runs itself in a process that has no room for the stack of a thread.
// Other systems may not refuse such a stack, or not in a way that the test harness survives.
#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[test]
fn a_node_that_cannot_start_a_thread_warns_rarely_and_goes_on() -> Result<()> {
    let too_large = (1_u64 << 60).to_string();
    if std::env::var("RUST_MIN_STACK").as_ref() != Ok(&too_large) {
        let output = std::process::Command::new(std::env::current_exe()?)
            .args(["a_node_that_cannot_start_a_thread", "--test-threads=1"])
            .env("RUST_MIN_STACK", too_large)
            .output()?;
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
        return Ok(());
    }
    let mut disk = MemoryDisk::new(0);
    format(&mut disk, ("c", 2), "b:1".parse()?, &mut SeededRandom::new(1))?;
    let (events, inbox) = mpsc::sync_channel(1);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut observer = start(&disk, &listener.local_addr()?.to_string(), events)?;
    let began_at = Instant::now();
    let (result, warnings) =
        crate::events::warnings(|| (0..20).try_for_each(|_| observer.turn(&inbox)));
    let count = warnings.iter().filter(|it| it.contains("cannot start a thread")).count();
    assert!((1..=1 + began_at.elapsed().as_secs() / 10).contains(&(count as u64)), "{warnings:?}");
    result
}

//! The example's loop, with many commands that wait for it.

use super::client::{COMMAND_PREFIX, encode_outcome};
use super::example::simulation::SETTINGS;
use super::example::simulation::disk::MemoryDisk;
use super::host::{Host, Outcome, Result, Settings, bootstrap, format, voter_node};
use super::server::{Event, Server};
use crate::events::without_host_mistakes;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::mpsc;

/// The only voter gets this many commands at once, and takes turns until it has responded to each.
/// Returns the number of its syncs of the log.
fn count_syncs(command_count: usize) -> Result<usize> {
    let (mut disk, mut random) = (MemoryDisk::new(0), SeededRandom::new(0));
    let clock = SystemClock::new();
    let node = format(&mut disk, ("c", 1), "a:1".parse()?, &mut random)?;
    bootstrap(&mut disk, VoterSet::new([voter_node(&node)]), clock.timestamp())?;
    let settings = Settings { append_linger_ms: 0, ..SETTINGS };
    let host = Host::start(settings, &["a:1".parse()?], disk.clone(), random, &clock)?;

    let sync_count = Rc::new(Cell::new(0));
    let counter = Rc::clone(&sync_count);
    disk.0.borrow_mut().fails_at = Box::new(move |step| {
        counter.set(counter.get() + usize::from(step == "sync"));
        false
    });
    let (events, inbox) = mpsc::sync_channel(2 * command_count);
    let (respond, responses) = mpsc::channel();
    for name in 0..command_count {
        let frame = [COMMAND_PREFIX, format!("create {name}").as_bytes()].concat();
        events.send(Event::Request(frame.into(), respond.clone()))?;
    }
    let mut server = Server::new(host, clock, events.clone());
    let mut received = Vec::new();
    while received.len() < command_count {
        server.turn(&inbox)?;
        received.extend(responses.try_iter());
        // An invalid request spares the next turn its wait for an event.
        events.send(Event::Request("".into(), respond.clone()))?;
    }
    let created = encode_outcome(&Outcome::Applied("created".into()));
    assert!(received.iter().all(|response| *response == created));
    Ok(sync_count.get())
}

#[test]
fn commands_that_wait_share_a_sync() {
    assert_eq!(without_host_mistakes(|| count_syncs(250)).unwrap(), 1);
}

/// Only the timer writes commands, so each sync is a turn of the timer.
#[test]
fn the_timer_has_its_turn_after_each_500_commands() {
    assert_eq!(without_host_mistakes(|| count_syncs(2_000)).unwrap(), 4);
}

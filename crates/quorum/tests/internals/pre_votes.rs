//! Voters that miss their leader do not all ask for votes at the same time.

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::{SETTINGS, format};
use super::host::Result;
use super::host::storage::{bootstrap, voter_node};
use super::server::Event;
use super::under_load::start;
use crate::events::events;
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::net::TcpListener;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// For how long this one of nine voters is prospective before it connects to another.
fn pause_of(local_id: u8) -> Result<Duration> {
    let (mut disks, mut listeners, mut voters) = (Vec::new(), Vec::new(), Vec::new());
    for id in 0..9 {
        let (mut disk, listener) = (MemoryDisk::new(0), TcpListener::bind("127.0.0.1:0")?);
        let address = listener.local_addr()?.to_string().parse()?;
        let random = &mut SeededRandom::new(u8::into(id));
        voters.push(voter_node(&format(&mut disk, ("c", u8::into(id)), address, random)?));
        disks.push(disk);
        listeners.push(listener);
    }
    let disk = &mut disks[usize::from(local_id)];
    bootstrap(disk, VoterSet::new(voters), SystemClock::new().timestamp())?;
    let (wake, inbox) = mpsc::sync_channel(100);
    let bootstrap_server = TcpListener::bind("127.0.0.1:0")?;
    let mut server = start(disk, &bootstrap_server.local_addr()?.to_string(), wake.clone())?;
    let (deadline, mut prospective_since) = (Instant::now() + Duration::from_secs(60), None);
    listeners[4].set_nonblocking(true)?;
    while Instant::now() < deadline {
        // The turn then waits for nothing.
        wake.send(Event::Wake).unwrap();
        let turn_began_at = Instant::now();
        if events(|| server.turn(&inbox).unwrap()).iter().any(|it| it.contains("state=Prospective"))
        {
            prospective_since.get_or_insert(turn_began_at);
        }
        if let (Ok(_), Some(since)) = (listeners[4].accept(), prospective_since) {
            return Ok(since.elapsed());
        }
        thread::sleep(Duration::from_millis(1));
    }
    Err("the voter has asked for no vote".into())
}

#[test]
fn a_voter_lets_those_with_lower_ids_go_first() -> Result<()> {
    let step = Duration::from_millis(SETTINGS.fetch_timeout_ms.into()) / 40;
    assert!(pause_of(8)? >= 8 * step);
    // A busy machine may delay any single attempt.
    assert!((0..10).any(|_| pause_of(0).unwrap() < step), "the first voter does not wait");
    Ok(())
}

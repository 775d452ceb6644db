//! A host that reports `Stored` before its sync, under the rules in the docs of `finish_write`. Its
//! clients pipeline their requests, and meet failed syncs, kills and power failures. They also leave
//! sockets behind, whose requests the host still serves.

use super::clients::{ALL_LIBRARIES, Clients, Request, Response};
use super::{Disk, Log as _, encode, load, produce};
use crate::events::without_host_mistakes;
use crate::host::TODAY;
use crate::idempotent_producer::Violation;
use crate::seed::{exact_seeds, seeds};
use kafka_coordination::producer::{BatchRejection, PartitionProducers, ProducerConnection};
use kafka_coordination::{ErrorCode, SeededRandom, WriteOutcome};
use rand::RngExt;
use std::collections::VecDeque;

/// A rule that the host breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    AcknowledgesWriteEarly,
    AcknowledgesDuplicateEarly,
    KeepsLogAfterFailedSync,
    RespondsAfterFailedSync,
    ServesRequestsThatItHasRead,
    LoadsWithoutSync,
}

#[derive(Default)]
struct Socket {
    connection: ProducerConnection,
    /// What the host has read, and not served.
    requests: VecDeque<Request>,
    /// The responses that wait for a sync.
    held: Vec<Response>,
}

struct World {
    mistake: Option<Mistake>,
    /// Its `flushed` is what the host takes for durable.
    disk: Disk,
    /// How many batches are durable.
    durable: usize,
    /// Whether the page cache has a batch that no sync will write, since one has failed.
    has_clean_pages: bool,
    producers: PartitionProducers,
    clients: Clients,
    /// The clients use the first one, and have abandoned the others.
    sockets: Vec<Socket>,
    ms: i64,
}

impl World {
    fn read(&mut self) {
        self.sockets[0].requests.append(&mut self.clients.requests);
    }

    /// The clients go on with a new socket. Returns the former one.
    fn reconnect(&mut self) -> Socket {
        self.read();
        self.clients.disconnect(self.ms);
        core::mem::take(&mut self.sockets[0])
    }

    fn close(&mut self, index: usize) -> Socket {
        if index == 0 { self.reconnect() } else { core::mem::take(&mut self.sockets[index]) }
    }

    fn release(&mut self, index: usize) {
        let held = core::mem::take(&mut self.sockets[index].held);
        if index == 0 {
            self.clients.responses.extend(held);
        }
    }

    fn serve(&mut self, index: usize) {
        self.read();
        let socket = &mut self.sockets[index];
        let Some(Request { producer_id, attempts }) = socket.requests.pop_front() else { return };
        let bytes = encode(producer_id, &attempts[0], TODAY);
        let end_offset = self.disk.offsets().end;
        let partition = Some((&mut self.disk, &mut self.producers));
        let (code, hasty_host) = match produce(&socket.connection, partition, bytes, TODAY) {
            Ok(offsets) if offsets.start < end_offset => {
                (ErrorCode::None, Some(Mistake::AcknowledgesDuplicateEarly))
            }
            Ok(_) => (ErrorCode::None, Some(Mistake::AcknowledgesWriteEarly)),
            Err(BatchRejection::Respond(code)) => (code, None),
            Err(BatchRejection::Close) => return drop(self.close(index)),
        };
        socket.held.push((producer_id, vec![code]));
        let is_hasty = hasty_host.is_some() && hasty_host == self.mistake;
        if is_hasty || self.disk.flushed == self.disk.batches.len() {
            self.release(index);
        }
    }

    fn sync(&mut self) {
        self.disk.flushed = self.disk.batches.len();
        if !self.has_clean_pages {
            self.durable = self.disk.flushed;
        }
        (0..self.sockets.len()).for_each(|index| self.release(index));
    }

    fn fail_sync(&mut self) {
        if self.mistake == Some(Mistake::KeepsLogAfterFailedSync) {
            self.has_clean_pages |= self.disk.flushed < self.disk.batches.len();
        } else {
            self.disk.batches.truncate(self.disk.flushed);
        }
        for index in 0..self.sockets.len() {
            let held = &mut self.sockets[index].held;
            if held.is_empty() {
                continue;
            }
            if self.mistake == Some(Mistake::RespondsAfterFailedSync) {
                for (_, errors) in held {
                    errors.fill(ErrorCode::RequestTimedOut);
                }
                self.release(index);
                continue;
            }
            let closed = self.close(index);
            if self.mistake == Some(Mistake::ServesRequestsThatItHasRead) {
                self.sockets.push(closed);
            }
        }
        load(&mut self.disk, &mut self.producers, TODAY).unwrap();
    }

    /// The log has its first `kept` batches at the next start.
    fn restart(&mut self, kept: usize) {
        self.reconnect();
        self.sockets.truncate(1);
        self.disk.batches.truncate(kept);
        self.producers = PartitionProducers::new(1);
        if self.mistake == Some(Mistake::LoadsWithoutSync) {
            self.disk.flushed = kept;
        } else {
            self.sync();
        }
    }

    fn fail_power(&mut self, kept: usize) {
        self.durable = kept;
        self.has_clean_pages = false;
        self.restart(kept);
    }

    fn step(&mut self, random: &mut SeededRandom) {
        let id = random.random_range(self.clients.ids());
        let stored = self.disk.batches.len();
        match random.random_range(0..100) {
            0..14 => self.clients.producer(id).send(0, random.random_range(1..=3), i64::MAX, false),
            14..40 => self.clients.send(id, self.ms),
            40..56 => self.serve(0),
            56..66 => self.serve(random.random_range(0..self.sockets.len())),
            66..82 => self.clients.receive(self.ms),
            82..86 => self.sync(),
            86..90 => self.fail_sync(),
            90..94 => {
                let is_full = random.random_ratio(1, 4);
                self.disk.failure = is_full.then_some((WriteOutcome::NotStored, false));
            }
            94..97 => {
                let abandoned = self.reconnect();
                self.sockets.push(abandoned);
            }
            97 | 98 => self.restart(stored),
            _ => self.fail_power(random.random_range(self.durable..=stored)),
        }
        self.ms += 50;
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<(), Violation> {
    let random = &mut SeededRandom::new(seed);
    let mut world = World {
        mistake,
        disk: Disk::default(),
        durable: 0,
        has_clean_pages: false,
        producers: PartitionProducers::new(1),
        clients: Clients::new(&ALL_LIBRARIES, 1),
        sockets: vec![Socket::default()],
        ms: 0,
    };
    (0..300).for_each(|_| world.step(random));
    world.disk.failure = None;
    for _ in 0..1_000 {
        if world.clients.is_flushed() {
            break;
        }
        for id in world.clients.ids() {
            world.clients.send(id, world.ms);
            world.serve(0);
            world.sync();
            world.clients.receive(world.ms);
        }
        world.ms += 50;
    }
    world.fail_power(world.durable);
    world.clients.check(0, &world.disk)
}

#[test]
fn a_host_that_syncs_later_stores_each_acknowledged_record_once_and_in_order() {
    for seed in seeds(400) {
        without_host_mistakes(|| assert_eq!(run(seed, None), Ok(()), "seed {seed}"));
    }
}

#[test]
fn a_host_that_syncs_later_needs_each_rule() {
    for mistake in [
        Mistake::AcknowledgesWriteEarly,
        Mistake::AcknowledgesDuplicateEarly,
        Mistake::KeepsLogAfterFailedSync,
        Mistake::RespondsAfterFailedSync,
        Mistake::ServesRequestsThatItHasRead,
        Mistake::LoadsWithoutSync,
    ] {
        assert!(exact_seeds(2_000).any(|seed| run(seed, Some(mistake)).is_err()), "{mistake:?}");
    }
}

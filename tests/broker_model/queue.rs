//! Two logs in one write queue. One write fails or is dropped, and results come in any order.

use super::partition::{Batch, Partition, Verdict, ensure};
use super::{NOW, World, assert_rules_of_kafka_lose_a_batch, explore};
use core::hash::{Hash, Hasher};
use kafka_coordination::ErrorCode::{NotEnoughReplicas, NotLeaderOrFollower};
use kafka_coordination::broker::{OwnedBatch, QueueUpdate, QueuedWrite, WriteQueue};

const MAX_IN_FLIGHT: usize = 2;

#[derive(Clone, Copy)]
struct Bounds {
    /// What the clients send to each log.
    batches: [&'static [Batch]; 2],
    queue_bytes: usize,
    /// Whether the first log may be closed, once.
    may_close: bool,
    /// Whether updates are applied late and in any order, or at once.
    delays_updates: bool,
}

const PLAIN: Bounds =
    Bounds { batches: [&[]; 2], queue_bytes: usize::MAX, may_close: false, delays_updates: false };

/// The numbers are the indexes of logs, of the host's writes and of its updates.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Send(usize, Batch),
    /// Starts a write of at most these bytes.
    Write(usize),
    Confirm(usize),
    /// The recovery finds `kept` of the writes that are not committed.
    Fail {
        write: usize,
        kept: usize,
    },
    Drop {
        write: usize,
        kept: usize,
    },
    Apply(usize),
    Close,
    Recover(usize),
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Outcome {
    InFlight,
    Confirmed,
    Dropped { kept: usize },
}

/// A write that is neither committed nor discarded.
struct Put {
    id: usize,
    batches: Vec<OwnedBatch>,
    outcome: Outcome,
}

struct Host {
    queue: WriteQueue,
    partitions: [Partition; 2],
    /// The batches that the logs have pushed, and that no write has.
    queued: Vec<(usize, Batch)>,
    /// In the order of their start.
    puts: Vec<Put>,
    /// The writes without a result, discarded ones too, with the ids of their puts.
    writes: Vec<(usize, QueuedWrite)>,
    next_id: usize,
    /// Each with the number of recoveries that its log has had before.
    updates: Vec<(usize, QueueUpdate)>,
    recoveries: [usize; 2],
    /// What may still happen.
    bounds: Bounds,
    has_failed: bool,
    is_closed: bool,
}

fn log_of(batch: &OwnedBatch) -> usize {
    batch.partition().partition as usize
}

fn hash_batches(batches: &[OwnedBatch], state: &mut impl Hasher) {
    batches.len().hash(state);
    for batch in batches {
        (log_of(batch), Batch::of(batch.header()), batch.offsets()).hash(state);
    }
}

impl Hash for Host {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.partitions, &self.queued, self.queue.size_bytes()).hash(state);
        (self.has_failed, self.bounds.may_close, self.is_closed).hash(state);
        for put in &self.puts {
            put.outcome.hash(state);
            hash_batches(&put.batches, state);
        }
        for (id, write) in &self.writes {
            self.puts.iter().position(|it| it.id == *id).hash(state);
            hash_batches(write.batches(), state);
        }
        let mut updates: Vec<_> = self
            .updates
            .iter()
            .map(|(recoveries, update)| {
                let is_late = *recoveries < self.recoveries[update.partition().partition as usize];
                (is_late, format!("{update:?}"))
            })
            .collect();
        updates.sort();
        updates.hash(state);
    }
}

impl Host {
    fn send(&mut self, log: usize, batch: Batch) -> Verdict {
        let partition = &mut self.partitions[log];
        let (request, attempt) = partition.receive(batch);
        match partition.log.append(batch.valid(), attempt, None, NOW, |it| self.queue.push(it)) {
            Ok(appended) => {
                self.queued.extend((!appended.is_duplicate).then_some((log, batch)));
                partition.wait_for(request, appended);
                Ok(())
            }
            Err(error) => {
                let is_retriable = [NotEnoughReplicas, NotLeaderOrFollower].contains(&error.code());
                ensure(is_retriable, "a client gets an error that it does not simply retry")
            }
        }
    }

    fn write(&mut self, max_bytes: usize) -> Verdict {
        let write = self.queue.next_write(max_bytes).ok_or("the queue has lost a batch")?;
        let batches = write.batches().to_vec();
        ensure(batches.len() <= self.queued.len(), "a discarded batch is written")?;
        self.queued.drain(..batches.len());
        self.next_id += 1;
        self.puts.push(Put { id: self.next_id, batches, outcome: Outcome::InFlight });
        self.writes.push((self.next_id, write));
        Ok(())
    }

    fn confirm(&mut self, index: usize) -> Verdict {
        let (id, write) = self.writes.remove(index);
        let updates = self.queue.stored(write);
        self.keep(updates);
        if self.set_outcome(id, Outcome::Confirmed) {
            self.store(self.puts.iter().take_while(|it| it.outcome == Outcome::Confirmed).count())?;
            if let Some(Outcome::Dropped { kept }) = self.puts.first().map(|it| it.outcome) {
                self.fence(kept)?;
            }
        }
        Ok(())
    }

    /// Returns false if the put was discarded.
    fn set_outcome(&mut self, id: usize, outcome: Outcome) -> bool {
        self.puts.iter_mut().find(|it| it.id == id).map(|it| it.outcome = outcome).is_some()
    }

    fn keep(&mut self, updates: Vec<QueueUpdate>) {
        for update in updates {
            self.updates.push((self.recoveries[update.partition().partition as usize], update));
        }
    }

    fn apply_update(&mut self, index: usize) -> Verdict {
        let (recoveries, update) = self.updates.remove(index);
        let index = update.partition().partition as usize;
        let log = &mut self.partitions[index].log;
        let before = (log.leader_epoch(), log.high_watermark());
        update.apply(log);
        let is_unchanged = before == (log.leader_epoch(), log.high_watermark());
        let is_late = recoveries < self.recoveries[index];
        ensure(is_unchanged || !is_late, "an update changes the successor of its log")
    }

    /// Makes the oldest puts final.
    fn store(&mut self, count: usize) -> Verdict {
        for batch in self.puts.drain(..count.min(self.puts.len())).flat_map(|it| it.batches) {
            self.partitions[log_of(&batch)].store(batch.parts().concat())?;
        }
        Ok(())
    }

    /// Ends the storage after `kept` more puts. Nothing else that was appended will be stored.
    fn fence(&mut self, kept: usize) -> Verdict {
        self.store(kept)?;
        self.puts.clear();
        self.queued.clear();
        Ok(())
    }

    fn recover(&mut self, index: usize) -> Verdict {
        let dropped = self.puts.iter().find_map(|it| match it.outcome {
            Outcome::Dropped { kept } => Some(kept),
            Outcome::InFlight | Outcome::Confirmed => None,
        });
        if let Some(kept) = dropped.filter(|_| self.partitions[index].log.needs_recovery()) {
            self.fence(kept)?;
        }
        let mut in_flight = self.puts.iter().flat_map(|it| &it.batches);
        let is_busy =
            in_flight.any(|it| log_of(it) == index) || self.queued.iter().any(|it| it.0 == index);
        let mut log = self.partitions[index].read_log();
        if self.queue.open(&mut log, 0).is_err() {
            return ensure(is_busy, "a recovered log is refused");
        }
        ensure(!is_busy, "a log is opened while batches of its predecessor are written")?;
        self.is_closed &= index != 0;
        self.partitions[index].replace_log(log);
        self.recoveries[index] += 1;
        Ok(())
    }

    fn recoverable(&self) -> Vec<usize> {
        let is_closed = |index| index == 0 && self.is_closed;
        (0..2).filter(|&it| self.partitions[it].log.needs_recovery() || is_closed(it)).collect()
    }
}

impl World for Host {
    type Bounds = Bounds;
    type Action = Action;

    fn new(bounds: Bounds) -> Self {
        let mut queue = WriteQueue::new(bounds.queue_bytes);
        let mut partitions = [0, 1].map(|it| Partition::new(it, bounds.batches[it as usize]));
        for partition in &mut partitions {
            queue.open(&mut partition.log, 0).unwrap();
        }
        Self {
            queue,
            partitions,
            queued: Vec::new(),
            puts: Vec::new(),
            writes: Vec::new(),
            next_id: 0,
            updates: Vec::new(),
            recoveries: [0; 2],
            bounds,
            has_failed: false,
            is_closed: false,
        }
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (log, partition) in self.partitions.iter().enumerate() {
            actions.extend(partition.sendable().into_iter().map(|it| Action::Send(log, it)));
        }
        if self.queue.has_write() && self.writes.len() < MAX_IN_FLIGHT {
            actions.push(Action::Write(0));
            actions.extend((self.queued.len() > 1).then_some(Action::Write(usize::MAX)));
        }
        for (write, (id, _)) in self.writes.iter().enumerate() {
            actions.push(Action::Confirm(write));
            if !self.has_failed {
                for kept in 0..=self.puts.len() {
                    actions.extend([Action::Fail { write, kept }, Action::Drop { write, kept }]);
                }
            } else if self.puts.iter().all(|it| it.id != *id) {
                actions.extend([Action::Fail { write, kept: 0 }, Action::Drop { write, kept: 0 }]);
            }
        }
        actions.extend((0..self.updates.len()).map(Action::Apply));
        actions.extend(self.bounds.may_close.then_some(Action::Close));
        actions.extend(self.recoverable().into_iter().map(Action::Recover));
        actions
    }

    fn apply(&mut self, action: Action) -> Verdict {
        match action {
            Action::Send(log, batch) => self.send(log, batch)?,
            Action::Write(max_bytes) => self.write(max_bytes)?,
            Action::Confirm(write) => self.confirm(write)?,
            Action::Fail { write, kept } => {
                let updates = self.queue.failed(self.writes.remove(write).1);
                self.keep(updates);
                if !core::mem::replace(&mut self.has_failed, true) {
                    self.fence(kept)?;
                }
            }
            Action::Drop { write, kept } => {
                let (id, _) = self.writes.remove(write);
                self.set_outcome(id, Outcome::Dropped { kept });
                self.has_failed = true;
            }
            Action::Apply(index) => self.apply_update(index)?,
            Action::Close => {
                self.queue.close(&mut self.partitions[0].log);
                self.bounds.may_close = false;
                self.is_closed = true;
            }
            Action::Recover(log) => self.recover(log)?,
        }
        if !self.bounds.delays_updates && !self.updates.is_empty() {
            return self.apply(Action::Apply(0));
        }
        ensure(self.queue.has_write() != self.queued.is_empty(), "the queue has other batches")
    }

    fn make_progress(&mut self) -> Verdict {
        for log in self.recoverable() {
            self.step(Action::Recover(log))?;
        }
        for log in 0..2 {
            for batch in self.partitions[log].sendable() {
                self.step(Action::Send(log, batch))?;
            }
        }
        if self.queue.has_write() {
            self.step(Action::Write(usize::MAX))?;
        }
        while !self.writes.is_empty() {
            self.step(Action::Confirm(0))?;
        }
        while !self.updates.is_empty() {
            self.step(Action::Apply(0))?;
        }
        Ok(())
    }

    fn partitions(&mut self) -> &mut [Partition; 2] {
        &mut self.partitions
    }
}

#[test]
fn a_producer_with_two_batches_in_flight_and_a_queue_that_holds_two() {
    let batches = [&[Batch::First, Batch::Second][..], &[Batch::Other]];
    explore::<Host>(Bounds { batches, queue_bytes: 100, ..PLAIN }, 500);
}

#[test]
fn a_producer_whose_first_batch_finds_the_queue_full() {
    let batches = [&[Batch::First, Batch::Second][..], &[Batch::Other]];
    explore::<Host>(Bounds { batches, queue_bytes: 1, ..PLAIN }, 100);
}

#[test]
fn two_producers_whose_batches_take_each_others_offsets() {
    let batches = [&[Batch::First, Batch::Other][..], &[]];
    explore::<Host>(Bounds { batches, delays_updates: true, ..PLAIN }, 500);
}

#[test]
fn a_log_that_is_closed_and_opened_again() {
    let batches = [&[Batch::First, Batch::Other][..], &[]];
    explore::<Host>(Bounds { batches, may_close: true, ..PLAIN }, 500);
}

#[test]
fn two_logs_whose_updates_are_late() {
    let batches = [&[Batch::First][..], &[Batch::Other]];
    explore::<Host>(Bounds { batches, delays_updates: true, ..PLAIN }, 1000);
}

#[test]
fn the_rules_of_kafka_let_a_batch_overtake_a_discarded_one() {
    let batches = [&[Batch::First, Batch::Second][..], &[]];
    assert_rules_of_kafka_lose_a_batch::<Host>(Bounds { batches, ..PLAIN });
}

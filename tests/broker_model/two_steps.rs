//! Two logs whose storage assigns the offsets. Writes are refused, dropped and given up, and their
//! results come late or go to the wrong log. A write of several batches may be stored in part.

use super::partition::{Batch, Partition, Request, Verdict, ensure};
use super::{NOW, World, assert_rules_of_kafka_lose_a_batch, explore};
use core::hash::{Hash, Hasher};
use core::ops::Range;
use kafka_coordination::ErrorCode::{KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower};
use kafka_coordination::broker::{
    Appended, CombinedWrite, LogError, OwnedBatch, PendingWrite, WriteStart,
};

#[derive(Clone, Copy)]
struct Bounds {
    /// What the clients send to each log.
    batches: [&'static [Batch]; 2],
    /// Which batches may wait together, for a combined write.
    combinations: &'static [&'static [Batch]],
    faults: usize,
}

/// The numbers are the indexes of logs and of the host's writes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Send(usize, Batch),
    SendAll(usize, &'static [Batch]),
    /// The storage takes all but the last `lost` batches, after leaving out `gap` offsets.
    Store {
        write: usize,
        gap: i64,
        lost: usize,
    },
    /// Passes the result to a log: `written` if any batch is stored, else `refused`.
    Report {
        write: usize,
        log: usize,
    },
    Drop(usize),
    /// The storage takes no earlier write of the log afterwards.
    Recover(usize),
}

enum Pending {
    Single(PendingWrite, Request),
    /// With the batches that wait for it.
    Combined(CombinedWrite<Request>, Vec<Batch>),
}

impl Pending {
    fn batches(&self) -> &[OwnedBatch] {
        match self {
            Self::Single(write, _) => core::slice::from_ref(write.batch()),
            Self::Combined(write, _) => write.batches(),
        }
    }
}

struct Write {
    log: usize,
    pending: Pending,
    /// Where the storage has put its records.
    offsets: Option<Range<i64>>,
    is_partial: bool,
    /// Whether its log was replaced.
    is_fenced: bool,
}

struct Host {
    partitions: [Partition; 2],
    writes: Vec<Write>,
    combinations: &'static [&'static [Batch]],
    faults: usize,
}

impl Hash for Host {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.partitions, self.faults).hash(state);
        for Write { log, pending, offsets, is_partial, is_fenced } in &self.writes {
            let batches: Vec<_> =
                pending.batches().iter().map(|it| Batch::of(it.header())).collect();
            (log, batches, offsets, is_partial, is_fenced).hash(state);
            if let Pending::Combined(_, waiting) = pending {
                waiting.hash(state);
            }
        }
    }
}

impl Host {
    fn send(&mut self, log: usize, batch: Batch) -> Verdict {
        let partition = &mut self.partitions[log];
        let (request, attempt) = partition.receive(batch);
        match partition.log.begin_write(batch.valid(), attempt, None, NOW) {
            Ok(WriteStart::Duplicate(appended)) => self.respond(log, request, Ok(appended)),
            Ok(WriteStart::New(write)) => self.add_write(log, Pending::Single(write, request)),
            Err(error) => self.respond(log, request, Err(error)),
        }
    }

    fn send_all(&mut self, log: usize, batches: &[Batch]) -> Verdict {
        let partition = &mut self.partitions[log];
        let requests = batches.iter().map(|batch| {
            let (request, attempt) = partition.receive(*batch);
            (request, batch.valid(), attempt, None)
        });
        let requests: Vec<_> = requests.collect();
        let (results, write) = CombinedWrite::begin(&mut partition.log, requests, NOW);
        let mut waiting = batches.to_vec();
        for (request, result) in results {
            waiting.remove(waiting.iter().position(|it| *it == request.batch).unwrap());
            self.respond(log, request, result)?;
        }
        match write {
            Some(write) => self.add_write(log, Pending::Combined(write, waiting)),
            None => ensure(waiting.is_empty(), "a batch gets no result"),
        }
    }

    /// The batches of a producer arrive in their order, unless they are retries.
    fn can_send_all(&self, log: usize, batches: &[Batch]) -> bool {
        let sendable = self.partitions[log].sendable();
        batches.iter().enumerate().all(|(index, batch)| {
            sendable.contains(batch)
                || *batch == Batch::Second && batches[..index].contains(&Batch::First)
        })
    }

    fn respond(
        &mut self,
        log: usize,
        request: Request,
        result: Result<Appended, LogError>,
    ) -> Verdict {
        let partition = &mut self.partitions[log];
        match result {
            Ok(appended) => {
                let is_committed = appended.poll(&partition.log) == Some(Ok(()));
                partition.wait_for(request, appended);
                ensure(is_committed, "a stored batch waits")
            }
            Err(error) => {
                let retriable = [KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower];
                let is_retriable = retriable.contains(&error.code());
                ensure(is_retriable, "a client gets an error that it does not simply retry")
            }
        }
    }

    fn add_write(&mut self, log: usize, pending: Pending) -> Verdict {
        let is_alone = self.writes.iter().all(|it| it.log != log || it.is_fenced);
        self.writes.push(Write {
            log,
            pending,
            offsets: None,
            is_partial: false,
            is_fenced: false,
        });
        self.writes.sort_by_key(|it| it.log);
        ensure(is_alone, "a log has two writes")
    }

    fn store(&mut self, index: usize, gap: i64, lost: usize) -> Verdict {
        let write = &mut self.writes[index];
        let partition = &mut self.partitions[write.log];
        let base_offset = partition.stored_end_offset() + gap;
        let batches = match &write.pending {
            Pending::Single(write, _) => {
                let batch = write.batch().parts().concat();
                vec![[&base_offset.to_be_bytes(), &batch[8..]].concat()]
            }
            Pending::Combined(write, _) => {
                write.batches_at(base_offset).map(|it| it.parts().concat()).collect()
            }
        };
        let count = batches.len() - lost;
        batches.into_iter().take(count).try_for_each(|it| partition.store(it))?;
        write.offsets = Some(base_offset..partition.stored_end_offset());
        write.is_partial = lost > 0;
        Ok(())
    }

    fn report(&mut self, index: usize, to: usize) -> Verdict {
        let Write { log, pending, offsets, is_partial, is_fenced } = self.writes.remove(index);
        let succeeds = offsets.is_some() && !is_partial && to == log && !is_fenced;
        let target = &mut self.partitions[to].log;
        let results = match (pending, offsets) {
            (Pending::Single(write, _), None) => {
                write.refused(target);
                Vec::new()
            }
            (Pending::Single(write, request), Some(offsets)) => {
                vec![(request, write.written(target, offsets.start, NOW))]
            }
            (Pending::Combined(write, waiting), offsets) => {
                let results = match offsets {
                    Some(offsets) => write.written(target, offsets, NOW),
                    None => write.refused(target),
                };
                ensure(results.len() == waiting.len(), "a batch gets no result")?;
                results
            }
        };
        for (request, result) in results {
            ensure(result.is_ok() == succeeds, "a result does not match the outcome of its write")?;
            self.respond(to, request, result)?;
        }
        Ok(())
    }

    /// It leaves the high watermark to `begin_write`.
    fn recover(&mut self, index: usize) {
        for write in self.writes.iter_mut().filter(|it| it.log == index) {
            write.is_fenced = true;
        }
        let mut log = self.partitions[index].read_log();
        log.set_leader_epoch(Some(0));
        self.partitions[index].replace_log(log);
    }

    fn is_fault(&self, action: Action) -> bool {
        match action {
            Action::Send(..) | Action::SendAll(..) => false,
            Action::Store { gap, lost, .. } => gap > 0 || lost > 0,
            Action::Report { write, log } => {
                let write = &self.writes[write];
                log != write.log || write.offsets.is_none() && !write.is_fenced
            }
            Action::Drop(write) => !self.writes[write].is_fenced && !self.writes[write].is_partial,
            Action::Recover(log) => !self.partitions[log].log.needs_recovery(),
        }
    }
}

impl World for Host {
    type Bounds = Bounds;
    type Action = Action;

    fn new(bounds: Bounds) -> Self {
        let mut partitions = [0, 1].map(|it| Partition::new(it, bounds.batches[it as usize]));
        for partition in &mut partitions {
            partition.log.set_leader_epoch(Some(0));
        }
        let Bounds { combinations, faults, .. } = bounds;
        Self { partitions, writes: Vec::new(), combinations, faults }
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = vec![Action::Recover(0), Action::Recover(1)];
        for (log, partition) in self.partitions.iter().enumerate() {
            actions.extend(partition.sendable().into_iter().map(|it| Action::Send(log, it)));
            let combinations = self.combinations.iter().filter(|it| self.can_send_all(log, it));
            actions.extend(combinations.map(|it| Action::SendAll(log, it)));
        }
        for (write, state) in self.writes.iter().enumerate() {
            if state.offsets.is_none() && !state.is_fenced {
                for lost in 0..state.pending.batches().len() {
                    actions.extend([0, 1].map(|gap| Action::Store { write, gap, lost }));
                }
            }
            actions.extend([0, 1].map(|log| Action::Report { write, log }));
            actions.push(Action::Drop(write));
        }
        actions.retain(|it| self.faults > 0 || !self.is_fault(*it));
        actions
    }

    fn apply(&mut self, action: Action) -> Verdict {
        self.faults -= usize::from(self.is_fault(action));
        match action {
            Action::Send(log, batch) => self.send(log, batch)?,
            Action::SendAll(log, batches) => self.send_all(log, batches)?,
            Action::Store { write, gap, lost } => self.store(write, gap, lost)?,
            Action::Report { write, log } => self.report(write, log)?,
            Action::Drop(write) => drop(self.writes.remove(write)),
            Action::Recover(log) => self.recover(log),
        }
        Ok(())
    }

    fn make_progress(&mut self) -> Verdict {
        for log in 0..2 {
            if self.partitions[log].log.needs_recovery() {
                self.step(Action::Recover(log))?;
            }
            let batches = self.partitions[log].sendable();
            if self.combinations.is_empty() {
                batches.into_iter().try_for_each(|it| self.step(Action::Send(log, it)))?;
            } else {
                self.send_all(log, &batches)?;
                self.partitions[log].poll()?;
            }
        }
        while let Some(write) = self.writes.first() {
            let log = write.log;
            if write.offsets.is_none() && !write.is_fenced {
                self.step(Action::Store { write: 0, gap: 0, lost: 0 })?;
            }
            self.step(Action::Report { write: 0, log })?;
        }
        Ok(())
    }

    fn partitions(&mut self) -> &mut [Partition; 2] {
        &mut self.partitions
    }
}

#[test]
fn two_logs_through_two_faults() {
    let batches = [&[Batch::First, Batch::Second][..], &[Batch::Other]];
    explore::<Host>(Bounds { batches, combinations: &[], faults: 2 }, 1000);
}

#[test]
fn a_producer_through_three_faults() {
    let batches = [&[Batch::First, Batch::Second][..], &[]];
    explore::<Host>(Bounds { batches, combinations: &[], faults: 3 }, 300);
}

#[test]
fn combined_writes_of_a_producer_with_two_faults() {
    use Batch::{First, Second};
    let combinations: &[&[_]] =
        &[&[First, Second], &[First, Second, First], &[Second, First, Second]];
    explore::<Host>(Bounds { batches: [&[First, Second], &[]], combinations, faults: 2 }, 300);
}

#[test]
fn combined_writes_of_two_producers_through_two_faults() {
    use Batch::{First, Other, Second};
    let combinations: &[&[_]] =
        &[&[First, Other, Second, Other], &[Other, Second], &[Other, First]];
    let batches = [&[First, Second, Other][..], &[]];
    explore::<Host>(Bounds { batches, combinations, faults: 2 }, 1000);
}

#[test]
fn the_rules_of_kafka_let_a_batch_overtake_a_refused_one() {
    let batches = [&[Batch::First, Batch::Second][..], &[]];
    let bounds = Bounds { batches, combinations: &[], faults: 1 };
    assert_rules_of_kafka_lose_a_batch::<Host>(bounds);
}

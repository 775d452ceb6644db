//! Two logs whose storage assigns the offsets. Writes are refused, dropped and given up, and their
//! results come late or go to the wrong log.

use super::partition::{Batch, Partition, Verdict, ensure};
use super::{World, explore};
use crate::replica::NOW;
use core::hash::{Hash, Hasher};
use kafka_coordination::ErrorCode::{KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower};
use kafka_coordination::broker::{PendingWrite, WriteStart};

#[derive(Clone, Copy)]
struct Bounds {
    /// What the clients send to each log.
    batches: [&'static [Batch]; 2],
    faults: usize,
}

/// The numbers are the indexes of logs and of the host's writes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Send(usize, Batch),
    /// The storage takes the batch, after leaving out `gap` offsets.
    Store {
        write: usize,
        gap: i64,
    },
    /// Passes the result to a log: `written` if the batch is stored, else `refused`.
    Report {
        write: usize,
        log: usize,
    },
    Drop(usize),
    /// The storage takes no earlier write of the log afterwards.
    Recover(usize),
}

struct Write {
    log: usize,
    pending: PendingWrite,
    base_offset: Option<i64>,
    /// Whether its log was replaced.
    is_fenced: bool,
}

struct Host {
    partitions: [Partition; 2],
    writes: Vec<Write>,
    faults: usize,
}

impl Hash for Host {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.partitions, self.faults).hash(state);
        for Write { log, pending, base_offset, is_fenced } in &self.writes {
            (log, Batch::of(pending.batch().header()), base_offset, is_fenced).hash(state);
        }
    }
}

impl Host {
    fn send(&mut self, log: usize, batch: Batch) -> Verdict {
        let partition = &mut self.partitions[log];
        partition.got(batch);
        match partition.log.begin_write(batch.valid(), None, NOW) {
            Ok(WriteStart::Duplicate(appended)) => {
                let is_committed = appended.poll(&partition.log) == Some(Ok(()));
                ensure(is_committed, "the retry of a stored batch waits")?;
                partition.wait_for(batch, appended);
            }
            Ok(WriteStart::New(pending)) => {
                let is_alone = self.writes.iter().all(|it| it.log != log || it.is_fenced);
                ensure(is_alone, "a log has two writes")?;
                self.writes.push(Write { log, pending, base_offset: None, is_fenced: false });
                self.writes.sort_by_key(|it| it.log);
            }
            Err(error) => {
                let retriable = [KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower];
                let is_retriable = retriable.contains(&error.code());
                ensure(is_retriable, "a client gets an error that it does not simply retry")?;
            }
        }
        Ok(())
    }

    fn store(&mut self, index: usize, gap: i64) -> Verdict {
        let write = &mut self.writes[index];
        let partition = &mut self.partitions[write.log];
        let base_offset = partition.stored_end_offset() + gap;
        let mut bytes = write.pending.batch().parts().concat();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        write.base_offset = Some(base_offset);
        partition.store(bytes)
    }

    fn report(&mut self, index: usize, to: usize) -> Verdict {
        let Write { log, pending, base_offset, is_fenced } = self.writes.remove(index);
        let partition = &mut self.partitions[to];
        let Some(base_offset) = base_offset else {
            pending.refused(&mut partition.log);
            return Ok(());
        };
        let batch = Batch::of(pending.batch().header());
        let written = pending.written(&mut partition.log, base_offset, NOW);
        ensure(written.is_ok() == (to == log && !is_fenced), "the wrong log takes a result")?;
        if let Ok(appended) = written {
            partition.wait_for(batch, appended);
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
            Action::Send(..) => false,
            Action::Store { gap, .. } => gap > 0,
            Action::Report { write, log } => {
                let write = &self.writes[write];
                log != write.log || write.base_offset.is_none() && !write.is_fenced
            }
            Action::Drop(write) => !self.writes[write].is_fenced,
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
        Self { partitions, writes: Vec::new(), faults: bounds.faults }
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = vec![Action::Recover(0), Action::Recover(1)];
        for (log, partition) in self.partitions.iter().enumerate() {
            actions.extend(partition.sendable().into_iter().map(|it| Action::Send(log, it)));
        }
        for (write, state) in self.writes.iter().enumerate() {
            if state.base_offset.is_none() && !state.is_fenced {
                actions.extend([0, 1].map(|gap| Action::Store { write, gap }));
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
            Action::Store { write, gap } => self.store(write, gap)?,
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
            for batch in self.partitions[log].sendable() {
                self.step(Action::Send(log, batch))?;
            }
        }
        while let Some(&Write { log, base_offset, is_fenced, .. }) = self.writes.first() {
            if base_offset.is_none() && !is_fenced {
                self.step(Action::Store { write: 0, gap: 0 })?;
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
    explore::<Host>(Bounds { batches, faults: 2 }, 1000);
}

#[test]
fn a_producer_through_three_faults() {
    let batches = [&[Batch::First, Batch::Second][..], &[]];
    explore::<Host>(Bounds { batches, faults: 3 }, 300);
}

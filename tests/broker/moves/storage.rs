//! The storage that all brokers share. It has a file for each epoch of a partition, and rejects no write.
//!
//! A broker can be suspended or killed before each operation, and in the middle of a write. Most
//! mistakes are planted here, so that the host has only the code that the guide shows.

use super::Mistake;
use super::world::{BROKERS, World};
use kafka_coordination::TopicPartition;
use std::cell::{Cell, RefMut};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The files of a log: all of the file of `epoch`, after those of `earlier`.
#[derive(Clone, Default)]
pub(super) struct Takeover {
    pub(super) epoch: i32,
    /// The epoch of each file, and how many of its bytes belong to the log.
    pub(super) earlier: Vec<(i32, usize)>,
}

#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    synced: usize,
}

#[derive(Default)]
struct Partition {
    /// The version of the assignment in the last claim.
    version: u32,
    /// The broker and the epoch of each claim, oldest first.
    claims: Vec<(i32, i32)>,
    takeovers: BTreeMap<i32, Takeover>,
    files: BTreeMap<i32, File>,
}

#[derive(Default)]
pub(super) struct Contents {
    partitions: BTreeMap<TopicPartition, Partition>,
    next_producer_id: i64,
    /// The rest of each write whose broker was killed, with the epoch of its file.
    late_writes: Vec<(TopicPartition, i32, Vec<u8>)>,
}

impl Contents {
    fn write(&mut self, partition: &TopicPartition, epoch: i32, bytes: &[u8], world: &World) {
        let Partition { claims, files, .. } = self.partitions.get_mut(partition).unwrap();
        let epoch = if world.has(Mistake::NoFence) { claims.last().unwrap().1 } else { epoch };
        files.entry(epoch).or_default().bytes.extend_from_slice(bytes);
    }

    pub(super) fn land_late_write(&mut self, world: &World) {
        if let Some((partition, epoch, bytes)) = self.late_writes.pop() {
            self.write(&partition, epoch, &bytes, world);
        }
    }

    /// Cuts or damages what is not synced.
    pub(super) fn lose_power(&mut self, world: &World) {
        self.late_writes.clear();
        for file in self.partitions.values_mut().flat_map(|it| it.files.values_mut()) {
            file.bytes.truncate(world.pick(file.synced..file.bytes.len() + 1));
            if let Some(last) = file.bytes[file.synced..].last_mut().filter(|_| world.one_in(2)) {
                *last ^= 1;
            }
            file.synced = file.bytes.len();
        }
    }
}

/// The operations from which the storage infers the step of the next one.
#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Read,
    Sync,
    StoreTakeover,
    Other,
}

/// One broker's access to the storage.
pub(super) struct Storage {
    world: Rc<World>,
    broker: i32,
    last_operation: Cell<Operation>,
}

impl Storage {
    pub(super) const fn new(world: Rc<World>, broker: i32) -> Self {
        Self { world, broker, last_operation: Cell::new(Operation::Other) }
    }

    /// Atomically replaces the partition's claim by one with the next epoch, and returns that epoch.
    /// Fails if the stored claim is from a later `version` of the assignment.
    pub(super) fn claim(&self, partition: &TopicPartition, version: u32) -> Option<i32> {
        let mut stored = self.begin(Operation::Other, partition);
        if version < stored.version {
            return None;
        }
        let epoch = if self.world.has(Mistake::EpochOfOneBroker) {
            let own = stored.claims.iter().filter(|it| it.0 == self.broker).count() as i32;
            (own + 1) * BROKERS + self.broker
        } else {
            stored.claims.len() as i32 + 1
        };
        stored.version = version;
        stored.claims.push((self.broker, epoch));
        Some(epoch)
    }

    pub(super) fn has_claim(&self, partition: &TopicPartition, epoch: i32) -> bool {
        let is_left_out = match self.last_operation.get() {
            Operation::StoreTakeover => false,
            Operation::Sync => self.world.has(Mistake::NoCheckAfterWrite),
            _ => self.world.has(Mistake::NoCheckBeforeCall),
        };
        let stored = self.begin(Operation::Other, partition);
        is_left_out || stored.claims.last() == Some(&(self.broker, epoch))
    }

    /// The takeover with the highest epoch. A new partition has that of the epoch 0, whose file is empty.
    pub(super) fn last_takeover(&self, partition: &TopicPartition) -> Takeover {
        let stored = self.begin(Operation::Other, partition);
        let last = stored.claims.iter().rev().find_map(|(_, epoch)| stored.takeovers.get(epoch));
        let mut takeover = last.cloned().unwrap_or_default();
        if self.world.has(Mistake::LoadsLateWrites) {
            for (epoch, length) in &mut takeover.earlier {
                *length = stored.files.get(epoch).map_or(0, |it| it.bytes.len());
            }
        }
        takeover
    }

    /// It is atomic and durable.
    pub(super) fn store_takeover(&self, partition: &TopicPartition, takeover: Takeover) {
        self.begin(Operation::StoreTakeover, partition).takeovers.insert(takeover.epoch, takeover);
    }

    /// Returns also the bytes that are not synced.
    pub(super) fn read(&self, partition: &TopicPartition, epoch: i32) -> Vec<u8> {
        self.begin(Operation::Read, partition).files.entry(epoch).or_default().bytes.clone()
    }

    pub(super) fn append(&self, partition: &TopicPartition, epoch: i32, bytes: &[u8]) {
        let world = &*self.world;
        let (first, rest) = bytes.split_at(world.pick(0..bytes.len()));
        drop(self.begin(Operation::Other, partition));
        world.storage.borrow_mut().write(partition, epoch, first, world);
        world.interrupt(self.broker, partition, || {
            world.storage.borrow_mut().late_writes.push((partition.clone(), epoch, rest.to_vec()));
        });
        world.storage.borrow_mut().write(partition, epoch, rest, world);
    }

    pub(super) fn sync(&self, partition: &TopicPartition, epoch: i32) {
        let is_takeover = self.last_operation.get() == Operation::Read;
        let mut stored = self.begin(Operation::Sync, partition);
        if !(is_takeover && self.world.has(Mistake::TakesOverWithoutSync)) {
            let file = stored.files.entry(epoch).or_default();
            file.synced = file.bytes.len();
        }
    }

    /// Atomically and durably takes the next block from a counter.
    pub(super) fn reserve_producer_ids(&self) -> Range<i64> {
        let next = &mut self.world.storage.borrow_mut().next_producer_id;
        let first = *next;
        if !self.world.has(Mistake::SharedProducerIds) {
            *next += 1000;
        }
        first..first + 1000
    }

    fn begin(&self, operation: Operation, partition: &TopicPartition) -> RefMut<'_, Partition> {
        self.last_operation.set(operation);
        self.world.interrupt(self.broker, partition, || {});
        let contents = self.world.storage.borrow_mut();
        RefMut::map(contents, |it| it.partitions.entry(partition.clone()).or_default())
    }
}

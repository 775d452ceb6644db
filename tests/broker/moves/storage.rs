//! The storage that all brokers share. It has a file for each epoch of a partition, and rejects no write.
//! A read returns only whole writes that are durable.
//!
//! A broker can be suspended or killed before each operation, and while a write is on its way. Most
//! mistakes are planted here.

use super::Mistake;
use super::world::{BROKERS, World, broker_of};
use kafka_coordination::{TopicId, TopicIdPartition, TopicPartition};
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
    /// The bytes from this position on can be read, but a power failure takes them.
    unsynced: Option<usize>,
}

#[derive(Clone, Copy)]
struct Claim {
    epoch: i32,
    broker: i32,
    version: u32,
    start: u64,
}

#[derive(Default)]
struct Partition {
    /// Oldest first.
    claims: Vec<Claim>,
    takeovers: BTreeMap<i32, Takeover>,
    files: BTreeMap<i32, File>,
}

/// The topic id is missing only by a mistake.
type Key = (TopicPartition, Option<TopicId>);

struct Write {
    key: Key,
    epoch: i32,
    bytes: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Contents {
    partitions: BTreeMap<Key, Partition>,
    starts: u64,
    next_producer_id: i64,
    /// The writes that are still on their way, though their brokers have ended.
    late_writes: Vec<Write>,
    pub(super) fails_next_sync: bool,
}

impl Contents {
    pub(super) fn claim_count(&self) -> usize {
        self.partitions.values().map(|it| it.claims.len()).sum()
    }

    pub(super) fn land_late_write(&mut self, world: &World) {
        if let Some(write) = self.late_writes.pop() {
            self.store(&write, world);
        }
    }

    pub(super) fn lose_power(&mut self) {
        self.late_writes.clear();
        for file in self.partitions.values_mut().flat_map(|it| it.files.values_mut()) {
            if let Some(position) = file.unsynced.take() {
                file.bytes.truncate(position);
            }
        }
    }

    fn store(&mut self, write: &Write, world: &World) -> &mut File {
        let Partition { claims, files, .. } = self.partitions.get_mut(&write.key).unwrap();
        let last_epoch = claims.last().unwrap().epoch;
        let epoch = if world.has(Mistake::NoFence) { last_epoch } else { write.epoch };
        let file = files.entry(epoch).or_default();
        file.bytes.extend_from_slice(&write.bytes);
        file
    }

    /// A write whose sync fails is stored now, later or never.
    fn fail_sync(&mut self, mut write: Write, world: &World) {
        if world.has(Mistake::ReadsUnsyncedWrites) {
            let file = self.store(&write, world);
            file.unsynced = Some(file.bytes.len() - write.bytes.len());
        } else if world.has(Mistake::ReadsTornWrites) {
            // No checksum covers the base offset.
            write.bytes[..8].fill(0);
            self.store(&write, world);
        } else if world.one_in(3) {
            self.store(&write, world);
        } else if world.one_in(2) {
            self.late_writes.push(write);
        }
    }
}

/// The operations from which the storage infers the step of the next one.
#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Append,
    StoreTakeover,
    Other,
}

/// One process's access to the storage. The process ends if an operation fails.
pub(super) struct Storage {
    world: Rc<World>,
    node: usize,
    /// The number of this process's start, from a counter in the storage.
    start: u64,
    last_operation: Cell<Operation>,
}

impl Storage {
    pub(super) fn new(world: Rc<World>, node: usize) -> Self {
        world.storage.borrow_mut().starts += 1;
        let start = world.storage.borrow().starts;
        Self { world, node, start, last_operation: Cell::new(Operation::Other) }
    }

    /// Atomically replaces the partition's claim by one with the next epoch, and returns that epoch.
    /// Fails if the stored claim has a higher `version`, or the same one and a later start.
    pub(super) fn claim(&self, partition: TopicIdPartition, version: u32) -> Option<i32> {
        let (broker, mut stored) = (broker_of(self.node), self.begin(Operation::Other, partition));
        let start = if self.world.has(Mistake::ClaimWithoutStart) { 0 } else { self.start };
        if stored.claims.last().is_some_and(|it| (it.version, it.start) > (version, start)) {
            return None;
        }
        let epoch = if self.world.has(Mistake::EpochOfOneBroker) {
            let own = stored.claims.iter().filter(|it| it.broker == broker).count() as i32;
            (own + 1) * BROKERS + broker
        } else {
            stored.claims.len() as i32 + 1
        };
        stored.claims.push(Claim { epoch, broker, version, start });
        Some(epoch)
    }

    pub(super) fn has_claim(&self, partition: TopicIdPartition, epoch: i32) -> bool {
        let is_left_out = match self.last_operation.get() {
            Operation::StoreTakeover => false,
            Operation::Append => self.world.has(Mistake::NoCheckAfterWrite),
            Operation::Other => self.world.has(Mistake::NoCheckBeforeCall),
        };
        let stored = self.begin(Operation::Other, partition);
        is_left_out || stored.claims.last().is_some_and(|it| it.epoch == epoch)
    }

    /// The takeover with the highest epoch. A new partition has that of the epoch 0, whose file is empty.
    pub(super) fn last_takeover(&self, partition: TopicIdPartition) -> Takeover {
        let stored = self.begin(Operation::Other, partition);
        let last = stored.claims.iter().rev().find_map(|it| stored.takeovers.get(&it.epoch));
        let mut takeover = last.cloned().unwrap_or_default();
        if self.world.has(Mistake::LoadsLateWrites) {
            for (epoch, length) in &mut takeover.earlier {
                *length = stored.files.get(epoch).map_or(0, |it| it.bytes.len());
            }
        }
        takeover
    }

    /// It is atomic and durable.
    pub(super) fn store_takeover(&self, partition: TopicIdPartition, takeover: Takeover) {
        self.begin(Operation::StoreTakeover, partition).takeovers.insert(takeover.epoch, takeover);
    }

    pub(super) fn read(&self, partition: TopicIdPartition, epoch: i32) -> Vec<u8> {
        self.begin(Operation::Other, partition).files.entry(epoch).or_default().bytes.clone()
    }

    /// The bytes are durable when it returns.
    pub(super) fn append(&self, partition: TopicIdPartition, epoch: i32, bytes: &[u8]) {
        let world = &*self.world;
        let write = || Write { key: self.key(partition), epoch, bytes: bytes.to_vec() };
        drop(self.begin(Operation::Append, partition));
        world.interrupt(self.node, &world.name_of(partition), || {
            world.storage.borrow_mut().late_writes.push(write());
        });
        let mut contents = world.storage.borrow_mut();
        if contents.fails_next_sync || (world.has_faults() && world.one_in(200)) {
            contents.fails_next_sync = false;
            contents.fail_sync(write(), world);
            world.stop(self.node);
        }
        contents.store(&write(), world);
    }

    /// Atomically and durably takes the next `count` ids from a counter.
    pub(super) fn reserve_producer_ids(&self, count: i64) -> Range<i64> {
        let count = if self.world.has(Mistake::FewProducerIds) { count.min(1000) } else { count };
        let next = &mut self.world.storage.borrow_mut().next_producer_id;
        let first = *next;
        if !self.world.has(Mistake::SharedProducerIds) {
            *next += count;
        }
        first..first + count
    }

    fn key(&self, partition: TopicIdPartition) -> Key {
        let topic_id = (!self.world.has(Mistake::StorageByName)).then_some(partition.topic_id);
        (self.world.name_of(partition), topic_id)
    }

    fn begin(&self, operation: Operation, partition: TopicIdPartition) -> RefMut<'_, Partition> {
        self.last_operation.set(operation);
        let key = self.key(partition);
        self.world.interrupt(self.node, &key.0, || {});
        RefMut::map(self.world.storage.borrow_mut(), |it| it.partitions.entry(key).or_default())
    }
}

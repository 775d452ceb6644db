//! The baseline for transactions: only the necessary hash table lookups, updates and records.

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use kafka_coordination::TopicName;
use std::hash::BuildHasher as _;
use std::hint::black_box;

/// The fields of a `TransactionLogValue`, except the partitions.
#[derive(Clone, Copy, Default)]
struct TransactionMetadata {
    producer_id: i64,
    epoch: i16,
    timeout_ms: i32,
    state: u8,
    last_update_ms: i64,
    start_ms: i64,
    previous_producer_id: i64,
}

#[derive(Clone, Default)]
struct Entry {
    id: Box<str>,
    metadata: TransactionMetadata,
    partitions: Vec<(TopicName, i32)>,
}

/// The transaction metadata by transactional id, and a buffer for the encoded records.
#[derive(Default)]
pub(crate) struct Baseline {
    entries: Vec<Entry>,
    index: HashTable<u32>,
    hasher: FixedState,
    out: Vec<u8>,
    /// The pending transition: the request id, the index of the entry, and its new metadata.
    writes: Vec<(u64, usize, TransactionMetadata)>,
    /// Completed requests, with producer id and epoch.
    responses: Vec<(u64, i64, i16)>,
    /// Markers in flight: the index of the entry, and the partition.
    markers: Vec<(usize, TopicName, i32)>,
}

impl Baseline {
    pub(crate) fn new(transactional_ids: &[String]) -> Self {
        let mut baseline = Self::default();
        for id in transactional_ids {
            let index = baseline.find_or_insert(id);
            baseline.entries[index].metadata.timeout_ms = 60_000;
        }
        baseline
    }

    fn find(&self, id: &str) -> usize {
        let found = self
            .index
            .find(self.hasher.hash_one(id), |&index| *self.entries[index as usize].id == *id);
        *found.expect("the entry exists") as usize
    }

    fn find_or_insert(&mut self, id: &str) -> usize {
        let Self { entries, index, hasher, .. } = self;
        let is_match = |&position: &u32| *entries[position as usize].id == *id;
        let hash = |&position: &u32| hasher.hash_one(&*entries[position as usize].id);
        let entry = index.entry(hasher.hash_one(id), is_match, hash);
        let position = *entry.or_insert(entries.len() as u32).get() as usize;
        if position == entries.len() {
            entries.push(Entry { id: id.into(), ..Entry::default() });
        }
        position
    }

    /// Runs one transaction: adds two partitions one at a time, writes `PrepareCommit`, writes both
    /// markers, and writes `CompleteCommit`.
    pub(crate) fn run_transaction(&mut self, id: &str, topic: &TopicName, now: i64) {
        for partition in [0, 1] {
            let index = self.find(id);
            let entry = &mut self.entries[index];
            if !entry.partitions.iter().any(|it| it.0 == *topic && it.1 == partition) {
                entry.partitions.push((topic.clone(), partition));
            }
            let metadata = TransactionMetadata {
                state: 1,
                start_ms: now,
                last_update_ms: now,
                ..entry.metadata
            };
            self.write(1, index, metadata);
            self.complete_write();
        }

        let index = self.find(id);
        let metadata = self.entries[index].metadata;
        let epoch = (metadata.epoch + 1) & 0xfff;
        self.write(
            2,
            index,
            TransactionMetadata { epoch, state: 2, last_update_ms: now, ..metadata },
        );
        self.complete_write();
        for (topic, partition) in &self.entries[index].partitions {
            self.markers.push((index, topic.clone(), *partition));
        }

        while let Some((index, topic, partition)) = self.markers.pop() {
            let entry = &mut self.entries[index];
            let position =
                entry.partitions.iter().position(|it| it.0 == topic && it.1 == partition);
            entry.partitions.swap_remove(position.expect("it was added"));
            if entry.partitions.is_empty() {
                let metadata =
                    TransactionMetadata { state: 4, last_update_ms: now, ..entry.metadata };
                self.write(0, index, metadata);
                self.complete_write();
            }
        }
    }

    /// Commits the last write and completes its request.
    fn complete_write(&mut self) {
        let (request, index, metadata) = self.writes.pop().expect("it was written");
        self.entries[index].metadata = metadata;
        if request != 0 {
            self.responses.push((request, metadata.producer_id, metadata.epoch));
        }
        black_box(self.responses.pop());
    }

    fn write(&mut self, request: u64, index: usize, metadata: TransactionMetadata) {
        self.writes.push((request, index, metadata));
        let Self { entries, out, .. } = self;
        let entry = &entries[index];
        out.clear();
        out.extend_from_slice(&[0, 0]);
        out.extend_from_slice(&(entry.id.len() as i16).to_be_bytes());
        out.extend_from_slice(entry.id.as_bytes());
        out.extend_from_slice(&[0, 1]);
        out.extend_from_slice(&metadata.producer_id.to_be_bytes());
        out.extend_from_slice(&metadata.epoch.to_be_bytes());
        out.extend_from_slice(&metadata.timeout_ms.to_be_bytes());
        out.push(metadata.state);
        let topics = entry.partitions.chunk_by(|one, other| one.0 == other.0);
        out.push(topics.clone().count() as u8 + 1);
        for partitions in topics {
            let name = &partitions[0].0;
            out.push(name.len() as u8 + 1);
            out.extend_from_slice(name.as_bytes());
            out.push(partitions.len() as u8 + 1);
            for (_, partition) in partitions {
                out.extend_from_slice(&partition.to_be_bytes());
            }
            out.push(0);
        }
        out.extend_from_slice(&metadata.last_update_ms.to_be_bytes());
        out.extend_from_slice(&metadata.start_ms.to_be_bytes());
        out.extend_from_slice(&[2, 0, 8]);
        out.extend_from_slice(&metadata.previous_producer_id.to_be_bytes());
        out.extend_from_slice(&[2, 2, 0, 2]);
        black_box(&out);
    }

    /// Loads the record of a transactional id without partitions, whose fields are at fixed
    /// positions.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) {
        let id = str::from_utf8(&key[4..]).expect("a string");
        let index = self.find_or_insert(id);
        let int64 = |position: usize| {
            i64::from_be_bytes(*value[position..].first_chunk().expect("8 bytes"))
        };
        self.entries[index].metadata = TransactionMetadata {
            producer_id: int64(2),
            epoch: i16::from_be_bytes([value[10], value[11]]),
            timeout_ms: i32::from_be_bytes(*value[12..].first_chunk().expect("4 bytes")),
            state: value[16],
            last_update_ms: int64(18),
            start_ms: int64(26),
            previous_producer_id: int64(37),
        };
    }
}

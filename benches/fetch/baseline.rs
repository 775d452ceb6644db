//! The baselines for the fetch session cache: bare arrays and hash tables, with only the validation
//! that the response needs.

use crate::cache::{Log, PARTITIONS_PER_TOPIC, topic_id};
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry::Vacant;
use kafka_coordination::TopicId;
use rand_pcg::Pcg64Mcg;
use rand_pcg::rand_core::Rng;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::hint::black_box;

/// A cached partition. It takes 64 bytes, including the links of the session's partition list.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "what an entry has to hold is part of the baseline")]
struct Entry {
    fetch_offset: i64,
    fetcher_log_start_offset: i64,
    high_watermark: i64,
    log_start_offset: i64,
    topic: u32,
    partition: i32,
    max_bytes: i32,
    leader_epoch: i32,
    last_fetched_epoch: i32,
    next: u32,
    previous: u32,
    flags: u32,
}

/// The result of reading a partition: 32 bytes.
#[derive(Clone, Copy)]
struct ReadResult {
    slot: u32,
    record_bytes: u32,
    high_watermark: i64,
    log_start_offset: i64,
    is_included: bool,
}

/// A fetch session in which every fetch visits all partitions.
pub(crate) struct Baseline {
    topic_ids: Vec<TopicId>,
    entries: Vec<Entry>,
    index: HashTable<u32>,
    results: Vec<ReadResult>,
    head: u32,
}

const SEED: u64 = 0x5eed;

/// The encoded size of a topic in version 18: its id, a partition count below 127, and the tagged
/// fields.
const TOPIC_BYTES: u64 = 18;
/// The encoded size of a partition without its records and their length: index, error code, 29
/// bytes of offsets and other fields, and the tagged fields.
const PARTITION_BYTES: u64 = 36;

fn hash_partition(topic: TopicId, partition: i32) -> u64 {
    FixedState::with_seed(SEED).hash_one((topic.as_u128(), partition))
}

impl Baseline {
    pub(crate) fn new(partitions: usize) -> Self {
        let topics = partitions.div_ceil(PARTITIONS_PER_TOPIC);
        let topic_ids = (0..topics).map(|topic| topic_id(topic * PARTITIONS_PER_TOPIC)).collect();
        let (entries, index, results) = (Vec::new(), HashTable::new(), Vec::new());
        let mut baseline = Self { topic_ids, entries, index, results, head: 0 };
        baseline.add_partitions(partitions);
        baseline
    }

    fn add_partitions(&mut self, partitions: usize) {
        self.entries = Vec::with_capacity(partitions);
        self.index = HashTable::with_capacity(partitions);
        self.results.reserve(partitions);
        for slot in 0..partitions as u32 {
            let entry = Entry {
                fetch_offset: 0,
                fetcher_log_start_offset: -1,
                high_watermark: 0,
                log_start_offset: 0,
                topic: slot / PARTITIONS_PER_TOPIC as u32,
                partition: slot as i32 % PARTITIONS_PER_TOPIC as i32,
                max_bytes: 1 << 20,
                leader_epoch: 1,
                last_fetched_epoch: -1,
                next: slot + 1,
                previous: slot.wrapping_sub(1),
                flags: 0,
            };
            // A request may name a partition twice, so each is looked up before it is added.
            let id = self.topic_ids[entry.topic as usize];
            let (entries, topic_ids) = (&self.entries, &self.topic_ids);
            let is_match = |&slot: &u32| {
                let other: &Entry = &entries[slot as usize];
                other.partition == entry.partition && topic_ids[other.topic as usize] == id
            };
            if let Vacant(index) =
                self.index.entry(hash_partition(id, entry.partition), is_match, |_| 0)
            {
                index.insert(slot);
                self.entries.push(entry);
            }
        }
        self.entries[partitions - 1].next = u32::MAX;
    }

    /// Rebuilds the entries and their index.
    pub(crate) fn rebuild(&mut self) {
        let partitions = self.entries.len();
        self.add_partitions(partitions);
        black_box(&self.entries);
    }

    /// Visits every partition of the session, collects the read results, and selects the partitions
    /// for the response.
    pub(crate) fn fetch(&mut self, logs: &[Log]) {
        self.results.clear();
        let mut slot = self.head;
        while let Some(entry) = self.entries.get(slot as usize) {
            let id = self.topic_ids[entry.topic as usize];
            black_box((id, entry.partition, entry.fetch_offset));
            black_box((entry.max_bytes, entry.leader_epoch));
            let Log { high_watermark, start_offset: log_start_offset, record_bytes } =
                logs[slot as usize];
            let is_included = false;
            self.results.push(ReadResult {
                slot,
                record_bytes,
                high_watermark,
                log_start_offset,
                is_included,
            });
            slot = entry.next;
        }
        self.select_partitions();
    }

    /// Like `fetch`, but looks up each read result by topic id and partition.
    pub(crate) fn fetch_by_key(&mut self, logs: &[Log]) {
        self.results.clear();
        for (partition, log) in logs.iter().enumerate() {
            let Some(slot) = self.slot(partition) else { continue };
            let &Log { high_watermark, start_offset: log_start_offset, record_bytes } = log;
            let is_included = false;
            self.results.push(ReadResult {
                slot,
                record_bytes,
                high_watermark,
                log_start_offset,
                is_included,
            });
        }
        self.select_partitions();
    }

    /// Selects the partitions for the response, computes its size for quotas, and updates the
    /// cached offsets.
    fn select_partitions(&mut self) {
        let (mut bytes, mut topic) = (0, u32::MAX);
        for result in &mut self.results {
            let entry = &self.entries[result.slot as usize];
            result.is_included = result.record_bytes > 0
                || entry.high_watermark != result.high_watermark
                || entry.log_start_offset != result.log_start_offset;
            if result.is_included {
                if topic != entry.topic {
                    topic = entry.topic;
                    bytes += TOPIC_BYTES;
                }
                // The length of the records is a varint of length + 1, so it takes ceil(bits / 7)
                // bytes.
                let bits = 32 - (result.record_bytes + 1).leading_zeros();
                bytes += PARTITION_BYTES
                    + u64::from(result.record_bytes)
                    + u64::from((bits * 9 + 64) >> 6);
            }
        }
        black_box(bytes);
        for result in self.results.iter().filter(|result| result.is_included) {
            let entry = &mut self.entries[result.slot as usize];
            entry.high_watermark = result.high_watermark;
            entry.log_start_offset = result.log_start_offset;
        }
        black_box(&self.results);
    }

    fn slot(&self, partition: usize) -> Option<u32> {
        let (id, index) = (topic_id(partition), (partition % PARTITIONS_PER_TOPIC) as i32);
        let is_match = |&slot: &u32| {
            let entry = &self.entries[slot as usize];
            entry.partition == index && self.topic_ids[entry.topic as usize] == id
        };
        self.index.find(hash_partition(id, index), is_match).copied()
    }

    /// Looks up one partition and marks it as changed.
    pub(crate) fn mark_changed(&mut self, partition: usize) {
        if let Some(slot) = self.slot(partition) {
            self.entries[slot as usize].flags |= 1;
        }
        black_box(&self.entries);
    }
}

/// A fetch session in which a fetch visits only the changed partitions.
pub(crate) struct ChangedOnlyBaseline(Baseline);

impl ChangedOnlyBaseline {
    pub(crate) fn new(partitions: usize) -> Self {
        Self(Baseline::new(partitions))
    }

    pub(crate) fn fetch(&mut self, slots: &[u32], logs: &[Log]) {
        let Self(baseline) = self;
        baseline.results.clear();
        for &slot in slots {
            let entry = &baseline.entries[slot as usize];
            let id = baseline.topic_ids[entry.topic as usize];
            black_box((id, entry.partition, entry.fetch_offset));
            black_box((entry.max_bytes, entry.leader_epoch));
            let Log { high_watermark, start_offset: log_start_offset, record_bytes } =
                logs[slot as usize];
            let is_included = false;
            baseline.results.push(ReadResult {
                slot,
                record_bytes,
                high_watermark,
                log_start_offset,
                is_included,
            });
        }
        baseline.select_partitions();
    }
}

/// Sessions indexed by id, in an LRU list.
pub(crate) struct LruBaseline {
    by_id: HashTable<(i32, u32)>,
    sessions: Vec<LruNode>,
    tail: u32,
    head: u32,
}

#[derive(Clone, Copy)]
struct LruNode {
    id: i32,
    epoch: i32,
    previous: u32,
    next: u32,
}

impl LruBaseline {
    pub(crate) fn new(count: usize) -> Self {
        let mut random = Pcg64Mcg::new(7);
        let last = count as u32 - 1;
        let mut by_id = HashTable::with_capacity(count);
        let node = |index: u32| LruNode {
            id: random.next_u32() as i32 & i32::MAX,
            epoch: 1,
            previous: index.wrapping_sub(1),
            next: if index == last { u32::MAX } else { index + 1 },
        };
        let sessions: Vec<LruNode> = (0..=last).map(node).collect();
        for (index, session) in sessions.iter().enumerate() {
            by_id.insert_unique(hash_session_id(session.id), (session.id, index as u32), |_| 0);
        }
        Self { by_id, sessions, tail: last, head: 0 }
    }

    /// Returns the id of the session at this index.
    pub(crate) fn id(&self, session: usize) -> i32 {
        self.sessions[session].id
    }

    /// Accepts a request: finds the session, bumps its epoch, and moves it to the tail of the list.
    pub(crate) fn touch(&mut self, id: i32) {
        let found = self.by_id.find(hash_session_id(id), |&(other, _)| other == id);
        let Some(&(_, session)) = found else { return };
        let LruNode { previous, next, .. } = self.sessions[session as usize];
        self.sessions[session as usize].epoch += 1;
        if session == self.tail {
            return;
        }
        match self.sessions.get_mut(previous as usize) {
            Some(node) => node.next = next,
            None => self.head = next,
        }
        self.sessions[next as usize].previous = previous;
        self.sessions[self.tail as usize].next = session;
        let moved = &mut self.sessions[session as usize];
        (moved.previous, moved.next) = (self.tail, u32::MAX);
        self.tail = session;
        black_box(&self.sessions);
    }
}

fn hash_session_id(id: i32) -> u64 {
    FixedState::with_seed(SEED).hash_one(id)
}

/// Sessions of ten partitions each, ordered for eviction by last use and by size.
pub(crate) struct EvictionBaseline {
    by_last_use: BTreeMap<(i64, i32), u32>,
    by_size: BTreeMap<(bool, u32, i32), u32>,
    by_id: HashTable<(i32, u32)>,
    sessions: Vec<Baseline>,
    now: i64,
    random: Pcg64Mcg,
}

impl EvictionBaseline {
    pub(crate) fn new(count: usize) -> Self {
        let mut baseline = Self {
            by_last_use: BTreeMap::new(),
            by_size: BTreeMap::new(),
            by_id: HashTable::new(),
            sessions: Vec::new(),
            now: 0,
            random: Pcg64Mcg::new(7),
        };
        for index in 0..count as u32 {
            baseline.sessions.push(Baseline::new(PARTITIONS_PER_TOPIC));
            baseline.insert(index);
        }
        baseline
    }

    fn insert(&mut self, index: u32) {
        self.now += 1;
        let id = self.random.next_u32() as i32 & i32::MAX;
        self.by_last_use.insert((self.now, id), index);
        self.by_size.insert((false, PARTITIONS_PER_TOPIC as u32, id), index);
        self.by_id.insert_unique(hash_session_id(id), (id, index), |&(id, _)| hash_session_id(id));
    }

    /// Replaces the least recently used session with a new one.
    pub(crate) fn replace_lru(&mut self) {
        let Some(((_, id), index)) = self.by_last_use.pop_first() else { return };
        self.by_size.remove(&(false, PARTITIONS_PER_TOPIC as u32, id));
        if let Ok(found) = self.by_id.find_entry(hash_session_id(id), |&(other, _)| other == id) {
            found.remove();
        }
        self.sessions[index as usize] = Baseline::new(PARTITIONS_PER_TOPIC);
        self.insert(index);
    }
}

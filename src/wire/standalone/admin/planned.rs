//! The topics as they will be, since a change takes effect only when its write is stored.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;

use crate::log::LogConfig;
use crate::random::Random;
use crate::topic::{TopicId, TopicIdPartition, TopicName};
use crate::wire::standalone::journal::{Journal, Position};
use crate::wire::standalone::logs::Logs;
use crate::wire::standalone::{BrokerConfig, random_id};

/// The configs of a topic after its last queued change.
#[derive(Debug)]
pub(in crate::wire::standalone) struct QueuedConfigs {
    pub(super) configs: BTreeMap<String, String>,
    pub(in crate::wire::standalone) log_config: LogConfig,
    /// How many changes that set them are not stored yet, the topic's creation included.
    changes: usize,
}

/// The topics as they are once all queued changes are stored. Admin requests are checked against these.
/// Each call is O(log topics).
#[derive(Debug, Default)]
pub(in crate::wire::standalone) struct PlannedTopics {
    /// The name and the partition count of each topic.
    topics: BTreeMap<TopicId, (TopicName, i32)>,
    ids: BTreeMap<TopicName, TopicId>,
    /// The names that can collide, each after its [`collision_key`]. A loaded store may have several
    /// with one key.
    collision_keys: BTreeSet<(String, TopicName)>,
    partition_count: usize,
    /// The log start offsets that are queued, by a request or by retention.
    start_offsets: BTreeMap<TopicIdPartition, i64>,
    configs: BTreeMap<TopicId, QueuedConfigs>,
    /// The position after each change that a request has queued, until it is seen to be committed.
    queued_changes: VecDeque<Position>,
    issued_ids: u32,
}

impl PlannedTopics {
    pub(in crate::wire::standalone) fn new(logs: &Logs) -> Self {
        let mut planned = Self::default();
        for (&id, topic) in &logs.topics.0 {
            let partitions = topic.partitions.len().try_into().unwrap_or(i32::MAX);
            planned.insert(id, topic.name.clone(), partitions);
        }
        planned
    }

    pub(in crate::wire::standalone) fn has_topic(&self, id: TopicId) -> bool {
        self.topics.contains_key(&id)
    }

    /// The name and the partition count of a topic.
    pub(super) fn get(&self, id: TopicId) -> Option<&(TopicName, i32)> {
        self.topics.get(&id)
    }

    /// The id and the partition count of a topic.
    pub(super) fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        let id = *self.ids.get(name)?;
        Some((id, self.get(id)?.1))
    }

    pub(super) fn colliding(&self, name: &str) -> Option<&TopicName> {
        let first = (collision_key(name)?, TopicName::from(""));
        let (key, other) = self.collision_keys.range(&first..).next()?;
        (*key == first.0).then_some(other)
    }

    pub(super) const fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Whether this many partitions may be added. A loaded store may be above the limit.
    pub(super) const fn has_room(&self, partitions: usize, config: &BrokerConfig) -> bool {
        partitions <= config.partitions_max.saturating_sub(self.partition_count)
    }

    /// An id that no topic has. Nor had one, even if the host's generator repeats itself after a restart:
    /// the stored index would give the new topic the batches of the deleted one.
    pub(super) fn new_id(&mut self, random: &mut dyn Random, epoch: i32) -> TopicId {
        loop {
            self.issued_ids = self.issued_ids.wrapping_add(1);
            let unique = u128::from(epoch.unsigned_abs()) << 32 | u128::from(self.issued_ids);
            let id = TopicId::from_u128(random_id(random) ^ unique);
            if !self.has_topic(id) {
                return id;
            }
        }
    }

    pub(super) fn insert(&mut self, id: TopicId, name: TopicName, partitions: i32) {
        self.partition_count += partitions.unsigned_abs() as usize;
        self.collision_keys.extend(collision_key(&name).map(|key| (key, name.clone())));
        self.ids.insert(name.clone(), id);
        self.topics.insert(id, (name, partitions));
    }

    /// Returns the topic's name.
    pub(super) fn remove(&mut self, id: TopicId) -> Option<TopicName> {
        let (name, partitions) = self.topics.remove(&id)?;
        self.partition_count -= partitions.unsigned_abs() as usize;
        self.ids.remove(&name);
        if let Some(key) = collision_key(&name) {
            self.collision_keys.remove(&(key, name.clone()));
        }
        Some(name)
    }

    /// The highest log start offset of a partition that is not stored yet.
    pub(super) fn queued_start_offset(&self, partition: TopicIdPartition) -> Option<i64> {
        self.start_offsets.get(&partition).copied()
    }

    pub(in crate::wire::standalone) fn start_offset_queued(
        &mut self,
        partition: TopicIdPartition,
        offset: i64,
    ) {
        let highest = self.start_offsets.entry(partition).or_insert(offset);
        *highest = offset.max(*highest);
    }

    pub(in crate::wire::standalone) fn start_offset_stored(
        &mut self,
        partition: TopicIdPartition,
        offset: i64,
    ) {
        if self.queued_start_offset(partition) == Some(offset) {
            self.start_offsets.remove(&partition);
        }
    }

    /// `None` if the stored configs of the topic are its last.
    pub(in crate::wire::standalone) fn queued_configs(
        &self,
        id: TopicId,
    ) -> Option<&QueuedConfigs> {
        self.configs.get(&id)
    }

    pub(super) fn configs_queued(
        &mut self,
        id: TopicId,
        configs: BTreeMap<String, String>,
        log_config: LogConfig,
    ) {
        let changes = self.configs.get(&id).map_or(0, |it| it.changes) + 1;
        self.configs.insert(id, QueuedConfigs { configs, log_config, changes });
    }

    pub(in crate::wire::standalone) fn configs_stored(&mut self, id: TopicId) {
        let queued = self.configs.get_mut(&id);
        debug_assert!(queued.is_some(), "each change of configs is planned before it is queued");
        match queued {
            Some(queued) if queued.changes > 1 => queued.changes -= 1,
            _ => drop(self.configs.remove(&id)),
        }
    }

    pub(super) fn add_queued_change(&mut self, end: Position) {
        self.queued_changes.push_back(end);
    }

    /// How many changes of requests are not stored yet. Amortized O(1).
    pub(super) fn count_queued_changes(&mut self, journal: &Journal) -> usize {
        while self.queued_changes.front().is_some_and(|end| journal.is_committed(*end)) {
            self.queued_changes.pop_front();
        }
        self.queued_changes.len()
    }
}

/// Kafka's metrics do not tell `.` from `_`, so two topics may not differ only in these. `None` for a
/// name without them.
fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

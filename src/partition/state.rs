//! One partition, and the table of open partitions.

use super::fetcher::FollowerState;
use super::leader::LeaderState;
use super::log::{Changes, LogState};
use super::replica::RemoteReplica;
use crate::slab::Slab;
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};
use core::hash::BuildHasher as _;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// Identifies an open partition without a lookup by name. Keep it next to the partition's log.
///
/// A key is valid for the [`ReplicaManager`](super::ReplicaManager) that returned it. Once the
/// partition is removed the key matches nothing, even if the partition is opened again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    index: u32,
    /// Distinguishes the partitions that have used the same index.
    generation: u32,
}

/// This broker's replica of a partition. Kafka: `Partition`.
///
/// All queries are O(1), except for ISR queries, which are O(replicas).
#[derive(Debug)]
#[allow(clippy::struct_field_names, reason = "`partition_epoch` is Kafka's term")]
pub struct Partition {
    pub(super) key: PartitionKey,
    pub(super) id: TopicIdPartition,
    pub(super) topic: TopicName,
    pub(super) log: LogState,
    pub(super) leader_id: Option<i32>,
    pub(super) leader_epoch: i32,
    pub(super) partition_epoch: i32,
    pub(super) min_insync_replicas: u32,
    pub(super) role: Role,
    /// The changes that the queued [`Effect::Changed`](super::Effect::Changed) will report, if one
    /// is queued.
    pub(super) pending_changes: Changes,
    /// Whether the next lag check (Kafka: `maybeShrinkIsr`) includes this partition.
    pub(super) is_in_lag_check: bool,
}

#[derive(Debug)]
pub(super) enum Role {
    Leader(LeaderState),
    /// Also the role of a partition that has no leader, or no registration yet.
    Follower(FollowerState),
}

impl Partition {
    /// The partition's key.
    pub const fn key(&self) -> PartitionKey {
        self.key
    }

    /// The topic id and the partition index.
    pub const fn id(&self) -> TopicIdPartition {
        self.id
    }

    /// The topic name.
    pub const fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The offsets and leader epochs of the log.
    pub const fn log(&self) -> &LogState {
        &self.log
    }

    /// The leader's broker id. Responses with `NOT_LEADER_OR_FOLLOWER` or `FENCED_LEADER_EPOCH`
    /// carry it and the leader epoch (KIP-951).
    pub const fn leader_id(&self) -> Option<i32> {
        self.leader_id
    }

    /// The leader epoch; -1 before the first registration.
    pub const fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// The partition epoch. On a leader it may be ahead of the metadata.
    pub const fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// Whether this broker is the leader.
    pub const fn is_leader(&self) -> bool {
        self.leader().is_some()
    }

    /// The high watermark, if this broker leads in `leader_epoch`.
    ///
    /// Use this method to report the committed offset to a coordinator. On a follower, the records
    /// below the high watermark may have replaced the coordinator's records (KAFKA-20634).
    pub fn high_watermark_as_leader(&self, leader_epoch: i32) -> Option<i64> {
        (self.is_leader() && self.leader_epoch == leader_epoch).then(|| self.log.high_watermark())
    }

    /// The other replicas by ascending id, if this broker is the leader; otherwise none.
    pub fn followers(&self) -> &[RemoteReplica] {
        self.leader().map_or(&[], |leader| &leader.followers)
    }

    /// The ISR that the controller has confirmed, the leader first, if this broker is the leader;
    /// otherwise empty.
    pub fn isr(&self) -> impl Iterator<Item = i32> {
        let followers = self.followers().iter().filter(|follower| follower.is_in_isr);
        let leader = self.leader_id.filter(|_| self.is_leader());
        leader.into_iter().chain(followers.map(RemoteReplica::id))
    }

    /// Whether this broker is the leader, and has proposed an ISR whose outcome it does not know.
    pub fn has_pending_isr_change(&self) -> bool {
        self.leader().is_some_and(|leader| leader.has_pending_isr_change)
    }

    /// Whether this broker is the leader, and the ISR is smaller than `min.insync.replicas`. The
    /// high watermark does not advance then (KIP-966).
    pub fn is_under_min_isr(&self) -> bool {
        self.leader().is_some_and(|leader| leader.is_under_min_isr(self.min_insync_replicas))
    }

    /// Whether this follower has stopped fetching because of an error, until the next leader epoch.
    pub fn is_failed(&self) -> bool {
        self.follower().is_some_and(FollowerState::is_failed)
    }

    /// The number of offsets by which this follower's log ends below the high watermark in the
    /// leader's last response. 0 on a leader, and before the first response of a leader epoch.
    /// Kafka: `ConsumerLag` of `FetcherLagMetrics`.
    pub fn fetcher_lag(&self) -> i64 {
        self.follower().map_or(0, |it| (it.leader_high_watermark - self.log.end_offset()).max(0))
    }

    pub(super) const fn leader(&self) -> Option<&LeaderState> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) => None,
        }
    }

    pub(super) const fn follower(&self) -> Option<&FollowerState> {
        match &self.role {
            Role::Leader(_) => None,
            Role::Follower(follower) => Some(follower),
        }
    }
}

/// The open partitions, by key and by id.
#[derive(Debug, Default)]
pub(super) struct PartitionTable {
    partitions: Slab<Partition>,
    /// Indexes into `partitions`.
    by_id: HashTable<u32>,
    generation: u32,
}

impl PartitionTable {
    /// Creates an empty table. Its first generation depends on the time, so that the keys of an
    /// earlier table match nothing.
    #[allow(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
    pub(super) fn new(now: Monotonic) -> Self {
        Self { generation: FixedState::default().hash_one(now) as u32, ..Self::default() }
    }

    /// Adds a partition that is not in the table.
    pub(super) fn insert(
        &mut self,
        id: TopicIdPartition,
        topic: TopicName,
        log: LogState,
        min_insync_replicas: u32,
    ) -> PartitionKey {
        self.generation = self.generation.wrapping_add(1);
        // Tables that were created at the same time count from the same generation.
        #[allow(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
        let generation = self.generation.wrapping_add(hash(id) as u32);
        let mut key = PartitionKey { index: 0, generation };
        key.index = self.partitions.insert(Partition {
            key,
            id,
            topic,
            log,
            leader_id: None,
            leader_epoch: -1,
            partition_epoch: 0,
            min_insync_replicas,
            role: Role::Follower(FollowerState::default()),
            pending_changes: Changes::default(),
            is_in_lag_check: false,
        });
        if let Some(partition) = self.partitions.get_mut(key.index) {
            partition.key = key;
        }
        let rehash = |index: &u32| self.partitions.get(*index).map_or(0, |it| hash(it.id));
        self.by_id.insert_unique(hash(id), key.index, rehash);
        key
    }

    pub(super) fn remove(&mut self, key: PartitionKey) -> Option<Partition> {
        let id = self.get(key)?.id;
        self.by_id.find_entry(hash(id), |index| *index == key.index).ok()?.remove();
        self.partitions.remove(key.index)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, key: PartitionKey) -> Option<&mut Partition> {
        self.partitions.get_mut(key.index).filter(|partition| partition.key == key)
    }

    #[inline]
    pub(super) fn get(&self, key: PartitionKey) -> Option<&Partition> {
        self.partitions.get(key.index).filter(|partition| partition.key == key)
    }

    pub(super) fn find(&self, id: TopicIdPartition) -> Option<&Partition> {
        let matches = |index: &u32| self.partitions.get(*index).is_some_and(|found| found.id == id);
        self.partitions.get(*self.by_id.find(hash(id), matches)?)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }
}

/// Hashes a partition id. The controller generates topic ids at random, so a fixed seed is safe.
fn hash(id: TopicIdPartition) -> u64 {
    let hasher = FixedState::default();
    hasher.hash_one((id.topic_id.seeded_hash(&hasher), id.partition))
}

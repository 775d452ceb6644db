//! Random operations on committed offsets.

use crate::host::{RETENTION_MS, TOPICS};
use kafka_coordination::TopicId;
use kafka_coordination::group::offsets::{OffsetToCommit, Producer, TransactionEnd};
use proptest::collection::vec;
use proptest::prelude::*;

/// A partition of topic `x` or `y`, and the offset to commit. There are few partitions, so that
/// operations often affect the same partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionOffset {
    pub(crate) topic: usize,
    /// The topic id; 0 if it is unknown.
    pub(crate) topic_id: u128,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) metadata: &'static str,
}

impl PartitionOffset {
    pub(crate) const fn to_commit(self) -> OffsetToCommit<'static> {
        let Self { topic, topic_id, partition, offset, leader_epoch, metadata } = self;
        let (topic, topic_id) = (TOPICS[topic], TopicId::from_u128(topic_id));
        OffsetToCommit { topic, topic_id, partition, offset, leader_epoch, metadata }
    }
}

/// Each producer has an epoch, and a coordinator epoch, of its own.
pub(crate) const fn transaction_end(id: i64, is_committed: bool) -> TransactionEnd {
    let producer = Producer { id, epoch: 10 + id as i16 };
    TransactionEnd { producer, is_committed, coordinator_epoch: 20 + id as i32 }
}

/// The type and state of a host's group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupKind {
    /// The host has no group with this id.
    None,
    /// A classic group with member `m` in generation 5, which consumes topic `x`.
    Classic,
    /// A classic group in a rebalance.
    ClassicRebalancing,
    /// A classic group without members since this time.
    ClassicEmpty(i64),
    /// A consumer group with member `m` at epoch 5, which consumes topic `x`.
    Consumer,
    /// A consumer group without members since this time.
    ConsumerEmpty(i64),
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Commit {
        group: usize,
        producer_id: Option<i64>,
        is_member: bool,
        retention_ms: Option<i64>,
        partitions: Vec<PartitionOffset>,
    },
    EndTransaction {
        producer_id: i64,
        is_committed: bool,
    },
    DeleteOffsets {
        group: usize,
        partitions: Vec<PartitionOffset>,
    },
    DeleteGroup {
        group: usize,
    },
    ExpireOffsets,
    DeleteTopic {
        topic: usize,
        topic_id: u128,
    },
    /// The host's group changes.
    SetGroupKind {
        group: usize,
        kind: GroupKind,
    },
    /// The write in flight succeeds or fails.
    CompleteWrite {
        succeeds: bool,
    },
    AdvanceHighWatermark,
    AdvanceClock {
        ms: i64,
    },
    /// The coordinator fails over. The bits select which of the removable records compaction has
    /// removed.
    Failover {
        compaction_mask: u64,
    },
}

fn partition_offset() -> impl Strategy<Value = PartitionOffset> {
    let metadata = prop::sample::select(&["", "", "", "", "", "", "é", "é", "m", "too long"]);
    (0..2_usize, 0..3_u128, 0..2_i32, 0..100_i64, prop::option::of(0..9), metadata).prop_map(
        |(topic, topic_id, partition, offset, leader_epoch, metadata)| PartitionOffset {
            topic,
            topic_id,
            partition,
            offset,
            leader_epoch,
            metadata,
        },
    )
}

fn kind() -> impl Strategy<Value = GroupKind> {
    prop_oneof![
        Just(GroupKind::None),
        Just(GroupKind::Classic),
        Just(GroupKind::ClassicRebalancing),
        Just(GroupKind::ClassicEmpty(0)),
        Just(GroupKind::Consumer),
        Just(GroupKind::ConsumerEmpty(0)),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let group = 0..2_usize;
    let producer_id = 1..4_i64;
    let commit = (
        group.clone(),
        prop::option::of(producer_id.clone()),
        any::<bool>(),
        prop::option::weighted(0.2, prop_oneof![Just(i64::MAX), -5..50_i64]),
        vec(partition_offset(), 0..5),
    );
    let commit = commit.prop_map(|(group, producer_id, is_member, retention_ms, partitions)| {
        Operation::Commit { group, producer_id, is_member, retention_ms, partitions }
    });
    prop_oneof![
        8 => commit,
        3 => (producer_id, any::<bool>())
            .prop_map(|(producer_id, is_committed)| Operation::EndTransaction { producer_id, is_committed }),
        3 => (group.clone(), vec(partition_offset(), 1..4))
            .prop_map(|(group, partitions)| Operation::DeleteOffsets { group, partitions }),
        1 => group.clone().prop_map(|group| Operation::DeleteGroup { group }),
        4 => Just(Operation::ExpireOffsets),
        1 => (0..2_usize, 1..3_u128).prop_map(|(topic, topic_id)| Operation::DeleteTopic { topic, topic_id }),
        2 => (group, kind()).prop_map(|(group, kind)| Operation::SetGroupKind { group, kind }),
        8 => prop::bool::weighted(0.7).prop_map(|succeeds| Operation::CompleteWrite { succeeds }),
        4 => Just(Operation::AdvanceHighWatermark),
        3 => (-20..60_i64).prop_map(|ms| Operation::AdvanceClock { ms }),
        1 => any::<u64>().prop_map(|compaction_mask| Operation::Failover { compaction_mask }),
    ]
}

pub(crate) fn operations() -> impl Strategy<Value = Vec<Operation>> {
    // Single operations seldom expire only some offsets of a group, and then roll that back.
    let failed_expiration = (RETENTION_MS / 2..RETENTION_MS).prop_map(|ms| {
        vec![
            Operation::CompleteWrite { succeeds: true },
            Operation::CompleteWrite { succeeds: true },
            Operation::AdvanceClock { ms },
            Operation::ExpireOffsets,
            Operation::CompleteWrite { succeeds: false },
        ]
    });
    let steps = prop_oneof![20 => vec(operation(), 1), 1 => failed_expiration];
    vec(steps, 1..60).prop_map(|it| it.concat())
}

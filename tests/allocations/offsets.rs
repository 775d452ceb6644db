//! Offset commits of an existing group.

use crate::allocations;
use crate::base_offset::base_offset;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, Offsets, OffsetsConfig, OffsetsEffect,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};

const NOW: Monotonic = Monotonic::from_millis(0);
const WALL_CLOCK_TIME: Timestamp = Timestamp::from_millis(1_000);

/// Commits the offsets of 20 partitions. The append to the log ends with `result`. A commit with
/// `version` 8 is rejected.
fn commit(offsets: &mut Offsets, version: i16, metadata: &str, result: Result<(), ErrorCode>) {
    let offset_to_commit = |partition| OffsetToCommit {
        topic: "orders",
        topic_id: TopicId::from_u128(1),
        partition,
        offset: 7,
        leader_epoch: None,
        metadata,
    };
    let partitions: [_; 20] =
        core::array::from_fn(|partition| offset_to_commit(i32::try_from(partition).unwrap()));
    // With a generation id this is a member's commit, which fails: the group has no members.
    let epoch = if version == 8 { 3 } else { -1 };
    let caller = Caller { version, member_id: "", instance_id: None, epoch };
    let (group_id, retention_ms) = ("billing", None);
    let commit = CommitOffsets { group_id, caller, retention_ms, offsets: &partitions };
    offsets.commit(RequestId(1), &commit, None, NOW, WALL_CLOCK_TIME);
    while let Some(effect) = offsets.poll_effect() {
        if let OffsetsEffect::Append(write) = effect {
            offsets.appended(write.id(), result.map(|()| base_offset(&write)));
            offsets.committed(i64::MAX);
        }
    }
}

fn warmed_up_offsets() -> Offsets {
    let mut offsets = Offsets::new(OffsetsConfig::default());
    offsets.loaded_at(0, 0);
    for _ in 0..10 {
        commit(&mut offsets, 9, "", Ok(()));
        commit(&mut offsets, 9, "here", Err(ErrorCode::NotEnoughReplicas));
        commit(&mut offsets, 8, "", Ok(()));
    }
    offsets
}

#[test]
fn a_commit_allocates_only_its_records() {
    let mut offsets = warmed_up_offsets();
    let count = allocations(|| (0..100).for_each(|_| commit(&mut offsets, 9, "", Ok(()))));
    assert_eq!(count, 100);
}

#[test]
fn calls_that_write_nothing_allocate_nothing() {
    let mut offsets = warmed_up_offsets();
    let count = allocations(|| {
        for _ in 0..100 {
            // This commit is rejected.
            commit(&mut offsets, 8, "", Ok(()));
            assert_eq!(offsets.due_groups(WALL_CLOCK_TIME).count(), 0);
            offsets.delete_topics(&[("refunds", TopicId::from_u128(2))], NOW, WALL_CLOCK_TIME);
        }
    });
    assert_eq!(count, 0);
}

#[test]
fn failed_writes_leak_no_memory() {
    let mut offsets = warmed_up_offsets();
    let memory = allocation_counter::measure(|| {
        for _ in 0..1_000 {
            commit(&mut offsets, 9, "here", Err(ErrorCode::NotEnoughReplicas));
        }
    });
    assert_eq!(memory.bytes_current, 0);
}

/// Each group commits the offsets of 20 partitions of one topic, without metadata.
#[test]
fn an_offset_takes_at_most_48_bytes() {
    let partitions: Vec<_> = (0..20)
        .map(|partition| OffsetToCommit {
            topic: "orders",
            topic_id: TopicId::from_u128(1),
            partition,
            offset: 7,
            leader_epoch: None,
            metadata: "",
        })
        .collect();
    let mut offsets = Offsets::new(OffsetsConfig::default());
    let memory = allocation_counter::measure(|| {
        offsets.loaded_at(0, 0);
        let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
        for group in 0..10_000 {
            let group_id = &format!("group-{group:06}");
            let commit =
                CommitOffsets { group_id, caller, retention_ms: None, offsets: &partitions };
            offsets.commit(RequestId(1), &commit, None, NOW, WALL_CLOCK_TIME);
            while let Some(effect) = offsets.poll_effect() {
                if let OffsetsEffect::Append(write) = effect {
                    offsets.appended(write.id(), Ok(base_offset(&write)));
                    offsets.committed(i64::MAX);
                }
            }
        }
    });
    assert!(memory.bytes_current <= 48 * 200_000, "{memory:?}");
}

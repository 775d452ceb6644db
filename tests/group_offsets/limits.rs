//! Limits, stats and loading of a standalone `Offsets`.

use crate::base_offset::base_offset;
use kafka_coordination::group::GroupLimit;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffsets, GroupView, OffsetToCommit, Offsets,
    OffsetsAnswer, OffsetsConfig, OffsetsEffect, OffsetsError,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, Timestamp, TopicId};

const NOW: Monotonic = Monotonic::from_millis(0);
const TIME: Timestamp = Timestamp::from_millis(0);

/// Appends and commits all writes. Returns the last response.
fn commit_all_writes(offsets: &mut Offsets) -> Option<OffsetsAnswer> {
    let mut last = None;
    while let Some(effect) = offsets.poll_effect() {
        match effect {
            OffsetsEffect::Append(write) => {
                offsets.appended(write.id(), Ok(base_offset(&write)));
                offsets.committed(i64::MAX);
            }
            OffsetsEffect::Answer { answer: response, .. } => last = Some(response),
            effect => panic!("{effect:?}"),
        }
    }
    last
}

const fn offset(topic: &str, topic_id: u128, partition: i32) -> OffsetToCommit<'_> {
    let topic_id = TopicId::from_u128(topic_id);
    OffsetToCommit { topic, topic_id, partition, offset: 7, leader_epoch: None, metadata: "" }
}

fn send_commit(offsets: &mut Offsets, group_id: &str, partitions: &[OffsetToCommit<'_>]) {
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: partitions };
    offsets.commit(RequestId(1), &commit, None, NOW, TIME);
}

fn commit(offsets: &mut Offsets, group_id: &str, partition: i32) -> Result<(), OffsetsError> {
    send_commit(offsets, group_id, &[offset("t", 1, partition)]);
    let Some(OffsetsAnswer::Commit(result)) = commit_all_writes(offsets) else {
        panic!("no response")
    };
    result.map(drop)
}

#[test]
fn new_groups_and_offsets_are_rejected_at_the_limits() {
    let mut offsets = Offsets::new(OffsetsConfig::default().with_groups_max(1).with_offsets_max(2));
    offsets.loaded_at(0, 0);
    assert_eq!(commit(&mut offsets, "g", 0), Ok(()));
    assert_eq!(commit(&mut offsets, "h", 0), Err(GroupLimit::Groups { max: 1 }.into()));
    assert_eq!(commit(&mut offsets, "g", 1), Ok(()));
    assert_eq!(commit(&mut offsets, "g", 2), Err(GroupLimit::Offsets { max: 2 }.into()));
    assert_eq!(commit(&mut offsets, "g", 1), Ok(()));
    assert_eq!((offsets.stats().groups, offsets.stats().offsets), (1, 2));
    assert!(offsets.delete_group(RequestId(2), "g", None, NOW, TIME));
    commit_all_writes(&mut offsets);
    assert_eq!(commit(&mut offsets, "h", 0), Ok(()));
}

#[test]
fn nothing_is_served_until_the_loaded_log_is_committed_or_after_the_close() {
    let mut offsets = Offsets::new(OffsetsConfig::default());
    offsets.loaded_at(5, 3);
    offsets.committed(4);
    let code = ErrorCode::CoordinatorLoadInProgress;
    assert_eq!(commit(&mut offsets, "g", 0), Err(OffsetsError::NotWritten { code }));
    offsets.committed(5);
    assert_eq!(commit(&mut offsets, "g", 0), Ok(()));
    offsets.close();
    let code = ErrorCode::NotCoordinator;
    assert_eq!(commit(&mut offsets, "g", 0), Err(OffsetsError::NotWritten { code }));
}

#[test]
fn a_fetch_of_all_offsets_leaves_out_those_of_a_deleted_topic() {
    let mut offsets = Offsets::new(OffsetsConfig::default());
    offsets.loaded_at(0, 0);
    commit(&mut offsets, "g", 0).unwrap();
    for (topic_id_in_image, expected) in [(1, 1), (2, 0)] {
        let (id, mut delta) = (TopicId::from_u128(topic_id_in_image), ImageDelta::new(1));
        delta.create_topic(id, "t").add_partition(id, 0, &[1]);
        let mut image = ClusterImage::new();
        image.apply(&delta).unwrap();
        let (member_id, partitions) = (None, None);
        let fetch =
            FetchOffsets { group_id: "g", member_id, epoch: -1, require_stable: false, partitions };
        offsets.fetch_with_image(RequestId(2), &fetch, None, &image, NOW, TIME);
        let Some(OffsetsAnswer::Fetch(Ok(FetchedOffsets::All(all)))) =
            commit_all_writes(&mut offsets)
        else {
            panic!("no offsets")
        };
        assert_eq!(all.len(), expected);
    }
}

#[test]
fn the_estimate_covers_the_heap_while_each_table_fills_and_empties() {
    let commits: [fn(&mut Offsets, u16); 4] = [
        |it, index| send_commit(it, &format!("{index:2000}"), &[]),
        |it, index| send_commit(it, "g", &[offset(&format!("{index:249}"), 1, 0)]),
        |it, index| send_commit(it, "g", &[offset("t", index.into(), index.into())]),
        |it, index| send_commit(it, &index.to_string(), &[offset("t", 1, 0), offset("u", 2, 0)]),
    ];
    for (row, send) in commits.into_iter().enumerate() {
        let (mut offsets, mut heap) = (Offsets::new(OffsetsConfig::default()), 0);
        let mut step = |call: &dyn Fn(&mut Offsets)| {
            heap += allocation_counter::measure(|| call(&mut offsets)).bytes_current;
            let estimate = offsets.stats().bytes as i64;
            assert!((heap..3 * heap + 3_000).contains(&estimate), "{row}: {estimate} for {heap}");
        };
        step(&|it| it.loaded_at(0, 0));
        // The estimate leaves out responses that the host has yet to poll.
        step(&|it| {
            (0..1_000).for_each(|index| send(it, index));
            commit_all_writes(it);
        });
        step(&|it| {
            for id in it.inspect().groups {
                let group = Some((&GroupView::SIMPLE, &[&b"key"[..]][..]));
                assert!(it.delete_group(RequestId(2), &id, group, NOW, TIME));
            }
        });
        step(&|it| _ = commit_all_writes(it));
    }
}

#[test]
fn the_memory_of_a_group_follows_its_offsets_in_few_steps() {
    let mut offsets = Offsets::new(OffsetsConfig::default());
    offsets.loaded_at(0, 0);
    commit(&mut offsets, "g", 0).unwrap();
    let (base, mut sizes) = (offsets.stats().bytes + 1_000, Vec::new());
    for partition in 1..1_000 {
        commit(&mut offsets, "g", partition).unwrap();
        sizes.push(offsets.stats().bytes);
        assert!(offsets.stats().bytes <= base + 48 * offsets.stats().offsets);
    }
    for partition in 1..1_000 {
        offsets.delete(RequestId(2), "g", &[("t", partition)], None, NOW, TIME);
        commit_all_writes(&mut offsets);
        sizes.push(offsets.stats().bytes);
        assert!(offsets.stats().bytes <= base + 4 * 48 * offsets.stats().offsets);
    }
    sizes.dedup();
    assert!(sizes.len() < 100, "each step copies the offsets: {sizes:?}");
}

#[test]
fn a_commit_for_many_new_topics_leaves_the_reserve_to_other_groups() {
    const BYTES_MAX: usize = 1 << 20;
    let names: Vec<_> = (0..4_900).map(|index| format!("{index:08}")).collect();
    for (topics, expected) in [(1_000, Ok(())), (4_900, Err(GroupLimit::Bytes { max: BYTES_MAX }))]
    {
        let mut offsets = Offsets::new(OffsetsConfig::default().with_bytes_max(BYTES_MAX));
        offsets.loaded_at(0, 0);
        commit(&mut offsets, "g", 0).unwrap();
        let mirrored = names.iter().take(topics).zip(2..).map(|(name, id)| offset(name, id, 0));
        let with_metadata = vec![OffsetToCommit { metadata: "metadata", ..offset("t", 1, 0) }];
        let results =
            [("mirror", mirrored.collect()), ("g", with_metadata)].map(|(id, partitions)| {
                send_commit(&mut offsets, id, &partitions);
                let Some(OffsetsAnswer::Commit(result)) = commit_all_writes(&mut offsets) else {
                    panic!("no response")
                };
                result.map(drop)
            });
        assert_eq!(results, [expected.map_err(OffsetsError::from), Ok(())]);
    }
}

//! Limits, stats and loading of a standalone `Offsets`.

use kafka_coordination::group::GroupLimit;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffsets, OffsetToCommit, Offsets, OffsetsAnswer,
    OffsetsConfig, OffsetsEffect, OffsetsError,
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
                offsets.appended(write.id(), Ok(0));
                offsets.committed(i64::MAX);
            }
            OffsetsEffect::Answer { answer: response, .. } => last = Some(response),
            effect => panic!("{effect:?}"),
        }
    }
    last
}

fn commit(offsets: &mut Offsets, group_id: &str, partition: i32) -> Result<(), OffsetsError> {
    let (topic, topic_id) = ("t", TopicId::from_u128(1));
    let offset =
        OffsetToCommit { topic, topic_id, partition, offset: 7, leader_epoch: None, metadata: "" };
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: &[offset] };
    offsets.commit(RequestId(1), &commit, None, NOW, TIME);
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
fn nothing_is_served_until_the_loaded_log_is_committed() {
    let mut offsets = Offsets::new(OffsetsConfig::default());
    offsets.loaded_at(5, 3);
    offsets.committed(4);
    let code = ErrorCode::CoordinatorLoadInProgress;
    assert_eq!(commit(&mut offsets, "g", 0), Err(OffsetsError::NotWritten { code }));
    offsets.committed(5);
    assert_eq!(commit(&mut offsets, "g", 0), Ok(()));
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

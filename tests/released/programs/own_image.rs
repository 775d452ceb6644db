//! A program that was written against commit `e625afd4`, which added `ImageChanges::new` and let a
//! `&GroupCoordinator` serve as the `Groups` of `topology`.

use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
use kafka_coordination::group::{GroupConfig, GroupCoordinator, GroupEnv, GroupOutput};
use kafka_coordination::metadata::{ClusterImage, ImageChanges, ImageDelta};
use kafka_coordination::topology::Groups;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

fn write_all(groups: &mut GroupCoordinator, end_offset: &mut i64, env: &mut GroupEnv<'_>) {
    while let Some(output) = groups.poll() {
        if let GroupOutput::Append(write) = output {
            groups.appended(write.id(), Ok(*end_offset), env);
            *end_offset += write.records().count() as i64;
            // This is the coordinator's own method, although `Groups` has one of that name.
            groups.committed(*end_offset, env);
        }
    }
}

fn is_in_use(groups: &impl Groups, group_id: &str) -> bool {
    groups.latest(group_id).is_some()
        || groups.committed(group_id).is_some()
        || groups.has_member(group_id, "member")
        || groups.has_offsets(group_id)
}

#[test]
fn a_host_reports_a_deleted_topic_and_reads_the_groups_for_topology() {
    let topic_id = TopicId::from_u128(7);
    let (mut before, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    delta.create_topic(topic_id, "orders").add_partition(topic_id, 0, &[1]);
    before.apply(&delta).unwrap();
    let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(1_000));
    let env = &mut GroupEnv { now, time, image: &before, random: &mut SeededRandom::new(1) };
    let (mut groups, mut end_offset) = (GroupCoordinator::new(GroupConfig::default()), 0);
    groups.loaded_at(0, 0, env);

    let offset = OffsetToCommit {
        topic: "orders",
        topic_id,
        partition: 0,
        offset: 5,
        leader_epoch: None,
        metadata: "",
    };
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let commit =
        CommitOffsets { group_id: "billing", caller, retention_ms: None, offsets: &[offset] };
    groups.commit_offsets(RequestId(1), &commit, env);
    write_all(&mut groups, &mut end_offset, env);
    assert!(is_in_use(&&groups, "billing"));

    let after = ClusterImage::new();
    let env = &mut GroupEnv { now, time, image: &after, random: &mut SeededRandom::new(2) };
    let changes: ImageChanges = ImageChanges::new([("orders", Some(topic_id), None)], &[]);
    groups.image_changed(&changes, env);
    write_all(&mut groups, &mut end_offset, env);
    assert!(!is_in_use(&&groups, "billing"));
}

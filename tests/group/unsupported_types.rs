//! Groups of unsupported types: their group ids stay reserved until the groups are deleted.

use kafka_coordination::group::streams::StreamsConfig;
use kafka_coordination::group::{
    DeleteGroupError, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter, GroupOutput,
    GroupResponse,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};

/// The key and value of the metadata record of an empty streams group "a".
const STREAMS_GROUP: (&[u8], &[u8]) = (b"\0\x11\0\x01a", b"\0\0");

fn list_groups(groups: &GroupCoordinator) -> Vec<String> {
    let all = GroupFilter::default();
    let groups = groups.list(&all).unwrap();
    groups.map(|group| format!("{}: {}", group.group_id, group.group_type)).collect()
}

#[test]
fn a_deleted_streams_group_stays_deleted_after_a_failover() {
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(0),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(1),
    };
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    groups.replay(STREAMS_GROUP.0, Some(STREAMS_GROUP.1)).unwrap();
    groups.loaded_at(0, 0, env);
    assert_eq!(list_groups(&groups), ["a: streams"]);

    groups.delete_groups(RequestId(1), &["a"], env);
    let Some(GroupOutput::Append(write)) = groups.poll() else { panic!("nothing is written") };
    groups.appended(write.id(), Ok(1), env);
    groups.committed(i64::MAX, env);
    let response = GroupResponse::DeleteGroups(vec![("a".into(), Ok(()))]);
    assert_eq!(groups.poll(), Some(GroupOutput::Respond { request: RequestId(1), response }));

    let mut next_coordinator = GroupCoordinator::new(GroupConfig::default());
    next_coordinator.replay(STREAMS_GROUP.0, Some(STREAMS_GROUP.1)).unwrap();
    for (key, value) in write.records() {
        next_coordinator.replay(key, value).unwrap();
    }
    next_coordinator.loaded_at(0, 0, env);
    assert_eq!(list_groups(&next_coordinator), Vec::<String>::new());
}

#[test]
fn all_records_of_share_and_streams_groups_are_valid_and_reserve_the_id() {
    let group_key_types = [(12, "share"), (15, "share"), (20, "streams"), (23, "streams")];
    let member_key_types = [(13, "share"), (14, "share"), (21, "streams"), (22, "streams")];
    let keys = group_key_types
        .map(|it| (it, &b""[..]))
        .into_iter()
        .chain(member_key_types.map(|it| (it, &b"\0\x01m"[..])));
    for ((key_type, group_type), member) in keys {
        let key = [&[0, key_type, 0, 1, b'a'], member].concat();
        let mut groups = GroupCoordinator::new(GroupConfig::default());
        groups.replay(&key, None).unwrap();
        assert_eq!(groups.stats().all_groups, 0);
        groups.replay(&key, Some(b"\0\0")).unwrap();
        assert_eq!(groups.stats().skipped_records, 0);
        groups.replay(&key[..key.len() - 1], None).unwrap_err();
        groups.loaded_at(
            0,
            0,
            &mut GroupEnv {
                now: Monotonic::from_millis(0),
                time: Timestamp::from_millis(0),
                image: &ClusterImage::new(),
                random: &mut SeededRandom::new(1),
            },
        );
        assert_eq!(list_groups(&groups), [format!("a: {group_type}")]);
    }
}

#[test]
fn a_share_group_counts_the_ids_of_its_members_and_cannot_be_deleted() {
    let config = GroupConfig::default().with_streams_groups(StreamsConfig::default());
    let mut groups = GroupCoordinator::new(config);
    groups.replay(b"\0\x0c\0\x01a", Some(b"\0\0")).unwrap();
    let empty = groups.stats().bytes;
    let member = [&b"\0\x0a\0\x01a\x10\0"[..], &[b'm'; 0x1000]].concat();
    for is_present in [true, true, false, false] {
        groups.replay(&member, is_present.then_some(&[0, 0][..])).unwrap();
        let expected = if is_present { 0x1000..0x1100 } else { 0..1 };
        assert!(expected.contains(&(groups.stats().bytes - empty)));
    }
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(0),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(1),
    };
    groups.replay(&member, Some(b"\0\0")).unwrap();
    groups.loaded_at(0, 0, env);
    groups.delete_groups(RequestId(1), &["a"], env);
    let response =
        GroupResponse::DeleteGroups(vec![("a".into(), Err(DeleteGroupError::NoSuchGroup))]);
    assert_eq!(groups.poll(), Some(GroupOutput::Respond { request: RequestId(1), response }));
}

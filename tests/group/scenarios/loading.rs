//! Loading logs that are corrupt, or compacted during the load.

use super::host::{GROUP, Host, REQUEST, commit, join_heartbeat};
use crate::WALL_CLOCK_LEAD_MS;
use kafka_coordination::group::{
    ClassicGroupState, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupResponse, LeaveGroup,
    LeavingMember,
};
use kafka_coordination::{ErrorCode, Timestamp};

/// The key prefix of a `ConsumerGroupMetadata` record, which has the group epoch.
const CONSUMER_GROUP_METADATA_KEY: [u8; 2] = [0, 3];
/// The key prefix of a member's target assignment.
const TARGET_ASSIGNMENT_KEY: [u8; 2] = [0, 7];
/// The key prefix of a member's current assignment.
const CURRENT_ASSIGNMENT_KEY: [u8; 2] = [0, 8];

/// The log lacks the tombstone of a former member's target assignment.
#[test]
fn a_rolled_back_join_of_an_id_with_only_a_target_leaves_no_session() {
    let mut host = Host::new(GroupConfig::default());
    host.join_consumer(GROUP, "former", &["a"]);
    host.consumer_heartbeat(&ConsumerHeartbeat {
        member_epoch: -1,
        ..join_heartbeat("former", &[])
    });
    host.log.retain(|(key, value)| value.is_some() || !key.starts_with(&TARGET_ASSIGNMENT_KEY));
    host.reload();

    host.writes_until_failure = 0;
    assert_eq!(host.join_consumer(GROUP, "former", &["a"]), ErrorCode::CoordinatorNotAvailable);
    host.writes_until_failure = usize::MAX;
    let writes = host.writes;
    host.advance(60_000);
    assert_eq!(host.writes, writes, "no member is left to fence");

    assert_eq!(host.join_consumer(GROUP, "former", &["a"]), ErrorCode::None);
    host.advance(60_000);
    assert_eq!(host.group().members, [], "the new member has a session");
}

#[test]
fn a_corrupt_record_changes_nothing() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit("other", 0..2));
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    let before = (host.group(), host.coordinator.inspect().offsets(), host.group_count());
    let records = host.log.clone();
    for (key, value) in &records {
        let value = value.as_deref().unwrap();
        host.log.push((key[..key.len() - 1].into(), None));
        host.log.push((key.clone(), Some(value[..value.len() - 1].into())));
        host.log.push((key.clone(), Some([&[0, 99], &value[2..]].concat())));
    }
    assert_eq!(host.reload(), 3 * records.len());
    assert_eq!(host.coordinator.stats().skipped_records, 3 * records.len() as u64);
    assert_eq!((host.group(), host.coordinator.inspect().offsets(), host.group_count()), before);
}

#[test]
fn a_group_whose_epoch_record_is_corrupt_is_reassigned() {
    let mut host = Host::new(GroupConfig::default());
    for member in ["m", "n", "o"] {
        host.consumer_heartbeat(&join_heartbeat(member, &["a"]));
    }
    for (_, value) in
        host.log.iter_mut().filter(|(key, _)| key.starts_with(&CONSUMER_GROUP_METADATA_KEY))
    {
        *value = Some(vec![0]);
    }
    assert_eq!(host.reload(), 3);
    host.consumer_heartbeat(&join_heartbeat("p", &["b"]));
    assert_eq!(host.group().members[3].assignment.len(), 2);
}

#[test]
fn a_static_member_is_loaded_although_compaction_removed_its_tombstones() {
    let mut host = Host::new(GroupConfig::default());
    let request = |member_id, member_epoch| ConsumerHeartbeat {
        instance_id: Some("i"),
        member_epoch,
        ..join_heartbeat(member_id, &["a"])
    };
    for (member_id, epoch) in [("m", 0), ("m", -2), ("n", 0), ("n", -2), ("m", 0)] {
        host.consumer_heartbeat(&request(member_id, epoch));
    }
    // Later records have superseded these tombstones, so compaction may remove them.
    host.log.retain(|(key, value)| value.is_some() || !key.ends_with(b"m"));
    host.reload();
    let responses = host.consumer_heartbeat(&request("m", 2));
    assert!(matches!(*responses, [GroupResponse::ConsumerGroupHeartbeat(Ok(_))]), "{responses:?}");
}

#[test]
fn a_partition_that_seems_to_have_two_owners_during_a_load_ends_with_one() {
    let mut host = Host::new(GroupConfig::default());
    let request = |member_id, topics| ConsumerHeartbeat {
        assignor: Some("range"),
        ..join_heartbeat(member_id, topics)
    };
    host.consumer_heartbeat(&request("m", &["a"]));
    host.consumer_heartbeat(&request("o", &["a"]));
    let revocation_offset = host.log.len();
    host.consumer_heartbeat(&request("m", &["a"]));
    host.consumer_heartbeat(&request("o", &["a"]));
    host.consumer_heartbeat(&request("m", &["a", "other"]));
    // Compaction removes the record in which the first member revokes partition 1.
    assert!(host.log.remove(revocation_offset).0.starts_with(&CURRENT_ASSIGNMENT_KEY));
    host.reload();
    host.consumer_heartbeat(&request("n", &["a"]));
    let members = host.group().members;
    let sizes: Vec<_> = members.iter().map(|it| (it.target.len(), it.assignment.len())).collect();
    assert_eq!(sizes, [(1, 1), (1, 0), (0, 1)]);
}

#[test]
fn the_state_timestamp_of_a_simple_group_is_the_load_time() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit(GROUP, 0..1));
    host.advance(5_000);
    host.reload();
    let inspect = host.coordinator.inspect();
    let load_time = Timestamp::from_millis(WALL_CLOCK_LEAD_MS + 6_000);
    assert_eq!(inspect.classic().next().unwrap().changed, Some(load_time));
}

#[test]
fn records_that_come_after_the_load_are_ignored() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit("other", 0..1));
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    let records = std::mem::take(&mut host.log);
    host.reload();
    for (key, value) in &records {
        host.coordinator.replay(key, value.as_deref()).unwrap();
        host.coordinator.replay_staged(7, key, value.as_deref()).unwrap();
    }
    host.coordinator.replay_end(7, true);
    assert_eq!((host.group_count(), host.fetch_offsets("other", None)), (0, Ok(Vec::new())));
}

#[test]
fn a_load_resumes_the_rebalance_of_a_downgrade_only_if_it_was_not_over() {
    for (is_complete, state) in
        [(false, ClassicGroupState::PreparingRebalance), (true, ClassicGroupState::Stable)]
    {
        let mut host = Host::new(GroupConfig::default());
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        host.join("i", &["a"], &[]);
        host.consumer_heartbeat(&ConsumerHeartbeat {
            member_epoch: -1,
            ..join_heartbeat("m", &["a"])
        });
        if is_complete {
            host.join("i", &["a"], &[]);
            host.sync("i", &[("a", &[0, 1])]);
        }
        host.coordinator = GroupCoordinator::new(GroupConfig::default());
        for (offset, (key, value)) in host.log.iter().enumerate() {
            let is_compacted = host.log[offset + 1..].iter().any(|(later, _)| later == key);
            if !is_compacted {
                host.coordinator.replay_at(offset as i64, key, value.as_deref()).unwrap();
            }
        }
        host.call(|it, env| it.loaded_at(0, 0, env));
        assert_eq!(host.coordinator.describe(GROUP).unwrap().state(), state);
    }
}

#[test]
fn a_deleted_group_stays_deleted_when_compaction_drops_only_its_own_tombstone() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit(GROUP, [0]));
    host.call(|it, env| it.delete_groups(REQUEST, &[GROUP], env));
    assert_eq!(host.log.len(), 3);
    host.log.pop();
    host.reload();
    assert_eq!(host.group_count(), 0);
}

#[test]
fn a_group_deleted_after_a_rejected_write_stays_deleted_after_a_load() {
    for is_compacted in [false, true] {
        let mut host = Host::new(GroupConfig::default());
        host.call(commit(GROUP, [0]));
        // The join replaces the simple group with a consumer group, and the rollback restores it.
        host.writes_until_failure = 0;
        assert_eq!(host.join_consumer(GROUP, "m", &["a"]), ErrorCode::CoordinatorNotAvailable);
        assert_eq!((host.group_count(), host.log.len()), (1, 1));
        host.writes_until_failure = usize::MAX;
        host.call(|it, env| it.delete_groups(REQUEST, &[GROUP], env));
        assert_eq!((host.group_count(), host.log.len()), (0, 3));
        if is_compacted {
            // Compaction removes the group's tombstone, but keeps the offset and its tombstone.
            host.log.pop();
        }
        assert_eq!(host.reload(), 0);
        assert_eq!((host.group_count(), host.fetch_offsets(GROUP, None)), (0, Ok(Vec::new())));
    }
}

#[test]
fn offsets_of_a_streams_group_do_not_expire_while_streams_groups_are_disabled() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit("streams", [0]));
    host.call(commit("simple", [0]));
    host.log.push((b"\0\x11\0\x07streams".into(), Some(b"\0\0".into())));
    host.reload();
    host.advance(8 * 24 * 3_600_000);
    assert_eq!(host.coordinator.stats().offsets, 1);
    assert_eq!(host.fetch_offsets("streams", None), Ok(vec![0]));
}

/// Replaces bytes in all values of the log.
fn corrupt(host: &mut Host, from: &[u8], to: &[u8]) {
    let mut count = 0;
    for value in host.log.iter_mut().filter_map(|(_, value)| value.as_mut()) {
        while let Some(start) = value.windows(from.len()).position(|bytes| bytes == from) {
            value.splice(start..start + from.len(), to.iter().copied());
            count += 1;
        }
    }
    assert!(count > 0);
}

/// Each invalid byte is loaded as U+FFFD, so this string grows to 32,769 bytes: too long for a key.
const NOT_UTF_8: [u8; 10_923] = [0xff; _];

#[test]
fn a_member_whose_regex_does_not_fit_into_a_key_is_skipped() {
    let (mut host, regex) = (Host::new(GroupConfig::default()), "r".repeat(NOT_UTF_8.len()));
    host.join_with_regex(GROUP, "m", &regex);
    corrupt(&mut host, regex.as_bytes(), &NOT_UTF_8);
    assert_eq!(host.reload(), 1);
    host.advance(60_000);
    assert!(host.group().members.is_empty());
}

#[test]
fn a_group_with_a_member_id_that_does_not_fit_into_a_key_is_not_upgraded() {
    // The member id of a static member starts with its instance id.
    let (mut host, id) = (Host::new(GroupConfig::default()), "i".repeat(NOT_UTF_8.len()));
    host.join(&id, &["a"], &[]);
    host.advance(3_000);
    host.sync(&id, &[("a", &[0, 1])]);
    corrupt(&mut host, id.as_bytes(), &NOT_UTF_8);
    assert_eq!(host.reload(), 0);
    assert_eq!(host.join_consumer(GROUP, "m", &["a"]), ErrorCode::GroupIdNotFound);
}

#[test]
fn a_downgrade_keeps_a_duplicate_instance_id_for_only_one_member() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.join("first", &["a"], &[]);
    host.join("other", &["a"], &[]);
    corrupt(&mut host, b"other", b"first");
    assert_eq!(host.reload(), 0);
    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &[]) });
    let inspect = host.coordinator.inspect();
    let group = inspect.classic().next().unwrap();
    let static_members = group.members.iter().filter(|it| it.instance_id.is_some());
    assert_eq!((group.members.len(), static_members.count()), (2, 1));
}

#[test]
fn a_split_leave_needs_an_epoch_for_each_batch() {
    for (epoch, remaining) in [(i32::MAX - 2, 0), (i32::MAX - 1, 2)] {
        let mut host = Host::new(GroupConfig::default());
        let members = &["m", "n"].map(|member_id| {
            host.join_consumer(GROUP, member_id, &["a"]);
            LeavingMember { member_id, instance_id: None }
        });
        let record = host.log.iter_mut().rfind(|it| it.0.starts_with(&CONSUMER_GROUP_METADATA_KEY));
        // The group epoch follows the version of the value.
        record.unwrap().1.as_mut().unwrap()[2..6].copy_from_slice(&epoch.to_be_bytes());
        host.replay(GroupConfig::default().with_batch_max_bytes(1));
        host.call(|it, env| it.loaded_at(0, 0, env));
        host.call(|it, env| it.leave(REQUEST, &LeaveGroup { group_id: GROUP, members }, env));
        assert_eq!(host.group().members.len(), remaining);
    }
}

//! A request's cost is the sum, not the product, of its size and the size of the state it touches.

use super::host::{GROUP, Host, REQUEST, commit, join_heartbeat};
use super::requests::offset;
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupFilter, LeaveGroup, LeavingMember,
};

/// Asserts that an input four times as large allocates less than six times as many bytes.
fn assert_linear(bytes: impl Fn(usize) -> u64) {
    let (small, large) = (bytes(100), bytes(400));
    assert!(large < 6 * small, "{small} bytes, then {large}");
}

/// Returns the bytes allocated to remove all members of a group in one request. No two members
/// share a topic.
fn bytes_to_remove(members: usize, log_max_batch_bytes: usize) -> u64 {
    let mut host = Host::new(GroupConfig::default());
    let member_ids: Vec<_> = (0..members).map(|member| member.to_string()).collect();
    for id in &member_ids {
        let topics = ["p", "q", "r", "s", "t", "u"].map(|topic| format!("{topic}{id}"));
        host.consumer_heartbeat(&join_heartbeat(id, &topics.each_ref().map(String::as_str)));
    }
    let leaving = member_ids.iter().map(|member_id| LeavingMember { member_id, instance_id: None });
    let leave = LeaveGroup { group_id: GROUP, members: &leaving.collect::<Vec<_>>() };
    host.log_max_batch_bytes = log_max_batch_bytes;
    let leave = || _ = host.call(|it, env| it.leave(REQUEST, &leave, env));
    let bytes = allocation_counter::measure(leave).bytes_total;
    assert_eq!(host.group().members.len(), if log_max_batch_bytes == 0 { members } else { 0 });
    bytes
}

#[test]
fn removing_many_members_allocates_linearly() {
    assert_linear(|members| bytes_to_remove(members, usize::MAX));
}

#[test]
fn rolling_back_the_removal_of_many_members_allocates_linearly() {
    assert_linear(|members| bytes_to_remove(members, 0));
}

/// Comparing each group with each filter entry would take many minutes.
#[test]
fn a_long_list_groups_filter_is_not_scanned_for_each_group() {
    let mut host = Host::new(GroupConfig::default());
    for group in 0..20_000 {
        host.call(commit(&group.to_string(), []));
    }
    let mut names = vec!["other"; 1_000_000];
    names.extend([" EMPTY ", "Classic"]);
    let filter = GroupFilter { states: &names, types: &names };
    assert_eq!(host.coordinator.list(&filter).unwrap().count(), 20_000);
}

#[test]
fn a_long_group_id_is_not_copied_for_more_partitions_than_a_batch_holds() {
    let mut host = Host::new(GroupConfig::default());
    let group_id = "g".repeat(32_000);
    let commit = commit(&group_id, [0; 1_000]);
    let bytes = allocation_counter::measure(|| _ = host.call(commit)).bytes_max;
    assert!(bytes < 2 << 20, "{bytes} bytes");
    assert_eq!(host.group_count(), 0);
}

/// The write for one member's leave fails.
#[test]
fn a_failed_write_does_not_visit_the_other_members() {
    let bytes = |members: usize| {
        let mut host = Host::new(GroupConfig::default());
        for member in 0..members {
            host.consumer_heartbeat(&join_heartbeat(&member.to_string(), &[]));
        }
        host.log_max_batch_bytes = 0;
        let leave_request = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("0", &[]) };
        // The first rollback allocates the queues.
        host.consumer_heartbeat(&leave_request);
        allocation_counter::measure(|| _ = host.consumer_heartbeat(&leave_request)).bytes_total
    };
    let (small, large) = (bytes(10), bytes(10_000));
    assert!(large < 2 * small, "{small} bytes, then {large}");
}

/// Fails if `call` allocates twice as much among 2,000 other groups as among 20. `populate` adds
/// one group.
fn assert_independent_of_group_count(
    populate: impl Fn(&mut Host, &str),
    call: impl Fn(&mut Host, &str) -> u64,
) {
    let bytes = |others: usize| {
        let mut host = Host::new(GroupConfig::default());
        (0..others).for_each(|other| populate(&mut host, &other.to_string()));
        // A hash table may grow in one of the calls.
        ["x", "y", "z"].map(|name| call(&mut host, name)).into_iter().min().unwrap()
    };
    let (small, large) = (bytes(20), bytes(2_000));
    assert!(large < 2 * small, "{small} bytes, then {large}");
}

#[test]
fn deleting_a_topic_does_not_visit_the_offsets_of_others() {
    assert_independent_of_group_count(
        |host, group| _ = host.commit_offsets(group, None, &[offset("a", 0)]),
        |host, topic| {
            host.create_topic(topic, 1);
            host.commit_offsets("0", None, &[offset(topic, 0)]);
            host.commit_offsets("1", Some(7), &[offset(topic, 0)]);
            let before = host.coordinator.stats().offsets;
            let bytes = allocation_counter::measure(|| host.delete_topic(topic)).bytes_total;
            let after = host.coordinator.stats();
            assert_eq!((after.offsets, after.pending_offsets), (before - 1, 0));
            bytes
        },
    );
}

#[test]
fn a_join_with_a_new_topic_does_not_copy_the_topics_of_other_members() {
    let bytes = |members: usize| {
        let mut host = Host::new(GroupConfig::default());
        // With the default assignment interval, the joins do not run the assignor.
        host.replay(GroupConfig::default());
        host.call(|it, env| it.loaded_at(0, 0, env));
        let mut join = |id: usize| {
            let id = id.to_string();
            allocation_counter::measure(|| _ = host.join_consumer(GROUP, &id, &[&id])).bytes_total
        };
        (0..members).for_each(|member| _ = join(member));
        (members..members + 3).map(join).min().unwrap()
    };
    let (small, large) = (bytes(20), bytes(3_000));
    assert!(large < 2 * small, "{small} bytes, then {large}");
}

#[test]
fn list_groups_does_not_copy_a_group_with_an_uncommitted_change() {
    let mut host = Host::new(GroupConfig::default());
    for member in 0..300 {
        host.join_consumer(GROUP, &member.to_string(), &[]);
    }
    let filter = GroupFilter::default();
    let state = |host: &Host| host.coordinator.list(&filter).unwrap().next().unwrap().state;
    let before = state(&host);
    host.advances_high_watermark = false;
    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("0", &[]) });
    assert_ne!(host.group().state.name(), before);
    let bytes = allocation_counter::measure(|| assert_eq!(state(&host), before)).bytes_total;
    assert!(bytes < 4_000, "{bytes} bytes");
}

#[test]
fn one_timeout_expires_a_bounded_number_of_groups() {
    let mut host = Host::new(GroupConfig::default().with_offsets_retention_ms(1));
    for group in 0..3_000 {
        host.commit_offsets(&group.to_string(), None, &[offset("a", 0)]);
    }
    host.advance(599_999);
    host.call(|it, env| {
        (env.now, env.time) = (env.now.saturating_add(1), env.time.saturating_add(1));
        it.handle_timeout(env);
    });
    assert!((2_400..3_000).contains(&host.group_count()), "{} groups", host.group_count());
    host.advance(1);
    assert_eq!(host.group_count(), 0);
}

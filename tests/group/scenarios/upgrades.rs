//! Partition ownership when a classic group is upgraded to a consumer group.

use super::host::{GROUP, Host, Partitions, REQUEST, commit, join_heartbeat};
use bytes::Bytes;
use kafka_coordination::TopicIdPartition;
use kafka_coordination::group::{
    ClassicGroupError, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupResponse,
    MemberAssignment, SyncGroup,
};

const BOTH_TOPICS: &[&str] = &["a", "b"];
const ALL_PARTITIONS: Partitions<'_> = &[("a", &[0, 1]), ("b", &[0, 1])];

/// A stable classic group whose only member has these partitions.
fn stable_classic_group(instance_id: &str, topics: &[&str], partitions: Partitions<'_>) -> Host {
    let mut host = Host::new(GroupConfig::default());
    host.join(instance_id, topics, &[]);
    host.advance(3_000);
    host.sync(instance_id, partitions);
    host
}

/// The partitions that a static member owns.
fn owned_by(host: &mut Host, instance_id: &str) -> Vec<TopicIdPartition> {
    let mut members = host.group().members.into_iter();
    members.find(|it| it.instance_id.as_deref() == Some(instance_id)).unwrap().assignment
}

fn owned_count(host: &mut Host, instance_id: &str) -> usize {
    owned_by(host, instance_id).len()
}

/// The only member of the consumer protocol leaves (a downgrade), and another joins (an upgrade).
fn downgrade_and_upgrade(host: &mut Host) {
    host.consumer_heartbeat(&ConsumerHeartbeat {
        member_epoch: -1,
        ..join_heartbeat("m", BOTH_TOPICS)
    });
    host.consumer_heartbeat(&join_heartbeat("n", BOTH_TOPICS));
}

#[test]
fn a_partition_stays_with_its_owner_and_not_with_the_member_that_waits_for_it() {
    // One instance id sorts before all generated member ids, and the other after them.
    for owner in ["!", "~"] {
        let mut host = stable_classic_group(owner, BOTH_TOPICS, ALL_PARTITIONS);
        host.consumer_heartbeat(&join_heartbeat("m", BOTH_TOPICS));
        host.join("waits", BOTH_TOPICS, &[]);
        downgrade_and_upgrade(&mut host);
        assert_eq!(owned_count(&mut host, owner), 4, "{owner}");
    }
}

#[test]
fn a_partition_stays_with_its_owner_whatever_the_members_want_and_report() {
    let owned: Partitions<'_> = &[("a", &[0, 1])];
    for owner in ["!", "~"] {
        for [owner_topic, other_topic] in [["a", "a"], ["a", "b"], ["b", "a"], ["b", "b"]] {
            for stale_report in [&[], owned] {
                let mut host = stable_classic_group(owner, &["a"], owned);
                host.consumer_heartbeat(&join_heartbeat("m", &["b"]));
                let before = owned_by(&mut host, owner);
                host.join(owner, &[owner_topic], owned);
                host.join("other", &[other_topic], stale_report);
                downgrade_and_upgrade(&mut host);
                let case = (owner, owner_topic, other_topic, stale_report);
                let after = owned_by(&mut host, owner);
                assert_eq!(after.iter().filter(|it| before.contains(it)).count(), 2, "{case:?}");
            }
        }
    }
}

#[test]
fn a_member_that_revokes_parts_of_several_topics_keeps_the_rest() {
    let mut host = stable_classic_group("i", BOTH_TOPICS, ALL_PARTITIONS);
    let by_range = |member_id| ConsumerHeartbeat {
        assignor: Some("range"),
        ..join_heartbeat(member_id, BOTH_TOPICS)
    };
    host.consumer_heartbeat(&by_range("m"));
    host.join("i", BOTH_TOPICS, ALL_PARTITIONS);
    host.sync("i", &[]);
    // With these members, the target assignment of "i" has none of its current partitions.
    for other in ["a", "b"] {
        host.join(other, BOTH_TOPICS, &[]);
    }
    downgrade_and_upgrade(&mut host);
    assert_eq!(owned_count(&mut host, "i"), 4);
}

#[test]
fn an_upgrade_assigns_unowned_partitions_despite_unsubscribed_or_missing_ones() {
    let assignments: [Partitions<'_>; 2] = [&[("b", &[0, 1])], &[("a", &[0, 7])]];
    for partitions in assignments {
        let mut host = stable_classic_group("i", &["a"], partitions);
        host.consumer_heartbeat(&ConsumerHeartbeat {
            instance_id: Some("i"),
            ..join_heartbeat("m", &["a"])
        });
        let member = host.group().members.remove(0);
        let indexes: Vec<_> = member.assignment.iter().map(|it| it.partition).collect();
        assert_eq!(indexes, [0, 1], "{partitions:?}");
    }
}

/// GM-5: an upgrade or downgrade changes no offset.
#[test]
fn migrations_change_no_committed_offset() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit(GROUP, 0..2));
    let before = host.coordinator.inspect().offsets().committed;
    assert_eq!(before.len(), 2);
    host.join("i", BOTH_TOPICS, &[]);
    host.consumer_heartbeat(&join_heartbeat("m", BOTH_TOPICS));
    downgrade_and_upgrade(&mut host);
    assert_eq!(host.coordinator.inspect().offsets().committed, before);
    host.reload();
    assert_eq!(host.coordinator.inspect().offsets().committed, before);
}

#[test]
fn a_static_member_that_has_missed_a_generation_does_not_get_its_former_partitions() {
    for absent_member in ["!", "~"] {
        let mut host = Host::new(GroupConfig::default());
        host.rebalance_timeout_ms = 1_000;
        host.join(absent_member, BOTH_TOPICS, &[]);
        host.advance(3_000);
        host.sync(absent_member, ALL_PARTITIONS);
        host.join("reader", BOTH_TOPICS, &[]);
        host.advance(1_000);
        host.sync("reader", ALL_PARTITIONS);
        host.consumer_heartbeat(&ConsumerHeartbeat {
            instance_id: Some(absent_member),
            ..join_heartbeat("m", BOTH_TOPICS)
        });
        assert_eq!(
            [absent_member, "reader"].map(|it| owned_count(&mut host, it)),
            [0, 4],
            "{absent_member}"
        );
    }
}

#[test]
fn an_upgrade_after_a_load_keeps_partitions_whose_revocation_is_unconfirmed() {
    let mut host = stable_classic_group("i", BOTH_TOPICS, ALL_PARTITIONS);
    host.join("i", BOTH_TOPICS, ALL_PARTITIONS);
    // The log does not record whether the response was sent.
    host.sync("i", &[("a", &[0, 1])]);
    host.reload();
    host.consumer_heartbeat(&ConsumerHeartbeat {
        instance_id: Some("new"),
        ..join_heartbeat("m", BOTH_TOPICS)
    });
    assert_eq!(["i", "new"].map(|it| owned_count(&mut host, it)), [4, 0]);
}

#[test]
fn the_report_of_a_new_member_takes_precedence_over_an_unconfirmed_revocation() {
    let mut host = stable_classic_group("i", BOTH_TOPICS, ALL_PARTITIONS);
    host.join("i", BOTH_TOPICS, ALL_PARTITIONS);
    host.sync("i", &[("a", &[0, 1])]);
    host.join("j", BOTH_TOPICS, &[("b", &[0, 1])]);
    host.consumer_heartbeat(&join_heartbeat("m", BOTH_TOPICS));
    assert_eq!(["i", "j"].map(|it| owned_count(&mut host, it)), [2, 2]);
}

#[test]
fn a_member_owns_all_reported_partitions_even_if_it_lists_a_topic_twice() {
    for report in [[0, 1], [1, 0]] {
        let mut host = stable_classic_group("i", &["a"], &[("a", &[0, 1])]);
        let other = ConsumerHeartbeat { instance_id: Some("new"), ..join_heartbeat("m", &["a"]) };
        host.consumer_heartbeat(&other);
        host.join("i", &["a"], &[("a", &report[..1]), ("a", &report[1..])]);
        let member_epoch = host.group().assignment_epoch;
        host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch, ..other });
        assert_eq!(owned_count(&mut host, "new"), 0, "{report:?}");
    }
}

#[test]
fn the_last_entry_wins_if_an_assignment_has_a_topic_twice() {
    let mut host = stable_classic_group(
        "i",
        BOTH_TOPICS,
        &[("a", &[0, 1]), ("b", &[0, 1]), ("a", &[]), ("b", &[1])],
    );
    host.consumer_heartbeat(&join_heartbeat("m", BOTH_TOPICS));
    assert_eq!(owned_count(&mut host, "i"), 1);
}

/// GC-12, GC-13: a generation has one assignment, which is sent only once it is replicated. The log
/// has the leader's first assignment, so no member may receive the second.
#[test]
fn a_leader_that_syncs_again_after_a_failed_upgrade_has_to_rejoin() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", BOTH_TOPICS, &[]);
    host.advance(3_000);
    let leader = host.coordinator.inspect().classic().find_map(|it| it.leader).unwrap();
    let sync = |groups: &mut GroupCoordinator, env: &mut GroupEnv<'_>, assignment| {
        let sync = SyncGroup {
            group_id: GROUP,
            member_id: &leader,
            instance_id: None,
            generation: 1,
            protocol_type: None,
            protocol: None,
            assignments: &[MemberAssignment { member_id: &leader, assignment }],
        };
        groups.sync(REQUEST, &sync, env);
    };
    let assignments = [b"1", b"2"].map(|bytes| Bytes::from_static(bytes));
    host.advances_high_watermark = false;
    host.call(|it, env| sync(it, env, &assignments[0]));
    host.log_max_batch_bytes = 0;
    host.consumer_heartbeat(&join_heartbeat("m", BOTH_TOPICS));
    host.join("i", BOTH_TOPICS, &[]);
    let end = host.log.len() as i64;
    let responses = host.call(|it, env| {
        sync(it, env, &assignments[1]);
        it.committed(end, env);
    });
    let [GroupResponse::SyncGroup(response)] = &*responses else { panic!("{responses:?}") };
    assert_eq!(*response, Err(ClassicGroupError::Rebalancing));

    (host.log_max_batch_bytes, host.advances_high_watermark) = (usize::MAX, true);
    host.join("i", BOTH_TOPICS, &[]);
    host.sync("i", ALL_PARTITIONS);
}

#[test]
fn a_partition_stays_with_its_owner_across_a_failover_between_two_migrations() {
    let mut host = stable_classic_group("reader", BOTH_TOPICS, ALL_PARTITIONS);
    host.consumer_heartbeat(&join_heartbeat("m", BOTH_TOPICS));
    host.join("waits", BOTH_TOPICS, &[]);
    host.consumer_heartbeat(&ConsumerHeartbeat {
        member_epoch: -1,
        ..join_heartbeat("m", BOTH_TOPICS)
    });
    host.reload();
    // The consumer retries until its join succeeds.
    host.consumer_heartbeat(&join_heartbeat("n", BOTH_TOPICS));
    host.join("waits", BOTH_TOPICS, &[]);
    host.consumer_heartbeat(&join_heartbeat("n", BOTH_TOPICS));
    host.join("reader", BOTH_TOPICS, ALL_PARTITIONS);
    host.consumer_heartbeat(&join_heartbeat("n", BOTH_TOPICS));
    let members = host.group().members;
    let others = members.iter().filter(|it| it.instance_id.as_deref() != Some("reader"));
    assert_eq!(others.map(|it| it.assignment.len()).collect::<Vec<_>>(), [0, 0]);
}

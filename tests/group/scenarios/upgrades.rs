//! Partition ownership when a classic group is upgraded to a consumer group.

use super::host::{GROUP, Host, Partitions, REQUEST, commit, joining};
use bytes::Bytes;
use kafka_coordination::group::{
    ClassicGroupError, ConsumerHeartbeat, GroupAnswer, GroupConfig, GroupCoordinator, GroupEnv,
    MemberAssignment, SyncGroup,
};

const BOTH: &[&str] = &["a", "b"];
const ALL: Partitions<'_> = &[("a", &[0, 1]), ("b", &[0, 1])];

/// A stable classic group whose only member has these partitions.
fn group(instance_id: &str, topics: &[&str], partitions: Partitions<'_>) -> Host {
    let mut host = Host::new(GroupConfig::default());
    host.join(instance_id, topics, &[]);
    host.advance(3_000);
    host.sync(instance_id, partitions);
    host
}

/// How many partitions a static member owns.
fn owned(host: &mut Host, instance_id: &str) -> usize {
    let mut members = host.group().members.into_iter();
    members.find(|it| it.instance_id.as_deref() == Some(instance_id)).unwrap().assignment.len()
}

/// The only member of the consumer protocol leaves (a downgrade), and another joins (an upgrade).
fn downgrade_and_upgrade(host: &mut Host) {
    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -1, ..joining("m", BOTH) });
    host.consumer_heartbeat(&joining("n", BOTH));
}

#[test]
fn a_partition_stays_with_its_owner_and_not_with_the_member_that_waits_for_it() {
    // One instance id sorts before all generated member ids, and the other after them.
    for reader in ["!", "~"] {
        let mut host = group(reader, BOTH, ALL);
        host.consumer_heartbeat(&joining("m", BOTH));
        host.join("waits", BOTH, &[]);
        downgrade_and_upgrade(&mut host);
        assert_eq!(owned(&mut host, reader), 4, "{reader}");
    }
}

#[test]
fn a_member_that_revokes_parts_of_several_topics_keeps_the_rest() {
    let mut host = group("i", BOTH, ALL);
    let by_range =
        |member_id| ConsumerHeartbeat { assignor: Some("range"), ..joining(member_id, BOTH) };
    host.consumer_heartbeat(&by_range("m"));
    host.join("i", BOTH, ALL);
    host.sync("i", &[]);
    // With these members, the target assignment of "i" has none of its current partitions.
    for other in ["a", "b"] {
        host.join(other, BOTH, &[]);
    }
    downgrade_and_upgrade(&mut host);
    assert_eq!(owned(&mut host, "i"), 4);
}

#[test]
fn an_upgrade_assigns_unowned_partitions_despite_unsubscribed_or_missing_ones() {
    let others: [Partitions<'_>; 2] = [&[("b", &[0, 1])], &[("a", &[0, 7])]];
    for partitions in others {
        let mut host = group("i", &["a"], partitions);
        host.consumer_heartbeat(&ConsumerHeartbeat {
            instance_id: Some("i"),
            ..joining("m", &["a"])
        });
        let member = host.group().members.remove(0);
        let indexes: Vec<_> = member.assignment.iter().map(|it| it.partition).collect();
        assert_eq!(indexes, [0, 1], "{partitions:?}");
    }
}

/// GM-5.
#[test]
fn migrations_change_no_committed_offset() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit(GROUP, 0..2));
    let before = host.groups.inspect().offsets().committed;
    assert_eq!(before.len(), 2);
    host.join("i", BOTH, &[]);
    host.consumer_heartbeat(&joining("m", BOTH));
    downgrade_and_upgrade(&mut host);
    assert_eq!(host.groups.inspect().offsets().committed, before);
    host.reload();
    assert_eq!(host.groups.inspect().offsets().committed, before);
}

#[test]
fn a_static_member_that_has_missed_a_generation_does_not_get_its_former_partitions() {
    for absent in ["!", "~"] {
        let mut host = Host::new(GroupConfig::default());
        host.rebalance_timeout_ms = 1_000;
        host.join(absent, BOTH, &[]);
        host.advance(3_000);
        host.sync(absent, ALL);
        host.join("reader", BOTH, &[]);
        host.advance(1_000);
        host.sync("reader", ALL);
        host.consumer_heartbeat(&ConsumerHeartbeat {
            instance_id: Some(absent),
            ..joining("m", BOTH)
        });
        assert_eq!([absent, "reader"].map(|it| owned(&mut host, it)), [0, 4], "{absent}");
    }
}

#[test]
fn an_upgrade_after_a_load_keeps_partitions_whose_revocation_is_unconfirmed() {
    let mut host = group("i", BOTH, ALL);
    host.join("i", BOTH, ALL);
    // The log does not record whether the response was sent.
    host.sync("i", &[("a", &[0, 1])]);
    host.reload();
    host.consumer_heartbeat(&ConsumerHeartbeat { instance_id: Some("new"), ..joining("m", BOTH) });
    assert_eq!(["i", "new"].map(|it| owned(&mut host, it)), [4, 0]);
}

#[test]
fn a_member_owns_all_reported_partitions_even_if_it_lists_a_topic_twice() {
    for report in [[0, 1], [1, 0]] {
        let mut host = group("i", &["a"], &[("a", &[0, 1])]);
        let other = ConsumerHeartbeat { instance_id: Some("new"), ..joining("m", &["a"]) };
        host.consumer_heartbeat(&other);
        host.join("i", &["a"], &[("a", &report[..1]), ("a", &report[1..])]);
        let member_epoch = host.group().assignment_epoch;
        host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch, ..other });
        assert_eq!(owned(&mut host, "new"), 0, "{report:?}");
    }
}

#[test]
fn the_last_entry_wins_if_an_assignment_has_a_topic_twice() {
    let mut host = group("i", BOTH, &[("a", &[0, 1]), ("b", &[0, 1]), ("a", &[]), ("b", &[1])]);
    host.consumer_heartbeat(&joining("m", BOTH));
    assert_eq!(owned(&mut host, "i"), 1);
}

/// GC-12, GC-13. The log has the leader's first assignment, so no member may receive the second.
#[test]
fn a_leader_that_syncs_again_after_a_failed_upgrade_has_to_rejoin() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", BOTH, &[]);
    host.advance(3_000);
    let leader = host.groups.inspect().classic().find_map(|it| it.leader).unwrap();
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
    host.replicates = false;
    host.call(|it, env| sync(it, env, &assignments[0]));
    host.max_bytes = 0;
    host.consumer_heartbeat(&joining("m", BOTH));
    host.join("i", BOTH, &[]);
    let end = host.log.len() as i64;
    let responses = host.call(|it, env| {
        sync(it, env, &assignments[1]);
        it.committed(end, env);
    });
    let [GroupAnswer::Sync(response)] = &*responses else { panic!("{responses:?}") };
    assert_eq!(*response, Err(ClassicGroupError::Rebalancing));

    (host.max_bytes, host.replicates) = (usize::MAX, true);
    host.join("i", BOTH, &[]);
    host.sync("i", ALL);
}

#[test]
fn a_partition_stays_with_its_owner_across_a_failover_between_two_migrations() {
    let mut host = group("reader", BOTH, ALL);
    host.consumer_heartbeat(&joining("m", BOTH));
    host.join("waits", BOTH, &[]);
    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -1, ..joining("m", BOTH) });
    host.reload();
    // The consumer retries until its join succeeds.
    host.consumer_heartbeat(&joining("n", BOTH));
    host.join("waits", BOTH, &[]);
    host.consumer_heartbeat(&joining("n", BOTH));
    host.join("reader", BOTH, ALL);
    host.consumer_heartbeat(&joining("n", BOTH));
    let members = host.group().members;
    let others = members.iter().filter(|it| it.instance_id.as_deref() != Some("reader"));
    assert_eq!(others.map(|it| it.assignment.len()).collect::<Vec<_>>(), [0, 0]);
}

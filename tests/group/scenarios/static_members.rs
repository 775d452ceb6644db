//! Static members that repeat a request, or restart.

use super::classic_client::{Client, call_without_appending, form_stable_group};
use super::host::{GROUP, Host, Partitions, REQUEST, join_heartbeat, subscription};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{
    ClassicGroupError, ClassicGroupState, ConsumerGroupError, ConsumerHeartbeat, GroupConfig,
    GroupResponse,
};

const ONE_PARTITION_EACH: [Partitions<'_>; 2] = [&[("a", &[0])], &[("a", &[1])]];
const REBALANCING: Result<(), ClassicGroupError> = Err(ClassicGroupError::Rebalancing);

const fn static_join(member_id: &str) -> ConsumerHeartbeat<'_> {
    ConsumerHeartbeat { instance_id: Some("i"), ..join_heartbeat(member_id, &["a"]) }
}

/// A stable classic group of a leader and a follower on the topic "a".
fn classic_group() -> (Host, Client, Client) {
    let mut host = Host::new(GroupConfig::default());
    let [mut leader, mut follower] = ["i", "j"].map(|it| Client::new(it, &["a"]));
    form_stable_group(&mut host, [&mut leader, &mut follower], ONE_PARTITION_EACH);
    (host, leader, follower)
}

#[test]
fn a_static_join_is_idempotent_and_a_duplicate_instance_id_is_rejected() {
    let setup: [fn(&mut Host); 3] = [
        |_| {},
        |host| {
            host.consumer_heartbeat(&static_join("former"));
            host.consumer_heartbeat(&ConsumerHeartbeat {
                member_epoch: -2,
                ..static_join("former")
            });
        },
        |host| {
            host.join("i", &["a"], &[]);
            host.advance(3_000);
            host.sync("i", &[("a", &[0, 1])]);
        },
    ];
    for setup in setup {
        let mut host = Host::new(GroupConfig::default().with_consumer_group_max_size(1));
        setup(&mut host);
        let first = host.consumer_heartbeat(&static_join("m"));
        let [GroupResponse::ConsumerGroupHeartbeat(Ok(joined))] = &*first else {
            panic!("{first:?}")
        };
        assert_eq!(joined.assignment.as_deref().map(<[_]>::len), Some(2));
        let records = host.log.len();
        assert_eq!(host.consumer_heartbeat(&static_join("m")), first);
        host.reload();
        assert_eq!(host.consumer_heartbeat(&static_join("m")), first);
        let rejected =
            GroupResponse::ConsumerGroupHeartbeat(Err(ConsumerGroupError::InstanceInUse));
        assert_eq!(
            (host.consumer_heartbeat(&static_join("rival")), host.log.len()),
            (vec![rejected], records)
        );
    }
}

#[test]
fn a_static_member_with_a_fenced_epoch_can_rejoin() {
    let mut host = Host::new(GroupConfig::default());
    let first = host.consumer_heartbeat(&static_join("m"));
    let fenced = ConsumerGroupError::Epoch { received: 9, current: 2 };
    let responses =
        host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: 9, ..static_join("m") });
    assert_eq!(responses, [GroupResponse::ConsumerGroupHeartbeat(Err(fenced))]);
    assert_eq!(host.consumer_heartbeat(&static_join("m")), first);
}

#[test]
fn a_static_member_that_restarts_with_other_topics_starts_a_rebalance() {
    for topics in [&["a", "b"][..], &["b"], &[]] {
        for (restarted_instance, is_reloaded) in [("i", false), ("j", false), ("j", true)] {
            let (mut host, leader, follower) = classic_group();
            if is_reloaded {
                host.reload();
            }
            assert_eq!(Client::new(restarted_instance, topics).join(&mut host), []);
            let other = if restarted_instance == "i" { follower } else { leader };
            assert_eq!(other.heartbeat(&mut host), REBALANCING, "{restarted_instance} {topics:?}");
        }
    }
}

#[test]
fn a_static_member_that_restarts_with_the_same_topics_starts_no_rebalance() {
    let mut host = Host::new(GroupConfig::default());
    let [mut leader, mut follower] = ["i", "j"].map(|it| Client::new(it, &["a", "b"]));
    follower.metadata = subscription(&["a", "b"], &[("a", &[0, 1]), ("gone", &[0])]);
    form_stable_group(&mut host, [&mut leader, &mut follower], ONE_PARTITION_EACH);
    assert_eq!(Client::new("j", &["b", "a", "b"]).join(&mut host).len(), 1);
    assert_eq!(leader.heartbeat(&mut host), Ok(()));
}

#[test]
fn the_metadata_of_other_protocol_types_is_not_read_as_topics() {
    let connect = |id, topics| {
        let mut client = Client::new(id, topics);
        client.protocol_type = "connect";
        client
    };
    let mut host = Host::new(GroupConfig::default());
    let [mut leader, mut follower] = ["i", "j"].map(|it| connect(it, &["a"]));
    form_stable_group(&mut host, [&mut leader, &mut follower], ONE_PARTITION_EACH);
    connect("j", &["b"]).join(&mut host);
    assert_eq!(leader.heartbeat(&mut host), Ok(()));
}

#[test]
fn a_static_member_that_restarts_while_it_revokes_starts_the_second_rebalance() {
    let mut host = Host::new(GroupConfig::default());
    let [mut leader, mut follower] = ["i", "j"].map(|it| Client::new(it, &["a"]));
    follower.metadata = subscription(&["a"], &[("a", &[0, 1])]);
    form_stable_group(&mut host, [&mut leader, &mut follower], [&[], &[("a", &[1])]]);
    Client::new("j", &["a"]).join(&mut host);
    assert_eq!(leader.heartbeat(&mut host), REBALANCING);
}

#[test]
fn a_member_id_that_was_received_survives_the_failure_of_its_write() {
    for write_fails in [true, false] {
        let (mut host, mut leader, _) = classic_group();
        let mut restarted = Client::new("j", &["a"]);
        let write =
            call_without_appending(&mut host, |groups, env| restarted.send_join(groups, env));
        restarted.handle_join_responses(&leader.join(&mut host));
        assert!(restarted.member_id.starts_with("j-"));
        if !write_fails {
            host.advance(5_000);
        }
        let result = if write_fails { Err(ErrorCode::NotEnoughReplicas) } else { Ok(0) };
        host.call(|groups, env| groups.appended(write, result, env));
        leader.sync(&mut host, &[(&restarted, ONE_PARTITION_EACH[1])]).unwrap();
        assert_eq!(restarted.heartbeat(&mut host), Ok(()));
        host.reload();
        assert_eq!(restarted.heartbeat(&mut host), Ok(()));
    }
}

#[test]
fn a_member_id_that_was_not_received_is_rolled_back() {
    let (mut host, _, follower) = classic_group();
    host.log_max_batch_bytes = 0;
    let [_, before, after] = [(); 3].map(|()| {
        Client::new("j", &["a"; 1_000]).join(&mut host);
        host.coordinator.stats().bytes
    });
    assert!(after < before + 1_000, "{before} bytes, then {after}");
    assert_eq!(follower.heartbeat(&mut host), Ok(()));
    let group = host.coordinator.describe(GROUP).unwrap();
    assert!(group.members().all(|it| it.metadata == &*follower.metadata));
}

#[test]
fn a_member_id_that_a_failed_upgrade_has_sent_causes_a_rebalance_if_its_write_times_out() {
    let (mut host, ..) = classic_group();
    host.advances_high_watermark = false;
    Client::new("j", &["a"]).join(&mut host);
    host.log_max_batch_bytes = 0;
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.advance(5_000);
    let state = host.coordinator.describe(GROUP).unwrap().state();
    assert_eq!(state, ClassicGroupState::PreparingRebalance);
}

#[test]
fn a_member_that_has_missed_a_generation_cannot_sync_with_a_protocol_that_it_lacks() {
    let (mut host, mut leader, mut absent) = classic_group();
    leader.join(&mut host);
    host.call(|groups, env| groups.inspect().end_phase(GROUP, env));
    (absent.generation, absent.protocol) = (2, Some("range".into()));
    assert_eq!(absent.sync(&mut host, &[]), Err(ClassicGroupError::Protocols));
}

#[test]
fn no_member_id_is_sent_before_its_downgrade_is_committed() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&static_join("m"));
    let mut restarted = Client::new("i", &["b"]);
    let write = call_without_appending(&mut host, |groups, env| restarted.send_join(groups, env));
    let write_error = Err(ErrorCode::NotEnoughReplicas);
    let responses = host.call(|groups, env| groups.appended(write, write_error, env));
    assert!(
        matches!(&*responses, [GroupResponse::JoinGroup(it)] if it.result.is_err()),
        "{responses:?}"
    );
    restarted.join(&mut host);
    restarted.sync(&mut host, &[]).unwrap();
}

#[test]
fn a_session_counts_from_the_last_heartbeat_of_a_member_id_after_a_rollback() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&static_join("m"));
    host.advance(1_000);
    let leave = ConsumerHeartbeat { member_epoch: -1, ..static_join("m") };
    let write = call_without_appending(&mut host, |groups, env| {
        groups.consumer_heartbeat(REQUEST, &leave, env);
    });
    host.consumer_heartbeat(&static_join("m"));
    host.advance(30_000);
    host.call(|groups, env| groups.appended(write, Err(ErrorCode::NotEnoughReplicas), env));
    host.advance(14_999);
    assert_eq!(host.group().members.len(), 1);
    host.advance(1);
    assert_eq!(host.group().members.len(), 0);
}

#[test]
fn a_classic_group_is_described_with_assignments_only_while_it_is_stable() {
    let described = |host: &Host| {
        let group = host.coordinator.describe(GROUP).unwrap();
        (group.state(), group.members().filter(|it| !it.assignment.is_empty()).count())
    };
    let (mut host, mut leader, mut follower) = classic_group();
    assert_eq!(described(&host), (ClassicGroupState::Stable, 2));
    leader.join(&mut host);
    assert_eq!(described(&host), (ClassicGroupState::PreparingRebalance, 0));
    follower.join(&mut host);
    assert_eq!(described(&host), (ClassicGroupState::CompletingRebalance, 0));
}

/// Kafka has the same limitation.
#[test]
fn a_member_id_from_a_rebalance_is_lost_in_a_failover_before_the_assignment() {
    let (mut host, mut leader, _) = classic_group();
    leader.join(&mut host);
    let mut restarted = Client::new("j", &["a"]);
    restarted.join(&mut host);
    assert_eq!(restarted.heartbeat(&mut host), Ok(()));
    host.reload();
    assert_eq!(restarted.heartbeat(&mut host), Err(ClassicGroupError::FencedInstance));
}

#[test]
fn a_sync_for_a_generation_that_a_failover_has_lost_leads_to_a_rejoin() {
    let mut host = Host::new(GroupConfig::default());
    let [mut slow, mut other] = ["i", "j"].map(|it| Client::new(it, &["a"]));
    (slow.protocols, other.protocols) = (&["range", "sticky"], &["range", "sticky"]);
    form_stable_group(&mut host, [&mut other, &mut slow], ONE_PARTITION_EACH);

    // The second generation selects another protocol, and is never written.
    let mut stale = other.clone();
    other.protocols = &["sticky"];
    other.join(&mut host);
    slow.join(&mut host);
    assert_eq!(slow.protocol.as_deref(), Some("sticky"));
    host.reload();

    stale.join(&mut host);
    let responses = host.call(|groups, env| groups.inspect().end_phase(GROUP, env));
    stale.handle_join_responses(&responses);
    assert_eq!(stale.protocol.as_deref(), Some("range"));
    assert_eq!(slow.sync(&mut host, &[]), Err(ClassicGroupError::Rebalancing));

    // A member that did join this generation gets Kafka's error.
    stale.protocol = Some("sticky".into());
    assert_eq!(stale.sync(&mut host, &[]), Err(ClassicGroupError::Protocols));
}

#[test]
fn a_sync_for_a_lost_generation_leads_to_a_rejoin_after_migrations_and_further_failovers() {
    fn upgrade(host: &mut Host) {
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    }
    fn migrate(host: &mut Host) {
        upgrade(host);
        let leave = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &[]) };
        host.consumer_heartbeat(&leave);
    }
    let reload: fn(&mut Host) = |host| _ = host.reload();
    // What happens before and after the group reaches the lost generation id.
    let nothing: fn(&mut Host) = |_| {};
    let detours: [[fn(&mut Host); 2]; 4] =
        [[migrate, nothing], [nothing, reload], [nothing, upgrade], [migrate, reload]];
    for [before, after] in detours {
        let mut host = Host::new(GroupConfig::default());
        let [mut slow, mut other] = ["i", "j"].map(|it| Client::new(it, &["a"]));
        (slow.protocols, other.protocols) = (&["range", "sticky"], &["range", "sticky"]);
        form_stable_group(&mut host, [&mut other, &mut slow], ONE_PARTITION_EACH);
        let mut stale = other.clone();
        for round in 0..5 {
            other.protocols = [&["sticky"][..], &["sticky", "range"]][round % 2];
            slow.protocols = &["sticky", "range"];
            other.join(&mut host);
            slow.join(&mut host);
        }
        assert_eq!((slow.generation, slow.protocol.as_deref()), (6, Some("sticky")));
        host.reload();

        before(&mut host);
        while stale.generation < slow.generation {
            stale.join(&mut host);
            let responses = host.call(|groups, env| groups.inspect().end_phase(GROUP, env));
            stale.handle_join_responses(&responses);
            stale.sync(&mut host, &[]).unwrap();
        }
        assert_eq!((stale.generation, stale.protocol.as_deref()), (6, Some("range")));
        after(&mut host);
        assert_eq!(slow.sync(&mut host, &[]), Err(ClassicGroupError::Rebalancing));
    }
}

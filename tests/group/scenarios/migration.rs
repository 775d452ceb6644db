//! Requests that race with an upgrade or downgrade, and revocations in progress during a migration.

use super::classic_client::{Client, form_stable_group, join_request};
use super::host::{GROUP, Host, REQUEST, assignment, join_heartbeat, subscription};
use super::requests::error_code;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{
    ClassicGroupError, ConsumerGroupError, ConsumerHeartbeat, GroupConfig, GroupProtocol,
    GroupResponse, JoinGroup, LeaveGroup, LeavingMember,
};

/// A client with two assignors, like the Java client's default, and a client with only the second.
fn clients() -> [Client; 2] {
    [("i", &["range", "sticky"][..]), ("j", &["sticky"])].map(|(instance_id, protocols)| {
        let mut client = Client::new(instance_id, &["a"]);
        client.protocols = protocols;
        client
    })
}

#[test]
fn a_sync_that_races_with_a_downgrade_leads_to_the_next_generation() {
    for reloads in [false, true] {
        let mut host = Host::new(GroupConfig::default());
        let [mut range_and_sticky, mut sticky_only] = clients();
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        sticky_only.join(&mut host);
        range_and_sticky.join(&mut host);
        assert_eq!(range_and_sticky.protocol.as_deref(), Some("range"));
        host.consumer_heartbeat(&ConsumerHeartbeat {
            member_epoch: -1,
            ..join_heartbeat("m", &["a"])
        });
        if reloads {
            host.reload();
        }
        assert_eq!(range_and_sticky.sync(&mut host, &[]), Err(ClassicGroupError::Rebalancing));
        sticky_only.join(&mut host);
        range_and_sticky.join(&mut host);
        assert_eq!(range_and_sticky.protocol.as_deref(), Some("sticky"));
        range_and_sticky.protocol = Some("range".into());
        assert_eq!(range_and_sticky.sync(&mut host, &[]), Err(ClassicGroupError::Protocols));
    }
}

#[test]
fn a_sync_that_races_with_an_upgrade_may_name_the_selected_protocol() {
    for reloads in [false, true] {
        let mut host = Host::new(GroupConfig::default());
        let [mut range_and_sticky, mut sticky_only] = clients();
        form_stable_group(
            &mut host,
            [&mut sticky_only, &mut range_and_sticky],
            [&[("a", &[0])], &[("a", &[1])]],
        );
        host.consumer_heartbeat(&ConsumerHeartbeat {
            instance_id: Some("j"),
            ..join_heartbeat("m", &["a"])
        });
        if reloads {
            host.reload();
        }
        assert_eq!(range_and_sticky.protocol.as_deref(), Some("sticky"));
        assert_eq!(range_and_sticky.sync(&mut host, &[]), Ok(assignment(&[("a", &[1])])));
        host.consumer_heartbeat(&join_heartbeat("n", &["a"]));
        assert_eq!(range_and_sticky.sync(&mut host, &[]), Err(ClassicGroupError::Rebalancing));
        range_and_sticky.protocol = Some("unlisted".into());
        assert_eq!(range_and_sticky.sync(&mut host, &[]), Err(ClassicGroupError::Protocols));
    }
}

fn remove(host: &mut Host, member_id: &str) {
    let members = &[LeavingMember { member_id, instance_id: None }];
    host.call(|it, env| it.leave(REQUEST, &LeaveGroup { group_id: GROUP, members }, env));
}

/// Sends the next heartbeat of a member that does not know of its removal.
fn returns(host: &mut Host, member_id: &str) -> ConsumerGroupError {
    let heartbeat = ConsumerHeartbeat { member_epoch: 2, ..join_heartbeat(member_id, &["a"]) };
    match host.consumer_heartbeat(&heartbeat).pop() {
        Some(GroupResponse::ConsumerGroupHeartbeat(Err(error))) => error,
        other => panic!("{other:?}"),
    }
}

/// Checks that the group is classic, and that these removed members return to it, also after a
/// load.
fn check_rejoin(history: impl Fn(&mut Host), removed: &[&str]) {
    for is_loaded in [false, true] {
        let mut host = Host::new(GroupConfig::default());
        history(&mut host);
        if is_loaded {
            host.reload();
        }
        assert_eq!(host.coordinator.inspect().classic().count(), 1);
        for id in removed {
            assert_eq!(returns(&mut host, id), ConsumerGroupError::NoMember, "{id} {is_loaded}");
        }
        if is_loaded {
            // After the load of a downgrade, an upgrade waits until the classic members have joined.
            host.join("i", &["a"], &[]);
        }
        for id in removed {
            host.consumer_heartbeat(&join_heartbeat(id, &["a"]));
            assert!(host.group().members.iter().any(|it| *it.member_id == **id));
        }
    }
}

#[test]
fn consumers_that_were_removed_in_turn_rejoin_their_downgraded_group() {
    let history = |host: &mut Host| {
        host.consumer_heartbeat(&join_heartbeat("first", &["a"]));
        host.consumer_heartbeat(&join_heartbeat("last", &["a"]));
        host.join("i", &["a"], &[]);
        remove(host, "first");
        remove(host, "last");
    };
    check_rejoin(history, &["last", "first"]);
}

#[test]
fn a_removed_consumer_rejoins_after_a_downgrade_that_another_member_caused() {
    let history = |host: &mut Host| {
        host.consumer_heartbeat(&join_heartbeat("expired", &["a"]));
        host.advance(45_001);
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        host.join("i", &["a"], &[]);
        let leave = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &[]) };
        host.consumer_heartbeat(&leave);
    };
    check_rejoin(history, &["expired"]);
}

/// A dynamic member's first request only gets it an id, so the group has no protocol type yet.
#[test]
fn a_removed_consumer_rejoins_after_a_classic_member_has_taken_its_empty_group() {
    let metadata = &subscription(&["a"], &[]);
    let protocols = &[GroupProtocol { name: "sticky", metadata }];
    for instance_id in [Some("i"), None] {
        let history = |host: &mut Host| {
            host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
            remove(host, "m");
            let join = JoinGroup { instance_id, ..join_request("", protocols) };
            host.call(|it, env| it.join(REQUEST, &join, env));
        };
        check_rejoin(history, &["m"]);
    }
}

#[test]
fn a_removed_consumer_finds_no_group_if_another_protocol_type_uses_its_id() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    remove(&mut host, "m");
    let mut worker = Client::new("i", &["a"]);
    worker.protocol_type = "connect";
    worker.join(&mut host);
    assert_eq!(returns(&mut host, "m"), ConsumerGroupError::NoGroup);
}

#[test]
fn an_upgrade_assigns_no_partition_that_is_gone() {
    for (count, expected) in [(4, &[0, 1, 2, 3][..]), (2, &[0, 1])] {
        let mut host = Host::new(GroupConfig::default());
        host.create_topic("a", 4);
        let [mut owner, mut other] = ["i", "j"].map(|it| Client::new(it, &["a"]));
        form_stable_group(&mut host, [&mut owner, &mut other], [&[("a", &[0, 1, 2, 3])], &[]]);
        host.create_topic("a", count);
        let join = ConsumerHeartbeat { instance_id: Some("i"), ..join_heartbeat("new", &["a"]) };
        let responses = host.consumer_heartbeat(&join);
        let [GroupResponse::ConsumerGroupHeartbeat(Ok(joined))] = &responses[..] else {
            panic!("{responses:?}")
        };
        let assigned = joined.assignment.as_ref().unwrap().iter().map(|it| it.partition.partition);
        assert_eq!(assigned.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_upgrade_leaves_a_partition_with_the_member_that_is_revoking_it() {
    let mut host = Host::new(GroupConfig::default());
    let [mut owner, mut other] = ["i", "j"].map(|it| Client::new(it, &["a"]));
    owner.metadata = subscription(&["a"], &[("a", &[0, 1])]);
    form_stable_group(&mut host, [&mut owner, &mut other], [&[], &[]]);
    let new_member_partition_counts = |host: &mut Host| {
        // `range` sorts members by instance id, and gives the first one a partition.
        let (instance_id, assignor) = (Some("a"), Some("range"));
        host.consumer_heartbeat(&ConsumerHeartbeat {
            instance_id,
            assignor,
            ..join_heartbeat("a", &["a"])
        });
        let new_member = host.group().members.remove(0);
        (new_member.target.len(), new_member.assignment.len())
    };
    assert_eq!(new_member_partition_counts(&mut host), (1, 0));
    assert_eq!(owner.heartbeat(&mut host), Err(ClassicGroupError::Rebalancing));
    assert_eq!(new_member_partition_counts(&mut host), (1, 0));
    owner.metadata = subscription(&["a"], &[]);
    owner.join(&mut host);
    assert_eq!(new_member_partition_counts(&mut host), (1, 1));
}

const STATIC_JOIN: ConsumerHeartbeat<'_> =
    ConsumerHeartbeat { instance_id: Some("i"), ..join_heartbeat("m", &["a"]) };

#[test]
fn a_downgrade_by_a_static_member_rebalances_unless_all_have_synced_and_it_can_skip_assigning() {
    let protocols = [GroupProtocol { name: "sticky", metadata: &subscription(&["a"], &[]) }];
    for (has_synced, version, is_stable) in [(true, 9, true), (true, 8, false), (false, 9, false)] {
        let mut host = Host::new(GroupConfig::default());
        host.consumer_heartbeat(&STATIC_JOIN);
        let mut other = Client::new("j", &["b"]);
        other.join(&mut host);
        if has_synced {
            other.sync(&mut host, &[]).unwrap();
        }
        let join = JoinGroup { version, ..join_request("i", &protocols) };
        host.call(|it, env| it.join(REQUEST, &join, env));
        assert_eq!(other.heartbeat(&mut host).is_ok(), is_stable, "{has_synced} {version}");
    }
}

#[test]
fn a_member_that_restarts_with_the_classic_protocol_keeps_its_vote_for_an_assignor() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&ConsumerHeartbeat { assignor: Some("range"), ..STATIC_JOIN });
    host.consumer_heartbeat(&join_heartbeat("n", &["a"]));
    Client::new("i", &["a"]).join(&mut host);
    assert_eq!(&*host.group().assignor, "range");
}

#[test]
fn a_classic_member_id_too_long_for_a_record_is_rejected() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&STATIC_JOIN);
    let mut client = Client::new("j", &["a"]);
    let codes = [32_767, 32_768].map(|length| {
        client.member_id = "x".repeat(length);
        error_code(&client.join(&mut host))
    });
    assert_eq!(codes, [ErrorCode::UnknownMemberId, ErrorCode::UnknownServerError]);
}

//! Consumer groups with rejected requests, failed writes, faulty assignors and unusual clients.

use super::classic_client::call_without_appending;
use super::host::{GROUP, Host, REQUEST, join_heartbeat};
use super::requests::{as_strs, names};
use kafka_coordination::group::assignor::{
    Assignor, AssignorError, GroupAssignment, GroupSpec, UniformAssignor,
};
use kafka_coordination::group::{
    ConsumerGroupError, ConsumerHeartbeat, CurrentAssignment, GroupConfig, GroupResponse,
    GroupWriteId, TopicExpression,
};
use kafka_coordination::{ErrorCode, TopicId};
use std::sync::Arc;

pub(super) const SESSION_TIMEOUT_MS: i32 = 45_000;

/// Faulty custom assignors.
enum FaultyAssignor {
    Failing,
    /// Assigns each member partitions 0 and 1 twice, and a partition of an unknown topic.
    Duplicating,
}

impl Assignor for FaultyAssignor {
    fn name(&self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Duplicating => "sloppy",
        }
    }

    fn assign(&self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        let partitions = [(0, 1), (0, 0), (9, 0), (0, 1), (0, 0)];
        match self {
            Self::Failing => Err(AssignorError::Failed { reason: "it always does".into() }),
            Self::Duplicating => Ok(GroupAssignment::new(group.members.iter().map(|_| partitions))),
        }
    }
}

pub(super) fn host() -> Host {
    Host::new(GroupConfig::default().with_consumer_assignors(vec![
        Arc::new(UniformAssignor),
        Arc::new(FaultyAssignor::Failing),
        Arc::new(FaultyAssignor::Duplicating),
    ]))
}

/// Sends a heartbeat, and returns the member epoch of the response.
fn send_heartbeat(
    host: &mut Host,
    heartbeat: &ConsumerHeartbeat<'_>,
) -> Result<i32, ConsumerGroupError> {
    match host.consumer_heartbeat(heartbeat).pop() {
        Some(GroupResponse::ConsumerGroupHeartbeat(response)) => response.map(|it| it.member_epoch),
        other => panic!("{other:?}"),
    }
}

fn fail_write(host: &mut Host, write: GroupWriteId) {
    host.call(|it, env| it.appended(write, Err(ErrorCode::NotEnoughReplicas), env));
}

const fn static_heartbeat(member_id: &str, member_epoch: i32) -> ConsumerHeartbeat<'_> {
    ConsumerHeartbeat { instance_id: Some("i"), member_epoch, ..join_heartbeat(member_id, &["a"]) }
}

/// How many partitions each member owns.
fn assignment_sizes(host: &mut Host) -> Vec<usize> {
    host.group().members.iter().map(|member| member.assignment.len()).collect()
}

#[test]
fn a_static_member_that_left_temporarily_is_removed_when_its_session_expires() {
    let mut host = host();
    host.consumer_heartbeat(&static_heartbeat("m", 0));
    host.advance(SESSION_TIMEOUT_MS - 1);
    assert_eq!(send_heartbeat(&mut host, &static_heartbeat("m", -2)), Ok(-2));
    assert_eq!(assignment_sizes(&mut host), [2]);
    host.advance(1);
    assert_eq!(host.group().members, []);
}

#[test]
fn a_waiting_member_resumes_from_its_previous_epoch_however_many_responses_are_lost() {
    let mut host = host();
    host.consumer_heartbeat(&join_heartbeat("m", &["b"]));
    host.consumer_heartbeat(&join_heartbeat("n", &["a"]));
    let at_previous_epoch = ConsumerHeartbeat { member_epoch: 2, ..join_heartbeat("m", &["a"]) };
    for _ in 0..4 {
        assert_eq!(send_heartbeat(&mut host, &at_previous_epoch), Ok(4));
    }
}

#[test]
fn a_member_that_fails_to_take_over_an_instance_id_keeps_its_session() {
    let mut host = host();
    for heartbeat in
        [join_heartbeat("m", &["a"]), static_heartbeat("n", 0), static_heartbeat("n", -2)]
    {
        host.consumer_heartbeat(&heartbeat);
    }
    host.advance(SESSION_TIMEOUT_MS - 1);
    let with_failing_assignor =
        ConsumerHeartbeat { assignor: Some("failing"), ..static_heartbeat("m", 0) };
    assert_eq!(send_heartbeat(&mut host, &with_failing_assignor), Err(ConsumerGroupError::Failed));
    host.advance(1);
    assert_eq!(host.group().members, []);
}

/// Adds a consumer "m", and a classic member that has one second to send its `SyncGroup`. Returns
/// the classic member's id.
fn mixed_group(host: &mut Host) -> Box<str> {
    host.consumer_heartbeat(&join_heartbeat("m", &["b"]));
    host.rebalance_timeout_ms = 1_000;
    host.join("i", &["a"], &[]);
    host.group().members.into_iter().find(|member| member.is_classic).unwrap().member_id
}

#[test]
fn a_classic_member_that_fails_to_change_its_protocol_still_has_to_sync() {
    let mut host = host();
    let id = mixed_group(&mut host);
    let with_failing_assignor =
        ConsumerHeartbeat { assignor: Some("failing"), ..join_heartbeat(&id, &["a"]) };
    assert_eq!(send_heartbeat(&mut host, &with_failing_assignor), Err(ConsumerGroupError::Failed));
    host.advance(1_000);
    assert_eq!(host.group().members.len(), 1);
}

#[test]
fn a_member_that_changes_its_protocol_while_it_revokes_has_a_timeout() {
    let mut host = host();
    let id = mixed_group(&mut host);
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.join("i", &["a"], &[("a", &[0, 1])]);
    let switches_protocol = ConsumerHeartbeat {
        member_epoch: 3,
        rebalance_timeout_ms: 1_000,
        owned: None,
        ..join_heartbeat(&id, &["a"])
    };
    assert_eq!(send_heartbeat(&mut host, &switches_protocol), Ok(3));
    host.advance(1_000);
    assert_eq!(host.group().members.len(), 1);
}

#[test]
fn a_topic_that_grows_during_a_rolled_back_leave_of_its_last_subscriber_is_assigned() {
    for has_classic_member in [false, true] {
        let mut host = host();
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        if has_classic_member {
            // The group is downgraded until the rollback.
            host.join("i", &["b"], &[]);
        }
        let leave_request = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &[]) };
        let write = call_without_appending(&mut host, |it, env| {
            it.consumer_heartbeat(REQUEST, &leave_request, env);
        });
        host.add_partition();
        fail_write(&mut host, write);
        host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
        assert!(assignment_sizes(&mut host).contains(&3), "{:?}", host.group());
    }
}

#[test]
fn an_empty_group_expires_after_a_rolled_back_join() {
    let mut host = host();
    let join_request = join_heartbeat("m", &["a"]);
    host.consumer_heartbeat(&join_request);
    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -1, ..join_request });
    let write = call_without_appending(&mut host, |it, env| {
        it.consumer_heartbeat(REQUEST, &join_request, env);
    });
    host.call(|it, env| it.inspect().sweep(env));
    fail_write(&mut host, write);
    host.advance(10_000);
    let session = i64::from(SESSION_TIMEOUT_MS);
    host.call(|it, env| assert!(it.next_deadline() > Some(env.now.saturating_add(session))));
    host.advance(600_000);
    assert_eq!(host.group_count(), 0);
}

#[test]
fn a_partition_that_an_assignor_names_twice_is_assigned_once() {
    let mut host = host();
    host.consumer_heartbeat(&ConsumerHeartbeat {
        assignor: Some("sloppy"),
        ..join_heartbeat("m", &["a"])
    });
    assert_eq!(assignment_sizes(&mut host), [2]);
}

/// Kafka fails to load a partition that has such a record.
#[test]
fn strings_too_long_for_a_member_record_are_rejected() {
    for (length, result) in [(32_767, Ok(())), (32_768, Err(ConsumerGroupError::Failed))] {
        let string = &*"x".repeat(length);
        let (topics, join_request) = (["a", string], join_heartbeat("m", &["a"]));
        let expression = Some(TopicExpression { text: string, compiles: true });
        for heartbeat in [
            ConsumerHeartbeat { expression, ..join_request },
            ConsumerHeartbeat { instance_id: Some(string), ..join_request },
            ConsumerHeartbeat { rack_id: Some(string), ..join_request },
            ConsumerHeartbeat { client_id: string, ..join_request },
            ConsumerHeartbeat { client_host: string, ..join_request },
            ConsumerHeartbeat { topics: Some(&topics), ..join_request },
        ] {
            let mut host = host();
            assert_eq!(send_heartbeat(&mut host, &heartbeat).map(drop), result);
            assert_eq!((host.log.is_empty(), host.reload()), (result.is_err(), 0));
        }
    }
}

#[test]
fn a_new_member_moves_no_partition_between_the_others() {
    let (mut host, topics) = (host(), names("t", 12));
    for topic in &topics {
        host.create_topic(topic, 1);
    }
    let [_, before, after] = ["z", "y", "x"].map(|id| {
        host.consumer_heartbeat(&join_heartbeat(id, &as_strs(&topics)));
        host.group().members
    });
    for (before, after) in before.iter().zip(&after[1..]) {
        assert!(after.target.iter().all(|it| before.target.contains(it)), "{after:?}");
    }
}

#[test]
fn a_revocation_that_follows_a_completed_one_has_its_own_timeout() {
    let mut host = host();
    host.consumer_heartbeat(&join_heartbeat("m", &["a", "b"]));
    let all = [1, 2].map(|id| (TopicId::from_u128(id), &[0, 1][..]));
    for (topics, owned) in [(&["a"][..], Some(&all[..])), (&[], Some(&all[..1]))] {
        let heartbeat = ConsumerHeartbeat { member_epoch: 2, owned, ..join_heartbeat("m", topics) };
        assert_eq!(send_heartbeat(&mut host, &heartbeat), Ok(2));
        host.advance(40_000);
    }
    assert_eq!(host.group().state.to_string(), "Reconciling");
}

#[test]
fn a_new_member_has_no_previous_epoch() {
    assert_eq!(CurrentAssignment::NEW.former_epoch, -1);
}

#[test]
fn a_member_that_was_loaded_without_metadata_has_no_rebalance_timeout() {
    let mut host = host();
    let join = join_heartbeat("m", &["a"]);
    host.consumer_heartbeat(&join);
    host.log.retain(|(key, _)| key[..2] != [0, 5]);
    host.reload();
    assert_eq!(host.fetch_offsets(GROUP, Some(("m", 2))), Ok(vec![]));
    host.consumer_heartbeat(&ConsumerHeartbeat {
        member_epoch: 2,
        rebalance_timeout_ms: -1,
        ..join
    });
    let (_, metadata) = host.log.iter().find(|(key, _)| key[..2] == [0, 5]).unwrap();
    // The timeout is followed by a null assignor and the tagged fields.
    assert!(metadata.as_ref().unwrap().windows(5).any(|it| it == [255, 255, 255, 255, 0]));
}

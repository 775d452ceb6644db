//! Mistakes with the guide to `group`.

use super::Case;
use crate::proxy::{Call, Hook};
use crate::right_brokers::with_versions;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::consumer_group_heartbeat_response::Assignment;
use kafka_coordination::wire::kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FindCoordinatorRequest,
    HeartbeatRequest, IncrementalAlterConfigsRequest, JoinGroupRequest, LeaveGroupRequest,
    LeaveGroupResponse, MetadataRequest, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, SyncGroupRequest,
};
use std::collections::{HashMap, HashSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use uuid::Uuid;

pub(super) fn cases() -> Vec<Case> {
    [of_members(), of_assignments(), of_offsets()].into_iter().flatten().collect()
}

fn of_members() -> Vec<Case> {
    let joins = |change: fn(&mut JoinGroupRequest)| Hook::before(move |_, it| change(it));
    let no_timer = Hook::on(|call, _: JoinGroupRequest| call.client.peek(&mut [0]).ok().and(None));
    let no_assignment = Hook::after(|_, _: &SyncGroupRequest, it| it.assignment.clear());
    let keeps_unused_ids = joins(|request| {
        if request.member_id.is_empty() {
            request.session_timeout_ms = 300_000;
        }
    });
    let loads_as_stable = Hook::after(|call, _: &HeartbeatRequest, response| {
        if call.restarts() > 0 {
            response.error_code = 0;
        }
    });
    let knows_any_member = Hook::after(|_, _: &HeartbeatRequest, response| {
        if response.error_code == ErrorCode::UnknownMemberId.code() {
            response.error_code = 0;
        }
    });
    let first_assignor = joins(|it| it.protocols[0].name = "roundrobin".into());
    let own_subscription = Hook::after(|_, request: &JoinGroupRequest, response| {
        for member in &mut response.members {
            member.metadata = request.protocols.last().unwrap().metadata.clone();
        }
    });
    let ignores_leave = Hook::on(|_, _: LeaveGroupRequest| Some(LeaveGroupResponse::default()));
    // Version 0 has no rebalance timeout.
    let waits_for_nobody = Hook::on(|call, request: JoinGroupRequest| match call.version {
        0 => call.forward_as(1, &request.with_rebalance_timeout_ms(1)),
        _ => call.forward(&request),
    });
    let no_node = Hook::after(|_, _: &FindCoordinatorRequest, response| {
        response.coordinators[0].node_id.0 = -1;
    });
    vec![
        // The member that stays sees the other only if it is the leader, which a race decides.
        ("group-leave", ignores_leave, "for 30 s"),
        // Members are removed again and again, so what comes last depends on the timing.
        ("group-oldest-version", waits_for_nobody, ""),
        ("group-repeated-join", fails_repeated_joins(), "a closed connection"),
        ("group-join", no_timer, "no response to JoinGroup"),
        ("group-silent-member", joins(|it| it.session_timeout_ms = 300_000), "for 30 s"),
        ("group-busy-member", joins(|it| it.rebalance_timeout_ms = 300_000), "for 30 s"),
        ("group-unused-member-id", keeps_unused_ids, "no response to JoinGroup"),
        ("group-restart-downgrade", loads_as_stable, "heartbeats without an error"),
        ("group-join", no_node, "the node id -1"),
        ("group-join", no_assignment, "another assignment"),
        ("group-silent-member", joins(|it| it.session_timeout_ms = 2500), "its removal after"),
        ("group-silent-member", knows_any_member, "success for a heartbeat"),
        ("group-busy-member", joins(|it| it.rebalance_timeout_ms = 2000), "its removal after"),
        ("group-silent-member", renews_no_session(), "the removal of the live member"),
        ("group-join", first_assignor, "the assignor \"roundrobin\""),
        ("group-join", own_subscription, "another subscription"),
    ]
}

fn of_assignments() -> Vec<Case> {
    let unassigned = "no assignment with that partition";
    let heartbeats =
        |change: fn(&mut ConsumerGroupHeartbeatRequest)| Hook::before(move |_, it| change(it));
    let no_ids = Hook::after(|_, _: &MetadataRequest, response| {
        for topic in &mut response.topics {
            topic.topic_id = Uuid::nil();
        }
    });
    let null_topics = heartbeats(|it| _ = it.subscribed_topic_names.get_or_insert_default());
    let null_pattern = heartbeats(|it| _ = it.subscribed_topic_regex.get_or_insert_default());
    let null_partitions = heartbeats(|it| _ = it.topic_partitions.get_or_insert_default());
    let any_start = Hook::before(|_, request: &mut ConsumerGroupHeartbeatRequest| {
        let regex = request.subscribed_topic_regex.as_ref();
        request.subscribed_topic_regex = regex.map(|it| format!("{it}.*").into());
    });
    let stale_after_restart = Hook::after(|call, _: &ConsumerGroupHeartbeatRequest, response| {
        response.assignment.take_if(|it| call.restarts() > 0 && size(it) > 1);
    });
    let ignores_configs = Hook::after(|_, _: &IncrementalAlterConfigsRequest, response| {
        response.responses[0].error_code = 0;
    });
    let ignores_leave = Hook::on(|call, request: ConsumerGroupHeartbeatRequest| {
        let left = ConsumerGroupHeartbeatResponse::default().with_member_epoch(-1);
        if request.member_epoch == -1 { Some(left) } else { call.forward(&request) }
    });
    let no_lookup_by_id =
        with_versions(|key, _, newest| Some(if key == ApiKey::Metadata { 11 } else { newest }));
    vec![
        ("group-topic-ids", no_lookup_by_id, "Metadata only up to version 11"),
        ("group-consumer-leave", ignores_leave, unassigned),
        ("group-new-topic", assigns_at_most(0), unassigned),
        ("group-new-partition", assigns_at_most(1), unassigned),
        ("group-pattern-new-topic", assigns_at_most(1), unassigned),
        ("group-restart-pattern", stale_after_restart, unassigned),
        ("group-config", ignores_configs, "the former interval"),
        ("group-pattern-whole-name", any_start, "both topics"),
        ("group-topic-ids", no_ids, "no topic id"),
        ("group-unchanged-fields", null_topics, "an assignment without"),
        ("group-unchanged-pattern", null_pattern, "an assignment without"),
        ("group-unchanged-fields", null_partitions, "two members"),
    ]
}

fn of_offsets() -> Vec<Case> {
    let new_ids = Hook::after(|call, _: &MetadataRequest, response| {
        for topic in response.topics.iter_mut().filter(|_| call.restarts() > 0) {
            topic.topic_id = Uuid::from_u128(7);
        }
    });
    let unknown_group = Hook::after(|_, _: &OffsetFetchRequest, response| {
        let group = &mut response.groups[0];
        if group.topics[0].partitions[0].committed_offset == -1 {
            group.error_code = ErrorCode::GroupIdNotFound.code();
        }
    });
    let no_indexes = Hook::after(|_, _: &OffsetCommitRequest, response| {
        for partition in response.topics.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.partition_index = 0;
        }
    });
    let one_offset = Hook::before(|_, request: &mut OffsetCommitRequest| {
        let offset = request.topics[0].partitions[0].committed_offset;
        for partition in request.topics.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.committed_offset = offset;
        }
    });
    let zero_for_none = offsets(|it| it.committed_offset = it.committed_offset.max(0));
    let while_writes_fail = |call: &Call<'_>| call.writes_fail();
    let never_loaded = commits_get(|_| true, ErrorCode::CoordinatorLoadInProgress);
    let fatal_error = commits_get(while_writes_fail, ErrorCode::UnknownServerError);
    let no_error = commits_get(while_writes_fail, ErrorCode::None);
    vec![
        ("group-commit", never_loaded, "COORDINATOR_LOAD_IN_PROGRESS (14)"),
        ("group-recreated-topic", offset_from_restart(0, 1), "the old topic's offset"),
        ("group-offset-missing", unknown_group, "GROUP_ID_NOT_FOUND (69)"),
        ("group-offset-missing", zero_for_none, "the offset 0"),
        ("group-offset-fields", no_indexes, "for partition 1 without"),
        ("group-offset-fields", one_offset, "(20, 0, \"at 21\")"),
        ("group-offset-fields", offsets(|it| it.metadata = None), "(20, 0, \"\")"),
        ("group-offset-fields", offsets(|it| it.committed_leader_epoch = -1), "(20, -1, "),
        ("group-stale-generation", takes_any_commit(), "success for the stale member"),
        ("group-stale-epoch", takes_any_commit(), "success for the stale member"),
        ("group-restart-offset", offset_from_restart(1, -1), "no offset"),
        ("group-restart-topic-id", new_ids, "another id"),
        ("group-write-error", fatal_error, "UNKNOWN_SERVER_ERROR (-1)"),
        ("group-write-lost", no_error, "the offset 1"),
        ("group-deleted", offset_from_restart(1, 1), "the offset 1"),
    ]
}

/// The join of a member that waits already closes its connection.
fn fails_repeated_joins() -> Hook {
    let waiting = Mutex::new(HashSet::new());
    Hook::on(move |call, request: JoinGroupRequest| {
        let id = &request.member_id;
        if !id.is_empty() && !waiting.lock().unwrap().insert(id.clone()) {
            return None;
        }
        let response = call.forward(&request);
        waiting.lock().unwrap().remove(id);
        response
    })
}

/// A member is removed a little after its first session, whatever heartbeats it has sent.
fn renews_no_session() -> Hook {
    let starts = Mutex::new(HashMap::new());
    Hook::on(move |call, request: HeartbeatRequest| {
        let member = request.member_id.clone();
        let start = *starts.lock().unwrap().entry(member).or_insert_with(Instant::now);
        if start.elapsed() > Duration::from_secs(8) {
            let leave = LeaveGroupRequest::default().with_group_id(request.group_id.clone());
            call.forward_as(0, &leave.with_member_id(request.member_id.clone()))?;
        }
        call.forward(&request)
    })
}

fn offsets(change: fn(&mut OffsetFetchResponsePartitions)) -> Hook {
    Hook::after(move |_, _: &OffsetFetchRequest, response| {
        response.groups[0].topics.iter_mut().flat_map(|it| &mut it.partitions).for_each(change);
    })
}

/// While the condition holds, commits get this code, and are not stored.
fn commits_get(condition: fn(&Call<'_>) -> bool, error: ErrorCode) -> Hook {
    Hook::on(move |call, request: OffsetCommitRequest| {
        if !condition(call) {
            return call.forward(&request);
        }
        let partition = OffsetCommitResponsePartition::default().with_error_code(error.code());
        let topic = OffsetCommitResponseTopic::default().with_partitions(vec![partition]);
        Some(OffsetCommitResponse::default().with_topics(vec![topic]))
    })
}

fn takes_any_commit() -> Hook {
    Hook::after(|_, _: &OffsetCommitRequest, it| it.topics[0].partitions[0].error_code = 0)
}

/// The group has this offset after that many restarts, whatever was committed or deleted.
fn offset_from_restart(restarts: usize, offset: i64) -> Hook {
    Hook::after(move |call, _: &OffsetFetchRequest, response| {
        if call.restarts() >= restarts {
            response.groups[0].topics[0].partitions[0].committed_offset = offset;
        }
    })
}

/// The coordinator misses each change of the metadata that gives a member further partitions.
fn assigns_at_most(count: usize) -> Hook {
    Hook::after(move |_, _: &ConsumerGroupHeartbeatRequest, response| {
        response.assignment.take_if(|it| size(it) > count);
    })
}

fn size(assignment: &Assignment) -> usize {
    assignment.topic_partitions.iter().flat_map(|it| &it.partitions).count()
}

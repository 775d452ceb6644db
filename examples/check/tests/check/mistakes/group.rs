//! Mistakes with the guide to `group`.

use super::Case;
use crate::proxy::{Call, Hook};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::consumer_group_heartbeat_response::Assignment;
use kafka_coordination::wire::kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, IncrementalAlterConfigsRequest,
    JoinGroupRequest, MetadataRequest, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, SyncGroupRequest,
};
use uuid::Uuid;

pub(super) fn cases() -> Vec<Case> {
    let unassigned = "no assignment with that partition";
    let no_timer = Hook::on(|call, _: JoinGroupRequest| call.client.peek(&mut [0]).ok().and(None));
    let no_assignment = Hook::after(|_, _: &SyncGroupRequest, it| it.assignment.clear());
    let no_expiry = Hook::before(|_, it: &mut JoinGroupRequest| it.session_timeout_ms = 300_000);
    let loads_as_stable = Hook::after(|call, _: &HeartbeatRequest, response| {
        if call.restarts() > 0 {
            response.error_code = 0;
        }
    });
    let new_ids = Hook::after(|call, _: &MetadataRequest, response| {
        for topic in response.topics.iter_mut().filter(|_| call.restarts() > 0) {
            topic.topic_id = Uuid::from_u128(7);
        }
    });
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
    let while_writes_fail = |call: &Call<'_>| call.writes_fail();
    let never_loaded = commits_get(|_| true, ErrorCode::CoordinatorLoadInProgress);
    let fatal_error = commits_get(while_writes_fail, ErrorCode::UnknownServerError);
    let no_error = commits_get(while_writes_fail, ErrorCode::None);
    vec![
        ("group-join", no_timer, "no response to JoinGroup"),
        ("group-join", no_assignment, "another assignment"),
        ("group-silent-member", no_expiry, "for 30 s"),
        ("group-restart-downgrade", loads_as_stable, "heartbeats without an error"),
        ("group-commit", never_loaded, "COORDINATOR_LOAD_IN_PROGRESS (14)"),
        ("group-stale-generation", takes_any_commit(), "success for the stale member"),
        ("group-stale-epoch", takes_any_commit(), "success for the stale member"),
        ("group-restart-offset", offset_from_restart(1, -1), "no offset"),
        ("group-restart-topic-id", new_ids, "another id"),
        ("group-write-error", fatal_error, "UNKNOWN_SERVER_ERROR (-1)"),
        ("group-write-lost", no_error, "the offset 1"),
        ("group-deleted", offset_from_restart(1, 1), "the offset 1"),
        ("group-recreated-topic", offset_from_restart(0, 1), "the old topic's offset"),
        ("group-new-topic", assigns_at_most(0), unassigned),
        ("group-new-partition", assigns_at_most(1), unassigned),
        ("group-pattern-whole-name", any_start, "both topics"),
        ("group-pattern-new-topic", assigns_at_most(1), unassigned),
        ("group-restart-pattern", stale_after_restart, unassigned),
        ("group-config", ignores_configs, "the former interval"),
    ]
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

//! Helpers that send a request to any group, and return only the error code of the response.

use super::host::{Host, REQUEST, SESSION_TIMEOUT_MS, join_heartbeat};
use bytes::Bytes;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, OffsetsAnswer, Producer,
};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupProtocol, GroupResponse, JoinGroup, ResolvedExpressions,
    TopicExpression,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicId};

/// Returns the error code of the only response, or `NONE` if the request is still pending.
pub(super) fn error_code(responses: &[GroupResponse]) -> ErrorCode {
    match responses {
        [GroupResponse::JoinGroup(joined)] => {
            joined.result.err().map_or(ErrorCode::None, |it| it.code())
        }
        [GroupResponse::SyncGroup(Err(error))] => error.code(),
        [GroupResponse::ConsumerGroupHeartbeat(Err(error))] => error.code(),
        [GroupResponse::Offsets(OffsetsAnswer::Commit(Err(error)))] => error.code(),
        []
        | [
            GroupResponse::SyncGroup(Ok(_))
            | GroupResponse::ConsumerGroupHeartbeat(Ok(_))
            | GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(_))),
        ] => ErrorCode::None,
        _ => panic!("{responses:?}"),
    }
}

/// An offset of a topic whose id is not known.
pub(super) const fn offset(topic: &str, partition: i32) -> OffsetToCommit<'_> {
    let topic_id = TopicId::ZERO;
    OffsetToCommit { topic, topic_id, partition, offset: 1, leader_epoch: None, metadata: "" }
}

impl Host {
    /// Commits offsets without a member id, in a transaction if `producer_id` is set.
    pub(super) fn commit_offsets(
        &mut self,
        group_id: &str,
        producer_id: Option<i64>,
        offsets: &[OffsetToCommit<'_>],
    ) -> ErrorCode {
        let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
        let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
        error_code(&self.call(|it, env| match producer_id {
            None => it.commit_offsets(REQUEST, &commit, env),
            Some(id) => it.stage_offsets(REQUEST, Producer { id, epoch: 0 }, &commit, env),
        }))
    }

    /// Sends a `JoinGroup` without a member id. Without an instance id, the response is
    /// `MEMBER_ID_REQUIRED`.
    pub(super) fn join_classic(
        &mut self,
        group_id: &str,
        instance_id: Option<&str>,
        metadata: &Bytes,
    ) -> ErrorCode {
        let join = JoinGroup {
            version: 9,
            group_id,
            member_id: "",
            instance_id,
            client_id: "c",
            client_host: "h",
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: 60_000,
            protocol_type: "connect",
            protocols: &[GroupProtocol { name: "p", metadata }],
        };
        let code = error_code(&self.call(|it, env| it.join(REQUEST, &join, env)));
        // `FENCED_INSTANCE_ID` is the response to the static member's previous request. The new
        // request is still pending.
        if code == ErrorCode::FencedInstanceId { ErrorCode::None } else { code }
    }

    pub(super) fn join_consumer(&mut self, group_id: &str, id: &str, topics: &[&str]) -> ErrorCode {
        error_code(
            &self.consumer_heartbeat(&ConsumerHeartbeat { group_id, ..join_heartbeat(id, topics) }),
        )
    }

    /// A consumer joins or rejoins with a regular expression.
    pub(super) fn join_with_regex(&mut self, group_id: &str, id: &str, pattern: &str) -> ErrorCode {
        let regex = Some(TopicExpression { text: pattern, compiles: true });
        error_code(&self.consumer_heartbeat(&ConsumerHeartbeat {
            group_id,
            expression: regex,
            ..join_heartbeat(id, &[])
        }))
    }

    pub(super) fn resolve_regexes(&mut self, group_id: &str, topics: &[(&str, &[&str])]) {
        let started = Timestamp::from_millis(0);
        let resolved = ResolvedExpressions { image_offset: 1, started, topics };
        self.call(|it, env| it.resolved(group_id, Some(&resolved), env));
    }
}

/// Returns `count` distinct names that start with `prefix`.
pub(super) fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|index| format!("{prefix}-{index}")).collect()
}

pub(super) fn as_strs(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

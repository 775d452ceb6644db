//! `ConsumerGroupHeartbeat` and `ConsumerGroupDescribe`: consumer groups (KIP-848).

use alloc::string::ToString as _;
use alloc::vec::Vec;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member, TopicPartitions as DescribedTopic,
};
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;

use super::admin::not_found_message;
use super::classic::GroupClient;
use super::str_bytes;
use crate::error_code::ErrorCode;
use crate::group::{
    ConsumerGroupDescription, ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer,
    ConsumerMemberDescription, OwnedPartition, TopicExpression,
};
use crate::metadata::MetadataImage;
use crate::topic::{TopicId, TopicIdPartition};

/// The `member_type` values of `ConsumerGroupDescribe`.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// Calls `call` with the coordinator's view of a `ConsumerGroupHeartbeat` request of this version.
///
/// `compiles` returns whether a regex is a valid [`Pattern`](crate::wire::pattern::Pattern). It is not
/// called for the empty regex, which clears the regex subscription. A host that does not [resolve
/// regexes to topics](crate::group::GroupOutput::ResolveRegexes) must return `false`. Otherwise the
/// member joins, but is never assigned the matching topics.
pub fn with_consumer_heartbeat<T>(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    client: GroupClient<'_>,
    compiles: impl FnOnce(&str) -> bool,
    call: impl FnOnce(&ConsumerHeartbeat<'_>) -> T,
) -> T {
    let topics = request.subscribed_topic_names.as_ref();
    let topics: Option<Vec<&str>> =
        topics.map(|names| names.iter().map(|name| name.as_str()).collect());
    let owned: Option<Vec<(TopicId, &[i32])>> = request.topic_partitions.as_ref().map(|topics| {
        topics.iter().map(|it| (it.topic_id.into(), it.partitions.as_slice())).collect()
    });
    let regex = request.subscribed_topic_regex.as_deref();
    call(&ConsumerHeartbeat {
        group_id: &request.group_id,
        member_id: &request.member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_deref(),
        rack_id: request.rack_id.as_deref(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topics: topics.as_deref(),
        expression: regex
            .map(|text| TopicExpression { text, compiles: text.is_empty() || compiles(text) }),
        assignor: request.server_assignor.as_deref(),
        owned: owned.as_deref(),
        client_id: client.id,
        client_host: client.host,
        version,
    })
}

/// The response to a `ConsumerGroupHeartbeat` request that has this member id. O(partitions).
pub fn consumer_heartbeat_response(
    member_id: &str,
    result: Result<ConsumerHeartbeatAnswer, ConsumerGroupError>,
) -> ConsumerGroupHeartbeatResponse {
    let response = ConsumerGroupHeartbeatResponse::default();
    let heartbeat = match result {
        Ok(heartbeat) => heartbeat,
        Err(error) => {
            return response
                .with_error_code(error.code().code())
                .with_error_message(error_message(error));
        }
    };
    let assignment = heartbeat.assignment.map(|partitions| {
        let is_same_topic = |one: &OwnedPartition, next: &OwnedPartition| {
            one.partition.topic_id == next.partition.topic_id
        };
        let topics = partitions.chunk_by(is_same_topic).map(|topic| {
            let id = topic.first().map(|it| it.partition.topic_id).unwrap_or_default();
            TopicPartitions::default()
                .with_topic_id(id.into())
                .with_partitions(topic.iter().map(|it| it.partition.partition).collect())
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    response
        .with_member_id(Some(str_bytes(heartbeat.new_member_id.as_deref().unwrap_or(member_id))))
        .with_member_epoch(heartbeat.member_epoch)
        .with_heartbeat_interval_ms(heartbeat.heartbeat_interval_ms)
        .with_assignment(assignment)
}

/// The error message. As in Kafka, it is null if the coordinator is unavailable or has an internal
/// error.
fn error_message(error: ConsumerGroupError) -> Option<StrBytes> {
    match error {
        ConsumerGroupError::Failed | ConsumerGroupError::Unavailable { .. } => None,
        error => Some(StrBytes::from_string(error.to_string())),
    }
}

/// One group's entry in a `ConsumerGroupDescribe` response, from the result of
/// [`describe_consumer_group`](crate::group::GroupCoordinator::describe_consumer_group) for the
/// same `image`. O(members and partitions).
///
/// If the request sets `include_authorized_operations` and there is no error, the host sets
/// `authorized_operations`, as for [`described_group`](super::described_group).
pub fn described_consumer_group(
    group_id: &str,
    result: Result<ConsumerGroupDescription, ConsumerGroupError>,
    image: &dyn MetadataImage,
) -> DescribedGroup {
    let described = DescribedGroup::default().with_group_id(str_bytes(group_id).into());
    let group = match result {
        Ok(group) => group,
        Err(error @ (ConsumerGroupError::NoGroup | ConsumerGroupError::NotConsumer)) => {
            if group_id.is_empty() {
                return described.with_error_code(ErrorCode::InvalidGroupId.code());
            }
            let exists = error == ConsumerGroupError::NotConsumer;
            return described
                .with_error_code(error.code().code())
                .with_error_message(Some(not_found_message(group_id, exists, "consumer")));
        }
        Err(error) => {
            return described
                .with_error_code(error.code().code())
                .with_error_message(error_message(error));
        }
    };
    described
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(str_bytes(&group.assignor))
        .with_members(group.members.iter().map(|it| described_member(it, image)).collect())
}

fn described_member(member: &ConsumerMemberDescription, image: &dyn MetadataImage) -> Member {
    let member_type = if member.is_classic { CLASSIC_MEMBER } else { CONSUMER_MEMBER };
    Member::default()
        .with_member_id(str_bytes(&member.member_id))
        .with_instance_id(member.instance_id.as_deref().map(str_bytes))
        .with_rack_id(member.rack_id.as_deref().map(str_bytes))
        .with_member_epoch(member.epoch)
        .with_client_id(str_bytes(&member.client_id))
        .with_client_host(str_bytes(&member.client_host))
        .with_subscribed_topic_names(member.topics.iter().map(|it| str_bytes(it).into()).collect())
        .with_subscribed_topic_regex(Some(str_bytes(&member.expression)))
        .with_assignment(described_assignment(&member.assignment, image))
        .with_target_assignment(described_assignment(&member.target, image))
        .with_member_type(member_type)
}

fn described_assignment(
    partitions: &[TopicIdPartition],
    image: &dyn MetadataImage,
) -> DescribedAssignment {
    let topics = partitions.chunk_by(|one, next| one.topic_id == next.topic_id);
    let topics = topics.filter_map(|partitions| {
        let topic = image.topic_by_id(partitions.first()?.topic_id)?;
        let described = DescribedTopic::default()
            .with_topic_id(topic.id().into())
            .with_topic_name(str_bytes(topic.name()).into())
            .with_partitions(partitions.iter().map(|it| it.partition).collect());
        Some(described)
    });
    DescribedAssignment::default().with_topic_partitions(topics.collect())
}

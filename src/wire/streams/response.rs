//! The responses of streams groups, encoded from what the coordinator returns.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::BytesMut;

use super::StreamsApi;
use crate::codec::{Flexible, MAX_STRING_LEN, put_compact_count, put_compact_string, put_uvarint};
use crate::error_code::ErrorCode;
use crate::group::streams::{
    EndpointPartitions, StreamsGroupDescription, StreamsGroupError, StreamsHeartbeatResponse,
    StreamsMemberDescription, Task, TaskRole,
};
use crate::group_record::StreamsTopology;
use crate::wire::{Preamble, WireError};

/// The body of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamsResponse {
    /// The response to `StreamsGroupHeartbeat`.
    Heartbeat {
        /// The member id of the request.
        member_id: String,
        /// The coordinator's response.
        result: Result<StreamsHeartbeatResponse, StreamsGroupError>,
    },
    /// The response to `StreamsGroupDescribe`.
    Describe(Vec<DescribedGroup>),
    /// The response to `StreamsGroupTopologyDescriptionUpdate`.
    TopologyDescriptionUpdate {
        /// The error code.
        code: ErrorCode,
        /// The error message.
        message: Option<String>,
    },
}

impl StreamsResponse {
    /// The response to a successful heartbeat, for
    /// [`InternalTopics::to_create`](crate::broker::InternalTopics::to_create).
    pub const fn heartbeat_mut(&mut self) -> Option<&mut StreamsHeartbeatResponse> {
        match self {
            Self::Heartbeat { result: Ok(response), .. } => Some(response),
            _ => None,
        }
    }
}

/// One group of a `StreamsGroupDescribe` response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedGroup {
    /// The group's id.
    pub group_id: String,
    /// The group's description, or the error.
    pub result: Result<Box<StreamsGroupDescription>, StreamsGroupError>,
    /// The client's authorized operations on the group (KIP-430), if requested.
    pub authorized_operations: Option<i32>,
}

impl DescribedGroup {
    /// Creates a group's entry, without the `authorized_operations` field.
    pub const fn new(
        group_id: String,
        result: Result<Box<StreamsGroupDescription>, StreamsGroupError>,
    ) -> Self {
        Self { group_id, result, authorized_operations: None }
    }

    pub(in crate::wire) const fn failed(group_id: String, code: ErrorCode) -> Self {
        Self::new(group_id, Err(StreamsGroupError::Unavailable { code }))
    }
}

/// Appends a response's header and body to `out`, without the frame's length prefix. `request`
/// supplies the version and correlation id. The throttle time is 0. O(bytes).
///
/// # Errors
/// [`WireError::UnsupportedApi`] or [`WireError::UnsupportedVersion`] if `request` does not match
/// the body. Nothing is appended then.
pub fn encode_response(
    request: Preamble,
    body: &StreamsResponse,
    out: &mut BytesMut,
) -> Result<(), WireError> {
    const THROTTLE_TIME_MS: i32 = 0;
    let Preamble { api_key, api_version: version, correlation_id } = request;
    let mut writer = Writer { version, out: Vec::new() };
    writer.put(&correlation_id).end_struct().put(&THROTTLE_TIME_MS);
    let api = match body {
        StreamsResponse::Heartbeat { member_id, result } => {
            writer.heartbeat(member_id, result.as_ref());
            StreamsApi::Heartbeat
        }
        StreamsResponse::Describe(groups) => {
            writer.struct_array(groups, Writer::group);
            StreamsApi::Describe
        }
        StreamsResponse::TopologyDescriptionUpdate { code, message } => {
            writer.error(*code, message.as_deref());
            StreamsApi::TopologyDescriptionUpdate
        }
    };
    api.check(api_key, version)?;
    out.extend_from_slice(&writer.end_struct().out);
    Ok(())
}

/// The error message. As in Kafka, it is null for broker-side errors.
fn error_message(error: &StreamsGroupError) -> Option<String> {
    match error.code() {
        ErrorCode::UnknownServerError | ErrorCode::UnsupportedVersion => None,
        _ if matches!(error, StreamsGroupError::Unavailable { .. }) => None,
        _ => Some(error.to_string()),
    }
}

struct Writer {
    version: i16,
    out: Vec<u8>,
}

impl Writer {
    fn put(&mut self, field: &impl Flexible) -> &mut Self {
        field.put(&mut self.out);
        self
    }

    /// Ends a struct with an empty tagged fields section.
    fn end_struct(&mut self) -> &mut Self {
        put_uvarint(0, &mut self.out);
        self
    }

    /// Writes a null string or array.
    fn null(&mut self) -> &mut Self {
        put_compact_count(None, &mut self.out);
        self
    }

    /// Writes a compact string.
    ///
    /// Deviation: an error message that quotes the request is truncated to `MAX_STRING_LEN`, the
    /// longest string that clients accept. Kafka fails to encode such a response.
    fn string(&mut self, string: &str) -> &mut Self {
        let truncated =
            (0..=string.len().min(MAX_STRING_LEN)).rev().find_map(|end| string.get(..end));
        put_compact_string(truncated, &mut self.out);
        self
    }

    fn error(&mut self, code: ErrorCode, message: Option<&str>) -> &mut Self {
        self.put(&code.code());
        match message {
            Some(message) => self.string(message),
            None => self.null(),
        }
    }

    /// Writes an array of structs. `fields` writes the fields of one element.
    fn struct_array<T>(&mut self, list: &[T], fields: impl Fn(&mut Self, &T)) -> &mut Self {
        put_compact_count(Some(list.len()), &mut self.out);
        for element in list {
            fields(self, element);
            self.end_struct();
        }
        self
    }

    fn tasks(&mut self, tasks: &[Task]) {
        let subtopologies: Vec<_> = Task::by_subtopology(tasks).collect();
        self.struct_array(&subtopologies, |writer, (id, tasks)| {
            let partitions: Vec<i32> = tasks.iter().map(|task| task.partition).collect();
            writer.string(id).put(&partitions);
        });
    }

    fn heartbeat(
        &mut self,
        member_id: &str,
        result: Result<&StreamsHeartbeatResponse, &StreamsGroupError>,
    ) {
        let default_response =
            StreamsHeartbeatResponse { acceptable_recovery_lag: -1, ..<_>::default() };
        match result {
            Ok(_) => self.error(ErrorCode::None, None).string(member_id),
            Err(error) => self.error(error.code(), error_message(error).as_deref()).string(""),
        };
        let response = result.unwrap_or(&default_response);
        self.put(&response.member_epoch).put(&response.heartbeat_interval_ms);
        if self.version == 0 {
            // The 32-bit acceptable recovery lag of version 0, which Kafka leaves at 0.
            self.put(&0_i32).put(&response.task_offset_interval_ms);
        } else {
            self.put(&response.task_offset_interval_ms).put(&response.acceptable_recovery_lag);
        }
        self.struct_array(&response.status, |writer, status| {
            writer.put(&status.code.number()).string(&status.detail);
        });
        for role in TaskRole::ALL {
            match &response.tasks {
                Some(tasks) => self.tasks(tasks.of(role)),
                None => _ = self.null(),
            }
        }
        if self.version >= 1 {
            self.put(&response.is_description_required);
        }
        self.put(&response.endpoint_epoch);
        match &response.endpoints {
            Some(endpoints) => self.struct_array(endpoints, Self::endpoint),
            None => self.null(),
        };
    }

    fn endpoint(&mut self, endpoint: &EndpointPartitions) {
        self.put(&endpoint.endpoint);
        for topics in [&endpoint.active, &endpoint.standby] {
            self.struct_array(topics, |writer, (topic, partitions)| {
                writer.string(topic.as_str()).put(partitions);
            });
        }
    }

    fn group(&mut self, described: &DescribedGroup) {
        const UNAUTHORIZED_TOPICS: &str =
            "The described group uses topics that the client is not authorized to describe.";
        let DescribedGroup { group_id, result, authorized_operations } = described;
        match result {
            Ok(group) => {
                self.error(ErrorCode::None, None).string(group_id).string(group.state.name());
                self.put(&group.epoch).put(&group.assignment_epoch).topology(&group.topology);
                self.struct_array(&group.members, Self::member);
            }
            Err(error) => {
                let message = match error.code() {
                    _ if matches!(error, StreamsGroupError::NotStreamsGroup { .. }) => {
                        error_message(error)
                    }
                    ErrorCode::GroupIdNotFound => Some(format!("Group {group_id} not found.")),
                    ErrorCode::TopicAuthorizationFailed => Some(UNAUTHORIZED_TOPICS.into()),
                    _ => error_message(error),
                };
                self.error(error.code(), message.as_deref()).string(group_id).string("");
                self.put(&0_i32).put(&0_i32).put(&NULL_STRUCT);
                self.struct_array(&[], Self::member);
            }
        }
        self.put(&authorized_operations.unwrap_or(i32::MIN));
        if self.version >= 1 {
            match result {
                Ok(group) => {
                    self.put(&group.topology_description).put(&group.topology_description_status);
                    self.string(&group.assignor)
                }
                Err(_) => self.put(&NULL_STRUCT).put(&0_i8).null(),
            };
        }
    }

    fn topology(&mut self, topology: &StreamsTopology) {
        self.put(&PRESENT_STRUCT).put(&topology.epoch);
        self.struct_array(&topology.subtopologies, |writer, subtopology| {
            writer.put(&subtopology.id).put(&subtopology.source_topics);
            writer.put(&subtopology.repartition_sink_topics);
            writer.put(&subtopology.state_changelog_topics);
            writer.put(&subtopology.repartition_source_topics);
        });
        self.end_struct();
    }

    fn member(&mut self, member: &StreamsMemberDescription) {
        const IS_CLASSIC: bool = false;
        self.string(&member.member_id).put(&member.epoch);
        self.put(&member.instance_id).put(&member.rack_id);
        self.string(&member.client_id).string(&member.client_host).put(&member.topology_epoch);
        self.put(&member.process_id).put(&member.user_endpoint).put(&member.client_tags);
        for offsets in [&member.task_offsets, &member.task_end_offsets] {
            self.struct_array(offsets, |writer, (task, offset)| {
                writer.string(&task.subtopology).put(&task.partition).put(offset);
            });
        }
        for tasks in [&member.assignment, &member.target] {
            for role in TaskRole::ALL {
                self.tasks(tasks.of(role));
            }
            self.end_struct();
        }
        self.put(&IS_CLASSIC);
    }
}

/// The prefix byte of a nullable struct.
const NULL_STRUCT: i8 = -1;
const PRESENT_STRUCT: i8 = 1;

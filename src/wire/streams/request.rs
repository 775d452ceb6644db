//! The requests of streams groups.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Decodable as _, Encodable as _};

use super::{DescribedGroup, StreamsApi, StreamsResponse};
use crate::codec::{Flexible, Malformed, Reader, flexible_struct, put_uvarint};
use crate::error_code::ErrorCode;
use crate::group::streams::{StreamsGroupError, StreamsHeartbeat, TaskOffset, TopologyDescription};
use crate::group_record::{Endpoint, StreamsTopology};
use crate::wire::encode::malformed;
use crate::wire::group::GroupClient;
use crate::wire::{Preamble, WireError, validation};

/// The version of the request header of every flexible message.
const HEADER_VERSION: i16 = 2;

/// The body of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamsRequest {
    /// `StreamsGroupHeartbeat`.
    Heartbeat(Box<HeartbeatRequest>),
    /// `StreamsGroupDescribe`.
    Describe(DescribeRequest),
    /// `StreamsGroupTopologyDescriptionUpdate`.
    TopologyDescriptionUpdate(DescriptionUpdateRequest),
}

/// `StreamsGroupHeartbeat`. [`StreamsHeartbeat`] explains the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "owned copies of the fields of `StreamsHeartbeat`")]
#[doc(alias = "StreamsGroupHeartbeatRequest")]
pub struct HeartbeatRequest {
    pub group_id: String,
    pub member_id: String,
    pub member_epoch: i32,
    pub endpoint_epoch: i32,
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub rebalance_timeout_ms: i32,
    pub topology: Option<StreamsTopology>,
    pub active_tasks: Option<Vec<(String, Vec<i32>)>>,
    pub standby_tasks: Option<Vec<(String, Vec<i32>)>>,
    pub warmup_tasks: Option<Vec<(String, Vec<i32>)>>,
    pub process_id: Option<String>,
    pub user_endpoint: Option<Endpoint>,
    pub client_tags: Option<Vec<(String, String)>>,
    pub task_offsets: Option<Vec<(String, i32, i64)>>,
    pub task_end_offsets: Option<Vec<(String, i32, i64)>>,
    pub shutdown_application: bool,
}

/// `StreamsGroupDescribe`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "StreamsGroupDescribeRequest")]
pub struct DescribeRequest {
    /// The group ids.
    pub group_ids: Vec<String>,
    /// Whether the response includes the client's authorized operations for each group.
    pub include_authorized_operations: bool,
    /// Whether the response has the description of each topology. From version 1.
    pub include_topology_description: bool,
}

/// `StreamsGroupTopologyDescriptionUpdate`: a member pushes the description of its topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "StreamsGroupTopologyDescriptionUpdateRequest")]
pub struct DescriptionUpdateRequest {
    /// The group id.
    pub group_id: String,
    /// The member id.
    pub member_id: String,
    /// The epoch of the topology that is described.
    pub topology_epoch: i32,
    /// The topology description.
    pub description: TopologyDescription,
}

flexible_struct!(HeartbeatRequest:
    group_id, member_id, member_epoch, endpoint_epoch, instance_id, rack_id, rebalance_timeout_ms,
    topology, active_tasks, standby_tasks, warmup_tasks, process_id, user_endpoint, client_tags,
    task_offsets, task_end_offsets, shutdown_application
);
flexible_struct!(DescriptionUpdateRequest: group_id, member_id, topology_epoch, description);

impl DescribeRequest {
    fn put(&self, version: i16, out: &mut Vec<u8>) {
        self.group_ids.put(out);
        self.include_authorized_operations.put(out);
        if version >= 1 {
            self.include_topology_description.put(out);
        }
        put_uvarint(0, out);
    }

    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, Malformed> {
        let request = Self {
            group_ids: Flexible::read(reader)?,
            include_authorized_operations: bool::read(reader)?,
            include_topology_description: version >= 1 && bool::read(reader)?,
        };
        reader.skip_tagged_fields()?;
        Ok(request)
    }
}

impl HeartbeatRequest {
    /// Converts a request of this version for the coordinator, and passes the borrowed result to
    /// `call`.
    pub fn with_heartbeat<T>(
        &self,
        version: i16,
        client: GroupClient<'_>,
        call: impl FnOnce(&StreamsHeartbeat<'_>) -> T,
    ) -> T {
        let [active, standby, warmup] =
            [&self.active_tasks, &self.standby_tasks, &self.warmup_tasks]
                .map(|tasks| map_list(tasks.as_deref(), |(id, partitions)| (&**id, &**partitions)));
        let [offsets, end_offsets] = [&self.task_offsets, &self.task_end_offsets].map(|offsets| {
            map_list(offsets.as_deref(), |(subtopology, partition, offset)| TaskOffset {
                subtopology,
                partition: *partition,
                offset: *offset,
            })
        });
        let tags = map_list(self.client_tags.as_deref(), |(key, value)| (&**key, &**value));
        call(&StreamsHeartbeat {
            group_id: &self.group_id,
            member_id: &self.member_id,
            member_epoch: self.member_epoch,
            endpoint_epoch: self.endpoint_epoch,
            instance_id: self.instance_id.as_deref(),
            rack_id: self.rack_id.as_deref(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            topology: self.topology.as_ref(),
            active_tasks: active.as_deref(),
            standby_tasks: standby.as_deref(),
            warmup_tasks: warmup.as_deref(),
            process_id: self.process_id.as_deref(),
            user_endpoint: self.user_endpoint.as_ref().map(|it| (&*it.host, it.port)),
            client_tags: tags.as_deref(),
            task_offsets: offsets.as_deref(),
            task_end_offsets: end_offsets.as_deref(),
            shutdown_application: self.shutdown_application,
            client_id: client.id,
            client_host: client.host,
            version,
        })
    }
}

fn map_list<'a, T, V>(list: Option<&'a [T]>, convert: impl Fn(&'a T) -> V) -> Option<Vec<V>> {
    list.map(|list| list.iter().map(convert).collect())
}

impl StreamsRequest {
    /// The request's API.
    pub const fn api(&self) -> StreamsApi {
        match self {
            Self::Heartbeat(_) => StreamsApi::Heartbeat,
            Self::Describe(_) => StreamsApi::Describe,
            Self::TopologyDescriptionUpdate(_) => StreamsApi::TopologyDescriptionUpdate,
        }
    }

    /// The response that fails the whole request with `code`. Kafka: `getErrorResponse`.
    pub fn error_response(&self, code: ErrorCode) -> StreamsResponse {
        match self {
            Self::Heartbeat(_) => StreamsResponse::Heartbeat {
                member_id: String::new(),
                result: Err(StreamsGroupError::Unavailable { code }),
            },
            Self::Describe(request) => {
                let groups = request.group_ids.iter().cloned();
                StreamsResponse::Describe(
                    groups.map(|id| DescribedGroup::failed(id, code)).collect(),
                )
            }
            Self::TopologyDescriptionUpdate(_) => {
                StreamsResponse::TopologyDescriptionUpdate { code, message: None }
            }
        }
    }
}

/// Decodes a request of a [`StreamsApi`], starting at its header. It has the same validation rules
/// and memory bound as [`wire::decode_request`](crate::wire::decode_request). Unknown tagged fields
/// of the body are dropped. O(bytes).
///
/// # Errors
/// Same as [`wire::decode_request`](crate::wire::decode_request).
#[allow(clippy::needless_pass_by_value, reason = "the decoded header shares the buffer")]
pub fn decode_request(request: Bytes) -> Result<(RequestHeader, StreamsRequest), WireError> {
    let Preamble { api_key, api_version: version, .. } = Preamble::read(&request)?;
    let api = StreamsApi::from_key(api_key).ok_or(WireError::UnsupportedApi { api_key })?;
    let read = |reader: &mut Reader<'_>| match api {
        StreamsApi::Heartbeat => {
            Flexible::read(reader).map(Box::new).map(StreamsRequest::Heartbeat)
        }
        StreamsApi::Describe => {
            DescribeRequest::read(reader, version).map(StreamsRequest::Describe)
        }
        StreamsApi::TopologyDescriptionUpdate => {
            Flexible::read(reader).map(StreamsRequest::TopologyDescriptionUpdate)
        }
    };
    validation::check_streams_request(&request, api_key, version)?.decode(
        &request,
        |bytes, _| RequestHeader::decode(bytes, HEADER_VERSION),
        |bytes, _| read(&mut Reader::new(bytes.chunk())).map_err(|error| format!("{error:?}")),
    )
}

/// Appends a request's header and body to `out`, at the version in the header.
///
/// # Errors
/// [`WireError::UnsupportedApi`] or [`WireError::UnsupportedVersion`] if the header does not match
/// the body, and [`WireError::Malformed`] if the header cannot be encoded.
pub fn encode_request(
    header: &RequestHeader,
    body: &StreamsRequest,
    out: &mut BytesMut,
) -> Result<(), WireError> {
    let (api_key, version) = (header.request_api_key, header.request_api_version);
    body.api().check(api_key, version)?;
    header.encode(out, HEADER_VERSION).map_err(malformed(api_key, version))?;
    let mut bytes = Vec::new();
    match body {
        StreamsRequest::Heartbeat(request) => request.put(&mut bytes),
        StreamsRequest::Describe(request) => request.put(version, &mut bytes),
        StreamsRequest::TopologyDescriptionUpdate(request) => request.put(&mut bytes),
    }
    out.extend_from_slice(&bytes);
    Ok(())
}

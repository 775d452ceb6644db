//! Forwarding requests to the controller (KIP-590), and creating internal topics.

use super::connection::{Call, ControllerConnection, decode};
use super::to_result;
use crate::codec::put_compact_string;
use crate::error_code::ErrorCode;
use crate::metadata::CoordinatorType;
use crate::wire::{Preamble, WireError, encode_request, str_bytes};
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use core::net::IpAddr;
use core::ops::RangeInclusive;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, EnvelopeRequest, RequestHeader,
};

/// The header of a `CreateTopics` request in an `Envelope`. Every controller supports its version.
const CREATE_TOPICS: Preamble =
    Preamble { api_key: ApiKey::CreateTopics as i16, api_version: 7, correlation_id: 0 };

/// The versions of an API that a broker forwards to the controller; `None` for other APIs.
///
/// Read the API key with [`Preamble`], which parses only the start of the
/// request header: a forwarded request need not be decoded.
pub const fn forwarded_versions(api_key: i16) -> Option<RangeInclusive<i16>> {
    Some(match api_key {
        // CreateTopics
        19 => 2..=7,
        // DeleteTopics
        20 => 1..=6,
        // CreateAcls, DeleteAcls, CreateDelegationToken
        30 | 31 | 38 => 1..=3,
        // AlterConfigs, ElectLeaders, DescribeQuorum, UpdateFeatures
        33 | 43 | 55 | 57 => 0..=2,
        // CreatePartitions
        37 => 0..=3,
        // RenewDelegationToken, ExpireDelegationToken
        39 | 40 => 1..=2,
        // IncrementalAlterConfigs, AlterPartitionReassignments, AlterClientQuotas, AddRaftVoter
        44 | 45 | 49 | 80 => 0..=1,
        // ListPartitionReassignments, AlterUserScramCredentials, UnregisterBroker, RemoveRaftVoter,
        // UnregisterController
        46 | 51 | 64 | 81 | 94 => 0..=0,
        _ => return None,
    })
}

/// The client on whose behalf a request is forwarded. Kafka: `KafkaPrincipal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of DefaultPrincipalData")]
#[doc(alias = "KafkaPrincipal")]
pub struct Principal<'a> {
    /// Usually `User`.
    pub principal_type: &'a str,
    /// The principal name.
    pub name: &'a str,
    /// Whether the client authenticated with a delegation token.
    pub is_token_authenticated: bool,
}

impl Principal<'_> {
    /// The principal of a connection without authentication.
    pub const ANONYMOUS: Self =
        Self { principal_type: "User", name: "ANONYMOUS", is_token_authenticated: false };

    /// Serializes the principal as Kafka's `DefaultKafkaPrincipalBuilder` does.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::from(0_i16.to_be_bytes());
        put_compact_string(Some(self.principal_type), &mut bytes);
        put_compact_string(Some(self.name), &mut bytes);
        bytes.extend([u8::from(self.is_token_authenticated), 0]);
        bytes.into()
    }
}

/// What the broker does with the controller's response to a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Forwarded {
    /// Send these bytes to the client, after a length prefix. They include the response header.
    Response(Bytes),
    /// The node is not the active controller. Find the active controller and retry.
    NotController,
    /// The controller cannot read the request. Close the client's connection.
    Close,
    /// The controller rejected the envelope with this error. The client gets
    /// `UNKNOWN_SERVER_ERROR`.
    Failed(ErrorCode),
}

#[allow(clippy::missing_errors_doc, reason = "the type documents the errors of all requests")]
impl ControllerConnection {
    /// Encodes an `Envelope` around a client's request (header and body) and its
    /// [encoded](Principal::encode) principal.
    pub fn forward(
        &mut self,
        request: Bytes,
        principal: Bytes,
        client: IpAddr,
    ) -> Result<Call<Forwarded>, WireError> {
        self.envelope(request, principal, client, decode_envelope)
    }

    /// Encodes a `CreateTopics` request on behalf of a client, for the topics that its `Metadata`
    /// request or its streams group needs. The controller authorizes the client's
    /// [encoded](Principal::encode) principal and address, and applies the client's quota. O(size
    /// of the request).
    ///
    /// The response is the error of the `Envelope`, such as `NOT_CONTROLLER`, or that of
    /// `CreateTopics`.
    pub fn forward_create_topics(
        &mut self,
        request: CreateTopicsRequest,
        client_id: Option<&str>,
        principal: Bytes,
        client: IpAddr,
    ) -> Result<Call<Result<CreateTopicsResponse, ErrorCode>>, WireError> {
        let header = RequestHeader::default()
            .with_request_api_key(CREATE_TOPICS.api_key)
            .with_request_api_version(CREATE_TOPICS.api_version)
            .with_correlation_id(CREATE_TOPICS.correlation_id)
            .with_client_id(client_id.map(str_bytes));
        let mut bytes = BytesMut::new();
        encode_request(&header, &request.into(), &mut bytes)?;
        self.envelope(bytes.freeze(), principal, client, |header_prefix, bytes| {
            Ok(match decode_envelope(header_prefix, bytes)? {
                Forwarded::Response(response) => {
                    Ok(decode::<CreateTopicsRequest>(CREATE_TOPICS, &response)?)
                }
                Forwarded::NotController => Err(ErrorCode::NotController),
                Forwarded::Close => Err(ErrorCode::UnsupportedVersion),
                Forwarded::Failed(error) => Err(error),
            })
        })
    }

    fn envelope<T>(
        &mut self,
        request: Bytes,
        principal: Bytes,
        client: IpAddr,
        decode: fn(Preamble, &Bytes) -> Result<T, WireError>,
    ) -> Result<Call<T>, WireError> {
        let address = match client {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        };
        let envelope = EnvelopeRequest::default()
            .with_request_data(request)
            .with_request_principal(Some(principal))
            .with_client_host_address(address);
        self.encode_call(self.version::<EnvelopeRequest>(0..=0)?, &envelope, decode)
    }
}

fn decode_envelope(header_prefix: Preamble, bytes: &Bytes) -> Result<Forwarded, WireError> {
    let response = decode::<EnvelopeRequest>(header_prefix, bytes)?;
    Ok(match to_result(response.error_code, response.response_data) {
        Ok(Some(response)) => Forwarded::Response(response),
        Ok(None) => Forwarded::Failed(ErrorCode::UnknownServerError),
        Err(ErrorCode::NotController) => Forwarded::NotController,
        Err(ErrorCode::UnsupportedVersion) => Forwarded::Close,
        Err(error) => Forwarded::Failed(error),
    })
}

/// Returns the internal topic of this coordinator type with Kafka's default configs, for
/// [`ControllerConnection::create_topics`]. Kafka's defaults are 50 partitions and 3 replicas.
///
/// `min.insync.replicas` of `__transaction_state` and `__share_group_state` is 2, or 1 if there is
/// only one replica.
pub fn internal_topic(kind: CoordinatorType, partitions: i32, replicas: i16) -> CreatableTopic {
    let min_isr = ("min.insync.replicas", if replicas == 1 { "1" } else { "2" });
    let (cleanup_policy, coordinator_configs): (_, &[_]) = match kind {
        CoordinatorType::Group => ("compact", &[("compression.type", "producer")]),
        CoordinatorType::Transaction => (
            "compact",
            &[
                ("compression.type", "uncompressed"),
                min_isr,
                ("unclean.leader.election.enable", "false"),
            ],
        ),
        // An update needs the records before it, so only the coordinator may delete records.
        #[cfg(feature = "share")]
        CoordinatorType::Share => {
            ("delete", &[("compression.type", "producer"), min_isr, ("retention.ms", "-1")])
        }
    };
    let configs = [("cleanup.policy", cleanup_policy), ("segment.bytes", "104857600")];
    let configs = configs.iter().chain(coordinator_configs).map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(str_bytes(name))
            .with_value(Some(str_bytes(value)))
    });
    CreatableTopic::default()
        .with_name(str_bytes(kind.topic()).into())
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect())
}

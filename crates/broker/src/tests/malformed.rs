//! Malformed requests. The broker responds or disconnects, and serves the next client.
//!
//! A request of each API and version is mutated at each byte position: overwritten with a huge
//! integer, so that every count and length in turn claims billions, and truncated there.

use super::client::{Client, Failure, batch, encode, produce};
use super::{Checks, TestBroker, malformed_configs, malformed_transactions};
use crate::net::frame;
use kafka_coordination::TopicId;
use kafka_coordination::fetch::{FetchMetadata, FetchParams, PartitionRequest};
use kafka_coordination::wire::fetch::RequestBuilder;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeClusterRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListOffsetsRequest, MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::timeout;

/// The response timeout. No sample request is delayed by the broker.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The values written over a request: maximal counts and lengths, as integers and as varints.
const HUGE_INTEGERS: [&[u8]; 4] = [
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff, 0x07],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x7f],
];

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut sender = MutationSender { test_broker, connection: None, sent: 0, responses: 0 };
    let samples = samples().into_iter().chain(malformed_transactions::samples());
    let samples = samples.chain(malformed_configs::samples());
    for (api, versions, sample) in samples.chain(super::groups::SAMPLES) {
        let (sent, responses) = (sender.sent, sender.responses);
        for version in versions {
            sender.mutate(&sample(version)?).await?;
        }
        let (sent, responses) = (sender.sent - sent, sender.responses - responses);
        checks.that(
            is_responding(test_broker).await,
            format_args!("{api} survives {sent} mutated requests; {responses} get a response"),
        );
    }
    invalid_frames(checks, test_broker).await?;
    checks.that(is_responding(test_broker).await, "the broker still serves requests");
    Ok(())
}

/// Whether `ApiVersions` on a new connection succeeds within `TIMEOUT`.
async fn is_responding(test_broker: &TestBroker) -> bool {
    let Ok(mut client) = Client::connect(test_broker.address).await else { return false };
    let request = ApiVersionsRequest::default();
    let response = timeout(TIMEOUT, client.call(0, &request)).await;
    matches!(response, Ok(Ok(response)) if response.error_code == 0)
}

/// Sends invalid length prefixes, and incomplete frames.
async fn invalid_frames(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let over_limit = i32::try_from(frame::MAX_REQUEST_BYTES)? + 1;
    for (what, length) in [
        ("a negative length", -1),
        ("the largest length", i32::MAX),
        ("a length over the limit", over_limit),
    ] {
        let mut client = Client::connect(test_broker.address).await?;
        client.send_raw(&length.to_be_bytes()).await?;
        let response = timeout(TIMEOUT, client.receive()).await??;
        checks.that(response.is_none(), format_args!("{what} closes the connection"));
    }
    // An incomplete frame is not an error yet, and costs the broker only a small buffer.
    let mut stalled = Vec::new();
    for _ in 0..100 {
        let mut client = Client::connect(test_broker.address).await?;
        client.send_raw(&(over_limit - 1).to_be_bytes()).await?;
        stalled.push(client);
    }
    checks.that(
        is_responding(test_broker).await,
        "100 stalled maximum-size frames do not block other clients",
    );
    Ok(())
}

struct MutationSender<'a> {
    test_broker: &'a TestBroker,
    connection: Option<Client>,
    sent: usize,
    responses: usize,
}

impl MutationSender<'_> {
    /// Sends all mutations of a request. The API key, version and correlation id are not
    /// overwritten, so that the request reaches its handler.
    async fn mutate(&mut self, request: &[u8]) -> Result<(), Failure> {
        for position in 8..request.len() {
            for huge in HUGE_INTEGERS {
                let mut bytes = request.to_vec();
                for (byte, huge) in bytes.iter_mut().skip(position).zip(huge) {
                    *byte = *huge;
                }
                self.send(&bytes).await?;
            }
        }
        for len in 0..request.len() {
            self.send(request.get(..len).unwrap_or_default()).await?;
        }
        self.send(&[request, &[0]].concat()).await
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let mut client = match self.connection.take() {
            Some(client) => client,
            None => Client::connect(self.test_broker.address).await?,
        };
        client.send(bytes).await?;
        self.sent += 1;
        let response = timeout(TIMEOUT, client.receive()).await;
        if response.map_err(|_| format!("no response to {bytes:02x?}"))??.is_some() {
            self.responses += 1;
            self.connection = Some(client);
        }
        Ok(())
    }
}

pub(super) type Sample = fn(i16) -> Result<Vec<u8>, Failure>;

/// A sample request for each API and version, with an element in each array. No sample creates
/// state that would take memory.
fn samples() -> [(&'static str, RangeInclusive<i16>, Sample); 11] {
    [
        ("Produce", 3..=13, |version| {
            let mut request = produce(&topic(), 0, batch(&[1], 1)?);
            for data in request.topic_data.iter_mut().filter(|_| version >= 13) {
                data.name = StrBytes::default().into();
                data.topic_id = topic().id.into();
            }
            Ok(encode(version, 1, &request)?.into())
        }),
        ("Fetch", 4..=18, |version| Ok(encode(version, 1, &fetch(version))?.into())),
        ("ListOffsets", 1..=10, |version| {
            let topic = ListOffsetsTopic::default()
                .with_name(name().into())
                .with_partitions(vec![ListOffsetsPartition::default()]);
            let request = ListOffsetsRequest::default().with_topics(vec![topic]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("Metadata", 0..=13, |version| {
            let topic = MetadataRequestTopic::default().with_name(Some(name().into()));
            let request = MetadataRequest::default()
                .with_topics(Some(vec![topic]))
                .with_allow_auto_topic_creation(version < 4);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("FindCoordinator", 0..=6, |version| {
            let request = if version < 4 {
                FindCoordinatorRequest::default().with_key(name())
            } else {
                FindCoordinatorRequest::default().with_coordinator_keys(vec![name()])
            };
            Ok(encode(version, 1, &request)?.into())
        }),
        ("ApiVersions", 0..=4, |version| {
            let software = if version < 3 { StrBytes::default() } else { name() };
            let request = ApiVersionsRequest::default()
                .with_client_software_name(software.clone())
                .with_client_software_version(software);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("CreateTopics", 2..=7, |version| {
            let assignment = CreatableReplicaAssignment::default().with_broker_ids(vec![1.into()]);
            let config = CreatableTopicConfig::default().with_value(Some(name()));
            let topic = CreatableTopic::default()
                .with_name(name().into())
                .with_assignments(vec![assignment])
                .with_configs(vec![config]);
            let request =
                CreateTopicsRequest::default().with_topics(vec![topic]).with_validate_only(true);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DeleteTopics", 1..=6, |version| {
            let topic = DeleteTopicState::default().with_name(Some(name().into()));
            let request = if version < 6 {
                DeleteTopicsRequest::default().with_topic_names(vec![name().into()])
            } else {
                DeleteTopicsRequest::default().with_topics(vec![topic])
            };
            Ok(encode(version, 1, &request)?.into())
        }),
        ("InitProducerId", 0..=5, |version| {
            let request =
                InitProducerIdRequest::default().with_transactional_id(Some(name().into()));
            Ok(encode(version, 1, &request)?.into())
        }),
        ("CreatePartitions", 0..=3, |version| {
            let assignment = CreatePartitionsAssignment::default().with_broker_ids(vec![1.into()]);
            let topic = CreatePartitionsTopic::default()
                .with_name(name().into())
                .with_assignments(Some(vec![assignment]));
            let request = CreatePartitionsRequest::default()
                .with_topics(vec![topic])
                .with_validate_only(true);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DescribeCluster", 0..=2, |version| {
            Ok(encode(version, 1, &DescribeClusterRequest::default())?.into())
        }),
    ]
}

/// The sample value of any string field, such as a group id or a member id.
pub(super) fn name() -> StrBytes {
    StrBytes::from_static_str("hostile")
}

fn topic() -> super::client::TestTopic {
    super::client::TestTopic { id: TopicId::from_u128(7), name: name() }
}

/// Builds a `Fetch` request with a `max_wait_ms` of 0.
fn fetch(version: i16) -> FetchRequest {
    let topic = topic();
    let params = FetchParams {
        fetch_offset: 0,
        log_start_offset: -1,
        max_bytes: 1,
        leader_epoch: None,
        last_fetched_epoch: None,
    };
    let mut request = RequestBuilder::new(version, FetchMetadata::LEGACY, FetchRequest::default())
        .replica(-1, -1);
    request.fetch(topic.id, &topic.name, [PartitionRequest { partition: 0, params }]);
    request.forget(topic.id, &topic.name, [0]);
    request.finish()
}

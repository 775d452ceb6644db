//! A stand-in for Kafka's controller, which replays a metadata log that Kafka 4.4.0 wrote.
//!
//! The log has the runs of the broker that wrote a directory `member`. It ends with the broker's
//! next start: its registration, its unfencing, and its election as the leader of all partitions.
//! That end is withheld until a broker registers, and then has that broker's incarnation id and port.

use crate::program::{read_frame, write_frame};
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::record::{MetadataRecord, RegisterBrokerRecord};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::dispatch::api_versions_response;
use kafka_protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::{
    ApiKey, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    FetchRequest, FetchResponse, RequestKind, ResponseHeader, ResponseKind,
};
use kafka_protocol::protocol::{Encodable, decode_request_header_from_buffer};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

const NODE_ID: i32 = 1;
const LEADER_EPOCH: i32 = 1;

pub(crate) struct Controller {
    pub(crate) address: SocketAddr,
    pub(crate) registration: OnceLock<BrokerRegistrationRequest>,
    batches: Vec<RecordBatch<'static>>,
    /// The offset of the last registration in the log, which is also its broker epoch.
    broker_epoch: i64,
}

impl Controller {
    /// Starts a controller for one start of the broker.
    pub(crate) fn start(mut log: &'static [u8]) -> Arc<Self> {
        let mut batches = Vec::new();
        while !log.is_empty() {
            let batch;
            (batch, log) = RecordBatch::read_first(log).unwrap();
            batches.push(batch);
        }
        let broker_epoch = batches.iter().rev().find_map(registration).unwrap().broker_epoch;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let controller =
            Arc::new(Self { address, registration: OnceLock::new(), batches, broker_epoch });
        let shared = Arc::clone(&controller);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let controller = Arc::clone(&shared);
                thread::spawn(move || controller.serve(stream.unwrap()));
            }
        });
        controller
    }

    /// Serves a connection until the broker is killed.
    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let mut frame = read_frame(&mut stream)?;
            let header = decode_request_header_from_buffer(&mut frame).unwrap();
            let key = ApiKey::try_from(header.request_api_key).unwrap();
            let version = header.request_api_version;
            let response = self.respond(RequestKind::decode(key, &mut frame, version).unwrap());
            let mut frame = bytes::BytesMut::new();
            let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
            header.encode(&mut frame, key.response_header_version(version)).unwrap();
            response.encode(&mut frame, version).unwrap();
            write_frame(&mut stream, &frame)?;
        }
    }

    fn respond(&self, request: RequestKind) -> ResponseKind {
        match request {
            RequestKind::ApiVersions(_) => {
                let apis = [
                    (ApiKey::Fetch, 17..=17),
                    (ApiKey::ApiVersions, 0..=4),
                    (ApiKey::BrokerRegistration, 4..=4),
                    (ApiKey::BrokerHeartbeat, 1..=1),
                ];
                api_versions_response(3, apis, &[]).into()
            }
            RequestKind::Fetch(request) => self.fetch(&request).into(),
            RequestKind::BrokerRegistration(request) => {
                self.registration.get_or_init(|| request);
                BrokerRegistrationResponse::default().with_broker_epoch(self.broker_epoch).into()
            }
            RequestKind::BrokerHeartbeat(request) => BrokerHeartbeatResponse::default()
                .with_is_caught_up(request.current_metadata_offset >= self.broker_epoch)
                .with_is_fenced(request.want_fence)
                .into(),
            other => unreachable!("not advertised: {other:?}"),
        }
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let (topic, requested) = (&request.topics[0], &request.topics[0].partitions[0]);
        let leader = LeaderIdAndEpoch::default()
            .with_leader_id(NODE_ID.into())
            .with_leader_epoch(LEADER_EPOCH);
        let mut data = PartitionData::default().with_current_leader(leader);
        if requested.current_leader_epoch == LEADER_EPOCH {
            let (records, end_offset) = self.read(requested.fetch_offset);
            if records.is_empty() {
                thread::sleep(Duration::from_millis(50));
            }
            (data.records, data.high_watermark) = (Some(records.into()), end_offset);
        } else {
            data.error_code = ErrorCode::FencedLeaderEpoch.code();
        }
        let topic = FetchableTopicResponse::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(vec![data]);
        let endpoint = NodeEndpoint::default()
            .with_node_id(NODE_ID.into())
            .with_host(self.address.ip().to_string().into())
            .with_port(self.address.port().into());
        FetchResponse::default().with_responses(vec![topic]).with_node_endpoints(vec![endpoint])
    }

    /// Returns the batches from an offset on, and the log end offset.
    fn read(&self, from: i64) -> (Vec<u8>, i64) {
        let (mut records, mut end_offset) = (Vec::new(), 0);
        for batch in &self.batches {
            let is_withheld = batch.header().base_offset == self.broker_epoch;
            let bytes = match (is_withheld, self.registration.get()) {
                (true, None) => break,
                (true, Some(request)) => with_identity(batch, request),
                _ => batch.bytes().to_vec(),
            };
            end_offset = batch.header().last_offset() + 1;
            if end_offset > from {
                records.extend(bytes);
            }
        }
        (records, end_offset)
    }
}

/// The registration with which a batch starts.
fn registration<'a>(batch: &RecordBatch<'a>) -> Option<RegisterBrokerRecord<'a>> {
    if batch.header().is_control {
        return None;
    }
    let record = batch.records().unwrap().next().unwrap().unwrap();
    match MetadataRecord::decode(record.value.unwrap()).unwrap() {
        (MetadataRecord::RegisterBroker(it), _version) => Some(it),
        _ => None,
    }
}

/// Returns a batch that starts with a registration, with the incarnation id and port of a request.
fn with_identity(batch: &RecordBatch<'_>, request: &BrokerRegistrationRequest) -> Vec<u8> {
    let mut bytes = batch.bytes().to_vec();
    let end_of =
        |part: &[u8]| bytes.windows(part.len()).position(|it| it == part).unwrap() + part.len();
    let id = end_of(registration(batch).unwrap().incarnation_id.as_bytes()) - 16;
    let port = end_of(b"127.0.0.1");
    bytes[id..id + 16].copy_from_slice(request.incarnation_id.as_bytes());
    bytes[port..port + 2].copy_from_slice(&request.listeners[0].port.to_be_bytes());
    // The checksum covers all that follows it.
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

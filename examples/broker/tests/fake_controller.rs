//! An active controller that accepts registrations and heartbeats, and describes its voters. It runs
//! on threads of its own, so a test may block its runtime.

use super::crash::Directory;
use crate::args::Args;
use crate::broker::Broker;
use crate::metadata::{MetadataSource, Quorum};
use bytes::{Bytes, BytesMut};
use clap::Parser;
use kafka_coordination::kraft::message::Node;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationResponse, DescribeQuorumResponse, ResponseHeader, ResponseKind,
};
use kafka_protocol::protocol::{Decodable, Encodable, decode_request_header_from_buffer};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

pub(crate) struct FakeController {
    pub(crate) node: Node,
    heartbeats: Receiver<BrokerHeartbeatRequest>,
}

impl FakeController {
    pub(crate) const BROKER_EPOCH: i64 = 40;
    pub(crate) const LEADER_EPOCH: i32 = 5;

    pub(crate) fn start(voters: &'static [i32]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, heartbeats) = channel();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let _until_the_broker_disconnects = serve(stream.unwrap(), voters, &sender);
            }
        });
        Self { node: Node { id: 1, host: "127.0.0.1".into(), port }, heartbeats }
    }

    /// Blocks until the next heartbeat arrives.
    pub(crate) fn heartbeat(&self) -> BrokerHeartbeatRequest {
        self.heartbeats.recv_timeout(Duration::from_secs(60)).unwrap()
    }
}

/// Creates broker 7, which knows this controller as the active one.
pub(crate) fn member_of(
    controller: &FakeController,
    name: &str,
    options: &str,
) -> (Arc<Quorum>, Directory) {
    let (directory, port) = (Directory::new(name).unwrap(), controller.node.port);
    let line =
        format!("b --controllers 127.0.0.1:{port} --cluster-id c --id 7 {options} --data-dir");
    let args = Args::parse_from(line.split_whitespace().chain(directory.path().to_str()));
    let MetadataSource::Quorum(quorum) = Broker::new(args).unwrap().metadata_source else {
        panic!("a single node")
    };
    quorum.controller.quorum.send_modify(|state| state.leader = Some(controller.node.clone()));
    (quorum, directory)
}

fn serve(
    mut stream: TcpStream,
    voters: &[i32],
    heartbeats: &Sender<BrokerHeartbeatRequest>,
) -> io::Result<()> {
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut request)?;
        let mut request = Bytes::from(request);
        let header = decode_request_header_from_buffer(&mut request).unwrap();
        let key = ApiKey::try_from(header.request_api_key).unwrap();
        // The versions that `kafka-protocol` lacks add only tagged fields.
        let version = header.request_api_version.min(key.valid_versions().max);
        let response: ResponseKind = match key {
            ApiKey::ApiVersions => api_versions().into(),
            ApiKey::DescribeQuorum => describe_quorum(voters).into(),
            ApiKey::BrokerRegistration => BrokerRegistrationResponse::default()
                .with_broker_epoch(FakeController::BROKER_EPOCH)
                .into(),
            ApiKey::BrokerHeartbeat => {
                let heartbeat = BrokerHeartbeatRequest::decode(&mut request, version).unwrap();
                heartbeats.send(heartbeat).map_err(io::Error::other)?;
                BrokerHeartbeatResponse::default().with_is_caught_up(true).into()
            }
            other => panic!("{other:?} is not served"),
        };
        let mut bytes = BytesMut::new();
        let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
        header.encode(&mut bytes, key.response_header_version(version)).unwrap();
        response.encode(&mut bytes, version).unwrap();
        let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
        stream.write_all(&[&length[..], &bytes].concat())?;
    }
}

fn api_versions() -> ApiVersionsResponse {
    let apis = [
        (ApiKey::DescribeQuorum, 2),
        (ApiKey::BrokerRegistration, 4),
        (ApiKey::BrokerHeartbeat, 2),
    ];
    let api = |(key, max)| ApiVersion::default().with_api_key(key as i16).with_max_version(max);
    ApiVersionsResponse::default().with_api_keys(apis.map(api).into())
}

fn describe_quorum(voters: &[i32]) -> DescribeQuorumResponse {
    let replica = |id: &i32| ReplicaState::default().with_replica_id((*id).into());
    let partition = PartitionData::default()
        .with_leader_epoch(FakeController::LEADER_EPOCH)
        .with_current_voters(voters.iter().map(replica).collect())
        .with_observers(vec![replica(&7)]);
    let topic = TopicData::default().with_partitions(vec![partition]);
    DescribeQuorumResponse::default().with_topics(vec![topic])
}

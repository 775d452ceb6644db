//! A broker whose peer has a name with several addresses. Only 127.0.0.1 is right.

#[path = "../../../../../../tests/support/silent.rs"]
mod silent;

use super::start;
use crate::metadata::observer;
use crate::net::frame;
use crate::net::lookup::tests::supply_rotating;
use crate::peers::PeerConnection;
use crate::tests::fake_controller::{FakeController, member_of};
use bytes::BytesMut;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::Node;
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerRegistrationResponse, CreateTopicsRequest, FetchRequest,
    FetchResponse, RequestKind, ResponseKind,
};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

type Apis = &'static [(ApiKey, i16)];

const STANDBY: Apis = &[(ApiKey::Fetch, 17), (ApiKey::BrokerRegistration, 4)];
const BROKER: Apis = &[(ApiKey::Fetch, 17)];

/// Runs a node that rejects each request, and returns its port.
async fn start_wrong_node(address: (&str, u16), apis: Apis, leader: &Node) -> u16 {
    let listener = TcpListener::bind(address).await.unwrap();
    let (port, leader) = (listener.local_addr().unwrap().port(), leader.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(reject(stream, apis, leader.clone()));
        }
    });
    port
}

async fn reject(mut stream: TcpStream, apis: Apis, leader: Node) -> std::io::Result<()> {
    let api = |&(key, max): &(ApiKey, i16)| {
        ApiVersion::default().with_api_key(key as i16).with_max_version(max)
    };
    while let Some(request) = frame::read(&mut stream, 1 << 20).await? {
        let preamble = Preamble::read(&request).unwrap();
        let response: ResponseKind = match decode_request(request) {
            Ok((_, RequestKind::ApiVersions(_))) => {
                ApiVersionsResponse::default().with_api_keys(apis.iter().map(api).collect()).into()
            }
            Ok((_, RequestKind::Fetch(fetch))) => redirect(&fetch, &leader).into(),
            _ => BrokerRegistrationResponse::default()
                .with_error_code(ErrorCode::NotController.code())
                .into(),
        };
        let mut bytes = BytesMut::new();
        encode_response(preamble, &response, &mut bytes).unwrap();
        frame::write(&mut stream, &bytes).await?;
    }
    Ok(())
}

fn redirect(fetch: &FetchRequest, leader: &Node) -> FetchResponse {
    let current = LeaderIdAndEpoch::default().with_leader_id(leader.id.into()).with_leader_epoch(1);
    let partition = PartitionData::default()
        .with_error_code(ErrorCode::NotLeaderOrFollower.code())
        .with_current_leader(current);
    let topic = FetchableTopicResponse::default()
        .with_topic_id(fetch.topics[0].topic_id)
        .with_partitions(vec![partition]);
    let endpoint = NodeEndpoint::default()
        .with_node_id(leader.id.into())
        .with_host(leader.host.to_string().into())
        .with_port(leader.port.into());
    FetchResponse::default().with_responses(vec![topic]).with_node_endpoints(vec![endpoint])
}

/// The active controller's name first gives a node with these APIs, and a silent address.
async fn assert_heartbeats_arrive(name: &str, apis: Apis) {
    let mut controller = FakeController::start(&[1]);
    controller.node.host = name.into();
    supply_rotating(&controller.node.host, &[2, 3]);
    start_wrong_node(("127.0.0.2", controller.node.port), apis, &controller.node).await;
    let _silent = silent::bind(("127.0.0.3", controller.node.port));
    let (quorum, _directory) = member_of(&controller, name, "");
    let _running = start(&quorum);
    let heartbeat = spawn_blocking(move || controller.heartbeat()).await.unwrap();
    assert_eq!(heartbeat.broker_epoch, FakeController::BROKER_EPOCH);
}

#[tokio::test]
async fn heartbeats_pass_a_standby_and_a_silent_address() {
    assert_heartbeats_arrive("standby.test", STANDBY).await;
}

#[tokio::test]
async fn heartbeats_pass_a_node_that_completes_only_the_handshake() {
    assert_heartbeats_arrive("handshake.test", BROKER).await;
}

/// The observer asks the leader and a bootstrap server in turn, so none of its connections lasts.
#[tokio::test]
async fn fetches_pass_a_standby_and_a_broker() {
    let right = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = right.local_addr().unwrap().port();
    let leader = Node { id: 1, host: "leader.test".into(), port };
    supply_rotating(&leader.host, &[2, 3]);
    start_wrong_node(("127.0.0.2", port), STANDBY, &leader).await;
    start_wrong_node(("127.0.0.3", port), BROKER, &leader).await;
    let mut bootstrap = FakeController::start(&[1]);
    bootstrap.node.port = start_wrong_node(("127.0.0.1", 0), STANDBY, &leader).await;
    let (quorum, _directory) = member_of(&bootstrap, "redirected-fetches", "");
    tokio::select! {
        result = observer::run(&quorum) => panic!("{result:?}"),
        accepted = timeout(Duration::from_secs(45), right.accept()) => assert!(accepted.is_ok()),
    }
}

#[tokio::test]
async fn connections_between_brokers_share_which_connects_have_failed() {
    let peer = FakeController::start(&[1]);
    let (name, port) = ("broker.test", peer.node.port);
    supply_rotating(name, &[2, 3]);
    let _silent = silent::bind(("127.0.0.2", port));
    let _hung = TcpListener::bind(("127.0.0.3", port)).await.unwrap();
    let (quorum, _directory) = member_of(&peer, "failed-connects", "");
    for _ in 0..20 {
        let mut connection = PeerConnection::to_brokers(quorum.node(), "test");
        let time_limit = Duration::from_secs(1);
        if connection.version::<CreateTopicsRequest>((name, port), 0..=7, time_limit).await.is_ok()
        {
            return;
        }
    }
    panic!("no connection has reached the peer");
}

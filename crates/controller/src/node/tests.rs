//! A single node, with its files and without its sockets.

use super::{Input, Node, Request, format};
use crate::api::{self, Decoded};
use crate::args::Args;
use crate::load::writer;
use crate::watchdog::Watchdog;
use bytes::BytesMut;
use kafka_coordination::kraft::format::InitialQuorum;
use kafka_coordination::kraft::log::{decode_log_batches, encode_data_batch};
use kafka_coordination::kraft::message::Response;
use kafka_coordination::kraft::{Fatal, ReplicaEffect};
use kafka_coordination::{Clock, ErrorCode, Timestamp};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::Encodable;
use tokio::sync::{mpsc, oneshot};

fn produce() -> api::RoutedRequest {
    let (mut batch, mut frame) = (Vec::new(), BytesMut::new());
    encode_data_batch(0, -1, Timestamp::from_millis(0), ["record"], &mut batch).unwrap();
    let header = RequestHeader::default().with_request_api_key(ApiKey::Produce as i16);
    header.with_request_api_version(3).encode(&mut frame, 1).unwrap();
    writer::request(batch.into()).encode(&mut frame, 3).unwrap();
    match api::decode(frame.freeze()).unwrap() {
        Decoded::Request(request) => request,
        Decoded::Response(_) => unreachable!("the node handles a `Produce`"),
    }
}

/// Each flush has at least one batch.
#[tokio::test]
async fn the_appends_of_250_waiting_clients_share_their_flushes() {
    const CLIENTS: usize = 250;
    let directory = std::env::temp_dir().join(format!("controller-node-{}", std::process::id()));
    let args = Args {
        id: Some(1),
        data_dir: Some(directory.clone()),
        cluster_id: Some("cluster".into()),
        initial_quorum: InitialQuorum::Standalone,
        accepts_load: true,
        ..Args::default()
    };
    format(&args).unwrap();
    let (inputs, receiver) = mpsc::channel(CLIENTS);
    let address = ([127, 0, 0, 1], 1).into();
    let mut node = Node::start(&args, address, inputs.clone(), Watchdog::spawn()).unwrap();
    node.replica.handle_timeout(&mut node.random, node.clock.monotonic());
    node.execute_effects().unwrap();
    let start_offset = node.replica.log().end_offset();
    let mut responses = Vec::new();
    for _ in 0..CLIENTS {
        let (reply, response) = oneshot::channel();
        inputs.try_send(Input::Request(Request { body: produce(), reply })).unwrap();
        responses.push(response);
    }
    let clients = async {
        for response in responses {
            response.await.unwrap();
        }
        inputs.send(Input::ShutDown).await.unwrap();
    };
    tokio::join!(node.event_loop(receiver), clients).0.unwrap();
    let log = node.disk.log.read(start_offset, usize::MAX).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
    assert_eq!(node.state_machine.records().len(), CLIENTS);
    // A batch is closed after 25 ms, so a slow machine has more than one.
    let batches = decode_log_batches(&log).count();
    assert!(batches <= CLIENTS / 5, "{batches}");
}

#[tokio::test]
async fn a_node_starts_again_after_a_fatal_error_other_than_a_divergence() {
    let directory = std::env::temp_dir().join(format!("controller-fatal-{}", std::process::id()));
    let args = Args {
        id: Some(2),
        data_dir: Some(directory.clone()),
        cluster_id: Some("cluster".into()),
        bootstrap: "127.0.0.1:1".parse().unwrap(),
        ..Args::default()
    };
    let address = ([127, 0, 0, 1], 2).into();
    let start = || Node::start(&args, address, mpsc::channel(1).0, Watchdog::spawn()).unwrap();
    let mut node = start();
    node.replica.handle_timeout(&mut node.random, node.clock.monotonic());
    let correlation = loop {
        match node.replica.poll_effect().unwrap() {
            ReplicaEffect::Send { correlation, .. } => break correlation,
            effect => node.execute_effect(effect).unwrap(),
        }
    };
    let denial = Response::Failed(ErrorCode::ClusterAuthorizationFailed);
    node.handle_input(Input::Response(correlation, denial));
    assert_eq!(node.execute_effects().unwrap_err().to_string(), Fatal::Unauthorised.to_string());
    drop(node);
    drop(start());
    std::fs::remove_dir_all(directory).unwrap();
}

//! Which requests still take effect after their sender has closed the connection.

use super::client::{self, Client, TRANSACTIONAL_ID, ask};
use super::{ALONE, formatted};
use crate::broker::Broker;
use crate::connection::{Connection, MAX_READ_AHEAD_BYTES};
use crate::network::{self, read_frame, write_frame};
use crate::server::Server;
use crate::topics::Node;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::bytes::BytesMut;
use kafka_coordination::wire::kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, ApiVersionsRequest,
    DeleteGroupsRequest, JoinGroupRequest, LeaveGroupRequest, OffsetDeleteRequest, RequestKind,
    ResponseKind, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
    add_partitions_to_txn_response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
    },
    join_group_request::JoinGroupRequestProtocol,
    offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use kafka_coordination::wire::kafka_protocol::protocol::StrBytes;
use kafka_coordination::wire::{Preamble, encode_request, encode_response};
use kafka_coordination::{ErrorCode, TopicId, partition_of};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

type Request = (ApiKey, i16, RequestKind);

/// Sends the requests on a new connection. Returns the sender's socket, and the broker's.
fn send(requests: &[Request]) -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    for (api, version, request) in requests {
        let mut frame = BytesMut::new();
        encode_request(&client::header(*api, *version), request, &mut frame).unwrap();
        write_frame(&mut sender, &frame).unwrap();
    }
    (sender, listener.accept().unwrap().0)
}

fn close(sender: TcpStream) {
    drop(sender);
    // Only a read could show that the close has arrived, and it would take the requests.
    thread::sleep(Duration::from_millis(100));
}

/// Returns when the connection has ended.
fn serve(client: &Client, socket: TcpStream) {
    let address = socket.local_addr().unwrap();
    let error = network::serve(&client.0, socket, address).unwrap_err();
    assert!(error.is::<io::Error>(), "{error}");
}

fn serve_after_close(client: &Client, requests: &[Request]) {
    let (sender, socket) = send(requests);
    close(sender);
    serve(client, socket);
}

/// The sender closes the connection only when it has all responses.
fn serve_while_open(client: &Client, requests: &[Request]) {
    let (mut sender, socket) = send(requests);
    let count = requests.len();
    let reader = thread::spawn(move || (0..count).all(|_| read_frame(&mut sender).is_ok()));
    serve(client, socket);
    assert!(reader.join().unwrap(), "a response is missing");
}

fn stage_offset(producer: ProducerKey, group: StrBytes) -> Request {
    let partitions = vec![TxnOffsetCommitRequestPartition::default()];
    let topic = TxnOffsetCommitRequestTopic::default().with_name(client::topic());
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(StrBytes::from_static_str(TRANSACTIONAL_ID).into())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(group.into())
        .with_topics(vec![topic.with_partitions(partitions)]);
    (ApiKey::TxnOffsetCommit, 5, request.into())
}

/// Each changes a log, if the producer has a transaction in partition 0 and the group has an offset.
fn late_requests(producer: ProducerKey) -> [Request; 9] {
    let add_offsets = AddOffsetsToTxnRequest::default()
        .with_transactional_id(StrBytes::from_static_str(TRANSACTIONAL_ID).into())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(client::group().into());
    let markers = WriteTxnMarkersRequest::default()
        .with_markers(vec![client::abort_marker(producer, client::topic())]);
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(client::topic())
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let delete_offset = OffsetDeleteRequest::default()
        .with_group_id(client::group().into())
        .with_topics(vec![topic]);
    let delete_group =
        DeleteGroupsRequest::default().with_groups_names(vec![client::group().into()]);
    [
        (ApiKey::InitProducerId, 5, client::init_producer(true).into()),
        (ApiKey::AddPartitionsToTxn, 3, client::add_partitions(producer, vec![1]).into()),
        (ApiKey::AddOffsetsToTxn, 3, add_offsets.into()),
        (ApiKey::EndTxn, 3, client::commit_transaction(producer).into()),
        (ApiKey::WriteTxnMarkers, 2, markers.into()),
        stage_offset(producer, client::group()),
        (ApiKey::OffsetCommit, 8, client::commit_offset(10).into()),
        (ApiKey::OffsetDelete, 0, delete_offset.into()),
        (ApiKey::DeleteGroups, 2, delete_group.into()),
    ]
}

#[test]
fn a_late_request_has_no_effect_even_if_the_close_is_behind_a_second_request() {
    let mut effective = Vec::new();
    for index in 0..9 {
        let disk = formatted(ALONE);
        let client = Client::start(&disk, ALONE).unwrap();
        client.create_topic();
        client.commit_offset(20);
        let producer = client.init_producer(true);
        client.send(0, producer, true, "next");
        let late = late_requests(producer)[index].clone();
        let api = late.0;
        let requests = [late, (ApiKey::ApiVersions, 0, ApiVersionsRequest::default().into())];

        let files = disk.files();
        serve_after_close(&client, &requests[..1]);
        serve_after_close(&client, &requests);
        if disk.files() != files {
            effective.push(api);
        }
        serve_while_open(&client, &requests);
        assert!(disk.files() != files, "{api:?} has no effect on an open connection");
    }
    assert_eq!(effective, []);
}

#[test]
fn a_last_produce_and_leave_group_count_even_behind_dropped_requests() {
    let client = Client::start(&formatted(ALONE), ALONE).unwrap();
    client.create_topic();
    let group = StrBytes::from_static_str("members");
    let join = JoinGroupRequest::default()
        .with_group_id(group.clone().into())
        .with_session_timeout_ms(600_000)
        .with_protocol_type("any".into())
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("any".into())]);
    // This gives a member its id. A complete join would need the thread of the timeouts.
    let leaves = [(); 2].map(|()| {
        let member_id = ask!(client, JoinGroup, 5, join.clone()).member_id;
        LeaveGroupRequest::default().with_group_id(group.clone().into()).with_member_id(member_id)
    });
    let batch = client::first_batch(client.init_producer(false), false, "last");
    let commit = (ApiKey::OffsetCommit, 8, client::commit_offset(10).into());
    let produce = (ApiKey::Produce, 12, client::produce(0, batch, false).with_acks(0).into());
    let leave = (ApiKey::LeaveGroup, 2, leaves[0].clone().into());
    serve_after_close(&client, &[commit.clone(), commit, produce, leave]);

    assert_eq!(client.consume(0), ["last"]);
    let codes = leaves.map(|leave| ask!(client, LeaveGroup, 2, leave).error_code);
    assert_eq!(codes, [ErrorCode::UnknownMemberId.code(), 0], "only the first has left");
    assert_eq!(client.committed_offset(), -1);
}

/// Plays the transaction coordinator, which runs `meanwhile` and then accepts the group's partition.
fn verify(coordinator: &TcpListener, partition: i32, meanwhile: impl FnOnce()) {
    let mut socket = coordinator.accept().unwrap().0;
    let preamble = Preamble::read(&read_frame(&mut socket).unwrap()).unwrap();
    meanwhile();
    let partition = AddPartitionsToTxnPartitionResult::default().with_partition_index(partition);
    let topic = AddPartitionsToTxnTopicResult::default()
        .with_name(StrBytes::from_static_str("__consumer_offsets").into())
        .with_results_by_partition(vec![partition]);
    let result = AddPartitionsToTxnResult::default()
        .with_transactional_id(StrBytes::from_static_str(TRANSACTIONAL_ID).into())
        .with_topic_results(vec![topic]);
    let response = AddPartitionsToTxnResponse::default().with_results_by_transaction(vec![result]);
    let mut frame = BytesMut::new();
    encode_response(preamble, &response.into(), &mut frame).unwrap();
    write_frame(&mut socket, &frame).unwrap();
}

#[test]
fn a_close_between_two_calls_of_a_request_stops_the_second() {
    let node = Node { id: 1 - partition_of(TRANSACTIONAL_ID, 2).cast_signed(), count: 2 };
    let mut groups = (0..).map(|it: u32| it.to_string());
    let group = groups.find(|it| partition_of(it, 2).cast_signed() == node.id).unwrap();
    for closes in [true, false] {
        let (disk, coordinator) = (formatted(node), TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = [coordinator.local_addr().unwrap().port(); 2];
        let client = Client(Server::new(Broker::open(&disk, node).unwrap(), &ports));
        client.0.update(|broker| broker.create_topic("orders", TopicId::from_u128(7), 2));
        let files = disk.files();
        let (sender, socket) = send(&[stage_offset(ProducerKey::new(1, 0), group.clone().into())]);
        let others = thread::spawn(move || {
            let mut sender = Some(sender);
            verify(&coordinator, node.id, || {
                sender.take_if(|_| closes).into_iter().for_each(close);
            });
            sender.map(|mut it| read_frame(&mut it).unwrap())
        });
        serve(&client, socket);
        others.join().unwrap();
        assert_eq!(disk.files() == files, closes);
    }
}

#[test]
fn reading_ahead_is_bounded_and_loses_no_byte() {
    let (mut sender, socket) = send(&[]);
    let mut connection = Connection::new(socket);
    assert!(!connection.is_closed());
    let sent: Vec<u8> = (0..=250).cycle().take(2 * MAX_READ_AHEAD_BYTES).collect();
    let mut received = vec![0; MAX_READ_AHEAD_BYTES + 1];
    thread::scope(|scope| {
        scope.spawn(|| {
            sender.write_all(&sent).unwrap();
            drop(sender);
        });
        for _ in 0..20 {
            assert!(!connection.is_closed(), "it has read beyond its bound");
            thread::sleep(Duration::from_millis(10));
        }
        connection.read_exact(&mut received).unwrap();
        let is_closed = (0..3000).any(|_| {
            thread::sleep(Duration::from_millis(10));
            connection.is_closed()
        });
        connection.read_to_end(&mut received).unwrap();
        assert!(is_closed);
    });
    assert!(received == sent);
}

//! The markers for a broker that can write only a few of them within the time limit of a request.

use super::client::{Client, TRANSACTIONAL_ID};
use super::formatted;
use crate::broker::Broker;
use crate::peers;
use crate::server::Server;
use crate::topics::Node;
use kafka_coordination::wire::bytes::BytesMut;
use kafka_coordination::wire::kafka_protocol::messages::RequestKind;
use kafka_coordination::wire::transaction::{markers, markers_response};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_coordination::{TopicId, partition_of};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::thread;

/// Starts a coordinator that commits a transaction with `count` partitions on the broker at `port`.
/// Returns those partitions.
fn commit_on_another_broker(port: u16, count: i32) -> BTreeSet<i32> {
    let node = Node { id: partition_of(TRANSACTIONAL_ID, 2).cast_signed(), count: 2 };
    let peer = 1 - node.id;
    let remote: Vec<_> = (0..2 * count).filter(|&it| node.leader("orders", it) == peer).collect();
    let (sender, committed) = mpsc::channel();
    thread::spawn(move || {
        let client = Client(Server::new(Broker::open(&formatted(node), node).unwrap(), &[port; 2]));
        client.0.update(|broker| broker.create_topic("orders", TopicId::from_u128(7), 2 * count));
        let producer = client.init_producer(true);
        client.add_partitions(producer, remote.clone());
        client.commit_transaction(producer);
        sender.send(remote).unwrap();
        peers::send_markers(&client.0, peer)
    });
    BTreeSet::from_iter(committed.recv().unwrap())
}

#[test]
fn each_marker_is_written_however_few_fit_into_the_time_limit() {
    for (count, fitting) in [(1000, 500), (1000, 25), (100, 1)] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut unmarked = commit_on_another_broker(listener.local_addr().unwrap().port(), count);
        let mut timeouts_in_a_row = 0;
        while !unmarked.is_empty() {
            let (mut socket, _) = listener.accept().unwrap();
            let mut length = [0; 4];
            socket.read_exact(&mut length).unwrap();
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            socket.read_exact(&mut frame).unwrap();
            let preamble = Preamble::read(&frame).unwrap();
            let (_, RequestKind::WriteTxnMarkers(request)) = decode_request(frame.into()).unwrap()
            else {
                panic!("another request");
            };
            // The coordinator gets no response, as after its time limit, and the test need not wait.
            if markers(&request).count() > fitting {
                timeouts_in_a_row += 1;
                assert!(timeouts_in_a_row < 10, "no request has at most {fitting} markers");
                continue;
            }
            timeouts_in_a_row = 0;
            let results = markers(&request).map(|(marker, topic, partition)| {
                assert!(unmarked.remove(&partition), "partition {partition} has its marker");
                (marker.producer.id, topic, partition, Ok(()))
            });
            let mut frame = BytesMut::new();
            encode_response(preamble, &markers_response(results).into(), &mut frame).unwrap();
            let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
            socket.write_all(&[&length, &frame[..]].concat()).unwrap();
        }
    }
}

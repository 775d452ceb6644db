//! Starts, stops and listeners.

use crate::client::{Client, all_topics};
use kafka_coordination_test_broker::TestBroker;
use kafka_coordination_test_broker::kafka_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest,
};
use std::io::Write as _;
use std::net::TcpListener;

#[test]
fn many_brokers_run_at_once_and_share_nothing() {
    let brokers: Vec<_> = (0..50).map(|_| TestBroker::start()).collect();
    for (number, broker) in brokers.iter().enumerate() {
        broker.create_topic(&format!("topic-{number}"), 1);
    }
    for (number, broker) in brokers.iter().enumerate() {
        assert_eq!(Client::new(broker.address()).topics().unwrap(), [format!("topic-{number}")]);
    }
}

#[test]
fn a_stopped_broker_keeps_its_port_and_its_data() {
    let broker = TestBroker::start();
    broker.create_topic("orders", 3);
    let mut client = Client::new(broker.address());
    let before = client.call(12, &all_topics()).unwrap();

    broker.stop();
    assert_eq!(client.topics(), None);
    assert_eq!(Client::new(broker.address()).topics(), None);
    assert!(TcpListener::bind(broker.address()).is_err());

    broker.restart();
    let after = Client::new(broker.address()).call(12, &all_topics()).unwrap();
    assert_eq!(after.cluster_id, before.cluster_id);
    assert_eq!(after.topics[0].topic_id, before.topics[0].topic_id);
    assert_eq!(after.topics[0].partitions.len(), 3);
}

#[test]
fn each_listener_advertises_its_own_address() {
    let mut broker = TestBroker::start();
    let first = broker.address();
    let second = broker.add_listener("127.0.0.1:0", ("container.invalid", 0));
    let third = broker.add_listener("127.0.0.1:0", ("proxy.invalid", 19_092));
    broker.restart();
    for (address, host, port) in [
        (first, "127.0.0.1", first.port()),
        (second, "container.invalid", second.port()),
        (third, "proxy.invalid", 19_092),
    ] {
        let mut client = Client::new(address);
        let node = &client.call(4, &all_topics()).unwrap().brokers[0];
        assert_eq!((node.host.as_str(), node.port), (host, port.into()));
        let find = FindCoordinatorRequest::default().with_key("billing".into());
        let coordinator = client.call(2, &find).unwrap();
        assert_eq!((coordinator.host.as_str(), coordinator.port), (host, port.into()));
    }
}

#[test]
fn a_malformed_frame_closes_only_its_connection() {
    let broker = TestBroker::start();
    let mut other = Client::new(broker.address());
    for bytes in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\0", b"\0\0\0\x01x", b"\0\0\0\x03\0\x03\0"] {
        let mut client = Client::new(broker.address());
        client.socket.write_all(bytes).unwrap();
        assert_eq!(client.receive::<MetadataRequest>(4), None);
    }
    assert_eq!(other.topics(), Some(vec![]));
}

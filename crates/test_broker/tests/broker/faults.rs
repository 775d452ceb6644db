//! Which requests get a fault, and what takes effect.

use crate::client::{Client, all_topics, creation, wait_until};
use kafka_coordination::SeededRandom;
use kafka_coordination::wire::standalone::Broker;
use kafka_coordination_test_broker::kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, MetadataRequest, RequestKind,
    TopicName,
    fetch_request::{FetchPartition, FetchTopic},
};
use kafka_coordination_test_broker::{ApiKey, BrokerConfig, ErrorCode, Fault, TestBroker};
use std::net::Ipv4Addr;
use std::panic;
use std::time::{Duration, Instant};

const FAILED: ErrorCode = ErrorCode::CoordinatorNotAvailable;
const OK: ErrorCode = ErrorCode::None;
const DAY: Duration = Duration::from_hours(24);

fn find_coordinator(client: &mut Client, group: &'static str) -> ErrorCode {
    let request = FindCoordinatorRequest::default().with_key(group.into());
    ErrorCode::from_code(client.call(2, &request).unwrap().error_code).unwrap()
}

#[test]
fn faults_fire_in_order_after_their_skips() {
    let broker = TestBroker::start();
    let mut client = Client::new(broker.address());
    let denied = ErrorCode::GroupAuthorizationFailed;
    broker.inject(Fault::fail(ApiKey::FindCoordinator, FAILED).skip(1).times(2));
    broker.inject(Fault::fail(ApiKey::FindCoordinator, denied).skip(1));
    // A request of another API counts for neither.
    client.topics().unwrap();
    let codes = [(); 5].map(|()| find_coordinator(&mut client, "billing"));
    assert_eq!(codes, [OK, FAILED, FAILED, denied, OK]);
    assert_eq!(broker.request_count(ApiKey::FindCoordinator), 5);
}

#[test]
fn a_fault_repeats_for_the_requests_that_meet_all_its_conditions() {
    let broker = TestBroker::start();
    let mut chosen = Client { id: "chosen", ..Client::new(broker.address()) };
    let mut other = Client::new(broker.address());
    let fault = Fault::fail(ApiKey::FindCoordinator, FAILED).client_id("chosen").repeat();
    broker.inject(fault.when(|_, request| {
        matches!(request, RequestKind::FindCoordinator(it) if it.key.as_str() == "billing")
    }));
    for _ in 0..3 {
        assert_eq!(find_coordinator(&mut other, "billing"), OK);
        assert_eq!(find_coordinator(&mut chosen, "shipping"), OK);
        assert_eq!(find_coordinator(&mut chosen, "billing"), FAILED);
    }
    broker.clear_faults();
    assert_eq!(find_coordinator(&mut chosen, "billing"), OK);
}

#[test]
fn a_delayed_request_holds_up_only_its_connection_until_the_clock_moves() {
    let broker = TestBroker::start();
    let mut client = Client::new(broker.address());
    broker.inject(Fault::delay(ApiKey::CreateTopics, DAY));
    client.send(4, &creation("orders"));
    client.send(4, &all_topics());
    wait_until(|| broker.request_count(ApiKey::CreateTopics) == 1);
    assert_eq!(Client::new(broker.address()).topics(), Some(vec![]));

    broker.advance_clock(DAY);
    assert_eq!(client.receive::<CreateTopicsRequest>(4).unwrap().topics[0].error_code, 0);
    assert_eq!(client.receive::<MetadataRequest>(4).unwrap().topics.len(), 1);
}

#[test]
fn a_delay_ends_when_its_fault_is_cleared() {
    let broker = TestBroker::start();
    let mut client = Client::new(broker.address());
    broker.inject(Fault::delay(ApiKey::CreateTopics, DAY).repeat());
    client.send(4, &creation("orders"));
    wait_until(|| broker.request_count(ApiKey::CreateTopics) == 1);
    broker.clear_faults();
    assert_eq!(client.receive::<CreateTopicsRequest>(4).unwrap().topics[0].error_code, 0);
}

/// Otherwise a fault would close its connection and fail its test, or be refused though it could work.
#[test]
fn a_fault_can_fail_exactly_the_apis_that_the_broker_can_refuse() {
    let mut broker =
        Broker::new(BrokerConfig::new("localhost", 9092), SeededRandom::new(1)).unwrap();
    for api in ApiKey::iter() {
        let connection = broker.connect(Ipv4Addr::LOCALHOST.into()).unwrap();
        // The API key, the version and the correlation id.
        let frame = [&(api as i16).to_be_bytes()[..], &[0; 6]].concat();
        let refusal = broker.refuse(connection, frame.into(), FAILED);
        let can_fail = panic::catch_unwind(|| drop(Fault::fail(api, FAILED))).is_ok();
        assert_eq!(can_fail, refusal.is_ok(), "{api:?}: {refusal:?}");
    }
}

#[test]
fn a_fetch_fails_also_if_its_session_has_no_changed_partition() {
    let broker = TestBroker::start();
    broker.create_topic("orders", 1);
    let mut client = Client::new(broker.address());
    let topic = FetchTopic::default().with_topic(TopicName("orders".into()));
    let topics = vec![topic.with_partitions(vec![FetchPartition::default()])];
    let full = FetchRequest::default().with_session_epoch(0).with_topics(topics);
    let session_id = client.call(12, &full).unwrap().session_id;
    let incremental =
        |epoch| FetchRequest::default().with_session_id(session_id).with_session_epoch(epoch);
    assert_eq!(client.call(12, &incremental(1)).unwrap().responses, []);

    broker.inject(Fault::fail(ApiKey::Fetch, ErrorCode::NotLeaderOrFollower));
    let response = client.call(12, &incremental(2)).unwrap();
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let codes: Vec<_> = partitions.map(|partition| partition.error_code).collect();
    assert_eq!(codes, [ErrorCode::NotLeaderOrFollower.code()]);
}

#[test]
fn a_delay_ends_by_itself() {
    let broker = TestBroker::start();
    let delay = Duration::from_millis(200);
    broker.inject(Fault::delay(ApiKey::Metadata, delay));
    let start = Instant::now();
    Client::new(broker.address()).topics().unwrap();
    assert!(start.elapsed() >= delay);
}

#[test]
fn a_lost_request_takes_no_effect_and_one_with_a_lost_response_does() {
    let broker = TestBroker::start();
    broker.inject(Fault::lose_request(ApiKey::CreateTopics));
    broker.inject(Fault::lose_response(ApiKey::CreateTopics));
    for topic in ["lost-request", "lost-response"] {
        assert_eq!(Client::new(broker.address()).call(4, &creation(topic)), None);
    }
    assert_eq!(Client::new(broker.address()).topics().unwrap(), ["lost-response"]);
}

#[test]
fn a_failed_request_takes_no_effect() {
    let broker = TestBroker::start();
    broker.inject(Fault::fail(ApiKey::CreateTopics, ErrorCode::PolicyViolation));
    // The test's own calls get no fault.
    broker.create_topic("own", 1);
    let mut client = Client::new(broker.address());
    let response = client.call(4, &creation("failed")).unwrap();
    assert_eq!(response.topics[0].error_code, ErrorCode::PolicyViolation.code());
    assert_eq!(client.topics().unwrap(), ["own"]);
}

#[test]
fn a_write_that_the_storage_has_failed_is_gone_after_a_restart() {
    let broker = TestBroker::start();
    broker.create_topic("stored", 1);
    broker.fail_storage();
    let mut client = Client::new(broker.address());
    client.send(4, &creation("failed"));
    wait_until(|| broker.storage_failure_count() > 0);
    broker.stop();
    broker.restore_storage();
    broker.restart();
    assert_eq!(client.receive::<CreateTopicsRequest>(4), None);
    assert_eq!(Client::new(broker.address()).topics().unwrap(), ["stored"]);
}

#[test]
fn the_clock_can_move_by_any_duration() {
    let broker = TestBroker::start();
    broker.create_topic("orders", 1);
    let mut client = Client::new(broker.address());
    client.topics().unwrap();
    broker.advance_clock(Duration::MAX);
    assert_eq!(client.topics().unwrap(), ["orders"]);
}

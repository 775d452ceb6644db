//! Tests as they were written against commit `4efabbd0`, which added this package. They make each of its calls.
//!
//! They are not adapted to later versions. If one does not compile, or fails, a user's test does not either.

use kafka_coordination_test_broker::kafka_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, RequestHeader, RequestKind, ResponseHeader,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_coordination_test_broker::kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Request,
};
use kafka_coordination_test_broker::{ApiKey, BrokerConfig, Builder, ErrorCode, Fault, TestBroker};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

/// Sends version 1 of a request. `None` if the broker closes the connection.
fn call<R: Request>(socket: &mut TcpStream, request: &R) -> Option<R::Response> {
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(1);
    let mut frame = Vec::new();
    header.with_client_id(Some("billing".into())).encode(&mut frame, R::header_version(1)).unwrap();
    request.encode(&mut frame, 1).unwrap();
    socket.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).ok()?;
    let mut length = [0; 4];
    socket.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut frame).unwrap();
    let mut rest = &frame[..];
    ResponseHeader::decode(&mut rest, R::Response::header_version(1)).unwrap();
    Some(R::Response::decode(&mut rest, 1).unwrap())
}

fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    socket
}

/// The number of partitions of all topics.
fn partitions(socket: &mut TcpStream) -> Option<usize> {
    let topics = call(socket, &MetadataRequest::default().with_topics(None))?.topics;
    Some(topics.iter().filter(|it| !it.is_internal).map(|it| it.partitions.len()).sum())
}

fn find_coordinator(address: SocketAddr) -> Option<ErrorCode> {
    let request = FindCoordinatorRequest::default().with_key("orders".into());
    ErrorCode::from_code(call(&mut connect(address), &request)?.error_code)
}

fn wait_until(condition: impl Fn() -> bool) {
    for _ in 0..60_000 {
        if condition() {
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
    panic!("the condition was not met in time");
}

#[test]
fn a_shared_broker_keeps_its_topics_through_a_restart() {
    static BROKER: LazyLock<TestBroker> = LazyLock::new(TestBroker::start);
    BROKER.create_topic("orders", 3);
    BROKER.create_topic_with_configs("prices", 2, &[("cleanup.policy", "compact")]);
    let address = BROKER.bootstrap_servers().parse().unwrap();
    BROKER.stop();
    assert_eq!(partitions(&mut connect(address)), None);
    BROKER.restart();
    assert_eq!(partitions(&mut connect(address)), Some(5));
}

#[test]
fn a_user_logs_in_and_is_sent_to_the_advertised_address() {
    let builder: Builder = TestBroker::builder().user("alice", "secret");
    let builder = builder.config(|it: &mut BrokerConfig| {
        assert!(it.compacts_topics);
        it.advertised_port = 19_092;
    });
    let mut broker = builder.start();
    let second = broker.add_listener("127.0.0.1:0", ("proxy.invalid", 29_092));
    for (address, port) in [(broker.address(), 19_092), (second, 29_092)] {
        assert_eq!(partitions(&mut connect(address)), None);
        let socket = &mut connect(address);
        let handshake = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
        assert_eq!(call(socket, &handshake).unwrap().error_code, 0);
        let token = SaslAuthenticateRequest::default().with_auth_bytes("\0alice\0secret".into());
        assert_eq!(call(socket, &token).unwrap().error_code, 0);
        assert_eq!(call(socket, &MetadataRequest::default()).unwrap().brokers[0].port, port);
    }
}

#[test]
fn faults_fire_in_their_order() {
    let broker = TestBroker::start();
    let (api, error) = (ApiKey::FindCoordinator, ErrorCode::CoordinatorNotAvailable);
    broker.inject(Fault::fail(api, error).client_id("billing").skip(1).times(2));
    broker.inject(Fault::lose_request(api).skip(1));
    broker.inject(Fault::lose_response(api).skip(1).repeat().when(
        |_: &RequestHeader, request: &RequestKind| {
            matches!(request, RequestKind::FindCoordinator(_))
        },
    ));
    let (ok, failed) = (Some(ErrorCode::None), Some(error));
    let results = [(); 6].map(|()| find_coordinator(broker.address()));
    assert_eq!(results, [ok, failed, failed, None, None, None]);
    assert_eq!(broker.request_count(api), 6);
    broker.clear_faults();
    assert_eq!(find_coordinator(broker.address()), ok);
}

#[test]
fn a_moved_clock_ends_a_delay() {
    let broker = TestBroker::start();
    broker.inject(Fault::delay(ApiKey::FindCoordinator, HOUR));
    let address = broker.address();
    let client = thread::spawn(move || find_coordinator(address));
    wait_until(|| broker.request_count(ApiKey::FindCoordinator) == 1);
    assert!(!client.is_finished());
    broker.advance_clock(HOUR);
    assert_eq!(client.join().unwrap(), Some(ErrorCode::None));
}

#[test]
fn a_topic_is_created_once_the_storage_works_again() {
    use kafka_coordination_test_broker::kafka_protocol::messages::TopicName;
    use kafka_coordination_test_broker::kafka_protocol::messages::metadata_request::MetadataRequestTopic;

    let broker = TestBroker::start();
    broker.fail_storage();
    let address = broker.address();
    let client = thread::spawn(move || {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName("orders".into())));
        call(&mut connect(address), &MetadataRequest::default().with_topics(Some(vec![topic])))
    });
    wait_until(|| broker.storage_failure_count() > 0);
    assert_eq!(partitions(&mut connect(address)), Some(0));
    broker.restore_storage();
    wait_until(|| partitions(&mut connect(address)) == Some(1));
    assert!(client.join().unwrap().is_some());
}

#[test]
#[should_panic = "these faults have not fired"]
fn a_fault_that_has_not_fired_fails_its_test() {
    TestBroker::start().inject(Fault::lose_request(ApiKey::Produce));
}

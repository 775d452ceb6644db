//! A client that has not logged in gets nothing but the login.

use crate::client::{Client, creation};
use kafka_coordination_test_broker::kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, FetchRequest, ProduceRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use kafka_coordination_test_broker::{ErrorCode, TestBroker};

fn start() -> TestBroker {
    let broker = TestBroker::builder().user("alice", "secret").user("bob", "other").start();
    broker.create_topic("orders", 1);
    broker
}

fn handshake(client: &mut Client, version: i16, mechanism: &'static str) -> i16 {
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism.into());
    client.call(version, &request).unwrap().error_code
}

fn token(message: &'static str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(message.into())
}

fn after_handshake(broker: &TestBroker) -> Client {
    let mut client = Client::new(broker.address());
    assert_eq!(handshake(&mut client, 1, "PLAIN"), 0);
    client
}

fn logged_in(broker: &TestBroker, message: &'static str) -> Client {
    let mut client = after_handshake(broker);
    assert_eq!(client.call(2, &token(message)).unwrap().error_code, 0);
    client
}

#[test]
fn a_request_before_the_login_closes_the_connection() {
    let broker = start();
    let produce = ProduceRequest::default().with_acks(-1);
    for connect in [|it: &TestBroker| Client::new(it.address()), after_handshake] {
        assert_eq!(connect(&broker).call(2, &ApiVersionsRequest::default()).unwrap().error_code, 0);
        assert_eq!(connect(&broker).topics(), None);
        assert_eq!(connect(&broker).call(4, &creation("intruder")), None);
        assert_eq!(connect(&broker).call(7, &produce), None);
        assert_eq!(connect(&broker).call(11, &FetchRequest::default()), None);
    }
    for message in ["\0alice\0secret", "bob\0bob\0other"] {
        let mut client = logged_in(&broker, message);
        assert_eq!(client.topics().unwrap(), ["orders"]);
        assert!(client.call(7, &produce).is_some());
        assert!(client.call(11, &FetchRequest::default()).is_some());
    }
}

#[test]
fn nothing_that_is_sent_behind_a_wrong_password_takes_effect() {
    let broker = start();
    for message in ["\0alice\0other", "\0carol\0", "bob\0alice\0secret", "\0alice\0secret\0", ""] {
        let mut client = after_handshake(&broker);
        let response = client.call(2, &token(message)).unwrap();
        assert_eq!(response.error_code, ErrorCode::SaslAuthenticationFailed.code());
        client.send(2, &token("\0alice\0secret"));
        client.send(4, &creation("intruder"));
        assert_eq!(client.receive::<SaslAuthenticateRequest>(2), None);
        assert_eq!(client.receive::<CreateTopicsRequest>(4), None);
    }
    assert_eq!(logged_in(&broker, "\0alice\0secret").topics().unwrap(), ["orders"]);
}

#[test]
fn nothing_that_is_sent_behind_a_second_login_takes_effect() {
    let broker = start();
    let mut client = logged_in(&broker, "\0alice\0secret");
    let response = client.call(2, &token("\0bob\0other")).unwrap();
    assert_eq!(response.error_code, ErrorCode::IllegalSaslState.code());
    assert_eq!(client.call(4, &creation("intruder")), None);
    assert_eq!(logged_in(&broker, "\0alice\0secret").topics().unwrap(), ["orders"]);
}

#[test]
fn a_step_that_is_not_served_gets_its_error_and_ends_the_connection() {
    type Step = fn(&mut Client) -> i16;
    let broker = start();
    let steps: [(Step, ErrorCode); 3] = [
        (|it| handshake(it, 1, "SCRAM-SHA-256"), ErrorCode::UnsupportedSaslMechanism),
        (|it| handshake(it, 0, "PLAIN"), ErrorCode::UnsupportedVersion),
        (
            |it| it.call(2, &token("\0alice\0secret")).unwrap().error_code,
            ErrorCode::IllegalSaslState,
        ),
    ];
    for (step, error) in steps {
        let mut client = Client::new(broker.address());
        assert_eq!(step(&mut client), error.code());
        assert_eq!(client.call(2, &ApiVersionsRequest::default()), None);
    }
}

#[test]
fn debug_shows_the_users_and_no_password() {
    let builder = TestBroker::builder().user("alice", "hunter2");
    let shown = format!("{builder:?}");
    assert!(shown.contains("alice") && !shown.contains("hunter2"), "{shown}");
    assert!(!format!("{:?}", builder.start()).contains("hunter2"));
}

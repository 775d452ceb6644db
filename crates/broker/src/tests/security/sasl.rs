//! The states of SASL on a connection, and the limits before authentication.

use super::certificates::Identity;
use super::*;
use crate::metrics;
use crate::self_test::TestBroker;
use crate::tests::crash::Directory;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    ApiVersionsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use std::fs::{self, File};
use tokio::time::{sleep, timeout};
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Level};

fn config(keys: &str) -> Args {
    member("SASL_PLAINTEXT", &(sasl_keys("PLAIN", "alice", &PASSWORD) + keys)).unwrap()
}

async fn connect(keys: &str) -> Client {
    Client::connect(start(&config(keys)).await.0[0]).await.unwrap()
}

async fn handshake(client: &mut Client, version: i16, mechanism: &'static str) -> i16 {
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism.into());
    client.call(version, &request).await.unwrap().error_code
}

async fn send_token(client: &mut Client, version: i16, token: String) -> SaslAuthenticateResponse {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
    client.call(version, &request).await.unwrap()
}

async fn log_in(client: &mut Client, user: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, 1, "PLAIN").await, 0);
    send_token(client, 2, format!("\0{user}\0{}", *PASSWORD)).await
}

async fn is_closed(client: &mut Client) -> bool {
    timeout(TIMEOUT, client.receive()).await.unwrap().unwrap().is_none()
}

#[tokio::test]
async fn a_broker_logs_in_with_each_mechanism_and_only_the_right_password() {
    let (server, wrong) = (config(""), nonce().unwrap());
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let client = |user, password| {
            member("SASL_PLAINTEXT", &sasl_keys(mechanism, user, password)).unwrap()
        };
        assert_eq!(principal_of(&client("alice", &PASSWORD), &server).await.unwrap(), "User:alice");
        for (user, password) in [("alice", &wrong), ("nobody", &PASSWORD)] {
            let error = principal_of(&client(user, password), &server).await.unwrap_err();
            let expected = format!(
                "cannot authenticate as {user} with {mechanism}: SASL_AUTHENTICATION_FAILED"
            );
            assert_eq!(error.to_string(), expected);
        }
        if mechanism != "PLAIN" {
            let error = principal_of(&client("impostor", &PASSWORD), &server).await.unwrap_err();
            assert!(error.to_string().contains("does not know the credential"), "{error}");
        }
    }
}

#[tokio::test]
async fn no_request_is_served_before_authentication() {
    let versions = ApiVersionsRequest::default();
    assert_eq!(principal(&mut connect("").await).await, None);

    let mut client = connect("").await;
    client.send(b"\0\x12\x7f\xff\0\0\0\x01\xff\xff\0").await.unwrap();
    assert_eq!(client.receive().await.unwrap().unwrap()[4..6], 35_i16.to_be_bytes());
    assert_eq!(client.call(0, &versions).await.unwrap().error_code, 0);
    assert!(client.call(0, &versions).await.is_err());

    let mut client = connect("").await;
    assert_eq!(handshake(&mut client, 1, "PLAIN").await, 0);
    assert_eq!(principal(&mut client).await, None);

    let mut client = connect("sasl.enabled.mechanisms=PLAIN").await;
    assert_eq!(handshake(&mut client, 1, "SCRAM-SHA-256").await, 33);
    assert!(is_closed(&mut client).await);

    for (keys, length) in [("", 65_537_i32), ("sasl.server.max.receive.size=100", 101)] {
        let mut client = connect(keys).await;
        client.send_raw(&length.to_be_bytes()).await.unwrap();
        assert!(is_closed(&mut client).await);
    }
}

#[tokio::test]
async fn a_failure_is_delayed_and_does_not_tell_which_users_exist() {
    for token in [
        "\0alice\0wrong".to_owned(),
        "\0nobody\0wrong".to_owned(),
        format!("bob\0alice\0{}", *PASSWORD),
    ] {
        let mut client = connect("connection.failed.authentication.delay.ms=50").await;
        handshake(&mut client, 1, "PLAIN").await;
        let sent_at = Instant::now();
        let response = send_token(&mut client, 0, token).await;
        let expected = (58, Some("Authentication failed: Invalid username or password"));
        assert_eq!((response.error_code, response.error_message.as_deref()), expected);
        assert!(sent_at.elapsed() >= Duration::from_millis(50) && is_closed(&mut client).await);
    }
}

#[tokio::test]
async fn no_secret_is_in_the_log_the_metrics_the_configs_or_debug_output() {
    let (identity, directory) = (Identity::new("self", None), Directory::new("secrets").unwrap());
    fs::create_dir_all(directory.path()).unwrap();
    let path = directory.path().join("log");
    // With one subscriber, `tracing` disables the events that another test's thread reaches first.
    let _second = Dispatch::new(NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt().with_max_level(Level::TRACE);
    let _guard = tracing::subscriber::set_default(
        subscriber.with_writer(Arc::new(File::create(&path).unwrap())).finish(),
    );
    let keys = format!(
        "listeners=A://127.0.0.1:0,SSL://127.0.0.1:0\nlistener.security.protocol.map=A:SASL_PLAINTEXT,SSL:SSL\n\
         {}{}sasl.enabled.mechanisms=PLAIN",
        identity.key_store(),
        sasl_keys("PLAIN", "alice", &PASSWORD)
    );
    let args = Args::with_properties(keys, "").unwrap();
    let (TestBroker { address, broker }, _server) = TestBroker::start(args).await.unwrap();
    // The password as a user name, and then where it belongs.
    let mut client = Client::connect(address).await.unwrap();
    assert!(log_in(&mut client, &PASSWORD).await.error_code == 58 && is_closed(&mut client).await);
    let mut client = Client::connect(address).await.unwrap();
    assert_eq!(log_in(&mut client, "alice").await.error_code, 0);
    let id = StrBytes::from_string(broker.cache.node.id.to_string());
    let resource = DescribeConfigsResource::default().with_resource_type(4).with_resource_name(id);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = client.call(4, &request.with_include_synonyms(true)).await.unwrap();

    let key = identity.key_pem.split(' ').nth(3).unwrap();
    for (shown, expected) in [
        (fs::read_to_string(&path).unwrap(), "failed authentication"),
        (metrics::render(&broker), "kafka_broker_state"),
        (format!("{configs:?}"), "num.partitions"),
        (format!("{:?}", broker.args), "SaslServer"),
    ] {
        assert!(
            shown.contains(expected) && !shown.contains(key) && !shown.contains(&*PASSWORD),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn tokens_are_bare_after_a_handshake_of_version_0() {
    for (password, expected) in [(&**PASSWORD, Some("User:bob")), ("wrong", None)] {
        let mut client = connect("").await;
        assert_eq!(handshake(&mut client, 0, "PLAIN").await, 0);
        client.send(format!("bob\0bob\0{password}").as_bytes()).await.unwrap();
        assert_eq!(client.receive().await.unwrap(), expected.map(|_| Bytes::new()));
        assert_eq!(principal(&mut client).await.as_deref(), expected);
    }
}

#[tokio::test]
async fn a_later_sasl_request_is_illegal_and_the_connection_stays() {
    let mut authenticated = connect("").await;
    assert_eq!(log_in(&mut authenticated, "alice").await.session_lifetime_ms, 0);
    let anonymous = Client::connect(start(&Args::default()).await.0[0]).await.unwrap();
    for (mut client, expected) in [(authenticated, "User:alice"), (anonymous, "User:ANONYMOUS")] {
        assert_eq!(handshake(&mut client, 1, "PLAIN").await, 34);
        assert_eq!(
            send_token(&mut client, 1, format!("\0bob\0{}", *PASSWORD)).await.error_code,
            34
        );
        assert_eq!(principal(&mut client).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_session_is_renewed_only_by_its_user_and_mechanism() {
    let keys =
        "connections.max.reauth.ms=1\nlistener.name.a.plain.connections.max.reauth.ms=600000";
    for (mechanism, user, error_code) in
        [("PLAIN", "alice", 0), ("PLAIN", "bob", 58), ("SCRAM-SHA-256", "alice", 58)]
    {
        let mut client = connect(keys).await;
        assert_eq!(log_in(&mut client, "alice").await.session_lifetime_ms, 600_000);
        assert_eq!(handshake(&mut client, 1, mechanism).await, 0);
        let token = if mechanism == "PLAIN" {
            format!("\0{user}\0{}", *PASSWORD)
        } else {
            format!("n,,n={user},r=a")
        };
        assert_eq!(send_token(&mut client, 1, token).await.error_code, error_code);
        assert_eq!(
            principal(&mut client).await.as_deref(),
            (error_code == 0).then_some("User:alice")
        );
    }
}

#[tokio::test]
async fn an_expired_session_serves_no_request_but_may_be_renewed() {
    let mut client = connect("connections.max.reauth.ms=1").await;
    for _ in 0..2 {
        assert_eq!(log_in(&mut client, "alice").await.error_code, 0);
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(principal(&mut client).await, None);
}

#[tokio::test]
async fn a_broker_reconnects_before_its_session_expires() {
    let args = config("connections.max.reauth.ms=2000");
    let (address, mut peer) = (start(&args).await.0[0], peer(&args));
    let first = call(&mut peer, "127.0.0.1", address).await.unwrap();
    sleep(Duration::from_millis(1_700)).await;
    assert_ne!(call(&mut peer, "127.0.0.1", address).await.unwrap().1, first.1);
}

#[tokio::test]
async fn only_an_authenticated_connection_evicts_an_authenticated_one() {
    let args = config("max.connections=1\nlisteners=A://127.0.0.1:0,B://127.0.0.1:0");
    let addresses = start(&args).await.0;
    let mut alice = Client::connect(addresses[0]).await.unwrap();
    log_in(&mut alice, "alice").await;
    assert!(principal(&mut alice).await.is_some());
    let _anonymous = Client::connect(addresses[1]).await.unwrap();
    // There are four slots for handshakes, so the fifth connection evicts a silent one.
    let mut silent = Vec::new();
    for _ in 0..5 {
        silent.push(Client::connect(addresses[0]).await.unwrap());
    }
    assert!(is_closed(&mut silent[0]).await);
    sleep(Duration::from_millis(300)).await;
    assert_eq!(principal(&mut alice).await.unwrap(), "User:alice");

    let mut bob = Client::connect(addresses[0]).await.unwrap();
    log_in(&mut bob, "bob").await;
    assert!(is_closed(&mut alice).await);
}

#[tokio::test]
async fn connections_and_failed_authentications_are_counted_by_listener() {
    let keys = format!(
        "listeners=A://127.0.0.1:0,B://127.0.0.1:0\n\
         listener.security.protocol.map=A:SASL_PLAINTEXT,B:PLAINTEXT\n{}sasl.enabled.mechanisms=PLAIN",
        sasl_keys("PLAIN", "alice", &PASSWORD)
    );
    let args = Args::with_properties(keys, "").unwrap();
    let (TestBroker { address, broker }, _server) = TestBroker::start(args).await.unwrap();
    let mut probe = Client::connect(address).await.unwrap();
    probe.shut_down().await.unwrap();
    assert!(is_closed(&mut probe).await);
    let mut client = Client::connect(address).await.unwrap();
    assert!(log_in(&mut client, "nobody").await.error_code == 58 && is_closed(&mut client).await);
    let mut client = Client::connect(address).await.unwrap();
    assert_eq!(log_in(&mut client, "alice").await.error_code, 0);
    metrics::assert_has(
        &broker,
        &[
            r#"accepted_connections_total{listener="A"} 3"#,
            r#"connections{listener="A"} 1"#,
            r#"connections{listener="B"} 0"#,
            r#"failed_authentications_total{listener="A"} 1"#,
        ],
    );
}

//! Listeners, TLS and SASL, against a server that responds with the principal of the connection.

pub(crate) mod certificates;
mod chains;
mod jaas;
mod parsers;
mod sasl;
mod store_contents;
mod store_formats;
mod stores;
mod tls;
mod vectors;

use crate::args::Args;
use crate::broker::Broker;
use crate::net::crypto::{self, Hash};
use crate::net::memory_pool::Reservation;
use crate::net::sasl::scram::{mechanism_id, nonce};
use crate::net::server::{ConnectionState, Handler, RequestOutcome, Server};
use crate::net::{Credentials, Frame};
use crate::peers::PeerConnection;
use crate::self_test::client::Client;
use bytes::{Bytes, BytesMut};
use kafka_coordination::metadata::record::{MetadataRecord, Secret, UserScramCredentialRecord};
use kafka_coordination::wire::{Preamble, encode_response};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;

const TIMEOUT: Duration = Duration::from_secs(60);
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// The password of every user.
static PASSWORD: LazyLock<String> = LazyLock::new(|| nonce().unwrap());

/// Responds to `CreateTopics` with the principal and the connection id, and mutes the connection
/// for the request's timeout. A broker handles `ApiVersions`.
struct Echo {
    broker: Broker,
    credentials: Credentials,
    last_disconnected: watch::Sender<Option<u64>>,
}

impl Handler for Echo {
    async fn handle(
        &self,
        peer: &mut ConnectionState,
        frame: Bytes,
        memory: Reservation,
    ) -> RequestOutcome {
        let prefix = Preamble::read(&frame).unwrap();
        if prefix.api_key == ApiKey::ApiVersions as i16 {
            return self.broker.handle(peer, frame, memory).await;
        }
        let timeout_ms =
            u32::from_be_bytes(*frame.last_chunk::<5>().unwrap().first_chunk().unwrap());
        peer.mute(Duration::from_millis(timeout_ms.into()));
        let topic = CreatableTopicResult::default()
            .with_name(StrBytes::from_string(peer.principal.to_string()).into())
            .with_error_message(Some(StrBytes::from_string(peer.id.to_string())));
        let (response, mut bytes) =
            (CreateTopicsResponse::default().with_topics(vec![topic]), BytesMut::new());
        encode_response(prefix, &response.into(), &mut bytes).unwrap();
        peer.response_memory = Some(memory);
        RequestOutcome::Reply(Frame::of([bytes.freeze()]).unwrap())
    }

    async fn api_versions(&self, peer: &mut ConnectionState, frame: Bytes) -> RequestOutcome {
        self.broker.api_versions(peer, frame).await
    }

    fn credentials(&self) -> Credentials {
        self.credentials.clone()
    }

    fn disconnected(&self, id: u64) {
        self.last_disconnected.send_replace(Some(id));
    }
}

fn echo_request() -> CreateTopicsRequest {
    CreateTopicsRequest::default().with_timeout_ms(0)
}

/// The principal and the connection id in a response.
fn echoed(response: &CreateTopicsResponse) -> (String, u64) {
    let topic = &response.topics[0];
    (topic.name.to_string(), topic.error_message.as_ref().unwrap().parse().unwrap())
}

/// The principal of a connection, or `None` if the server closes it.
async fn principal(client: &mut Client) -> Option<String> {
    Some(echoed(&client.call(4, &echo_request()).await.ok()?).0)
}

/// Loads the file of a member whose inter-broker listener `A` has this protocol.
pub(crate) fn member(protocol: &str, keys: &str) -> Result<Args, clap::Error> {
    member_in(&[], protocol, keys)
}

/// Like [`member`], with these environment variables.
fn member_in(variables: &[(&str, &str)], protocol: &str, keys: &str) -> Result<Args, clap::Error> {
    let content = format!(
        "node.id=1\ncontroller.quorum.voters=0@127.0.0.1:1\nlisteners=A://127.0.0.1:0\n\
         inter.broker.listener.name=A\nconnection.failed.authentication.delay.ms=1\n\
         listener.security.protocol.map=A:{protocol},B:PLAINTEXT,CONTROLLER:PLAINTEXT\n{keys}"
    );
    Args::with_environment(content, "", variables)
}

/// The keys of a listener with all mechanisms, and of a login with one of them.
fn sasl_keys(mechanism: &str, user: &str, password: &str) -> String {
    let users = format!("user_alice=\"{0}\" user_bob=\"{0}\"", *PASSWORD);
    let entry =
        format!("{PLAIN_MODULE} required username=\"{user}\" password=\"{password}\" {users};");
    format!(
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n\
         sasl.mechanism.inter.broker.protocol={mechanism}\n\
         listener.name.a.plain.sasl.jaas.config={entry}\n\
         listener.name.a.{}.sasl.jaas.config={entry}\n",
        mechanism.to_lowercase()
    )
}

fn credential_record<'a>(
    user: &'a str,
    hash: Hash,
    keys: &'a [Vec<u8>; 3],
    iterations: i32,
) -> MetadataRecord<'a> {
    let [salt, stored_key, server_key] = keys.each_ref().map(|it| Secret(it.as_slice()));
    let (name, mechanism) = (user.into(), mechanism_id(hash));
    UserScramCredentialRecord { name, mechanism, salt, stored_key, server_key, iterations }.into()
}

/// The credentials of `alice`, and of `impostor`, whose server key is wrong.
fn credentials() -> Credentials {
    let mut credentials = Credentials::default();
    for hash in [Hash::Sha256, Hash::Sha512] {
        let salt = crypto::random::<16>().unwrap().to_vec();
        let salted = hash.pbkdf2(PASSWORD.as_bytes(), &salt, 4_096.try_into().unwrap());
        let stored_key = hash.digest(&hash.hmac(&salted, b"Client Key"));
        for (user, label) in [("alice", "Server Key"), ("impostor", "")] {
            let keys = [salt.clone(), stored_key.clone(), hash.hmac(&salted, label.as_bytes())];
            credentials.apply([credential_record(user, hash, &keys, 4_096)]);
        }
    }
    credentials
}

/// Serves the listeners of `args`, and returns their addresses.
async fn start(args: &Args) -> (Vec<SocketAddr>, Arc<Echo>) {
    static CREDENTIALS: LazyLock<Credentials> = LazyLock::new(credentials);
    let broker = Broker::new(Args::default()).unwrap();
    let (network, stats) = (Arc::clone(&broker.network), Arc::clone(&broker.stats));
    let (credentials, last_disconnected) = (CREDENTIALS.clone(), watch::Sender::default());
    let handler = Arc::new(Echo { broker, credentials, last_disconnected });
    let mut sockets = Vec::new();
    for listener in &args.listeners().all {
        sockets.push((Arc::clone(listener), TcpListener::bind("127.0.0.1:0").await.unwrap()));
    }
    let addresses = sockets.iter().map(|(_, socket)| socket.local_addr().unwrap()).collect();
    tokio::spawn(
        Server { handler: Arc::clone(&handler), network, stats }.run(sockets, args.connections),
    );
    (addresses, handler)
}

fn peer(args: &Args) -> PeerConnection {
    PeerConnection::new("test", &args.listeners().inter_broker)
}

/// Sends a request as one broker does to another. Returns the principal and the connection id.
async fn call(peer: &mut PeerConnection, host: &str, to: SocketAddr) -> io::Result<(String, u64)> {
    Ok(echoed(&peer.call((host, to.port()), 4..=4, TIMEOUT, |_| echo_request()).await?.0))
}

/// The principal of a broker with the config `client` at one with the config `server`.
async fn principal_of(client: &Args, server: &Args) -> io::Result<String> {
    Ok(call(&mut peer(client), "127.0.0.1", start(server).await.0[0]).await?.0)
}

#[tokio::test]
async fn a_muted_connection_is_not_read_and_its_end_is_reported() {
    let (addresses, echo) = start(&Args::default()).await;
    let (mut client, started_at) = (Client::connect(addresses[0]).await.unwrap(), Instant::now());
    let (name, id) = echoed(&client.call(4, &echo_request().with_timeout_ms(200)).await.unwrap());
    assert_eq!(principal(&mut client).await.as_ref(), Some(&name));
    assert!(name == "User:ANONYMOUS" && started_at.elapsed() >= Duration::from_millis(200));
    assert_eq!(*echo.last_disconnected.borrow(), None);
    drop(client);
    let mut notices = echo.last_disconnected.subscribe();
    tokio::time::timeout(TIMEOUT, notices.wait_for(|it| *it == Some(id))).await.unwrap().unwrap();
}

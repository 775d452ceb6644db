//! Dynamic stores and limits of addresses: at the start, in a request, and when they change.

use super::access_configs::{Member, is_served, loader, set};
use super::*;
use crate::net::Connector;
use crate::peers::PeerConnection;
use crate::tests::security::certificates::Identity;
use crate::tests::security::member;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use std::net::SocketAddr;

const TRUSTED: &str = "listener.name.tls.ssl.truststore.certificates";
const LOCATION: &str = "listener.name.tls.ssl.keystore.location";
const PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A broker with a plaintext and a TLS listener, whose key store is a file.
struct Fixture {
    member: Member,
    addresses: [SocketAddr; 2],
    loader: MetadataLoader,
    ca: Identity,
    location: String,
    directory: Directory,
}

impl Fixture {
    async fn new(name: &str, more: &str) -> Self {
        let (directory, ca) =
            (Directory::new(&format!("{name}-stores")).unwrap(), Identity::new("ca", None));
        let location = directory.path().join("own").display().to_string().replace('\\', "/");
        std::fs::write(&location, Identity::new("own", Some(&ca)).key_store()).unwrap();
        let keys = format!(
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TLS:SSL\n\
             ssl.keystore.key=\nssl.keystore.certificate.chain=\nssl.keystore.location={location}\n{}{more}",
            ca.trust_store()
        );
        let member = Member::with(name, &["PLAINTEXT", "TLS"], &keys);
        Self { addresses: member.serve().await, member, loader: loader(), ca, location, directory }
    }

    async fn start(&self) -> Result<(), MembershipError> {
        let quorum = &self.member.quorum;
        *lock(&quorum.loader) = self.loader.clone();
        catch_up(quorum, &lifecycle_config(quorum, &advertised())).await
    }

    /// Writes a config to the metadata log, as the controller does without validation.
    async fn write(&mut self, resource: &str, name: &str, value: Option<&str>) {
        set(&mut self.loader, resource, name, value);
        let (quorum, update) = (&self.member.quorum, self.loader.publish().unwrap());
        // The broker is not registered, so it would publish neither the image nor the ACLs.
        let mut topics = Arc::unwrap_or_clone(quorum.publisher.cache.topics());
        topics.set_image(update.image());
        quorum.publisher.cache.publish(Arc::new(topics));
        quorum.publisher.access.apply(&update);
        start(quorum).0.apply(update).await.unwrap();
    }

    /// Asks the broker to set a config. Returns the error code and its message.
    async fn request(
        &self,
        resource: &'static str,
        name: &'static str,
        value: &str,
    ) -> (i16, String) {
        let config = AlterableConfig::default()
            .with_name(name.into())
            .with_value(Some(value.to_owned().into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(resource.into())
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let mut client = Client::connect(self.addresses[0]).await.unwrap();
        let response = client.call(1, &request).await.unwrap().responses.remove(0);
        (response.error_code, response.error_message.unwrap_or_default().to_string())
    }

    /// Overwrites the key store, and sets its location to the same value.
    async fn rotate(&mut self, content: &str) -> (i16, String) {
        std::fs::write(&self.location, content).unwrap();
        let response = self.request("7", LOCATION, &self.location).await;
        self.write("7", LOCATION, Some(&self.location.clone())).await;
        response
    }

    async fn serves(&self, client: &Arc<Connector>) -> bool {
        let (mut peer, address) =
            (PeerConnection::new("test", client), ("127.0.0.1", self.addresses[1].port()));
        peer.call(address, 0..=0, TIMEOUT, |_| ApiVersionsRequest::default()).await.is_ok()
    }
}

/// It resumes its sessions.
fn client(issuer: &Identity, trusted: &Identity) -> Arc<Connector> {
    let keys = Identity::new("client", Some(issuer)).key_store()
        + &trusted.trust_store()
        + "ssl.endpoint.identification.algorithm=";
    Arc::clone(&member("SSL", &keys).unwrap().listeners().inter_broker)
}

#[tokio::test]
async fn the_start_takes_the_dynamic_stores_or_fails() {
    let (mut it, other) = (Fixture::new("dynamic-start", "").await, Identity::new("other", None));
    let folder = it.directory.path().display().to_string();
    std::fs::write(format!("{folder}/other"), other.key_store()).unwrap();
    for (name, value) in [
        ("config.providers", "d"),
        (
            "config.providers.d.class",
            "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        ),
        (TRUSTED, &format!("${{d:{folder}:other}}")),
        (LOCATION, &format!("{folder}/other")),
    ] {
        set(&mut it.loader, "7", name, Some(value));
    }
    it.start().await.unwrap();
    assert!(it.serves(&client(&other, &other)).await && !it.serves(&client(&it.ca, &other)).await);

    for name in [TRUSTED, "listener.name.controller.ssl.truststore.certificates"] {
        it.member = Member::with(name, &["PLAINTEXT", "TLS"], "");
        it.loader = loader();
        set(&mut it.loader, "7", name, Some("hunter2"));
        let error = it.start().await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("{name}: expected")) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_removed_ca_is_refused_also_in_a_resumed_session() {
    let (mut it, other) = (Fixture::new("dynamic-trust", "").await, Identity::new("other", None));
    it.start().await.unwrap();
    let (old, new, pem) = (client(&it.ca, &it.ca), client(&other, &it.ca), other.trust_store());
    assert_eq!(it.request("7", TRUSTED, &pem).await.0, 0);
    for (resource, name, value, is_replaced) in [
        ("", TRUSTED, Some(&*pem), false),
        ("8", TRUSTED, Some(&pem), false),
        ("7", "ssl.truststore.certificates", Some(&pem), false),
        ("7", TRUSTED, Some(&pem), true),
        ("7", TRUSTED, Some("damaged"), true),
        ("7", TRUSTED, None, false),
    ] {
        it.write(resource, name, value).await;
        assert_eq!(
            [it.serves(&old).await, it.serves(&new).await],
            [!is_replaced, is_replaced],
            "{resource} {name} {value:?}"
        );
    }
}

#[tokio::test]
async fn a_certificate_rotates_if_it_keeps_its_names() {
    for (allowed, refusals) in [
        ("", ["subject", "alternative name"]),
        ("dn", ["", "alternative name"]),
        ("san", ["subject", ""]),
    ] {
        let mut it = Fixture::new(
            &format!("rotation-{allowed}"),
            &format!("ssl.allow.{allowed}.changes=true"),
        )
        .await;
        it.start().await.unwrap();
        let (mut current, subject) = (it.ca.clone(), if allowed == "dn" { "other" } else { "own" });
        for (next, refusal) in [
            (Identity::new("own", None), ""),
            (Identity::with_host("OWN", 2), ""),
            (Identity::with_host("other", 2), refusals[0]),
            (Identity::new(subject, None), refusals[1]),
        ] {
            let (code, message) = it.rotate(&next.key_store()).await;
            assert!((code == 0) == refusal.is_empty() && message.contains(refusal), "{message}");
            current = if code == 0 { next } else { current };
            assert!(it.serves(&client(&it.ca, &current)).await);
        }
        assert!(it.rotate("damaged").await.1.starts_with(LOCATION));
        assert!(it.serves(&client(&it.ca, &current)).await);
    }
}

#[tokio::test]
async fn brokers_move_to_another_ca_in_three_steps() {
    let (mut it, other) = (
        Fixture::new("new-ca", "inter.broker.listener.name=TLS").await,
        Identity::new("other", None),
    );
    it.start().await.unwrap();
    let next = Identity::new("own", Some(&other)).key_store();
    assert!(it.request("7", TRUSTED, &other.trust_store()).await.1.contains("Replace that first"));
    let old = std::fs::read_to_string(&it.location).unwrap();
    assert!(it.rotate(&next).await.1.contains("add its CA"));
    assert_eq!(it.rotate(&old).await.0, 0);

    it.write("7", TRUSTED, Some(&(it.ca.trust_store() + &other.trust_store()))).await;
    assert_eq!(it.rotate(&next).await.0, 0);
    it.write("7", TRUSTED, Some(&other.trust_store())).await;
    assert!(it.serves(&it.member.quorum.node().listeners.inter_broker).await);
    assert!(it.serves(&client(&other, &other)).await && !it.serves(&client(&it.ca, &other)).await);
}

#[tokio::test]
async fn only_valid_configs_are_forwarded() {
    let it = Fixture::new("listener-requests", "ssl.client.auth=none").await;
    for (resource, name, value, refusal) in [
        ("", LOCATION, &*it.location, "broker id must be specified"),
        ("7", "ssl.keystore.location", &it.location, "listener prefix"),
        ("7", TRUSTED, "damaged", "expected certificates"),
        ("", PER_IP, "0", "blocks all addresses"),
        ("", PER_IP, "many", "Invalid value"),
        ("", OVERRIDES, "127.0.0.1:1,,::1:1", "item 2"),
        ("", OVERRIDES, "127.0.0.1:0, ::1:5", ""),
        ("7", PER_IP, "1", ""),
    ] {
        let (code, message) = it.request(resource, name, value).await;
        assert!(
            code == if refusal.is_empty() { 0 } else { 42 } && message.contains(refusal),
            "{name}: {message}"
        );
    }
    // A valid request would be forwarded, so this shows that the store is not read.
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut it = Fixture::new("denied-rotation", authorizer).await;
    it.write("7", LOCATION, None).await;
    assert_eq!(it.request("7", LOCATION, &it.location).await.0, 31);
}

#[tokio::test]
async fn addresses_are_blocked_and_limited() {
    let mut it = Fixture::new("blocked", &format!("{OVERRIDES}=localhost:0")).await;
    let address = it.addresses[0];
    assert!(!is_served(address).await);
    set(&mut it.loader, "", OVERRIDES, Some("127.0.0.9:0"));
    it.start().await.unwrap();
    let mut open = Client::connect(address).await.unwrap();
    open.call(0, &ApiVersionsRequest::default()).await.unwrap();
    for (resource, name, value, expected) in [
        ("", PER_IP, Some("0"), false),
        ("7", OVERRIDES, Some("::ffff:127.0.0.1:100"), true),
        ("7", OVERRIDES, Some("no host:0"), true),
        ("7", OVERRIDES, None, false),
        ("7", PER_IP, Some("100"), true),
        ("7", PER_IP, Some("1"), false),
    ] {
        it.write(resource, name, value).await;
        let served = [is_served(address).await, it.serves(&client(&it.ca, &it.ca)).await];
        assert_eq!(served, [expected; 2], "{name}={value:?}");
    }
    open.call(0, &ApiVersionsRequest::default()).await.unwrap();
    drop(open);
    timeout(TIMEOUT, async { while !is_served(address).await {} }).await.unwrap();
}

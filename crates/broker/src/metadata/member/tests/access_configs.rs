//! Dynamic configs that decide who connects, at the start and later.

use super::*;
use crate::broker::Broker;
use crate::tests::security::certificates::Identity;
use kafka_protocol::messages::{FetchRequest, MetadataRequest};
use std::net::SocketAddr;
use tokio::net::TcpListener;

const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";";
const BLOCKS: &str = "max.connections";

/// Broker 7, with a listener of each name, the first of which is for brokers.
pub(super) struct Member {
    broker: Arc<Broker>,
    pub(super) quorum: Arc<Quorum>,
    _controller: FakeController,
    _directory: Directory,
}

impl Member {
    fn new(name: &str, listeners: &[&str]) -> Self {
        Self::with(name, listeners, "")
    }

    pub(super) fn with(name: &str, listeners: &[&str], more: &str) -> Self {
        let (controller, directory) = (FakeController::start(&[1]), Directory::new(name).unwrap());
        let listeners: Vec<_> = listeners.iter().map(|it| format!("{it}://127.0.0.1:0")).collect();
        let (listeners, identity) = (listeners.join(","), Identity::new("ca", None));
        let file = format!(
            "node.id=7\ncontroller.quorum.voters=1@127.0.0.1:{}\nlisteners={listeners}\n\
             listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT,A:PLAINTEXT,\
             B:PLAINTEXT,TLS:SSL,SASL:SASL_SSL\n\
             ssl.client.auth=required\nlistener.name.tls.ssl.enabled.protocols=TLSv1.3\n\
             sasl.enabled.mechanisms=PLAIN\nlistener.name.sasl.plain.sasl.jaas.config={JAAS}\n{}{}{more}",
            controller.node.port,
            identity.key_store(),
            identity.trust_store(),
        );
        let mut args = Args::with_properties(file, "--cluster-id c").unwrap();
        args.data_dir = Some(directory.path().into());
        let broker = Arc::new(Broker::new(args).unwrap());
        let MetadataSource::Quorum(quorum) = broker.metadata_source.clone() else { panic!() };
        quorum.controller.quorum.send_modify(|state| {
            (state.leader, state.high_watermark) = (Some(controller.node.clone()), Some(0));
        });
        Self { broker, quorum, _controller: controller, _directory: directory }
    }

    pub(super) async fn serve<const N: usize>(&self) -> [SocketAddr; N] {
        let mut sockets = Vec::new();
        for _ in 0..N {
            sockets.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
        }
        let addresses = std::array::from_fn(|index| sockets[index].local_addr().unwrap());
        tokio::spawn(
            Arc::clone(&self.broker).serve(sockets.into_iter().map(|it| vec![it]).collect()),
        );
        addresses
    }
}

pub(super) fn loader() -> MetadataLoader {
    let level = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 30 };
    let mut loader = MetadataLoader::new();
    assert!(loader.load_records(0, [level.into()]).is_empty());
    loader
}

pub(super) fn set(loader: &mut MetadataLoader, resource: &str, name: &str, value: Option<&str>) {
    let (resource_name, value) = (resource.into(), Secret(value.map(Into::into)));
    let record = ConfigRecord { resource_type: 4, resource_name, name: name.into(), value };
    assert!(loader.load_records(0, [record.into()]).is_empty());
}

pub(super) async fn is_served(address: SocketAddr) -> bool {
    let mut client = Client::connect(address).await.unwrap();
    client.call(0, &ApiVersionsRequest::default()).await.is_ok()
}

#[tokio::test]
async fn a_dynamic_config_that_decides_who_connects_stops_the_start() {
    const ALL: &str = "PLAINTEXT, TLS, SASL";
    let member = Member::new("access-configs", &["PLAINTEXT", "TLS", "SASL"]);
    let config = lifecycle_config(&member.quorum, &advertised());
    let same_jaas = format!("7 listener.name.sasl.plain.sasl.jaas.config={JAAS}");
    let mut failures = Vec::new();
    // Each line has the broker id, if any, and a config. The last one concerns these listeners.
    for (lines, concerned) in [
        ("7 listener.name.controller.ssl.cipher.suites=hunter2", "CONTROLLER"),
        ("7 listener.name.tls.ssl.principal.mapping.rules=RULE:a/b/", "TLS"),
        ("7 listener.name.sasl.plain.sasl.jaas.config=hunter2", "SASL"),
        ("7 listener.name.sasl.plain.connections.max.reauth.ms=1", "SASL"),
        ("7 sasl.enabled.mechanisms=SCRAM-SHA-512", "SASL"),
        ("7 principal.builder.class=a.B", ALL),
        ("7 ssl.cipher.suites=a", "TLS, SASL"),
        ("7 ssl.enabled.protocols=TLSv1.2", "SASL"),
        ("7 listener.name.sasl.ssl.client.auth=required", "SASL"),
        ("7 listeners=PLAINTEXT://127.0.0.1:0,TLS://127.0.0.2:0", "TLS, SASL"),
        ("7 listener.security.protocol.map=PLAINTEXT:SSL,TLS:SSL,SASL:SASL_SSL", "PLAINTEXT"),
        (" max.connections=5\n7 max.connections=0", ALL),
        (" max.connections=00", ALL),
        (" listener.name.tls.max.connections=0", "TLS"),
        (" max.connections.per.ip=0\n7 max.connections.per.ip=5", ""),
        (" max.connections=10\n max.connections.per.ip.overrides=::1:0\n num.io.threads=0", ""),
        ("8 listener.name.tls.ssl.truststore.location=/a", ""),
        ("7 listener.name.other.ssl.truststore.location=/a", ""),
        ("7 listener.name.plaintext.ssl.truststore.location=/a", ""),
        ("7 listener.name.controller.plain.sasl.jaas.config=hunter2", ""),
        ("7 listener.name.tls.ssl.keystore.password=hunter2", ""),
        ("7 listener.name.tls.ssl.truststore.type= PEM", ""),
        ("7 listener.name.tls.ssl.client.auth=required", ""),
        ("7 listeners=SASL://127.0.0.1:0, tls://127.0.0.1:0,PLAINTEXT://127.0.0.1:0,C://:1", ""),
        (&same_jaas, ""),
    ] {
        let (mut loader, mut fix) = (loader(), String::new());
        for line in lines.lines() {
            let (resource, config) = line.split_once(' ').unwrap();
            let (name, value) = config.split_once('=').unwrap();
            set(&mut loader, resource, name, Some(value));
            let entity = if resource.is_empty() { "default" } else { "name 7" };
            fix = format!("--entity-{entity} --delete-config {name}`");
        }
        *lock(&member.quorum.loader) = loader;
        let error = catch_up(&member.quorum, &config).await.err().map(|it| it.to_string());
        let is_expected = error.as_ref().map_or(concerned.is_empty(), |it| {
            it.contains(&format!("on {concerned}, and"))
                && it.contains(&fix)
                && !it.contains("hunter2")
        });
        failures.extend((!is_expected).then(|| format!("{lines}: {error:?}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test]
async fn a_later_config_closes_its_client_listeners_until_it_is_deleted() {
    let member = Member::new("closed-listeners", &["PLAINTEXT", "A", "B"]);
    let (addresses, (manager, _heartbeats)) = (member.serve::<3>().await, start(&member.quorum));
    let mut idle = Client::connect(addresses[1]).await.unwrap();
    idle.call(0, &ApiVersionsRequest::default()).await.unwrap();
    let loader = &mut loader();
    for (name, value, expected) in [
        ("listener.name.a.max.connections", Some("0"), [true, false, true]),
        (BLOCKS, Some("0"), [true, false, false]),
        ("listener.name.a.max.connections", None, [true, false, false]),
        (BLOCKS, None, [true; 3]),
    ] {
        set(loader, "", name, value);
        manager.apply(loader.publish().unwrap()).await.unwrap();
        for (address, expected) in addresses.into_iter().zip(expected) {
            assert_eq!(is_served(address).await, expected, "{name}={value:?}");
        }
        let closed = timeout(Duration::from_secs(60), idle.receive()).await.unwrap();
        assert!(!matches!(closed, Ok(Some(_))));
        assert_eq!(*manager.stop.borrow(), Shutdown::NotRequested);
    }
}

#[tokio::test]
async fn a_sole_listener_is_closed_to_all_but_brokers() {
    let member = Member::new("sole-listener", &["PLAINTEXT"]);
    let ([address], (manager, _heartbeats)) = (member.serve().await, start(&member.quorum));
    let loader = &mut loader();
    for value in [Some("0"), None] {
        set(loader, "7", BLOCKS, value);
        manager.apply(loader.publish().unwrap()).await.unwrap();
        let client = async || Client::connect(address).await.unwrap();
        let fetch = |replica_id: i32| FetchRequest::default().with_replica_id(replica_id.into());
        let served = [
            is_served(address).await,
            client().await.call(12, &fetch(8)).await.is_ok(),
            client().await.call(12, &fetch(-1)).await.is_ok(),
            client().await.call(12, &MetadataRequest::default()).await.is_ok(),
        ];
        assert_eq!(served, [true, true, value.is_none(), value.is_none()]);
    }
}

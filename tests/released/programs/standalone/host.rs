//! A host of the whole broker that sets each config, authorizes its clients, and is taken over.

use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::dispatch::{IdMatcher, Operation, Resource};
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, BrokerError, CallError, ConnectionId, Output, StorageRequest,
    StorageResponse,
};
use kafka_coordination::{SeededRandom, SystemClock};
use std::collections::BTreeMap;

type Objects = BTreeMap<String, Bytes>;

fn config() -> BrokerConfig {
    let mut config = BrokerConfig::new("localhost", 9092).with_regex_compiler(|pattern| {
        let pattern = pattern.to_owned();
        Some(Box::new(move |name: &str| name == pattern) as IdMatcher)
    });
    config.advertised_host = "kafka.internal".into();
    config.advertised_port = 9093;
    config.auto_create_topics = true;
    config.default_partitions = 4;
    config.ignores_replication_factor = true;
    config.topic_defaults.insert("compression.type".into(), "zstd".into());
    config.partitions_max = 100;
    config.connections_max = 10;
    config.connection_idle_ms = 600_000;
    config.pipelined_requests_max = 5;
    config.response_bytes_max = 1 << 20;
    config.queued_bytes_max = 1 << 20;
    config.write_bytes_max = 1 << 20;
    config.writes_in_flight_max = 8;
    config.write_interval_ms = 0;
    config.checkpoint_writes = 10;
    config.retention_check_interval_ms = 60_000;
    config.groups = Default::default();
    config.transactions = Default::default();
    config.producers = Default::default();
    config.fetch_sessions = Default::default();
    config
}

fn execute(request: StorageRequest, objects: &mut Objects) -> StorageResponse {
    let found = |it: Option<Bytes>| it.map_or(StorageResponse::NotFound, StorageResponse::Bytes);
    match request {
        StorageRequest::Create { name, .. } if objects.contains_key(&name) => {
            StorageResponse::AlreadyExists
        }
        StorageRequest::Create { name, buffers, .. } => {
            objects.insert(name, buffers.concat().into());
            StorageResponse::Done
        }
        StorageRequest::Read { name, .. } => found(objects.get(&name).cloned()),
        StorageRequest::ReadRange { name, range, .. } => {
            found(objects.get(&name).map(|it| it.slice(range)))
        }
        StorageRequest::List { prefix, start_after, .. } => {
            let names = objects.keys().filter(|it| it.starts_with(&prefix) && **it > start_after);
            StorageResponse::Names(names.cloned().collect())
        }
        StorageRequest::Delete { name, .. } => {
            objects.remove(&name);
            StorageResponse::Done
        }
    }
}

struct Host {
    broker: Broker,
    clock: SystemClock,
    is_ready: bool,
}

impl Host {
    fn start(seed: u64, objects: &mut Objects) -> Self {
        let broker = Broker::new(config(), SeededRandom::new(seed)).unwrap();
        let mut host = Self { broker, clock: SystemClock::new(), is_ready: false };
        host.poll(objects).unwrap();
        assert!(host.is_ready);
        host
    }

    fn poll(&mut self, objects: &mut Objects) -> Result<(), BrokerError> {
        while let Some(output) = self.broker.poll(&self.clock)? {
            match output {
                Output::Ready => self.is_ready = true,
                Output::Send { connection, .. } => self.broker.sent(connection).unwrap(),
                Output::Storage { id, request, .. } => {
                    self.broker.complete(id, execute(request, objects)).unwrap();
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends version 1 of `Metadata` for a topic whose name has one letter.
    fn create(&mut self, client: ConnectionId, topic: u8) -> Result<(), CallError> {
        let frame = [&b"\0\x03\0\x01\0\0\0\x07\xff\xff\0\0\0\x01\0\x01"[..], &[topic]].concat();
        self.broker.receive(client, frame.into())
    }
}

#[test]
fn an_invalid_config_is_named() {
    let mut config = config();
    config.default_partitions = 0;
    let error = config.validate().unwrap_err();
    assert!(matches!(error, BrokerError::Config { name: "default_partitions", .. }));
}

#[test]
fn a_successor_has_the_authorized_topic_and_fences_the_first_broker() {
    let objects = &mut Objects::new();
    let mut first = Host::start(1, objects);
    let authorizer = |_: Operation, it: Resource<'_>| matches!(it, Resource::Topic("a" | "c"));
    let client = first.broker.connect_with_authorizer([127, 0, 0, 1].into(), authorizer).unwrap();
    for topic in [b'a', b'b'] {
        first.create(client, topic).unwrap();
        first.poll(objects).unwrap();
    }
    let stats = first.broker.stats();
    assert_eq!((stats.connections, stats.partitions, stats.queued_bytes), (1, 4, 0));

    let mut second = Host::start(2, objects);
    assert_eq!(second.broker.stats().partitions, 4);
    assert!(second.broker.stats().leader_epoch > stats.leader_epoch);
    assert_eq!(second.create(client, b'c'), Err(CallError::ConnectionClosed));

    first.create(client, b'c').unwrap();
    assert_eq!(first.poll(objects), Err(BrokerError::Fenced));
}

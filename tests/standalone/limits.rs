//! The values of `BrokerConfig`, and the calls that a host must not make.

use crate::client::{FETCH, PRODUCE, batch, batches, error, fetch, metadata, produce, produced};
use crate::events::events;
use crate::host::{Host, Store, config, execute, frame};
use crate::topic_client::{CREATE_TOPICS, create_topics};
use kafka_coordination::group::streams::StreamsConfig;
use kafka_coordination::producer::{Compression, ProducerConfig};
use kafka_coordination::wire::kafka_protocol::messages::DescribeClusterRequest;
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, BrokerError, CallError, ConnectionId, StorageResponse,
};
use kafka_coordination::{ErrorCode, SeededRandom};
use std::time::Duration;

fn changed(change: impl FnOnce(&mut BrokerConfig)) -> BrokerConfig {
    let mut config = config();
    change(&mut config);
    config
}

/// Sends `count` batches of one record, each with a poll of its own.
fn send_batches(host: &mut Host, count: usize) -> ConnectionId {
    let client = host.connect();
    for _ in 0..count {
        host.send(client, PRODUCE, produce("orders", 0, batch(&["a"])));
    }
    client
}

#[test]
fn an_invalid_config_is_named() {
    type Change = fn(&mut BrokerConfig);
    let cases: &[(&str, Change)] = &[
        ("advertised_host", |it| it.advertised_host.clear()),
        ("advertised_host", |it| it.advertised_host = "h".repeat(1 << 15)),
        ("advertised_port", |it| it.advertised_port = 0),
        ("default_partitions", |it| it.default_partitions = 0),
        ("default_partitions", |it| it.default_partitions = 100_001),
        ("topic_defaults", |it| it.topic_defaults = [("retention.ms".into(), "x".into())].into()),
        ("topic_defaults", |it| it.topic_defaults = [("no.such".into(), "1".into())].into()),
        ("partitions_max", |it| it.partitions_max = 0),
        ("partitions_max", |it| it.partitions_max = 1_000_001),
        ("connections_max", |it| it.connections_max = 0),
        ("connection_idle_ms", |it| it.connection_idle_ms = 0),
        ("pipelined_requests_max", |it| it.pipelined_requests_max = 0),
        ("response_bytes_max", |it| it.response_bytes_max = 0),
        ("queued_bytes_max", |it| it.queued_bytes_max = 0),
        ("write_bytes_max", |it| it.write_bytes_max = 0),
        ("write_bytes_max", |it| it.write_bytes_max = (1 << 30) + 1),
        ("writes_in_flight_max", |it| it.writes_in_flight_max = 0),
        ("writes_in_flight_max", |it| it.writes_in_flight_max = 17),
        ("write_interval_ms", |it| it.write_interval_ms = -1),
        ("write_interval_ms", |it| it.write_interval_ms = 60_001),
        ("checkpoint_writes", |it| it.checkpoint_writes = 0),
        ("retention_check_interval_ms", |it| it.retention_check_interval_ms = 0),
        ("groups", |it| it.groups = it.groups.clone().with_session_timeouts_ms(2, 1)),
        ("groups", |it| {
            it.groups = it.groups.clone().with_streams_groups(StreamsConfig::default());
        }),
        ("transactions", |it| it.transactions = it.transactions.clone().with_ids_max(0)),
        ("producers", |it| {
            it.producers = ProducerConfig::default().with_expiration(Duration::ZERO);
        }),
        ("fetch_sessions", |it| {
            it.fetch_sessions = it.fetch_sessions.clone().with_slots(1).unwrap();
        }),
    ];
    for (field, change) in cases {
        let config = changed(change);
        let error = config.validate().unwrap_err();
        assert!(matches!(error, BrokerError::Config { name, .. } if name == *field), "{error}");
        assert_eq!(Broker::new(config, SeededRandom::new(0)).unwrap_err(), error);
    }
}

#[test]
fn the_least_and_the_largest_limits_serve() {
    let least = changed(|it| {
        it.partitions_max = 2;
        it.connections_max = 1;
        it.connection_idle_ms = 1;
        it.pipelined_requests_max = 1;
        it.response_bytes_max = 1;
        it.queued_bytes_max = 1;
        it.write_bytes_max = 1;
        it.checkpoint_writes = 1;
        it.retention_check_interval_ms = 1;
    });
    let largest = changed(|it| {
        it.partitions_max = 1_000_000;
        it.connections_max = usize::MAX;
        it.connection_idle_ms = i64::MAX;
        it.pipelined_requests_max = usize::MAX;
        it.response_bytes_max = usize::MAX;
        it.queued_bytes_max = usize::MAX;
        it.write_bytes_max = 1 << 30;
        it.writes_in_flight_max = 16;
        it.checkpoint_writes = u64::MAX;
        it.retention_check_interval_ms = i64::MAX;
    });
    for config in [least, largest] {
        let mut host = Host::with_orders(config);
        let mut producer = host.start_producer(Some("t"));
        assert_eq!(host.produce_as(producer, 0, "a"), Ok(0));
        assert_eq!(host.produce_as(producer, 1, "b"), Ok(1));
        host.end_transaction(&mut producer, true);
        host.advance(100);
        host.reload();
        assert_eq!(host.read_committed("orders", 0), ["a", "b"]);
    }
}

#[test]
fn a_default_that_compresses_needs_the_codecs() {
    let with_default = |value: &str| {
        changed(|it| it.topic_defaults = [("compression.type".into(), value.into())].into())
    };
    for value in ["producer", "uncompressed"] {
        assert_eq!(with_default(value).validate(), Ok(()));
    }
    let config = with_default("gzip");
    if cfg!(feature = "codecs") {
        let mut host = Host::with_orders(config);
        host.produce("orders", 0, batch(&["a"])).unwrap();
        let response = host.request(FETCH, fetch("orders", &[(0, 0)]));
        let records = response.responses[0].partitions[0].records.as_ref().unwrap();
        assert_eq!(batches(records).next().unwrap().header().compression, Compression::Gzip);
    } else {
        let refused = config.validate();
        assert!(matches!(refused, Err(BrokerError::Config { name: "topic_defaults", .. })));
    }
}

#[test]
fn an_ignored_replication_factor_must_be_valid_and_gives_one_replica() {
    let refused = ErrorCode::InvalidReplicationFactor;
    for (is_ignored, factor, expected) in
        [(false, 3, refused), (true, 0, refused), (true, 3, ErrorCode::None)]
    {
        let mut host = Host::new(changed(|it| it.ignores_replication_factor = is_ignored));
        let mut request = create_topics("orders", 1, &[]);
        request.topics[0].replication_factor = factor;
        let created = host.request(CREATE_TOPICS, request).topics.remove(0);
        assert_eq!(error(created.error_code), expected);
        if expected == ErrorCode::None {
            let topic = host.request(12, metadata("orders")).topics.remove(0);
            assert_eq!(
                (created.replication_factor, topic.partitions[0].replica_nodes.len()),
                (1, 1)
            );
        }
    }
}

#[test]
fn partitions_max_refuses_new_topics_and_no_load() {
    let mut host = Host::with_orders(changed(|it| it.partitions_max = 3));
    let refused = host.request(CREATE_TOPICS, create_topics("large", 2, &[]));
    assert_ne!(error(refused.topics[0].error_code), ErrorCode::None);
    host.auto_create("small");
    assert_ne!(host.request(12, metadata("another")).topics[0].error_code, 0);
    host.config.partitions_max = 1;
    host.reload();
    assert_eq!(host.broker.stats().partitions, 3);
    assert_eq!(host.produce("orders", 1, batch(&["a"])), Ok(0));
}

#[test]
fn writes_are_limited_in_size_and_number() {
    let mut host = Host::with_orders(changed(|it| {
        it.write_bytes_max = 2 * batch(&["a"]).len();
        it.writes_in_flight_max = 3;
    }));
    host.hold_writes();
    send_batches(&mut host, 8);
    assert_eq!(host.held.len(), 3);
    host.release_one(0);
    assert_eq!((host.held.len(), host.log_range("orders", 0).end), (3, 1));
    host.release();
    // Three writes of one batch, and five batches that were queued meanwhile.
    assert_eq!(host.created("journal/").len(), 3 + 3);
    assert_eq!(host.produce("orders", 0, batch(&[&"large".repeat(100)])), Ok(8));
}

#[test]
fn a_write_waits_for_the_interval_unless_it_is_full() {
    let mut host = Host::with_orders(config());
    host.config.write_interval_ms = 100;
    host.config.write_bytes_max = 3 * batch(&["a"]).len();
    host.reload();
    send_batches(&mut host, 3);
    host.advance(99);
    assert_eq!(host.log_range("orders", 0).end, 1);
    host.advance(1);
    send_batches(&mut host, 2);
    assert_eq!(host.log_range("orders", 0).end, 3);
    send_batches(&mut host, 1);
    assert_eq!(host.log_range("orders", 0).end, 6);
}

#[test]
fn a_reached_limit_is_logged_once_in_ten_seconds() {
    let mut host = Host::with_orders(changed(|it| it.queued_bytes_max = 1));
    host.hold_writes();
    send_batches(&mut host, 1);
    let warnings = [0, 9_999, 1].map(|ms| {
        host.advance(ms);
        let events = events(|| _ = send_batches(&mut host, 3));
        events.iter().filter(|it| it.starts_with("WARN") && it.contains("queued_bytes_max")).count()
    });
    assert_eq!(warnings, [1, 0, 1]);
}

#[test]
fn a_request_that_is_not_served_or_is_malformed_is_logged_once_in_ten_seconds() {
    let not_served = frame(0, 1, DescribeClusterRequest::default());
    let whole = frame(12, 1, metadata("orders"));
    let cut = whole.slice(..whole.len() - 4);
    for (frame, fields) in
        [(not_served, "api_key=60 api_version=0"), (cut, "api_key=3 api_version=12")]
    {
        let mut host = Host::new(config());
        let warnings = [0, 9_999, 1].map(|ms| {
            host.advance(ms);
            let events = events(|| {
                let client = host.connect();
                host.broker.receive(client, frame.clone()).unwrap();
                host.poll();
                assert!(host.is_closed(client));
            });
            events.iter().filter(|it| it.starts_with("WARN") && it.contains(fields)).count()
        });
        assert_eq!(warnings, [1, 0, 1], "{fields}");
    }
}

#[test]
fn by_default_thousands_of_clients_can_connect() {
    let mut host = Host::with_orders(config());
    let clients: Vec<_> = (0..5_000).map(|_| host.connect()).collect();
    assert!(!clients.iter().any(|it| host.is_closed(*it)));
}

#[test]
fn a_request_beyond_the_pipeline_closes_its_connection() {
    let mut host = Host::with_orders(changed(|it| it.pipelined_requests_max = 2));
    let client = send_batches(&mut host, 2);
    host.take_frame(client).unwrap();
    host.send(client, PRODUCE, produce("orders", 0, batch(&["a"])));
    let excess = frame(PRODUCE, 0, produce("orders", 0, batch(&["b"])));
    assert!(matches!(host.broker.receive(client, excess.clone()), Err(CallError::Misuse { .. })));
    assert_eq!(host.broker.receive(client, excess), Err(CallError::ConnectionClosed));
    host.poll();
    assert!(host.is_closed(client));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a"; 3]);
}

#[test]
fn only_a_response_can_be_sent() {
    let mut host = Host::with_orders(config());
    host.hold_writes();
    let client = host.connect();
    let pending = host.send(client, PRODUCE, produce("orders", 0, batch(&["a"])));
    let before = host.broker.stats();
    assert!(matches!(host.broker.sent(client), Err(CallError::Misuse { .. })));
    assert_eq!(host.broker.stats(), before);
    host.release();
    assert_eq!(produced(&host.response(pending)), Ok(0));
    assert!(matches!(host.broker.sent(client), Err(CallError::Misuse { .. })));
}

#[test]
fn a_connection_that_has_ended_takes_no_request() {
    let mut host = Host::with_orders(config());
    let request = frame(PRODUCE, 0, produce("orders", 0, batch(&["a"])));
    let of_former_broker = host.connect();
    host.reload();
    let [polled, unpolled, open] = [(); 3].map(|()| host.connect());
    host.disconnect(polled);
    host.broker.disconnect(unpolled);
    for client in [of_former_broker, polled, unpolled] {
        assert_eq!(host.broker.receive(client, request.clone()), Err(CallError::ConnectionClosed));
        assert_eq!(host.broker.sent(client), Ok(()));
        host.broker.disconnect(client);
    }
    assert_eq!(produced(&host.call(open, PRODUCE, produce("orders", 0, batch(&["b"])))), Ok(0));
}

#[test]
fn a_response_of_the_storage_must_fit_a_request_in_progress() {
    let mut host = Host::with_orders(config());
    host.hold_writes();
    send_batches(&mut host, 1);
    let (of_former_broker, _) = host.held[0];
    host.reload();
    host.hold_writes();
    let client = send_batches(&mut host, 1);
    let (id, _) = host.held[0];
    for (id, response) in [
        (of_former_broker, StorageResponse::Done),
        (id, StorageResponse::NotFound),
        (id, StorageResponse::Bytes("bytes".into())),
        (id, StorageResponse::Names(Vec::new())),
    ] {
        assert!(matches!(host.broker.complete(id, response), Err(CallError::Misuse { .. })));
        host.poll();
        assert!(!host.has_response(client));
    }
    host.release();
    assert!(host.has_response(client));
    let repeated = host.broker.complete(id, StorageResponse::Done);
    assert!(matches!(repeated, Err(CallError::Misuse { .. })));
}

#[test]
fn a_list_of_names_without_their_folder_is_rejected() {
    let mut host = Host::unloaded(config(), Store::new());
    host.holds = |_| true;
    host.poll();
    let (id, request) = host.held.pop_front().unwrap();
    let names = StorageResponse::Names(vec![format!("{:020}", 1)]);
    assert!(matches!(host.broker.complete(id, names), Err(CallError::Misuse { .. })));
    host.broker.complete(id, execute(&mut host.store, &request)).unwrap();
    host.release();
    host.poll();
    assert!(host.is_ready);
}

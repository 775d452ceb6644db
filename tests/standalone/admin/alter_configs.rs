//! `IncrementalAlterConfigs` and `AlterConfigs`.

use super::{
    BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, add, configured, create, delete,
    delete_records, low_watermark, outcome, topic,
};
use crate::client::{batch, error, text};
use crate::host::{Host, START_MS, config};
use crate::topic_client::{ALTER_CONFIGS, set_configs};
use kafka_coordination::ErrorCode::{
    self, InvalidConfig, InvalidRequest, InvalidTopicException, PolicyViolation, RequestTimedOut,
    UnknownTopicOrPartition,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_request,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use kafka_coordination::wire::standalone::Import;
use kafka_coordination::{Timestamp, TopicId};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

const OK: ErrorCode = ErrorCode::None;
const POLICY: &str = "cleanup.policy";
const RETENTION: &str = "retention.ms";
const CHECK_INTERVAL_MS: i64 = 1_000;

type Change<'a> = (&'a str, i8, Option<&'a str>);

pub(super) fn resource(kind: i8, name: &str, changes: &[Change<'_>]) -> AlterConfigsResource {
    let config = |&(name, operation, value): &Change<'_>| {
        let config = AlterableConfig::default().with_name(text(name));
        config.with_config_operation(operation).with_value(value.map(text))
    };
    let resource = AlterConfigsResource::default().with_resource_type(kind);
    resource.with_resource_name(text(name)).with_configs(changes.iter().map(config).collect())
}

pub(super) fn alter(
    resources: impl IntoIterator<Item = AlterConfigsResource>,
) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest::default().with_resources(resources.into_iter().collect())
}

fn alter_orders(changes: &[Change<'_>]) -> IncrementalAlterConfigsRequest {
    alter([resource(TOPIC, "orders", changes)])
}

fn replace(kind: i8, name: &str, configs: &[(&str, Option<&str>)]) -> AlterConfigsRequest {
    let config = |&(name, value): &(&str, Option<&str>)| {
        let config = alter_configs_request::AlterableConfig::default();
        config.with_name(text(name)).with_value(value.map(text))
    };
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.iter().map(config).collect());
    AlterConfigsRequest::default().with_resources(vec![resource])
}

fn outcomes(host: &mut Host, request: IncrementalAlterConfigsRequest) -> Vec<(ErrorCode, String)> {
    let responses = host.request(ALTER_CONFIGS, request).responses;
    responses.iter().map(|it| outcome(it.error_code, it.error_message.as_ref())).collect()
}

#[track_caller]
fn change(host: &mut Host, changes: &[Change<'_>]) {
    assert_eq!(outcomes(host, alter_orders(changes)), [(OK, String::new())]);
}

/// A broker with the topic `orders`, of one partition.
fn start(configs: &[(&str, &str)]) -> Host {
    let mut config = config();
    config.retention_check_interval_ms = CHECK_INTERVAL_MS;
    let mut host = Host::new(config);
    add(&mut host, configured("orders", configs));
    host.requests.clear();
    host
}

#[test]
fn each_version_changes_the_configs_that_it_names_or_else_replaces_all() {
    let host = &mut start(&[("segment.ms", "9")]);
    for version in 0..=1 {
        let request = set_configs("orders", &[(RETENTION, &version.to_string())]);
        let result = host.request(version, request).responses.remove(0);
        assert_eq!((result.error_code, result.error_message), (0, None));
        assert_eq!((result.resource_type, result.resource_name.as_str()), (TOPIC, "orders"));
        assert_eq!(
            host.own_configs("orders"),
            [&format!("retention.ms={version}"), "segment.ms=9"]
        );
    }
    for version in 0..=2 {
        let request = replace(TOPIC, "orders", &[("flush.ms", Some(&version.to_string()))]);
        let result = host.request(version, request).responses.remove(0);
        assert_eq!((result.error_code, result.error_message), (0, None));
        assert_eq!((result.resource_type, result.resource_name.as_str()), (TOPIC, "orders"));
        host.reload();
        assert_eq!(host.own_configs("orders"), [format!("flush.ms={version}")]);
    }
}

#[test]
fn a_list_begins_with_kafkas_default_and_has_no_item_twice() {
    let mut config = config();
    config.topic_defaults.insert(POLICY.into(), "compact".into());
    let host = &mut Host::with_orders(config);
    for (operation, value, expected) in [
        (APPEND, Some("compact,delete,compact,,"), Some("delete,compact")),
        (SUBTRACT, Some("delete,other"), Some("compact")),
        (SUBTRACT, Some(" compact"), Some("compact")),
        (APPEND, Some(","), Some("compact")),
        (SUBTRACT, Some("compact"), Some("")),
        (APPEND, Some("delete"), Some("delete")),
        (DELETE, None, None),
    ] {
        change(host, &[(POLICY, operation, value)]);
        let expected = Vec::from_iter(expected.map(|it| format!("{POLICY}={it}")));
        assert_eq!(host.own_configs("orders"), expected, "{operation} {value:?}");
    }
    let replicas = "leader.replication.throttled.replicas";
    change(host, &[(replicas, SET, Some("0:1,1:1,0:1"))]);
    change(host, &[(replicas, SUBTRACT, Some("0:1"))]);
    assert_eq!(host.own_configs("orders"), [format!("{replicas}=1:1,0:1")]);
}

#[test]
fn an_invalid_change_gets_kafkas_error_and_changes_nothing() {
    let host = &mut start(&[("max.compaction.lag.ms", "5")]);
    let long = "0".repeat(32_767);
    let too_long = "The configuration value cannot be added because it exceeds the maximum value \
                    size of 32767 bytes.";
    let valid = ("segment.ms", SET, Some("9"));
    for (invalid, code, message) in [
        (valid, InvalidRequest, "Error due to duplicate config keys"),
        ((POLICY, APPEND, None), InvalidRequest, "Null value not supported for : cleanup.policy"),
        ((POLICY, 4, Some("")), InvalidRequest, "Unknown operations type 4"),
        (("nonsense", SET, Some("1")), InvalidConfig, "Unknown topic config name: nonsense"),
        (
            (RETENTION, SET, Some("soon")),
            InvalidConfig,
            "Invalid value soon for configuration retention.ms: Not a number of type LONG",
        ),
        (
            (RETENTION, APPEND, Some("1")),
            InvalidConfig,
            "Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            ("nonsense", SUBTRACT, Some("1")),
            InvalidConfig,
            "Can't SUBTRACT to key nonsense because its type is not LIST.",
        ),
        (
            ("min.compaction.lag.ms", SET, Some("6")),
            InvalidConfig,
            "conflict topic config setting min.compaction.lag.ms (6) > max.compaction.lag.ms (5)",
        ),
        ((POLICY, APPEND, Some(&long)), InvalidConfig, too_long),
    ] {
        for validate_only in [false, true] {
            let request = alter_orders(&[valid, invalid]).with_validate_only(validate_only);
            assert_eq!(outcomes(host, request), [(code, message.into())]);
        }
    }
    let result = host.request(2, replace(TOPIC, "orders", &[(POLICY, None)])).responses.remove(0);
    assert_eq!(error(result.error_code), InvalidRequest);
    assert_eq!(host.requests, []);
}

#[test]
fn a_validation_and_a_change_without_an_effect_write_nothing() {
    let host = &mut start(&[(RETENTION, "7")]);
    let request = set_configs("orders", &[(RETENTION, "8")]).with_validate_only(true);
    assert_eq!(outcomes(host, request)[0].0, OK);
    let request = replace(TOPIC, "orders", &[]).with_validate_only(true);
    assert_eq!(host.request(2, request).responses[0].error_code, 0);
    change(host, &[(RETENTION, SET, Some("7")), ("nonsense", DELETE, None)]);
    assert_eq!(host.requests, []);
    assert_eq!(host.own_configs("orders"), ["retention.ms=7"]);
}

#[test]
fn each_resource_fails_alone_and_only_topics_can_be_altered() {
    let host = &mut start(&[]);
    add(host, topic("twice", 1));
    let repeated = "Each resource must appear at most once.";
    let no_topic = "This broker can only alter the configs of topics.";
    let cases = [
        (TOPIC, "twice", InvalidRequest, repeated),
        (TOPIC, "absent", UnknownTopicOrPartition, "The topic 'absent' does not exist."),
        (TOPIC, "", InvalidRequest, "Default topic resources are not allowed."),
        (TOPIC, ".", InvalidTopicException, "Topic name is invalid: '.' is not allowed"),
        (TOPIC, "orders", OK, ""),
        (TOPIC, "twice", InvalidRequest, repeated),
        (BROKER, "1", InvalidRequest, no_topic),
        (BROKER_LOGGER, "1", InvalidRequest, no_topic),
        (CLIENT_METRICS, "orders", InvalidRequest, no_topic),
        (GROUP, "orders", InvalidRequest, no_topic),
        (3, "orders", InvalidRequest, "Unknown resource type 3"),
    ];
    let set = [(RETENTION, SET, Some("7"))];
    let request = alter(cases.map(|(kind, name, ..)| resource(kind, name, &set)));
    assert_eq!(outcomes(host, request), cases.map(|(.., code, message)| (code, message.into())));
    assert_eq!(host.own_configs("orders"), ["retention.ms=7"]);
    assert!(host.own_configs("twice").is_empty());

    // Kafka validates the configs before it looks for the topic.
    assert_eq!(outcomes(host, set_configs("absent", &[("nonsense", "1")]))[0].0, InvalidConfig);
    let result = host.request(2, replace(BROKER_LOGGER, "1", &[])).responses.remove(0);
    assert_eq!(result.error_message.as_deref(), Some("Unknown resource type 8"));
}

#[test]
fn a_change_takes_effect_and_gets_its_response_once_it_is_stored() {
    let host = &mut start(&[]);
    let large = || batch(&[&"x".repeat(200)]);
    host.produce("orders", 0, large()).unwrap();
    let client = host.connect();
    host.hold_writes();
    let request = set_configs("orders", &[("max.message.bytes", "100"), (RETENTION, "60000")]);
    let pending = host.send(client, ALTER_CONFIGS, request);
    assert!(!host.has_response(client) && host.own_configs("orders").is_empty());
    host.release();
    assert_eq!(host.response(pending).responses[0].error_code, 0);

    for _ in 0..2 {
        assert_eq!(host.produce("orders", 0, large()), Err(ErrorCode::MessageTooLarge));
        assert_eq!(host.log_range("orders", 0), 0..1);
        host.reload();
    }
    host.advance(60_000 + CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 1..1);
    change(host, &[("max.message.bytes", DELETE, None)]);
    assert_eq!(host.produce("orders", 0, large()), Ok(1));
}

#[test]
fn no_record_is_deleted_by_a_config_whose_change_is_queued() {
    let host = &mut start(&[(RETENTION, "5000")]);
    host.produce("orders", 0, batch(&["a"])).unwrap();
    let clients = [(); 3].map(|()| host.connect());
    host.hold_writes();
    host.send(clients[0], ALTER_CONFIGS, set_configs("orders", &[(RETENTION, "-1")]));
    host.advance(10_000);
    host.send(clients[1], ALTER_CONFIGS, set_configs("orders", &[(POLICY, "compact")]));
    let refused = host.send(clients[2], 2, delete_records("orders", 0, 1));
    assert!(!host.has_response(clients[2]));
    host.release();
    assert_eq!(low_watermark(&host.response(refused)), Err(PolicyViolation));
    assert_eq!(host.log_range("orders", 0), 0..1);
}

#[test]
fn a_change_builds_on_the_queued_ones() {
    let host = &mut Host::new(config());
    let clients = [(); 5].map(|()| host.connect());
    host.hold_writes();
    host.send(clients[0], 7, create([configured("orders", &[(POLICY, "compact")])]));
    let append = || alter_orders(&[(POLICY, APPEND, Some("delete"))]);
    let mut pending = vec![host.send(clients[1], ALTER_CONFIGS, append())];
    pending.push(host.send(clients[2], ALTER_CONFIGS, append()));
    // The creation is stored, and the first change is not.
    host.release_one(0);
    pending.push(host.send(clients[3], ALTER_CONFIGS, append().with_validate_only(true)));
    pending.push(host.send(clients[4], ALTER_CONFIGS, set_configs("orders", &[(RETENTION, "7")])));
    assert!(!clients[1..].iter().any(|it| host.has_response(*it)));
    host.release();
    assert!(pending.into_iter().all(|it| host.response(it).responses[0].error_code == 0));
    host.reload();
    assert_eq!(host.own_configs("orders"), ["cleanup.policy=compact,delete", "retention.ms=7"]);
}

#[test]
fn a_change_between_a_deletion_and_a_creation_reaches_neither_topic() {
    let host = &mut start(&[]);
    let clients = [(); 5].map(|()| host.connect());
    host.hold_writes();
    let set = |name| set_configs("orders", &[(name, "7")]);
    let before = host.send(clients[0], ALTER_CONFIGS, set("flush.ms"));
    host.send(clients[1], 6, delete("orders"));
    let between = host.send(clients[2], ALTER_CONFIGS, set(RETENTION));
    host.send(clients[3], 7, create([topic("orders", 1)]));
    let after = host.send(clients[4], ALTER_CONFIGS, set("segment.ms"));
    assert!(!clients.iter().any(|it| host.has_response(*it)));
    host.release();
    let codes = [before, between, after].map(|it| error(host.response(it).responses[0].error_code));
    assert_eq!(codes, [OK, UnknownTopicOrPartition, OK]);
    host.reload();
    assert_eq!(host.own_configs("orders"), ["segment.ms=7"]);
}

#[test]
fn configs_change_between_the_steps_of_a_checkpoint() {
    let topics = ["a", "b", "c", "d"];
    let mut first = Host::new(config());
    for topic in topics {
        first.add_topic(topic, 1_200, &[(POLICY, "compact")]);
    }
    first.config.checkpoint_writes = 1;
    let mut host = Host::unloaded(first.config, first.store);
    while !host.is_ready {
        host.poll_once().unwrap();
    }
    // Some of the topics are encoded already, and some are not.
    let client = host.broker.connect([127, 0, 0, 1].into()).unwrap();
    let append = [(POLICY, APPEND, Some("delete"))];
    host.receive(client, ALTER_CONFIGS, alter(topics.map(|it| resource(TOPIC, it, &append))));
    host.requests.clear();
    host.poll();
    let folders: Vec<_> = host.created("").iter().map(|name| &name[..1]).collect();
    assert_eq!(folders, ["j", "c"], "the write, then the checkpoint");
    let (_, checkpoint) = host.store.iter().find(|it| it.0.starts_with("checkpoints/")).unwrap();
    let changed = checkpoint.windows(14).filter(|it| it == b"compact,delete").count();
    assert!((1..topics.len()).contains(&changed), "{changed}");

    host.reload();
    for topic in topics {
        assert_eq!(host.own_configs(topic), ["cleanup.policy=compact,delete"]);
    }
}

#[test]
fn only_configs_that_do_not_grow_may_exceed_the_size_limit() {
    let padded = |bytes: usize| format!("{:0>1$}", 7, bytes - RETENTION.len());
    let mut import = Import::new("cluster", 0, Timestamp::from_millis(START_MS));
    import.add_topic("orders", TopicId::from_u128(1), 1, [(RETENTION, &*padded(3_000))]).unwrap();
    let host = &mut Host::open(config(), import.finish().unwrap().into_iter().collect()).unwrap();
    for (bytes, expected) in
        [(3_001, PolicyViolation), (2_999, OK), (20, OK), (2_049, PolicyViolation), (2_048, OK)]
    {
        let request = set_configs("orders", &[(RETENTION, &padded(bytes))]);
        assert_eq!(outcomes(host, request)[0].0, expected, "{bytes}");
    }
}

#[test]
fn one_request_alters_ten_thousand_topics_and_then_the_queue_is_full() {
    let host = &mut start(&[]);
    let names: Vec<_> = (0..10_000).map(|it| format!("t{it}")).collect();
    host.request(4, create(names.iter().map(|name| topic(name, 1))));
    let names = names.iter().map(String::as_str).chain(["orders"]);
    let request = alter(names.map(|name| resource(TOPIC, name, &[(RETENTION, SET, Some("7"))])));
    let client = host.connect();
    host.hold_writes();
    let pending = host.send(client, ALTER_CONFIGS, request);
    assert_eq!(outcomes(host, set_configs("orders", &[(RETENTION, "7")]))[0].0, RequestTimedOut);
    host.release();
    let responses = host.response(pending).responses;
    assert!(responses[..10_000].iter().all(|it| it.error_code == 0));
    assert_eq!(error(responses[10_000].error_code), PolicyViolation);
    assert!(host.own_configs("orders").is_empty());
}

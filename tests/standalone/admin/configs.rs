//! The configs of topics and of the broker.

use super::{
    BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, add, configured, create, describe,
    outcome, topic, try_add,
};
use crate::client::{batch, text};
use crate::host::{Host, config};
use kafka_coordination::ErrorCode::{
    self, InvalidConfig, InvalidRequest, InvalidTopicException, UnknownTopicOrPartition,
};
use kafka_coordination::log::TopicConfig;
use kafka_coordination::wire::kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

/// The sources of configs.
const OF_TOPIC: i8 = 1;
const STATIC: i8 = 4;
const DEFAULT: i8 = 5;

fn find(host: &mut Host, resource: (i8, &str), key: &str) -> DescribeConfigsResourceResult {
    let mut request = describe(&[resource]).with_include_synonyms(true);
    request.resources[0].configuration_keys = Some(vec![text(key), text("unknown")]);
    let mut configs = host.request(4, request).results.remove(0).configs;
    assert_eq!(configs.len(), 1, "{key}");
    configs.remove(0)
}

fn host_with_default(name: &str, value: &str) -> Host {
    let mut config = config();
    config.topic_defaults.insert(name.into(), value.into());
    Host::new(config)
}

#[test]
fn a_topic_config_has_its_source_and_its_synonyms() {
    let host = &mut host_with_default("max.message.bytes", " 0500");
    add(host, configured("orders", &[("retention.ms", "07"), ("segment.ms", "9")]));
    host.reload();
    for (key, value, source, synonyms) in [
        (
            "retention.ms",
            "7",
            OF_TOPIC,
            &[
                ("retention.ms", "7", OF_TOPIC),
                ("log.retention.ms", "-1", STATIC),
                ("log.retention.hours", "168", DEFAULT),
            ][..],
        ),
        ("segment.ms", "9", OF_TOPIC, &[("segment.ms", "9", OF_TOPIC)]),
        (
            "max.message.bytes",
            "500",
            STATIC,
            &[("message.max.bytes", "500", STATIC), ("message.max.bytes", "1048588", DEFAULT)],
        ),
        ("cleanup.policy", "delete", DEFAULT, &[("log.cleanup.policy", "delete", DEFAULT)]),
        ("remote.storage.enable", "false", DEFAULT, &[]),
    ] {
        let config = find(host, (TOPIC, "orders"), key);
        assert_eq!((config.value.as_deref(), config.config_source), (Some(value), source));
        let found = config.synonyms.iter();
        let found = found.map(|it| (it.name.as_str(), it.value.as_deref().unwrap(), it.source));
        assert_eq!(found.collect::<Vec<_>>(), synonyms);
    }
}

#[test]
fn create_topics_returns_the_configs_that_are_described_and_applied() {
    let host = &mut host_with_default("segment.ms", "9");
    let request = create([configured("orders", &[("max.message.bytes", "100")])]);
    let created = host.request(7, request).topics.remove(0).configs.unwrap();
    let described = host.request(4, describe(&[(TOPIC, "orders")])).results.remove(0).configs;
    assert_eq!(described.len(), TopicConfig::DEFINITIONS.len());
    assert!(
        (created.into_iter().map(|it| (it.name, it.value, it.config_source)))
            .eq(described.into_iter().map(|it| (it.name, it.value, it.config_source)))
    );
    let large = batch(&[&"x".repeat(100)]);
    assert_eq!(host.produce("orders", 0, large), Err(ErrorCode::MessageTooLarge));
}

#[test]
fn create_topics_returns_the_values_as_they_were_sent() {
    let host = &mut Host::new(config());
    let sent = [("cleanup.policy", "compact, delete"), ("retention.ms", " 07")];
    let created = host.request(7, create([configured("orders", &sent)])).topics.remove(0).configs;
    let own = created.iter().flatten().filter(|it| it.config_source == OF_TOPIC);
    let own: Vec<_> = own.map(|it| (it.name.as_str(), it.value.as_deref().unwrap())).collect();
    assert_eq!(own, sent);
}

#[test]
fn the_internal_segment_size_is_described_if_it_is_set() {
    const KEY: &str = "internal.segment.bytes";
    let host = &mut Host::new(config());
    let result = host.request(7, create([configured("orders", &[(KEY, "100")])])).topics.remove(0);
    assert_eq!(result.error_code, 0);
    let created = result.configs.unwrap();
    assert!(created.iter().any(|it| &*it.name == KEY) && created.is_sorted_by_key(|it| &it.name));
    host.reload();
    let config = find(host, (TOPIC, "orders"), KEY);
    assert_eq!((config.value.as_deref(), config.config_source), (Some("100"), OF_TOPIC));
    assert_eq!(host.produce("orders", 0, batch(&[&"x".repeat(100)])), Ok(0));
}

#[test]
fn groups_client_metrics_and_loggers_are_described() {
    let mut config = config();
    config.groups = config.groups.with_consumer_heartbeat_interval_ms(7_000, (5_000, 15_000));
    let host = &mut Host::new(config);
    for (resource, key, value, source) in [
        ((GROUP, "readers"), "consumer.assignment.interval.ms", "1000", DEFAULT),
        ((GROUP, "readers"), "consumer.heartbeat.interval.ms", "7000", STATIC),
        ((GROUP, "readers"), "consumer.session.timeout.ms", "45000", DEFAULT),
        ((CLIENT_METRICS, "all"), "interval.ms", "300000", DEFAULT),
        ((CLIENT_METRICS, "all"), "metrics", "", DEFAULT),
    ] {
        let config = find(host, resource, key);
        assert_eq!((config.value.as_deref(), config.config_source), (Some(value), source), "{key}");
    }
    let loggers = host.request(4, describe(&[(BROKER_LOGGER, "1")])).results.remove(0);
    assert_eq!((loggers.error_code, loggers.configs.len()), (0, 0));
}

#[test]
fn a_config_may_not_contradict_a_default() {
    let host = &mut host_with_default("max.compaction.lag.ms", "5");
    let topic = configured("orders", &[("min.compaction.lag.ms", "6")]);
    assert_eq!(try_add(host, topic).0, InvalidConfig);
}

#[test]
fn synonyms_and_documentation_come_only_on_request() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    for (synonyms, documentation) in [(false, false), (true, false), (false, true)] {
        let request = describe(&[(TOPIC, "orders")]).with_include_synonyms(synonyms);
        let request = request.with_include_documentation(documentation);
        let configs = host.request(4, request).results.remove(0).configs;
        assert_eq!(configs.iter().any(|it| !it.synonyms.is_empty()), synonyms);
        assert!(configs.iter().all(|it| it.documentation.is_some() == documentation));
    }
}

#[test]
fn the_broker_describes_its_own_configs_and_the_defaults_of_topics() {
    let mut config = config();
    config.advertised_host = "::1".into();
    config.default_partitions = 6;
    let host = &mut Host::new(config);
    for (key, value, source) in [
        ("node.id", Some("1"), STATIC),
        ("advertised.listeners", Some("PLAINTEXT://[::1]:9092"), STATIC),
        ("num.partitions", Some("6"), STATIC),
        ("auto.create.topics.enable", Some("true"), DEFAULT),
        ("log.retention.ms", Some("-1"), STATIC),
        ("message.max.bytes", Some("1048588"), DEFAULT),
        ("log.roll.ms", None, DEFAULT),
    ] {
        let config = find(host, (BROKER, "1"), key);
        assert_eq!((config.value.as_deref(), config.config_source), (value, source), "{key}");
        assert!(config.read_only);
    }
    let defaults = host.request(4, describe(&[(BROKER, "")])).results.remove(0);
    assert_eq!((defaults.error_code, defaults.configs.len()), (0, 0));
}

#[test]
fn each_config_resource_gets_one_result_of_its_own() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    let cases = [
        ((TOPIC, "orders"), ErrorCode::None, ""),
        ((TOPIC, "unknown"), UnknownTopicOrPartition, ""),
        ((TOPIC, "."), InvalidTopicException, "Topic name is invalid: '.' is not allowed"),
        (
            (BROKER, "2"),
            InvalidRequest,
            "Unexpected broker id, expected 1 or empty string, but received 2",
        ),
        ((BROKER, "one"), InvalidRequest, "Broker id must be an integer, but it is: one"),
        ((BROKER_LOGGER, ""), InvalidRequest, "Broker id must not be empty"),
        ((BROKER_LOGGER, "2"), InvalidRequest, "Unexpected broker id, expected 1 but received 2"),
        ((BROKER_LOGGER, "one"), InvalidRequest, "Broker id must be an integer, but it is: one"),
        ((GROUP, ""), InvalidRequest, "Group name must not be empty"),
        (
            (CLIENT_METRICS, ""),
            InvalidRequest,
            "Client metrics subscription name must not be empty",
        ),
        ((3, "orders"), InvalidRequest, "Unsupported resource type: 3"),
    ];
    let resources = cases.map(|(resource, ..)| resource).repeat(2);
    let results = host.request(4, describe(&resources)).results;
    assert_eq!(results.len(), cases.len());
    for (result, (resource, code, message)) in results.iter().zip(cases) {
        assert_eq!((result.resource_type, result.resource_name.as_str()), resource);
        assert_eq!(
            outcome(result.error_code, result.error_message.as_ref()),
            (code, message.into())
        );
        assert_eq!(result.configs.is_empty(), code != ErrorCode::None);
    }
}

#[test]
fn a_topic_may_compress_only_with_the_codecs() {
    let host = &mut Host::new(config());
    add(host, configured("plain", &[("compression.type", "uncompressed")]));
    let expected = if cfg!(feature = "codecs") { ErrorCode::None } else { InvalidConfig };
    assert_eq!(try_add(host, configured("gzip", &[("compression.type", "gzip")])).0, expected);
}

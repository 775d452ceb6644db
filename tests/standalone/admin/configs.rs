//! The configs of topics and of the broker.

use super::{BROKER, TOPIC, add, configured, create, describe, outcome, topic, try_add};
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

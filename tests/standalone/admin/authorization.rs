//! The permissions that each request needs.

use super::alter_configs::{alter, resource};
use super::{
    BROKER, GROUP, TOPIC, add, create, delete_each, delete_records, describe, grow, listing,
    low_watermark, outcome, topic,
};
use crate::client::{batch, error, metadata, text};
use crate::host::{Host, config};
use crate::topic_client::describe_producers;
use kafka_coordination::ErrorCode::{
    self, ClusterAuthorizationFailed, TopicAuthorizationFailed, UnknownTopicOrPartition,
};
use kafka_coordination::TopicId;
use kafka_coordination::wire::dispatch::Operation::{
    self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs,
};
use kafka_coordination::wire::dispatch::Resource::{self, Cluster, Topic};
use kafka_coordination::wire::kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_coordination::wire::standalone::ConnectionId;

const ORDERS: Resource<'_> = Topic("orders");

/// A client with exactly these permissions.
fn client(host: &mut Host, allowed: &[(Operation, Resource<'static>)]) -> ConnectionId {
    let allowed = allowed.to_vec();
    let allows = move |operation, resource: Resource<'_>| {
        allowed.iter().any(|&(it, on)| it == operation && on == resource)
    };
    host.broker.connect_with_authorizer([127, 0, 0, 1].into(), allows).unwrap()
}

#[test]
fn creation_needs_create_on_the_topic_or_the_cluster() {
    let host = &mut Host::new(config());
    add(host, topic("secret", 1));
    let of_topic = client(host, &[(Create, ORDERS)]);
    let request = create(["orders", "other", "secret"].map(|name| topic(name, 1)));
    let results = host.call(of_topic, 7, request).topics;
    // Without `DESCRIBE_CONFIGS`, the client learns only the id.
    assert_eq!(error(results[0].topic_config_error_code), TopicAuthorizationFailed);
    assert_eq!((results[0].error_code, results[0].num_partitions), (0, -1));
    assert_eq!(results[0].configs, Some(Vec::new()));
    for result in &results[1..] {
        let denied = (TopicAuthorizationFailed, "Authorization failed.".into());
        assert_eq!(outcome(result.error_code, result.error_message.as_ref()), denied);
    }

    let of_cluster = client(host, &[(Create, Cluster), (DescribeConfigs, Topic("new"))]);
    let result = host.call(of_cluster, 7, create([topic("new", 2)])).topics.remove(0);
    assert_eq!((result.topic_config_error_code, result.num_partitions), (0, 2));
    assert_eq!(listing(host), ["new:2", "orders:1", "secret:1"]);
}

#[test]
fn auto_creation_needs_describe_and_create() {
    let host = &mut Host::new(config());
    for (allowed, expected) in [
        (&[(Describe, ORDERS)][..], TopicAuthorizationFailed),
        (&[(Create, ORDERS)], TopicAuthorizationFailed),
        (&[(Describe, ORDERS), (Create, ORDERS)], ErrorCode::None),
    ] {
        assert!(listing(host).is_empty());
        let client = client(host, allowed);
        assert_eq!(error(host.call(client, 12, metadata("orders")).topics[0].error_code), expected);
    }
}

#[test]
fn partitions_need_alter_and_records_delete_on_the_topic() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    host.produce("orders", 0, batch(&["a"])).unwrap();
    let denied = client(host, &[(Alter, Cluster), (Delete, Cluster), (Describe, ORDERS)]);
    for name in ["orders", "unknown"] {
        let result = host.call(denied, 3, grow(name, 2)).results.remove(0);
        assert_eq!(error(result.error_code), TopicAuthorizationFailed);
        let response = host.call(denied, 2, delete_records(name, 0, 1));
        assert_eq!(low_watermark(&response), Err(TopicAuthorizationFailed));
    }
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a"]);

    let allowed = client(host, &[(Alter, ORDERS), (Delete, ORDERS)]);
    assert_eq!(host.call(allowed, 3, grow("orders", 2)).results[0].error_code, 0);
    assert_eq!(low_watermark(&host.call(allowed, 2, delete_records("orders", 0, 1))), Ok(1));
}

#[test]
fn a_denied_deletion_reveals_only_what_the_client_may_describe() {
    let host = &mut Host::new(config());
    let id = add(host, topic("orders", 1));
    let hidden = add(host, topic("hidden", 1));
    let client = client(host, &[(Describe, ORDERS), (Describe, Topic("missing"))]);
    let zero = TopicId::ZERO;
    for (requested, code, name) in [
        ((Some("orders"), zero), TopicAuthorizationFailed, Some("orders")),
        ((Some("hidden"), zero), TopicAuthorizationFailed, Some("hidden")),
        ((Some("unknown"), zero), TopicAuthorizationFailed, Some("unknown")),
        ((Some("missing"), zero), UnknownTopicOrPartition, Some("missing")),
        ((None, id), TopicAuthorizationFailed, Some("orders")),
        ((None, hidden), TopicAuthorizationFailed, None),
    ] {
        let result = host.call(client, 6, delete_each(&[requested])).responses.remove(0);
        assert_eq!((error(result.error_code), result.name), (code, name.map(text)));
        assert_eq!(TopicId::from(result.topic_id), requested.1);
    }
    assert_eq!(listing(host), ["hidden:1", "orders:1"]);
}

#[test]
fn deletion_needs_delete_on_the_topic_or_the_cluster() {
    let host = &mut Host::new(config());
    for allowed in [&[(Delete, Cluster)][..], &[(Delete, ORDERS), (Describe, ORDERS)]] {
        for is_by_id in [false, true] {
            let id = add(host, topic("orders", 1));
            let requested = if is_by_id { (None, id) } else { (Some("orders"), TopicId::ZERO) };
            let client = client(host, allowed);
            assert_eq!(host.call(client, 6, delete_each(&[requested])).responses[0].error_code, 0);
            assert!(listing(host).is_empty());
        }
    }
}

#[test]
fn configs_need_describe_configs_on_their_resource() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    let ok = (ErrorCode::None, String::new());
    let no_topic = (TopicAuthorizationFailed, "Topic authorization failed.".to_owned());
    let no_cluster = (ClusterAuthorizationFailed, "Cluster authorization failed.".to_owned());
    for (resource, expected) in
        [(ORDERS, [&ok, &no_topic, &no_cluster]), (Cluster, [&no_topic, &no_topic, &ok])]
    {
        let client = client(host, &[(DescribeConfigs, resource)]);
        let request = describe(&[(TOPIC, "orders"), (TOPIC, "unknown"), (BROKER, "1")]);
        let results = host.call(client, 4, request).results;
        assert_eq!(results.len(), expected.len());
        for (result, expected) in results.iter().zip(expected) {
            assert_eq!(&outcome(result.error_code, result.error_message.as_ref()), expected);
            assert_eq!(result.configs.is_empty(), expected != &ok);
        }
    }
}

#[test]
fn a_change_of_configs_needs_alter_configs_on_its_resource() {
    let host = &mut Host::with_orders(config());
    let codes = |host: &mut Host, allowed| {
        let client = client(host, allowed);
        let set = [("retention.ms", 0, Some("7"))];
        let resources = [(TOPIC, "orders"), (TOPIC, "."), (BROKER, "1"), (GROUP, "g")];
        let request = alter(resources.map(|(kind, name)| resource(kind, name, &set)));
        let responses = host.call(client, 1, request).responses;
        responses.iter().map(|it| error(it.error_code)).collect::<Vec<_>>()
    };
    let (no_topic, no_group) = (TopicAuthorizationFailed, ErrorCode::GroupAuthorizationFailed);
    let others = [(AlterConfigs, Cluster), (Alter, ORDERS), (DescribeConfigs, ORDERS)];
    assert_eq!(codes(host, &others), [no_topic, no_topic, ErrorCode::InvalidRequest, no_group]);
    assert!(host.own_configs("orders").is_empty());
    let expected = [ErrorCode::None, no_topic, ClusterAuthorizationFailed, no_group];
    assert_eq!(codes(host, &[(AlterConfigs, ORDERS)]), expected);
}

#[test]
fn producers_need_read_on_the_topic_and_log_directories_describe_on_the_cluster() {
    let host = &mut Host::with_orders(config());
    let reader = client(host, &[(Operation::Read, ORDERS), (Describe, ORDERS)]);
    let operator = client(host, &[(Describe, Cluster), (Describe, ORDERS)]);
    let denied = (TopicAuthorizationFailed, "Topic authorization failed.".into());
    for (client, name, expected) in [
        (reader, "orders", &(ErrorCode::None, String::new())),
        (reader, "unknown", &denied),
        (operator, "orders", &denied),
    ] {
        let result = &host.call(client, 0, describe_producers(name, &[0])).topics[0].partitions[0];
        assert_eq!(&outcome(result.error_code, result.error_message.as_ref()), expected);
    }
    let all = || DescribeLogDirsRequest::default().with_topics(None);
    for version in 1..=4 {
        let response = host.call(reader, version, all());
        let code = if version < 3 { ErrorCode::None } else { ClusterAuthorizationFailed };
        assert_eq!((error(response.error_code), response.results), (code, Vec::new()));
        assert_eq!(host.call(operator, version, all()).results[0].topics.len(), 1);
    }
}

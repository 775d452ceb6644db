//! Altering, describing and listing configs in a cluster.

use super::{Member, metadata_version, str_bytes};
use crate::config::resource::{BROKER, GROUP, TOPIC};
use crate::metadata::MetadataSource;
use kafka_coordination::kraft::message::Node;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, alter_configs_request, incremental_alter_configs_request,
};
use tokio::net::TcpListener;

const CLIENT_METRICS: i8 = 16;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Changes one broker config, with `AlterConfigs` if there is no operation. Returns the error code
/// and message, or `None` if the broker connects to the controller to forward the request.
async fn alter(
    member: &Member,
    resource: &str,
    operation: Option<i8>,
    config: &str,
) -> Option<(i16, String)> {
    let controller = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let MetadataSource::Quorum(quorum) = &member.test_broker.broker.metadata_source else {
        panic!("a single node")
    };
    let port = controller.local_addr().unwrap().port();
    let leader = Node { id: 1, host: "127.0.0.1".into(), port };
    quorum.controller.quorum.send_modify(|state| state.leader = Some(leader));

    let (name, value) = config.split_once('=').unwrap();
    let (name, value, resource) = (str_bytes(name), Some(str_bytes(value)), str_bytes(resource));
    let mut client = super::Client::connect(member.test_broker.address).await.unwrap();
    let call = async {
        if let Some(operation) = operation {
            use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
            let config = AlterableConfig::default().with_name(name).with_value(value);
            let resource = AlterConfigsResource::default()
                .with_resource_type(BROKER)
                .with_resource_name(resource)
                .with_configs(vec![config.with_config_operation(operation)]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            let response = client.call(1, &request).await.unwrap().responses.remove(0);
            (response.error_code, response.error_message)
        } else {
            use alter_configs_request::{AlterConfigsResource, AlterableConfig};
            let resource = AlterConfigsResource::default()
                .with_resource_type(BROKER)
                .with_resource_name(resource)
                .with_configs(vec![AlterableConfig::default().with_name(name).with_value(value)]);
            let request = AlterConfigsRequest::default().with_resources(vec![resource]);
            let response = client.call(2, &request).await.unwrap().responses.remove(0);
            (response.error_code, response.error_message)
        }
    };
    tokio::select! {
        (code, message) = call => Some((code, message.unwrap().to_string())),
        _ = controller.accept() => None,
    }
}

async fn assert_rejected(member: &Member, resource: &str, op: Option<i8>, config: &str, why: &str) {
    let result = alter(member, resource, op, config).await;
    let is_rejected = result.as_ref().is_some_and(|(code, text)| *code == 42 && text.contains(why));
    assert!(is_rejected, "{config} of {resource:?} with {op:?}: {result:?}");
}

#[tokio::test]
async fn a_broker_config_that_kafka_might_reject_is_not_forwarded() {
    let mut member = Member::start("rejected-configs", "").await;
    member.set_config((BROKER, ""), "log.cleaner.max.compaction.lag.ms", "10");
    member.set_config((BROKER, ""), "log.local.retention.bytes", "100");
    for (resource, config, why) in [
        ("", "num.io.threads=32", "through a Kafka broker"),
        ("", "log.local.retention.ms=5", "through a Kafka broker"),
        ("", "log.retention.bytes=5", "through a Kafka broker"),
        ("7", "num.io.threads=abc", "no effect on this broker"),
        ("7", "auto.create.topics.enable=false", "dynamically: [auto.create.topics.enable]"),
        ("", "log.retention.hours=1", "Cannot update these configs dynamically"),
        ("", "log.dirs=/data", "Cannot update these configs dynamically"),
        ("", "node.id=3", "Cannot update these configs dynamically"),
        ("", "group.share.session.timeout.ms=50000", "Cannot update these configs dynamically"),
        ("", "max.connections=0", "would keep all clients out"),
        ("", "group.share.assignment.interval.ms=15001", "in the range 0 to 15000"),
        ("", "log.retention.ms=soon", "Invalid value soon"),
        ("", "log.retention.ms=0", "must be unlimited (-1) or"),
        ("", "log.preallocate=yes", "either true or false"),
        ("", "message.max.bytes=\u{a0}5", "Invalid value"),
        ("", "log.cleaner.min.cleanable.ratio=nan", "Not a number of type DOUBLE"),
        ("", "log.cleaner.min.compaction.lag.ms=11", "(11) > "),
        ("7", "leader.replication.throttled.rate=-1", "at least 0"),
        ("", "cordoned.log.dirs=*", "broker id must be specified"),
        ("7", "cordoned.log.dirs=/elsewhere", "Missing entries : /elsewhere"),
        ("7", "cordoned.log.dirs=*,/elsewhere", "must not contain other values"),
        ("8", "message.max.bytes=2000", "expected 7, but received 8"),
        ("seven", "message.max.bytes=2000", "must be an integer"),
    ] {
        assert_rejected(&member, resource, Some(SET), config, why).await;
        assert_rejected(&member, resource, None, config, why).await;
    }
    assert_rejected(&member, "", Some(APPEND), "log.cleanup.policy=shred", "one of").await;
    assert_rejected(&member, "", Some(APPEND), "metric.reporters=a.B", "Kafka broker").await;
    assert_rejected(&member, "", Some(SUBTRACT), "listeners=A://:1", "Kafka broker").await;
    assert_rejected(&member, "", Some(9), "message.max.bytes=1", "operations type 9").await;
    member.set_config((BROKER, "7"), "cordoned.log.dirs", "*");
    let own_dir = format!("cordoned.log.dirs={}", member.log_dir());
    assert_rejected(&member, "7", Some(APPEND), &own_dir, "must not contain other values").await;

    member.apply(&metadata_version(29));
    let result = alter(&member, "7", Some(SET), &own_dir).await.unwrap();
    assert!(result.0 == 40 && result.1.contains("metadata.version >= 4.3-IV0"), "{result:?}");
}

#[tokio::test]
async fn valid_broker_configs_and_all_deletions_are_forwarded() {
    for (resource, operation, config) in [
        ("", Some(SET), "message.max.bytes=2000"),
        ("", None, "log.retention.ms= -1"),
        ("", Some(APPEND), "log.cleanup.policy=compact"),
        ("", Some(DELETE), "num.io.threads="),
        ("", Some(DELETE), "log.dirs="),
        ("7", Some(SET), "leader.replication.throttled.rate=100000"),
        ("7", Some(SET), "follower.replication.throttled.rate=100000"),
        ("7", Some(SET), "replica.alter.log.dirs.io.max.bytes.per.second=1"),
        ("7", Some(SET), "cordoned.log.dirs=*"),
        ("7", Some(SET), "cordoned.log.dirs=DIR"),
        ("7", Some(SET), "cordoned.log.dirs="),
        ("7", Some(SUBTRACT), "cordoned.log.dirs=/elsewhere"),
    ] {
        // A broker for each, since it retries a forwarded request at any later controller.
        let member = Member::start("forwarded-configs", "").await;
        let config = config.replace("DIR", &member.log_dir());
        assert_eq!(alter(&member, resource, operation, &config).await, None, "{config}");
    }
}

async fn describe(member: &mut Member, kind: i8, name: &str) -> Vec<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(str_bytes(name));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    member.client.call(4, &request).await.unwrap().results.remove(0).configs
}

#[tokio::test]
async fn the_broker_configs_that_have_an_effect_are_described() {
    let options = "--rack north --partitions 3 --config replica.lag.time.max.ms=10000";
    let mut member = Member::start("described-configs", options).await;
    member.set_config((BROKER, "7"), "leader.replication.throttled.rate", "100000");
    member.set_config((BROKER, "7"), "ssl.key.password", "secret");
    member.set_config((BROKER, ""), "auto.create.topics.enable", "false");
    member.set_config((BROKER, ""), "log.retention.ms", "-2");
    let configs = describe(&mut member, BROKER, "7").await;
    // The value, and the ids of the source and the type, and whether it is read-only.
    for (name, expected) in [
        ("num.partitions", (Some("3"), 4, 3, true)),
        ("broker.rack", (Some("north"), 4, 2, true)),
        ("replica.lag.time.max.ms", (Some("10000"), 4, 5, true)),
        ("default.replication.factor", (Some("1"), 5, 3, true)),
        ("offsets.topic.replication.factor", (Some("3"), 5, 4, true)),
        ("auto.create.topics.enable", (Some("true"), 5, 1, true)),
        ("log.retention.ms", (Some("-1"), 3, 5, false)),
        ("log.cleaner.backoff.ms", (Some("15000"), 5, 5, false)),
        ("replica.selector.class", (None, 5, 2, true)),
        ("group.consumer.session.timeout.ms", (Some("45000"), 5, 3, true)),
        ("message.max.bytes", (Some("1048588"), 5, 3, false)),
        ("cordoned.log.dirs", (Some(""), 5, 7, false)),
        ("leader.replication.throttled.rate", (Some("100000"), 2, 5, false)),
        ("ssl.key.password", (None, 2, 0, false)),
    ] {
        let found = configs.iter().filter(|it| *it.name == *name);
        let found =
            found.map(|it| (it.value.as_deref(), it.config_source, it.config_type, it.read_only));
        assert_eq!(found.collect::<Vec<_>>(), [expected], "{name}");
    }
    let sensitive = configs.iter().filter(|it| it.is_sensitive).map(|it| &*it.name);
    assert_eq!(sensitive.collect::<Vec<_>>(), ["ssl.key.password"]);
}

#[tokio::test]
async fn a_broker_describes_its_id_listeners_and_directories() {
    let options = "--listen 127.0.0.1:0 --listener INSIDE --advertised [::1]:19092";
    let mut member = Member::start("node-configs", options).await;
    member.set_config((BROKER, "7"), "listener.security.protocol.map", "A:PLAINTEXT");
    let configs = describe(&mut member, BROKER, "7").await;
    // The value, and the ids of the source and the type.
    for (name, expected) in [
        ("node.id", ("7", 4, 3)),
        ("broker.id", ("7", 4, 3)),
        ("listeners", ("INSIDE://127.0.0.1:0", 4, 7)),
        ("advertised.listeners", ("INSIDE://[::1]:19092", 4, 7)),
        ("inter.broker.listener.name", ("INSIDE", 4, 2)),
        ("listener.security.protocol.map", ("A:PLAINTEXT", 2, 2)),
        ("log.dirs", (&member.log_dir(), 4, 7)),
    ] {
        let found = configs.iter().filter(|it| *it.name == *name);
        let found =
            found.map(|it| (it.value.as_deref().unwrap(), it.config_source, it.config_type));
        assert_eq!(found.collect::<Vec<_>>(), [expected], "{name}");
    }
    assert_eq!(describe(&mut member, BROKER, "").await, []);
}

#[tokio::test]
async fn config_resources_are_listed_by_type() {
    let mut member = Member::start("config-resources", "").await;
    member.set_config((GROUP, "idle"), "consumer.session.timeout.ms", "50000");
    member.set_config((CLIENT_METRICS, "all"), "interval.ms", "1000");
    for (version, types, expected) in [
        (0, &[][..], (0, "16 all")),
        (1, &[GROUP, GROUP], (0, "32 idle")),
        (1, &[TOPIC, BROKER], (0, "4 7, 4 8, 2 orders")),
        (1, &[], (0, "32 idle, 16 all, 8 7, 8 8, 4 7, 4 8, 2 orders")),
        (1, &[TOPIC, 3], (35, "")),
    ] {
        let request = ListConfigResourcesRequest::default().with_resource_types(types.into());
        let response = member.client.call(version, &request).await.unwrap();
        let listed = response.config_resources.iter();
        let listed: Vec<_> =
            listed.map(|it| format!("{} {}", it.resource_type, &*it.resource_name)).collect();
        assert_eq!((response.error_code, &*listed.join(", ")), expected);
    }
    let configs = describe(&mut member, CLIENT_METRICS, "all").await;
    let found =
        configs.iter().map(|it| (&*it.name, it.value.as_deref().unwrap(), it.config_source));
    let expected = [("interval.ms", "1000", 7), ("match", "", 5), ("metrics", "", 5)];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

//! Topic configs on the wire: setting, altering, describing and rejecting them, and their effect on
//! records.

use super::client::{Client, Failure, TestTopic, batch, produce};
use super::crash::Directory;
use super::error_codes::{
    INVALID_CONFIG, INVALID_REQUEST, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE,
    UNKNOWN_TOPIC_OR_PARTITION,
};
use super::{Checks, TestBroker};
use crate::args::Args;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, alter_configs_request, incremental_alter_configs_request,
};
use kafka_protocol::protocol::StrBytes;

pub(super) const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

pub(super) const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// The ids of Kafka's `ConfigSource`.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const STATIC_BROKER_CONFIG: i8 = 4;
const DEFAULT_CONFIG: i8 = 5;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    configs_at_creation(checks, &mut client).await?;
    altered_configs(checks, &mut client).await?;
    rejected_changes(checks, &mut client).await?;
    configs_are_enforced(checks, &mut client).await?;
    configs_survive_restart(checks).await
}

async fn creation_response(
    client: &mut Client,
    name: &'static str,
    overrides: &[(&'static str, &'static str)],
) -> Result<CreatableTopicResult, Failure> {
    let config = |(name, value): &(&'static str, &'static str)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(name))
            .with_value(Some(StrBytes::from_static_str(value)))
    };
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_static_str(name).into())
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(overrides.iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = client.call(7, &request).await?;
    Ok(response.topics.into_iter().next().ok_or("the response has no topic")?)
}

/// Creates a topic of one partition with these configs.
pub(super) async fn create_with(
    client: &mut Client,
    name: &'static str,
    overrides: &[(&'static str, &'static str)],
) -> Result<TestTopic, Failure> {
    let created = creation_response(client, name, overrides).await?;
    match created.error_code {
        0 => Ok(TestTopic { id: created.topic_id.into(), name: StrBytes::from_static_str(name) }),
        code => Err(format!("topic {name} cannot be created: error {code}").into()),
    }
}

/// Returns the value of a config and its `ConfigSource`.
pub(super) async fn describe_config(
    client: &mut Client,
    version: i16,
    resource_type: i8,
    resource: &'static str,
    name: &'static str,
) -> Result<Option<(String, i8)>, Failure> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(StrBytes::from_static_str(resource))
        .with_configuration_keys(Some(vec![StrBytes::from_static_str(name)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(version, &request).await?;
    let mut configs = response.results.iter().flat_map(|result| &result.configs);
    let config = configs.next();
    Ok(config.map(|it| (it.value.as_deref().unwrap_or_default().to_owned(), it.config_source)))
}

async fn configs_at_creation(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let created = creation_response(client, "given", &[("retention.ms", "5000")]).await?;
    let configs = created.configs.unwrap_or_default();
    let found = configs.iter().find(|config| &*config.name == "retention.ms");
    let found = found.and_then(|it| Some((it.value.as_deref()?, it.config_source)));
    checks.equal(
        found,
        Some(("5000", DYNAMIC_TOPIC_CONFIG)),
        "the CreateTopics response has the configs",
    );
    for version in 1..=4 {
        for (resource_type, resource, name, expected) in [
            (TOPIC_RESOURCE, "given", "retention.ms", Some(("5000", DYNAMIC_TOPIC_CONFIG))),
            (TOPIC_RESOURCE, "given", "segment.bytes", Some(("1048576", STATIC_BROKER_CONFIG))),
            (TOPIC_RESOURCE, "given", "max.message.bytes", Some(("1048588", DEFAULT_CONFIG))),
            (TOPIC_RESOURCE, "given", "no.such", None),
            (BROKER_RESOURCE, "1", "log.segment.bytes", Some(("1048576", STATIC_BROKER_CONFIG))),
        ] {
            let found = describe_config(client, version, resource_type, resource, name).await?;
            let expected = expected.map(|(value, source)| (value.to_owned(), source));
            checks.equal(found, expected, format_args!("DescribeConfigs {version} has {name}"));
        }
    }
    for (what, config) in [
        ("an unknown config", ("no.such", "1")),
        ("a value out of its range", ("retention.ms", "-2")),
    ] {
        let response = creation_response(client, "refused", &[config]).await?;
        checks.equal(response.error_code, INVALID_CONFIG, format_args!("{what} creates no topic"));
    }
    Ok(())
}

/// A config change: name, operation and value.
pub(super) type ConfigChange = (&'static str, i8, Option<&'static str>);

/// Sends `IncrementalAlterConfigs`, and returns the error code.
pub(super) async fn alter(
    client: &mut Client,
    version: i16,
    (resource_type, resource): (i8, &'static str),
    changes: &[ConfigChange],
    validate_only: bool,
) -> Result<i16, Failure> {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = |(name, operation, value): &ConfigChange| {
        AlterableConfig::default()
            .with_name(StrBytes::from_static_str(name))
            .with_config_operation(*operation)
            .with_value(value.map(StrBytes::from_static_str))
    };
    let resource = AlterConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(StrBytes::from_static_str(resource))
        .with_configs(changes.iter().map(config).collect());
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(validate_only);
    let response = client.call(version, &request).await?;
    Ok(response.responses.first().ok_or("the response has no resource")?.error_code)
}

/// Replaces all configs of a topic with a single config. Returns the error code.
async fn replace_configs(
    client: &mut Client,
    version: i16,
    topic: &'static str,
    (name, value): (&'static str, &'static str),
) -> Result<i16, Failure> {
    use alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(StrBytes::from_static_str(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(StrBytes::from_static_str(topic))
        .with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(version, &request).await?;
    Ok(response.responses.first().ok_or("the response has no resource")?.error_code)
}

async fn altered_configs(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    create_with(client, "changed", &[("segment.ms", "7")]).await?;
    let topic = (TOPIC_RESOURCE, "changed");
    for version in 0..=1 {
        let changes =
            [("retention.ms", SET, Some("6000")), ("cleanup.policy", APPEND, Some("compact"))];
        let error = alter(client, version, topic, &changes, false).await?;
        checks.equal(error, 0, format_args!("IncrementalAlterConfigs {version} changes configs"));
        for (name, value) in
            [("retention.ms", "6000"), ("cleanup.policy", "delete,compact"), ("segment.ms", "7")]
        {
            let found = describe_config(client, 4, TOPIC_RESOURCE, "changed", name).await?;
            checks.equal(
                found,
                Some((value.to_owned(), DYNAMIC_TOPIC_CONFIG)),
                format_args!("{name} has the expected value"),
            );
        }
        alter(client, version, topic, &[("cleanup.policy", DELETE, None)], false).await?;
        let found = describe_config(client, 4, TOPIC_RESOURCE, "changed", "cleanup.policy").await?;
        checks.equal(
            found,
            Some(("delete".to_owned(), DEFAULT_CONFIG)),
            "DELETE restores the default",
        );
    }
    for version in 0..=2 {
        alter(client, 1, topic, &[("segment.ms", SET, Some("7"))], false).await?;
        let error = replace_configs(client, version, "changed", ("retention.ms", "8000")).await?;
        checks.equal(error, 0, format_args!("AlterConfigs {version} replaces all configs"));
        let found = (
            describe_config(client, 4, TOPIC_RESOURCE, "changed", "retention.ms").await?,
            describe_config(client, 4, TOPIC_RESOURCE, "changed", "segment.ms").await?,
        );
        let expected = (
            Some(("8000".to_owned(), DYNAMIC_TOPIC_CONFIG)),
            Some(("604800000".to_owned(), DEFAULT_CONFIG)),
        );
        checks.equal(found, expected, "configs that the request omits are reset");
    }
    Ok(())
}

async fn rejected_changes(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    create_with(client, "steady", &[]).await?;
    let valid = ("retention.ms", SET, Some("1"));
    for (what, resource, changes, expected) in [
        ("an unknown topic", (TOPIC_RESOURCE, "no-such"), vec![valid], UNKNOWN_TOPIC_OR_PARTITION),
        (
            "an out-of-range value",
            (TOPIC_RESOURCE, "steady"),
            vec![valid, ("segment.ms", SET, Some("0"))],
            INVALID_CONFIG,
        ),
        (
            "a null value",
            (TOPIC_RESOURCE, "steady"),
            vec![("retention.ms", SET, None)],
            INVALID_REQUEST,
        ),
        ("a config named twice", (TOPIC_RESOURCE, "steady"), vec![valid, valid], INVALID_REQUEST),
        (
            "APPEND to a non-list config",
            (TOPIC_RESOURCE, "steady"),
            vec![("retention.ms", APPEND, Some("1"))],
            INVALID_CONFIG,
        ),
        ("a broker resource", (BROKER_RESOURCE, "1"), vec![valid], INVALID_REQUEST),
    ] {
        let error = alter(client, 1, resource, &changes, false).await?;
        checks.equal(error, expected, format_args!("a request with {what} is rejected"));
    }
    let error = alter(client, 1, (TOPIC_RESOURCE, "steady"), &[valid], true).await?;
    checks.equal(error, 0, "a validate-only request succeeds");
    let found = describe_config(client, 4, TOPIC_RESOURCE, "steady", "retention.ms").await?;
    checks.equal(
        found,
        Some(("-1".to_owned(), STATIC_BROKER_CONFIG)),
        "rejected and validate-only requests change no config",
    );
    Ok(())
}

/// A config change applies immediately to the validation of produced batches.
async fn configs_are_enforced(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let topic = create_with(client, "obeyed", &[("max.message.bytes", "200")]).await?;
    let large_batch = batch(&[1], 200)?;
    let (error, _) = client.produce(&topic, 0, large_batch.clone()).await?;
    checks.equal(error, MESSAGE_TOO_LARGE, "a batch over max.message.bytes is rejected");
    let raise_limit = [("max.message.bytes", SET, Some("300"))];
    alter(client, 1, (TOPIC_RESOURCE, "obeyed"), &raise_limit, false).await?;
    let response = client.produce(&topic, 0, large_batch).await?;
    checks.equal(response, (0, 0), "it is accepted once the limit is raised");

    let limit_record_age = [("message.timestamp.before.max.ms", SET, Some("60000"))];
    alter(client, 1, (TOPIC_RESOURCE, "obeyed"), &limit_record_age, false).await?;
    let (error, _) = client.produce(&topic, 0, batch(&[1], 1)?).await?;
    checks.equal(error, INVALID_TIMESTAMP, "a record that is too old is rejected");
    let append_time = [("message.timestamp.type", SET, Some("LogAppendTime"))];
    alter(client, 1, (TOPIC_RESOURCE, "obeyed"), &append_time, false).await?;
    let response = client.call(12, &produce(&topic, 0, batch(&[1], 1)?)).await?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let response = partitions.next().map(|it| (it.error_code, it.log_append_time_ms > 1));
    checks.equal(response, Some((0, true)), "it is accepted with LogAppendTime");
    Ok(())
}

/// The configs survive a restart.
async fn configs_survive_restart(checks: &mut Checks) -> Result<(), Failure> {
    let directory = Directory::new("settings")?;
    let args = |directory: &Directory| Args {
        data_dir: Some(directory.path().to_owned()),
        ..Args::default()
    };
    let (test_broker, server) = TestBroker::start(args(&directory)).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let topic = create_with(&mut client, "stored", &[("segment.ms", "7")]).await?;
    let lower_limit = [("max.message.bytes", SET, Some("200"))];
    alter(&mut client, 1, (TOPIC_RESOURCE, "stored"), &lower_limit, false).await?;
    let crash_copy = directory.copy_as_if_crashed("settings-image")?;
    server.abort();

    let (test_broker, server) = TestBroker::start(args(&crash_copy)).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let found = describe_config(&mut client, 4, TOPIC_RESOURCE, "stored", "segment.ms").await?;
    checks.equal(found, Some(("7".to_owned(), DYNAMIC_TOPIC_CONFIG)), "configs survive a restart");
    let (error, _) = client.produce(&topic, 0, batch(&[1], 200)?).await?;
    checks.equal(error, MESSAGE_TOO_LARGE, "configs are enforced after a restart");
    server.abort();
    Ok(())
}

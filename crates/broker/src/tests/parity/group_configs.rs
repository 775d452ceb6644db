//! The configs of groups: described, altered, applied and stored.

use super::{join, start, start_with, str_bytes};
use crate::args::Args;
use crate::config::ConfigOverrides;
use crate::internal::OFFSETS_TOPIC;
use crate::self_test::client::Client;
use crate::tests::configs::{alter, describe_config};
use crate::tests::crash::Directory;
use crate::tests::error_codes::{INVALID_CONFIG, INVALID_REQUEST};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

const GROUP_RESOURCE: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;
const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

/// Sets the heartbeat interval of the group `readers`, or deletes it.
async fn set_heartbeat_interval(client: &mut Client, value: Option<&'static str>) {
    let change = (HEARTBEAT_INTERVAL, if value.is_some() { SET } else { DELETE }, value);
    assert_eq!(alter(client, 1, (GROUP_RESOURCE, "readers"), &[change], false).await.unwrap(), 0);
}

/// The value and source of the group's heartbeat interval config, and the interval that a member
/// gets.
async fn heartbeat_interval(client: &mut Client, group: &'static str) -> (String, i8, i32) {
    let (value, source) = describe_config(client, 4, GROUP_RESOURCE, group, HEARTBEAT_INTERVAL)
        .await
        .unwrap()
        .unwrap();
    (value, source, client.call(1, &join(group)).await.unwrap().heartbeat_interval_ms)
}

#[tokio::test]
async fn the_coordinator_applies_the_configs_of_a_group() {
    let (_, mut client) = start_with(Args { heartbeat_ms: 500, ..Args::default() }).await;
    let broker_synonym = ("500".to_owned(), 4, 500);
    assert_eq!(heartbeat_interval(&mut client, "readers").await, broker_synonym);
    set_heartbeat_interval(&mut client, Some("7000")).await;
    assert_eq!(heartbeat_interval(&mut client, "readers").await, ("7000".to_owned(), 8, 7_000));
    assert_eq!(heartbeat_interval(&mut client, "others").await, broker_synonym);
    set_heartbeat_interval(&mut client, None).await;
    assert_eq!(heartbeat_interval(&mut client, "readers").await, broker_synonym);
}

#[tokio::test]
async fn a_group_lists_all_its_configs_and_an_altered_session_timeout() {
    let mut client = start().await;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(str_bytes("readers"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let listed = client.call(4, &request).await.unwrap().results.remove(0);
    assert_eq!((listed.error_code, listed.configs.len()), (0, 21));

    let change = (SESSION_TIMEOUT, SET, Some("50000"));
    assert_eq!(
        alter(&mut client, 1, (GROUP_RESOURCE, "readers"), &[change], false).await.unwrap(),
        0
    );
    let found =
        describe_config(&mut client, 4, GROUP_RESOURCE, "readers", SESSION_TIMEOUT).await.unwrap();
    assert_eq!(found, Some(("50000".to_owned(), 8)));
}

#[tokio::test]
async fn a_rejected_or_validate_only_change_has_no_effect() {
    let mut client = start().await;
    let valid = (SESSION_TIMEOUT, SET, Some("50000"));
    for (group, other, validate_only, expected) in [
        ("readers", (HEARTBEAT_INTERVAL, SET, Some("4999")), false, INVALID_CONFIG),
        ("readers", (HEARTBEAT_INTERVAL, SET, Some("soon")), false, INVALID_CONFIG),
        ("readers", ("retention.ms", SET, Some("1")), false, INVALID_CONFIG),
        ("readers", ("share.auto.offset.reset", SET, Some("none")), false, INVALID_CONFIG),
        ("readers", valid, false, INVALID_REQUEST),
        ("", (HEARTBEAT_INTERVAL, SET, Some("6000")), false, INVALID_REQUEST),
        ("readers", (HEARTBEAT_INTERVAL, SET, Some("6000")), true, 0),
    ] {
        let error =
            alter(&mut client, 1, (GROUP_RESOURCE, group), &[valid, other], validate_only).await;
        assert_eq!(error.unwrap(), expected, "{other:?}");
    }
    let found =
        describe_config(&mut client, 4, GROUP_RESOURCE, "readers", SESSION_TIMEOUT).await.unwrap();
    assert_eq!(found, Some(("45000".to_owned(), 5)));
}

#[tokio::test]
async fn group_configs_survive_a_restart_and_deletion_of_the_offsets_topic() {
    let args = |it: &Directory| Args { data_dir: Some(it.path().to_owned()), ..Args::default() };
    let altered = ("7000".to_owned(), 8, 7_000);
    let first = Directory::new("group-configs").unwrap();
    set_heartbeat_interval(&mut start_with(args(&first)).await.1, Some("7000")).await;
    // The second startup rewrites the metadata journal, and the third reads the rewritten journal.
    let second = first.copy_as_if_crashed("group-configs-2").unwrap();
    start_with(args(&second)).await;
    let third = second.copy_as_if_crashed("group-configs-3").unwrap();
    let (test_broker, mut client) = start_with(args(&third)).await;
    assert_eq!(heartbeat_interval(&mut client, "readers").await, altered);

    let topic_id = test_broker.broker.topics().by_name(OFFSETS_TOPIC).unwrap().id;
    test_broker.broker.metadata_source.local().unwrap().delete_topic(topic_id).unwrap();
    assert_eq!(heartbeat_interval(&mut client, "readers").await, altered);

    set_heartbeat_interval(&mut client, None).await;
    let fourth = third.copy_as_if_crashed("group-configs-4").unwrap();
    let (_, mut client) = start_with(args(&fourth)).await;
    assert_eq!(heartbeat_interval(&mut client, "readers").await, ("5000".to_owned(), 5, 5_000));
}

#[tokio::test]
async fn the_total_size_of_group_configs_is_limited_and_deletion_frees_capacity() {
    let broker = start_with(Args::default()).await.0.broker;
    let set = |group: usize, configs: &ConfigOverrides| {
        let group_id = format!("{group:030000}");
        let altered = broker
            .metadata_source
            .local()
            .unwrap()
            .alter_group_configs(&group_id, |_| Ok(configs.clone()));
        altered.map_err(|error| error.code)
    };
    let configs = ConfigOverrides::from([(SESSION_TIMEOUT.to_owned(), "50000".to_owned())]);
    let first_rejected = (0..200).find(|group| set(*group, &configs).is_err()).unwrap();
    assert_eq!(set(first_rejected, &configs), Err(ErrorCode::PolicyViolation));
    assert_eq!(set(0, &ConfigOverrides::new()), Ok(()));
    assert_eq!(set(first_rejected, &configs), Ok(()));
}

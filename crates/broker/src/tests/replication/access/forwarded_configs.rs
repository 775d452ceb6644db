//! The resources of a config request that the broker answers itself.

use super::{Secured, allow, str_bytes};
use crate::config::resource::{BROKER, BROKER_LOGGER, GROUP, TOPIC};
use crate::tests::fake_controller::AdminRequest;
use kafka_coordination::access::{Operation, ResourceType};
use kafka_coordination::wire::decode_request;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, RequestKind, alter_configs_request,
};

fn resource(kind: i8, name: &'static str, value: Option<&'static str>) -> AlterConfigsResource {
    let config = AlterableConfig::default().with_name(str_bytes("root"));
    AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(str_bytes(name))
        .with_configs(vec![config.with_value(value.map(str_bytes))])
}

/// The name and the error code of each resource.
async fn alter(
    secured: &Secured,
    version: i16,
    resources: Vec<AlterConfigsResource>,
) -> Vec<String> {
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
    let response =
        secured.client().await.call(version, &request.with_validate_only(true)).await.unwrap();
    response
        .responses
        .iter()
        .map(|it| format!("{} {}", &*it.resource_name, it.error_code))
        .collect()
}

#[tokio::test]
async fn a_request_for_loggers_needs_alter_configs_and_is_not_forwarded() {
    let mut secured = Secured::start("loggers").await;
    // The controller is node 1, and would accept both.
    let loggers = || ["0", "1"].map(|id| resource(BROKER_LOGGER, id, Some("DEBUG"))).into();
    for (id, operation, expected) in [
        (1, Operation::ClusterAction, ["0 31", "1 31"]),
        (2, Operation::AlterConfigs, ["0 40", "1 42"]),
    ] {
        secured.commit([allow(id, operation as i8, ResourceType::CLUSTER, "*").into()]);
        assert_eq!(alter(&secured, 1, loggers()).await, expected);
    }
    let legacy = alter_configs_request::AlterConfigsResource::default();
    let legacy = legacy.with_resource_type(BROKER_LOGGER).with_resource_name(str_bytes("0"));
    let request = AlterConfigsRequest::default().with_resources(vec![legacy]);
    assert_eq!(secured.client().await.call(2, &request).await.unwrap().responses[0].error_code, 42);
}

#[tokio::test]
async fn only_the_resources_that_the_broker_accepts_are_forwarded() {
    let mut secured = Secured::start("mixed-resources").await;
    secured.allow_everything();
    let resources = vec![
        resource(BROKER_LOGGER, "0", Some("DEBUG")),
        resource(TOPIC, "valid", Some("1")),
        resource(TOPIC, "null", None),
        resource(GROUP, "twice", Some("1")),
        resource(GROUP, "twice", Some("2")),
        resource(BROKER, "", Some("1")),
        resource(99, "unknown", Some("1")),
    ];
    let expected = ["0 40", "valid 0", "null 42", "twice 42", "twice 42", " 42", "unknown 42"];
    for version in 0..=1 {
        assert_eq!(alter(&secured, version, resources.clone()).await, expected);
        let AdminRequest::Envelope(envelope) = secured.controller.admin_request().await else {
            panic!()
        };
        let (_, forwarded) = decode_request(envelope.request_data).unwrap();
        let RequestKind::IncrementalAlterConfigs(forwarded) = forwarded else {
            panic!("{forwarded:?}")
        };
        assert_eq!((&*forwarded.resources, forwarded.validate_only), (&resources[1..2], true));
    }
}

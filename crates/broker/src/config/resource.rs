//! The resources that config requests name: topics, brokers and groups.

use super::{ConfigOverrides, overrides_in};
use crate::api_error::ApiError;
use kafka_coordination::ErrorCode;
use kafka_coordination::log::ConfigDefinition;
use kafka_coordination::metadata::{ClusterImage, ConfigResourceType};

/// The ids of Kafka's `ConfigResource.Type`.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// The `config_operation` that deletes a config.
pub(crate) const DELETE: i8 = 1;

/// The function of `dispatch::alter_configs` that returns the configs of a resource after its changes.
pub(crate) type ApplyChanges<'a> = &'a dyn Fn(
    &ConfigOverrides,
    &[ConfigDefinition],
) -> Result<ConfigOverrides, (ErrorCode, String)>;

pub(crate) fn group_configs(image: &ClusterImage, group_id: &str) -> ConfigOverrides {
    overrides_in(image, ConfigResourceType::GROUP, group_id)
}

/// Checks that a `BROKER` resource name is this broker's id, or empty for the cluster-wide default.
pub(crate) fn check_broker(own_id: i32, name: &str) -> Result<(), ApiError> {
    let reject = |reason: String| Err(ApiError::of(ErrorCode::InvalidRequest, &reason));
    match name.parse::<i32>() {
        _ if name.is_empty() => Ok(()),
        Ok(id) if id == own_id => Ok(()),
        Ok(_) => reject(format!(
            "Unexpected broker id, expected {own_id} or empty string, but received {name}"
        )),
        Err(_) => reject(format!("Broker id must be an integer, but it is: {name}")),
    }
}

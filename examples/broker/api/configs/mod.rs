//! The config APIs: topic configs, group configs, and the broker configs that are their defaults.

pub(super) mod alter;
pub(super) mod describe;

use crate::api_error::ApiError;
use crate::config::{ConfigOverrides, Source, overrides_in};
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::ConfigResourceType;
use kafka_protocol::protocol::StrBytes;
use std::borrow::Cow;

/// The ids of Kafka's `ConfigResource.Type`.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// The id of Kafka's `ConfigSource`.
pub(super) const fn source_id(source: Source) -> i8 {
    match source {
        Source::Topic => 1,
        Source::DynamicBroker => 2,
        Source::DynamicDefault => 3,
        Source::Broker => 4,
        Source::Default => 5,
        Source::Group => 8,
    }
}

pub(super) fn string(value: impl Into<Cow<'static, str>>) -> StrBytes {
    match value.into() {
        Cow::Borrowed(value) => StrBytes::from_static_str(value),
        Cow::Owned(value) => StrBytes::from_string(value),
    }
}

fn group_configs(topics: &Topics, group_id: &str) -> ConfigOverrides {
    overrides_in(topics.image(), ConfigResourceType::GROUP, group_id)
}

/// Checks that a `BROKER` resource name is this broker's id, or empty for the cluster-wide default.
fn check_broker(own: i32, name: &str) -> Result<(), ApiError> {
    let refuse = |reason: String| Err(ApiError::of(ErrorCode::InvalidRequest, &reason));
    match name.parse::<i32>() {
        _ if name.is_empty() => Ok(()),
        Ok(id) if id == own => Ok(()),
        Ok(_) => refuse(format!(
            "Unexpected broker id, expected {own} or empty string, but received {name}"
        )),
        Err(_) => refuse(format!("Broker id must be an integer, but it is: {name}")),
    }
}

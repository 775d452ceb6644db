//! The config APIs: topic configs, group configs, and the broker configs that are their defaults.

pub(super) mod describe;
pub(super) mod list;
pub(super) mod preprocess;

use crate::config::ConfigSource;
use kafka_protocol::protocol::StrBytes;
use std::borrow::Cow;

/// The id of Kafka's `ConfigSource`.
pub(super) const fn source_id(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => 1,
        ConfigSource::DynamicBroker => 2,
        ConfigSource::DynamicDefault => 3,
        ConfigSource::StaticBroker => 4,
        ConfigSource::Default => 5,
        ConfigSource::ClientMetrics => 7,
        ConfigSource::Group => 8,
    }
}

pub(super) fn str_bytes(value: impl Into<Cow<'static, str>>) -> StrBytes {
    match value.into() {
        Cow::Borrowed(value) => StrBytes::from_static_str(value),
        Cow::Owned(value) => StrBytes::from_string(value),
    }
}

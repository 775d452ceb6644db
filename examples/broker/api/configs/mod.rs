//! The config APIs: topic configs, group configs, and the broker configs that are their defaults.

pub(super) mod alter;
pub(super) mod describe;

use crate::config::Source;
use kafka_protocol::protocol::StrBytes;
use std::borrow::Cow;

/// The id of Kafka's `ConfigSource`.
pub(super) const fn source_id(source: Source) -> i8 {
    match source {
        Source::Topic => 1,
        Source::DynamicBroker => 2,
        Source::DynamicDefault => 3,
        Source::StaticBroker => 4,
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

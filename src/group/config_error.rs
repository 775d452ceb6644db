//! Validation errors of group and offset configs.

use thiserror::Error;

/// Why a [`GroupConfig`](super::GroupConfig) is invalid. An error names a config by its Kafka name,
/// or else by its `with_` method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GroupConfigError {
    /// A value is below its minimum.
    #[error("{name} is {value}, and must be at least {min}")]
    TooSmall {
        /// The config.
        name: &'static str,
        /// Its value.
        value: i64,
        /// The minimum.
        min: i64,
    },
    /// Two values are in the wrong order.
    #[error("{name} is {value}, and must be {relation} {other}, which is {other_value}")]
    Order {
        /// The config.
        name: &'static str,
        /// Its value.
        value: i32,
        /// `at most` or `less than`.
        relation: &'static str,
        /// The config that it is compared with.
        other: &'static str,
        /// The value of `other`.
        other_value: i32,
    },
    /// The assignor list of consumer groups is empty, or has a duplicate name.
    #[error("group.consumer.assignors must not be empty, nor have a name twice")]
    Assignors,
    /// The assignor list of streams groups is empty, or has a duplicate name.
    #[error("group.streams.assignors must not be empty, nor have a name twice")]
    TaskAssignors,
    /// A rack-aware tag of streams groups occurs twice.
    #[error("group.streams.rack.aware.assignment.tags must not have a tag twice")]
    RackAwareTags,
}

/// The name of a config, and its value.
type NamedValue = (&'static str, i32);

impl GroupConfigError {
    pub(super) fn at_least(
        name: &'static str,
        value: impl TryInto<i64>,
        min: i64,
    ) -> Result<(), Self> {
        let value = value.try_into().unwrap_or(i64::MAX);
        if value < min { Err(Self::TooSmall { name, value, min }) } else { Ok(()) }
    }

    pub(super) const fn at_most(config: NamedValue, other: NamedValue) -> Result<(), Self> {
        Self::check_relation(config.1 <= other.1, config, "at most", other)
    }

    pub(super) const fn less_than(config: NamedValue, other: NamedValue) -> Result<(), Self> {
        Self::check_relation(config.1 < other.1, config, "less than", other)
    }

    const fn check_relation(
        holds: bool,
        (name, value): NamedValue,
        relation: &'static str,
        (other, other_value): NamedValue,
    ) -> Result<(), Self> {
        if holds { Ok(()) } else { Err(Self::Order { name, value, relation, other, other_value }) }
    }
}

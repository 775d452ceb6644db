//! The configs that consumer and streams groups share: the broker's, and a group's overrides.

use alloc::boxed::Box;
use core::fmt;

use crate::group::config_error::GroupConfigError;

/// A broker config's value, with the minimum and maximum for a group's override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct BoundedValue {
    pub(in crate::group) value: i32,
    pub(in crate::group) bounds: (i32, i32),
}

impl BoundedValue {
    /// Returns `group_value` clamped to the bounds, or the broker's value if it is `None`.
    pub(in crate::group) fn effective(self, group_value: Option<i32>) -> i32 {
        let (min, max) = self.bounds;
        group_value.map_or(self.value, |group_value| group_value.min(max).max(min))
    }

    /// Checks that `lowest` ≤ minimum ≤ value ≤ maximum. The config names are for the error.
    pub(in crate::group) fn validate(
        self,
        lowest: i64,
        [min_name, name, max_name]: [&'static str; 3],
    ) -> Result<(), GroupConfigError> {
        let (min, max) = self.bounds;
        GroupConfigError::at_least(min_name, min, lowest)?;
        GroupConfigError::at_most((min_name, min), (name, self.value))?;
        GroupConfigError::at_most((name, self.value), (max_name, max))
    }
}

/// A configured assignor. `Debug` and `PartialEq` use only its name.
#[derive(Clone)]
pub(in crate::group) struct NamedAssignor<A> {
    pub(in crate::group) name: Box<str>,
    pub(in crate::group) assignor: A,
}

impl<A> NamedAssignor<A> {
    /// Whether the list is non-empty and has no duplicate names.
    pub(in crate::group) fn are_valid(all: &[Self]) -> bool {
        let is_unique = |one: &Self| all.iter().filter(|&other| other == one).count() == 1;
        !all.is_empty() && all.iter().all(is_unique)
    }
}

impl<A> fmt::Debug for NamedAssignor<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

impl<A> PartialEq for NamedAssignor<A> {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl<A> Eq for NamedAssignor<A> {}

/// The broker's configs for one group type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct ModernConfig {
    pub(in crate::group) session_timeout_ms: BoundedValue,
    pub(in crate::group) heartbeat_interval_ms: BoundedValue,
    pub(in crate::group) assignment_interval_ms: BoundedValue,
    pub(in crate::group) max_size: usize,
}

impl Default for ModernConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: BoundedValue { value: 45_000, bounds: (45_000, 60_000) },
            heartbeat_interval_ms: BoundedValue { value: 5_000, bounds: (5_000, 15_000) },
            assignment_interval_ms: BoundedValue { value: 1_000, bounds: (0, 15_000) },
            max_size: usize::MAX,
        }
    }
}

/// Expands to Kafka's names of a config's minimum, value and maximum. With only a prefix, expands
/// to the names of all configs that [`ModernConfig::validate`] checks.
macro_rules! config_names {
    ($prefix:literal, $name:literal) => {
        [concat!($prefix, "min.", $name), concat!($prefix, $name), concat!($prefix, "max.", $name)]
    };
    ($prefix:literal) => {
        [
            config_names!($prefix, "session.timeout.ms"),
            config_names!($prefix, "heartbeat.interval.ms"),
            config_names!($prefix, "assignment.interval.ms"),
        ]
    };
}
pub(in crate::group) use config_names;

impl ModernConfig {
    pub(in crate::group) fn validate(
        &self,
        [session, heartbeat, assignment]: [[&'static str; 3]; 3],
    ) -> Result<(), GroupConfigError> {
        GroupConfigError::less_than(
            (heartbeat[1], self.heartbeat_interval_ms.value),
            (session[1], self.session_timeout_ms.value),
        )?;
        self.session_timeout_ms.validate(1, session)?;
        self.heartbeat_interval_ms.validate(1, heartbeat)?;
        self.assignment_interval_ms.validate(0, assignment)
    }

    pub(in crate::group) fn with_overrides(
        &self,
        session_timeout_ms: Option<i32>,
        heartbeat_interval_ms: Option<i32>,
        assignment_interval_ms: Option<i32>,
    ) -> ModernSettings {
        ModernSettings {
            session_timeout_ms: self.session_timeout_ms.effective(session_timeout_ms),
            heartbeat_interval_ms: self.heartbeat_interval_ms.effective(heartbeat_interval_ms),
            assignment_interval_ms: self.assignment_interval_ms.effective(assignment_interval_ms),
        }
    }
}

/// The effective configs of one group.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_field_names, reason = "the suffix `_ms` is the unit")]
pub(in crate::group) struct ModernSettings {
    pub(in crate::group) session_timeout_ms: i32,
    pub(in crate::group) heartbeat_interval_ms: i32,
    pub(in crate::group) assignment_interval_ms: i32,
}

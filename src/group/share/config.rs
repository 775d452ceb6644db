//! The broker's configs for share groups.

use crate::group::config_error::GroupConfigError;
use crate::group::modern::{BoundedValue, ModernConfig, config_names};

/// The broker's configs for share groups. The defaults are Kafka's. A group's overrides are in its
/// [`GroupSettings`](crate::group::GroupSettings).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub(in crate::group) modern: ModernConfig,
    pub(in crate::group) initialize_retry_interval_ms: i32,
}

impl Default for ShareGroupConfig {
    fn default() -> Self {
        let modern = ModernConfig { max_size: 200, ..ModernConfig::default() };
        Self { modern, initialize_retry_interval_ms: 30_000 }
    }
}

impl ShareGroupConfig {
    /// The session timeout in milliseconds, and the bounds for a group's override: Kafka's
    /// `group.share.session.timeout.ms`. By default 45000, and 45000 to 60000.
    #[must_use]
    pub const fn with_session_timeout_ms(mut self, value: i32, bounds: (i32, i32)) -> Self {
        self.modern.session_timeout_ms = BoundedValue { value, bounds };
        self
    }

    /// The heartbeat interval in milliseconds, and the bounds for a group's override: Kafka's
    /// `group.share.heartbeat.interval.ms`. By default 5000, and 5000 to 15000.
    #[must_use]
    pub const fn with_heartbeat_interval_ms(mut self, value: i32, bounds: (i32, i32)) -> Self {
        self.modern.heartbeat_interval_ms = BoundedValue { value, bounds };
        self
    }

    /// The minimum time between two target assignments in milliseconds, and the bounds for a
    /// group's override: Kafka's `group.share.assignment.interval.ms`. By default 1000, and 0 to
    /// 15000.
    #[must_use]
    pub const fn with_assignment_interval_ms(mut self, value: i32, bounds: (i32, i32)) -> Self {
        self.modern.assignment_interval_ms = BoundedValue { value, bounds };
        self
    }

    /// The maximum number of members: Kafka's `group.share.max.size`. By default 200; from 1 to
    /// 1000.
    #[must_use]
    pub const fn with_max_size(mut self, members: usize) -> Self {
        self.modern.max_size = members;
        self
    }

    /// How long after its start an unfinished or failed initialization is repeated, in milliseconds:
    /// Kafka's `group.share.initialize.retry.interval.ms`. By default 30000. It is raised to the
    /// [commit timeout](crate::group::GroupConfig::with_commit_timeout_ms) if that is longer.
    #[must_use]
    pub const fn with_initialize_retry_interval_ms(mut self, interval_ms: i32) -> Self {
        self.initialize_retry_interval_ms = interval_ms;
        self
    }

    pub(in crate::group) fn validate(&self) -> Result<(), GroupConfigError> {
        const MAX_SIZE: &str = "group.share.max.size";
        let max_size = i32::try_from(self.modern.max_size).unwrap_or(i32::MAX);
        GroupConfigError::at_least(MAX_SIZE, max_size, 1)?;
        GroupConfigError::at_most((MAX_SIZE, max_size), ("its maximum", 1_000))?;
        let retry_ms = self.initialize_retry_interval_ms;
        GroupConfigError::at_least("group.share.initialize.retry.interval.ms", retry_ms, 1)?;
        self.modern.validate(config_names!("group.share."))
    }
}

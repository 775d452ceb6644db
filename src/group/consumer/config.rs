//! Settings of consumer groups: the broker's, and a group's own.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use super::group::ConsumerGroup;
use crate::group::assignor::{Assignor, RangeAssignor, UniformAssignor};
use crate::group::config_error::GroupConfigError;
use crate::group::coordinator::{GroupConfig, GroupCoordinator};
use crate::group::regex::RegexRefresh;

/// An assignor that members can vote for.
type SharedAssignor = Arc<dyn Assignor + Send + Sync>;

/// A config, with the bounds for a group's override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounded {
    value: i32,
    bounds: (i32, i32),
}

impl Bounded {
    fn of(self, own: Option<i32>) -> i32 {
        let (least, most) = self.bounds;
        own.map_or(self.value, |own| own.min(most).max(least))
    }

    /// Checks that `lowest` ≤ minimum ≤ value ≤ maximum, which have these names.
    fn validate(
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

/// Which groups may change from the classic protocol to that of KIP-848, and back, while they have
/// members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the values of Kafka's property")]
pub enum MigrationPolicy {
    /// Both ways.
    #[default]
    Bidirectional,
    /// A classic group turns into a consumer group when its first consumer of the new protocol
    /// joins.
    Upgrade,
    /// A consumer group turns into a classic group when its last consumer of the new protocol goes.
    Downgrade,
    /// None, and members of the classic protocol cannot join consumer groups.
    Disabled,
}

impl MigrationPolicy {
    pub(in crate::group) const fn upgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(in crate::group) const fn downgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// The broker's settings.
#[derive(Clone)]
pub(in crate::group) struct ConsumerConfig {
    pub(in crate::group) migration: MigrationPolicy,
    session_timeout_ms: Bounded,
    heartbeat_interval_ms: Bounded,
    assignment_interval_ms: Bounded,
    pub(in crate::group) max_size: usize,
    pub(in crate::group) regex_refresh: RegexRefresh,
    assignors: Vec<SharedAssignor>,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        let bounded = |value, bounds| Bounded { value, bounds };
        Self {
            migration: MigrationPolicy::default(),
            session_timeout_ms: bounded(45_000, (45_000, 60_000)),
            heartbeat_interval_ms: bounded(5_000, (5_000, 15_000)),
            assignment_interval_ms: bounded(1_000, (0, 15_000)),
            max_size: usize::MAX,
            regex_refresh: RegexRefresh::default(),
            assignors: vec![Arc::new(UniformAssignor), Arc::new(RangeAssignor)],
        }
    }
}

impl ConsumerConfig {
    pub(in crate::group) fn validate(&self) -> Result<(), GroupConfigError> {
        const SESSION: &str = "group.consumer.session.timeout.ms";
        const HEARTBEAT: &str = "group.consumer.heartbeat.interval.ms";
        GroupConfigError::less_than(
            (HEARTBEAT, self.heartbeat_interval_ms.value),
            (SESSION, self.session_timeout_ms.value),
        )?;
        self.session_timeout_ms.validate(
            1,
            [
                "group.consumer.min.session.timeout.ms",
                SESSION,
                "group.consumer.max.session.timeout.ms",
            ],
        )?;
        self.heartbeat_interval_ms.validate(
            1,
            [
                "group.consumer.min.heartbeat.interval.ms",
                HEARTBEAT,
                "group.consumer.max.heartbeat.interval.ms",
            ],
        )?;
        self.assignment_interval_ms.validate(
            0,
            [
                "group.consumer.min.assignment.interval.ms",
                "group.consumer.assignment.interval.ms",
                "group.consumer.max.assignment.interval.ms",
            ],
        )?;
        let is_repeated = |name| self.names().filter(|&other| other == name).count() > 1;
        if self.assignors.is_empty() || self.names().any(is_repeated) {
            return Err(GroupConfigError::Assignors);
        }
        Ok(())
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.assignors.iter().map(|assignor| assignor.name())
    }

    pub(super) fn has_assignor(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }

    /// The assignor with most votes; of those with equally many, the one whose name comes first;
    /// without votes the default.
    ///
    /// Deviation: votes for assignors that are not configured do not count. In Kafka such a vote,
    /// from a time with other settings, keeps a group from ever being assigned again. A tie is
    /// decided there by the order of two hash tables, which may disagree for ever.
    pub(super) fn preferred(&self, group: &ConsumerGroup) -> Option<&SharedAssignor> {
        self.assignors.get(self.preferred_index(group)?)
    }

    /// Where it stands among the configured ones.
    pub(super) fn preferred_index(&self, group: &ConsumerGroup) -> Option<usize> {
        let (mut most, mut preferred) = (0, (!self.assignors.is_empty()).then_some(0));
        for (name, votes) in group.votes() {
            let place = self.names().position(|known| known == name);
            if place.is_some() && votes > most {
                (most, preferred) = (votes, place);
            }
        }
        preferred
    }
}

impl fmt::Debug for ConsumerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerConfig")
            .field("migration", &self.migration)
            .field("session_timeout_ms", &self.session_timeout_ms)
            .field("heartbeat_interval_ms", &self.heartbeat_interval_ms)
            .field("assignment_interval_ms", &self.assignment_interval_ms)
            .field("max_size", &self.max_size)
            .field("expression_refresh", &self.regex_refresh)
            .field("assignors", &self.names().collect::<Vec<_>>())
            .finish()
    }
}

/// Assignors are equal if their names are.
impl PartialEq for ConsumerConfig {
    fn eq(&self, other: &Self) -> bool {
        self.migration == other.migration
            && self.session_timeout_ms == other.session_timeout_ms
            && self.heartbeat_interval_ms == other.heartbeat_interval_ms
            && self.assignment_interval_ms == other.assignment_interval_ms
            && self.max_size == other.max_size
            && self.regex_refresh == other.regex_refresh
            && self.names().eq(other.names())
    }
}

impl Eq for ConsumerConfig {}

impl GroupConfig {
    /// Which groups may change their protocol while they have members: Kafka's
    /// `group.consumer.migration.policy`. By default all, both ways.
    #[must_use]
    pub const fn with_consumer_migration_policy(mut self, policy: MigrationPolicy) -> Self {
        self.consumer.migration = policy;
        self
    }

    /// How long a member of a consumer group may be silent, in milliseconds, and the least and the
    /// most that a group may set for itself: Kafka's `group.consumer.session.timeout.ms`. By
    /// default 45000, and 45000 to 60000.
    #[must_use]
    pub const fn with_consumer_session_timeout_ms(
        mut self,
        value: i32,
        bounds: (i32, i32),
    ) -> Self {
        self.consumer.session_timeout_ms = Bounded { value, bounds };
        self
    }

    /// How often members of a consumer group send heartbeats, in milliseconds, and the least and
    /// the most that a group may set for itself: Kafka's `group.consumer.heartbeat.interval.ms`. By
    /// default 5000, and 5000 to 15000.
    #[must_use]
    pub const fn with_consumer_heartbeat_interval_ms(
        mut self,
        value: i32,
        bounds: (i32, i32),
    ) -> Self {
        self.consumer.heartbeat_interval_ms = Bounded { value, bounds };
        self
    }

    /// How long a consumer group keeps an assignment before it gets another one, in milliseconds,
    /// and the least and the most that a group may set for itself: Kafka's
    /// `group.consumer.assignment.interval.ms`. By default 1000, and 0 to 15000.
    #[must_use]
    pub const fn with_consumer_assignment_interval_ms(
        mut self,
        value: i32,
        bounds: (i32, i32),
    ) -> Self {
        self.consumer.assignment_interval_ms = Bounded { value, bounds };
        self
    }

    /// The most members of a consumer group: Kafka's `group.consumer.max.size`. By default without
    /// limit; at least 1.
    #[must_use]
    pub const fn with_consumer_group_max_size(mut self, members: usize) -> Self {
        self.consumer.max_size = if members < 1 { 1 } else { members };
        self
    }

    /// How often regular expressions are resolved again: Kafka's
    /// `group.consumer.regex.refresh.interval.ms`.
    #[must_use]
    pub const fn with_consumer_expression_refresh(mut self, refresh: RegexRefresh) -> Self {
        self.consumer.regex_refresh = refresh;
        self
    }

    /// The assignors that members of consumer groups can vote for, the default first: Kafka's
    /// `group.consumer.assignors`. By default [`UniformAssignor`] and [`RangeAssignor`]. Without
    /// any, no group is assigned anything.
    #[must_use]
    pub fn with_consumer_assignors(mut self, assignors: Vec<SharedAssignor>) -> Self {
        self.consumer.assignors = assignors;
        self
    }
}

/// A group's overrides of the broker's configs. A value out of bounds counts as the nearest bound.
/// Start from the default, and set its fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSettings {
    /// Kafka's `consumer.session.timeout.ms`.
    pub consumer_session_timeout_ms: Option<i32>,
    /// Kafka's `consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval_ms: Option<i32>,
    /// Kafka's `consumer.assignment.interval.ms`.
    pub consumer_assignment_interval_ms: Option<i32>,
}

/// The settings that count for a group.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_field_names, reason = "the unit")]
pub(in crate::group) struct ConsumerSettings {
    pub(in crate::group) session_timeout_ms: i32,
    pub(in crate::group) heartbeat_interval_ms: i32,
    pub(in crate::group) assignment_interval_ms: i32,
}

impl GroupCoordinator {
    /// Sets a group's overrides; the default removes all. The group need not exist. The host calls
    /// this for each group with settings before it calls [`loaded`](Self::loaded), and when they
    /// change.
    pub fn configure(&mut self, group_id: &str, settings: GroupSettings) {
        if settings == GroupSettings::default() {
            self.own_settings.remove(group_id);
        } else {
            self.own_settings.insert(Box::from(group_id), settings);
        }
    }

    /// What holds for a group. Without a look-up, unless some group has settings of its own.
    #[inline]
    pub(in crate::group) fn settings(&self, group_id: &str) -> ConsumerSettings {
        if self.own_settings.is_empty() {
            self.settings_with(GroupSettings::default())
        } else {
            self.look_up_settings(group_id)
        }
    }

    #[inline(never)]
    fn look_up_settings(&self, group_id: &str) -> ConsumerSettings {
        self.settings_with(self.own_settings.get(group_id).copied().unwrap_or_default())
    }

    #[inline]
    fn settings_with(&self, own: GroupSettings) -> ConsumerSettings {
        let config = &self.config.consumer;
        ConsumerSettings {
            session_timeout_ms: config.session_timeout_ms.of(own.consumer_session_timeout_ms),
            heartbeat_interval_ms: { config.heartbeat_interval_ms }
                .of(own.consumer_heartbeat_interval_ms),
            assignment_interval_ms: { config.assignment_interval_ms }
                .of(own.consumer_assignment_interval_ms),
        }
    }
}

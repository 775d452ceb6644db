//! The configs of streams groups: the broker's, and a group's overrides.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use super::assignor::{StickyTaskAssignor, TaskAssignor};
use super::configure::has_duplicates;
use crate::group::config_error::GroupConfigError;
use crate::group::modern::{
    BoundedValue, ModernConfig, ModernSettings, NamedAssignor, config_names,
};
use crate::group_record::AssignmentConfig;

/// The keys of the assignment configs in a group's record.
pub(super) const STANDBY_REPLICAS: &str = "num.standby.replicas";
pub(super) const RACK_AWARE_TAGS: &str = "rack.aware.assignment.tags";

/// The broker's configs of streams groups, which are named `group.streams.*` in Kafka. The defaults
/// are Kafka's. Bounds apply to the [overrides](StreamsSettings) of a group.
///
/// ```
/// use kafka_coordination::group::GroupConfig;
/// use kafka_coordination::group::streams::StreamsConfig;
///
/// let streams = StreamsConfig::default().with_standby_replicas(1, 2);
/// GroupConfig::default().with_streams_groups(streams).validate()?;
/// # Ok::<(), kafka_coordination::group::GroupConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    modern: ModernConfig,
    initial_rebalance_delay_ms: i32,
    standby_replicas: BoundedValue,
    task_offset_interval_ms: BoundedValue,
    acceptable_recovery_lag: i64,
    rack_aware_tags: Vec<String>,
    assignors: Vec<SharedAssignor>,
    pub(in crate::group) has_description_plugin: bool,
}

type SharedAssignor = NamedAssignor<Arc<dyn TaskAssignor + Send + Sync>>;

fn with_name(assignor: Arc<dyn TaskAssignor + Send + Sync>) -> SharedAssignor {
    NamedAssignor { name: assignor.name().into(), assignor }
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            modern: ModernConfig::default(),
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: BoundedValue { value: 0, bounds: (0, 2) },
            task_offset_interval_ms: BoundedValue { value: 60_000, bounds: (15_000, i32::MAX) },
            acceptable_recovery_lag: 10_000,
            rack_aware_tags: Vec::new(),
            assignors: vec![with_name(Arc::new(StickyTaskAssignor))],
            has_description_plugin: false,
        }
    }
}

impl StreamsConfig {
    /// `session.timeout.ms`, with its minimum and maximum. By default 45000, and 45000 to 60000.
    #[must_use]
    pub const fn with_session_timeout_ms(mut self, value: i32, bounds: (i32, i32)) -> Self {
        self.modern.session_timeout_ms = BoundedValue { value, bounds };
        self
    }

    /// `heartbeat.interval.ms`, with its minimum and maximum. By default 5000, and 5000 to 15000.
    #[must_use]
    pub const fn with_heartbeat_interval_ms(mut self, value: i32, bounds: (i32, i32)) -> Self {
        self.modern.heartbeat_interval_ms = BoundedValue { value, bounds };
        self
    }

    /// `assignment.interval.ms`, the minimum time between two target assignments, with its minimum
    /// and maximum. By default 1000, and 0 to 15000.
    #[must_use]
    pub const fn with_assignment_interval_ms(mut self, value: i32, bounds: (i32, i32)) -> Self {
        self.modern.assignment_interval_ms = BoundedValue { value, bounds };
        self
    }

    /// `initial.rebalance.delay.ms`: how long a group that was empty waits for more members before
    /// it assigns tasks. By default 3000.
    #[must_use]
    pub const fn with_initial_rebalance_delay_ms(mut self, delay_ms: i32) -> Self {
        self.initial_rebalance_delay_ms = delay_ms;
        self
    }

    /// `num.standby.replicas` and `max.standby.replicas`: the standbys of each stateful task. By
    /// default 0, and at most 2.
    #[must_use]
    pub const fn with_standby_replicas(mut self, value: i32, max: i32) -> Self {
        self.standby_replicas = BoundedValue { value, bounds: (0, max) };
        self
    }

    /// `task.offset.interval.ms`, how often members send their task offsets, with its minimum. By
    /// default 60000, and at least 15000.
    #[must_use]
    pub const fn with_task_offset_interval_ms(mut self, value: i32, min: i32) -> Self {
        self.task_offset_interval_ms = BoundedValue { value, bounds: (min, i32::MAX) };
        self
    }

    /// `acceptable.recovery.lag`, which is only passed on to members. By default 10000.
    #[must_use]
    pub const fn with_acceptable_recovery_lag(mut self, lag: i64) -> Self {
        self.acceptable_recovery_lag = lag;
        self
    }

    /// `rack.aware.assignment.tags`: the keys of the client tags that each member should have. They
    /// are passed to the assignor; the sticky assignor ignores them. By default none.
    #[must_use]
    pub fn with_rack_aware_tags(mut self, tags: Vec<String>) -> Self {
        self.rack_aware_tags = tags;
        self
    }

    /// `max.size`: the maximum number of members of a group. By default unlimited.
    #[must_use]
    pub const fn with_max_size(mut self, members: usize) -> Self {
        self.modern.max_size = members;
        self
    }

    /// `assignors`: the assignors that a group can [choose](StreamsSettings::assignor); the first
    /// is the default. By default only the [`StickyTaskAssignor`].
    #[must_use]
    pub fn with_assignors(mut self, assignors: Vec<Arc<dyn TaskAssignor + Send + Sync>>) -> Self {
        self.assignors = assignors.into_iter().map(with_name).collect();
        self
    }

    /// Whether the broker has a plugin for [topology descriptions](super#topology-descriptions). If
    /// so, no group is deleted, expired or converted to another type while the plugin may hold its
    /// description. By default `false`.
    #[must_use]
    pub const fn with_description_plugin(mut self, has_plugin: bool) -> Self {
        self.has_description_plugin = has_plugin;
        self
    }

    pub(in crate::group) fn validate(&self) -> Result<(), GroupConfigError> {
        use GroupConfigError as Error;
        self.modern.validate(config_names!("group.streams."))?;
        Error::at_least("group.streams.max.size", self.modern.max_size, 1)?;
        let delay_ms = self.initial_rebalance_delay_ms;
        Error::at_least("group.streams.initial.rebalance.delay.ms", delay_ms, 0)?;
        let standbys = ("group.streams.num.standby.replicas", self.standby_replicas.value);
        Error::at_least(standbys.0, standbys.1, 0)?;
        let max_standbys = ("group.streams.max.standby.replicas", self.standby_replicas.bounds.1);
        Error::at_most(standbys, max_standbys)?;
        let names = config_names!("group.streams.", "task.offset.interval.ms");
        self.task_offset_interval_ms.validate(1, names)?;
        Error::at_least("group.streams.acceptable.recovery.lag", self.acceptable_recovery_lag, 0)?;
        if has_duplicates(&mut self.rack_aware_tags.iter().map(String::as_str)) {
            return Err(Error::RackAwareTags);
        }
        NamedAssignor::are_valid(&self.assignors).then_some(()).ok_or(Error::TaskAssignors)
    }

    /// The configs of a group with these overrides.
    pub(in crate::group) fn with_overrides(&self, overrides: StreamsSettings) -> EffectiveConfig {
        let rack_aware_tags =
            overrides.rack_aware_tags.unwrap_or_else(|| self.rack_aware_tags.clone());
        let config = |key: &str, value| AssignmentConfig { key: key.into(), value };
        let standbys = self.standby_replicas.effective(overrides.standby_replicas);
        let mut assignment_configs = vec![config(STANDBY_REPLICAS, standbys.to_string())];
        if !rack_aware_tags.is_empty() {
            assignment_configs.push(config(RACK_AWARE_TAGS, rack_aware_tags.join(",")));
        }
        let chosen =
            self.assignors.iter().find(|it| Some(&*it.name) == overrides.assignor.as_deref());
        EffectiveConfig {
            modern: self.modern.with_overrides(
                overrides.session_timeout_ms,
                overrides.heartbeat_interval_ms,
                overrides.assignment_interval_ms,
            ),
            max_size: self.modern.max_size,
            initial_rebalance_delay_ms: { overrides.initial_rebalance_delay_ms }
                .unwrap_or(self.initial_rebalance_delay_ms),
            task_offset_interval_ms: self
                .task_offset_interval_ms
                .effective(overrides.task_offset_interval_ms),
            acceptable_recovery_lag: { overrides.acceptable_recovery_lag }
                .map_or(self.acceptable_recovery_lag, |lag| lag.max(0)),
            rack_aware_tags,
            assignment_configs,
            assignor: chosen.or_else(|| self.assignors.first()).cloned(),
            missing_assignor: overrides.assignor.filter(|_| chosen.is_none()),
        }
    }
}

/// A streams group's dynamic configs (`streams.*` in Kafka's `GroupConfig`), which override the
/// [broker's configs](StreamsConfig). A value out of bounds is clamped. Start from the default, and
/// set its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "group_config")]
pub struct StreamsSettings {
    /// `streams.session.timeout.ms`.
    pub session_timeout_ms: Option<i32>,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Option<i32>,
    /// `streams.assignment.interval.ms`.
    pub assignment_interval_ms: Option<i32>,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: Option<i32>,
    /// `streams.num.standby.replicas`. A change rebalances the group.
    pub standby_replicas: Option<i32>,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval_ms: Option<i32>,
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_recovery_lag: Option<i64>,
    /// `streams.rack.aware.assignment.tags`. A change rebalances the group.
    pub rack_aware_tags: Option<Vec<String>>,
    /// `streams.assignor.name`, which takes effect with the next target assignment. With an unknown
    /// name, the coordinator logs a warning and uses the default assignor.
    pub assignor: Option<String>,
}

/// The effective configs of one group: the broker's, with the group's overrides.
#[derive(Clone, Debug)]
pub(in crate::group) struct EffectiveConfig {
    pub(in crate::group) modern: ModernSettings,
    pub(super) max_size: usize,
    pub(super) initial_rebalance_delay_ms: i32,
    pub(super) task_offset_interval_ms: i32,
    pub(super) acceptable_recovery_lag: i64,
    pub(super) rack_aware_tags: Vec<String>,
    /// The assignment configs, sorted by key as in the group's record.
    pub(super) assignment_configs: Vec<AssignmentConfig>,
    pub(super) assignor: Option<SharedAssignor>,
    /// The name in the group's `streams.assignor.name`, if the broker has no such assignor.
    pub(in crate::group) missing_assignor: Option<String>,
}

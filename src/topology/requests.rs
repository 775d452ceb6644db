//! The topology description fields of `StreamsGroupHeartbeat` and `StreamsGroupDescribe`.

use alloc::sync::Arc;

use super::manager::TopologyManager;
use super::operation::{Atomicity, BeliefWrite, OperationKind};
use super::stored_epoch::{Belief, Groups, StoredEpoch, TopologyEpoch};
use crate::error_code::ErrorCode;
use crate::random::Random;
use crate::time::Monotonic;

/// A heartbeat of a streams group whose response is ready and whose records are committed.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "plain values, constructed by hosts")]
pub struct Heartbeat<'a> {
    /// The group.
    pub group_id: &'a str,
    /// The version of the request. Version 0 responses have no `TopologyDescriptionRequired`.
    pub version: i16,
    /// The member epoch of the request. It is negative if the member leaves.
    pub member_epoch: i32,
    /// The error of the response.
    pub error: ErrorCode,
    /// The codes of the status list of the response.
    pub statuses: &'a [i8],
    /// The epoch of the group's topology after this heartbeat.
    pub current: Option<TopologyEpoch>,
    /// The group's stored and failed topology epochs when the heartbeat was written.
    pub belief: Belief,
}

impl Heartbeat<'_> {
    const MIN_VERSION: i16 = 1;
    const STALE_TOPOLOGY: i8 = 0;

    /// Returns the topology epoch whose description may be requested from the member. Request it
    /// unless the group has an active backoff window, which
    /// [`TopologyManager::heartbeat`](super::TopologyManager::heartbeat) checks, as in Kafka.
    ///
    /// If the epochs in this `Heartbeat` are outdated, the result may be one redundant push.
    #[inline]
    #[must_use = "the response may have to ask for the description of this epoch"]
    pub fn wanted(&self) -> Option<TopologyEpoch> {
        if self.version < Self::MIN_VERSION || self.member_epoch < 0 || !self.error.is_none() {
            return None;
        }
        let current = self.current?;
        let is_required = self.belief.stored.wants_push(current)
            && self.belief.failed != Some(current)
            && !self.statuses.contains(&Self::STALE_TOPOLOGY);
        is_required.then_some(current)
    }
}

/// Kafka's `TopologyDescriptionStatus` (KIP-1331).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the codes of the protocol")]
#[repr(i8)]
#[doc(alias = "TopologyDescriptionStatus")]
pub enum DescriptionStatus {
    /// The description was not requested, or the group has an error.
    NotRequested = 0,
    /// No description of the group's current topology is stored.
    NotStored = 1,
    /// The plugin failed.
    Error = 2,
    /// The response contains the description.
    Available = 3,
}

impl DescriptionStatus {
    /// The status code in the response.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotRequested => "NOT_REQUESTED",
            Self::NotStored => "NOT_STORED",
            Self::Error => "ERROR",
            Self::Available => "AVAILABLE",
        }
    }
}

/// The state of one group in a `StreamsGroupDescribe` request, as of the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "plain values, constructed by hosts")]
pub struct Described {
    /// Whether the request asks for topology descriptions.
    pub is_requested: bool,
    /// The error of the group in the response.
    pub error: ErrorCode,
    /// The epoch of the group's topology.
    pub current: Option<TopologyEpoch>,
    /// The stored topology epoch, from the same committed state as `current`. `None` if it is
    /// unknown.
    pub stored: Option<StoredEpoch>,
}

/// The next step for a group in a `StreamsGroupDescribe` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "the plugin is called or not")]
#[must_use = "it is the status of the response, or says to call the plugin"]
pub enum Describe {
    /// Respond with this status, without a description.
    Answer(DescriptionStatus),
    /// Get the description of this epoch from the plugin.
    Ask(TopologyEpoch),
}

/// The result of a plugin's `get`, which reads a topology description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "each variant maps to a response status")]
#[doc(alias = "PluginResult")]
pub enum GetEnding {
    /// The description was found, and can be included in the response.
    Found,
    /// The plugin has no description.
    Missing,
    /// The plugin failed, or could not be called.
    Failed,
    /// The description was found, but cannot be converted for the response.
    Unreadable,
}

impl GetEnding {
    /// The status in the response.
    pub const fn status(self) -> DescriptionStatus {
        match self {
            Self::Found => DescriptionStatus::Available,
            Self::Missing => DescriptionStatus::NotStored,
            Self::Failed | Self::Unreadable => DescriptionStatus::Error,
        }
    }
}

impl Described {
    /// The next step while a plugin is configured. Kafka:
    /// `StreamsGroupTopologyDescriptionManager.describe`.
    pub fn decide(&self) -> Describe {
        if !self.is_requested || !self.error.is_none() {
            return Describe::Answer(DescriptionStatus::NotRequested);
        }
        match self.stored.and_then(|stored| stored.served(self.current)) {
            Some(epoch) => Describe::Ask(epoch),
            None => Describe::Answer(DescriptionStatus::NotStored),
        }
    }

    /// The status in the response if there is no plugin.
    pub const fn without_plugin(&self) -> DescriptionStatus {
        if self.is_requested && self.error.is_none() {
            DescriptionStatus::NotStored
        } else {
            DescriptionStatus::NotRequested
        }
    }
}

impl TopologyManager {
    /// Handles a heartbeat whose records are committed. Returns whether its response sets
    /// `TopologyDescriptionRequired`. If so, a backoff window begins, during which the flag is not
    /// set for another member of the group.
    ///
    /// O(1). Nothing is looked up if the plugin has the current description. The first window of a
    /// group allocates.
    #[inline]
    #[must_use = "the response must ask for the description if this is `true`"]
    pub fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat<'_>,
        groups: &impl Groups,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) -> bool {
        if !self.is_active() {
            self.check_loaded(heartbeat, now);
            return false;
        }
        self.check_host_calls(now);
        let Some(epoch) = heartbeat.wanted() else {
            return false;
        };
        let group_id = heartbeat.group_id;
        let may_call = self.may_call_plugin(now);
        // The group may have been removed since, and no state is kept for groups that do not exist.
        let is_allowed = || may_call && groups.latest(group_id).is_some();
        self.push_backoff.arm_if(is_allowed, group_id, epoch.get(), random, now)
    }

    /// The next step for a group in a `StreamsGroupDescribe` request that may need its topology
    /// description. O(1).
    pub fn describe(&self, described: &Described) -> Describe {
        if self.config.has_plugin() {
            described.decide()
        } else {
            Describe::Answer(described.without_plugin())
        }
    }

    /// Handles the result of a plugin's `get` of this epoch. Returns the status for the response.
    /// O(1).
    ///
    /// Deviation: if the plugin has lost a description that it should hold, the stored epoch is set
    /// to uncertain, and a heartbeat response requests the description again. Kafka responds with
    /// `NOT_STORED` forever.
    #[must_use = "the response must have this status"]
    pub fn described(
        &mut self,
        group_id: &str,
        epoch: TopologyEpoch,
        ending: GetEnding,
        groups: &impl Groups,
    ) -> DescriptionStatus {
        self.counters.record_get(ending);
        if ending == GetEnding::Missing {
            self.mark_lost(group_id, epoch, groups);
        }
        ending.status()
    }

    /// Sets the group's stored epoch to uncertain, if it is this epoch, whose description the
    /// plugin lacks.
    pub(crate) fn mark_lost(&mut self, group_id: &str, epoch: TopologyEpoch, groups: &impl Groups) {
        let held = StoredEpoch::Held(epoch);
        if self.is_active()
            && !self.locks.contains_key(group_id)
            && let Some(group) = groups.latest(group_id)
            && group.belief.stored == held
        {
            let group_id: Arc<str> = group_id.into();
            let belief = Belief { stored: StoredEpoch::Uncertain, ..group.belief };
            let operation = self.next_operation_id();
            self.begin_operation(operation, OperationKind::MarkUncertain(group_id.clone()));
            self.emit_write(
                operation,
                Atomicity::Atomic,
                [BeliefWrite { group_id, belief }].into(),
            );
        }
    }
}

//! What tests compare, and hosts do not see.

use alloc::vec::Vec;

use super::config::EffectiveConfig;
use super::describe::StreamsGroupDescription;
use super::group::StreamsGroup;
use super::tasks::CurrentTasks;
use crate::group::runtime::{TimeoutKind, Timer};
use crate::time::Monotonic;

/// A streams group as it is now, committed or not.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InspectedStreamsGroup {
    pub description: StreamsGroupDescription,
    /// When the initial rebalance delay ends.
    pub delay: Option<Monotonic>,
    /// In the order of the description's members.
    pub members: Vec<InspectedStreamsMember>,
}

/// What the description of a member lacks.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InspectedStreamsMember {
    pub tasks: CurrentTasks,
    pub session: Option<Monotonic>,
    pub rebalance: Option<Monotonic>,
}

impl InspectedStreamsGroup {
    pub(in crate::group) fn new(group: &StreamsGroup, config: &EffectiveConfig) -> Self {
        let members = group.members().map(|(_, member)| InspectedStreamsMember {
            tasks: member.assignment().clone(),
            session: member.timers.get(TimeoutKind::Session).map(Timer::at),
            rebalance: member.timers.get(TimeoutKind::Rebalance).map(Timer::at),
        });
        let delay = group.own.delay.as_ref().map(Timer::at);
        Self { description: group.describe(config), delay, members: members.collect() }
    }
}

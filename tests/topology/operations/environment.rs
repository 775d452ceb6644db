//! What a host passes into each call of a manager: its groups, the time and a random number.

use super::input::GROUP_IDS;
use kafka_coordination::topology::{Groups, StreamsGroup};
use kafka_coordination::{Monotonic, Random};
use std::num::NonZeroU32;

/// The only member id that groups have.
pub(super) const MEMBER_ID: &str = "m";

/// Returns the same number each time, so that the manager and its model get the same jitter.
#[derive(Clone, Copy)]
pub(super) struct FixedRandom(pub(super) u32);

impl Random for FixedRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        self.0 % bound
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Group {
    pub(super) latest: Option<StreamsGroup>,
    pub(super) committed: Option<StreamsGroup>,
    pub(super) has_offsets: bool,
}

pub(crate) struct Environment {
    /// The groups of [`GROUP_IDS`].
    groups: [Group; GROUP_IDS.len()],
    pub(super) now: Monotonic,
    pub(super) random: FixedRandom,
}

impl Environment {
    pub(super) fn new() -> Self {
        Self { groups: Default::default(), now: Monotonic::from_millis(0), random: FixedRandom(0) }
    }

    /// Returns the last three arguments of a call. The groups are a reference, which implements
    /// [`Groups`] too.
    pub(super) const fn arguments(&self) -> (&Self, FixedRandom, Monotonic) {
        (self, self.random, self.now)
    }

    pub(super) fn group_mut(&mut self, group_id: &str) -> &mut Group {
        &mut self.groups[index_of(group_id).expect("a known group id")]
    }

    pub(super) fn commit(&mut self) {
        for group in &mut self.groups {
            group.committed = group.latest;
        }
    }

    fn group(&self, group_id: &str) -> Group {
        index_of(group_id).map_or_else(Group::default, |index| self.groups[index])
    }
}

fn index_of(group_id: &str) -> Option<usize> {
    GROUP_IDS.iter().position(|it| *it == group_id)
}

impl Groups for Environment {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.group(group_id).latest
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.group(group_id).committed
    }

    fn has_member(&self, _: &str, member_id: &str) -> bool {
        member_id == MEMBER_ID
    }

    fn has_offsets(&self, group_id: &str) -> bool {
        self.group(group_id).has_offsets
    }
}

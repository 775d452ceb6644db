//! The running totals of a coordinator's groups: their members, their memory and their states.
//!
//! Each group stores the [`Charge`] that the totals include for it. An operation that changes a
//! group recounts it, so an operation that changes nothing computes no size.

use super::limits::Usage;
use crate::group::heap;

/// A group type and a state, by their names in `ListGroups`.
pub(in crate::group) type ListedState = (&'static str, &'static str);

/// The states by which groups are counted.
pub(super) const LISTED_STATES: [ListedState; 15] = [
    ("classic", "Empty"),
    ("classic", "PreparingRebalance"),
    ("classic", "CompletingRebalance"),
    ("classic", "Stable"),
    ("consumer", "Empty"),
    ("consumer", "Assigning"),
    ("consumer", "Reconciling"),
    ("consumer", "Stable"),
    ("streams", "Empty"),
    ("streams", "NotReady"),
    ("streams", "Assigning"),
    ("streams", "Reconciling"),
    ("streams", "Stable"),
    ("share", "Empty"),
    ("share", "Stable"),
];

/// A group count for each of `LISTED_STATES`.
pub(in crate::group) type StateCounts = [usize; LISTED_STATES.len()];

/// What one group adds to the totals. The default is that of a group that is not counted yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Charge {
    /// The heap size of the group's state.
    pub(in crate::group) bytes: usize,
    members: usize,
    pending_members: usize,
    /// The index in `LISTED_STATES`.
    state: Option<u8>,
}

impl Charge {
    pub(in crate::group) fn new(
        group_id: &str,
        state: ListedState,
        (members, pending_members): (usize, usize),
        bytes: usize,
    ) -> Self {
        let index = (0..).zip(&LISTED_STATES).find(|(_, it)| **it == state).map(|(index, _)| index);
        debug_assert!(index.is_some(), "{state:?} is not counted");
        // A member has up to three records, and each key repeats the group id.
        let keys = 3 * members * heap::long_key_bytes(group_id.as_bytes());
        Self { bytes: bytes + keys, members, pending_members, state: index }
    }
}

/// The charges of all groups, summed.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct Totals {
    pub(in crate::group) usage: Usage,
    pub(in crate::group) non_empty_groups: usize,
    /// The part of `usage.members` that are pending member ids.
    pub(in crate::group) pending_members: usize,
    pub(in crate::group) by_state: StateCounts,
    /// How often a group was recounted.
    pub(in crate::group) recounts: u64,
}

impl Totals {
    /// Replaces the charge of a group with `current`, and applies the difference. O(1).
    pub(in crate::group) fn recount(&mut self, charged: &mut Charge, current: Charge) {
        self.update(charged, |sum, amount| *sum -= amount);
        self.update(&current, |sum, amount| *sum += amount);
        self.recounts += 1;
        *charged = current;
    }

    fn update(&mut self, charge: &Charge, apply: impl Fn(&mut usize, usize)) {
        apply(&mut self.usage.members, charge.members + charge.pending_members);
        apply(&mut self.usage.bytes, charge.bytes);
        apply(&mut self.non_empty_groups, usize::from(charge.members > 0));
        apply(&mut self.pending_members, charge.pending_members);
        if let Some(count) = charge.state.and_then(|it| self.by_state.get_mut(usize::from(it))) {
            apply(count, 1);
        }
    }
}

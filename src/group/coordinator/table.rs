//! The groups of a coordinator, with running totals of their members and memory.

use core::ops::Deref;

use super::{Group, Kind};
use crate::group::heap::{self, HeapSize};
use crate::group::limits::Usage;
use crate::slab::Registry;

/// Sums over groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Totals {
    pub(super) usage: Usage,
    pub(super) non_empty_groups: usize,
    /// The part of `usage.members` that are pending member ids.
    pub(super) pending_members: usize,
}

impl Totals {
    fn add(&mut self, group: &Group) {
        let (members, pending) = group.member_counts();
        self.usage += Usage { groups: 1, members: members + pending, ..Usage::NONE };
        self.usage.bytes += group.heap_size();
        self.non_empty_groups += usize::from(members > 0);
        self.pending_members += pending;
    }

    fn subtract(&mut self, group: &Group) {
        let mut one = Self::default();
        one.add(group);
        self.usage -= one.usage;
        self.non_empty_groups -= one.non_empty_groups;
        self.pending_members -= one.pending_members;
    }
}

impl Group {
    /// About what a group takes before it has members or offsets.
    pub(in crate::group) const fn new_usage(id: &str) -> Usage {
        Usage { groups: 1, bytes: size_of::<Self>() + heap::allocation(id.len()), ..Usage::NONE }
    }

    /// Its members, and its pending member ids.
    const fn member_counts(&self) -> (usize, usize) {
        match &self.kind {
            Kind::Classic(group) => (group.members.len(), group.members.pending()),
            Kind::Consumer(group) => (group.len(), 0),
            Kind::Foreign(_) => (0, 0),
        }
    }
}

impl HeapSize for Group {
    /// O(1).
    fn heap_size(&self) -> usize {
        let own = match &self.kind {
            Kind::Classic(group) => group.heap_size(),
            // `Subscriptions` has a copy of the id.
            Kind::Consumer(group) => group.heap_size() + heap::allocation(self.id.len()),
            Kind::Foreign(group) => group.heap_size(),
        };
        self.id.heap_size() + own
    }
}

/// All groups, by id and by key.
///
/// A group that is borrowed mutably leaves the totals, and is counted anew when the next one is
/// borrowed. So the totals are right whatever a caller does to a group.
#[derive(Clone, Debug)]
pub(in crate::group) struct GroupTable {
    groups: Registry<Group>,
    /// Of all groups but `borrowed`.
    totals: Totals,
    borrowed: Option<u32>,
}

impl Deref for GroupTable {
    type Target = Registry<Group>;

    fn deref(&self) -> &Registry<Group> {
        &self.groups
    }
}

impl GroupTable {
    pub(super) fn new(hash_seed: u64) -> Self {
        Self { groups: Registry::new(hash_seed), totals: Totals::default(), borrowed: None }
    }

    /// O(1).
    pub(super) fn totals(&self) -> Totals {
        let mut totals = self.totals_of_groups();
        totals.usage.bytes += self.groups.used_bytes();
        totals
    }

    fn totals_of_groups(&self) -> Totals {
        let mut totals = self.totals;
        if let Some(group) = self.borrowed.and_then(|key| self.groups.get(key)) {
            totals.add(group);
        }
        totals
    }

    /// Takes a group, or a vacant key, out of the totals.
    fn borrow(&mut self, key: Option<u32>) {
        if self.borrowed != key {
            self.totals = self.totals_of_groups();
            self.borrowed = key;
            if let Some(group) = key.and_then(|key| self.groups.get(key)) {
                self.totals.subtract(group);
            }
        }
    }

    pub(in crate::group) fn get_mut(&mut self, key: u32) -> Option<&mut Group> {
        self.borrow(Some(key));
        self.groups.get_mut(key)
    }

    pub(in crate::group) fn find_mut(&mut self, id: &str) -> Option<(u32, &mut Group)> {
        let key = self.groups.find(id)?;
        Some((key, self.get_mut(key)?))
    }

    /// Adds a group whose id is not taken. Returns its key.
    pub(super) fn insert(&mut self, id: &str, group: Group) -> u32 {
        self.borrow(None);
        let key = self.groups.find_or_insert(id, || group);
        self.borrowed = Some(key);
        key
    }

    pub(super) fn remove(&mut self, key: u32) -> Option<Group> {
        self.borrow(Some(key));
        self.groups.remove(key)
    }

    /// Restores a removed group under the key that it had.
    pub(super) fn put_back(&mut self, key: u32, group: Group) {
        self.borrow(Some(key));
        self.groups.put_back(key, group);
    }
}

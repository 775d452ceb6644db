//! The groups of a coordinator, with running totals of their members and memory. Share groups, and
//! streams groups while disabled, are not served, but their group ids stay reserved.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use crate::group::classic::ClassicGroup;
use crate::group::consumer::ConsumerGroup;
use crate::group::heap::{self, HeapSize};
use crate::group::inline_string::InlineString;
use crate::group::modern::{Backoff, GroupType};
use crate::group::runtime::{GroupKey, Timer, TimerKey, Usage};
use crate::group::streams::StreamsGroup;
use crate::group::subscriptions::Subscriptions;
use crate::slab::{Named, NamedSlab};

/// A group of any type.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) id: InlineString<40>,
    /// The serial number of the group's [`GroupIdentity`](crate::group::runtime::GroupIdentity).
    pub(super) serial: u64,
    pub(super) kind: Kind,
    pub(super) backoff: Backoff,
}

impl Named for Group {
    fn name(&self) -> &str {
        &self.id
    }
}

#[derive(Clone, Debug)]
pub(super) enum Kind {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Streams(StreamsGroup),
    Unsupported(UnsupportedGroup),
}

/// The usage and counts of groups, summed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) usage: Usage,
    pub(super) non_empty_groups: usize,
    /// The part of `usage.members` that are pending member ids.
    pub(super) pending_members: usize,
}

impl Totals {
    /// Adds a group to the totals or subtracts it, depending on `apply`.
    fn update(&mut self, group: &Group, apply: impl Fn(&mut usize, usize)) {
        let (members, pending) = match &group.kind {
            Kind::Classic(group) => (group.members.len(), group.members.pending_count()),
            Kind::Consumer(group) => (group.len(), 0),
            Kind::Streams(group) => (group.len(), 0),
            Kind::Unsupported(_) => (0, 0),
        };
        apply(&mut self.usage.groups, 1);
        apply(&mut self.usage.members, members + pending);
        // A member has up to three records, and each key repeats the group id.
        let keys = 3 * members * heap::long_key_bytes(group.id.as_bytes());
        apply(&mut self.usage.bytes, group.heap_size() + keys);
        apply(&mut self.non_empty_groups, usize::from(members > 0));
        apply(&mut self.pending_members, pending);
    }
}

impl Group {
    /// The estimated quota usage of a group without members or offsets.
    pub(super) const fn new_usage(id: &str) -> Usage {
        Usage { groups: 1, bytes: size_of::<Self>() + heap::allocation(id.len()), ..Usage::NONE }
    }

    /// Registers the group's topics in `subscriptions`, replacing those of an earlier group with
    /// its id.
    pub(super) fn subscribe(&self, subscriptions: &mut Subscriptions) {
        match &self.kind {
            Kind::Consumer(group) => subscriptions.subscribe(&self.id, group.typed.topics()),
            Kind::Streams(group) => subscriptions.subscribe(&self.id, group.typed.topics()),
            Kind::Classic(_) | Kind::Unsupported(_) => subscriptions.remove(&self.id),
        }
    }
}

impl HeapSize for Group {
    /// O(1).
    fn heap_size(&self) -> usize {
        let state = match &self.kind {
            Kind::Classic(group) => group.heap_size(),
            // `Subscriptions` has a copy of the id.
            Kind::Consumer(group) => group.heap_size() + heap::allocation(self.id.len()),
            Kind::Streams(group) => group.heap_size() + heap::allocation(self.id.len()),
            Kind::Unsupported(group) => group.heap_size(),
        };
        self.id.heap_size() + state
    }
}

/// All groups, by id and by key.
///
/// A mutably borrowed group is subtracted from the totals, and added back when another group is
/// borrowed. So the totals stay correct whatever a caller does to a group.
#[derive(Clone, Debug)]
pub(super) struct GroupTable {
    groups: NamedSlab<Group, GroupKey>,
    /// The totals of all groups except `borrowed`.
    totals: Totals,
    borrowed: Option<GroupKey>,
}

impl GroupTable {
    pub(super) fn new(hash_seed: u64) -> Self {
        Self { groups: NamedSlab::new(hash_seed), totals: Totals::default(), borrowed: None }
    }

    /// O(1).
    pub(super) fn totals(&self) -> Totals {
        let mut totals = self.totals_with_borrowed();
        totals.usage.bytes += self.groups.used_bytes();
        totals
    }

    fn totals_with_borrowed(&self) -> Totals {
        let mut totals = self.totals;
        if let Some(group) = self.borrowed.and_then(|key| self.groups.get(key)) {
            totals.update(group, |sum, amount| *sum += amount);
        }
        totals
    }

    /// Marks `key`, which may have no group, as borrowed, and subtracts its group from the totals.
    fn borrow(&mut self, key: Option<GroupKey>) {
        if self.borrowed != key {
            debug_assert!(self.is_consistent(), "the indexes of a group are out of date");
            self.totals = self.totals_with_borrowed();
            self.borrowed = key;
            if let Some(group) = key.and_then(|key| self.groups.get(key)) {
                self.totals.update(group, |sum, amount| *sum -= amount);
            }
        }
    }

    /// Whether the counts and indexes of the last borrowed group match recomputed values.
    pub(super) fn is_consistent(&self) -> bool {
        self.borrowed.and_then(|key| self.get(key)).is_none_or(|group| match &group.kind {
            Kind::Classic(group) => group.members.is_consistent(),
            Kind::Consumer(group) => group.is_consistent(),
            Kind::Streams(group) => group.is_consistent(),
            Kind::Unsupported(_) => true,
        })
    }

    pub(super) fn spare_bytes(&self) -> usize {
        self.groups.spare_bytes()
    }

    pub(super) fn key(&self, id: &str) -> Option<GroupKey> {
        self.groups.find(id)
    }

    pub(super) fn get(&self, key: GroupKey) -> Option<&Group> {
        self.groups.get(key)
    }

    pub(super) fn get_mut(&mut self, key: GroupKey) -> Option<&mut Group> {
        self.borrow(Some(key));
        self.groups.get_mut(key)
    }

    /// Like `get_mut`, for a caller that changes only timers. The totals do not include timers, so
    /// this skips updating the totals.
    pub(super) fn get_mut_for_timers(&mut self, key: GroupKey) -> Option<&mut Group> {
        self.groups.get_mut(key)
    }

    pub(super) fn kind(&self, key: GroupKey) -> Option<&Kind> {
        self.get(key).map(|group| &group.kind)
    }

    pub(super) fn find(&self, id: &str) -> Option<(GroupKey, &Kind)> {
        self.key(id).and_then(|key| Some((key, self.kind(key)?)))
    }

    pub(super) fn find_mut(&mut self, id: &str) -> Option<(GroupKey, &mut Group)> {
        self.key(id).and_then(|key| Some((key, self.get_mut(key)?)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (GroupKey, &Group)> {
        self.groups.iter_with_keys()
    }

    /// Adds a group whose id is not taken. Returns its key.
    pub(super) fn insert(&mut self, id: &str, group: Group) -> GroupKey {
        self.borrow(None);
        let key = self.groups.find_or_insert(id, || group);
        self.borrowed = Some(key);
        key
    }

    pub(super) fn remove(&mut self, key: GroupKey) -> Option<Group> {
        self.borrow(Some(key));
        self.groups.remove(key)
    }

    /// Restores a removed group under the key that it had.
    pub(super) fn restore(&mut self, key: GroupKey, group: Group) {
        self.borrow(Some(key));
        self.groups.restore(key, group);
    }

    /// Returns the field that stores a timer. `None` if the timer's group or member was removed.
    pub(super) fn timer(&mut self, key: TimerKey) -> Option<&mut Option<Timer>> {
        match (&mut self.get_mut(key.group())?.kind, key) {
            (Kind::Classic(group), TimerKey::Group(_)) => Some(&mut group.phase_timer),
            (Kind::Classic(group), TimerKey::Member(_, member, _)) => {
                Some(&mut group.members.slot_mut(member)?.session)
            }
            (Kind::Consumer(group), TimerKey::Member(_, member, timeout)) => {
                group.timer(member, timeout)
            }
            (Kind::Streams(group), TimerKey::Member(_, member, timeout)) => {
                group.timer(member, timeout)
            }
            (Kind::Streams(group), TimerKey::Group(_)) => Some(&mut group.typed.initial_delay),
            (Kind::Consumer(_) | Kind::Unsupported(_), _) => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnsupportedType {
    Share,
    Streams,
}

impl UnsupportedType {
    /// Maps a record key type to its group type and scope. `None` for the group's own metadata
    /// record, and for other group types.
    pub(super) const fn from_key_type(key_type: i16) -> Option<(Self, RecordScope)> {
        match key_type {
            10 => Some((Self::Share, RecordScope::Member)),
            9 | 12 | 15 => Some((Self::Share, RecordScope::Group)),
            13 | 14 => Some((Self::Share, RecordScope::Assignment)),
            19 => Some((Self::Streams, RecordScope::Member)),
            18 | 20 | 23 => Some((Self::Streams, RecordScope::Group)),
            21 | 22 => Some((Self::Streams, RecordScope::Assignment)),
            _ => None,
        }
    }
}

/// What a record describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordScope {
    /// A group-level record, such as the topology or the target assignment metadata.
    Group,
    /// A member's metadata.
    Member,
    /// A member's target or current assignment.
    Assignment,
}

/// A group that this coordinator does not serve.
#[derive(Clone, Debug)]
pub(super) struct UnsupportedGroup {
    pub(super) kind: UnsupportedType,
    /// The member ids; `id_bytes` is their heap size.
    pub(super) members: BTreeSet<Box<[u8]>>,
    pub(super) id_bytes: usize,
}

impl HeapSize for UnsupportedGroup {
    fn heap_size(&self) -> usize {
        heap::tree::<Box<[u8]>>(self.members.len()) + self.id_bytes
    }
}

impl UnsupportedGroup {
    pub(super) const fn is_share(&self) -> bool {
        matches!(self.kind, UnsupportedType::Share)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The name of the group's state, approximated from its members. A streams group with members
    /// is `NotReady`, since they get no assignment.
    pub(super) fn state(&self) -> &'static str {
        match self.kind {
            _ if self.is_empty() => "Empty",
            UnsupportedType::Share => "Stable",
            UnsupportedType::Streams => "NotReady",
        }
    }
}

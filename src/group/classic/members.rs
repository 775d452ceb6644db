//! The members of a classic group, and its pending member ids.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::iter;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::protocols::{Protocol, ProtocolCounts};
use super::request::{ClassicGroupError, GroupProtocol, JoinGroup};
use crate::group::counts::Counts;
use crate::group::heap::{self, HeapSize};
use crate::group::inline_string::{ClientHost, ClientId};
use crate::group::runtime::{MemberKey, Timer};
use crate::request_id::RequestId;
use crate::slab::{Named, NamedSlab};
use crate::sort::sort;
use crate::topic_hash::DEBUG_CHECK_MAX_LEN;

/// A request that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct Awaiting {
    pub(in crate::group) request: RequestId,
    /// Whether a failed write caused an error response. The request still counts as awaiting.
    pub(in crate::group) is_answered: bool,
}

impl Awaiting {
    pub(in crate::group) const fn new(request: RequestId) -> Self {
        Self { request, is_answered: false }
    }
}

#[derive(Clone, Debug)]
pub(in crate::group) struct Member {
    pub(in crate::group) instance_id: Option<Arc<str>>,
    pub(in crate::group) client_id: ClientId,
    pub(in crate::group) client_host: ClientHost,
    pub(in crate::group) rebalance_timeout_ms: i32,
    pub(in crate::group) protocols: Vec<Protocol>,
    /// The assignment of the current generation, or of the previous one during a rebalance.
    pub(in crate::group) assignment: Bytes,
    /// The assignment in the member's last `SyncGroup` response, which it still uses; `None` if it
    /// has rejoined since.
    pub(in crate::group) synced_assignment: Option<Bytes>,
    /// The leader's new assignment for the member, until its write is committed.
    pub(in crate::group) next_assignment: Bytes,
    /// The awaiting `JoinGroup`. Invariant: `Some` only in `PreparingRebalance`, or while the write
    /// of a static member's rejoin is in flight.
    join: Option<Awaiting>,
    /// The awaiting `SyncGroup`. Invariant: `Some` only in `CompletingRebalance`.
    pub(super) sync: Option<Awaiting>,
    /// The member's first `JoinGroup` has no response yet.
    pub(in crate::group) is_new: bool,
    /// The member comes from a record or from a consumer group, and has not rejoined since.
    pub(in crate::group) is_inherited: bool,
    /// The generation of the last successful `JoinGroup` response that this group has for the
    /// member.
    pub(super) joined_generation: Option<i32>,
    /// The member has not sent the `SyncGroup` of this generation.
    is_sync_pending: bool,
}

impl Member {
    /// Creates a member without awaiting requests.
    pub(in crate::group) fn new(
        instance_id: Option<Arc<str>>,
        (client_id, client_host): (&str, &str),
        rebalance_timeout_ms: i32,
        protocols: Vec<Protocol>,
        assignment: Bytes,
    ) -> Self {
        Self {
            instance_id,
            client_id: client_id.into(),
            client_host: client_host.into(),
            rebalance_timeout_ms,
            protocols,
            synced_assignment: Some(assignment.clone()),
            assignment,
            next_assignment: Bytes::new(),
            join: None,
            sync: None,
            is_new: false,
            is_inherited: false,
            joined_generation: None,
            is_sync_pending: false,
        }
    }

    #[inline]
    pub(in crate::group) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|it| *it.name == *protocol).map(|it| &it.metadata)
    }

    pub(in crate::group) const fn awaiting_join(&self) -> Option<Awaiting> {
        self.join
    }

    pub(in crate::group) const fn is_sync_pending(&self) -> bool {
        self.is_sync_pending
    }

    /// Whether `protocols` has the same names and metadata as the member's list, in the same order.
    pub(in crate::group) fn has_same_protocols(&self, protocols: &[GroupProtocol<'_>]) -> bool {
        let current = self.protocols.iter().map(|it| (&*it.name, &it.metadata));
        current.eq(protocols.iter().map(|it| (it.name, it.metadata)))
    }
}

/// The entry of a member id: a member, or a pending member id (KIP-394).
#[derive(Clone, Debug)]
pub(in crate::group) struct MemberSlot {
    pub(in crate::group) id: Arc<str>,
    /// The session deadline.
    pub(in crate::group) session: Option<Timer>,
    pub(in crate::group) session_timeout_ms: i32,
    prev: Option<MemberKey>,
    next: Option<MemberKey>,
    /// `None`: the client has received the id and has not joined with it. Such an id is *pending*.
    pub(in crate::group) member: Option<Box<Member>>,
}

impl Named for MemberSlot {
    fn name(&self) -> &str {
        &self.id
    }
}

impl MemberSlot {
    /// The member of an id that must not be pending. A debug build asserts that.
    fn member_mut(&mut self) -> Option<&mut Member> {
        debug_assert!(self.member.is_some(), "the member id {} is pending", self.id);
        self.member.as_deref_mut()
    }
}

/// An intrusive doubly linked list of slots, in insertion order.
#[derive(Clone, Copy, Debug, Default)]
struct SlotList {
    first: Option<MemberKey>,
    last: Option<MemberKey>,
    length: usize,
}

impl SlotList {
    fn push(&mut self, slots: &mut NamedSlab<MemberSlot, MemberKey>, key: MemberKey) {
        let prev = self.last.replace(key);
        *prev.and_then(|it| slots.get_mut(it)).map_or(&mut self.first, |it| &mut it.next) =
            Some(key);
        if let Some(slot) = slots.existing_mut(key) {
            (slot.prev, slot.next) = (prev, None);
        }
        self.length += 1;
    }

    fn remove(&mut self, slots: &mut NamedSlab<MemberSlot, MemberKey>, key: MemberKey) {
        let Some(&mut MemberSlot { prev, next, .. }) = slots.existing_mut(key) else { return };
        *prev.and_then(|it| slots.get_mut(it)).map_or(&mut self.first, |it| &mut it.next) = next;
        *next.and_then(|it| slots.get_mut(it)).map_or(&mut self.last, |it| &mut it.prev) = prev;
        self.length -= 1;
    }
}

/// The members of a group in the order in which they joined, and its pending ids.
///
/// Counts are maintained incrementally, so checking whether all members have joined is O(1).
#[derive(Clone, Debug)]
pub(in crate::group) struct Members {
    slots: NamedSlab<MemberSlot, MemberKey>,
    join_order: SlotList,
    pending: SlotList,
    /// Static members by instance id. Invariant: one entry per static member, and no others.
    instances: HashMap<Arc<str>, MemberKey, FixedState>,
    protocols: ProtocolCounts,
    rebalance_timeouts: Counts<i32>,
    awaiting_join: usize,
    pending_syncs: usize,
    /// The heap size of ids and members, without assignments.
    bytes: usize,
}

impl HeapSize for Members {
    fn heap_size(&self) -> usize {
        self.bytes
            + heap::allocation(self.slots.table_bytes())
            + heap::allocation(self.instances.allocation_size())
            + self.protocols.table_bytes()
    }
}

impl Members {
    /// `seed` seeds the hash tables with client-chosen keys.
    pub(in crate::group) fn new(seed: u64) -> Self {
        Self {
            slots: NamedSlab::new(seed),
            join_order: SlotList::default(),
            pending: SlotList::default(),
            instances: HashMap::with_hasher(FixedState::with_seed(seed)),
            protocols: ProtocolCounts::new(seed),
            rebalance_timeouts: Counts::default(),
            awaiting_join: 0,
            pending_syncs: 0,
            bytes: 0,
        }
    }

    /// Whether the counts and indexes match recomputed values. Debug builds check this after each
    /// operation, so it allocates nothing and skips a large group.
    pub(in crate::group) fn is_consistent(&self) -> bool {
        let count =
            |is_counted: fn(&Member) -> bool| self.iter().filter(|(.., it)| is_counted(it)).count();
        let timeouts = self.iter().map(|(.., member)| member.rebalance_timeout_ms);
        self.slots.len() > DEBUG_CHECK_MAX_LEN
            || count(|_| true) == self.len()
                && self.iter_pending().count() == self.pending_count()
                && self.len() + self.pending_count() == self.slots.len()
                && count(|it| it.join.is_some()) == self.awaiting_join
                && count(|it| it.is_sync_pending) == self.pending_syncs
                && count(|it| it.instance_id.is_some()) == self.instances.len()
                && timeouts.max().as_ref() == self.rebalance_timeouts.max()
    }

    /// The member count, without pending member ids.
    pub(in crate::group) const fn len(&self) -> usize {
        self.join_order.length
    }

    pub(in crate::group) const fn is_empty(&self) -> bool {
        self.join_order.length == 0
    }

    pub(in crate::group) const fn pending_count(&self) -> usize {
        self.pending.length
    }

    /// How many members wait for the response to `JoinGroup`.
    pub(in crate::group) const fn awaiting_join_count(&self) -> usize {
        self.awaiting_join
    }

    /// Whether every member has sent the `SyncGroup` of this generation.
    pub(in crate::group) const fn have_all_synced(&self) -> bool {
        self.pending_syncs == 0
    }

    /// Whether the join phase is complete: each member has joined, and no id is pending.
    pub(in crate::group) const fn have_all_joined(&self) -> bool {
        self.awaiting_join == self.join_order.length && self.pending.length == 0
    }

    #[inline]
    pub(in crate::group) fn find(&self, member_id: &str) -> Option<MemberKey> {
        self.slots.find(member_id)
    }

    pub(in crate::group) fn find_instance(&self, instance_id: &str) -> Option<MemberKey> {
        self.instances.get(instance_id).copied()
    }

    pub(in crate::group) fn slot(&self, key: MemberKey) -> Option<&MemberSlot> {
        self.slots.get(key)
    }

    pub(in crate::group) fn slot_mut(&mut self, key: MemberKey) -> Option<&mut MemberSlot> {
        self.slots.get_mut(key)
    }

    /// Like `slot_mut`, for a key that must be in use. A debug build asserts that it is.
    #[track_caller]
    pub(super) fn existing_slot_mut(&mut self, key: MemberKey) -> Option<&mut MemberSlot> {
        self.slots.existing_mut(key)
    }

    pub(in crate::group) fn member(&self, key: MemberKey) -> Option<&Member> {
        self.slots.get(key)?.member.as_deref()
    }

    /// Borrows a member that must exist. A debug build asserts that it does.
    #[track_caller]
    pub(in crate::group) fn existing_member_mut(&mut self, key: MemberKey) -> Option<&mut Member> {
        self.slots.existing_mut(key)?.member_mut()
    }

    /// The member that joined first.
    pub(in crate::group) fn first(&self) -> Option<MemberKey> {
        self.join_order.first
    }

    /// The member that joined after the member `key`.
    pub(in crate::group) fn next_key(&self, key: MemberKey) -> Option<MemberKey> {
        self.slot(key)?.next
    }

    /// The oldest pending member id.
    pub(in crate::group) fn first_pending(&self) -> Option<MemberKey> {
        self.pending.first
    }

    /// The members in join order, each with its slot.
    pub(in crate::group) fn iter(
        &self,
    ) -> impl Iterator<Item = (MemberKey, &MemberSlot, &Member)> + Clone {
        let mut next = self.join_order.first;
        iter::from_fn(move || {
            let (key, slot) = (next?, self.slot(next?)?);
            next = slot.next;
            Some((key, slot, slot.member.as_deref()?))
        })
    }

    /// The pending member ids, oldest first.
    pub(in crate::group) fn iter_pending(&self) -> impl Iterator<Item = &MemberSlot> {
        iter::successors(self.first_pending(), |&key| self.next_key(key))
            .filter_map(|key| self.slots.get(key))
    }

    /// The sorted instance ids, each with the member id that it maps to.
    pub(in crate::group) fn instances(&self) -> Vec<(&str, &str)> {
        let ids =
            self.instances.iter().filter_map(|(it, &key)| Some((&**it, &*self.slot(key)?.id)));
        let mut instances: Vec<_> = ids.collect();
        sort(&mut instances);
        instances
    }

    /// Validates a request's member id and instance id, and returns the member's key. O(1).
    #[inline]
    pub(in crate::group) fn validate(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<MemberKey, ClassicGroupError> {
        let key = self.find(member_id);
        let member = key.and_then(|key| self.member(key));
        let is_owner = |member: &Member| member.instance_id.as_deref() == instance_id;
        let owner = match instance_id {
            None => None,
            Some(_) if member.is_some_and(is_owner) => Some(member_id),
            Some(id) => self.find_instance(id).and_then(|key| Some(&*self.slot(key)?.id)),
        };
        validate_member(member_id, instance_id, owner, member.is_some())?;
        key.ok_or(ClassicGroupError::UnknownMember)
    }

    /// Whether all members support `protocol`. O(1).
    pub(in crate::group) fn all_support(&self, protocol: &str) -> bool {
        self.protocols.is_supported_by(protocol, self.len())
    }

    /// Adds a member id, which is pending until a client joins with it.
    pub(in crate::group) fn add_pending(
        &mut self,
        id: &Arc<str>,
        session_timeout_ms: i32,
    ) -> MemberKey {
        let key = self.unlinked_slot(id, session_timeout_ms);
        self.pending.push(&mut self.slots, key);
        key
    }

    /// Finds or creates the slot of `id`, unlinked from both lists. `id` may be pending, but must
    /// not belong to a member.
    fn unlinked_slot(&mut self, id: &Arc<str>, session_timeout_ms: i32) -> MemberKey {
        if let Some((key, slot)) = self.slots.find_mut(id) {
            slot.session_timeout_ms = session_timeout_ms;
            self.pending.remove(&mut self.slots, key);
            return key;
        }
        self.bytes += heap::allocation(id.len());
        let slot = MemberSlot {
            id: id.clone(),
            session: None,
            session_timeout_ms,
            prev: None,
            next: None,
            member: None,
        };
        self.slots.find_or_insert(id, || slot)
    }

    /// Adds a member at the end of the join order; its id may be pending. O(protocols).
    pub(in crate::group) fn add(&mut self, id: &Arc<str>, join: &JoinGroup<'_>) -> MemberKey {
        let client = (join.client_id, join.client_host);
        let protocols = self.protocols.to_protocols(join.protocols);
        let timeout_ms = join.rebalance_timeout();
        let instance_id = join.instance_id.map(Arc::from);
        let base = Member::new(instance_id, client, timeout_ms, protocols, Bytes::new());
        let member = Member { is_new: true, synced_assignment: None, ..base };
        self.insert(id, join.session_timeout_ms, member)
    }

    /// Inserts an existing `Member`, such as a loaded or just removed one. O(protocols).
    pub(in crate::group) fn insert(
        &mut self,
        id: &Arc<str>,
        session_timeout_ms: i32,
        member: Member,
    ) -> MemberKey {
        self.protocols.add(&member.protocols);
        let key = self.unlinked_slot(id, session_timeout_ms);
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), key);
        }
        self.bytes += member.metadata_bytes();
        self.rebalance_timeouts.add(member.rebalance_timeout_ms);
        debug_assert!(member.join.is_none(), "its `JoinGroup` was answered before its removal");
        self.pending_syncs += usize::from(member.is_sync_pending);
        if let Some(slot) = self.slots.existing_mut(key) {
            slot.member = Some(Box::new(member));
        }
        self.join_order.push(&mut self.slots, key);
        key
    }

    /// Removes a member id, and returns its member. Cancel the session timer first.
    pub(in crate::group) fn remove(&mut self, key: MemberKey) -> Option<Box<Member>> {
        let list =
            if self.member(key).is_some() { &mut self.join_order } else { &mut self.pending };
        list.remove(&mut self.slots, key);
        let slot = self.slots.remove(key)?;
        self.bytes -= heap::allocation(slot.id.len());
        let member = slot.member?;
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        self.protocols.remove(&member.protocols);
        self.awaiting_join -= usize::from(member.join.is_some());
        self.pending_syncs -= usize::from(member.is_sync_pending);
        self.bytes -= member.metadata_bytes();
        self.rebalance_timeouts.remove(&member.rebalance_timeout_ms);
        Some(member)
    }

    /// Updates a member from a new `JoinGroup`, and stores that request as awaiting. Returns the
    /// request that it supersedes. O(protocols).
    pub(in crate::group) fn update(
        &mut self,
        key: MemberKey,
        join: &JoinGroup<'_>,
        awaiting: Awaiting,
    ) -> Option<Awaiting> {
        self.set_timeouts(key, (join.session_timeout_ms, join.rebalance_timeout()));
        let member = self.slots.existing_mut(key)?.member_mut()?;
        (member.synced_assignment, member.is_inherited) = (None, false);
        if !member.has_same_protocols(join.protocols) {
            self.bytes -= member.metadata_bytes();
            self.protocols.replace(&mut member.protocols, join.protocols);
            self.bytes += member.metadata_bytes();
        }
        self.set_awaiting_join(key, Some(awaiting))
    }

    /// Restores a member's previous protocols, if all other members support at least one of them.
    /// O(protocols).
    ///
    /// Deviation: Kafka restores them unconditionally, which can leave no common protocol.
    pub(in crate::group) fn restore_protocols(&mut self, key: MemberKey, old: Vec<Protocol>) {
        let others = self.len().saturating_sub(1);
        if let Some(member) = self.slots.existing_mut(key).and_then(MemberSlot::member_mut) {
            self.protocols.remove(&member.protocols);
            if old.iter().any(|protocol| self.protocols.is_supported_by(&protocol.name, others)) {
                self.bytes -= member.metadata_bytes();
                member.protocols = old;
                self.bytes += member.metadata_bytes();
            }
            self.protocols.add(&member.protocols);
        }
    }

    pub(in crate::group) fn set_timeouts(
        &mut self,
        key: MemberKey,
        (session_timeout_ms, rebalance_timeout_ms): (i32, i32),
    ) {
        if let Some(slot) = self.slots.existing_mut(key)
            && let Some(member) = slot.member_mut()
        {
            self.rebalance_timeouts.add(rebalance_timeout_ms);
            self.rebalance_timeouts.remove(&member.rebalance_timeout_ms);
            member.rebalance_timeout_ms = rebalance_timeout_ms;
            slot.session_timeout_ms = session_timeout_ms;
        }
    }

    /// The group's rebalance timeout: the maximum over its members.
    pub(in crate::group) fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeouts.max().copied().unwrap_or_default()
    }

    /// Calls `each` for every slot, including those of pending member ids.
    pub(in crate::group) fn each_slot(&mut self, mut each: impl FnMut(MemberKey, &mut MemberSlot)) {
        self.slots.iter_mut().for_each(|(key, slot)| each(key, slot));
    }

    /// Sets or clears a member's awaiting `JoinGroup`. Returns the previous one.
    pub(in crate::group) fn set_awaiting_join(
        &mut self,
        key: MemberKey,
        join: Option<Awaiting>,
    ) -> Option<Awaiting> {
        let old = core::mem::replace(&mut self.existing_member_mut(key)?.join, join);
        self.awaiting_join += usize::from(join.is_some());
        self.awaiting_join -= usize::from(old.is_some());
        old
    }

    /// Sets or clears a member's awaiting `SyncGroup`. Returns the previous one.
    pub(in crate::group) fn set_awaiting_sync(
        &mut self,
        key: MemberKey,
        sync: Option<Awaiting>,
    ) -> Option<Awaiting> {
        core::mem::replace(&mut self.existing_member_mut(key)?.sync, sync)
    }

    /// Sets whether a member has yet to send the `SyncGroup` of this generation.
    pub(in crate::group) fn set_sync_pending(&mut self, key: MemberKey, is_sync_pending: bool) {
        if let Some(member) = self.slots.existing_mut(key).and_then(MemberSlot::member_mut) {
            self.pending_syncs += usize::from(is_sync_pending);
            self.pending_syncs -= usize::from(member.is_sync_pending);
            member.is_sync_pending = is_sync_pending;
        }
    }
}

/// Validates that a request is from a member of a classic group.
///
/// `owner` is the id of the member that has the request's instance id, if any member has it.
/// `is_member` is whether a member has the request's member id; a pending id does not count.
///
/// # Errors
/// [`ClassicGroupError::FencedInstance`] if another member has the instance id, else
/// [`ClassicGroupError::UnknownMember`].
pub fn validate_member(
    member_id: &str,
    instance_id: Option<&str>,
    owner: Option<&str>,
    is_member: bool,
) -> Result<(), ClassicGroupError> {
    if instance_id.is_some() && owner.ok_or(ClassicGroupError::UnknownMember)? != member_id {
        return Err(ClassicGroupError::FencedInstance);
    }
    if is_member { Ok(()) } else { Err(ClassicGroupError::UnknownMember) }
}

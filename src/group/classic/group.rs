//! A classic group, its memory accounting, and the handle through which operations change it.

use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use uuid::fmt::Hyphenated;

use super::members::{Member, MemberSlot, Members};
use super::protocols::{Protocol, protocols_bytes};
use super::request::{ClassicGroupError, JoinAnswer, JoinGroup, SyncAnswer, SyncGroup};
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::{
    GroupIdentity, GroupKey, MemberKey, Records, Timer, TimerKey, Timers, Usage,
};
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};
use crate::topic::TopicName;

/// The state of a classic group. The names are those that Kafka sends on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the states of Kafka's groups")]
pub enum ClassicGroupState {
    /// The group has no members.
    #[default]
    Empty,
    /// The join phase: the group waits for the members of the next generation to join.
    PreparingRebalance,
    /// The sync phase: the leader's assignments have not arrived, or are not yet committed.
    CompletingRebalance,
    /// The assignments are committed, and `SyncGroup` returns them.
    Stable,
}

impl ClassicGroupState {
    /// The state's name, as `DescribeGroups` and `ListGroups` return it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

impl fmt::Display for ClassicGroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The initial rebalance delay of a group that was empty: `group.initial.rebalance.delay.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct InitialDelay {
    /// The length of the current delay, in milliseconds.
    pub(super) delay_ms: i32,
    /// By how much the delay may still be extended, in milliseconds.
    pub(super) remaining_ms: i32,
    /// Whether a new member has joined during the current delay, so that another delay follows.
    pub(super) should_extend: bool,
}

/// A classic group.
///
/// The in-memory state is authoritative and the record is a copy, so a failed write does not roll
/// this state back.
#[derive(Clone, Debug)]
pub(in crate::group) struct ClassicGroup {
    pub(in crate::group) state: ClassicGroupState,
    /// Whether the write of the leader's assignments is in flight.
    pub(in crate::group) is_writing_assignments: bool,
    pub(in crate::group) generation: i32,
    pub(in crate::group) members: Members,
    /// The time of the last state change; `None` if loaded from a record version without it.
    pub(in crate::group) state_time: Option<Timestamp>,
    pub(in crate::group) protocol_type: Option<Arc<str>>,
    pub(in crate::group) protocol: Option<Arc<str>>,
    /// The group leader. Invariant: `Some` as long as there are members.
    pub(in crate::group) leader: Option<MemberKey>,
    /// The subscribed topics of the current generation, sorted; `None` if unknown.
    pub(in crate::group) topics: Option<Vec<TopicName>>,
    /// The deadline for `JoinGroup` in `PreparingRebalance`, and for `SyncGroup` in the other
    /// states.
    pub(in crate::group) phase_timer: Option<Timer>,
    /// `Some` during the initial rebalance delay.
    pub(super) initial_delay: Option<InitialDelay>,
    /// Set from a downgrade until the next generation begins.
    pub(in crate::group) downgrade: Option<Downgrade>,
    /// The heap size of `topics` and the assignments, from `recompute_bytes`.
    pub(super) generation_bytes: usize,
    /// The mean size of a member's assignment, to estimate whether a new member fits. Set when the
    /// group's record exceeds a batch, and cleared when the group becomes empty. Not persisted.
    pub(super) oversized_assignment_bytes: Option<u32>,
}

/// Marks a classic group that is still in the generation inherited from its consumer group.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Downgrade {
    /// The group was loaded from the downgrade's record. That record has the target assignment
    /// instead of the owned partitions, and only one protocol per member.
    pub(in crate::group) is_loaded: bool,
    /// A static member has rejoined under a member id that the consumer group did not have.
    pub(in crate::group) has_new_static_id: bool,
}

impl ClassicGroup {
    /// Creates an empty group. `seed` seeds the hash tables with client-chosen keys.
    pub(in crate::group) fn new(seed: u64, now: Timestamp) -> Self {
        Self {
            state: ClassicGroupState::Empty,
            state_time: Some(now),
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: Members::new(seed),
            topics: None,
            phase_timer: None,
            initial_delay: None,
            is_writing_assignments: false,
            downgrade: None,
            generation_bytes: 0,
            oversized_assignment_bytes: None,
        }
    }

    pub(in crate::group) fn leader_id(&self) -> Option<Arc<str>> {
        self.leader.and_then(|leader| self.members.slot(leader)).map(|slot| slot.id.clone())
    }

    /// Whether the state is `Empty`: no members, and no rebalance in progress.
    pub(in crate::group) const fn is_empty(&self) -> bool {
        matches!(self.state, ClassicGroupState::Empty)
    }

    /// Whether each member's owned partitions are known. O(1), but O(members) after the load of a
    /// downgraded group, whose record omits them.
    pub(in crate::group) fn knows_owned_partitions(&self) -> bool {
        !self.downgrade.is_some_and(|it| it.is_loaded)
            || self.members.iter().all(|(_, _, member)| member.synced_assignment.is_none())
    }

    #[inline]
    pub(in crate::group) fn has_protocol_type(&self, protocol_type: &str) -> bool {
        self.protocol_type.as_deref() == Some(protocol_type)
    }

    /// Recomputes `generation_bytes`. Call it whenever topics or assignments may have grown.
    /// O(members and topics), as are all operations that grow them.
    pub(in crate::group) fn recompute_bytes(&mut self) {
        let topics = self.topics.as_ref().map_or(0, |topics| {
            let names = topics.iter().map(|topic| heap::allocation(topic.len()));
            heap::array::<TopicName>(topics.capacity()) + names.sum::<usize>()
        });
        let assignments = self.members.iter().map(|(_, _, member)| {
            let is_separate = |synced: &&Bytes| synced.as_ptr() != member.assignment.as_ptr();
            let synced =
                member.synced_assignment.as_ref().filter(is_separate).map_or(0, Bytes::len);
            let lengths = [member.assignment.len(), member.next_assignment.len(), synced];
            lengths.into_iter().map(heap::bytes).sum::<usize>()
        });
        self.generation_bytes = topics + assignments.sum::<usize>();
    }

    /// The key of the request's sender, if it is a member or has a pending member id.
    pub(super) fn find_joining_member(&self, join: &JoinGroup<'_>) -> Option<MemberKey> {
        if join.member_id.is_empty() {
            join.instance_id.and_then(|id| self.members.find_instance(id))
        } else {
            self.members.find(join.member_id)
        }
    }

    /// The quota usage that a `JoinGroup` adds.
    pub(in crate::group) fn join_growth(&self, join: &JoinGroup<'_>) -> Usage {
        match self.find_joining_member(join).map(|key| self.members.member(key)) {
            Some(Some(member)) => {
                Usage::bytes(join.member_bytes().saturating_sub(member.metadata_bytes()))
            }
            // The pending member id is counted among the members already.
            Some(None) => Usage::bytes(join.member_bytes()),
            None if join.member_id.is_empty() => join.new_member_usage(),
            None => Usage::NONE,
        }
    }

    /// The quota usage that the assignments of a leader's `SyncGroup` add; `None` for any other
    /// `SyncGroup`.
    pub(in crate::group) fn sync_growth(&self, sync: &SyncGroup<'_>) -> Option<Usage> {
        let has_assignments =
            !sync.assignments.is_empty() && self.state == ClassicGroupState::CompletingRebalance;
        let bytes = sync.assignments.iter().map(|it| heap::bytes(it.assignment.len()));
        has_assignments
            .then(|| Usage::bytes(bytes.sum::<usize>().saturating_sub(self.generation_bytes)))
    }
}

/// The broker's configs for classic groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct ClassicConfig {
    pub(in crate::group) session_timeout_range_ms: (i32, i32),
    pub(in crate::group) initial_rebalance_delay_ms: i32,
    pub(in crate::group) group_max_size: usize,
    pub(in crate::group) pending_members_max: usize,
}

/// A response that a classic member may have to wait for.
#[derive(Clone, Debug)]
pub(in crate::group) enum ClassicResponse {
    Join(JoinAnswer),
    Sync(Result<SyncAnswer, ClassicGroupError>),
}

/// The part of the coordinator runtime that `ClassicGroupMut` uses.
pub(in crate::group) trait ClassicRuntime {
    /// The records of the current operation.
    fn records(&mut self) -> &mut Records;
    fn timers(&mut self) -> &mut Timers<TimerKey>;
    fn respond(&mut self, request: RequestId, response: ClassicResponse);
    /// Whether the write that created or replaced `group` is uncommitted. O(uncommitted changes).
    fn is_uncommitted(&self, group: GroupKey) -> bool;
}

/// A handle to a classic group: the group and everything else that one operation borrows.
pub(in crate::group) struct ClassicGroupMut<'c> {
    pub(in crate::group) identity: GroupIdentity,
    pub(in crate::group) id: &'c str,
    pub(in crate::group) group: &'c mut ClassicGroup,
    pub(in crate::group) config: &'c ClassicConfig,
    pub(in crate::group) batch_max_bytes: usize,
    pub(in crate::group) runtime: &'c mut dyn ClassicRuntime,
    /// Groups that may have become empty, to be registered for offset expiration.
    pub(in crate::group) emptied_groups: &'c mut Vec<GroupKey>,
    /// The reason that the client has given in its `JoinGroup` (KIP-800).
    pub(in crate::group) client_reason: Option<&'c str>,
    pub(in crate::group) now: Monotonic,
    pub(in crate::group) time: Timestamp,
}

impl ClassicGroupMut<'_> {
    pub(super) fn transition_to(&mut self, state: ClassicGroupState) {
        self.group.state = state;
        self.group.state_time = Some(self.time);
        if state == ClassicGroupState::Empty {
            self.group.oversized_assignment_bytes = None;
            self.emptied_groups.push(self.identity.key);
        }
    }
}

/// The membership status of a client that sends `JoinGroup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "admission distinguishes only these cases")]
pub enum Joiner {
    /// Not a member of the group.
    Stranger,
    /// A member without an awaiting `JoinGroup`.
    Member,
    /// A member whose `JoinGroup` awaits its response.
    Waiting,
}

/// Whether a classic group accepts a joining client under `group.max.size`.
///
/// `members` is the member count, and `waiting` the count of members with an awaiting `JoinGroup`.
/// In `PreparingRebalance` only `waiting` matters, so an oversized group keeps the first members to
/// rejoin.
#[doc(alias = "acceptJoiningMember")]
pub fn accepts(
    state: ClassicGroupState,
    joiner: Joiner,
    members: usize,
    waiting: usize,
    max: usize,
) -> bool {
    match state {
        ClassicGroupState::Empty => true,
        ClassicGroupState::PreparingRebalance => joiner == Joiner::Waiting || waiting < max,
        ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
            joiner != Joiner::Stranger || members < max
        }
    }
}

/// The heap size of a member, from the lengths of its strings and protocols.
fn member_bytes(strings: [usize; 3], protocols: impl Iterator<Item = (usize, usize)>) -> usize {
    // Includes the member's entry in `rebalance_timeouts`.
    const MEMBER: usize = heap::array::<Member>(1) + heap::tree_entry::<(i32, u32)>();
    MEMBER + strings.into_iter().map(heap::allocation).sum::<usize>() + protocols_bytes(protocols)
}

impl Member {
    /// The member's heap size, without assignments. O(protocols).
    pub(super) fn metadata_bytes(&self) -> usize {
        let instance_id = self.instance_id.as_deref().unwrap_or_default();
        let strings = [instance_id, &self.client_id, &self.client_host].map(str::len);
        member_bytes(strings, self.protocols.iter().map(Protocol::lengths))
    }
}

impl HeapSize for ClassicGroup {
    /// O(1).
    fn heap_size(&self) -> usize {
        let names = [&self.protocol_type, &self.protocol].into_iter().flatten();
        let names = names.map(|name| heap::allocation(name.len())).sum::<usize>();
        self.members.heap_size() + self.generation_bytes + names
    }
}

impl JoinGroup<'_> {
    fn member_bytes(&self) -> usize {
        let strings = [self.instance_id.unwrap_or_default(), self.client_id, self.client_host];
        let protocols = self.protocols.iter().map(|it| (it.name.len(), it.metadata.len()));
        member_bytes(strings.map(str::len), protocols)
    }

    /// The quota usage that the sender adds as a new member.
    pub(in crate::group) fn new_member_usage(&self) -> Usage {
        let id = self.instance_id.unwrap_or(self.client_id).len() + Hyphenated::LENGTH;
        let slot = size_of::<MemberSlot>() + heap::allocation(id);
        Usage::member(self.member_bytes() + slot + self.protocol_type.len())
    }
}

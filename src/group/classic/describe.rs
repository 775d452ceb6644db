//! The `DescribeGroups` view of a classic group, and the internal state that test vectors compare.

use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::group::{ClassicGroup, ClassicGroupState};
use super::members::{Member, MemberSlot};
use crate::group::runtime::Timer;
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};

/// A classic group as `DescribeGroups` returns it.
#[derive(Clone, Copy, Debug)]
pub struct ClassicGroupView<'a>(pub(in crate::group) &'a ClassicGroup);

/// A member of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of DescribedGroupMember")]
pub struct ClassicMemberView<'a> {
    /// The member's id.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's `client.id`.
    pub client_id: &'a str,
    /// The client's host address.
    pub client_host: &'a str,
    /// The member's metadata for the group's protocol; empty while the group rebalances.
    pub metadata: &'a [u8],
    /// The member's assignment; empty while the group rebalances.
    ///
    /// Deviation: during a rebalance Kafka 4.4.0 returns the previous generation's assignment
    /// (KAFKA-21648).
    pub assignment: &'a [u8],
}

impl<'a> ClassicGroupView<'a> {
    /// The group's state.
    pub const fn state(self) -> ClassicGroupState {
        self.0.state
    }

    /// The protocol type: `consumer`, `connect`, ...; empty if no member has joined yet.
    pub fn protocol_type(self) -> &'a str {
        self.0.protocol_type.as_deref().unwrap_or_default()
    }

    /// The protocol of the current generation; empty while the group rebalances.
    pub fn protocol(self) -> &'a str {
        self.0.protocol.as_deref().filter(|_| self.is_stable()).unwrap_or_default()
    }

    /// The members, in the order in which they joined.
    pub fn members(self) -> impl Iterator<Item = ClassicMemberView<'a>> {
        self.0.members.iter().map(move |(_, slot, member)| ClassicMemberView {
            member_id: &slot.id,
            instance_id: member.instance_id.as_deref(),
            client_id: &member.client_id,
            client_host: &member.client_host,
            metadata: { member.metadata(self.protocol()) }
                .filter(|_| self.is_stable())
                .map_or(&[], Bytes::as_ref),
            assignment: if self.is_stable() { &member.assignment } else { &[] },
        })
    }

    /// Whether the group is subscribed to `topic`, so that the topic's committed offsets must be
    /// kept. Subscriptions are read when a generation begins; consumers with undecodable
    /// subscriptions count as subscribed to every topic. O(log topics).
    pub fn is_subscribed(self, topic: &str) -> bool {
        self.0.is_subscribed(topic)
    }

    fn is_stable(self) -> bool {
        self.0.state == ClassicGroupState::Stable
    }
}

/// The internal state of a classic group, for tests.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InspectedClassicGroup<'a> {
    pub group_id: &'a str,
    /// The serial number of the group, which is never reused.
    pub born: u64,
    pub state: ClassicGroupState,
    /// The time of the last state transition. Kafka: `currentStateTimestamp`.
    #[doc(alias = "currentStateTimestamp")]
    pub changed: Option<Timestamp>,
    pub generation: i32,
    pub protocol_type: Option<&'a str>,
    pub protocol: Option<&'a str>,
    pub leader: Option<Arc<str>>,
    /// The deadline of the join phase or of the sync phase.
    pub phase: Option<Monotonic>,
    /// Whether the group is in its initial rebalance delay.
    pub is_initial: bool,
    pub members: Vec<InspectedClassicMember<'a>>,
    /// Pending member ids, each with its session deadline.
    pub pending: Vec<(&'a str, Option<Monotonic>)>,
    /// Instance ids, each with the member id that it maps to.
    pub instances: Vec<(&'a str, &'a str)>,
}

/// The internal state of a member of a classic group, for tests.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct InspectedClassicMember<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub session: Option<Monotonic>,
    pub rebalance_timeout_ms: i32,
    pub is_new: bool,
    pub awaits_join: bool,
    pub awaits_sync: bool,
    /// The awaiting `JoinGroup` or `SyncGroup`, unless it already got an error response.
    pub parked: Option<RequestId>,
    /// Whether this generation's `SyncGroup` is still due. Kafka: `pendingSyncMembers`.
    pub owes_sync: bool,
    pub protocols: Vec<&'a str>,
    /// The member's metadata for the selected protocol.
    pub subscription: &'a [u8],
    pub assignment: &'a [u8],
}

impl<'a> InspectedClassicMember<'a> {
    fn new(group: &ClassicGroup, slot: &'a MemberSlot, member: &'a Member) -> Self {
        let subscription = group.protocol.as_deref().and_then(|name| member.metadata(name));
        Self {
            member_id: &slot.id,
            instance_id: member.instance_id.as_deref(),
            session: slot.session.as_ref().map(Timer::at),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            is_new: member.is_new,
            awaits_join: member.awaiting_join().is_some(),
            awaits_sync: member.sync.is_some(),
            parked: { member.awaiting_join().or(member.sync) }
                .filter(|awaiting| !awaiting.is_answered)
                .map(|awaiting| awaiting.request),
            owes_sync: member.is_sync_pending(),
            protocols: member.protocols.iter().map(|protocol| &*protocol.name).collect(),
            subscription: subscription.map_or(&[], Bytes::as_ref),
            assignment: &member.assignment,
        }
    }
}

impl<'a> InspectedClassicGroup<'a> {
    pub(in crate::group) fn new(group_id: &'a str, serial: u64, classic: &'a ClassicGroup) -> Self {
        let inspect = |(_, slot, member)| InspectedClassicMember::new(classic, slot, member);
        let deadline = |slot: &'a MemberSlot| (&*slot.id, slot.session.as_ref().map(Timer::at));
        Self {
            group_id,
            born: serial,
            state: classic.state,
            changed: classic.state_time,
            generation: classic.generation,
            protocol_type: classic.protocol_type.as_deref(),
            protocol: classic.protocol.as_deref(),
            leader: classic.leader_id(),
            phase: classic.phase_timer.as_ref().map(Timer::at),
            is_initial: classic.initial_delay.is_some(),
            members: classic.members.iter().map(inspect).collect(),
            pending: classic.members.iter_pending().map(deadline).collect(),
            instances: classic.members.instances(),
        }
    }
}

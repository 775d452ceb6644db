//! `DescribeGroups`, and what vectors compare.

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
    /// The client id of its requests.
    pub client_id: &'a str,
    /// Where it connects from.
    pub client_host: &'a str,
    /// Its metadata for the group's protocol; empty while the group rebalances.
    pub metadata: &'a [u8],
    /// Its assignment; empty while the group rebalances.
    ///
    /// Deviation: Kafka 4.4.0 shows that of the last generation then (KAFKA-21648).
    pub assignment: &'a [u8],
}

impl<'a> ClassicGroupView<'a> {
    /// How far the group is with its rebalance.
    pub const fn state(self) -> ClassicGroupState {
        self.0.state
    }

    /// What kind of group it is: `consumer`, `connect`, ...; empty if no member has joined yet.
    pub fn protocol_type(self) -> &'a str {
        self.0.protocol_type.as_deref().unwrap_or_default()
    }

    /// The protocol of the present generation; empty while the group rebalances.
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

    /// Whether the members may consume a topic, so that committed offsets of it must stay. It is
    /// known since their last generation began; a group of consumers with unreadable subscriptions
    /// may consume every topic. O(log topics).
    pub fn is_subscribed(self, topic: &str) -> bool {
        self.0.is_subscribed(topic)
    }

    fn is_stable(self) -> bool {
        self.0.state == ClassicGroupState::Stable
    }
}

/// A classic group with all that hosts need not know.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InspectedClassicGroup<'a> {
    pub group_id: &'a str,
    /// No other group has or had this number.
    pub born: u64,
    pub state: ClassicGroupState,
    pub changed: Option<Timestamp>,
    pub generation: i32,
    pub protocol_type: Option<&'a str>,
    pub protocol: Option<&'a str>,
    pub leader: Option<Arc<str>>,
    /// When the join phase ends, or the time to sync.
    pub phase: Option<Monotonic>,
    /// It waits for more members than have come.
    pub is_initial: bool,
    pub members: Vec<InspectedClassicMember<'a>>,
    /// Pending ids, each with the end of its session.
    pub pending: Vec<(&'a str, Option<Monotonic>)>,
    /// Instance ids, each with the member that is found by it.
    pub instances: Vec<(&'a str, &'a str)>,
}

/// A member of a classic group with all that hosts need not know.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "each is its own fact")]
pub struct InspectedClassicMember<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub session: Option<Monotonic>,
    pub rebalance_timeout_ms: i32,
    pub is_new: bool,
    pub awaits_join: bool,
    pub awaits_sync: bool,
    /// The request that waits, unless it has got a failure.
    pub parked: Option<RequestId>,
    pub owes_sync: bool,
    pub protocols: Vec<&'a str>,
    /// Its metadata for the selected protocol.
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
            awaits_join: member.join().is_some(),
            awaits_sync: member.sync.is_some(),
            parked: { member.join().or(member.sync) }
                .filter(|awaiting| !awaiting.has_response)
                .map(|awaiting| awaiting.request),
            owes_sync: member.is_sync_pending(),
            protocols: member.protocols.iter().map(|protocol| &*protocol.name).collect(),
            subscription: subscription.map_or(&[], Bytes::as_ref),
            assignment: &member.assignment,
        }
    }
}

impl<'a> InspectedClassicGroup<'a> {
    pub(in crate::group) fn new(group_id: &'a str, born: u64, classic: &'a ClassicGroup) -> Self {
        Self {
            group_id,
            born,
            state: classic.state,
            changed: classic.changed,
            generation: classic.generation,
            protocol_type: classic.protocol_type.as_deref(),
            protocol: classic.protocol.as_deref(),
            leader: classic.leader_id(),
            phase: classic.phase.as_ref().map(Timer::at),
            is_initial: classic.initial.is_some(),
            members: classic
                .members
                .iter()
                .map(|(_, slot, member)| InspectedClassicMember::new(classic, slot, member))
                .collect(),
            pending: classic
                .members
                .iter_pending()
                .map(|slot| (&*slot.id, slot.session.as_ref().map(Timer::at)))
                .collect(),
            instances: classic.members.instances(),
        }
    }
}

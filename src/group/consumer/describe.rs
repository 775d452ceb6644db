//! The response of `ConsumerGroupDescribe`, and snapshots of members for tests.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::config::ConsumerConfig;
use super::group::{Consumer, ConsumerGroup, ConsumerMember};
use super::reconcile::CurrentAssignment;
use crate::group::modern::GroupType;
use crate::group::runtime::{TimeoutKind, Timer};
use crate::group::shared_list::SharedList;
use crate::metadata::MetadataImage;
use crate::sort::sort;
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};

/// The state of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the states of Kafka's groups")]
pub enum ConsumerGroupState {
    /// The group has no members.
    Empty,
    /// The group needs a new target assignment, which the next heartbeat computes.
    Assigning,
    /// Members are converging on the target assignment.
    Reconciling,
    /// All members own their target partitions.
    Stable,
}

impl ConsumerGroupState {
    /// The state's name, as `ConsumerGroupDescribe` and `ListGroups` return it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

impl fmt::Display for ConsumerGroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A consumer group, as `ConsumerGroupDescribe` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroupDescription {
    /// The group's state.
    pub state: ConsumerGroupState,
    /// The group epoch, bumped by each change that needs a new target assignment.
    pub epoch: i32,
    /// The group epoch for which the current target assignment was computed.
    pub assignment_epoch: i32,
    /// The name of the server-side assignor.
    pub assignor: Box<str>,
    /// The members, sorted by member id.
    pub members: Vec<ConsumerMemberDescription>,
}

/// A member, as `ConsumerGroupDescribe` shows it. Partition lists are sorted, and omit topics that
/// do not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerMemberDescription {
    /// The member id.
    pub member_id: Box<str>,
    /// The instance id of a static member.
    pub instance_id: Option<Box<str>>,
    /// The member's `client.rack`.
    pub rack_id: Option<Box<str>>,
    /// The member epoch; -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// The member's `client.id`.
    pub client_id: Box<str>,
    /// The client's host address.
    pub client_host: Box<str>,
    /// The subscribed topic names.
    pub topics: SharedList<TopicName>,
    /// The subscribed topic regex (`SubscribedTopicRegex`); empty if there is none.
    #[doc(alias = "SubscribedTopicRegex")]
    pub expression: Box<str>,
    /// The partitions that the member owns, including those pending revocation.
    pub assignment: Vec<TopicIdPartition>,
    /// The member's target assignment.
    pub target: Vec<TopicIdPartition>,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}

impl ConsumerMemberDescription {
    fn new(member: &ConsumerMember, image: &dyn MetadataImage) -> Self {
        let exists = |partition: &TopicIdPartition| image.topic_by_id(partition.topic_id).is_some();
        let metadata = member.metadata();
        let owned = member.assignment().owned().map(|owned| owned.partition);
        let mut assignment: Vec<TopicIdPartition> = owned.filter(exists).collect();
        sort(&mut assignment);
        Self {
            member_id: member.id().into(),
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            epoch: member.assignment().epoch,
            client_id: (*metadata.client_id).into(),
            client_host: (*metadata.client_host).into(),
            topics: metadata.topics.clone(),
            expression: metadata.regex.clone().unwrap_or_default(),
            assignment,
            target: member.target().iter().copied().filter(exists).collect(),
            is_classic: metadata.classic.is_some(),
        }
    }
}

impl ConsumerGroup {
    pub(in crate::group) fn description(
        &self,
        config: &ConsumerConfig,
        image: &dyn MetadataImage,
    ) -> ConsumerGroupDescription {
        let assignor = config.preferred_assignor(self);
        let members = self.members();
        ConsumerGroupDescription {
            state: Consumer::state(self),
            epoch: self.epoch(),
            assignment_epoch: self.assignment_epoch(),
            assignor: assignor.map(|it| it.name.clone()).unwrap_or_default(),
            members: members.map(|(_, it)| ConsumerMemberDescription::new(it, image)).collect(),
        }
    }
}

/// The internal state of a member of a consumer group, for tests.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InspectedConsumerMember {
    pub member_id: Box<str>,
    pub assignment: CurrentAssignment,
    pub target: Vec<TopicIdPartition>,
    pub instance_id: Option<Box<str>>,
    pub rack_id: Option<Box<str>>,
    pub topics: Vec<TopicName>,
    #[doc(alias = "SubscribedTopicRegex")]
    pub expression: Option<Box<str>>,
    /// The session timeout of a member of the classic protocol, and the protocols that it supports.
    pub classic: Option<(i32, Vec<Box<str>>)>,
    pub session: Option<Monotonic>,
    pub rebalance: Option<Monotonic>,
    pub join: Option<Monotonic>,
    pub sync: Option<Monotonic>,
}

impl InspectedConsumerMember {
    pub(in crate::group) fn new(member: &ConsumerMember) -> Self {
        let at = |timeout| member.timers.get(timeout).map(Timer::at);
        let metadata = member.metadata();
        Self {
            member_id: member.id().into(),
            assignment: member.assignment().clone(),
            target: member.target().into(),
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            topics: metadata.topics.to_vec(),
            expression: metadata.regex().map(Into::into),
            classic: metadata.classic.as_ref().map(|classic| {
                let names = classic.protocols.iter().map(|protocol| (&*protocol.name).into());
                (classic.session_timeout_ms, names.collect())
            }),
            session: at(TimeoutKind::Session),
            rebalance: at(TimeoutKind::Rebalance),
            join: at(TimeoutKind::Join),
            sync: at(TimeoutKind::Sync),
        }
    }
}

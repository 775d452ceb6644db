//! What `ConsumerGroupDescribe` returns.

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

/// How far a consumer group is with its assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "the states of Kafka's groups")]
pub enum ConsumerGroupState {
    /// It has no members.
    Empty,
    /// It needs a new target assignment, which the next heartbeat makes.
    Assigning,
    /// Members are on their way to the target.
    Reconciling,
    /// All members own their targets.
    Stable,
}

impl ConsumerGroupState {
    /// Its name, as `ConsumerGroupDescribe` and `ListGroups` return it.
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
    /// How far it is.
    pub state: ConsumerGroupState,
    /// Counts the changes for which it needs a new assignment.
    pub epoch: i32,
    /// The epoch for which the present target was made.
    pub assignment_epoch: i32,
    /// The assignor that makes the target.
    pub assignor: Box<str>,
    /// Its members, by id.
    pub members: Vec<ConsumerMemberDescription>,
}

/// A member, as `ConsumerGroupDescribe` shows it. Partitions are in order, without those of topics
/// that do not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerMemberDescription {
    /// Its id.
    pub member_id: Box<str>,
    /// The instance id of a static member.
    pub instance_id: Option<Box<str>>,
    /// Its rack.
    pub rack_id: Option<Box<str>>,
    /// Its epoch; -2 if it is away.
    pub epoch: i32,
    /// The client id of its requests.
    pub client_id: Box<str>,
    /// Where it connects from.
    pub client_host: Box<str>,
    /// The topics that it subscribes to by name.
    pub topics: SharedList<TopicName>,
    /// The regular expression that it subscribes to; empty if there is none.
    pub expression: Box<str>,
    /// What it owns.
    pub assignment: Vec<TopicIdPartition>,
    /// What it shall own.
    pub target: Vec<TopicIdPartition>,
    /// Whether it uses the classic protocol.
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
        let assignor = config.preferred(self);
        let members = self.members();
        ConsumerGroupDescription {
            state: Consumer::state(self),
            epoch: self.epoch(),
            assignment_epoch: self.assignment_epoch(),
            assignor: assignor.map(|assignor| assignor.name().into()).unwrap_or_default(),
            members: members.map(|(_, it)| ConsumerMemberDescription::new(it, image)).collect(),
        }
    }
}

/// A member of a consumer group with all that hosts need not know.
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

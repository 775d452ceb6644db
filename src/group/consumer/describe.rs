//! What `ConsumerGroupDescribe` returns.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::group::{ConsumerGroup, Member};
use super::request::ConsumerGroupError;
use crate::group::coordinator::{CommittedGroup, GroupCoordinator, Kind};
use crate::group::shared_list::SharedList;
use crate::metadata::MetadataImage;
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
    /// What the client calls itself.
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
    fn new(member: &Member, image: &dyn MetadataImage) -> Self {
        let exists = |partition: &TopicIdPartition| image.topic_by_id(partition.topic_id).is_some();
        let metadata = member.metadata();
        let owned = member.assignment().owned().map(|owned| owned.partition);
        let mut assignment: Vec<TopicIdPartition> = owned.filter(exists).collect();
        assignment.sort_unstable();
        Self {
            member_id: member.id().into(),
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            epoch: member.assignment().epoch,
            client_id: (*metadata.client_id).into(),
            client_host: (*metadata.client_host).into(),
            topics: metadata.topics.clone(),
            expression: metadata.expression.clone().unwrap_or_default(),
            assignment,
            target: member.target().iter().copied().filter(exists).collect(),
            is_classic: metadata.classic.is_some(),
        }
    }
}

impl ConsumerGroup {
    /// O(log different epochs of members).
    pub(in crate::group) fn state(&self) -> ConsumerGroupState {
        if self.is_empty() {
            ConsumerGroupState::Empty
        } else if self.needs_target() {
            ConsumerGroupState::Assigning
        } else if self.is_reconciled() {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }
}

impl GroupCoordinator {
    /// `ConsumerGroupDescribe`: a consumer group as far as the log is committed. O(members and
    /// partitions), and O(changes that are not replicated).
    ///
    /// # Errors
    /// `NoGroup`, `NotConsumer`, `Unavailable`.
    pub fn describe_consumer_group(
        &self,
        group_id: &str,
        image: &dyn MetadataImage,
    ) -> Result<ConsumerGroupDescription, ConsumerGroupError> {
        self.serve().map_err(|code| ConsumerGroupError::Unavailable { code })?;
        match self.committed_group(group_id) {
            Some(CommittedGroup { kind: Kind::Consumer(group), later, .. }) => {
                Ok(self.description(&group.before(&later), image))
            }
            Some(_) => Err(ConsumerGroupError::NotConsumer),
            None => Err(ConsumerGroupError::NoGroup),
        }
    }

    pub(in crate::group) fn description(
        &self,
        group: &ConsumerGroup,
        image: &dyn MetadataImage,
    ) -> ConsumerGroupDescription {
        let assignor = self.config.consumer.preferred(group);
        let members = group.members();
        ConsumerGroupDescription {
            state: group.state(),
            epoch: group.epoch(),
            assignment_epoch: group.assignment_epoch(),
            assignor: assignor.map(|assignor| assignor.name().into()).unwrap_or_default(),
            members: members.map(|(_, it)| ConsumerMemberDescription::new(it, image)).collect(),
        }
    }
}

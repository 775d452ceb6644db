//! What replays of Kafka's own steps compare, and hosts do not see.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::assignment::CurrentAssignment;
use super::describe::ConsumerGroupDescription;
use super::group::{ConsumerGroup, Member};
use super::timers::TimeoutKind;
use crate::group::coordinator::{DeferredEvent, GroupAnswer, InspectGroups};
use crate::group::timers::Timer;
use crate::metadata::MetadataImage;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};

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

impl InspectGroups<'_> {
    /// The ids of all consumer groups.
    pub fn consumer_groups(&self) -> Vec<Box<str>> {
        let groups = self.0.groups.numbered();
        let groups = groups.filter(|(number, _)| self.0.consumer_group(*number).is_some());
        groups.map(|(_, group)| Box::<str>::from(&*group.id)).collect()
    }

    /// A consumer group as it is now, committed or not.
    pub fn consumer_group(
        &self,
        group_id: &str,
        image: &dyn MetadataImage,
    ) -> Option<ConsumerGroupDescription> {
        let group = self.0.groups.find(group_id).and_then(|it| self.0.consumer_group(it))?;
        Some(self.0.description(group, image))
    }

    /// The members of a consumer group, by id.
    pub fn consumer_members(&self, group_id: &str) -> Vec<InspectedConsumerMember> {
        let group = self.0.groups.find(group_id).and_then(|it| self.0.consumer_group(it));
        let members = group.into_iter().flat_map(ConsumerGroup::members);
        members.map(|(_, member)| InspectedConsumerMember::new(member)).collect()
    }

    /// The records that are decided and not yet handed out.
    pub fn gathered_records(&self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let records = self.0.journal.gathered();
        records.map(|(key, value)| (key.into(), value.map(Into::into))).collect()
    }

    /// The responses that wait for replication.
    pub fn waiting_answers(&self) -> Vec<(RequestId, GroupAnswer)> {
        let answers = self.0.journal.waiting().filter_map(|event| match event {
            DeferredEvent::Answer { request, answer } => Some((*request, answer.clone())),
            DeferredEvent::Classic(_) | DeferredEvent::Consumer(_) => None,
        });
        answers.collect()
    }
}

impl InspectedConsumerMember {
    fn new(member: &Member) -> Self {
        let at = |timeout| member.timers.get(timeout).map(Timer::at);
        let metadata = member.metadata();
        Self {
            member_id: member.id().into(),
            assignment: member.assignment().clone(),
            target: member.target().into(),
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            topics: metadata.topics.to_vec(),
            expression: metadata.expression().map(Into::into),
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

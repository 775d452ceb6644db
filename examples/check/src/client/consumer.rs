//! A member of a group with the consumer protocol of KIP-848.

use super::classic::REBALANCE_TIMEOUT_MS;
use super::{Client, Committer, Connection, Group, Partition, text, topic_name};
use crate::context::random;
use crate::error::{Error, Result, name_of, of_response};
use kafka_protocol::ResponseError::{
    self, FencedMemberEpoch, InvalidRegularExpression, UnknownMemberId, UnsupportedVersion,
};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

pub(crate) enum Subscription<'a> {
    Topic(&'a str),
    Pattern(&'a str),
}

pub(crate) struct ConsumerMember<'a> {
    client: Client<'a>,
    /// The next heartbeat, with the member's id, epoch, subscription and partitions.
    request: ConsumerGroupHeartbeatRequest,
    pub(crate) heartbeat_interval_ms: i32,
}

impl<'a> ConsumerMember<'a> {
    pub(crate) fn join(group: &Group<'a>, subscription: &Subscription<'_>) -> Result<Self> {
        let (names, regex) = match subscription {
            Subscription::Topic(name) => (vec![topic_name(name)], ""),
            Subscription::Pattern(regex) => (Vec::new(), *regex),
        };
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group.id())
            .with_member_id(text(&format!("{:022}", random())))
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(names))
            .with_subscribed_topic_regex(Some(text(regex)))
            .with_topic_partitions(Some(Vec::new()));
        let mut member = Self { client: group.client(), request, heartbeat_interval_ms: 0 };
        member.heartbeat()?;
        Ok(member)
    }

    pub(crate) fn committer(&self) -> Committer {
        Committer { member_id: self.request.member_id.clone(), epoch: self.request.member_epoch }
    }

    /// Sends a heartbeat, and takes over its assignment. A fenced member joins again.
    pub(crate) fn heartbeat(&mut self) -> Result {
        let Self { client, request, heartbeat_interval_ms } = self;
        client.retry(|connection| {
            let response = send(connection, request)?;
            match ResponseError::try_from_code(response.error_code) {
                None => {}
                Some(error @ (FencedMemberEpoch | UnknownMemberId)) => {
                    request.member_epoch = JOIN_EPOCH;
                    request.topic_partitions = Some(Vec::new());
                    return Err(Error::Retriable(name_of(error)));
                }
                // The broker has turned off the protocol, or has no regular expressions.
                Some(error @ (UnsupportedVersion | InvalidRegularExpression)) => {
                    return Err(Error::Skipped(format!("a join gets {}", name_of(error))));
                }
                Some(error) => return Err(of_response("ConsumerGroupHeartbeat", error)),
            }
            *heartbeat_interval_ms = response.heartbeat_interval_ms;
            request.member_epoch = response.member_epoch;
            // In version 0 the broker may choose the id.
            if let Some(member_id) = response.member_id.filter(|it| !it.is_empty()) {
                request.member_id = member_id;
            }
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter().map(|it| {
                    TopicPartitions::default()
                        .with_topic_id(it.topic_id)
                        .with_partitions(it.partitions)
                });
                request.topic_partitions = Some(topics.collect());
            }
            Ok(())
        })
    }

    pub(crate) fn owns(&self, partition: &Partition) -> bool {
        let mut topics = self.request.topic_partitions.iter().flatten();
        topics
            .any(|it| it.topic_id == partition.topic.id && it.partitions.contains(&partition.index))
    }

    /// Sends heartbeats until the member has this partition.
    pub(crate) fn await_assignment(&mut self, partition: &Partition) -> Result {
        self.client.context.until("no assignment with that partition", || {
            self.heartbeat()?;
            Ok(self.owns(partition))
        })
    }

    pub(crate) fn leave(&mut self) -> Result {
        self.request.member_epoch = LEAVE_EPOCH;
        self.heartbeat()
    }
}

impl Drop for ConsumerMember<'_> {
    fn drop(&mut self) {
        // Only an empty group can be deleted.
        if self.request.member_epoch > JOIN_EPOCH {
            _ = self.client.context.briefly(|| self.leave());
        }
    }
}

/// Version 0 has no pattern. Later ones get an empty one in place of none, as from librdkafka.
fn send(
    connection: &mut Connection<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse> {
    let has_pattern = request.subscribed_topic_regex.as_ref().is_some_and(|it| !it.is_empty());
    match connection.version::<ConsumerGroupHeartbeatRequest>(has_pattern.into()..=i16::MAX)? {
        0 => connection.call(0, &request.clone().with_subscribed_topic_regex(None)),
        version => connection.call(version, request),
    }
}

//! A member of a group with the consumer protocol of KIP-848.

use super::classic::{REBALANCE_TIMEOUT, millis};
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
    /// A full heartbeat, with the member's id, epoch, subscription and partitions.
    request: ConsumerGroupHeartbeatRequest,
    /// The broker's last assignment, which the next full heartbeat acknowledges.
    assignment: Vec<TopicPartitions>,
    pub(crate) heartbeat_interval_ms: i32,
}

impl<'a> ConsumerMember<'a> {
    pub(crate) fn join(group: &Group<'a>, subscription: &Subscription<'_>) -> Result<Self> {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group.id())
            .with_member_id(text(&format!("{:022}", random())))
            .with_rebalance_timeout_ms(millis(REBALANCE_TIMEOUT));
        let client = group.client();
        let mut member = Self { client, request, assignment: Vec::new(), heartbeat_interval_ms: 0 };
        member.subscribe(subscription)?;
        Ok(member)
    }

    pub(crate) fn subscribe(&mut self, subscription: &Subscription<'_>) -> Result {
        let (names, regex) = match subscription {
            Subscription::Topic(name) => (vec![topic_name(name)], ""),
            Subscription::Pattern(regex) => (Vec::new(), *regex),
        };
        self.request.subscribed_topic_names = Some(names);
        self.request.subscribed_topic_regex = Some(text(regex));
        self.heartbeat()
    }

    pub(crate) fn committer(&self) -> Committer {
        Committer { member_id: self.request.member_id.clone(), epoch: self.request.member_epoch }
    }

    /// Takes over the last assignment, and sends all fields. A fenced member joins again.
    pub(crate) fn heartbeat(&mut self) -> Result {
        self.request.topic_partitions = Some(self.assignment.clone());
        self.exchange(true)
    }

    /// Keeps its partitions, and sends null for all that has not changed, as Java's consumer does.
    pub(crate) fn heartbeat_unchanged(&mut self) -> Result {
        self.exchange(false)
    }

    fn exchange(&mut self, is_full: bool) -> Result {
        let Self { client, request, assignment, heartbeat_interval_ms } = self;
        let brief = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(request.group_id.clone())
            .with_member_id(request.member_id.clone())
            .with_member_epoch(request.member_epoch);
        // After an error, a client sends all fields.
        let mut first = (!is_full).then_some(&brief);
        client.retry(|connection| {
            let response = send(connection, first.take().unwrap_or(request))?;
            match ResponseError::try_from_code(response.error_code) {
                None => {}
                Some(error @ (FencedMemberEpoch | UnknownMemberId)) if is_full => {
                    assignment.clear();
                    request.member_epoch = JOIN_EPOCH;
                    request.topic_partitions = Some(Vec::new());
                    return Err(Error::Retriable(name_of(error)));
                }
                // The broker has turned off the protocol, or has no regular expressions.
                Some(error @ (UnsupportedVersion | InvalidRegularExpression))
                    if request.member_epoch == JOIN_EPOCH =>
                {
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
            if let Some(new) = response.assignment {
                let topics = new.topic_partitions.into_iter().map(|it| {
                    TopicPartitions::default()
                        .with_topic_id(it.topic_id)
                        .with_partitions(it.partitions)
                });
                *assignment = topics.collect();
            }
            Ok(())
        })
    }

    pub(crate) fn owns(&self, partition: &Partition) -> bool {
        let mut topics = self.assignment.iter().filter(|it| it.topic_id == partition.topic.id);
        topics.any(|it| it.partitions.contains(&partition.index))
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

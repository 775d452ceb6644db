//! A consumer of either protocol, which reacts to each error as Java's does.

use crate::broker::{Broker, Response, SESSION_TIMEOUT_MS};
use crate::choices::Choices;
use kafka_coordination::group::protocol::{Assignment, Subscription, TopicPartitions};
use kafka_coordination::group_record::{List, Text};
use kafka_coordination::metadata::{ClusterImage, MetadataImage, TopicView};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest, ResponseKind, SyncGroupRequest,
    consumer_group_heartbeat_request as heartbeat,
    join_group_request::JoinGroupRequestProtocol,
    leave_group_request::MemberIdentity,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    sync_group_request::SyncGroupRequestAssignment,
};
use kafka_coordination::wire::kafka_protocol::protocol::StrBytes;
use kafka_coordination::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::TryRecvError;

/// The topics that all consumers subscribe to, by name or with [`REGEX`].
pub(crate) const TOPICS: [&str; 3] = ["ev-0", "ev-1", "ev-2"];
const REGEX: &str = r"ev-\d";
const HEARTBEAT_INTERVAL_MS: i64 = 1000;

pub(crate) type Partitions = BTreeSet<(&'static str, i32)>;
/// The highest offset of each partition that a commit has been acknowledged for.
pub(crate) type Acknowledged = BTreeMap<(TopicId, i32), i64>;

pub(crate) fn group_id() -> GroupId {
    GroupId("billing".into())
}

pub(crate) fn all_partitions(image: &ClusterImage) -> Partitions {
    let count = |name| image.topic_by_name(name).map_or(0, TopicView::partition_count);
    TOPICS.into_iter().flat_map(|name| (0..count(name)).map(move |it| (name, it))).collect()
}

fn subscribed(name: &str) -> &'static str {
    TOPICS.into_iter().find(|it| *it == name).unwrap_or_else(|| panic!("{name} is assigned"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Classic,
    Consumer,
    ConsumerWithRegex,
}

/// The next request of a member.
#[derive(Debug)]
enum Phase {
    Join,
    Sync(Vec<SyncGroupRequestAssignment>),
    Heartbeat,
    Leave,
    Gone,
}

#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) protocol: Protocol,
    pub(crate) owned: Partitions,
    /// When it has sent the last commit that was acknowledged.
    pub(crate) committed_at: i64,
    /// An error that would reach the application.
    pub(crate) fatal_error: Option<ErrorCode>,
    id: StrBytes,
    epoch: i32,
    phase: Phase,
    /// What a classic leader has assigned. It joins again when the topics differ.
    assigned: Option<Partitions>,
    /// The assignment of the consumer protocol, as its heartbeats report it.
    reported: Vec<heartbeat::TopicPartitions>,
    commit: Option<((TopicId, i32), i64)>,
    response: Option<Response>,
    next_request_at: i64,
}

impl Consumer {
    pub(crate) fn new(protocol: Protocol, now: i64) -> Self {
        let id =
            if protocol == Protocol::Classic { String::new() } else { format!("member-{now}") };
        Self {
            protocol,
            owned: Partitions::new(),
            committed_at: 0,
            fatal_error: None,
            id: id.into(),
            epoch: 0,
            phase: Phase::Join,
            assigned: None,
            reported: Vec::new(),
            commit: None,
            response: None,
            next_request_at: now,
        }
    }

    pub(crate) fn close(&mut self) {
        self.owned.clear();
        self.response = None;
        self.phase = Phase::Leave;
        self.next_request_at = 0;
    }

    pub(crate) const fn is_gone(&self) -> bool {
        matches!(self.phase, Phase::Gone)
    }

    pub(crate) const fn is_stable(&self) -> bool {
        matches!(self.phase, Phase::Heartbeat)
    }

    pub(crate) fn step(
        &mut self,
        broker: &mut Broker,
        now: i64,
        choices: &mut Choices,
        acknowledged: &mut Acknowledged,
    ) {
        if let Some(receiver) = &self.response {
            match receiver.try_recv() {
                Ok(response) => self.receive(response, &broker.image, acknowledged),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => self.retry(),
            }
            self.response = None;
            let is_idle = self.is_stable();
            self.next_request_at = now + if is_idle { HEARTBEAT_INTERVAL_MS / 2 } else { 0 };
        } else if now >= self.next_request_at {
            let commits = self.is_stable() && self.commit.take().is_none();
            let commit = commits.then(|| self.send_commit(broker, now, choices)).flatten();
            self.response = commit.or_else(|| self.send(broker));
        }
    }

    /// The offset is the time, so it is above all earlier ones of the partition.
    fn send_commit(
        &mut self,
        broker: &mut Broker,
        now: i64,
        choices: &mut Choices,
    ) -> Option<Response> {
        let &(name, partition) = self.owned.iter().nth(choices.below(self.owned.len().max(1)))?;
        self.commit = Some(((broker.image.topic_by_name(name)?.id(), partition), now));
        let partition = OffsetCommitRequestPartition::default().with_partition_index(partition);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(StrBytes::from(name).into())
            .with_partitions(vec![partition.with_committed_offset(now)]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.epoch);
        Some(broker.send(ApiKey::OffsetCommit, request.with_topics(vec![topic])))
    }

    fn send(&mut self, broker: &mut Broker) -> Option<Response> {
        if self.is_stable()
            && self.assigned.as_ref().is_some_and(|it| *it != all_partitions(&broker.image))
        {
            self.rejoin();
        }
        let id = self.id.clone();
        Some(match &self.phase {
            Phase::Gone => return None,
            _ if self.protocol != Protocol::Classic => {
                broker.send(ApiKey::ConsumerGroupHeartbeat, self.consumer_heartbeat())
            }
            Phase::Join => broker.send(ApiKey::JoinGroup, join_group().with_member_id(id)),
            Phase::Sync(assignments) => {
                let request = SyncGroupRequest::default()
                    .with_group_id(group_id())
                    .with_member_id(id)
                    .with_generation_id(self.epoch)
                    .with_protocol_type(Some("consumer".into()))
                    .with_protocol_name(Some("roundrobin".into()));
                broker.send(ApiKey::SyncGroup, request.with_assignments(assignments.clone()))
            }
            Phase::Heartbeat => {
                let request = HeartbeatRequest::default().with_group_id(group_id());
                let request = request.with_member_id(id).with_generation_id(self.epoch);
                broker.send(ApiKey::Heartbeat, request)
            }
            Phase::Leave => {
                let members = vec![MemberIdentity::default().with_member_id(id)];
                let request = LeaveGroupRequest::default().with_group_id(group_id());
                broker.send(ApiKey::LeaveGroup, request.with_members(members))
            }
        })
    }

    fn consumer_heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id())
            .with_member_id(self.id.clone())
            .with_member_epoch(if matches!(self.phase, Phase::Leave) { -1 } else { self.epoch })
            .with_rebalance_timeout_ms(60_000)
            .with_topic_partitions(Some(self.reported.clone()));
        if self.protocol == Protocol::ConsumerWithRegex {
            return request.with_subscribed_topic_regex(Some(REGEX.into()));
        }
        request.with_subscribed_topic_names(Some(TOPICS.map(|it| StrBytes::from(it).into()).into()))
    }

    fn receive(
        &mut self,
        response: ResponseKind,
        image: &ClusterImage,
        acknowledged: &mut Acknowledged,
    ) {
        match response {
            // A consumer that closes does not retry.
            _ if matches!(self.phase, Phase::Leave) => self.phase = Phase::Gone,
            ResponseKind::OffsetCommit(response) => {
                let (partition, offset) = self.commit.unwrap();
                match ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap() {
                    ErrorCode::None => {
                        let highest = acknowledged.entry(partition).or_default();
                        *highest = offset.max(*highest);
                        self.committed_at = offset;
                    }
                    ErrorCode::StaleMemberEpoch => {}
                    error => self.fail(error.code()),
                }
            }
            ResponseKind::ConsumerGroupHeartbeat(response) if response.error_code == 0 => {
                self.epoch = response.member_epoch;
                self.phase = Phase::Heartbeat;
                let Some(assignment) = response.assignment else { return };
                self.owned.clear();
                self.reported.clear();
                for it in assignment.topic_partitions {
                    let Some(topic) = image.topic_by_id(it.topic_id.into()) else { continue };
                    self.owned
                        .extend(it.partitions.iter().map(|it| (subscribed(topic.name()), *it)));
                    let reported = heartbeat::TopicPartitions::default().with_topic_id(it.topic_id);
                    self.reported.push(reported.with_partitions(it.partitions));
                }
            }
            ResponseKind::JoinGroup(response) if response.error_code == 0 => {
                self.epoch = response.generation_id;
                self.assigned = (response.leader == self.id).then(|| all_partitions(image));
                self.phase = Phase::Sync(assign(&response, &all_partitions(image)));
            }
            ResponseKind::JoinGroup(it) if it.error_code == ErrorCode::MemberIdRequired.code() => {
                self.id = it.member_id;
            }
            ResponseKind::SyncGroup(response) if response.error_code == 0 => {
                self.phase = Phase::Heartbeat;
                for it in Assignment::decode(&response.assignment).unwrap().partitions {
                    let name = subscribed(it.topic.as_str().unwrap());
                    self.owned.extend(it.partitions.iter().map(|partition| (name, partition)));
                }
            }
            ResponseKind::ConsumerGroupHeartbeat(response) => self.fail(response.error_code),
            ResponseKind::JoinGroup(response) => self.fail(response.error_code),
            ResponseKind::SyncGroup(response) => self.fail(response.error_code),
            ResponseKind::Heartbeat(response) => self.fail(response.error_code),
            other => panic!("{other:?}"),
        }
    }

    fn fail(&mut self, code: i16) {
        match ErrorCode::from_code(code).unwrap() {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId if self.protocol == Protocol::Classic => {
                self.id = StrBytes::default();
                self.rejoin();
            }
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::IllegalGeneration
            | ErrorCode::RebalanceInProgress => self.rejoin(),
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress => self.retry(),
            error => self.fatal_error = Some(error),
        }
    }

    fn retry(&mut self) {
        if matches!(self.phase, Phase::Sync(_)) {
            self.rejoin();
        }
    }

    fn rejoin(&mut self) {
        self.owned.clear();
        self.reported.clear();
        self.epoch = 0;
        self.phase = Phase::Join;
    }
}

pub(crate) fn join_group() -> JoinGroupRequest {
    let topics = TOPICS.map(Text::from);
    let subscription = Subscription {
        version: 3,
        topics: List::from(&topics),
        user_data: None,
        owned: List::default(),
        generation: -1,
        rack_id: None,
    };
    let mut metadata = Vec::new();
    subscription.encode(&mut metadata).unwrap();
    let protocol = JoinGroupRequestProtocol::default().with_name("roundrobin".into());
    JoinGroupRequest::default()
        .with_group_id(group_id())
        .with_session_timeout_ms(SESSION_TIMEOUT_MS)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![protocol.with_metadata(metadata.into())])
}

/// Deals the partitions out to the members. Only the leader's response has any.
fn assign(joined: &JoinGroupResponse, all: &Partitions) -> Vec<SyncGroupRequestAssignment> {
    let assignments = joined.members.iter().enumerate().map(|(index, member)| {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for &(name, partition) in all.iter().skip(index).step_by(joined.members.len()) {
            topics.entry(name).or_default().push(partition);
        }
        let topics = topics.iter().map(|(&name, it)| TopicPartitions {
            topic: name.into(),
            partitions: List::from(&**it),
        });
        let topics: Vec<_> = topics.collect();
        let mut bytes = Vec::new();
        let assignment =
            Assignment { version: 3, partitions: List::from(&*topics), user_data: None };
        assignment.encode(&mut bytes).unwrap();
        let assignment = SyncGroupRequestAssignment::default().with_assignment(bytes.into());
        assignment.with_member_id(member.member_id.clone())
    });
    assignments.collect()
}

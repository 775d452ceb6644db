//! A member of a classic group. It never blocks for other members, so one thread drives several.

use super::connection::Pending;
use super::{Client, Committer, Connection, Group, Topic, text};
use crate::error::{Error, Result, name_of, of_response, require, success};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError::{
    self, IllegalGeneration, InconsistentGroupProtocol, InvalidSessionTimeout, MemberIdRequired,
    RebalanceInProgress, UnknownMemberId,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use std::time::{Duration, Instant};

const PROTOCOL_TYPE: &str = "consumer";
/// The assignor that each member has, as its last choice.
const PROTOCOL: &str = "range";
/// The defaults of Kafka's consumer.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
pub(super) const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
enum Phase {
    #[default]
    Unjoined,
    Joining(Pending<JoinGroupRequest>),
    Syncing(Pending<SyncGroupRequest>),
    Stable,
}

pub(crate) struct ClassicMember<'a> {
    client: Client<'a>,
    pub(crate) state: State,
}

pub(crate) struct State {
    group: GroupId,
    pub(crate) topic: StrBytes,
    pub(crate) session_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    /// An assignor that it prefers to the common one.
    pub(crate) preferred: Option<&'static str>,
    /// A broker's config may keep classic members out of a group of KIP-848.
    pub(crate) is_in_mixed_group: bool,
    /// Whether its polls succeed before `SyncGroup`, which leaves the rebalance unfinished.
    pub(crate) withholds_sync: bool,
    phase: Phase,
    pub(crate) committer: Committer,
    /// It has members only if this one is the leader.
    joined: JoinGroupResponse,
    synced: SyncGroupResponse,
    /// When it has last sent `SyncGroup` or a heartbeat, each of which renews its session.
    pub(crate) last_heartbeat: Instant,
}

impl<'a> ClassicMember<'a> {
    pub(crate) fn new(group: &Group<'a>, topic: &Topic) -> Self {
        Self::asking(&group.context.address, group, topic)
    }

    /// A member that asks the broker at this address for its coordinator.
    pub(crate) fn asking(address: &str, group: &Group<'a>, topic: &Topic) -> Self {
        let state = State {
            group: group.id(),
            topic: text(&topic.name),
            session_timeout: SESSION_TIMEOUT,
            rebalance_timeout: REBALANCE_TIMEOUT,
            preferred: None,
            is_in_mixed_group: false,
            withholds_sync: false,
            phase: Phase::Unjoined,
            committer: Committer::NO_MEMBER,
            joined: JoinGroupResponse::default(),
            synced: SyncGroupResponse::default(),
            last_heartbeat: Instant::now(),
        };
        Self { client: group.client_asking(address), state }
    }

    /// Drives the members until they share a generation that has no other member.
    pub(crate) fn form_group(members: &mut [&mut Self]) -> Result {
        let Some(context) = members.first().map(|it| it.client.context) else { return Ok(()) };
        context.retry(|| {
            // Each member must go on, since the others may wait for it.
            let polls: Vec<Result> = members.iter_mut().map(|member| member.poll()).collect();
            let (retriable, others): (Vec<Result>, Vec<Result>) =
                polls.into_iter().partition(|it| matches!(it, Err(Error::Retriable(_))));
            others.into_iter().chain(retriable).collect::<Result>()?;
            let states = || members.iter().map(|member| &member.state);
            let generations: Vec<i32> = states().map(|it| it.committer.epoch).collect();
            let listed: usize = states().map(|it| it.joined.members.len()).sum();
            let leaders = states().filter(|it| !it.joined.members.is_empty()).count();
            if generations.iter().min() != generations.iter().max() || leaders != 1 {
                let came = format!("{leaders} leaders, and the generations {generations:?}");
                return Err(Error::Retriable(came));
            }
            if listed != members.len() {
                return Err(Error::Retriable(format!("a group of {listed} members")));
            }
            Ok(())
        })
    }

    /// Takes the next step. Succeeds if the member is stable, and else returns a retriable error.
    pub(crate) fn poll(&mut self) -> Result {
        let awaited = self.client.attempt(|connection| self.state.step(connection));
        if awaited.is_err() && !matches!(self.state.phase, Phase::Stable) {
            // The response is lost with its connection.
            self.state.phase = Phase::Unjoined;
        }
        awaited?.map_or(Ok(()), |came| Err(Error::Retriable(came)))
    }

    /// Gives up its connection, as after a timeout of the client. The next poll joins again.
    pub(crate) fn disconnect(&mut self) {
        self.client.connection = None;
        self.state.phase = Phase::Unjoined;
    }

    /// Polls until the member is stable, or a join has had no response for this time.
    pub(crate) fn join_or_wait(&mut self, time: Duration) -> Result {
        self.client.context.retry(|| {
            match (self.poll(), &self.state.phase, &self.client.connection) {
                (_, Phase::Joining(_), Some(it)) if !it.responds_within(time)? => Ok(()),
                (polled, ..) => polled,
            }
        })
    }

    /// Sends a heartbeat, and never joins again.
    pub(crate) fn heartbeat(&mut self) -> Result {
        self.client.retry(|connection| success("Heartbeat", self.state.heartbeat(connection)?))
    }

    /// Sends `LeaveGroup` once, on a new connection, since its own may wait for a response.
    pub(crate) fn leave(&self) -> Result {
        self.state.leave(&mut self.client.connect()?)
    }
}

/// What keeps a member from being stable, if anything.
type Obstacle = Option<String>;

impl State {
    /// Fails the check unless a stable member, and the leader of the two, were told what was sent.
    pub(crate) fn require_responses(&self, other: &Self) -> Result {
        let Self { joined, synced, committer: Committer { member_id, .. }, .. } = self;
        // Java's consumer needs the first of these, and compares the others unless they are null.
        let chosen = joined.protocol_name.clone().unwrap_or_default();
        for name in [&chosen].into_iter().chain(&synced.protocol_name) {
            require(name == PROTOCOL, format!("the assignor {name:?}"))?;
        }
        for name in joined.protocol_type.iter().chain(&synced.protocol_type) {
            require(name == PROTOCOL_TYPE, format!("the protocol type {name:?}"))?;
        }
        require(!joined.skip_assignment || joined.members.is_empty(), "skip_assignment")?;
        let mut listed = joined.members.iter().chain(&other.joined.members);
        let sent = self.subscription(PROTOCOL)?;
        let is_listed = listed.any(|it| it.member_id == *member_id && it.metadata == sent);
        require(is_listed, "another subscription than the member has sent")?;
        let is_assigned = synced.assignment == assignment_for(member_id)?;
        require(is_assigned, "another assignment than the leader has sent")
    }

    /// Its user data shows which assignor it is for.
    fn subscription(&self, assignor: &'static str) -> Result<Bytes> {
        let topics = ConsumerProtocolSubscription::default().with_topics(vec![self.topic.clone()]);
        versioned(&topics.with_user_data((assignor != PROTOCOL).then(|| assignor.into())))
    }

    fn step(&mut self, connection: &mut Connection<'_>) -> Result<Obstacle> {
        let is_ready = || connection.responds_within(Duration::from_millis(20));
        let (api, code) = match &self.phase {
            Phase::Unjoined => {
                let version = connection.any_version::<JoinGroupRequest>()?;
                self.phase = Phase::Joining(connection.send(version, &self.join_request()?)?);
                return self.step(connection);
            }
            Phase::Joining(_) if !is_ready()? => {
                return Ok(Some("no response to JoinGroup".into()));
            }
            Phase::Syncing(_) if !is_ready()? => {
                return Ok(Some("no response to SyncGroup".into()));
            }
            Phase::Joining(pending) => {
                let response = connection.receive(pending)?;
                if response.error_code == 0 && self.withholds_sync {
                    self.committer =
                        Committer { member_id: response.member_id, epoch: response.generation_id };
                } else if response.error_code == 0 {
                    self.sync(connection, response)?;
                    return self.step(connection);
                } else if response.error_code == MemberIdRequired.code() {
                    self.committer.member_id = response.member_id;
                }
                ("JoinGroup", response.error_code)
            }
            Phase::Syncing(pending) => {
                self.synced = connection.receive(pending)?;
                ("SyncGroup", self.synced.error_code)
            }
            Phase::Stable => ("Heartbeat", self.heartbeat(connection)?),
        };
        self.react(api, ResponseError::try_from_code(code))
    }

    fn heartbeat(&mut self, connection: &mut Connection<'_>) -> Result<i16> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.committer.member_id.clone())
            .with_generation_id(self.committer.epoch);
        self.last_heartbeat = Instant::now();
        Ok(connection.call(connection.any_version::<HeartbeatRequest>()?, &request)?.error_code)
    }

    fn react(&mut self, api: &str, error: Option<ResponseError>) -> Result<Obstacle> {
        let Some(error) = error else {
            self.phase = Phase::Stable;
            return Ok(None);
        };
        // These follow from the broker's configs.
        let is_kept_out = error == InconsistentGroupProtocol && self.is_in_mixed_group;
        if error == InvalidSessionTimeout || is_kept_out {
            return Err(Error::Skipped(format!("a join gets {}", name_of(error))));
        }
        match error {
            UnknownMemberId => self.committer = Committer::NO_MEMBER,
            MemberIdRequired | IllegalGeneration | RebalanceInProgress => {}
            _ => return Err(of_response(api, error)),
        }
        self.phase = Phase::Unjoined;
        Ok(Some(of_response(api, error).to_string()))
    }

    fn join_request(&self) -> Result<JoinGroupRequest> {
        let protocols = self.preferred.into_iter().chain([PROTOCOL]).map(|name| {
            let protocol = JoinGroupRequestProtocol::default().with_name(name.into());
            Ok(protocol.with_metadata(self.subscription(name)?))
        });
        Ok(JoinGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.committer.member_id.clone())
            .with_session_timeout_ms(millis(self.session_timeout))
            .with_rebalance_timeout_ms(millis(self.rebalance_timeout))
            .with_protocol_type(PROTOCOL_TYPE.into())
            .with_protocols(protocols.collect::<Result<_>>()?))
    }

    fn sync(&mut self, connection: &mut Connection<'_>, mut joined: JoinGroupResponse) -> Result {
        if joined.leader != joined.member_id {
            joined.members.clear();
        }
        self.joined = joined.clone();
        self.committer = Committer { member_id: joined.member_id, epoch: joined.generation_id };
        self.last_heartbeat = Instant::now();
        let assignments = joined.members.into_iter().map(|member| {
            let assignment = SyncGroupRequestAssignment::default()
                .with_assignment(assignment_for(&member.member_id)?);
            Ok(assignment.with_member_id(member.member_id))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.committer.member_id.clone())
            .with_generation_id(self.committer.epoch)
            .with_protocol_type(Some(PROTOCOL_TYPE.into()))
            .with_protocol_name(joined.protocol_name)
            .with_assignments(assignments.collect::<Result<_>>()?);
        let version = connection.any_version::<SyncGroupRequest>()?;
        self.phase = Phase::Syncing(connection.send(version, &request)?);
        Ok(())
    }

    fn leave(&self, connection: &mut Connection<'_>) -> Result {
        let version = connection.any_version::<LeaveGroupRequest>()?;
        let request = LeaveGroupRequest::default().with_group_id(self.group.clone());
        let member_id = self.committer.member_id.clone();
        let request = if version < 3 {
            request.with_member_id(member_id)
        } else {
            request.with_members(vec![MemberIdentity::default().with_member_id(member_id)])
        };
        connection.call(version, &request).map(drop)
    }
}

impl Drop for ClassicMember<'_> {
    fn drop(&mut self) {
        // Only an empty group can be deleted.
        if !self.state.committer.member_id.is_empty() {
            _ = self.client.context.briefly(|| self.leave());
        }
    }
}

pub(super) fn millis(time: Duration) -> i32 {
    time.as_millis().try_into().unwrap_or(i32::MAX)
}

/// An assignment without partitions, whose user data shows which member it is for.
fn assignment_for(member_id: &StrBytes) -> Result<Bytes> {
    versioned(&ConsumerProtocolAssignment::default().with_user_data(Some(member_id.clone().into())))
}

/// A message of the consumer protocol follows its version.
fn versioned(message: &impl Encodable) -> Result<Bytes> {
    const VERSION: i16 = 3;
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    let encoded = message.encode(&mut bytes, VERSION);
    encoded
        .map_err(|error| Error::Undecodable(format!("a member that cannot be encoded: {error}")))?;
    Ok(bytes.freeze())
}

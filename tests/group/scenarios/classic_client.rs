//! A client for a static member of the classic protocol. Its state comes only from its responses.

use super::host::{GROUP, Host, Partitions, REQUEST, SESSION_TIMEOUT_MS, assignment, subscription};
use bytes::Bytes;
use kafka_coordination::group::{
    ClassicGroupError, GroupCoordinator, GroupEnv, GroupOutput, GroupProtocol, GroupResponse,
    GroupWriteId, Heartbeat, JoinGroup, MemberAssignment, SyncGroup,
};

#[derive(Clone, Debug)]
pub(super) struct Client {
    instance_id: &'static str,
    pub(super) protocol_type: &'static str,
    pub(super) protocols: &'static [&'static str],
    pub(super) metadata: Bytes,
    pub(super) member_id: String,
    pub(super) generation: i32,
    pub(super) protocol: Option<String>,
}

impl Client {
    /// Creates a client that has just started, without a member id.
    pub(super) fn new(instance_id: &'static str, topics: &[&str]) -> Self {
        Self {
            instance_id,
            protocol_type: "consumer",
            protocols: &["sticky"],
            metadata: subscription(topics, &[]),
            member_id: String::new(),
            generation: -1,
            protocol: None,
        }
    }

    pub(super) fn send_join(&self, groups: &mut GroupCoordinator, env: &mut GroupEnv<'_>) {
        let metadata = &self.metadata;
        let protocols = self.protocols.iter().map(|name| GroupProtocol { name, metadata });
        let protocols: Vec<_> = protocols.collect();
        let join = JoinGroup {
            member_id: &self.member_id,
            protocol_type: self.protocol_type,
            ..join_request(self.instance_id, &protocols)
        };
        groups.join(REQUEST, &join, env);
    }

    /// Sends a `JoinGroup`, and handles its response if that is immediate. Returns all responses.
    pub(super) fn join(&mut self, host: &mut Host) -> Vec<GroupResponse> {
        let responses = host.call(|groups, env| self.send_join(groups, env));
        let is_only_response = responses.len() == 1;
        self.receive(&responses, |_| is_only_response);
        self.handle_join_responses(&responses);
        responses
    }

    /// Finds and handles this client's response among the `JoinGroup` responses of a classic group.
    pub(super) fn handle_join_responses(&mut self, responses: &[GroupResponse]) {
        let (instance_id, member_id) = (self.instance_id, self.member_id.clone());
        self.receive(responses, |id| id == member_id || id.starts_with(&format!("{instance_id}-")));
    }

    fn receive(&mut self, responses: &[GroupResponse], is_own: impl Fn(&str) -> bool) {
        for response in responses {
            if let GroupResponse::JoinGroup(joined) = response
                && let Some(id) = joined.member_id.as_deref().filter(|id| is_own(id))
                && joined.result.is_ok()
            {
                (self.member_id, self.generation) = (id.into(), joined.generation);
                self.protocol = joined.protocol.as_deref().map(Into::into);
            }
        }
    }

    /// Sends a `SyncGroup` that completes immediately.
    pub(super) fn sync(
        &self,
        host: &mut Host,
        assignments: &[(&Self, Partitions<'_>)],
    ) -> Result<Bytes, ClassicGroupError> {
        let bytes: Vec<_> = assignments.iter().map(|(_, it)| assignment(it)).collect();
        let assignments = assignments.iter().zip(&bytes).map(|((client, _), assignment)| {
            MemberAssignment { member_id: &client.member_id, assignment }
        });
        let sync = SyncGroup {
            group_id: GROUP,
            member_id: &self.member_id,
            instance_id: Some(self.instance_id),
            generation: self.generation,
            protocol_type: Some(self.protocol_type),
            protocol: self.protocol.as_deref(),
            assignments: &assignments.collect::<Vec<_>>(),
        };
        match host.call(|groups, env| groups.sync(REQUEST, &sync, env)).pop() {
            Some(GroupResponse::SyncGroup(result)) => result.map(|synced| synced.assignment),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn heartbeat(&self, host: &mut Host) -> Result<(), ClassicGroupError> {
        let heartbeat = Heartbeat {
            group_id: GROUP,
            member_id: &self.member_id,
            instance_id: Some(self.instance_id),
            generation: self.generation,
        };
        match host.call(|groups, env| groups.heartbeat(REQUEST, &heartbeat, env)).pop() {
            Some(GroupResponse::Heartbeat(result)) => result,
            other => panic!("{other:?}"),
        }
    }
}

/// The `JoinGroup` request of a static member that has just started.
pub(super) const fn join_request<'a>(
    instance_id: &'a str,
    protocols: &'a [GroupProtocol<'a>],
) -> JoinGroup<'a> {
    JoinGroup {
        version: 9,
        group_id: GROUP,
        member_id: "",
        instance_id: Some(instance_id),
        client_id: "c",
        client_host: "h",
        session_timeout_ms: SESSION_TIMEOUT_MS,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer",
        protocols,
    }
}

/// Forms a stable classic group of two members. The first is the leader.
pub(super) fn form_stable_group(
    host: &mut Host,
    clients: [&mut Client; 2],
    partitions: [Partitions<'_>; 2],
) {
    let [leader, follower] = clients;
    leader.join(host);
    follower.join(host);
    let responses = host.call(|groups, env| groups.inspect().end_phase(GROUP, env));
    let more = host.call(|groups, env| groups.inspect().end_phase(GROUP, env));
    assert_eq!((responses.len(), more.len()), (0, 2), "the second member extends the delay");
    leader.handle_join_responses(&more);
    follower.handle_join_responses(&more);
    leader.sync(host, &[(leader, partitions[0]), (follower, partitions[1])]).unwrap();
    follower.sync(host, &[]).unwrap();
}

/// Makes a call that writes, and leaves the write in flight.
pub(super) fn call_without_appending(
    host: &mut Host,
    call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
) -> GroupWriteId {
    let mut effect = None;
    host.call(|groups, env| {
        call(groups, env);
        let mut effects = std::iter::from_fn(|| groups.poll());
        effect = effects.find(|it| matches!(it, GroupOutput::Append(_)));
    });
    let Some(GroupOutput::Append(write)) = effect else { panic!("{effect:?}") };
    write.id()
}

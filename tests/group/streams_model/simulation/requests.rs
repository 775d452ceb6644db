//! Client requests, and the handling of their responses.

use super::{CLIENTS, CallKind, Fault, GROUPS, SESSION_TIMEOUT_MS, Simulation};
use crate::streams_model::checker::{Groups, is_valid_target_assignment};
use crate::streams_model::client::{Client, SOURCE_TOPIC, topology};
use bytes::Bytes;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, OffsetsAnswer, OffsetsError,
};
use kafka_coordination::group::streams::{
    CurrentTasks, StreamsGroupError, StreamsGroupState, StreamsHeartbeat, TaskOffset, Tasks,
};
use kafka_coordination::group::{GroupProtocol, GroupResponse, JoinGroup};
use kafka_coordination::{Monotonic, RequestId, TopicId};

/// The time between the heartbeats of a period without faults.
const HEARTBEAT_INTERVAL_MS: i64 = 2_000;

impl Simulation {
    /// Returns the current assignment of the client's member, if it is in the group.
    pub(super) fn current_tasks(&self, client: &Client) -> Option<&CurrentTasks> {
        let group = self.current_groups.get(client.group_id)?;
        let mut ids = group.description.members.iter().map(|member| &*member.member_id);
        Some(&group.members[ids.position(|id| id == client.member_id)?].tasks)
    }

    pub(super) fn restart(&mut self, client: usize, process: Option<u8>) {
        self.last_id += 1;
        self.clients[client].restart(self.last_id, process.map_or(CLIENTS[client].2, |it| it % 3));
    }

    /// Returns the groups, whether a write is in flight, and the number of buffered records.
    fn observable_state(&mut self) -> (Groups, bool, usize) {
        let buffered = self.coordinator.inspect().gathered_records().len();
        (self.current_groups.clone(), self.in_flight.is_some(), buffered)
    }

    /// Sends a heartbeat. If it is rejected immediately, checks that it changed nothing (GS-6), and
    /// returns the error.
    fn send(
        &mut self,
        request: RequestId,
        heartbeat: &StreamsHeartbeat<'_>,
    ) -> Option<StreamsGroupError> {
        let before = self.observable_state();
        let responses =
            self.call(CallKind::Heartbeat, |it, env| it.streams_heartbeat(request, heartbeat, env));
        let (_, GroupResponse::StreamsGroupHeartbeat(Err(error))) = responses.into_iter().next()?
        else {
            return None;
        };
        assert_eq!(self.observable_state(), before, "GS-6: {heartbeat:?} {error:?}");
        Some(error)
    }

    pub(super) fn heartbeat(&mut self, index: usize) {
        let client = self.clients[index].clone();
        if client.is_stopped || client.in_flight.is_some() {
            return;
        }
        let tasks =
            if self.fault == Fault::KeepsRunning { &client.assigned } else { &client.running };
        let request = self.request_id();
        self.clients[index].in_flight = Some((request.0, tasks.clone()));
        self.clients[index].tasks_before_request =
            self.current_tasks(&client).map(|it| it.assigned.tasks.clone());
        client.with_heartbeat(tasks, |mut heartbeat| {
            if self.fault == Fault::IgnoresProcesses {
                heartbeat.process_id = Some(heartbeat.member_id);
            }
            self.send(request, &heartbeat);
        });
    }

    pub(super) fn send_and_flush(&mut self, index: usize, loses_response: bool) {
        let client = &mut self.clients[index];
        if self.fault != Fault::KeepsRunning {
            client.running = client.assigned.clone();
        }
        self.heartbeat(index);
        if loses_response {
            self.clients[index].on_failure();
        }
        self.commit_all_writes();
    }

    pub(super) fn heartbeat_round(&mut self, ms: i64, lost_response_mask: u8) {
        self.advance_clock(ms);
        self.create_internal_topics();
        (0..CLIENTS.len())
            .for_each(|client| self.send_and_flush(client, lost_response_mask >> client & 1 == 1));
    }

    /// Leaves the group. The client stops its tasks first, and does not wait for the response.
    pub(super) fn leave(&mut self, index: usize, is_temporary: bool) {
        let client = &mut self.clients[index];
        client.rejoin();
        (client.is_stopped, client.in_flight) = (true, None);
        client.epoch = if is_temporary && client.instance_id.is_some() { -2 } else { -1 };
        let (client, request) = (client.clone(), self.request_id());
        client.with_heartbeat(&Tasks::EMPTY, |heartbeat| _ = self.send(request, &heartbeat));
    }

    /// Sends an invalid heartbeat, which must be rejected and change neither the group (GS-6) nor
    /// its topology (GS-9). Each request would also change the member, so that there is something
    /// to roll back.
    pub(super) fn send_invalid(&mut self, index: usize, kind: u8) {
        let client = self.clients[index].clone();
        if !self.current_groups.contains_key(client.group_id) {
            return;
        }
        let mut other_topology = topology(client.group_id);
        other_topology.subtopologies[0].source_topics.push("more".into());
        let duplicate_offsets = [TaskOffset { subtopology: "1", partition: 0, offset: 0 }; 2];
        let request = self.request_id();
        let joining = Client { epoch: 0, reported: None, ..client.clone() };
        joining.with_heartbeat(&Tasks::EMPTY, |join| {
            let join = StreamsHeartbeat { rack_id: Some("other"), ..join };
            let with_epoch =
                |member_epoch| StreamsHeartbeat { member_epoch, topology: None, ..join };
            let heartbeat = match kind % 6 {
                0 => StreamsHeartbeat { topology: Some(&other_topology), ..join },
                1 => StreamsHeartbeat { member_id: "new", topology: Some(&other_topology), ..join },
                2 => StreamsHeartbeat {
                    member_id: "new",
                    task_offsets: Some(&duplicate_offsets),
                    ..join
                },
                3 => StreamsHeartbeat { client_tags: Some(&[("k", "1"), ("k", "2")]), ..join },
                4 => with_epoch(1_000_000),
                _ => StreamsHeartbeat { member_id: "new", ..with_epoch(client.epoch.max(1)) },
            };
            assert!(self.send(request, &heartbeat).is_some(), "GS-6: {heartbeat:?} is accepted");
        });
    }

    /// A member may commit offsets for an active task that it runs, even with an older member
    /// epoch.
    pub(super) fn commit_offset(&mut self, index: usize) {
        let client = self.clients[index].clone();
        let Some(task) = client.running.active.iter().find(|it| &*it.subtopology == "0") else {
            return;
        };
        let offsets = &[OffsetToCommit {
            topic: SOURCE_TOPIC,
            topic_id: TopicId::ZERO,
            partition: task.partition,
            offset: 1,
            leader_epoch: None,
            metadata: "",
        }];
        let (member_id, instance_id, epoch) =
            (&*client.member_id, client.instance_id, client.epoch);
        let caller = Caller { version: 9, member_id, instance_id, epoch };
        let commit =
            CommitOffsets { group_id: client.group_id, caller, retention_ms: None, offsets };
        let request = self.request_id();
        let responses =
            self.call(CallKind::Other, |it, env| it.commit_offsets(request, &commit, env));
        let error: Option<&OffsetsError> = match responses.first() {
            Some((_, GroupResponse::Offsets(OffsetsAnswer::Commit(Err(error))))) => Some(error),
            _ => None,
        };
        assert_eq!(
            error.is_none(),
            self.current_tasks(&client).is_some(),
            "GS-1: {error:?} {client:?}"
        );
    }

    /// Sends one `JoinGroup`. The client gets a member id, and never joins with it.
    pub(super) fn join_classic(&mut self, group_id: &str) {
        let join = JoinGroup {
            version: 9,
            group_id,
            member_id: "",
            instance_id: None,
            client_id: "c",
            client_host: "h",
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            protocol_type: "consumer",
            protocols: &[GroupProtocol { name: "range", metadata: &Bytes::new() }],
        };
        let request = self.request_id();
        self.call(CallKind::Other, |it, env| it.join(request, &join, env));
    }

    /// Delivers a response, if a client still waits for it.
    pub(super) fn deliver(&mut self, request: u64, response: &GroupResponse) {
        let awaits_response =
            |client: &Client| client.in_flight.as_ref().is_some_and(|it| it.0 == request);
        let Some(index) = self.clients.iter().position(awaits_response) else { return };
        let GroupResponse::StreamsGroupHeartbeat(result) = response.clone() else {
            panic!("{response:?}")
        };
        let is_member = self.current_tasks(&self.clients[index]).is_some();
        let client = &mut self.clients[index];
        let (_, sent) = client.in_flight.take().unwrap();
        match result {
            Ok(mut response) => {
                if self.fault == Fault::SendsTasksOnce && client.epoch > 0 {
                    response.tasks.take_if(|it| client.tasks_before_request.as_ref() == Some(it));
                }
                let topics = response.topics_to_create.iter();
                self.topics_to_create.extend(topics.map(|it| (it.name.clone(), it.partitions)));
                client.on_response(response, sent);
            }
            Err(StreamsGroupError::Unavailable { .. } | StreamsGroupError::TooLarge) => {
                client.on_failure();
            }
            Err(StreamsGroupError::Failed) if self.is_near_max_epoch => client.on_failure(),
            Err(StreamsGroupError::UnknownMember) if !is_member => client.rejoin(),
            Err(StreamsGroupError::FencedEpoch { .. }) if client.has_lost_response => {
                client.rejoin();
            }
            // The thread dies, and the application replaces it.
            Err(
                StreamsGroupError::GroupNotFound
                | StreamsGroupError::FencedInstance
                | StreamsGroupError::UnreleasedInstance,
            ) if !is_member => self.restart(index, None),
            Err(error) => panic!("GS-4: {error:?} {client:?}"),
        }
    }

    /// Runs all clients without faults, and checks that the groups become stable (GS-4), that no
    /// records of removed members remain (GS-13), and that heartbeats then only renew sessions
    /// (GS-12).
    pub(in crate::streams_model) fn converge(&mut self) {
        self.finish_load();
        self.commit_all_writes();
        self.repair_topics();
        // A crashed thread may be replaced only when its session has timed out, and its successor
        // may crash once more.
        let rounds = 3 * i64::from(SESSION_TIMEOUT_MS) / HEARTBEAT_INTERVAL_MS + 10;
        let has_converged = (0..rounds).any(|_| {
            let end = self.log.len();
            self.heartbeat_round(HEARTBEAT_INTERVAL_MS, 0);
            self.log.len() == end
                && GROUPS.into_iter().zip(self.standbys).all(|it| self.is_stable(it))
        });
        assert!(has_converged, "GS-4: {:?}\n{:?}", self.current_groups, self.clients);
        self.check_member_records();

        self.advance_clock(1);
        self.commit_all_writes();
        let mut expected = self.observable_state();
        let deadline = Some(Monotonic::from_millis(self.now + i64::from(SESSION_TIMEOUT_MS)));
        for member in expected.0.values_mut().flat_map(|group| &mut group.members) {
            member.session = deadline;
        }
        (0..CLIENTS.len()).for_each(|client| self.heartbeat(client));
        assert_eq!(self.observable_state(), expected, "GS-12");

        for client in self.clients.iter().filter(|client| !client.is_stopped) {
            let members = self.current_groups[client.group_id].description.members.iter();
            let inputs = |tasks: &[_]| self.inputs(client.group_id, tasks);
            let mut endpoints: Vec<_> = members
                .filter_map(|it| {
                    Some((
                        it.user_endpoint.as_ref()?,
                        inputs(&it.target.active),
                        inputs(&it.target.standby),
                    ))
                })
                .collect();
            // The list is sorted by endpoint, and not by member id.
            endpoints.sort();
            // A group that never had an endpoint cannot tell a new client that sends epoch 0 from a
            // client with the list of a deleted group of the same id.
            let is_undetectable = endpoints.is_empty() && client.endpoint_epoch == 0;
            let known = client.endpoints.iter();
            let known = known.map(|it| (&it.endpoint, it.active.clone(), it.standby.clone()));
            assert!(is_undetectable || known.eq(endpoints), "GS-15: {client:?}");
        }
    }

    /// Whether the members of a group are exactly the running clients, and each runs its part of a
    /// target assignment that matches the topics and the configs.
    fn is_stable(&self, (id, standbys): (&str, usize)) -> bool {
        let clients = self.clients.iter().filter(|it| it.group_id == id && !it.is_stopped);
        let mut running: Vec<_> = clients.map(|it| (&*it.member_id, &it.running)).collect();
        running.sort_by_key(|(id, _)| *id);
        let group = self.current_groups.get(id).map(|it| &it.description);
        let Some(group) = group.filter(|it| !it.members.is_empty()) else {
            return running.is_empty();
        };
        group.state == StreamsGroupState::Stable
            && group.members.iter().map(|it| (&*it.member_id, &it.target)).eq(running)
            && self
                .task_count_if_ready(id)
                .is_some_and(|count| is_valid_target_assignment(group, count, standbys))
    }
}

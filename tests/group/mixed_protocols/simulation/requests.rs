//! Valid and invalid requests of clients and administrators.

use super::{
    CLIENTS, Fault, JOIN_VERSIONS, Op, PROTOCOLS, Simulation, classic_session_timeout_ms, group_of,
    instance_of,
};
use crate::mixed_protocols::client::{Phase, RebalanceProtocol, SUBSCRIPTIONS, assign_as_leader};
use crate::{client_fields, rebalance_timeout_ms};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupProtocol, GroupResponse, Heartbeat, JoinGroup, LeaveGroup,
    LeavingMember, MemberAssignment, SyncGroup, TopicExpression,
};
use kafka_coordination::metadata::MetadataImage as _;
use kafka_coordination::{ErrorCode, RequestId, TopicId, TopicIdPartition};
use std::collections::BTreeMap;
use std::rc::Rc;

impl Simulation {
    pub(super) fn new_request(&mut self, client: usize) -> RequestId {
        self.request_count += 1;
        self.sent_requests.insert(self.request_count, client);
        self.clients[client].in_flight_request = Some(self.request_count);
        RequestId(self.request_count)
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        client_index: usize,
        epoch: i32,
        has_new_assignment: bool,
    ) {
        let request = self.new_request(client_index);
        let client = self.clients[client_index].clone();
        self.clients[client_index].sent_subscription = client.subscription;
        let joins = epoch == 0;
        let sends_full_heartbeat = joins || client.sends_full_heartbeat;
        let mut consumed: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        // The coordinator releases omitted partitions immediately, so the client also reports the
        // partitions that it is about to consume.
        for partition in client.held_partitions().filter(|_| !joins) {
            consumed.entry(partition.topic_id).or_default().push(partition.partition);
        }
        let consumed: Vec<(TopicId, &[i32])> =
            consumed.iter().map(|(id, it)| (*id, &**it)).collect();
        let (topics, regex) = SUBSCRIPTIONS[client.subscription];
        let [client_id, client_host, rack_id] = &client_fields(client_index);
        let heartbeat = ConsumerHeartbeat {
            group_id: group_of(client_index),
            member_id: &client.member_id,
            member_epoch: epoch,
            instance_id: instance_of(client_index),
            rack_id: sends_full_heartbeat.then_some(rack_id),
            rebalance_timeout_ms: if sends_full_heartbeat {
                rebalance_timeout_ms(client_index)
            } else {
                -1
            },
            topics: sends_full_heartbeat.then_some(topics),
            expression: sends_full_heartbeat
                .then_some(TopicExpression { text: regex, compiles: true }),
            assignor: ["uniform", "range"]
                .get(client_index)
                .copied()
                .filter(|_| sends_full_heartbeat),
            owned: (sends_full_heartbeat || has_new_assignment).then_some(&consumed),
            client_id,
            client_host,
            version: 1,
        };
        let response =
            self.request(request, |it, env| it.consumer_heartbeat(request, &heartbeat, env));
        if let (GroupResponse::ConsumerGroupHeartbeat(Ok(response)), 0..) = (response, epoch) {
            assert_eq!(response.heartbeat_interval_ms, self.heartbeat_interval_ms(), "GP-8");
            let is_deferred = self.sent_requests.contains_key(&request.0);
            assert_eq!(is_deferred, self.has_pending_writes(), "GP-3: {response:?}");
        }
    }

    pub(super) fn join(&mut self, client_index: usize) {
        let request = self.new_request(client_index);
        let client = &mut self.clients[client_index];
        if client.rebalance_protocol == RebalanceProtocol::Eager {
            client.consumed.clear();
        }
        client.joined_topics = client.topics(&self.image);
        let client = client.clone();
        let [client_id, client_host, rack_id] = &client_fields(client_index);
        let metadata = client.classic_subscription(rack_id, &self.image);
        let mut protocols = [("sticky", &metadata), ("range", &metadata)];
        if client.rebalance_protocol == RebalanceProtocol::Eager {
            protocols.reverse();
        }
        let protocols = protocols.map(|(name, metadata)| GroupProtocol { name, metadata });
        let join = JoinGroup {
            version: JOIN_VERSIONS[client_index],
            group_id: group_of(client_index),
            member_id: &client.member_id,
            instance_id: instance_of(client_index),
            client_id,
            client_host,
            session_timeout_ms: classic_session_timeout_ms(client_index),
            rebalance_timeout_ms: rebalance_timeout_ms(client_index),
            protocol_type: "consumer",
            protocols: &protocols,
        };
        self.call(|it, env| it.join(request, &join, env));
    }

    pub(super) fn sync(&mut self, client_index: usize, members: Option<&[(String, bytes::Bytes)]>) {
        let request = self.new_request(client_index);
        let client = self.clients[client_index].clone();
        let all = self.coordinator.inspect().consumer_members(group_of(client_index));
        let others = all.iter().filter(|it| *it.member_id != *client.member_id);
        self.clients[client_index].owned_by_others =
            others.flat_map(|it| it.assignment.owned()).map(|it| it.partition).collect();
        self.clients[client_index].sync_image_offset = None;
        let assignments = members.map(|members| {
            let (assignments, is_complete) = assign_as_leader(members, &self.image);
            if is_complete {
                self.clients[client_index].sync_image_offset = Some(self.image.offset());
            } else {
                // A partition was withheld, so the assignment matches no metadata image offset.
                self.assignment_offset.insert(group_of(client_index), None);
            }
            assignments
        });
        let assignments = assignments.unwrap_or_default();
        let assignments: Vec<_> = { assignments.iter() }
            .map(|(member_id, assignment)| MemberAssignment { member_id, assignment })
            .collect();
        let sync = SyncGroup {
            group_id: group_of(client_index),
            member_id: &client.member_id,
            instance_id: instance_of(client_index),
            generation: client.epoch,
            protocol_type: Some("consumer"),
            protocol: client.protocol.as_deref(),
            assignments: &assignments,
        };
        self.call(|it, env| it.sync(request, &sync, env));
    }

    pub(super) fn remove_member(&mut self, client_index: usize) {
        let request = self.admin_request();
        let member_id = &self.clients[client_index].member_id.clone();
        let members = [LeavingMember { member_id, instance_id: instance_of(client_index) }];
        let leave = LeaveGroup { group_id: group_of(client_index), members: &members };
        self.call(|it, env| it.leave(request, &leave, env));
    }

    /// Sends the client's next request. Starts the client first if it is not running.
    pub(super) fn send_next_request(&mut self, client_index: usize) {
        let client = &mut self.clients[client_index];
        let is_active =
            !client.has_left_permanently && self.active_groups.contains(&group_of(client_index));
        if client.in_flight_request.is_some() || !is_active {
            return;
        }
        if !client.is_running {
            client.is_running = true;
            client.reset_membership();
            self.client_start_count += 1;
            client.member_id.clear();
            if client.rebalance_protocol == RebalanceProtocol::Consumer {
                client.member_id = format!("m{client_index}-{}", self.client_start_count);
            }
        }
        if client.rebalance_protocol == RebalanceProtocol::Consumer {
            let has_new_assignment = client.adopt_assignment();
            let epoch = client.epoch;
            if has_new_assignment && self.fault == Fault::KeepsConsuming {
                return self.keep_consuming(client_index, epoch);
            }
            return self.consumer_heartbeat(client_index, epoch, has_new_assignment);
        }
        let metadata_changed =
            client.leader_image_offset.is_some_and(|offset| offset != self.image.offset())
                || client.joined_topics != client.topics(&self.image);
        if client.phase == Phase::Synced && metadata_changed {
            client.phase = Phase::NeedsJoin;
        }
        match client.phase.clone() {
            Phase::NeedsJoin => self.join(client_index),
            Phase::Joined(members) => self.sync(client_index, members.as_deref()),
            Phase::Synced => {
                let request = self.new_request(client_index);
                let client = self.clients[client_index].clone();
                let heartbeat = Heartbeat {
                    group_id: group_of(client_index),
                    member_id: &client.member_id,
                    instance_id: instance_of(client_index),
                    generation: client.epoch,
                };
                self.call(|it, env| it.heartbeat(request, &heartbeat, env));
            }
        }
    }

    /// Injects `Fault::KeepsConsuming`: acknowledges the assignment, but consumes all partitions.
    pub(super) fn keep_consuming(&mut self, client_index: usize, epoch: i32) {
        let all: Vec<TopicIdPartition> = { self.image.topics() }
            .flat_map(|topic| {
                let id = topic.id();
                (0..topic.partition_count()).map(move |it| TopicIdPartition::new(id, it))
            })
            .collect();
        self.consumer_heartbeat(client_index, epoch, true);
        self.clients[client_index].consumed.extend(all);
    }

    /// Restarts each client of the group `id`. The bits of `faults` select the injected faults.
    pub(super) fn rolling_restart(&mut self, id: &str, rebalance_protocol: u8, faults: u64) {
        let mut clients: Vec<usize> = (0..CLIENTS).filter(|&it| group_of(it) == id).collect();
        if faults % 2 == 0 {
            clients.reverse();
        }
        for (round, &client_index) in clients.iter().enumerate() {
            self.restart_with_protocol(
                client_index,
                PROTOCOLS[usize::from(rebalance_protocol) % PROTOCOLS.len()],
            );
            for (index, &client) in clients.iter().enumerate() {
                self.send_next_request(client);
                match faults.rotate_right((round * 5 + index) as u32 * 3) % 16 {
                    0 | 1 => self.complete_write(Some(ErrorCode::NotEnoughReplicas)),
                    2 | 3 => self.apply_op(Op::LoseResponse(client as u8)),
                    4 => self.fail_over(faults),
                    5 => self.advance(3_000),
                    6 | 7 => {}
                    _ => self.commit_all_writes(),
                }
            }
            self.stabilize(usize::from(faults % 3 > 0));
        }
    }

    /// Returns the id of a new request whose response no client waits for.
    pub(super) fn admin_request(&mut self) -> RequestId {
        self.request_count += 1;
        self.sent_requests.insert(self.request_count, 0);
        RequestId(self.request_count)
    }

    pub(super) fn leave(&mut self, client_index: usize) {
        let client = self.clients[client_index].clone();
        if !client.is_running {
            return;
        }
        let is_static = instance_of(client_index).is_some();
        self.clients[client_index].reset_membership();
        match client.rebalance_protocol {
            RebalanceProtocol::Consumer => {
                self.consumer_heartbeat(client_index, if is_static { -2 } else { -1 }, false)
            }
            // Static members of the classic protocol send no `LeaveGroup`.
            RebalanceProtocol::Eager | RebalanceProtocol::Cooperative if is_static => {}
            RebalanceProtocol::Eager | RebalanceProtocol::Cooperative => {
                let request = self.new_request(client_index);
                let members = [LeavingMember { member_id: &client.member_id, instance_id: None }];
                let leave = LeaveGroup { group_id: group_of(client_index), members: &members };
                self.call(|it, env| it.leave(request, &leave, env));
            }
        }
        self.clients[client_index].stop();
    }

    /// Sends a request with an invalid epoch, member id or assignor. GN-5, GM-10: it must be
    /// rejected and change nothing.
    pub(super) fn invalid_request(&mut self, client_index: usize, kind: u8) {
        let before = Rc::clone(&self.groups);
        let client = self.clients[client_index].clone();
        let request = self.admin_request();
        let group_id = group_of(client_index);
        let mut heartbeat = ConsumerHeartbeat {
            group_id,
            member_id: &client.member_id,
            member_epoch: client.epoch.wrapping_add(100),
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            topics: Some(&["b"]),
            expression: None,
            assignor: None,
            owned: None,
            client_id: "x",
            client_host: "/10.0.0.9",
            version: 1,
        };
        let (member_id, generation) = ("nobody", client.epoch);
        match kind % 5 {
            0 => {}
            1 => (heartbeat.member_id, heartbeat.member_epoch) = ("nobody", 7),
            2 => {
                heartbeat.assignor = Some("none");
                heartbeat.member_epoch = 0;
                heartbeat.owned = Some(&[]);
            }
            3 => {
                let sync = SyncGroup {
                    group_id,
                    member_id,
                    instance_id: None,
                    generation,
                    protocol_type: None,
                    protocol: None,
                    assignments: &[],
                };
                self.call(|it, env| it.sync(request, &sync, env));
            }
            _ => {
                let heartbeat = Heartbeat { group_id, member_id, instance_id: None, generation };
                self.call(|it, env| it.heartbeat(request, &heartbeat, env));
            }
        }
        if kind % 5 < 3 {
            self.call(|it, env| it.consumer_heartbeat(request, &heartbeat, env));
        }
        assert!(!self.sent_requests.contains_key(&request.0), "GN-5: it is rejected immediately");
        assert_eq!(before, self.groups, "GN-5, GM-10: {kind}");
    }
}

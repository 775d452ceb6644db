//! Valid and invalid requests of clients.

use super::{CLIENTS, Client, Fault, PROTOCOLS, RequestType, Simulation, group_of, instance_of};
use crate::classic::checker::{GenerationAssignments, session_timeout_ms};
use crate::classic::snapshot::CallSummary;
use bytes::Bytes;
use kafka_coordination::RequestId;
use kafka_coordination::group::{
    GroupProtocol, GroupResponse, Heartbeat, JoinGroup, LeaveGroup, LeavingMember,
    MemberAssignment, SyncGroup,
};

impl Simulation {
    pub(super) fn new_request(&mut self, client: usize, request_type: RequestType) -> RequestId {
        self.request_count += 1;
        self.pending_requests.insert(self.request_count, (client, request_type));
        self.clients[client].in_flight_request = Some(self.request_count);
        RequestId(self.request_count)
    }

    pub(super) fn call_summary(&self, client: usize, member_id: &str) -> CallSummary {
        CallSummary {
            member: Some(member_id.into()),
            instance_id: instance_of(client),
            request: Some(self.request_count),
            ..CallSummary::default()
        }
    }

    pub(super) fn join(&mut self, client: usize, member_id: &str, instance: Option<&str>) {
        let names = PROTOCOLS[self.clients[client].protocols];
        let metadata = [Bytes::from(vec![client as u8]), Bytes::from_static(b"n")];
        let protocols = names.iter().zip(metadata.iter().cycle());
        let protocols: Vec<_> =
            protocols.map(|(&name, metadata)| GroupProtocol { name, metadata }).collect();
        // Two clients of a group share a client id.
        let client_id = ["one", "one", "two", "three"][client / 2];
        let request = self.new_request(client, RequestType::Join);
        let mut call = self.call_summary(client, member_id);
        // A full group may reject a member.
        call.removes_members = self.max_size < CLIENTS;
        let join_count = &mut self.clients[client].join_count;
        *join_count = join_count.wrapping_add(1);
        self.rng_seed = (client as u64) << 8 | u64::from(*join_count);
        let extra_ms = i32::from(*join_count % 3);
        let rebalance_timeout_ms = [20_000, 15_000, 20_000, 0][client / 2] + extra_ms;
        let join = JoinGroup {
            version: [3, 9, 8, 5, 9, 9, 8, 9][client],
            group_id: group_of(client),
            member_id,
            instance_id: instance,
            client_id,
            client_host: "/10.0.0.1",
            session_timeout_ms: session_timeout_ms(rebalance_timeout_ms),
            rebalance_timeout_ms,
            protocol_type: "consumer",
            protocols: &protocols,
        };
        self.call(call, |it, env| it.join(request, &join, env));
        if self.fault == Fault::EarlyJoin {
            let call = CallSummary { is_timeout: true, ..CallSummary::default() };
            self.call(call, |it, env| it.inspect().end_phase(group_of(client), env));
        }
    }

    pub(super) fn sync(
        &mut self,
        client: usize,
        member_id: &str,
        generation: i32,
        members: &[String],
    ) {
        let request = self.new_request(client, RequestType::Sync);
        let sync_count = &mut self.clients[client].sync_count;
        *sync_count = sync_count.wrapping_add(1);
        let sync_count = *sync_count;
        // Some members get no assignment.
        let assigned: Vec<_> = { members.iter().enumerate() }
            .filter(|(at, _)| (usize::from(sync_count) + at) % 5 > 0)
            .map(|(at, id)| (id, Bytes::from(vec![client as u8, sync_count, at as u8])))
            .collect();
        let assignments: Vec<_> = { assigned.iter() }
            .map(|(member_id, assignment)| MemberAssignment { member_id, assignment })
            .collect();
        let instance = instance_of(client);
        let sync = SyncGroup {
            group_id: group_of(client),
            member_id,
            instance_id: instance.as_deref(),
            generation,
            protocol_type: Some("consumer"),
            protocol: None,
            assignments: &assignments,
        };
        let groups = self.snapshots();
        let group = groups.get(group_of(client));
        let is_leader = group.is_some_and(|it| it.leader.as_deref() == Some(member_id));
        if is_leader {
            let identity = |id: &String| {
                let member = group.and_then(|it| it.members.iter().find(|it| it.id == *id));
                member.and_then(|it| it.instance_id.clone()).unwrap_or_else(|| id.clone())
            };
            let sent: GenerationAssignments =
                assigned.iter().map(|(id, assigned)| (identity(id), assigned.clone())).collect();
            self.checker.record_leader_assignment(group_of(client), generation, sent);
        }
        if self.fault == Fault::EarlySync && !is_leader {
            let empty = kafka_coordination::group::SyncAnswer {
                protocol_type: None,
                protocol: None,
                assignment: Bytes::new(),
            };
            return self.handle_response(
                request.0,
                GroupResponse::SyncGroup(Ok(empty)),
                &mut CallSummary::default(),
            );
        }
        let call = self.call_summary(client, member_id);
        self.call(call, |it, env| it.sync(request, &sync, env));
    }

    pub(super) fn heartbeat(&mut self, client: usize, member_id: &str, generation: i32) {
        let request = self.new_request(client, RequestType::Heartbeat);
        let instance = instance_of(client);
        let heartbeat = Heartbeat {
            group_id: group_of(client),
            member_id,
            instance_id: instance.as_deref(),
            generation,
        };
        let call = self.call_summary(client, member_id);
        self.call(call, |it, env| it.heartbeat(request, &heartbeat, env));
    }

    /// Sends the client's next request.
    pub(super) fn send_next_request(&mut self, client: usize) {
        let Client { member_id, generation, members_to_assign, has_synced, .. } =
            self.clients[client].clone();
        let instance = instance_of(client);
        match members_to_assign {
            Some(members) if !member_id.is_empty() => {
                self.sync(client, &member_id, generation, &members);
            }
            _ if has_synced => self.heartbeat(client, &member_id, generation),
            _ => {
                let known = self.member_id_owners.iter().find(|(id, _)| id.starts_with("one-"));
                let reuses_member_id =
                    self.fault == Fault::IdentifiesByClientId && client < 4 && member_id.is_empty();
                let id = known.filter(|_| reuses_member_id).map(|(id, _)| id.clone());
                self.join(client, &id.unwrap_or(member_id), instance.as_deref());
            }
        }
    }

    pub(super) fn invalid_request(&mut self, client: usize, kind: u8) {
        let sender = self.clients[client].clone();
        let or_unknown = |id: String| if id.is_empty() { "stranger".to_owned() } else { id };
        let sender_id = or_unknown(sender.member_id);
        // Use another client's member id only with an instance id. Without one, the coordinator
        // could not tell the request from a valid one.
        let other =
            instance_of(client).map(|_| self.clients[(client + 2) % CLIENTS].member_id.clone());
        let other = or_unknown(other.unwrap_or_default());
        match kind % 6 {
            0 => self.heartbeat(client, &sender_id, sender.generation - 1),
            1 => self.heartbeat(client, "stranger", sender.generation),
            2 => self.join(client, "stranger", None),
            3 => self.join(client, &sender_id, Some("unknown")),
            // `generation + 1` could be valid: that generation may have begun without this client.
            4 => self.sync(client, &sender_id, sender.generation + 1_000, &[]),
            _ => self.join(client, &other, instance_of(client).as_deref()),
        }
    }

    pub(super) fn leave(&mut self, client: usize) {
        let member_id = std::mem::take(&mut self.clients[client].member_id);
        (self.clients[client].members_to_assign, self.clients[client].has_synced) = (None, false);
        let request = self.new_request(client, RequestType::Other);
        let instance = instance_of(client);
        let members = [LeavingMember { member_id: &member_id, instance_id: instance.as_deref() }];
        let leave = LeaveGroup { group_id: group_of(client), members: &members };
        let call = CallSummary { removes_members: true, ..self.call_summary(client, &member_id) };
        self.call(call, |it, env| it.leave(request, &leave, env));
    }
}

//! Delivers responses to the clients, and checks what the clients then consume.

use super::{Fault, JOIN_VERSIONS, Simulation, group_of, instance_of};
use crate::mixed_protocols::snapshot::Snapshot;
use kafka_coordination::RequestId;
use kafka_coordination::group::{ClassicGroupError, ConsumerGroupError, GroupResponse};
use std::collections::BTreeMap;

impl Simulation {
    /// Gives each response to its client, if the client still waits for it.
    pub(super) fn deliver(
        &mut self,
        responses: Vec<(RequestId, GroupResponse)>,
        deferred: &[RequestId],
        groups: &BTreeMap<String, Snapshot>,
    ) {
        for (request, response) in responses {
            if let Some(outputs) = &mut self.recorded_outputs {
                outputs.push(format!("{request:?} {response:?}"));
            }
            self.check_acknowledgement(request, &response);
            let client =
                self.sent_requests.remove(&request.0).expect("GM-11: exactly one response");
            if self.clients[client].in_flight_request == Some(request.0) {
                self.clients[client].in_flight_request = None;
                self.check_response(client, request.0, &response, deferred.contains(&request));
                self.handle_response(client, response, groups);
            }
        }
    }

    /// A client is a zombie if its group has removed it, or has begun a generation without it.
    pub(super) fn mark_zombies(
        &mut self,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
    ) {
        for (client_index, client) in
            self.clients.iter_mut().enumerate().filter(|(_, it)| it.epoch > 0)
        {
            let id = group_of(client_index);
            let is_member = after.get(id).is_some_and(|group| group.has_member(&client.member_id));
            let missed_generation = match (before.get(id), after.get(id)) {
                (Some(Snapshot::Classic(before)), Some(Snapshot::Classic(after))) => {
                    let member = before.members.get(&client.member_id);
                    after.generation != before.generation
                        && member.is_some_and(|member| !member.awaits_join)
                        && client.in_flight_request.is_none()
                }
                _ => false,
            };
            client.is_zombie |= !is_member || missed_generation;
            if let Some(Snapshot::Consumer(_, members)) = after.get(id)
                && let Some(member) = members.iter().find(|it| *it.member_id == *client.member_id)
                && member.assignment.epoch != client.coordinator_member_epoch
            {
                client.previous_epoch = client.coordinator_member_epoch;
                client.coordinator_member_epoch = member.assignment.epoch;
            }
        }
    }

    fn handle_response(
        &mut self,
        client_index: usize,
        response: GroupResponse,
        groups: &BTreeMap<String, Snapshot>,
    ) {
        let client = &mut self.clients[client_index];
        let has_assignment = matches!(
            response,
            GroupResponse::ConsumerGroupHeartbeat(Ok(_)) | GroupResponse::SyncGroup(Ok(_))
        );
        match response {
            GroupResponse::ConsumerGroupHeartbeat(mut response) => {
                let has_lost_response = client.sends_full_heartbeat && client.epoch > 0;
                if self.fault == Fault::FencesAfterLostResponse
                    && has_lost_response
                    && response.is_ok()
                {
                    response =
                        Err(ConsumerGroupError::Epoch { received: client.epoch, current: 0 });
                }
                let is_fenced = matches!(response, Err(ConsumerGroupError::Epoch { .. }));
                let is_resumable_epoch = [client.coordinator_member_epoch, client.previous_epoch]
                    .contains(&client.epoch);
                // GN-12: lost responses do not fence a member. That holds for the current and the
                // previous epoch, and only if the client owns no partition that a lost response has
                // revoked. Kafka fences all other clients too.
                let group = groups.get(group_of(client_index));
                let must_revoke =
                    |it| group.is_some_and(|group| group.must_revoke(&client.member_id, it));
                assert!(
                    !is_fenced
                        || client.is_zombie
                        || !is_resumable_epoch
                        || client.held_partitions().any(must_revoke),
                    "GN-12: {response:?} {client:?}"
                );
                let is_member = group.is_some_and(|group| group.has_member(&client.member_id));
                let is_unreleased = matches!(response, Err(ConsumerGroupError::InstanceInUse));
                assert!(!is_unreleased || !is_member, "GN-19: {client:?}");
                client.on_heartbeat_response(response);
            }
            GroupResponse::JoinGroup(response) => {
                let assignment_offset =
                    self.assignment_offset.get(group_of(client_index)).copied().flatten();
                let leader = response.leader.as_ref().zip(groups.get(group_of(client_index)));
                let names_previous_leader_id =
                    leader.is_some_and(|(leader, group)| !group.has_member(leader));
                client.on_join_response(response, assignment_offset, &self.image);
                // Before version 9 a static leader that rejoins does not learn that it is the
                // leader, so no real client monitors the topics (KAFKA-13435). This client does.
                if names_previous_leader_id
                    && JOIN_VERSIONS[client_index] < 9
                    && instance_of(client_index).is_some()
                {
                    client.leader_image_offset = Some(assignment_offset.unwrap_or(-1));
                }
            }
            GroupResponse::SyncGroup(Ok(response)) => {
                if client.sync_image_offset.is_some() {
                    self.assignment_offset.insert(group_of(client_index), client.sync_image_offset);
                }
                let consumed = client.consumed.clone();
                client.on_sync_response(&response.assignment, &self.image);
                if self.fault == Fault::IgnoresRevocation {
                    client.pending_assignment = Some(consumed);
                }
            }
            GroupResponse::SyncGroup(Err(error)) | GroupResponse::Heartbeat(Err(error)) => {
                assert_ne!(error, ClassicGroupError::Protocols, "GM-17: {client:?}");
                client.on_classic_error(error);
            }
            GroupResponse::Heartbeat(Ok(()))
            | GroupResponse::LeaveGroup(_)
            | GroupResponse::DeleteGroups(_)
            | GroupResponse::Offsets(_) => {}
            other => panic!("{other:?}"),
        }
        // An administrator can remove a member while its response waits for a write.
        let (client, group) = (&mut self.clients[client_index], groups.get(group_of(client_index)));
        client.is_zombie |=
            has_assignment && !group.is_some_and(|it| it.has_member(&client.member_id));
        let (id, held) = (group_of(client_index), self.clients[client_index].held_partitions());
        for partition in held.copied().collect::<Vec<_>>() {
            for (other, client) in self.clients.iter().enumerate() {
                let is_other_member =
                    other != client_index && group_of(other) == id && !client.is_zombie;
                let consumed =
                    is_other_member && client.held_partitions().any(|held| *held == partition);
                assert!(
                    !consumed || self.clients[client_index].is_zombie,
                    "GN-8, GM-1: {client_index} and {other} read {partition:?}: {:?}\n{client:?}\n{:?}",
                    self.clients[client_index],
                    groups.get(id),
                );
            }
        }
    }
}

//! The requests and timers of the test broker for streams topology descriptions.

use super::group::Group;
use super::{Broker, Deferred, Gate, HeartbeatInput, RequestId, Response, ZeroRandom};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    Belief, ClassicJoin, Cleanup, Description, PushRequest, TopologyEpoch,
};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Broker {
    /// Handles `StreamsGroupTopologyDescriptionUpdate`.
    pub(crate) fn push(
        &mut self,
        request: RequestId,
        group_id: &str,
        member_id: &str,
        topology_epoch: i32,
    ) {
        let push = PushRequest {
            group_id,
            member_id,
            topology_epoch,
            description: Description::WellFormed,
        };
        self.detect_overlap(group_id);
        let operation = self.manager.push(&push, &self.log.groups(), &mut ZeroRandom, self.now);
        self.requests.insert(operation, request);
        self.run();
    }

    /// Handles a heartbeat. Member epoch 0 is a join, which has a topology, and a negative epoch is
    /// a leave.
    pub(crate) fn heartbeat(
        &mut self,
        request: RequestId,
        group_id: &str,
        member_id: &str,
        member_epoch: i32,
        version: i16,
        topology: Option<TopologyEpoch>,
    ) {
        let existing = self.log.latest.0.get(group_id).filter(|it| it.is_streams());
        let is_member = existing.is_some_and(|it| it.members.contains(member_id));
        let stored_epochs = existing.map_or(Belief::NEW, |it| it.description_epochs);
        let (error, updated) = match (existing, member_epoch) {
            _ if !self.is_loaded() => (ErrorCode::NotCoordinator, None),
            (None, 0) => {
                // The group epoch starts at 1, and the first member bumps it to 2.
                let mut group = Group { epoch: 2, current: topology, ..Group::new("streams") };
                group.members.insert(member_id.to_owned());
                (ErrorCode::None, Some(group))
            }
            (None, _) => (ErrorCode::GroupIdNotFound, None),
            (Some(group), 0) if !is_member => {
                let mut group = group.clone();
                group.epoch += 1;
                group.current = group.current.or(topology);
                group.members.insert(member_id.to_owned());
                (ErrorCode::None, Some(group))
            }
            (Some(_), _) if !is_member => (ErrorCode::UnknownMemberId, None),
            (Some(group), ..0) => {
                let mut group = group.clone();
                group.epoch += 1;
                group.members.remove(member_id);
                (ErrorCode::None, Some(group))
            }
            (Some(_), _) => (ErrorCode::None, None),
        };
        // The epochs that decide whether the response requests the topology description.
        let gate = updated
            .as_ref()
            .or(existing)
            .map(|it| Gate { current: it.current, belief: stored_epochs });
        let heartbeat_input = HeartbeatInput { version, member_epoch, error, gate };
        if !error.is_none() {
            // The heartbeat is rejected before anything is written, so the response is immediate.
            self.respond(request, Response::Heartbeat { error, gate: None, is_requested: false });
            return;
        }
        let deferred =
            Deferred::Heartbeat { request, group_id: group_id.to_owned(), heartbeat_input };
        self.write(
            updated.map(|it| (group_id.to_owned(), Some(it))).into_iter().collect(),
            deferred,
        );
        self.run();
    }

    pub(crate) fn classic_join(&mut self, request: RequestId, group_id: &str, member_id: &str) {
        let error = ErrorCode::UnknownMemberId;
        let is_empty_streams = self
            .log
            .latest
            .0
            .get(group_id)
            .is_some_and(|it| it.is_streams() && it.members.is_empty());
        if !member_id.is_empty() && is_empty_streams {
            // The join would be rejected, so the plugin is not called.
            return self.respond(request, Response::Other { error });
        }
        let streams = self.log.latest.streams(group_id);
        if is_empty_streams && !self.manager.may_remove(group_id, streams.as_ref()) {
            // The state that the join depends on may not be committed yet.
            let deferred = Deferred::ClassicJoin { request, group_id: group_id.to_owned() };
            self.write(Vec::new(), deferred);
        } else {
            self.join(request, group_id);
        }
        self.run();
    }

    /// Asks the plugin to delete the group's description before a classic join converts the group.
    pub(super) fn start_conversion_to_classic(&mut self, request: RequestId, group_id: &str) {
        self.detect_overlap(group_id);
        match self.manager.classic_join(group_id, &self.log.groups(), self.now) {
            ClassicJoin::Pending(operation) => drop(self.requests.insert(operation, request)),
            // `Admitted` means that the group got a member or its description was deleted
            // meanwhile. The client rejoins.
            ClassicJoin::Refused | ClassicJoin::Admitted => {
                let error = ErrorCode::RebalanceInProgress;
                self.respond(request, Response::Other { error });
            }
        }
    }

    /// Handles the classic join, in the same write as the conversion. The response is sent before
    /// the records are committed.
    pub(super) fn join(&mut self, request: RequestId, group_id: &str) {
        let latest = self.log.latest.0.get(group_id).cloned();
        let streams = latest.as_ref().and_then(Group::streams);
        let error = match &latest {
            _ if !self.is_loaded() => ErrorCode::NotCoordinator,
            Some(group) if group.is_streams() && !group.members.is_empty() => {
                ErrorCode::InconsistentGroupProtocol
            }
            Some(_) if !self.manager.may_remove(group_id, streams.as_ref()) => {
                ErrorCode::RebalanceInProgress
            }
            Some(group) if group.kind == "classic" => ErrorCode::MemberIdRequired,
            _ => {
                let classic = Group::new("classic");
                self.write(
                    vec![(group_id.to_owned(), Some(classic))],
                    Deferred::ClassicGroupCreation,
                );
                ErrorCode::MemberIdRequired
            }
        };
        self.respond(request, Response::Other { error });
    }

    pub(crate) fn delete_groups(&mut self, request: RequestId, group_ids: Vec<String>) {
        self.log.delete_groups_requests.insert(request, group_ids.clone());
        self.write(Vec::new(), Deferred::DeleteGroups { request, group_ids });
        self.run();
    }

    /// Writes the tombstones, as the last step of `DeleteGroups`.
    pub(super) fn write_tombstones(
        &mut self,
        request: RequestId,
        failed: &[Arc<str>],
        remaining: &[Arc<str>],
    ) {
        let mut results: BTreeMap<_, _> =
            failed.iter().map(|id| (id.to_string(), ErrorCode::GroupDeletionFailed)).collect();
        let mut changes = Vec::new();
        for group_id in remaining {
            let group = self.log.latest.0.get(&**group_id);
            let streams = group.and_then(Group::streams);
            let result = match group {
                _ if !self.is_loaded() => ErrorCode::NotCoordinator,
                None => ErrorCode::GroupIdNotFound,
                Some(group) if !group.members.is_empty() => ErrorCode::NonEmptyGroup,
                Some(_) if !self.manager.may_remove(group_id, streams.as_ref()) => {
                    ErrorCode::GroupDeletionFailed
                }
                Some(_) => {
                    changes.push((group_id.to_string(), None));
                    ErrorCode::None
                }
            };
            results.insert(group_id.to_string(), result);
        }
        if self.is_loaded() && !remaining.is_empty() {
            self.write(changes, Deferred::Tombstones { request, results });
        } else {
            self.respond(request, Response::DeleteGroups { results });
        }
    }

    pub(crate) fn cleanup(&mut self, request: RequestId) {
        let is_busy = self.log.latest.0.keys().any(|id| self.manager.is_busy(id));
        match self.manager.start_cleanup(&self.log.groups(), self.now) {
            Cleanup::Skipped => self.respond(request, Response::CleanupSkipped),
            started => {
                self.has_overlapped |= is_busy;
                match started {
                    Cleanup::Started(operation) => drop(self.requests.insert(operation, request)),
                    _ => self.respond(request, Response::Other { error: ErrorCode::None }),
                }
            }
        }
        self.run();
    }

    /// Expires the groups of any type that have neither members nor offsets.
    pub(crate) fn expire_groups(&mut self, request: RequestId) {
        let expired = self.log.latest.0.iter().filter(|(group_id, group)| {
            group.members.is_empty()
                && !group.has_offsets
                && self.manager.may_remove(group_id, group.streams().as_ref())
        });
        let changes = expired.map(|(group_id, _)| (group_id.clone(), None)).collect();
        self.write(changes, Deferred::GroupExpiration { request });
        self.run();
    }
}

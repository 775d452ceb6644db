//! A follower's `Fetch` and `ListOffsets` requests, and the updates of its log.

use super::{Broker, InFlightRequest};
use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::{Context, Node, Response};
use crate::protocol::{self, check_fetch_response, check_fits_segment};
use kafka_coordination::TopicIdPartition;
use kafka_coordination::broker::{FollowerUpdate, ReplicaFetch, ReplicaListOffsets};
use kafka_coordination::partition::LogOperation;
use kafka_coordination::wire::partition::{
    fetched_partitions, list_offsets_request, list_offsets_result, replica_fetch_request,
    replica_fetch_response,
};
use kafka_protocol::messages::{FetchResponse, ResponseKind};

impl Broker {
    pub(super) fn send_fetch(&mut self, leader_id: i32, cx: &mut Context) {
        let version = cx.scenario.replica_fetch_version;
        let (fetch, request) =
            replica_fetch_request(&mut self.replication, leader_id, version, cx.now).unwrap();
        self.record_fetch_positions(leader_id, cx);
        let request = protocol::encode(request, version, cx);
        self.send(Node::Broker(leader_id), request, InFlightRequest::Fetch(fetch), cx);
    }

    pub(super) fn receive_fetch(
        &mut self,
        mut fetch: ReplicaFetch,
        response: Response,
        cx: &mut Context,
    ) {
        let Ok(ResponseKind::Fetch(mut response)) = protocol::decode(response, cx) else {
            return self.replication.fail_fetch(fetch, cx.now);
        };
        check_response(&response, cx);
        self.inject_fetch_response_bug(fetch.leader_id(), &mut response, cx);
        let version = cx.scenario.replica_fetch_version;
        if replica_fetch_response(&mut self.replication, &mut fetch, &response, version) {
            for (id, records) in fetched_partitions(&response) {
                let Some(log) = self.logs.get_mut(&id) else { continue };
                let update = self.replication.handle_fetched(&fetch, log, &records, cx.now);
                self.update_log(update, cx);
            }
        }
        self.replication.finish_fetch(fetch, cx.now);
    }

    pub(super) fn send_list_offsets(&mut self, request: ReplicaListOffsets, cx: &mut Context) {
        let version = cx.scenario.replica_list_offsets_version;
        let message = protocol::encode(list_offsets_request(&request), version, cx);
        let to = Node::Broker(request.leader_id);
        self.send(to, message, InFlightRequest::ListOffsets(request), cx);
    }

    pub(super) fn receive_list_offsets(
        &mut self,
        request: ReplicaListOffsets,
        response: Response,
        cx: &mut Context,
    ) {
        let result = protocol::decode(response, cx).and_then(|response| {
            let ResponseKind::ListOffsets(response) = response else { panic!("{response:?}") };
            list_offsets_result(&response)
        });
        let update = self.replication.handle_list_offsets_response(request, result, cx.now);
        self.update_log(update, cx);
    }

    pub(super) fn update_log(&mut self, update: Option<FollowerUpdate<'_>>, cx: &mut Context) {
        let Some(update) = update else { return };
        let log = self.logs.get_mut(&update.id()).unwrap();
        let storage = self.disk.logs.get_mut(&update.id()).unwrap();
        cx.coverage.reach(match update.operation() {
            _ if storage.is_disk_full => RareState::FollowerDiskFull,
            LogOperation::Append { .. } => RareState::FetchedBatchAppended,
            LogOperation::Truncate { end_offset } if end_offset == log.end_offset() => {
                RareState::TruncationToLogEndOffset
            }
            LogOperation::Truncate { .. } if storage.checkpoints.is_empty() => {
                RareState::Truncation
            }
            LogOperation::Truncate { .. } => RareState::TruncationFromCheckpoint,
            LogOperation::TruncateFully { batches: 0, .. } => {
                RareState::FullTruncationToLeaderStartOffset
            }
            LogOperation::TruncateFully { .. } => RareState::FullTruncationInsideBatch,
        });
        let id = update.id();
        storage.is_copy_unfinished |= cx.scenario.is_compacted(id.topic_id)
            && (log.start_offset() == log.end_offset()
                || matches!(update.operation(), LogOperation::TruncateFully { .. }));
        let (operation, end_offset) = (update.operation(), log.end_offset());
        let has_space = !storage.is_disk_full;
        let apply = |broker: &mut Self, cx: &mut Context| {
            let log = broker.logs.get_mut(&id).unwrap();
            let updated = log.update(update, broker.disk.logs.get_mut(&id).unwrap(), cx.time());
            broker.replication.log_updated(updated, log, cx.now).unwrap();
        };
        match operation {
            LogOperation::TruncateFully { .. } => self.replace_log(id, cx, apply),
            LogOperation::Append { .. } | LogOperation::Truncate { .. } => apply(self, cx),
        }
        let is_append = matches!(operation, LogOperation::Append { .. });
        if is_append && has_space && self.logs[&id].end_offset() == end_offset {
            let detail = format!("{id:?} on broker {} stays at {end_offset}", self.id);
            cx.checker.fail(Invariant::ReplicaKeepsLiveRecords, detail);
        }
        self.check_copy(id, cx);
    }
}

/// Fails the run on a response that a follower of Apache Kafka could not use.
fn check_response(response: &FetchResponse, cx: &mut Context) {
    check_fetch_response(response, cx.scenario.replica_fetch_limits, cx);
    for topic in &response.responses {
        for data in &topic.partitions {
            let id = TopicIdPartition::new(topic.topic_id.into(), data.partition_index);
            let hint = (data.current_leader.leader_id.0, data.current_leader.leader_epoch);
            cx.checker.check_leader_hint(id, hint);
            check_fits_segment(id, data, cx);
        }
    }
}

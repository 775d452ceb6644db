//! Fetch requests: served from a fetch session cache that reads only changed partitions (change
//! tracking), and sent as a follower.

use super::{Broker, InFlightRequest};
use crate::coverage::RareState;
use crate::network::{Context, FETCH_VERSION, Node, Reply, ReplyTo, Request};
use kafka_coordination::broker::{
    FetchOrigin, FetchResult, FollowerUpdate, IsolationLevel, ListOffsetsQuery, PartitionChange,
    ReplicaFetch,
};
use kafka_coordination::fetch::{ContextKind, FetchContext, FetchParams};
use kafka_coordination::metadata::{BrokerRegistration, MetadataImage as _};
use kafka_coordination::partition::{LogOperation, OffsetSpec, PartitionError};
use kafka_coordination::wire::fetch::{FetchSender, ResponseBuilder, replica_id, with_request};
use kafka_coordination::wire::partition::{
    fetch_origin, fetched_partitions, partition_data, replica_fetch_request, replica_fetch_response,
};
use kafka_coordination::{ErrorCode, Monotonic, TopicIdPartition};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};

/// A fetch that is being served or waits in the purgatory.
pub(super) struct DelayedFetch {
    pub(super) deadline: Monotonic,
    reply_to: ReplyTo,
    context: FetchContext,
    origin: FetchOrigin,
    /// The follower's id and broker epoch, until the first read.
    follower: Option<(i32, i64)>,
    is_woken: bool,
}

impl Broker {
    pub(super) fn serve_fetch(
        &mut self,
        reply_to: ReplyTo,
        request: &FetchRequest,
        cx: &mut Context,
    ) {
        let request = &*super::bugs::fetch_request(request, cx);
        let origin = fetch_origin(request, FETCH_VERSION);
        let sender = FetchSender { profile: origin.profile(), principal: 0 };
        let context = with_request(request, FETCH_VERSION, sender, |request| {
            self.fetch_sessions.begin(request, self.loader.image(), cx.now)
        });
        let follower = (replica_id(request, FETCH_VERSION), request.replica_state.replica_epoch);
        let registered_epoch =
            self.loader.image().broker(follower.0).map(BrokerRegistration::epoch);
        cx.coverage
            .reach_if(registered_epoch > Some(follower.1), RareState::FetchOfEarlierIncarnation);
        cx.coverage.reach_if(context.kind() == ContextKind::Error, RareState::FetchSessionError);
        let deadline = cx.now.saturating_add(request.max_wait_ms.into());
        let follower = Some(follower).filter(|(id, _)| *id >= 0);
        self.read(
            DelayedFetch { deadline, reply_to, context, origin, follower, is_woken: false },
            cx,
        );
    }

    pub(super) fn wake_delayed_fetches(&mut self, change: &PartitionChange) {
        let fetches = &mut self.delayed_fetches;
        change.mark(&mut self.fetch_sessions, |marked| {
            for fetch in fetches.iter_mut() {
                fetch.is_woken |=
                    marked.is_waiting && fetch.context.session_id() == marked.session_id;
            }
        });
        // Change tracking does not wake a fetch that has no session yet.
        for fetch in fetches {
            fetch.is_woken |= fetch.context.kind() != ContextKind::Incremental;
        }
    }

    /// Retries one delayed fetch that was woken or has expired. Returns whether there was one.
    pub(super) fn retry_delayed_fetch(&mut self, cx: &mut Context) -> bool {
        let index = self.delayed_fetches.iter().position(|it| it.is_woken || it.deadline <= cx.now);
        let Some(fetch) = index.map(|index| self.delayed_fetches.remove(index)) else {
            return false;
        };
        self.read(DelayedFetch { is_woken: false, ..fetch }, cx);
        true
    }

    fn read(&mut self, mut fetch: DelayedFetch, cx: &mut Context) {
        let to_read = self.fetch_sessions.visit(&fetch.context).map(|it| {
            (
                it.slot,
                TopicIdPartition::new(it.topic_id, it.partition),
                it.topic.is_some(),
                it.params,
            )
        });
        let to_read: Vec<_> = to_read.collect();
        let has_skipped = to_read.len() < fetch.context.partition_count();
        cx.coverage
            .reach_if(has_skipped && fetch.follower.is_some(), RareState::IdlePartitionSkipped);
        let (mut reads, mut results) = (Vec::new(), Vec::new());
        for (slot, id, is_resolved, params) in to_read {
            let result = match fetch.follower {
                _ if !is_resolved => FetchResult::failed(ErrorCode::UnknownTopicId),
                Some(follower) => self.read_with_bugs(id, &fetch.origin, follower, params, cx),
                None => self.read_partition(id, &fetch.origin, &params, cx),
            };
            reads.push(result.session_read(slot));
            results.push((id, result));
        }
        self.replication.finish_read(&mut fetch.origin, cx.now);
        fetch.follower = None;

        let is_complete = fetch.deadline <= cx.now
            || fetch.context.kind() == ContextKind::Error
            || results.iter().any(|(_, it)| it.size_bytes > 0 || it.completes_fetch());
        if !is_complete {
            return self.delayed_fetches.push(fetch);
        }
        let wants_session = fetch.context.kind() == ContextKind::Full;
        let response_header =
            self.fetch_sessions.finish(fetch.context, &mut reads, &mut cx.rng.0, cx.now);
        cx.coverage.reach_if(
            wants_session && response_header.session_id == 0,
            RareState::FetchWithoutSession,
        );
        let mut response = ResponseBuilder::of(FETCH_VERSION, &response_header);
        for ((id, result), _) in results.into_iter().zip(reads).filter(|it| it.1.is_included()) {
            let data = partition_data(id.partition, &result);
            response.push(id.topic_id, "", data.with_records(result.records.map(Into::into)));
        }
        self.respond(fetch.reply_to, Ok(Reply::Fetch(response.finish())), cx);
    }

    pub(super) fn read_partition(
        &mut self,
        id: TopicIdPartition,
        origin: &FetchOrigin,
        params: &FetchParams,
        cx: &mut Context,
    ) -> FetchResult<Vec<u8>> {
        let Some(log) = self.logs.get_mut(&id) else {
            return FetchResult::failed(ErrorCode::NotLeaderOrFollower);
        };
        let pending = self.replication.read(log, origin, params, cx.now);
        let storage = &self.disk.logs[&id];
        let find_batch = |offset| storage.find_batch(offset);
        log.read_batches(pending, usize::MAX, find_batch, |offsets, max_bytes| {
            cx.coverage.reach_if(log.leader_epoch().is_none(), RareState::ConsumerReadFromFollower);
            storage.read(offsets, max_bytes)
        })
    }

    pub(super) fn serve_list_offsets(
        &mut self,
        reply_to: ReplyTo,
        request: &ListOffsetsRequest,
        cx: &mut Context,
    ) {
        let (topic, partition) = (&request.topics[0], &request.topics[0].partitions[0]);
        let query = ListOffsetsQuery {
            version: 10,
            replica_id: request.replica_id.0,
            current_leader_epoch: Some(partition.current_leader_epoch),
            isolation: IsolationLevel::ReadUncommitted,
            spec: if partition.timestamp == -1 { OffsetSpec::Latest } else { OffsetSpec::Earliest },
        };
        let topic = self.loader.image().topic_by_name(&topic.name).unwrap();
        let log = self.logs.get_mut(&TopicIdPartition::new(topic.id(), partition.partition_index));
        let result = log.ok_or(PartitionError::NotOpen);
        let data = match result.and_then(|log| self.replication.list_offsets(log, query)) {
            Ok(found) => ListOffsetsPartitionResponse::default().with_offset(found.unwrap().offset),
            Err(error) => {
                ListOffsetsPartitionResponse::default().with_error_code(error.code().code())
            }
        };
        let topic = ListOffsetsTopicResponse::default().with_partitions(vec![data]);
        let response = ListOffsetsResponse::default().with_topics(vec![topic]);
        self.respond(reply_to, Ok(Reply::ListOffsets(response)), cx);
    }

    pub(super) fn send_fetch(&mut self, leader_id: i32, cx: &mut Context) {
        let (fetch, request) =
            replica_fetch_request(&mut self.replication, leader_id, FETCH_VERSION, cx.now).unwrap();
        self.record_fetch_positions(leader_id, cx);
        self.send(
            Node::Broker(leader_id),
            Request::Fetch(request.into()),
            InFlightRequest::Fetch(fetch),
            cx,
        );
    }

    pub(super) fn receive_fetch(
        &mut self,
        mut fetch: ReplicaFetch,
        response: Result<FetchResponse, ErrorCode>,
        cx: &mut Context,
    ) {
        let Ok(mut response) = response else { return self.replication.fail_fetch(fetch, cx.now) };
        self.inject_fetch_response_bug(fetch.leader_id(), &mut response, cx);
        if replica_fetch_response(&mut self.replication, &mut fetch, &response, FETCH_VERSION) {
            for (id, records) in fetched_partitions(&response) {
                let Some(log) = self.logs.get_mut(&id) else { continue };
                let update = self.replication.handle_fetched(&fetch, log, &records, cx.now);
                self.update_log(update, cx);
            }
        }
        self.replication.finish_fetch(fetch, cx.now);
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
        let updated = log.update(update, storage, cx.time());
        self.replication.log_updated(updated, log, cx.now).unwrap();
    }
}

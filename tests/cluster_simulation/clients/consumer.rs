//! A consumer without a group, which reads all uncompacted topics from their leaders. It finds its
//! positions with `ListOffsets`, and seeks at random.

use super::fetcher::{Fetcher, Position};
use super::{Connection, Leader};
use crate::checker::Invariant;
use crate::committed_log::CommittedLog;
use crate::controller::Controller;
use crate::coverage::RareState;
use crate::network::{Context, Event, Node, Request, Response, START_TIME};
use crate::protocol::{self, batches, check_error_code, is_partition, wire_name};
use crate::scenario::topic_name;
use crate::storage::BatchId;
use kafka_coordination::{ErrorCode, TopicId, TopicIdPartition};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{ListOffsetsRequest, ResponseKind};
use std::collections::BTreeMap;
use std::mem;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// The first versions of `ListOffsets` that have these features.
const ISOLATION_VERSION: i16 = 2;
const LEADER_EPOCH_VERSION: i16 = 4;
const MAX_TIMESTAMP_VERSION: i16 = 7;

/// One partition of a `ListOffsets` request.
#[derive(Debug)]
struct Lookup {
    id: TopicIdPartition,
    timestamp: i64,
    /// What the leader has at least, as of the request: its log start offset, and the end of what
    /// the consumer may read.
    min_start_offset: i64,
    min_end_offset: i64,
}

#[derive(Debug)]
pub(super) struct Consumer {
    connection: Connection,
    fetcher: Fetcher,
    list_offsets_version: i16,
    is_read_committed: bool,
    /// The next offset of each partition, unless it has to be looked up.
    positions: BTreeMap<TopicIdPartition, Option<i64>>,
    in_flight_request: Option<u64>,
    /// The partitions of the request in flight, if it is a `ListOffsets`.
    lookups: Vec<Lookup>,
}

impl Consumer {
    pub(super) fn new(connection: Connection, cx: &mut Context) -> Self {
        let list_offsets_version = cx.rng.between(1, 10) as i16;
        let is_read_committed = list_offsets_version >= ISOLATION_VERSION && cx.rng.percent(50);
        Self {
            connection,
            fetcher: Fetcher::new(is_read_committed, &mut cx.rng),
            list_offsets_version,
            is_read_committed,
            positions: BTreeMap::new(),
            in_flight_request: None,
            lookups: Vec::new(),
        }
    }

    pub(super) fn remaining_work(&self, cx: &Context) -> Option<String> {
        let is_behind = self.positions.keys().any(|id| self.is_behind(*id, cx));
        is_behind.then(|| format!("the consumer is at {:?}", self.positions))
    }

    fn is_behind(&self, id: TopicIdPartition, cx: &Context) -> bool {
        let end_offset = cx.checker.log(id).readable_end(self.is_read_committed);
        self.positions[&id].is_none_or(|offset| offset < end_offset)
    }

    pub(super) fn handle(&mut self, event: Event, controller: &Controller, cx: &mut Context) {
        let Event::Response(correlation_id, response) = event else {
            return self.send(controller, cx);
        };
        if self.in_flight_request.take_if(|it| *it == correlation_id).is_none() {
            return;
        }
        if self.lookups.is_empty() {
            self.receive_fetch(response, cx);
        } else {
            self.receive_offsets(response, cx);
        }
        // The pause lets a backlog grow beyond the byte limits.
        let at = cx.random_time(1, if cx.injects_faults() { 300 } else { 30 });
        cx.schedule(at, self.connection.node, Event::Timer);
    }

    /// Sends a request for all partitions of one leader.
    fn send(&mut self, controller: &Controller, cx: &mut Context) {
        let ids = controller
            .partitions
            .keys()
            .copied()
            .filter(|id| !cx.scenario.is_compacted(id.topic_id));
        let ids: Vec<_> = ids.filter(|id| !topic_name(id.topic_id).starts_with("__")).collect();
        let seeks = cx.injects_faults() && cx.rng.percent(20);
        let position = |id| self.positions.get(id).copied().flatten();
        let positions = ids.iter().map(|id| (*id, position(id).filter(|_| !seeks)));
        self.positions = positions.collect();

        let behind: Vec<_> = ids.iter().copied().filter(|id| self.is_behind(*id, cx)).collect();
        let first = cx.rng.pick(if behind.is_empty() { &ids } else { &behind });
        let Some(Leader { broker, .. }) = self.connection.leader(first, controller) else {
            return cx.schedule(cx.now.saturating_add(100), self.connection.node, Event::Timer);
        };
        let led = ids.into_iter().filter_map(|id| {
            let leader = self.connection.leader(id, controller).filter(|it| it.broker == broker)?;
            Some((id, leader.epoch, self.positions[&id]))
        });
        let led: Vec<_> = led.collect();
        let request = if self.positions[&first].is_none() {
            let unknown = led.iter().filter(|it| it.2.is_none());
            self.list_offsets_request(unknown.map(|it| (it.0, it.1)), cx)
        } else {
            let positions = led.into_iter().filter_map(|(id, epoch, offset)| {
                Some(Position { id, offset: offset?, leader_epoch: Some(epoch) })
            });
            self.fetcher.request(broker, positions.collect(), cx)
        };
        let (from, to) = (self.connection.node, Node::Broker(broker));
        self.in_flight_request = Some(cx.send_request(from, to, request));
    }

    fn receive_fetch(&mut self, response: Response, cx: &mut Context) {
        for (id, data) in
            self.fetcher.receive(response, &mut self.connection, cx).unwrap_or_default()
        {
            let position = self.positions.get_mut(&id).unwrap();
            match check_error_code(data.error_code) {
                Ok(()) => {
                    let last = batches(&data).last();
                    *position = last.map(|batch| batch.header().last_offset() + 1).or(*position);
                }
                Err(ErrorCode::OffsetOutOfRange) => {
                    cx.coverage.reach(RareState::ConsumerOutOfRange);
                    *position = None;
                }
                Err(error) => assert!(error.is_retriable(), "{error:?} for {id:?}"),
            }
        }
    }

    /// Builds a request for these partitions, each with its leader epoch.
    fn list_offsets_request(
        &mut self,
        partitions: impl Iterator<Item = (TopicIdPartition, i32)>,
        cx: &mut Context,
    ) -> Request {
        let version = self.list_offsets_version;
        let mut topics: BTreeMap<TopicId, Vec<_>> = BTreeMap::new();
        for (id, epoch) in partitions {
            let epoch = if version < LEADER_EPOCH_VERSION { -1 } else { epoch };
            let time = START_TIME.as_millis() + cx.rng.between(0, cx.now.as_millis());
            let max = if version < MAX_TIMESTAMP_VERSION { time } else { MAX_TIMESTAMP };
            let timestamp = cx.rng.pick(&[EARLIEST, LATEST, LATEST, time, max]);
            // Only the leader of this epoch responds. An earlier one may know less, and a later one
            // may not have the log start offset yet.
            let log = cx.checker.log(id);
            let (latest_epoch, start_offset) = log.latest_leader;
            let end_offset = log.readable_end(self.is_read_committed);
            self.lookups.push(Lookup {
                id,
                timestamp,
                min_start_offset: if epoch == latest_epoch { start_offset } else { 0 },
                min_end_offset: if epoch >= latest_epoch { end_offset } else { 0 },
            });
            let partition = ListOffsetsPartition::default()
                .with_partition_index(id.partition)
                .with_current_leader_epoch(epoch)
                .with_timestamp(timestamp);
            topics.entry(id.topic_id).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(topic_id, partitions)| {
            ListOffsetsTopic::default().with_name(wire_name(topic_id)).with_partitions(partitions)
        });
        let message = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(self.is_read_committed.into())
            .with_topics(topics.collect());
        protocol::encode(message, version, cx)
    }

    fn receive_offsets(&mut self, response: Response, cx: &mut Context) {
        let lookups = mem::take(&mut self.lookups);
        let Ok(ResponseKind::ListOffsets(response)) = protocol::decode(response, cx) else {
            return self.connection.leaders.clear();
        };
        for mut lookup in lookups {
            let id = lookup.id;
            let mut entries = response.topics.iter().flat_map(|topic| {
                let name = (TopicId::ZERO, topic.name.as_str());
                topic.partitions.iter().filter(move |it| is_partition(id, name, it.partition_index))
            });
            let (Some(data), None) = (entries.next(), entries.next()) else {
                let detail = format!("{id:?}: {response:?}");
                return cx.checker.fail(Invariant::ResponseIsWellFormed, detail);
            };
            if let Err(error) = check_error_code(data.error_code) {
                assert!(error.is_retriable(), "{error:?} for {lookup:?}");
                cx.coverage.reach_if(
                    error == ErrorCode::OffsetNotAvailable,
                    RareState::OffsetNotAvailable,
                );
                self.connection.leaders.remove(&id);
                continue;
            }
            if cx.checker.logs_of(id, true).count() > 1 {
                // The response may be for another topic of this name.
                (lookup.min_start_offset, lookup.min_end_offset) = (0, 0);
            }
            cx.checker.check_log(Invariant::ListedOffsetIsCorrect, id, true, |log| {
                let is_correct = self.is_correct(&lookup, data, log);
                if is_correct { Ok(()) } else { Err(format!("{data:?} for {lookup:?}")) }
            });
            cx.coverage.reach_if(data.timestamp >= 0, RareState::OffsetFoundByTimestamp);
            self.positions.insert(id, Some(data.offset).filter(|offset| *offset >= 0));
        }
    }

    /// Whether the response was true of the log at some time since the request.
    fn is_correct(
        &self,
        lookup: &Lookup,
        data: &ListOffsetsPartitionResponse,
        log: &CommittedLog,
    ) -> bool {
        let &ListOffsetsPartitionResponse { offset, timestamp, leader_epoch, .. } = data;
        let end_offset = log.readable_end(self.is_read_committed);
        // Whether no record below `end` has at least this timestamp.
        let are_all_earlier = |end: i64, timestamp: i64| {
            let batches = log.batches_from(log.start_offset).iter();
            let mut below = batches.take_while(|it| it.base_offset.max(log.start_offset) < end);
            below.all(|it| it.timestamp < timestamp)
        };
        let is_the_record = |batch: BatchId| {
            batch.timestamp == timestamp
                && (self.list_offsets_version < LEADER_EPOCH_VERSION
                    || batch.leader_epoch == leader_epoch)
        };
        let exists = (lookup.min_start_offset..end_offset).contains(&offset)
            && (offset < log.start_offset || log.batch_at(offset).is_some_and(is_the_record));
        match lookup.timestamp {
            EARLIEST => (lookup.min_start_offset..=log.start_offset).contains(&offset),
            LATEST => (lookup.min_end_offset..=end_offset).contains(&offset),
            // The record with the highest timestamp may be one that the consumer cannot read yet.
            MAX_TIMESTAMP if offset == -1 => true,
            MAX_TIMESTAMP => {
                exists
                    && are_all_earlier(offset, timestamp)
                    && are_all_earlier(lookup.min_end_offset, timestamp + 1)
            }
            target if offset == -1 => are_all_earlier(lookup.min_end_offset, target),
            target => exists && timestamp >= target && are_all_earlier(offset, target),
        }
    }
}

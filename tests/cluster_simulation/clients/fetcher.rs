//! A consumer's `Fetch` requests, with a fetch session for each broker, and the checks of their
//! responses against the committed log.

use super::Connection;
use crate::checker::Invariant;
use crate::committed_log::CommittedLog;
use crate::network::{Context, Request, Response};
use crate::protocol::{
    self, FetchLimits, TOPIC_IDS_VERSION, batches, check_fetch_response, is_partition, records,
};
use crate::scenario::{Rng, topic_name};
use crate::storage::BatchId;
use kafka_coordination::fetch::{FetchParams, FetcherSession, PartitionRequest, ResponseVerdict};
use kafka_coordination::wire::fetch::{RequestBuilder, answered_topics, response_head};
use kafka_coordination::{Monotonic, TopicIdPartition};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, ResponseKind};
use std::collections::BTreeMap;

const MAX_WAIT_MS: i32 = 300;

/// A partition to fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) id: TopicIdPartition,
    pub(super) offset: i64,
    pub(super) leader_epoch: Option<i32>,
}

#[derive(Debug)]
struct InFlightFetch {
    broker: i32,
    positions: Vec<Position>,
    sent_at: Monotonic,
}

#[derive(Debug)]
pub(super) struct Fetcher {
    version: i16,
    is_read_committed: bool,
    limits: FetchLimits,
    min_bytes: i32,
    sessions: BTreeMap<i32, FetcherSession>,
    in_flight: Option<InFlightFetch>,
}

impl Fetcher {
    pub(super) fn new(is_read_committed: bool, rng: &mut Rng) -> Self {
        Self {
            version: if rng.percent(50) { rng.between(16, 18) } else { rng.between(4, 15) } as i16,
            is_read_committed,
            limits: FetchLimits {
                max_bytes: rng.pick(&[1, 1_000, 3_000, 50 << 20]),
                partition_max_bytes: rng.pick(&[100, 700, 2_000, 1 << 20]),
            },
            min_bytes: rng.pick(&[1, 1, 1, 400]),
            sessions: BTreeMap::new(),
            in_flight: None,
        }
    }

    /// Builds the next request to a broker. It abandons any request that is still in flight.
    pub(super) fn request(
        &mut self,
        broker: i32,
        positions: Vec<Position>,
        cx: &mut Context,
    ) -> Request {
        if let Some(abandoned) = self.in_flight.take() {
            self.sessions.get_mut(&abandoned.broker).unwrap().handle_error();
        }
        let session = self.sessions.entry(broker).or_insert_with(|| FetcherSession::new(0));
        let mut builder = session.wish();
        for &Position { id, offset, leader_epoch } in &positions {
            let params = FetchParams::new(offset, self.limits.partition_max_bytes);
            let params = FetchParams { leader_epoch, ..params };
            let partition = PartitionRequest { partition: id.partition, params };
            builder.add(id.topic_id, topic_name(id.topic_id), &partition);
        }
        let message = FetchRequest::default()
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(self.min_bytes)
            .with_max_bytes(self.limits.max_bytes)
            .with_isolation_level(self.is_read_committed.into());
        let message = RequestBuilder::of(self.version, &builder.build(), message).finish();
        self.in_flight = Some(InFlightFetch { broker, positions, sent_at: cx.now });
        protocol::encode(message, self.version, cx)
    }

    /// Checks the response, and returns its partitions. Returns `None` if the request has failed as
    /// a whole.
    pub(super) fn receive(
        &mut self,
        response: Response,
        connection: &mut Connection,
        cx: &mut Context,
    ) -> Option<Vec<(TopicIdPartition, PartitionData)>> {
        let InFlightFetch { broker, positions, sent_at } = self.in_flight.take().unwrap();
        let session = self.sessions.get_mut(&broker).unwrap();
        let Ok(ResponseKind::Fetch(response)) = protocol::decode(response, cx) else {
            session.handle_error();
            connection.leaders.clear();
            return None;
        };
        let head = response_head(&response, self.version);
        let verdict = session.handle_response(head, answered_topics(&response));
        if let ResponseVerdict::Invalid(mismatch) = verdict {
            cx.checker.fail(Invariant::ResponseIsWellFormed, format!("{mismatch:?}"));
        }
        if !verdict.is_processable() {
            return None;
        }
        check_fetch_response(&response, self.limits, cx);
        let has_records = partitions(&response).any(|data| !records(data).is_empty());
        let has_error = partitions(&response).any(|data| data.error_code != 0);
        // A broker drops the batches that it has read while their log has changed.
        let may_be_empty =
            has_records || response.throttle_time_ms > 0 || cx.scenario.has_slow_reads;
        if !may_be_empty && !has_error && cx.now.millis_since(sent_at) < MAX_WAIT_MS.into() {
            cx.checker.fail(Invariant::FetchWaitsUntilRecordsArrive, format!("{response:?}"));
        }

        let (mut fetched, is_by_name) = (Vec::new(), self.version < TOPIC_IDS_VERSION);
        for topic in response.responses {
            let name = (topic.topic_id.into(), topic.topic.as_str());
            for data in topic.partitions {
                let mut requested = positions.iter();
                let position = requested.find(|it| is_partition(it.id, name, data.partition_index));
                let Position { id, offset, .. } = *position.unwrap();
                if data.error_code == 0 {
                    let invariant = Invariant::ConsumerReadsCommittedLog;
                    cx.checker.check_log(invariant, id, is_by_name, |log| {
                        self.check_partition(log, offset, &data, may_be_empty)
                    });
                } else {
                    let hint = (data.current_leader.leader_id.0, data.current_leader.leader_epoch);
                    connection.handle_partition_error(id, hint, cx);
                }
                fetched.push((id, data));
            }
        }
        Some(fetched)
    }

    /// Checks that the batches continue the committed log from `offset` on, as far as the consumer
    /// may read, and that there is a batch if there is one to read, unless it `may_be_empty`.
    fn check_partition(
        &self,
        log: &CommittedLog,
        mut offset: i64,
        data: &PartitionData,
        may_be_empty: bool,
    ) -> Result<(), String> {
        let end =
            if self.is_read_committed { data.last_stable_offset } else { data.high_watermark };
        if end > log.readable_end(self.is_read_committed) || offset < end && !may_be_empty {
            return Err(format!("no batch or a wrong end, from {offset}: {data:?}"));
        }
        for batch in batches(data) {
            batch.check_checksum().map_err(|error| error.to_string())?;
            let id = BatchId::of(&batch);
            let expected = log.batches_from(offset.max(log.start_offset)).first();
            if id.end_offset > end || id.base_offset >= log.start_offset && expected != Some(&id) {
                return Err(format!("{id:?} from {offset} below {end}, not {expected:?}"));
            }
            offset = id.end_offset;
        }
        Ok(())
    }
}

fn partitions(response: &FetchResponse) -> impl Iterator<Item = &PartitionData> {
    response.responses.iter().flat_map(|topic| &topic.partitions)
}

//! A non-transactional producer: idempotent with `acks=all`, or non-idempotent with `acks=1` and at
//! times `acks=0`.

use super::sender::Sender;
use super::{Connection, batch};
use crate::broker::Bug;
use crate::checker::Invariant;
use crate::controller::Controller;
use crate::network::{Context, Event};
use crate::scenario::{INPUT_RECORDS, INPUT_TOPIC, SEGMENT_BYTES};
use bytes::Bytes;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicIdPartition};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

/// The size of a batch with one record, less its value, if the value has 8 KiB to 1 MiB.
const LARGE_BATCH_OVERHEAD: usize = 72;

/// A batch that is not acknowledged yet.
struct PendingBatch {
    /// The key of each record. It is empty unless the topic is compacted.
    key: Vec<u8>,
    /// The value of each record. It starts with a unique id.
    value: Vec<u8>,
    count: usize,
    timestamp: Timestamp,
    /// The batch, once it is encoded with the current producer id.
    encoded: Option<Bytes>,
}

#[derive(Debug)]
struct PartitionState {
    id: TopicIdPartition,
    id_and_epoch: ProducerKey,
    sequence: i32,
    batch: Option<PendingBatch>,
    /// How many batches the producer still has to write, even after the faults have ended.
    remaining_batches: i64,
}

#[derive(Debug)]
pub(super) struct Producer {
    connection: Connection,
    sender: Sender,
    acks: i16,
    /// The partitions of one topic.
    partitions: Vec<PartitionState>,
    in_flight_request: Option<u64>,
    /// The correlation ids of the requests with `acks=0`.
    without_response: BTreeSet<u64>,
}

impl Producer {
    pub(super) fn for_events_topic(connection: Connection, acks: i16, cx: &mut Context) -> Self {
        Self::new(connection, TopicId::ZERO, 0..cx.scenario.event_partitions, acks, cx)
    }

    pub(super) fn for_input_topic(connection: Connection, index: i32, cx: &mut Context) -> Self {
        let mut producer = Self::new(connection, INPUT_TOPIC, index..index + 1, -1, cx);
        producer.partitions[0].remaining_batches = INPUT_RECORDS;
        producer
    }

    fn new(
        connection: Connection,
        topic_id: TopicId,
        indexes: Range<i32>,
        acks: i16,
        cx: &mut Context,
    ) -> Self {
        let partitions = indexes.map(|index| {
            let mut partition = PartitionState {
                id: TopicIdPartition::new(topic_id, index),
                id_and_epoch: ProducerKey::new(-1, -1),
                sequence: -1,
                batch: None,
                remaining_batches: 0,
            };
            partition.new_producer_id(acks, cx);
            partition
        });
        Self {
            partitions: partitions.collect(),
            connection,
            sender: Sender::new(None, cx),
            acks,
            in_flight_request: None,
            without_response: BTreeSet::new(),
        }
    }

    fn is_input(&self) -> bool {
        self.partitions[0].id.topic_id == INPUT_TOPIC
    }

    pub(super) fn is_done(&self) -> bool {
        self.in_flight_request.is_none()
            && self.partitions.iter().all(|it| it.remaining_batches == 0)
    }

    pub(super) fn write_one_more_batch(&mut self, cx: &mut Context) {
        if !self.is_input() {
            for partition in &mut self.partitions {
                partition.remaining_batches = 1;
            }
            cx.schedule(cx.now, self.connection.node, Event::Timer);
        }
    }

    pub(super) fn handle(&mut self, event: Event, controller: &Controller, cx: &mut Context) {
        let Event::Response(correlation_id, response) = event else {
            return self.send(controller, cx);
        };
        if self.without_response.contains(&correlation_id) && response.is_ok() {
            cx.checker.fail(Invariant::ResponseIsWellFormed, format!("acks=0: {response:?}"));
        }
        if self.in_flight_request.take_if(|it| *it == correlation_id).is_none() {
            return;
        }
        let mut max_delay_ms = if self.is_input() { 600 } else { cx.scenario.write_interval_ms };
        for (id, result) in self.sender.receive(response, &mut self.connection, cx) {
            self.complete_batch(id, result, cx);
            max_delay_ms = if result.is_ok() { max_delay_ms } else { 100 };
        }
        let at = cx.random_time(1, max_delay_ms);
        cx.schedule(at, self.connection.node, Event::Timer);
    }

    fn complete_batch(
        &mut self,
        id: TopicIdPartition,
        result: Result<(), ErrorCode>,
        cx: &mut Context,
    ) {
        let partition = self.partitions.iter_mut().find(|it| it.id == id).unwrap();
        match result {
            Ok(()) => {
                let count = partition.batch.take().unwrap().count as i32;
                partition.sequence += if self.acks == -1 { count } else { 0 };
                partition.remaining_batches -= partition.remaining_batches.min(1);
            }
            Err(ErrorCode::RecordListTooLarge) => partition.batch = None,
            Err(ErrorCode::OutOfOrderSequenceNumber) => {
                // As in Kafka, a replica that never had some deleted batches lacks their sequences.
                // And a name may lead to a deleted topic for one batch, and to its successor for
                // the next.
                let is_ambiguous = cx.checker.logs_of(id, self.sender.is_by_name()).count() > 1;
                if cx.checker.log(id).start_offset == 0 && !is_ambiguous {
                    cx.checker.fail(Invariant::NoLoss, format!("out of order: {partition:?}"));
                }
                // Another replica may have the batch, and a retry under a new producer id would not
                // be recognized as a duplicate.
                partition.batch = None;
                partition.new_producer_id(self.acks, cx);
            }
            Err(error) => {
                assert!(error.is_retriable(), "{error:?} for {partition:?}");
                if cx.has_bug(Bug::RetryHasNewProducerId) {
                    partition.new_producer_id(self.acks, cx);
                }
            }
        }
    }

    /// Sends a batch to a random partition, and to most others that have the same leader.
    fn send(&mut self, controller: &Controller, cx: &mut Context) {
        if self.in_flight_request.is_some() {
            return;
        }
        let is_input = self.is_input();
        for partition in &mut self.partitions {
            if !is_input && partition.id.topic_id != controller.events_topic {
                // A request that names its topic may have written the batch to the new one.
                (partition.id.topic_id, partition.batch) = (controller.events_topic, None);
                partition.new_producer_id(self.acks, cx);
            }
        }
        let is_unbounded = !is_input && cx.injects_faults();
        let ready =
            self.partitions.iter_mut().filter(|it| is_unbounded || it.remaining_batches > 0);
        let mut ready: Vec<_> = ready.collect();
        if ready.is_empty() {
            return;
        }
        let first = ready[cx.rng.below(ready.len())].id;
        let mut broker_of = |id| self.connection.leader(id, controller).map(|it| it.broker);
        let broker = broker_of(first);
        ready.retain(|it| it.id == first || broker_of(it.id) == broker && cx.rng.percent(70));
        let batches: Vec<_> = ready.iter_mut().map(|it| (it.id, it.encoded_batch(cx))).collect();

        let acks = if self.acks == 1 && is_unbounded && cx.rng.percent(10) { 0 } else { self.acks };
        let request = self.sender.request(acks, batches, cx);
        let correlation_id = self.connection.send(first, request, controller, cx);
        if acks == 0 {
            for partition in ready {
                partition.batch = None;
            }
            self.without_response.insert(correlation_id);
            cx.schedule(cx.now, self.connection.node, Event::Timer);
        } else {
            self.in_flight_request = Some(correlation_id);
        }
    }
}

impl PartitionState {
    fn new_producer_id(&mut self, acks: i16, cx: &mut Context) {
        if acks == -1 {
            (self.id_and_epoch, self.sequence) = (ProducerKey::new(cx.unique_id() as i64, 0), 0);
            if let Some(batch) = &mut self.batch {
                batch.encoded = None;
            }
        }
    }

    fn encoded_batch(&mut self, cx: &mut Context) -> Bytes {
        let PendingBatch { key, value, count, timestamp, encoded } =
            self.batch.get_or_insert_with(|| PendingBatch::random(self.id, cx));
        // In a compacted topic, the producer that is not idempotent writes tombstones.
        let is_tombstone = !key.is_empty() && self.sequence < 0;
        let record = (&key[..], Some(&value[..]).filter(|_| !is_tombstone));
        let encode =
            || batch((self.id_and_epoch, self.sequence), false, *timestamp, record, *count);
        encoded.get_or_insert_with(encode).clone()
    }
}

impl PendingBatch {
    fn random(id: TopicIdPartition, cx: &mut Context) -> Self {
        let is_input = id.topic_id == INPUT_TOPIC;
        let (mut size, mut count) = (cx.rng.pick(&[8, 8, 8, 8, 40, 300]), 1);
        // The large batches go to one partition in a row, so that a follower fetches them at once.
        if id.partition == 0 && cx.now >= cx.scenario.large_batches_at && cx.large_batches > 0 {
            cx.large_batches -= 1;
            let sizes =
                [SEGMENT_BYTES / 2, SEGMENT_BYTES / 2 + 1, SEGMENT_BYTES, SEGMENT_BYTES + 1];
            size = cx.rng.pick(&sizes) - LARGE_BATCH_OVERHEAD;
        } else if !is_input {
            count += cx.rng.below(3);
        }
        let mut value = vec![0; size];
        value[..8].copy_from_slice(&cx.unique_id().to_be_bytes());
        // Timestamps do not rise with the offsets.
        let timestamp = cx.time().saturating_add(-cx.rng.between(0, 500));
        let key = cx.scenario.is_compacted(id.topic_id).then(|| vec![cx.rng.below(8) as u8]);
        Self { key: key.unwrap_or_default(), value, count, timestamp, encoded: None }
    }
}

impl fmt::Debug for PendingBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records of {} bytes", self.count, self.value.len())
    }
}

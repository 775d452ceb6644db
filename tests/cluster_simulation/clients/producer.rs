//! A non-transactional producer: idempotent with `acks=all`, or non-idempotent with `acks=1`.

use super::{Connection, batch};
use crate::broker::Bug;
use crate::checker::Invariant;
use crate::controller::Controller;
use crate::network::{Context, Event, Request};
use crate::scenario::{INPUT_RECORDS, INPUT_TOPIC};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, TopicId, TopicIdPartition};

#[derive(Debug)]
pub(super) struct Producer {
    connection: Connection,
    id: TopicIdPartition,
    acks: i16,
    id_and_epoch: ProducerKey,
    sequence: i32,
    /// The value and the record count of the batch that is not acknowledged yet.
    batch: Option<(u64, usize)>,
    in_flight_request: Option<u64>,
    /// How many batches the producer still has to write, even after the faults have ended.
    remaining_batches: i64,
}

impl Producer {
    pub(super) fn for_events_topic(connection: Connection, partition: i32, acks: i16) -> Self {
        let (id, id_and_epoch) =
            (TopicIdPartition::new(TopicId::ZERO, partition), ProducerKey::new(-1, -1));
        Self {
            connection,
            id,
            acks,
            id_and_epoch,
            sequence: -1,
            batch: None,
            in_flight_request: None,
            remaining_batches: 0,
        }
    }

    pub(super) fn for_input_topic(connection: Connection, partition: i32) -> Self {
        let id = TopicIdPartition::new(INPUT_TOPIC, partition);
        Self {
            id,
            remaining_batches: INPUT_RECORDS,
            ..Self::for_events_topic(connection, partition, -1)
        }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.remaining_batches == 0 && self.in_flight_request.is_none()
    }

    pub(super) fn write_one_more_batch(&mut self, cx: &mut Context) {
        if self.id.topic_id != INPUT_TOPIC {
            self.remaining_batches = 1;
            cx.schedule(cx.now, self.connection.node, Event::Timer);
        }
    }

    pub(super) fn handle(&mut self, event: Event, controller: &Controller, cx: &mut Context) {
        let Event::Response(correlation_id, response) = event else {
            return self.send(controller, cx);
        };
        if self.in_flight_request.take_if(|it| *it == correlation_id).is_none() {
            return;
        }
        let mut max_delay_ms = 100;
        match response {
            Ok(_) => {
                self.sequence += self.batch.take().unwrap().1 as i32;
                self.remaining_batches -= self.remaining_batches.min(1);
                max_delay_ms = if self.id.topic_id == INPUT_TOPIC {
                    600
                } else {
                    cx.scenario.write_interval_ms
                };
            }
            Err(ErrorCode::OutOfOrderSequenceNumber) => {
                // As in Kafka, a replica that never had some deleted batches lacks their sequences.
                if cx.checker.max_log_start_offset(self.id) == 0 {
                    cx.checker.fail(Invariant::NoLoss, format!("out of order: {self:?}"));
                }
                // Another replica may have the batch, and a retry under a new producer id would not
                // be recognized as a duplicate.
                self.batch = None;
                self.new_producer_id(cx);
            }
            Err(error) => {
                assert!(error.is_retriable(), "{error:?} for {self:?}");
                self.connection.leaders.clear();
                if cx.has_bug(Bug::RetryHasNewProducerId) {
                    self.new_producer_id(cx);
                }
            }
        }
        let at = cx.random_time(1, max_delay_ms);
        cx.schedule(at, self.connection.node, Event::Timer);
    }

    fn new_producer_id(&mut self, cx: &mut Context) {
        if self.acks == -1 {
            (self.id_and_epoch, self.sequence) = (ProducerKey::new(cx.unique_id() as i64, 0), 0);
        }
    }

    fn send(&mut self, controller: &Controller, cx: &mut Context) {
        let is_input = self.id.topic_id == INPUT_TOPIC;
        if self.in_flight_request.is_some()
            || self.remaining_batches == 0 && (is_input || !cx.injects_faults())
        {
            return;
        }
        let topic_id = if is_input { INPUT_TOPIC } else { controller.events_topic };
        if self.id.topic_id != topic_id || self.id_and_epoch.id < 0 {
            self.id.topic_id = topic_id;
            self.new_producer_id(cx);
        }
        let max_records = if is_input { 1 } else { 3 };
        let (value, count) =
            *self.batch.get_or_insert_with(|| (cx.unique_id(), 1 + cx.rng.below(max_records)));
        let sequence = if self.acks == -1 { self.sequence } else { -1 };
        let records = batch(self.id_and_epoch, sequence, false, &value.to_be_bytes(), count);
        let request =
            Request::Produce { id: self.id, acks: self.acks, transactional_id: "", records };
        self.in_flight_request = Some(self.connection.send(self.id, request, controller, cx));
    }
}

//! A test broker without `Replication`, which serves `Produce` and `ListOffsets`.

use super::host::{Host, log};
use super::requests::str_bytes;
use bytes::Bytes;
use kafka_coordination::broker::{LogValidator, PartitionLog};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::dispatch::{
    AppendCall, Call, ProduceExchange, ProduceOrder, ProduceOutcome, Reply,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use std::collections::HashMap;

pub(super) const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

pub(super) struct DataHost {
    pub(super) coordinators: Host,
    /// The partitions of `orders` and `secret`.
    pub(super) logs: HashMap<TopicPartition, PartitionLog>,
    pub(super) validator: LogValidator,
    pub(super) now: Timestamp,
    /// Whether a stored batch is committed at once.
    pub(super) commits: bool,
    /// The header of each stored batch, and the address of its records.
    pub(super) stored: Vec<(BatchHeader, *const u8)>,
    /// The kinds of the calls that were run.
    pub(super) calls: Vec<&'static str>,
}

impl DataHost {
    pub(super) fn new() -> Self {
        let logs = ["orders", "secret"].into_iter().flat_map(|it| [log(it, 0), log(it, 1)]);
        Self {
            coordinators: Host::new(),
            logs: logs.map(|it| (it.partition().clone(), it)).collect(),
            validator: LogValidator::default(),
            now: NOW,
            commits: true,
            stored: Vec::new(),
            calls: Vec::new(),
        }
    }

    pub(super) fn orders(&mut self, partition: i32) -> &mut PartitionLog {
        self.logs.get_mut(&TopicPartition::new("orders", partition)).unwrap()
    }

    pub(super) fn begin(&self, version: i16, request: ProduceRequest) -> ProduceExchange {
        self.coordinators
            .with_context(version, |context| ProduceOrder::default().begin(request, context))
    }

    pub(super) fn append(&mut self, call: AppendCall) -> Reply {
        let Some(log) = self.logs.get_mut(call.partition()) else {
            return ErrorCode::NotLeaderOrFollower.into();
        };
        let mut append = call.validate(&self.validator, self.now, &mut |_, _| None);
        append.append(log, self.now, |batch| {
            self.stored.push((*batch.header(), batch.parts()[1].as_ptr()));
            Ok(())
        });
        if self.commits {
            log.advance_high_watermark(log.end_offset());
        }
        append.finish(log)
    }

    pub(super) fn run(&mut self, call: Call) -> Reply {
        match call {
            Call::Append(call) => {
                self.calls.push("append");
                self.append(call)
            }
            Call::Admission(call) => {
                self.calls.push("admission");
                let reply = self.coordinators.run(call.local_call().into());
                call.finish_local(reply)
            }
            Call::Commit(call) => {
                self.calls.push("commit");
                let log = self.logs.get_mut(call.partition()).unwrap();
                log.advance_high_watermark(log.end_offset());
                call.poll(log).unwrap()
            }
            other => self.coordinators.run(other),
        }
    }

    /// Runs the remaining calls, one after the other.
    pub(super) fn finish(&mut self, mut exchange: ProduceExchange) -> ProduceOutcome {
        while let Some((id, call)) = exchange.next_call() {
            exchange.complete(id, self.run(call));
        }
        assert!(exchange.is_complete());
        self.outcome(exchange)
    }

    pub(super) fn outcome(&self, exchange: ProduceExchange) -> ProduceOutcome {
        self.coordinators.with_context(12, |context| exchange.into_response(context, 0))
    }

    pub(super) fn produce(&mut self, version: i16, request: ProduceRequest) -> ProduceOutcome {
        self.calls.clear();
        self.finish(self.begin(version, request))
    }
}

/// A batch of `count` records with keys.
pub(super) fn batch_with(header: BatchHeader, count: usize) -> Bytes {
    encode_records(header, core::iter::repeat_n((&b"key"[..], None), count)).unwrap().into()
}

pub(super) fn batch(count: usize) -> Bytes {
    batch_with(BatchHeader::new(NOW), count)
}

pub(super) fn idempotent(producer: ProducerKey, sequence: i32) -> BatchHeader {
    let mut header = BatchHeader::new(NOW);
    (header.producer_id, header.producer_epoch) = (producer.id, producer.epoch);
    header.base_sequence = sequence;
    header
}

/// A transactional batch of one record.
pub(super) fn transactional(producer: ProducerKey, sequence: i32) -> Bytes {
    let mut header = idempotent(producer, sequence);
    header.is_transactional = true;
    batch_with(header, 1)
}

/// A request with `acks=all` and the transactional id `t`, with a topic entry for each batch.
pub(super) fn request<const N: usize>(batches: [(&str, i32, Bytes); N]) -> ProduceRequest {
    let topics = batches.map(|(topic, index, records)| {
        let data = PartitionProduceData::default().with_index(index).with_records(Some(records));
        TopicProduceData::default().with_name(str_bytes(topic)).with_partition_data(vec![data])
    });
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(1_000);
    request.with_transactional_id(Some(str_bytes("t"))).with_topic_data(topics.into())
}

pub(super) fn response(outcome: ProduceOutcome) -> ProduceResponse {
    match outcome {
        ProduceOutcome::Respond(response) => response,
        other => panic!("{other:?}"),
    }
}

pub(super) fn partitions(outcome: ProduceOutcome) -> Vec<PartitionProduceResponse> {
    response(outcome).responses.into_iter().flat_map(|it| it.partition_responses).collect()
}

/// The error and the base offset of each partition.
pub(super) fn results(outcome: ProduceOutcome) -> Vec<(ErrorCode, i64)> {
    let partitions = partitions(outcome).into_iter();
    partitions.map(|it| (ErrorCode::from_code(it.error_code).unwrap(), it.base_offset)).collect()
}

//! Whole transactions of existing transactional ids, expiration checks that find nothing expired,
//! and coordinator loads.

use crate::timing::{is_measuring, measure};
use criterion::Criterion;
use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, InitProducerId, MarkOutcome, ProducerIdSlot, ProducerKey,
    TopicPartitions, TransactionAnswer, TransactionConfig, TransactionCoordinator,
    TransactionEffect, TransactionEnv,
};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, Timestamp, TopicName, TransactionVersion,
};
use std::hint::black_box;

const NOW: i64 = 1_700_000_000_000;
const HOUR: i64 = 3_600_000;

/// One coordinator, whose writes and markers succeed immediately.
struct Host {
    coordinator: TransactionCoordinator,
    /// The monotonic clock, in milliseconds. The wall clock does not advance.
    now: i64,
    producer_id_slot: ProducerIdSlot,
    next_producer_id: i64,
    log_end_offset: i64,
    /// The number of bytes written.
    bytes_written: usize,
}

impl Host {
    fn new(transactional_ids: &[String]) -> Self {
        let mut host = Self {
            coordinator: TransactionCoordinator::new(TransactionConfig::default(), 1),
            now: 0,
            producer_id_slot: None,
            next_producer_id: 0,
            log_end_offset: 0,
            bytes_written: 0,
        };
        host.call(|coordinator, env| coordinator.loaded_at(0, 0, env));
        for id in transactional_ids {
            let init = InitProducerId {
                transactional_id: id,
                timeout_ms: 60_000,
                enable_two_phase_commit: false,
                keep_prepared: false,
                expected: None,
            };
            host.call(|coordinator, env| coordinator.init_producer_id(RequestId(0), &init, env));
        }
        host
    }

    fn call(
        &mut self,
        call: impl FnOnce(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) -> Option<ProducerKey> {
        if self.producer_id_slot.is_none() {
            self.producer_id_slot = Some(Ok(self.next_producer_id));
            self.next_producer_id += 1;
        }
        let env = &mut TransactionEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(NOW),
            transaction_version: TransactionVersion::V2,
            producer_id: &mut self.producer_id_slot,
        };
        call(&mut self.coordinator, env);
        let mut producer = None;
        while let Some(effect) = self.coordinator.poll_effect() {
            match effect {
                TransactionEffect::Append { write, .. } => {
                    let bytes_written = &mut self.bytes_written;
                    self.coordinator.records(write, |key, value| {
                        *bytes_written +=
                            black_box(key).len() + black_box(value).map_or(0, <[u8]>::len);
                    });
                    self.coordinator.appended_at(write, Ok(self.log_end_offset), env);
                    self.log_end_offset += 1;
                    self.coordinator.committed(self.log_end_offset, env);
                }
                TransactionEffect::Mark { mark, partition, .. } => {
                    let outcome = MarkOutcome::Answered(ErrorCode::None);
                    let outcomes = [(partition.topic.as_str(), partition.partition, outcome)];
                    self.coordinator.marked(mark, outcomes, env);
                }
                TransactionEffect::Answer {
                    answer: TransactionAnswer::EndTransaction(Ok(next)),
                    ..
                } => producer = next,
                TransactionEffect::Answer { .. } => {}
            }
        }
        producer
    }

    /// Runs one transaction: adds two partitions one at a time, writes `PrepareCommit`, writes both
    /// markers, and writes `CompleteCommit`.
    fn run_transaction(
        &mut self,
        id: &str,
        producer: ProducerKey,
        topic: &TopicName,
    ) -> ProducerKey {
        let client_version = TransactionVersion::V2;
        for partition in [0, 1] {
            let partitions = &[TopicPartitions { topic, partitions: &[partition] }];
            let add = AddPartitions { transactional_id: id, producer, partitions, client_version };
            self.call(|coordinator, env| coordinator.add_partitions(RequestId(1), &add, env));
        }
        let end = EndTransaction { transactional_id: id, producer, commit: true, client_version };
        let next = self.call(|coordinator, env| {
            coordinator.end_transaction(RequestId(2), &end, env);
        });
        next.expect("it was committed")
    }

    /// Advances the clock by an hour, and handles the deadlines that are due.
    fn handle_timeouts(&mut self) {
        self.now += HOUR;
        let now = Monotonic::from_millis(self.now);
        while self.coordinator.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.call(TransactionCoordinator::handle_timeout);
        }
    }
}

/// Returns the key and value of a `CompleteCommit` record for the first transaction of each
/// transactional id.
fn records(transactional_ids: &[String]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let records = transactional_ids.iter().enumerate().map(|(index, id)| {
        let key = [&[0, 0], &(id.len() as i16).to_be_bytes()[..], id.as_bytes()].concat();
        let value = [
            &[0, 1][..],
            &(index as i64).to_be_bytes(),
            &[0, 1],
            &60_000_i32.to_be_bytes(),
            &[4, 1],
            &NOW.to_be_bytes(),
            &NOW.to_be_bytes(),
            &[2, 0, 8],
            &(index as i64).to_be_bytes(),
            &[2, 2, 0, 2],
        ];
        (key, value.concat())
    });
    records.collect()
}

pub(crate) fn bench(criterion: &mut Criterion) {
    for count in [1_000, 100_000, 1_000_000] {
        let name = |case_name: &str| format!("transactions/{case_name}/{count}");
        let is_selected = |case_name| count == 1_000 || is_measuring(&name(case_name));
        if !["transaction", "nothing due", "load"].into_iter().any(is_selected) {
            continue;
        }
        let ids: Vec<String> = (0..count).map(|id| format!("transactional-id-{id:08}")).collect();
        // Transactional ids are accessed with a large stride, which defeats the CPU cache.
        let next_index = |index: &mut usize| {
            *index = (*index + 611_953) % count;
            *index
        };

        if is_selected("transaction") || is_selected("nothing due") {
            let mut host = Host::new(&ids);
            let mut cursor = 0;
            let topic = TopicName::from("orders");
            let mut producers: Vec<ProducerKey> =
                (0..count as i64).map(|id| ProducerKey::new(id, 0)).collect();
            measure(criterion, &name("transaction"), || {
                let index = next_index(&mut cursor);
                producers[index] = host.run_transaction(&ids[index], producers[index], &topic);
            });
            measure(criterion, &name("nothing due"), || host.handle_timeouts());
        }

        if is_selected("load") {
            let records = records(&ids);
            let new_coordinator = || TransactionCoordinator::new(TransactionConfig::default(), 1);
            let mut coordinator = new_coordinator();
            let mut cursor = 0;
            let replay_next = |coordinator: &mut TransactionCoordinator, index: &mut usize| {
                let (key, value) = &records[*index];
                coordinator.replay(key, Some(value)).expect("a record");
                *index += 1;
            };
            // Replay 90% of the records first, to measure the steady state of a long load.
            while cursor < count / 10 * 9 {
                replay_next(&mut coordinator, &mut cursor);
            }
            measure(criterion, &name("load"), || {
                if cursor == count {
                    (coordinator, cursor) = (new_coordinator(), 0);
                }
                replay_next(&mut coordinator, &mut cursor);
            });
        }
    }
}

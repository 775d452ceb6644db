//! Arbitrary operations and records on a transaction coordinator: nothing panics, each request gets
//! one response, and its records can be decoded.
#![no_main]

#[path = "../support/input.rs"]
mod input;

use input::Input;
use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, InitProducerId, MarkId, MarkOutcome, ProducerKey,
    TopicPartitions, TransactionConfig, TransactionCoordinator, TransactionEffect, TransactionEnv,
    WriteId, decode_transaction_key, decode_transaction_value,
};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, Timestamp, TopicName, TransactionVersion,
};
use libfuzzer_sys::fuzz_target;
use std::collections::BTreeSet;

impl Input<'_> {
    fn integer(&mut self) -> i64 {
        self.small_or_near_limit(i64::from(i16::MAX))
    }
}

#[allow(clippy::cast_possible_truncation, reason = "any value is a valid test input")]
fn run(mut input: Input<'_>) {
    let config = TransactionConfig::default().with_expiration_ms(input.integer()).with_ids_max(50);
    let mut epoch = 1;
    let mut coordinator = TransactionCoordinator::new(config.clone(), epoch);
    let topic = TopicName::from("t");
    let (mut now, mut last_request_id) = (0_i64, 0);
    let mut pending_requests = BTreeSet::new();
    let mut writes: Vec<WriteId> = Vec::new();
    let mut markers: Vec<(MarkId, i32)> = Vec::new();
    while !input.0.is_empty() {
        let operation = input.byte();
        let transactional_id = ["a", "b", "", "c"][usize::from(input.byte() % 4)];
        let producer = ProducerKey::new(input.integer(), input.integer() as i16);
        let version = TransactionVersion::new(input.byte() % 3);
        now = now.saturating_add(input.integer());
        let time = if operation & 64 == 0 { now } else { input.integer() };
        let mut new_producer_id = (operation & 32 == 0).then_some(Ok(i64::from(input.byte())));
        let env = &mut TransactionEnv {
            now: Monotonic::from_millis(now),
            time: Timestamp::from_millis(time),
            transaction_version: version,
            producer_id: &mut new_producer_id,
        };
        last_request_id += 1;
        let request = RequestId(last_request_id);
        match operation % 13 {
            0 => {
                let length = usize::from(input.byte()).min(input.0.len());
                let (value, rest) = input.0.split_at(length);
                input.0 = rest;
                let _ = coordinator.replay(&[0, 0, 0, 1, b'a'], Some(value));
            }
            1 => coordinator.loaded_at(input.integer(), input.integer(), env),
            2 | 3 => {
                pending_requests.insert(last_request_id);
                let init = InitProducerId {
                    transactional_id,
                    timeout_ms: input.integer() as i32,
                    enable_two_phase_commit: false,
                    keep_prepared: false,
                    expected: (operation & 16 == 0).then_some(producer),
                };
                coordinator.init_producer_id(request, &init, env);
            }
            4 | 5 => {
                pending_requests.insert(last_request_id);
                let indexes = [input.integer() as i32, input.integer() as i32];
                let partitions = &[TopicPartitions { topic: &topic, partitions: &indexes }];
                let client_version = version;
                let add = AddPartitions { transactional_id, producer, partitions, client_version };
                coordinator.add_partitions(request, &add, env);
            }
            6 | 7 => {
                pending_requests.insert(last_request_id);
                let commit = operation & 16 == 0;
                let client_version = version;
                let end = EndTransaction { transactional_id, producer, commit, client_version };
                coordinator.end_transaction(request, &end, env);
            }
            8 if !writes.is_empty() => {
                let write = writes[usize::from(input.byte()) % writes.len()];
                let code = ErrorCode::from_code(i16::from(input.byte())).unwrap_or(ErrorCode::None);
                let result = if code.is_none() { Ok(input.integer()) } else { Err(code) };
                coordinator.appended_at(write, result, env);
            }
            9 if !markers.is_empty() => {
                let (mark, partition) = markers[usize::from(input.byte()) % markers.len()];
                let code = ErrorCode::from_code(i16::from(input.byte())).unwrap_or(ErrorCode::None);
                coordinator.marked(mark, [("t", partition, MarkOutcome::Answered(code))], env);
            }
            10 => coordinator.handle_timeout(env),
            // The next coordinator also gets the results of this one's writes and markers.
            11 if operation & 16 == 0 => {
                coordinator.close();
                execute_effects(&mut coordinator, &mut pending_requests, &mut writes, &mut markers);
                epoch += i32::from(input.byte() % 2);
                coordinator = TransactionCoordinator::new(config.clone(), epoch);
            }
            12 => coordinator.committed(input.integer(), env),
            _ => {}
        }
        execute_effects(&mut coordinator, &mut pending_requests, &mut writes, &mut markers);
    }
    coordinator.close();
    execute_effects(&mut coordinator, &mut pending_requests, &mut writes, &mut markers);
    assert!(pending_requests.is_empty(), "requests without a response: {pending_requests:?}");
}

fn execute_effects(
    coordinator: &mut TransactionCoordinator,
    pending_requests: &mut BTreeSet<u64>,
    writes: &mut Vec<WriteId>,
    markers: &mut Vec<(MarkId, i32)>,
) {
    while let Some(effect) = coordinator.poll_effect() {
        match effect {
            TransactionEffect::Append { write, .. } => {
                coordinator.records(write, |key, value| {
                    decode_transaction_key(key).expect("a decodable key");
                    if let Some(value) = value {
                        decode_transaction_value(value).expect("a decodable value");
                    }
                });
                writes.push(write);
            }
            TransactionEffect::Mark { mark, partition, .. } => {
                markers.push((mark, partition.partition));
            }
            TransactionEffect::Answer { request, .. } => {
                assert!(
                    pending_requests.remove(&request.0),
                    "a second response, or one without a request"
                );
            }
        }
    }
}

fuzz_target!(|data: &[u8]| run(Input(data)));

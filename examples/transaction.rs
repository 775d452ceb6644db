//! A producer writes a record to each of three partitions, and commits them in one transaction,
//! although the transaction coordinator crashes.
//!
//! Each run crashes the coordinator before a different effect. The next coordinator loads the log,
//! the producer retries, and a `read_committed` consumer finds all three records:
//! `cargo run -p kafka-coordination --features coordinators --example transaction`.
//!
//! This is the lower level. A broker with transactions follows `docs/broker-layer.md` instead.
//! No group coordinator takes part. `examples/broker_layer` commits offsets in transactions.
//! The clock stands still, so this host leaves out `handle_timeout`, and would never abort an
//! abandoned transaction. Its partitions have no producer state, so they would store a retry twice.

#![allow(clippy::panic, clippy::std_instead_of_alloc, reason = "a program that fails by panicking")]

use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, InitProducerId, MarkOutcome, TopicPartitions, TransactionConfig,
    TransactionCoordinator, TransactionEnv, TransactionOutput, TransactionResponse,
};
use kafka_coordination::{
    Clock, ErrorCode, ManualClock, RequestId, Timestamp, TopicName, TopicPartition,
    TransactionVersion,
};
use std::collections::BTreeMap;

const TRANSACTIONAL_ID: &str = "payments-0";
const TRANSACTION_VERSION: TransactionVersion = TransactionVersion::V2;

/// An entry in the log of a data partition.
enum LogEntry {
    Data(&'static str),
    /// A transaction marker: `true` for commit, `false` for abort.
    Marker(bool),
}

/// The broker around the coordinator. Its logs survive a crash; the coordinator does not.
struct Broker {
    coordinator: TransactionCoordinator,
    coordinator_epoch: i32,
    clock: ManualClock,
    next_producer_id: i64,
    /// The records of `__transaction_state`, each with key and value.
    state_log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    partitions: BTreeMap<TopicPartition, Vec<LogEntry>>,
    /// How many effects are executed before the crash.
    effects_until_crash: usize,
}

impl Broker {
    fn new(effects_until_crash: usize) -> Self {
        let mut broker = Self {
            coordinator: TransactionCoordinator::new(TransactionConfig::default(), 1),
            coordinator_epoch: 1,
            clock: ManualClock::new(Timestamp::from_millis(1_700_000_000_000)),
            next_producer_id: 4_000,
            state_log: Vec::new(),
            partitions: BTreeMap::new(),
            effects_until_crash,
        };
        broker.call(|it, env| it.loaded_at(0, 0, env));
        broker
    }

    /// Calls the coordinator and executes its effects. Returns the response, or `None` if the
    /// coordinator crashes first.
    fn call(
        &mut self,
        call: impl FnOnce(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) -> Option<TransactionResponse> {
        // Producer ids may be skipped, but none is assigned twice.
        self.next_producer_id += 1;
        let env = &mut TransactionEnv {
            now: self.clock.monotonic(),
            time: self.clock.timestamp(),
            transaction_version: TRANSACTION_VERSION,
            producer_id: &mut Some(Ok(self.next_producer_id)),
        };
        call(&mut self.coordinator, env);
        let mut last_response = None;
        while let Some(output) = self.coordinator.poll() {
            if self.effects_until_crash == 0 {
                self.effects_until_crash = usize::MAX;
                self.restart();
                return None;
            }
            self.effects_until_crash -= 1;
            match output {
                TransactionOutput::Append(write) => {
                    let end_offset = |log: &Vec<_>| i64::try_from(log.len()).unwrap_or(i64::MAX);
                    let (base_offset, log) = (end_offset(&self.state_log), &mut self.state_log);
                    log.extend(
                        write.records().map(|(key, value)| (key.into(), value.map(Into::into))),
                    );
                    self.coordinator.appended_at(write.id(), Ok(base_offset), env);
                    // This log has no other replicas.
                    self.coordinator.committed(end_offset(log), env);
                }
                TransactionOutput::WriteMarker { mark, marker, partition } => {
                    let log = self.partitions.entry(partition.clone()).or_default();
                    log.push(LogEntry::Marker(marker.commit));
                    let outcome = MarkOutcome::Answered(ErrorCode::None);
                    let result = (partition.topic.as_str(), partition.partition, outcome);
                    self.coordinator.marked(mark, [result], env);
                }
                TransactionOutput::Respond { response, .. } => last_response = Some(response),
            }
        }
        last_response
    }

    /// Replaces the coordinator with one that has a higher coordinator epoch, and loads the log.
    fn restart(&mut self) {
        self.coordinator_epoch += 1;
        self.coordinator =
            TransactionCoordinator::new(TransactionConfig::default(), self.coordinator_epoch);
        for (key, value) in &self.state_log {
            if let Err(error) = self.coordinator.replay(key, value.as_deref()) {
                println!("record skipped: {error}");
            }
        }
        let end_offset = i64::try_from(self.state_log.len()).unwrap_or(i64::MAX);
        self.call(|it, env| it.loaded_at(end_offset, end_offset, env));
    }

    /// Sends a request as a client does: retries after a lost response or a retriable error.
    fn send_request(
        &mut self,
        call: impl Fn(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) -> TransactionResponse {
        loop {
            let Some(response) = self.call(&call) else { continue };
            let error = match response {
                TransactionResponse::InitProducerId(result) => result.err(),
                TransactionResponse::AddPartitions(result) => result.err(),
                TransactionResponse::EndTransaction(result) => result.err(),
                _ => panic!("a response to a request that was not sent"),
            };
            match error {
                None => return response,
                Some(error) if error.code().is_retriable() => {}
                Some(error) => panic!("the producer cannot continue: {error}"),
            }
        }
    }
}

/// The producer: it starts, writes to three partitions, and commits.
fn produce(broker: &mut Broker) {
    let init = InitProducerId {
        transactional_id: TRANSACTIONAL_ID,
        timeout_ms: 60_000,
        enable_two_phase_commit: false,
        keep_prepared: false,
        expected: None,
    };
    let response = broker.send_request(|it, env| it.init_producer_id(RequestId(1), &init, env));
    let TransactionResponse::InitProducerId(Ok(producer)) = response else { return };

    let (orders, payments) = (TopicName::from("orders"), TopicName::from("payments"));
    let partitions = &[
        TopicPartitions { topic: &orders, partitions: &[0, 1] },
        TopicPartitions { topic: &payments, partitions: &[0] },
    ];
    let add = AddPartitions {
        transactional_id: TRANSACTIONAL_ID,
        producer,
        partitions,
        client_version: TRANSACTION_VERSION,
    };
    broker.send_request(|it, env| it.add_partitions(RequestId(2), &add, env));
    for (topic, partition, data) in
        [(&orders, 0, "order 1"), (&orders, 1, "order 2"), (&payments, 0, "payment 1")]
    {
        let partition = TopicPartition::new(topic.clone(), partition);
        broker.partitions.entry(partition).or_default().push(LogEntry::Data(data));
    }

    let end = EndTransaction {
        transactional_id: TRANSACTIONAL_ID,
        producer,
        commit: true,
        client_version: TRANSACTION_VERSION,
    };
    broker.send_request(|it, env| it.end_transaction(RequestId(3), &end, env));
}

/// Returns the records that a `read_committed` consumer reads from all partitions.
fn read_committed(broker: &Broker) -> Vec<&'static str> {
    let mut committed_records = Vec::new();
    for log in broker.partitions.values() {
        let mut uncommitted = Vec::new();
        for entry in log {
            match *entry {
                LogEntry::Data(data) => uncommitted.push(data),
                LogEntry::Marker(true) => committed_records.append(&mut uncommitted),
                LogEntry::Marker(false) => uncommitted.clear(),
            }
        }
    }
    committed_records
}

fn main() {
    // The first run has no crash, and counts the steps.
    let mut without_crash = Broker::new(usize::MAX);
    produce(&mut without_crash);
    let steps = usize::MAX - without_crash.effects_until_crash;
    for step in 0..steps {
        let mut broker = Broker::new(step);
        produce(&mut broker);
        let committed_records = read_committed(&broker);
        assert_eq!(committed_records, ["order 1", "order 2", "payment 1"]);
        println!(
            "crash before step {} of {steps}: committed {}",
            step + 1,
            committed_records.join(", ")
        );
    }
}

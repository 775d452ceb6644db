//! A broker (the host) with one transaction coordinator. Its log appends immediately, and
//! replicates immediately unless replication is stalled.

use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, EntryChange, InitProducerId, MarkId, MarkOutcome,
    PartitionChange, ProducerKey, TopicPartitions, TransactionConfig, TransactionCoordinator,
    TransactionEntry, TransactionEnv, TransactionMarker, TransactionOutput, TransactionResponse,
    TransactionState, encode_transaction_key, encode_transaction_value,
};
use kafka_coordination::{
    Clock as _, ErrorCode, ManualClock, RequestId, Timestamp, TopicName, TransactionVersion,
};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const TIMEOUT_MS: i32 = 60_000;
pub(crate) const MARKER_WRITTEN: MarkOutcome = MarkOutcome::Answered(ErrorCode::None);

/// The result of any API: the producer id and epoch in the response, or its error code. `None`
/// while the request is pending.
pub(crate) type Response = Option<Result<Option<ProducerKey>, ErrorCode>>;

pub(crate) struct Host {
    pub(crate) coordinator: TransactionCoordinator,
    pub(crate) config: TransactionConfig,
    pub(crate) log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// While set, each append to the log fails with this error code.
    pub(crate) append_error: Option<ErrorCode>,
    /// While set, the high watermark does not move.
    pub(crate) is_replication_stalled: bool,
    /// The markers whose result is not reported yet, each with its partition.
    pub(crate) markers: Vec<(MarkId, TransactionMarker, i32)>,
    pub(crate) version: TransactionVersion,
    clock: ManualClock,
    high_watermark: i64,
    next_producer_id: i64,
}

impl Host {
    pub(crate) fn new(config: TransactionConfig) -> Self {
        let mut host = Self {
            coordinator: TransactionCoordinator::new(config.clone(), 0),
            config,
            log: Vec::new(),
            append_error: None,
            is_replication_stalled: false,
            markers: Vec::new(),
            version: TransactionVersion::V2,
            clock: ManualClock::new(Timestamp::from_millis(1_000_000)),
            high_watermark: 0,
            next_producer_id: 1_000,
        };
        host.reload();
        host
    }

    /// A host whose log has this transactional id and producer, without an open transaction.
    pub(crate) fn with_producer(id: &str, producer: ProducerKey) -> Self {
        let mut host = Self::new(TransactionConfig::default());
        let mut entry = TransactionEntry::new(producer.id, TIMEOUT_MS, host.clock.timestamp());
        entry.values.producer_epoch = producer.epoch;
        let change = EntryChange { values: entry.values, partitions: PartitionChange::Keep };
        let (mut key, mut value) = (Vec::new(), Vec::new());
        encode_transaction_key(id, &mut key);
        encode_transaction_value(&entry, &change, host.version, &mut value);
        host.log.push((key, Some(value)));
        host.replicate();
        host.reload();
        host
    }

    /// Calls the coordinator and executes its outputs. Returns the last response among them.
    pub(crate) fn call(
        &mut self,
        call: impl FnOnce(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) -> Response {
        let env = &mut TransactionEnv {
            now: self.clock.monotonic(),
            time: self.clock.timestamp(),
            transaction_version: self.version,
            producer_id: &mut Some(Ok(self.next_producer_id)),
        };
        call(&mut self.coordinator, env);
        self.next_producer_id += i64::from(env.producer_id.is_none());
        let mut last = None;
        while let Some(output) = self.coordinator.poll() {
            match output {
                TransactionOutput::Append(write) => {
                    let result = self.append_error.map_or(Ok(self.log.len() as i64), Err);
                    for (key, value) in write.records().filter(|_| result.is_ok()) {
                        self.log.push((key.to_vec(), value.map(<[u8]>::to_vec)));
                    }
                    self.coordinator.appended_at(write.id(), result, env);
                    if !self.is_replication_stalled {
                        self.high_watermark = self.log.len() as i64;
                    }
                    self.coordinator.committed(self.high_watermark, env);
                }
                TransactionOutput::Respond { response, .. } => {
                    let result = match response {
                        TransactionResponse::InitProducerId(result) => result.map(Some),
                        TransactionResponse::AddPartitions(result) => result.map(|()| None),
                        TransactionResponse::EndTransaction(result) => result,
                        other => panic!("{other:?}"),
                    };
                    last = Some(result.map_err(|error| error.code()));
                }
                TransactionOutput::WriteMarker { mark, marker, partition } => {
                    self.markers.push((mark, marker, partition.partition));
                }
            }
        }
        last
    }

    /// Loads the log into a new coordinator of epoch 1.
    pub(crate) fn reload(&mut self) {
        self.reload_in_epoch(1);
    }

    pub(crate) fn reload_in_epoch(&mut self, epoch: i32) {
        self.coordinator = TransactionCoordinator::new(self.config.clone(), epoch);
        self.markers.clear();
        for (key, value) in &self.log {
            self.coordinator.replay(key, value.as_deref()).unwrap();
        }
        let (end, high_watermark) = (self.log.len() as i64, self.high_watermark);
        self.call(|coordinator, env| coordinator.loaded_at(end, high_watermark, env));
    }

    /// Resumes replication: advances the high watermark to the log end offset.
    pub(crate) fn replicate(&mut self) -> Response {
        let end = self.log.len() as i64;
        (self.is_replication_stalled, self.high_watermark) = (false, end);
        self.call(|coordinator, env| coordinator.committed(end, env))
    }

    pub(crate) fn has_expired_deadline(&self) -> bool {
        self.coordinator.next_deadline().is_some_and(|at| at <= self.clock.monotonic())
    }

    pub(crate) const fn advance_clock(&mut self, ms: i64) {
        self.clock.advance(ms);
    }

    /// Advances the clock and handles all deadlines.
    pub(crate) fn advance(&mut self, ms: i64) -> Response {
        self.advance_clock(ms);
        let mut last = None;
        while self.has_expired_deadline() {
            last = self.call(TransactionCoordinator::handle_timeout).or(last);
        }
        last
    }

    pub(crate) fn report_markers(&mut self, outcome: MarkOutcome) {
        for (mark, _, partition) in std::mem::take(&mut self.markers) {
            self.call(|it, env| it.marked(mark, [(TOPIC, partition, outcome)], env));
        }
    }

    pub(crate) fn init_producer_id(&mut self, id: &str, expected: Option<ProducerKey>) -> Response {
        let init = InitProducerId {
            transactional_id: id,
            timeout_ms: TIMEOUT_MS,
            enable_two_phase_commit: false,
            keep_prepared: false,
            expected,
        };
        self.call(|coordinator, env| coordinator.init_producer_id(RequestId(0), &init, env))
    }

    /// Sends the first `InitProducerId` of a new producer, and returns its id and epoch.
    pub(crate) fn init_new_producer(&mut self, id: &str) -> ProducerKey {
        self.init_producer_id(id, None).unwrap().unwrap().unwrap()
    }

    pub(crate) fn add_partitions(
        &mut self,
        id: &str,
        producer: ProducerKey,
        partitions: &[i32],
    ) -> Response {
        let partitions = &[TopicPartitions { topic: &TopicName::from(TOPIC), partitions }];
        let client_version = self.version;
        let add = AddPartitions { transactional_id: id, producer, partitions, client_version };
        self.call(|coordinator, env| coordinator.add_partitions(RequestId(0), &add, env))
    }

    pub(crate) fn commit(&mut self, id: &str, producer: ProducerKey) -> Response {
        let client_version = self.version;
        let end = EndTransaction { transactional_id: id, producer, commit: true, client_version };
        self.call(|coordinator, env| coordinator.end_transaction(RequestId(0), &end, env))
    }

    pub(crate) fn state(&self, id: &str) -> TransactionState {
        self.coordinator.describe(id).unwrap().values.state
    }
}

/// What the test of aging needs.
#[cfg(feature = "std")]
impl Host {
    pub(crate) fn timestamp(&self) -> Timestamp {
        self.clock.timestamp()
    }

    pub(crate) fn set_wall_clock_back(&mut self, ms: i64) {
        self.clock.set_timestamp(self.timestamp().saturating_add(-ms));
    }

    /// The last value of each key, without the keys that are deleted.
    pub(crate) fn compacted_log(&self) -> std::collections::BTreeMap<&[u8], &[u8]> {
        let mut values = std::collections::BTreeMap::new();
        for (key, value) in &self.log {
            match value {
                Some(value) => values.insert(key.as_slice(), value.as_slice()),
                None => values.remove(key.as_slice()),
            };
        }
        values
    }

    pub(crate) fn compact_and_reload(&mut self) {
        let records = self.compacted_log().into_iter();
        self.log = records.map(|(key, value)| (key.to_vec(), Some(value.to_vec()))).collect();
        self.high_watermark = self.log.len() as i64;
        self.reload();
    }
}

impl Default for Host {
    fn default() -> Self {
        Self::new(TransactionConfig::default())
    }
}

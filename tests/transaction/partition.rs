//! A data partition that transactions write to: `ProducerStates` over a log in memory.

use kafka_coordination::producer::{
    Attempt, Content, EndMarker, EpochBump, Guard, MarkerKind, Origin, ProducerBatch,
    ProducerConfig, ProducerStates, ProducerVerdict, VerificationError,
};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{ErrorCode, Timestamp};
use std::collections::BTreeMap;

/// An entry of the log.
#[derive(Clone, Copy, Debug)]
enum Entry {
    /// A data record. `transaction` is the index of the transaction in the simulation.
    Data {
        producer_id: i64,
        transaction: usize,
    },
    Marker {
        producer_id: i64,
        commit: bool,
    },
}

pub(crate) struct Partition {
    states: ProducerStates,
    log: Vec<Entry>,
    /// While the partition has no leader, all writes fail.
    pub(crate) has_leader: bool,
    /// An injected bug: late markers of completed transactions are accepted too.
    pub(crate) accepts_any_marker: bool,
}

impl Partition {
    pub(crate) fn new() -> Self {
        Self {
            states: ProducerStates::new(ProducerConfig::default()),
            log: Vec::new(),
            has_leader: true,
            accepts_any_marker: false,
        }
    }

    /// Starts a transaction verification (KIP-890) and returns its verification guard, or `None` if
    /// the transaction is already open on this partition.
    pub(crate) fn start_verification(
        &mut self,
        producer: ProducerKey,
        sequence: i32,
        bump: EpochBump,
        now: Timestamp,
    ) -> Result<Option<Guard>, VerificationError> {
        self.states.start_verification(producer.id, sequence, producer.epoch, bump, now)
    }

    /// Appends one record. Returns whether it was accepted.
    pub(crate) fn append(
        &mut self,
        producer: ProducerKey,
        sequence: i32,
        guard: Option<Guard>,
        transaction: usize,
        now: Timestamp,
    ) -> bool {
        let content =
            Content::Data { base_sequence: sequence, max_timestamp: now, is_transactional: true };
        let mut append =
            self.states.begin(Origin::Client(Attempt::WITHOUT_CONNECTION)).with_guard(guard);
        let batch = self.batch(producer, content);
        if !self.has_leader || self.states.push(&mut append, &batch) != Ok(ProducerVerdict::New) {
            return false;
        }
        self.states.commit(append, now).expect("no other append intervened");
        self.log.push(Entry::Data { producer_id: producer.id, transaction });
        true
    }

    /// Writes a marker, as the leader does for `WriteTxnMarkers`.
    pub(crate) fn write_marker(&mut self, marker: &TransactionMarker, now: Timestamp) -> ErrorCode {
        let kind = if marker.commit { MarkerKind::Commit } else { MarkerKind::Abort };
        let coordinator_epoch = marker.coordinator_epoch;
        let content = Content::Marker(EndMarker { kind, coordinator_epoch, timestamp: now });
        let batch = self.batch(marker.producer, content);
        let origin =
            if self.accepts_any_marker { Origin::Replication } else { Origin::Coordinator };
        let mut append =
            { self.states.begin(origin) }.with_transaction_version(marker.transaction_version);
        if let Err(error) = self.states.push(&mut append, &batch) {
            return error.code();
        }
        self.states.commit(append, now).expect("no other append intervened");
        while self.states.next_completed().is_some() {
            self.states.confirm_completed();
        }
        self.log.push(Entry::Marker { producer_id: marker.producer.id, commit: marker.commit });
        ErrorCode::None
    }

    fn batch(&self, producer: ProducerKey, content: Content) -> ProducerBatch {
        let end = self.log.len() as i64;
        ProducerBatch {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_offset: end,
            last_offset: end,
            content,
            position: None,
        }
    }

    /// Returns each record's transaction, and whether that transaction is committed (`Some(true)`),
    /// aborted or open (`None`), as a `read_committed` consumer determines it.
    pub(crate) fn read(&self) -> Vec<(usize, Option<bool>)> {
        let mut open: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        let mut read = Vec::new();
        for entry in &self.log {
            match *entry {
                Entry::Data { producer_id, transaction } => {
                    open.entry(producer_id).or_default().push(transaction);
                }
                Entry::Marker { producer_id, commit } => {
                    let ended = open.remove(&producer_id).unwrap_or_default();
                    read.extend(ended.into_iter().map(|transaction| (transaction, Some(commit))));
                }
            }
        }
        read.extend(open.into_values().flatten().map(|transaction| (transaction, None)));
        read
    }
}

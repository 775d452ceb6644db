//! What the coordinator asks of its host, and what follows when a write has ended.

use alloc::vec::Vec;

use super::coordinator::TransactionCoordinator;
use super::entry::{EntryChange, PartitionChange, ProducerKey};
use super::record::{encode_transaction_key, encode_transaction_value};
use super::request::{TransactionEnv, TransactionError};
use super::slots::Key;
use super::time::NEVER;
use crate::error_code::ErrorCode;
use crate::request_id::RequestId;
use crate::time::Timestamp;
use crate::topic::TopicPartition;
use crate::transaction_version::TransactionVersion;

/// The name of a write that the coordinator waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WriteId(pub(super) Key);

/// The name of a transaction whose markers the coordinator waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MarkId(pub(super) Key);

/// What the host has to do. Effects take effect in the order in which they come.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host carries out all of them")]
pub enum TransactionEffect {
    /// Write the [records](super::TransactionCoordinator::records) of this write to the coordinator's partition, in one batch
    /// that all in-sync replicas acknowledge. Then call [`appended`](super::TransactionCoordinator::appended).
    Append {
        /// The name of the write.
        write: WriteId,
        /// The timestamp of the records.
        timestamp: Timestamp,
    },
    /// Answer a request.
    Answer {
        /// The host's name for the request.
        request: RequestId,
        /// The answer.
        answer: TransactionAnswer,
    },
    /// Have the partition's leader write the marker, by `WriteTxnMarkers`, which takes many at once. Then call
    /// [`marked`](super::TransactionCoordinator::marked), once for each response.
    ///
    /// If the partition has no leader, wait until it has one. Deviation: Kafka 4.4.0 takes such a partition for a deleted one
    /// (KAFKA-20734). Its part of the transaction stays undecided until the producer's next transaction decides it.
    Mark {
        /// The name of the transaction, for `marked`.
        mark: MarkId,
        /// The marker.
        marker: TransactionMarker,
        /// The partition that lacks the marker.
        partition: TopicPartition,
    },
}

/// The answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "one for each request")]
pub enum TransactionAnswer {
    /// To [`init_producer_id`](super::TransactionCoordinator::init_producer_id), with the producer that the client is from now
    /// on.
    InitProducerId(Result<ProducerKey, TransactionError>),
    /// To [`add_partitions`](super::TransactionCoordinator::add_partitions), for all partitions alike.
    AddPartitions(Result<(), TransactionError>),
    /// To [`end_transaction`](super::TransactionCoordinator::end_transaction). From version 5 of `EndTxn` on it has the producer
    /// that the client is from now on.
    EndTransaction(Result<Option<ProducerKey>, TransactionError>),
}

/// The end of a transaction, as it is written to the log of each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TransactionMarker {
    /// The producer whose transaction ends.
    pub producer: ProducerKey,
    /// Whether the transaction is committed. `false` means aborted.
    pub commit: bool,
    /// The epoch of the coordinator.
    pub coordinator_epoch: i32,
    /// The level of `transaction.version` at which the marker is written. `WriteTxnMarkers` has it from version 2 on.
    pub transaction_version: TransactionVersion,
}

/// What happened to a marker in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "answered or not")]
pub enum MarkOutcome {
    /// The leader has answered with this code.
    Answered(ErrorCode),
    /// The connection was lost, or the answer did not come in time.
    Lost,
    /// The partition was deleted. One without a leader still exists, and its marker has to wait.
    Deleted,
}

/// How long a transaction that has timed out stays open after its abort could not be written, in milliseconds. Kafka's
/// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
const ABORT_AGAIN_MS: i64 = 10_000;

/// What a write is for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum DeferredEvent {
    Initialized(RequestId),
    Added(RequestId),
    Ended(RequestId),
    /// The coordinator aborts the transaction. A producer that begins anew has to ask again.
    Aborted(Option<RequestId>),
    /// The last record of a transaction.
    Completed(Key),
    /// Ids that are not used any more.
    #[default]
    Expired,
}

/// A write whose result is not known.
#[derive(Clone, Debug, Default)]
pub(super) struct Write {
    event: DeferredEvent,
    /// The id that changes.
    id: u32,
    version: TransactionVersion,
    change: EntryChange,
    /// The ids that expire.
    expired: Vec<u32>,
}

impl TransactionCoordinator {
    /// Writes a change of an id. Until the result is known the id does not change otherwise.
    pub(super) fn write(
        &mut self,
        id: u32,
        change: EntryChange,
        event: DeferredEvent,
        env: &TransactionEnv<'_>,
    ) {
        let Some(metadata) = self.ids.get_mut(id) else { return };
        metadata.pending = Some(change.values.state);
        let write = self.writes.insert(|write| {
            (write.event, write.id, write.version) = (event, id, env.transaction_version);
            write.change = change;
        });
        self.append(write, env);
    }

    /// Writes tombstones for ids.
    pub(super) fn write_tombstones(&mut self, expired: Vec<u32>, env: &TransactionEnv<'_>) {
        let write = self.writes.insert(|write| {
            (write.event, write.expired) = (DeferredEvent::Expired, expired);
        });
        self.append(write, env);
    }

    fn append(&mut self, write: Key, env: &TransactionEnv<'_>) {
        let write = WriteId(write);
        self.effects.push_back(TransactionEffect::Append { write, timestamp: env.time });
    }

    /// Calls `record` with the key and the value of each record of a write. A tombstone has no value.
    ///
    /// Call it before [`appended`](Self::appended), which ends the write. O(bytes).
    pub fn records(&mut self, write: WriteId, mut record: impl FnMut(&[u8], Option<&[u8]>)) {
        let (key, value) = &mut self.buffers;
        let ids = &self.ids;
        let put_key = |id: u32, key: &mut Vec<u8>| {
            let metadata = ids.get(id)?;
            key.clear();
            encode_transaction_key(&metadata.id, key);
            Some(&metadata.entry)
        };
        let Some(write) = self.writes.get(write.0) else { return };
        if let DeferredEvent::Expired = write.event {
            for &id in &write.expired {
                if put_key(id, key).is_some() {
                    record(key, None);
                }
            }
        } else if let Some(entry) = put_key(write.id, key) {
            value.clear();
            encode_transaction_value(entry, &write.change, write.version, value);
            record(key, Some(value));
        }
    }

    /// Reports the end of a write: it is in the log, or the log refused it with this code.
    ///
    /// Each id has at most one write at a time. Writes of different ids may end in any order. O(partitions of the transaction).
    pub fn appended(
        &mut self,
        write: WriteId,
        result: Result<(), ErrorCode>,
        env: &mut TransactionEnv<'_>,
    ) {
        let Some(write) = self.writes.remove(write.0) else { return };
        let &mut Write { event, id, .. } = write;
        match result {
            _ if matches!(event, DeferredEvent::Expired) => {
                let expired = core::mem::take(&mut write.expired);
                self.tombstones_written(&expired, result.is_ok());
            }
            Ok(()) => {
                let Some(metadata) = self.ids.get_mut(id) else { return };
                let (values, former) = (&write.change.values, &metadata.entry.values);
                let is_clock_back = values.updated < former.updated;
                // One that was set when the transaction began.
                let has_deadline = values.started == former.started && metadata.timeout != NEVER;
                metadata.entry.apply_with(&mut write.change, &mut self.lists);
                metadata.pending = None;
                if is_clock_back {
                    self.used.moved_back(id, metadata);
                }
                if let (DeferredEvent::Added(_), false) = (event, has_deadline) {
                    self.schedule_timeout(id, env.now, env);
                }
                self.changed(id, event, env);
            }
            Err(code) => {
                let epoch = write.change.values.producer_epoch;
                write.change.partitions = PartitionChange::Keep;
                self.not_changed(id, epoch, event, TransactionError::not_written(code), env);
            }
        }
    }

    /// A change of an id is in the log.
    fn changed(&mut self, id: u32, event: DeferredEvent, env: &mut TransactionEnv<'_>) {
        match event {
            DeferredEvent::Initialized(request) => {
                let producer = self.ids.get(id).map(|metadata| metadata.entry.values.producer());
                let producer = producer.ok_or(TransactionError::UnknownId);
                self.answer(request, TransactionAnswer::InitProducerId(producer));
            }
            DeferredEvent::Added(request) => {
                self.answer(request, TransactionAnswer::AddPartitions(Ok(())));
            }
            DeferredEvent::Ended(_) | DeferredEvent::Aborted(_) => self.decided(id, event, env),
            DeferredEvent::Completed(completion) => {
                self.completions.remove(completion);
            }
            DeferredEvent::Expired => {}
        }
    }

    /// The log refused a change of an id, which would have had this epoch.
    fn not_changed(
        &mut self,
        id: u32,
        epoch: i16,
        event: DeferredEvent,
        error: TransactionError,
        env: &mut TransactionEnv<'_>,
    ) {
        if let DeferredEvent::Completed(completion) = event {
            self.not_completed(completion, error.code(), env);
            return;
        }
        let Some(metadata) = self.ids.get_mut(id) else { return };
        metadata.pending = None;
        let is_abort = matches!(event, DeferredEvent::Aborted(_));
        // The epoch was raised before the write, and the next try must not raise it again.
        metadata.has_failed_fence |= is_abort && metadata.entry.values.producer_epoch == epoch;
        self.refuse(event, error);
        let pause = if is_abort { ABORT_AGAIN_MS } else { 0 };
        self.schedule_timeout(id, env.now.saturating_add(pause), env);
    }

    /// Answers the request that waits for a write, whose record is not in the log, or may not be.
    pub(super) fn refuse(&mut self, event: DeferredEvent, error: TransactionError) {
        let (request, answer) = match event {
            DeferredEvent::Initialized(request) | DeferredEvent::Aborted(Some(request)) => {
                (request, TransactionAnswer::InitProducerId(Err(error)))
            }
            DeferredEvent::Added(request) => {
                (request, TransactionAnswer::AddPartitions(Err(error)))
            }
            DeferredEvent::Ended(request) => {
                (request, TransactionAnswer::EndTransaction(Err(error)))
            }
            DeferredEvent::Aborted(None) | DeferredEvent::Completed(_) | DeferredEvent::Expired => {
                return;
            }
        };
        self.answer(request, answer);
    }

    /// Refuses all requests that wait for a write, and forgets the writes.
    pub(super) fn refuse_all(&mut self, error: TransactionError) {
        let writes: Vec<Key> = self.writes.keys().collect();
        for write in writes {
            if let Some(&mut Write { event, .. }) = self.writes.remove(write) {
                self.refuse(event, error);
            }
        }
    }
}

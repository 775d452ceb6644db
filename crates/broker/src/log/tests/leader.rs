//! Test helpers that drive a log like the leader of a partition with a single replica.

use crate::log::{LastShutdown, Log, LogContext, LogFolder, RecoveryStats, VerifiedLog};
use crate::records::Codec;
use crate::storage::{CheckpointedOffsets, Checkpoints, DiskReserve, Priority, Removals};
use kafka_coordination::broker::{Appended, IsolationLevel, LogError, LogValidator};
use kafka_coordination::producer::{Attempt, RecordBatch};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicPartition, TransactionVersion};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::{io, iter};

/// The last `Produce` version before `transaction.version` 2 (KIP-890).
const PRODUCE_VERSION: i16 = 11;

pub(crate) fn partition() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

pub(crate) const fn marker(
    producer: ProducerKey,
    commit: bool,
    transaction_version: TransactionVersion,
) -> TransactionMarker {
    TransactionMarker::new(producer, commit, 0, transaction_version)
}

/// The batches in `bytes`.
pub(crate) fn parse(mut bytes: &[u8]) -> impl Iterator<Item = RecordBatch<'_>> {
    iter::from_fn(move || {
        let (batch, rest) = (!bytes.is_empty()).then(|| RecordBatch::read_first(bytes).unwrap())?;
        bytes = rest;
        Some(batch)
    })
}

impl Log {
    pub(crate) fn in_memory(context: &LogContext) -> Self {
        let mut log = Self::new(partition(), context);
        log.state.set_leader_epoch(Some(0));
        log
    }

    /// Verifies the log in `directory`, which also holds its checkpoints.
    pub(crate) fn verify_in(
        context: &LogContext,
        directory: &Path,
        shutdown: LastShutdown,
        high_watermark: i64,
        now: Timestamp,
    ) -> io::Result<VerifiedLog> {
        let reserve = Arc::new(DiskReserve::open(directory.join("reserve"))?);
        let checkpoints = Arc::new(Checkpoints::read(directory, Arc::clone(&reserve))?);
        let offsets = CheckpointedOffsets {
            high_watermark: Some(high_watermark),
            ..checkpoints.get(&partition())
        };
        let folder = LogFolder {
            path: directory.into(),
            topic_id: TopicId::default(),
            removals: Arc::new(Removals::new(directory, Arc::clone(&reserve))),
            reserve,
            checkpoints,
        };
        Self::verify(partition(), context, folder, &[], offsets, shutdown, now)
    }

    pub(crate) fn open_after(
        shutdown: LastShutdown,
        context: &LogContext,
        directory: &Path,
        now: Timestamp,
    ) -> io::Result<(Self, RecoveryStats)> {
        let verified = Self::verify_in(context, directory, shutdown, i64::MAX, now)?;
        let (mut log, recovered) = verified.recover(now)?;
        log.store_checkpoints()?;
        log.state.set_leader_epoch(Some(0));
        Ok((log, recovered))
    }

    /// Opens a log after a crash of the process.
    pub(crate) fn open(
        context: &LogContext,
        directory: &Path,
        now: Timestamp,
    ) -> io::Result<(Self, RecoveryStats)> {
        Self::open_after(LastShutdown::Unclean, context, directory, now)
    }

    pub(crate) fn store_checkpoints(&self) -> io::Result<()> {
        self.local.files.as_ref().map_or(Ok(()), |files| files.folder.checkpoints.store())
    }

    pub(crate) fn shut_down(&mut self) -> io::Result<()> {
        self.flush_for_shutdown().and_then(|()| self.store_checkpoints())
    }

    /// The batches from the log start offset on.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut all = Vec::new();
        let read = self.local.readable().unwrap().for_each_batch(self.start(), |_, bytes| {
            all.extend_from_slice(bytes);
            Ok(ControlFlow::Continue(()))
        });
        read.map(|()| all).unwrap()
    }

    pub(crate) const fn start(&self) -> i64 {
        self.state.start_offset()
    }

    pub(crate) const fn end(&self) -> i64 {
        self.state.end_offset()
    }

    pub(crate) fn last_stable_offset(&self) -> i64 {
        self.state.latest_offset(IsolationLevel::ReadCommitted)
    }

    pub(crate) fn produce(
        &mut self,
        records: &[u8],
        now: Timestamp,
    ) -> Result<Appended, ErrorCode> {
        self.produce_with(&LogValidator::default(), records, now)
    }

    pub(crate) fn produce_with(
        &mut self,
        validator: &LogValidator,
        records: &[u8],
        now: Timestamp,
    ) -> Result<Appended, ErrorCode> {
        let appended = self.append_uncommitted(validator, records, now);
        self.finish_append(appended, now)
    }

    /// Appends a batch as if transaction verification succeeded. The high watermark is unchanged.
    pub(crate) fn append_uncommitted(
        &mut self,
        validator: &LogValidator,
        records: &[u8],
        now: Timestamp,
    ) -> Result<Appended, LogError> {
        let batch =
            validator.validate_with(records, PRODUCE_VERSION, now, &mut Codec(usize::MAX))?;
        self.write(Priority::Normal, now, |state, store| {
            // Verification would reject the late retry of a transaction that has ended.
            match state.append(&batch, Attempt::WITHOUT_CONNECTION, None, now, &mut *store) {
                Err(LogError::Producer(_)) if batch.header().is_transactional => {}
                appended => return appended,
            }
            let admission = state.admission(&batch, now)?;
            let added = kafka_coordination::transaction::TransactionResponse::AddPartitions(Ok(()));
            let admitted =
                admission.map(|it| state.finish_admission(it, added.into())).transpose()?;
            state.append(&batch, Attempt::WITHOUT_CONNECTION, admitted, now, store)
        })
    }

    pub(crate) fn end_transaction(
        &mut self,
        marker: &TransactionMarker,
        now: Timestamp,
    ) -> Result<Appended, ErrorCode> {
        let appended =
            self.write(Priority::Normal, now, |it, store| it.append_marker(marker, now, store));
        self.finish_append(appended, now)
    }

    fn finish_append(
        &mut self,
        appended: Result<Appended, LogError>,
        now: Timestamp,
    ) -> Result<Appended, ErrorCode> {
        self.state.advance_high_watermark(self.end());
        if let Some(start) = self.start_offset_by_size(now) {
            let _ = self.advance_start(start, now);
        }
        appended.map_err(|error| error.code())
    }

    pub(crate) fn delete_records(&mut self, offset: i64, now: Timestamp) -> Result<(), ErrorCode> {
        self.may_delete_records().then_some(()).ok_or(ErrorCode::PolicyViolation)?;
        let _ = self.advance_start(offset, now);
        self.store_checkpoints().map_err(|_| ErrorCode::KafkaStorageError)
    }

    pub(crate) fn enforce_retention(&mut self, now: Timestamp) -> io::Result<()> {
        let start = self.start_offset_by_retention(now);
        self.advance_start(start.unwrap_or(0), now)
    }

    fn advance_start(&mut self, offset: i64, now: Timestamp) -> io::Result<()> {
        self.state.advance_start_offset(offset);
        self.delete_below_start(now)
    }
}

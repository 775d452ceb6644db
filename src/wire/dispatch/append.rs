//! The calls for one partition of a `Produce` request: the append, and the wait for the high
//! watermark.

use alloc::boxed::Box;
use bytes::Bytes;

use super::call::{ReplyKind, check_log};
use super::produce::Arrival;
use super::{CallId, Reply};
use crate::broker::{
    Admission, AdmissionOutcome, Admitted, Appended, Checked, Decompress, DetachedBatch, LogBatch,
    LogError, LogValidator, NOT_STORED, OwnedBatch, PartitionLog, PendingWrite, Provisional,
    RecordCodec, ValidBatch, WriteBuilder, WriteStart,
};
use crate::codec::RecordBatch;
use crate::error_code::ErrorCode;
use crate::events::error;
use crate::producer::{Append, Attempt, is_damaged};
use crate::time::Timestamp;
use crate::topic::{TopicId, TopicPartition};
#[cfg(feature = "cluster")]
use crate::{
    broker::Replication,
    partition::{Acks, Partition, PendingAppend},
    request_id::RequestId,
    time::Monotonic,
};

/// The error for a batch that may be stored. After most others clients take the batch for not stored,
/// and franz-go gives its sequences to other records, which would count as duplicates.
pub(super) const UNKNOWN_OUTCOME: ErrorCode = ErrorCode::RequestTimedOut;

/// The records for one partition of a `Produce` request. [Validate](Self::validate) them, and
/// [append](PreparedAppend) the result.
///
/// The partition is in the metadata image. A broker that has no log for it replies with
/// `NOT_LEADER_OR_FOLLOWER`.
#[derive(Debug)]
#[must_use = "the request waits for its reply"]
pub struct AppendCall {
    pub(super) id: CallId,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) records: Bytes,
    pub(super) version: i16,
    pub(super) acks: i16,
    pub(super) timeout_ms: i32,
    /// `Some` if an earlier call for these records has started a transaction verification.
    pub(super) verification: Option<Box<Verification>>,
    pub(super) attempt: Attempt,
    pub(super) arrival: Arrival,
}

/// What a batch keeps while its transaction coordinator is asked.
#[derive(Debug)]
pub(super) struct Verification {
    /// `None` if the batch was re-encoded. The copy can be far larger than the request, so it is
    /// made again after the wait.
    batch: Option<DetachedBatch>,
    pub(super) ended: Option<(Admission, AdmissionOutcome)>,
}

/// The result of an [`AppendCall`].
#[derive(Debug)]
pub(super) enum AppendResult {
    Appended {
        base_offset: i64,
        append_time_ms: i64,
        log_start_offset: i64,
        wait: Option<Wait>,
    },
    Rejected(Rejection),
    /// The call has to be repeated after this verification.
    Unverified(Box<(AppendCall, Admission)>),
}

/// What the response to a write waits for.
#[derive(Debug)]
pub(super) enum Wait {
    HighWatermark(CommitCall),
    #[cfg(feature = "cluster")]
    Replication,
}

#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) error: LogError,
    /// The log start offset, or -1. A producer uses it to tell lost records from deleted records.
    pub(super) log_start_offset: i64,
}

impl From<LogError> for Rejection {
    fn from(error: LogError) -> Self {
        Self { error, log_start_offset: -1 }
    }
}

impl AppendCall {
    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The id of the partition's topic. A host that deletes topics finds the log by it, since only
    /// a `Replication` knows a log's topic id.
    pub const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// Validates the records with the topic's config, as [`LogValidator::validate`] does. It needs
    /// no lock on the log. If they are invalid, the next steps store nothing and build the error.
    /// O(bytes).
    pub fn validate(
        self,
        validator: &LogValidator,
        now: Timestamp,
        decompress: Decompress<'_>,
    ) -> PreparedAppend {
        self.prepare(|records, version| validator.validate(records, version, now, decompress))
    }

    /// Like [`validate`](Self::validate), for a host that [re-encodes](LogValidator::validate_with)
    /// batches.
    pub fn validate_with(
        self,
        validator: &LogValidator,
        now: Timestamp,
        codec: &mut dyn RecordCodec,
    ) -> PreparedAppend {
        self.prepare(|records, version| validator.validate_with(records, version, now, codec))
    }

    fn prepare(
        mut self,
        validate: impl FnOnce(&[u8], i16) -> Result<ValidBatch<'_>, LogError>,
    ) -> PreparedAppend {
        let batch = match self.verification.as_mut().and_then(|it| it.batch.take()) {
            Some(batch) => Ok(batch),
            None => validate(&self.records, self.version).map(DetachedBatch::new),
        };
        // Only the validator can tell: a host may respond with that code for reasons of its own.
        if batch.as_ref().is_err_and(|error| is_damaged(&self.records, error)) {
            self.arrival.mark_damaged();
        }
        PreparedAppend {
            call: self,
            batch,
            #[cfg(feature = "cluster")]
            pending: None,
            progress: None,
        }
    }

    fn is_one_batch(&self) -> bool {
        RecordBatch::read_first(&self.records).is_ok_and(|(_, rest)| rest.is_empty())
    }

    /// Adds the log start offset to an error of the append, if Kafka's response has it.
    fn reject(&self, error: LogError, log: &PartitionLog) -> Rejection {
        let has_start_offset = self.is_one_batch()
            && !matches!(
                error.code(),
                ErrorCode::CorruptMessage
                    | ErrorCode::KafkaStorageError
                    | ErrorCode::MessageTooLarge
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::RecordListTooLarge
                    | ErrorCode::UnsupportedCompressionType
            );
        let log_start_offset = if has_start_offset { log.start_offset() } else { -1 };
        Rejection { error, log_start_offset }
    }
}

/// An [`AppendCall`] after the validation of its records.
///
/// Lock the log, and call [`append`](Self::append) and [`finish`](Self::finish). If the log is open
/// in a `Replication`, call `begin_replicated`, `append` and `finish_replicated`. If a step is left
/// out, or gets the log of another partition, an error is logged and the partition fails.
///
/// With storage that assigns the offsets, [`begin_write`](Self::begin_write) and
/// [`written`](Self::written) take the place of `append`. A
/// [`CombinedAppend`](super::CombinedAppend) stores many appends in one write.
#[derive(Debug)]
#[must_use = "the request waits for its reply"]
pub struct PreparedAppend {
    call: AppendCall,
    batch: Result<DetachedBatch, LogError>,
    /// `Some` after `begin_replicated`.
    #[cfg(feature = "cluster")]
    pending: Option<Result<(PendingAppend, RequestId), ErrorCode>>,
    /// `Some` after `append`.
    progress: Option<Result<Progress, Rejection>>,
}

#[derive(Debug)]
enum Progress {
    Appended(Appended),
    Writing(Box<PendingWrite>),
    /// A `CombinedAppend` has the result.
    Combined,
    Unverified(Admission),
}

/// What follows the checks of a [`PreparedAppend`].
enum Clearance {
    Cleared(Option<Admitted>),
    Unverified(Admission),
}

impl PreparedAppend {
    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.call.partition
    }

    /// The size of the batch as it is stored, or 0 if it is invalid.
    pub fn size_bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, |it| it.attach(&self.call.records).size_bytes())
    }

    /// Appends the batch with [`PartitionLog::append`], which calls `store` at most once. Returns
    /// its result, for the host's metrics and to wake fetches. Read `now` while the log is locked:
    /// it is the batch's `LogAppendTime`, which costs O(bytes). Otherwise O(1).
    ///
    /// Returns `None` if the batch is rejected, or has to wait for its transaction coordinator. The
    /// reply tells the exchange which.
    pub fn append(
        &mut self,
        log: &mut PartitionLog,
        now: Timestamp,
        store: impl FnOnce(&LogBatch<'_>) -> Result<(), ErrorCode>,
    ) -> Option<Appended> {
        if self.progress.is_none() {
            let checked = self.check(log, None, now);
            self.progress = Some(self.try_append(log, checked, |log, batch, attempt, admitted| {
                log.append(batch, attempt, admitted, now, store).map(Progress::Appended)
            }));
        }
        self.appended().cloned()
    }

    /// The first step of an append to storage that assigns the offsets, as
    /// [`PartitionLog::begin_write`]. Returns the batch to write, or `None` if it is rejected, is a
    /// duplicate, or has to wait for its transaction coordinator. O(1).
    ///
    /// Report the write with [`written`](Self::written) or [`refused`](Self::refused), or not at all
    /// if its outcome is unknown, for which the partition gets `REQUEST_TIMED_OUT`. In each case,
    /// [`finish`](Self::finish) follows. [`PendingWrite`] has the rules, also for a future that is
    /// dropped between the steps.
    pub fn begin_write(&mut self, log: &mut PartitionLog, now: Timestamp) -> Option<&OwnedBatch> {
        if self.progress.is_some() {
            return None;
        }
        let checked = self.check(log, None, now);
        let progress = self.try_append(log, checked, |log, batch, attempt, admitted| {
            Ok(match log.begin_write(batch, attempt, admitted, now)? {
                WriteStart::Duplicate(appended) => Progress::Appended(appended),
                WriteStart::New(write) => Progress::Writing(Box::new(write)),
            })
        });
        match self.progress.insert(progress) {
            Ok(Progress::Writing(write)) => Some(write.batch()),
            _ => None,
        }
    }

    /// Reports where the batch of [`begin_write`](Self::begin_write) is stored, as
    /// [`PendingWrite::written`]. Returns what [`append`](Self::append) does. O(1).
    pub fn written(
        &mut self,
        log: &mut PartitionLog,
        base_offset: i64,
        now: Timestamp,
    ) -> Option<Appended> {
        let written = self.take_write()?.written(log, base_offset, now);
        self.progress = Some(written.map(Progress::Appended).map_err(Into::into));
        self.appended().cloned()
    }

    /// Reports that the batch of [`begin_write`](Self::begin_write) will never be stored, as
    /// [`PendingWrite::refused`]. The partition gets `KAFKA_STORAGE_ERROR`. O(1).
    pub fn refused(&mut self, log: &mut PartitionLog) {
        if let Some(write) = self.take_write() {
            write.refused(log);
            self.progress = Some(Err(NOT_STORED.into()));
        }
    }

    /// Checks the batch after those of `write`. Returns its result, if that depends on the write.
    pub(super) fn join<T>(
        &mut self,
        write: &mut WriteBuilder<T>,
        log: &mut PartitionLog,
        now: Timestamp,
    ) -> Option<Provisional> {
        if self.progress.is_some() {
            return None;
        }
        let checked = self.check(log, Some(write.staged()), now);
        let mut provisional = None;
        self.progress = Some(self.try_append(log, checked, |log, batch, attempt, admitted| {
            Ok(match write.check(log, batch, attempt, admitted)? {
                Checked::Duplicate(appended) => Progress::Appended(appended),
                Checked::Provisional(result) => {
                    provisional = Some(result);
                    Progress::Combined
                }
            })
        }));
        provisional
    }

    /// Builds the reply after the write that the batch has [joined](Self::join).
    pub(super) fn finish_with(
        mut self,
        result: Result<Appended, LogError>,
        log: &PartitionLog,
    ) -> Reply {
        let progress = result.map(Progress::Appended).map_err(|it| self.call.reject(it, log));
        self.progress = Some(progress);
        self.finish(log)
    }

    fn take_write(&mut self) -> Option<Box<PendingWrite>> {
        match self.progress.take_if(|it| matches!(it, Ok(Progress::Writing(_))))? {
            Ok(Progress::Writing(write)) => Some(write),
            _ => None,
        }
    }

    const fn appended(&self) -> Option<&Appended> {
        if let Some(Ok(Progress::Appended(it))) = &self.progress { Some(it) } else { None }
    }

    /// Builds the reply. With `acks=all` a [`CommitCall`] follows, unless the log's high watermark
    /// has passed the batch. So a host whose `store` is synchronous advances it first. If the log
    /// is open in a [`WriteQueue`](crate::broker::WriteQueue), `acks=1` waits in the same way. O(1).
    ///
    /// If the log has been replaced or needs recovery since the append, the batch may be stored or not,
    /// and the partition gets `REQUEST_TIMED_OUT`. If only its leader epoch has ended, the partition
    /// gets `NOT_LEADER_OR_FOLLOWER`.
    ///
    /// Deviation: Kafka responds with `KAFKA_STORAGE_ERROR` also if the batch may be stored.
    pub fn finish(self, log: &PartitionLog) -> Reply {
        if let Err(code) = check_log(log, self.partition(), false) {
            return code.into();
        }
        if let Some(appended) = self.appended().filter(|it| !it.epoch.is_current(log)) {
            return epoch_has_ended(appended, log);
        }
        let wait = self.uncommitted(log, false).map(|appended| {
            let (id, partition) = (self.call.id.next_step(), self.partition().clone());
            // As in Kafka, only `acks=all` has a timeout. A producer with `acks=1` has no reason to
            // set one, and would store its records again after each.
            let timeout_ms = if self.call.acks == -1 { self.call.timeout_ms } else { i32::MAX };
            let appended = appended.clone();
            Wait::HighWatermark(CommitCall { id, partition, appended, timeout_ms })
        });
        self.into_reply(log, wait)
    }

    /// Whether the leader accepts a write, or `None` if `Replication` has not been asked.
    #[cfg_attr(not(feature = "cluster"), allow(clippy::unused_self, reason = "as with `cluster`"))]
    fn replication_check(&self) -> Option<Result<(), ErrorCode>> {
        #[cfg(feature = "cluster")]
        return self.pending.as_ref().map(|it| it.as_ref().map(|_| ()).map_err(|code| *code));
        #[cfg(not(feature = "cluster"))]
        None
    }

    /// Calls `append` if the batch is cleared for it.
    fn try_append(
        &self,
        log: &mut PartitionLog,
        checked: Result<Clearance, Rejection>,
        append: impl FnOnce(
            &mut PartitionLog,
            &ValidBatch<'_>,
            Attempt,
            Option<Admitted>,
        ) -> Result<Progress, LogError>,
    ) -> Result<Progress, Rejection> {
        let admitted = match checked? {
            Clearance::Unverified(admission) => return Ok(Progress::Unverified(admission)),
            Clearance::Cleared(admitted) => admitted,
        };
        let call = &self.call;
        // The request may have begun before the damage in an earlier one was found.
        let attempt = if call.arrival.follows_damage() { Attempt::CLOSED } else { call.attempt };
        let batch = self.batch.as_ref().map_err(Clone::clone);
        let progress =
            batch.and_then(|it| append(log, &it.attach(&call.records), attempt, admitted));
        progress.map_err(|error| call.reject(error, log))
    }

    /// The checks before the log's own. `staged` has the batches before this one in a combined write.
    fn check(
        &mut self,
        log: &mut PartitionLog,
        staged: Option<&Append>,
        now: Timestamp,
    ) -> Result<Clearance, Rejection> {
        let not_stored = |code| LogError::Storage { code };
        let replication_check = self.replication_check();
        check_log(log, self.partition(), replication_check.is_some()).map_err(not_stored)?;
        let leader_check = match replication_check {
            Some(check) => check.map_err(not_stored),
            None => log.leader_epoch().map(|_| ()).ok_or(LogError::NotLeader),
        };
        let ended = self.call.verification.take().and_then(|it| it.ended);
        let admitted = ended.map(|(it, outcome)| log.finish_admission(it, outcome)).transpose()?;
        let call = &self.call;
        let batch = match &self.batch {
            Ok(batch) => batch.attach(&call.records),
            Err(error) => {
                // Kafka checks the framing and the codec first, then the leader, then the rest.
                let is_early =
                    !call.is_one_batch() || error.code() == ErrorCode::UnsupportedCompressionType;
                let leader_error = leader_check.err().filter(|_| !is_early);
                return Err(call.reject(leader_error.unwrap_or_else(|| error.clone()), log));
            }
        };
        let header = batch.header();
        // The log does not have the transaction yet if its first batch is in the same write.
        let entry = staged.and_then(|it| it.staged_entry(header.producer_id));
        if admitted.is_none()
            && !entry.is_some_and(|it| it.is_in_transaction(header.producer_epoch))
            && let Some(admission) = log.admission(&batch, now)?
        {
            return Ok(Clearance::Unverified(admission));
        }
        leader_check.map_err(|error| call.reject(error, log))?;
        Ok(Clearance::Cleared(admitted))
    }

    /// The appended batch, if the response has to wait for the high watermark.
    fn uncommitted(&self, log: &PartitionLog, awaits_sync: bool) -> Option<&Appended> {
        let waits = awaits_sync || self.call.acks == -1 || self.call.acks == 1 && log.is_queued();
        self.appended().filter(|it| waits && it.offsets.end > log.high_watermark())
    }

    fn into_reply(self, log: &PartitionLog, wait: Option<Wait>) -> Reply {
        let Self { mut call, batch, progress, .. } = self;
        let id = call.id;
        let result = match progress {
            Some(Ok(Progress::Appended(appended))) => {
                let has_append_time = batch.is_ok_and(|it| it.has_append_time());
                let timestamp = appended.max_timestamp.as_millis();
                AppendResult::Appended {
                    base_offset: appended.offsets.start,
                    append_time_ms: if has_append_time { timestamp } else { -1 },
                    log_start_offset: log.start_offset(),
                    wait,
                }
            }
            Some(Ok(Progress::Unverified(admission))) => {
                let batch = batch.ok().filter(|it| !it.is_reencoded());
                call.verification = Some(Box::new(Verification { batch, ended: None }));
                AppendResult::Unverified(Box::new((call, admission)))
            }
            Some(Ok(Progress::Writing(_) | Progress::Combined)) => {
                return UNKNOWN_OUTCOME.into();
            }
            Some(Err(rejection)) => AppendResult::Rejected(rejection),
            None => {
                error!(partition = ?call.partition, "an append was finished before it was made");
                return ErrorCode::UnknownServerError.into();
            }
        };
        Reply(ReplyKind::Append(id, result))
    }
}

#[cfg(feature = "cluster")]
#[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
impl PreparedAppend {
    /// Checks the leader and the ISR, before the [append](Self::append). Each call needs its own
    /// `request` id. Keep the log locked until [`finish_replicated`](Self::finish_replicated);
    /// `replication` need not stay locked. O(replicas).
    pub fn begin_replicated(
        &mut self,
        replication: &Replication,
        log: &mut PartitionLog,
        request: RequestId,
    ) {
        let AppendCall { topic_id, acks, timeout_ms, .. } = self.call;
        let acks = if acks == -1 { Acks::All { request, timeout_ms } } else { Acks::Leader };
        self.pending = Some(replication.begin_produce(log, topic_id, acks).map(|it| (it, request)));
    }

    /// Reports the append to `replication`, whose effects the host polls afterwards. Returns the
    /// reply, and whether the batch awaits replication. O(replicas + log delayed operations).
    ///
    /// If it does, pass the [`ProduceResponse`](crate::broker::ReplicationEffect::ProduceResponse)
    /// for `request` to [`ProduceExchange::replicated`](super::ProduceExchange::replicated).
    /// Otherwise that effect can be ignored.
    pub fn finish_replicated(
        mut self,
        replication: &mut Replication,
        log: &mut PartitionLog,
        now: Monotonic,
    ) -> (Reply, bool) {
        if let Err(code) = check_log(log, self.partition(), true) {
            return (code.into(), false);
        }
        // No replica has the batch, so even `acks=1` must not be acknowledged before the sync.
        let awaits_sync = replication.partition(log).is_some_and(Partition::awaits_sync);
        if let Some(Ok(Progress::Appended(appended))) = &self.progress {
            let pending = self.pending.take().and_then(Result::ok).map(|(mut pending, request)| {
                if awaits_sync {
                    pending.await_commit(request);
                }
                pending
            });
            // This fails if the partition was closed while the batch was stored.
            if pending.is_none_or(|it| replication.appended(it, log, appended, now).is_err()) {
                self.progress = Some(Err(LogError::NotLeader.into()));
            }
        }
        let waits = self.uncommitted(log, awaits_sync).is_some();
        (self.into_reply(log, waits.then_some(Wait::Replication)), waits)
    }
}

/// A batch whose response waits for its commit, in a log that is not open in a `Replication`.
///
/// [Poll](Self::poll) it at once, and whenever the log's high watermark or leader epoch has
/// changed, or the log has been recovered. After the [timeout](Self::timeout_ms), reply with
/// `REQUEST_TIMED_OUT`.
#[derive(Debug)]
#[must_use = "the request waits for its reply"]
pub struct CommitCall {
    pub(super) id: CallId,
    partition: TopicPartition,
    appended: Appended,
    timeout_ms: i32,
}

impl CommitCall {
    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The request's timeout, which may be 0 or less. It does not apply to `acks=1`, which gets `i32::MAX`.
    pub const fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    /// Returns the reply, if the batch is committed. If its log has been replaced or needs recovery, the
    /// reply is `REQUEST_TIMED_OUT`. If only the leader epoch has ended, it is
    /// `NOT_LEADER_OR_FOLLOWER`. O(1).
    pub fn poll(&self, log: &PartitionLog) -> Option<Reply> {
        if let Err(code) = check_log(log, &self.partition, false) {
            return Some(code.into());
        }
        Some(match self.appended.poll(log)? {
            Ok(()) => Reply(ReplyKind::Committed(self.id)),
            Err(_) => epoch_has_ended(&self.appended, log),
        })
    }
}

/// The reply for a batch whose log or leader epoch is not the current one.
fn epoch_has_ended(appended: &Appended, log: &PartitionLog) -> Reply {
    if appended.epoch.is_lost(log) {
        UNKNOWN_OUTCOME.into()
    } else {
        ErrorCode::NotLeaderOrFollower.into()
    }
}

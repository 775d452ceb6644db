//! The first checks of a client's batch, and the order of the batches of one connection.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::refusals::BatchSequence;
use crate::codec::{BatchHeader, RecordBatch, RecordBatchError};
use crate::error_code::ErrorCode;
use crate::events::{info, warn};

/// What the host does about a batch that is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(clippy::exhaustive_enums, reason = "a request gets a response, or none")]
#[must_use = "the client has to learn of it"]
pub enum BatchRejection {
    /// Respond with this error for the partition. With `acks=0`, close the connection instead.
    #[error("the batch is rejected: {0}")]
    Respond(ErrorCode),
    /// Close the connection without a response. The client then sends its batches again, in order.
    ///
    /// Only a batch with a producer id gets this, and then so does each later one of its
    /// connection. So a host that keeps the connection open loses nothing, but its client stalls.
    #[error("the connection has to be closed, so that the client sends its batches again")]
    Close,
}

/// Checks the batches of one client's connection, and keeps them from overtaking one that has failed.
///
/// Create it with the socket, and keep it for as long: a new value does not know of an earlier
/// failure. Once it is dropped, those of its batches that have a producer id are rejected.
#[derive(Debug, Default)]
pub struct ProducerConnection {
    failures: Arc<Failures>,
}

/// The failures of a connection's batches that no partition remembers. No flag is ever cleared.
#[derive(Debug, Default)]
struct Failures {
    /// Whether a batch has failed that the next could overtake, so that none may be stored any more.
    has_gap: AtomicBool,
    /// Whether a batch was refused for a missing partition. Which one that was is not known.
    missed_partition: AtomicBool,
    /// Whether the sequence 0 can follow such a batch.
    missed_before_zero: AtomicBool,
}

impl ProducerConnection {
    /// The state of a new connection.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks the records of one partition of a `Produce` request: they are one batch, with the
    /// right checksum, as a client may send it. The records inside the batch are not read. O(bytes).
    ///
    /// Call it before anything else can fail, even before you look for the partition. It needs no
    /// lock. `bytes` can be a `Vec<u8>`, or a `Bytes` of the crate `bytes`. Neither is copied.
    ///
    /// # Errors
    /// `INVALID_RECORD`, also for a control batch, or `CORRUPT_MESSAGE`. Clients retry after the
    /// latter, so the next batch with a producer id gets [`Close`](BatchRejection::Close).
    pub fn check(&self, bytes: impl Into<Bytes>) -> Result<ClientBatch, BatchRejection> {
        let bytes = bytes.into();
        let header = read_client_header(&bytes).map_err(|error| {
            info!(%error, "batch refused");
            // The producer id of a damaged batch may be damaged too, so it decides nothing.
            if error.code().is_retriable() {
                self.failures.has_gap.store(true, Ordering::SeqCst);
            }
            BatchRejection::Respond(error.code())
        })?;
        // Consumers would take it for a marker.
        if header.is_control {
            return Err(BatchRejection::Respond(ErrorCode::InvalidRecord));
        }
        let turn = Turn((header.producer_id >= 0).then(|| Arc::clone(&self.failures)));
        turn.check()?;
        Ok(ClientBatch { bytes, header, turn, keeps_place: false })
    }
}

impl Drop for ProducerConnection {
    fn drop(&mut self) {
        self.failures.has_gap.store(true, Ordering::SeqCst);
    }
}

fn read_client_header(bytes: &[u8]) -> Result<BatchHeader, RecordBatchError> {
    let records = RecordBatch::read(bytes)?;
    records.check_checksum()?;
    records.check_from_client()?;
    Ok(*records.header())
}

/// A batch that has passed [`ProducerConnection::check`]. It borrows nothing.
///
/// Pass it to [`begin_write`](super::PartitionProducers::begin_write), to
/// [`refuse`](super::PartitionProducers::refuse), or to
/// [`refuse_missing`](super::PartitionProducers::refuse_missing). If a batch with a producer id is
/// dropped instead, the next one of its connection gets [`Close`](BatchRejection::Close).
#[derive(Debug)]
#[must_use = "a batch that is dropped closes its connection"]
pub struct ClientBatch {
    pub(super) bytes: Bytes,
    header: BatchHeader,
    pub(super) turn: Turn,
    /// Whether a busy partition has remembered it as refused, so that no later batch overtakes it.
    pub(super) keeps_place: bool,
}

impl ClientBatch {
    /// The batch as the client has sent it, for further checks of the host. O(1).
    pub fn records(&self) -> RecordBatch<'_> {
        RecordBatch::from_parts(self.header, &self.bytes)
    }

    /// Rejects the batch in a host that calls [`judge`](super::judge). A host of
    /// [`PartitionProducers`](super::PartitionProducers) calls its `refuse` or `refuse_missing`
    /// instead, which are remembered. O(1).
    ///
    /// Nothing remembers this call. So if clients retry after `code`, and the batch has a producer id,
    /// the result is [`Close`](BatchRejection::Close). That holds up the client's other partitions
    /// too. After any other code, a new producer's next batch can overtake this one.
    pub fn reject(self, code: ErrorCode) -> BatchRejection {
        let code = error_or_unknown(code);
        if code.is_retriable() && self.turn.0.is_some() {
            info!(producer_id = self.header.producer_id, %code, "a refusal closes its connection");
            return BatchRejection::Close;
        }
        self.turn.end();
        BatchRejection::Respond(code)
    }

    /// Reports that the log has the batch, so that later ones may follow. It is only for a host that
    /// calls [`judge`](super::judge) in place of
    /// [`begin_write`](super::PartitionProducers::begin_write). O(1).
    pub fn mark_stored_after_judge(self) {
        if self.turn.has(|it| &it.missed_partition) {
            // Only `begin_write` keeps the order after that call. The turn's gap closes the connection.
            warn!(
                host_must = "ClientBatch::reject",
                "A host of judge has called refuse_missing. A batch may have overtaken another."
            );
            return;
        }
        self.turn.end();
    }

    /// Lets each partition know that it may be the one that this batch has missed.
    pub(super) fn miss_partition(self) {
        if let Some(failures) = &self.turn.0 {
            failures.missed_partition.store(true, Ordering::SeqCst);
            if BatchSequence::of_header(&self.header).is_some_and(BatchSequence::precedes_zero) {
                failures.missed_before_zero.store(true, Ordering::SeqCst);
            }
        }
        self.turn.end();
    }
}

/// A rejection with the code 0 would acknowledge a batch that is not stored.
pub(super) fn error_or_unknown(code: ErrorCode) -> ErrorCode {
    if code != ErrorCode::None {
        return code;
    }
    warn!(
        host_must = "pass an error code other than NONE",
        "A batch was rejected without an error. Its response has UNKNOWN_SERVER_ERROR."
    );
    ErrorCode::UnknownServerError
}

/// A batch's place in the order of its connection, if it has a producer id. Unless it is
/// [ended](Self::end), dropping it leaves a gap. So each path that forgets a batch is safe.
#[derive(Debug)]
pub(super) struct Turn(Option<Arc<Failures>>);

impl Turn {
    /// Identifies the connection, for as long as a turn of it exists.
    pub(super) fn address(&self) -> Option<usize> {
        self.0.as_ref().map(|it| Arc::as_ptr(it).addr())
    }

    fn has(&self, flag: impl Fn(&Failures) -> &AtomicBool) -> bool {
        self.0.as_ref().is_some_and(|it| flag(it).load(Ordering::SeqCst))
    }

    pub(super) fn has_gap(&self) -> bool {
        self.has(|it| &it.has_gap)
    }

    /// Whether `batch` may have been sent behind one that has missed its partition.
    pub(super) fn may_follow_missed(&self, batch: BatchSequence) -> bool {
        // A producer's first batch for a healthy partition must not cost a retry.
        self.has(|it| if batch.is_zero() { &it.missed_before_zero } else { &it.missed_partition })
    }

    /// Fails if the batch may follow a gap.
    pub(super) fn check(&self) -> Result<(), BatchRejection> {
        if self.has_gap() {
            info!("a batch may follow one that has failed, and closes its connection");
            return Err(BatchRejection::Close);
        }
        Ok(())
    }

    /// Moves the place out, so that dropping this value leaves no gap.
    pub(super) const fn take(&mut self) -> Self {
        Self(self.0.take())
    }

    /// Lets later batches follow: this one is stored, or its client will not send it again.
    pub(super) fn end(mut self) {
        self.0 = None;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(failures) = &self.0 {
            failures.has_gap.store(true, Ordering::SeqCst);
        }
    }
}

//! The first checks of a client's batch, and the order of the batches of one connection.

use bytes::Bytes;

use super::attempt::{Attempt, BatchSequence};
use super::notes::{NoteKey, Notes, Receipt, TopicKey};
use crate::codec::{BatchHeader, Compression, RecordBatch, RecordBatchError};
use crate::error_code::ErrorCode;
use crate::events::info;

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

impl From<ErrorCode> for BatchRejection {
    fn from(code: ErrorCode) -> Self {
        Self::Respond(code)
    }
}

/// Checks the batches of one client's connection, and keeps them in
/// [their order](super#the-order-of-batches).
///
/// **Create it with the socket, and keep it for as long.** A new value does not know of an earlier
/// failure, so one for each request loses records without a sign. Once it is dropped, those of its
/// batches that have a producer id are rejected.
#[derive(Debug, Default)]
pub struct ProducerConnection {
    notes: Notes,
    has_damaged_batch: bool,
}

impl ProducerConnection {
    /// The state of a new connection.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks the records of one partition of a `Produce` request: they are one batch, with the
    /// right checksum, as a client may send it. O(bytes).
    ///
    /// An uncompressed batch must have as many records as it claims, and within its offsets, or they would
    /// share offsets with the next batch. Compressed records are not read, so check their count yourself if you have the codecs.
    ///
    /// Call it in the order of arrival and before anything else can fail, even before you look for the
    /// partition. It needs no lock. `bytes` can be a `Vec<u8>`, or a `Bytes` of the crate `bytes`.
    /// Neither is copied.
    ///
    /// `topic` is the topic's name, also if the request has only its id. If you do not know that id,
    /// close the connection in place of a response, since its batch cannot be noted under the name.
    /// Two logs must never share a `topic` and a `partition`, or a success in one would let a batch
    /// overtake a failed one in the other.
    ///
    /// # Errors
    /// `INVALID_RECORD`, also for a control batch, or `CORRUPT_MESSAGE`. Clients retry after the
    /// latter, so the next batch with a producer id gets [`Close`](BatchRejection::Close). So does one
    /// beyond the [limit on failed batches](super#the-order-of-batches).
    pub fn check(
        &mut self,
        topic: &str,
        partition: i32,
        bytes: impl Into<Bytes>,
    ) -> Result<ClientBatch, BatchRejection> {
        let bytes = bytes.into();
        let header = match read_client_header(&bytes) {
            Ok(header) => header,
            Err(error) => return Err(self.reject(topic, partition, &bytes, &error)),
        };
        let (attempt, receipt) = self.note(topic, partition, &header)?;
        // Consumers would take it for a marker.
        if header.is_control {
            return Err(ErrorCode::InvalidRecord.into());
        }
        Ok(ClientBatch { bytes, header, attempt, receipt })
    }

    #[inline]
    fn note(
        &mut self,
        topic: &str,
        partition: i32,
        header: &BatchHeader,
    ) -> Result<(Attempt, Receipt), BatchRejection> {
        let Some(sequence) = BatchSequence::of(header) else {
            return Ok((Attempt::WITHOUT_CONNECTION, Receipt::NONE));
        };
        let (producer_id, topic) = (header.producer_id, TopicKey::of(topic));
        let key = NoteKey { producer_id, partition, is_unknown_id: false, topic };
        let noted = self.notes.add(key, TopicKey::default(), sequence);
        if self.has_damaged_batch || self.notes.is_full() {
            info!("a batch may follow a failed one that has no note, and closes its connection");
            return Err(BatchRejection::Close);
        }
        Ok(noted)
    }

    #[cold]
    fn reject(
        &mut self,
        topic: &str,
        partition: i32,
        bytes: &[u8],
        error: &RecordBatchError,
    ) -> BatchRejection {
        info!(%error, "batch refused");
        if error.code() == ErrorCode::CorruptMessage {
            // The producer id and the sequence may be damaged too, so a note would hold nothing back.
            self.has_damaged_batch = true;
        } else if let Ok((first, _)) = RecordBatch::read_first(bytes)
            && let Err(close) = self.note(topic, partition, first.header())
        {
            return close;
        }
        error.code().into()
    }
}

impl Drop for ProducerConnection {
    fn drop(&mut self) {
        // The client's next connection may have sent the same batches, and knows nothing of these.
        self.notes.mark_dropped();
    }
}

fn read_client_header(bytes: &[u8]) -> Result<BatchHeader, RecordBatchError> {
    let records = RecordBatch::read(bytes)?;
    records.check_checksum()?;
    records.check_from_client()?;
    if records.header().compression == Compression::None {
        let count = records.header().count;
        for record in records.records()? {
            let offset_delta = record?.offset_delta;
            if !(0..count).contains(&offset_delta) {
                return Err(RecordBatchError::ClientOffsetDelta { count, offset_delta });
            }
        }
    }
    Ok(*records.header())
}

/// A batch that has passed [`ProducerConnection::check`]. It borrows nothing.
///
/// Pass it to [`begin_write`](super::PartitionProducers::begin_write) or to
/// [`submit`](super::ProducerQueue::submit), or pass its [`attempt`](Self::attempt) to a lower level.
/// To respond with an error of your own, just drop it.
#[derive(Debug)]
#[must_use = "the batch is not stored yet"]
pub struct ClientBatch {
    pub(super) bytes: Bytes,
    header: BatchHeader,
    attempt: Attempt,
    pub(super) receipt: Receipt,
}

impl ClientBatch {
    /// The batch as the client has sent it, for further checks of the host. O(1).
    pub fn records(&self) -> RecordBatch<'_> {
        RecordBatch::from_parts(self.header, &self.bytes)
    }

    /// The value for [`Origin::Client`](super::Origin::Client), and for the appends of a
    /// [`PartitionLog`](crate::broker::PartitionLog). Call it under the partition's lock, since it
    /// also says whether the connection has been dropped meanwhile. O(1).
    #[inline]
    pub fn attempt(&self) -> Attempt {
        if self.receipt.is_connection_dropped() { Attempt::CLOSED } else { self.attempt }
    }

    /// Takes over the report of the batch's success. A host of a lower level always does that. A host
    /// of [`PartitionProducers`](super::PartitionProducers) does it if it waits for replicas or for a
    /// later sync, since that type would confirm the batch once it is written. O(1).
    #[must_use = "confirm it once the batch's success is final"]
    pub fn take_receipt(&mut self) -> Receipt {
        self.receipt.split_off()
    }
}

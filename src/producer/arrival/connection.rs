//! A client's batch from its arrival to its validation, and the order of the batches of one connection.

use alloc::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::log_error::LogError;
use super::log_validator::{LogValidator, is_damaged, only_batch};
use super::notes::{MAX_FAILED, NoteKey, Notes, Receipt, TopicKey};
use super::record_codec::{Decompress, DecompressOnlyCodec, RecordCodec};
use super::run::BatchSpan;
use crate::codec::{BatchHeader, RecordBatch, set_length_and_crc};
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::producer::rules::attempt::Attempt;
use crate::time::Timestamp;
use crate::topic::TopicId;

/// Store nothing of this request, and read no further one. **Send the responses to the earlier
/// requests, and then close the connection.** The client sends its other batches again, in order.
///
/// Each later request gets this too. So a host that keeps the connection open loses nothing, but its
/// client stalls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection has to be closed, so that the client sends its batches again")]
#[allow(clippy::exhaustive_structs, reason = "matched by hosts")]
pub struct MustClose;

/// Keeps the batches of one client's connection in [their order](crate::producer#the-order-of-batches).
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

    /// Begins the next `Produce` request of the connection, which has this version. The request ends
    /// with the returned value. O(1).
    ///
    /// # Errors
    /// [`MustClose`], if an earlier request had a damaged batch, or has passed the
    /// [limit on failed batches](crate::producer#the-order-of-batches). A client without producer ids never gets it.
    pub fn begin_request(&mut self, version: i16) -> Result<ClientRequest<'_>, MustClose> {
        if self.notes.must_close(self.has_damaged_batch) {
            return Err(MustClose);
        }
        let unnoted = (!self.has_damaged_batch).then(BTreeSet::new);
        Ok(ClientRequest { connection: self, version, unnoted })
    }
}

impl Drop for ProducerConnection {
    fn drop(&mut self) {
        // The client's next connection may have sent the same batches, and knows nothing of these.
        self.notes.mark_dropped();
    }
}

/// One `Produce` request of a [`ProducerConnection`]. Each of its batches gets a result, whatever
/// becomes of the others.
///
/// After a damaged batch, it refuses each later one of that partition that has a producer id. So a host
/// that keeps it for further requests loses nothing, but stalls that partition.
#[derive(Debug)]
pub struct ClientRequest<'a> {
    connection: &'a mut ProducerConnection,
    version: i16,
    /// The index and the topic's name of each partition that has had a batch without a reliable note. An
    /// unknown id may be that of any topic. `None` stands for all partitions.
    unnoted: Option<BTreeSet<(i32, Option<TopicKey>)>>,
}

impl ClientRequest<'_> {
    /// Notes the records of one partition, and checks that they are one batch with the right checksum.
    /// O(bytes).
    ///
    /// Call it in the order of arrival and before anything else can fail, even before you look for the
    /// partition. It needs no lock. `bytes` can be a `Vec<u8>`, or a `Bytes` of the crate `bytes`.
    /// Neither is copied.
    ///
    /// `topic_id` is that of the request, and so [zero](TopicId::ZERO) below version 13. From then on,
    /// look up `topic_name`, and pass `None` if you do not know the id. Two logs must never share a name
    /// and a `partition`, or a success in one would let a batch overtake a failed one in the other.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID`, `CORRUPT_MESSAGE`, `INVALID_RECORD`, or `NOT_ENOUGH_REPLICAS` behind a damaged
    /// batch. Respond with it for the partition. With `acks=0`, close the connection instead.
    pub fn check(
        &mut self,
        topic_id: TopicId,
        topic_name: Option<&str>,
        partition: i32,
        bytes: impl Into<Bytes>,
    ) -> Result<CheckedBatch, LogError> {
        let (bytes, name) = (bytes.into(), topic_name.map(TopicKey::of));
        let (mut attempt, mut receipt) = (Attempt::WITHOUT_CONNECTION, Receipt::NONE);
        let first = RecordBatch::read_first(&bytes);
        if let Ok((first, _)) = &first
            && let Some(span) = BatchSpan::of(first.header())
        {
            let id = TopicKey::of(topic_id);
            let key = NoteKey::new(first.header().producer_id, id, name, partition);
            (attempt, receipt) = self.connection.notes.add(key, id, span);
            // It could overtake a batch that no note holds it behind.
            if self.follows_unnoted(partition, name) {
                return Err(ErrorCode::NotEnoughReplicas.into());
            }
            if self.connection.notes.is_full() {
                self.mark_unnoted(partition, name);
            }
        }
        let header = only_batch(&bytes, first)
            .and_then(|it| Ok(it.check_checksum().map(|()| *it.header())?));
        if let Err(error) = &header {
            info!(%error, "batch refused");
            // The producer id and the sequence may be damaged too, so its note holds nothing back.
            if is_damaged(&bytes, error) {
                self.connection.has_damaged_batch = true;
                self.mark_unnoted(partition, name);
            }
        }
        topic_name.ok_or(ErrorCode::UnknownTopicId)?;
        let (header, version) = (header?, self.version);
        Ok(CheckedBatch(ClientBatch { bytes, header, version, attempt, receipt }))
    }

    #[inline]
    fn follows_unnoted(&self, partition: i32, name: Option<TopicKey>) -> bool {
        let has =
            |it: &BTreeSet<_>| it.contains(&(partition, name)) || it.contains(&(partition, None));
        self.unnoted.as_ref().is_none_or(has)
    }

    #[cold]
    fn mark_unnoted(&mut self, partition: i32, name: Option<TopicKey>) {
        // A request must not take memory without a bound. `None` stands for all partitions.
        self.unnoted.take_if(|it| it.insert((partition, name)) && it.len() > MAX_FAILED);
    }
}

/// A batch that is noted and intact. It borrows nothing. To respond with an error of your own, just drop it.
///
/// Nothing stores it before its validation:
///
/// ```compile_fail,E0308
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::producer::{CheckedBatch, PartitionProducers};
///
/// fn skip(producers: &mut PartitionProducers, batch: CheckedBatch, now: Timestamp) {
///     let _ = producers.begin_write(batch, 0, now);
/// }
/// ```
///
/// The lower levels need its attempt, which it does not have yet:
///
/// ```compile_fail,E0599
/// use kafka_coordination::producer::{CheckedBatch, Origin};
///
/// fn skip(batch: CheckedBatch) -> Origin {
///     Origin::Client(batch.attempt())
/// }
/// ```
#[derive(Debug)]
#[must_use = "the batch is not stored yet"]
pub struct CheckedBatch(ClientBatch);

impl CheckedBatch {
    /// Validates the records with their topic's config, and gives the batch the header that Kafka would
    /// store. It needs no lock. O(bytes).
    ///
    /// # Errors
    /// [`LogError`], with the [errors of single records](LogError::record_errors). A batch that would have to
    /// be [re-encoded](Self::validate_with) is rejected. So is a compressed one if `decompress` returns `None`.
    pub fn validate(
        self,
        validator: &LogValidator,
        now: Timestamp,
        decompress: Decompress<'_>,
    ) -> Result<ClientBatch, LogError> {
        self.validate_with(validator, now, &mut DecompressOnlyCodec(decompress))
    }

    /// Like [`validate`](Self::validate), but re-encodes the records if the topic has another compression
    /// type, or if they are uncompressed and their offsets are not consecutive. A batch that needs no change
    /// is not copied.
    ///
    /// Deviation: Kafka stores an uncompressed batch with non-consecutive offset deltas, which make
    /// consumers repeat or skip records. A compressed one gets `INVALID_RECORD`, as after Kafka 4.4.
    ///
    /// With the feature `codecs`, pass a `codecs::Codecs`. A host without a codec that must take compressed
    /// batches passes [`StoreUnread`](crate::producer::StoreUnread).
    ///
    /// # Errors
    /// [`LogError`].
    pub fn validate_with(
        self,
        validator: &LogValidator,
        now: Timestamp,
        codec: &mut dyn RecordCodec,
    ) -> Result<ClientBatch, LogError> {
        let Self(batch) = self;
        validator.check_request_limits(&batch.records(), batch.version)?;
        let (header, reencoded) = validator.validate_intact(&batch.records(), now, codec)?;
        let mut bytes = match reencoded {
            None if header == batch.header => return Ok(batch),
            None => BytesMut::from(batch.bytes),
            Some(records) => Bytes::from([&header.to_bytes()[..], &records].concat()).into(),
        };
        if let Some(target) = bytes.first_chunk_mut() {
            *target = header.to_bytes();
        }
        set_length_and_crc(&mut bytes);
        Ok(ClientBatch { header, bytes: bytes.freeze(), ..batch })
    }
}

/// A batch that has passed [its validation](CheckedBatch::validate). It borrows nothing.
///
/// Pass it to [`begin_write`](crate::producer::PartitionProducers::begin_write) or to
/// [`submit`](crate::producer::ProducerQueue::submit), or pass its [`attempt`](Self::attempt) to a lower level.
/// To respond with an error of your own, just drop it.
#[derive(Debug)]
#[must_use = "the batch is not stored yet"]
pub struct ClientBatch {
    pub(crate) bytes: Bytes,
    header: BatchHeader,
    /// That of its request.
    pub(crate) version: i16,
    attempt: Attempt,
    pub(in crate::producer) receipt: Receipt,
}

impl ClientBatch {
    /// The batch as it is stored, apart from its base offset and leader epoch. **It can differ from the
    /// client's bytes.** With `LogAppendTime` it has the time of its validation, which
    /// [`PartitionProducers`](crate::producer::PartitionProducers) and the queue replace. O(1).
    pub fn records(&self) -> RecordBatch<'_> {
        RecordBatch::from_parts(self.header, &self.bytes)
    }

    /// The value for [`Origin::Client`](crate::producer::Origin::Client), and for the appends of a
    /// `broker::PartitionLog`. Call it under the partition's lock, since it
    /// also says whether the connection has been dropped meanwhile. O(1).
    #[inline]
    pub fn attempt(&self) -> Attempt {
        if self.receipt.is_connection_dropped() { Attempt::CLOSED } else { self.attempt }
    }

    /// Takes over the report of the batch's success. A host of a lower level always does that. A host
    /// of [`PartitionProducers`](crate::producer::PartitionProducers) does it if it waits for replicas or for a
    /// later sync, since that type would confirm the batch once it is written. O(1).
    #[must_use = "confirm it once the batch's success is final"]
    pub fn take_receipt(&mut self) -> Receipt {
        self.receipt.split_off()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Compression, checksummed_bytes, encode_records};
    use crate::producer::fixtures::NOW;
    use crate::producer::{ProduceOptions, ProducerEvent, ProducerQueue};
    use crate::{Monotonic, WriteOutcome};

    #[test]
    fn a_batch_that_is_stored_unchanged_is_checksummed_and_decompressed_once() {
        for (compression, expected) in [(Compression::None, 0), (Compression::Lz4, 1)] {
            let header = BatchHeader::new(NOW);
            let header =
                BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..header };
            let mut bytes = encode_records(header, [(&b"key"[..], None); 100]).unwrap();
            // The codec below returns the records as they are.
            let header =
                BatchHeader { compression, ..*RecordBatch::read(&bytes).unwrap().header() };
            *bytes.first_chunk_mut().unwrap() = header.to_bytes();
            let once = checksummed_bytes(|| set_length_and_crc(&mut bytes));

            let (mut connection, mut queue) = (ProducerConnection::new(), ProducerQueue::new(1));
            let replay = queue.begin_load(0, NOW).unwrap();
            queue.finish_load(replay, 0).unwrap();
            queue.set_leadership(Some(3));
            let (at, mut decompressions) = (Monotonic::from_millis(0), 0);
            let checksummed = checksummed_bytes(|| {
                let mut request = connection.begin_request(12).unwrap();
                let batch = request.check(TopicId::ZERO, Some("orders"), 0, bytes).unwrap();
                let batch = batch.validate(&LogValidator::default(), NOW, &mut |_, records| {
                    decompressions += 1;
                    Some(records.to_vec())
                });
                let options = ProduceOptions { acks: 1, transactional_id: None, timeout_ms: 1 };
                assert!(queue.submit((), batch.unwrap(), &options));
                let write = queue.next_write(0, usize::MAX, at, NOW).unwrap();
                queue.finish_write(write, WriteOutcome::Stored, at, NOW);
                assert!(matches!(queue.next_event(), Some(ProducerEvent::Respond((), Ok(_)))));
            });
            assert!(once > 0);
            assert_eq!((checksummed, decompressions), (once, expected));
        }
    }
}

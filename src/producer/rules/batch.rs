//! The fields of a record batch that validation needs, and how they are parsed from its bytes.

use core::cmp::Ordering;

use super::attempt::Attempt;
use crate::codec::{
    BATCH_HEADER_SIZE, BatchHeader, CONTROL_TYPE_ABORT, CONTROL_TYPE_COMMIT, FixedWriter, Record,
    RecordBatch, RecordBatchError, reader_after_version, set_length_and_crc,
};
use crate::time::Timestamp;

/// The origin of an append. Kafka: `AppendOrigin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "Kafka's AppendOrigin")]
#[doc(alias = "AppendOrigin")]
pub enum Origin {
    /// A producer, through a produce request to the leader. The [attempt](crate::producer::ClientBatch::attempt)
    /// is that of the append's one batch.
    Client(Attempt),
    /// A group, share or transaction coordinator on the leader.
    Coordinator,
    /// A follower's fetch from the leader, or a replay of the local log.
    Replication,
    /// The leader of the metadata log.
    RaftLeader,
}

impl Origin {
    #[inline]
    pub(in crate::producer) const fn is_client(self) -> bool {
        matches!(self, Self::Client(_))
    }
}

/// The type of a transaction marker. Kafka: `ControlRecordType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a marker is a commit or an abort")]
#[doc(alias = "ControlRecordType")]
pub enum MarkerKind {
    /// The transaction is aborted.
    Abort,
    /// The transaction is committed.
    Commit,
}

/// The control record that ends a transaction. Kafka: `EndTransactionMarker`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "Kafka's EndTransactionMarker and its timestamp")]
#[doc(alias = "EndTransactionMarker")]
pub struct EndMarker {
    /// How the transaction ends.
    pub kind: MarkerKind,
    /// The epoch of the transaction coordinator that wrote the marker: 0 and above from a
    /// coordinator, any value when read from a log.
    pub coordinator_epoch: i32,
    /// The record's timestamp, not the batch's.
    pub timestamp: Timestamp,
}

/// The content of a batch: data records, or a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "data or control")]
pub enum Content {
    /// Records of a client or coordinator.
    Data {
        /// The sequence of the first record; -1 if the records have none.
        base_sequence: i32,
        /// The highest timestamp of the records, or the append time if the topic uses
        /// `LogAppendTime`.
        max_timestamp: Timestamp,
        /// Whether the batch belongs to a transaction.
        is_transactional: bool,
    },
    /// A transaction marker.
    Marker(EndMarker),
    /// An empty control batch: the log cleaner removed the marker record and kept the header.
    EmptiedMarker {
        /// The highest timestamp in the header; -1 if there is none.
        max_timestamp: Timestamp,
    },
}

/// The physical position of a batch in the log, as in Kafka's `LogOffsetMetadata`. Stored for the
/// host and never interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(
    clippy::exhaustive_structs,
    reason = "the fields of Kafka's LogOffsetMetadata, without the offset"
)]
#[doc(alias = "LogOffsetMetadata")]
pub struct Position {
    /// The base offset of the segment.
    pub segment_base_offset: i64,
    /// The position in the segment, in bytes.
    pub byte: i32,
}

/// The header of a batch with the offsets that the log assigns to it. For a marker, also its
/// control record.
///
/// [`RecordBatch::producer_batch_at`] reads it from the bytes of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of a record batch")]
pub struct ProducerBatch {
    /// The producer's id; below 0 if the batch has no producer.
    pub producer_id: i64,
    /// The producer's epoch; -1 if the batch has no producer.
    pub producer_epoch: i16,
    /// The offset of the first record, 0 and above, even if compaction removed that record.
    pub base_offset: i64,
    /// The offset of the last record, at most 2147483647 above the first.
    pub last_offset: i64,
    /// Data records, or a transaction marker.
    pub content: Content,
    /// The position at which the batch will be written, if the host needs the position of the first
    /// unstable offset.
    pub position: Option<Position>,
}

impl ProducerBatch {
    /// The last offset minus the base offset, if both are valid.
    #[inline]
    pub(super) fn offset_delta(&self) -> Option<i32> {
        offset_delta(self.base_offset, self.last_offset)
    }

    /// Whether the batch belongs to a transaction, as data or as its marker.
    pub const fn is_transactional(&self) -> bool {
        !matches!(self.content, Content::Data { is_transactional: false, .. })
    }

    /// Whether the batch is a transaction marker, including a marker whose record the log cleaner
    /// removed.
    pub const fn is_marker(&self) -> bool {
        !matches!(self.content, Content::Data { .. })
    }

    /// The sequence of the last record; -1 if the records have none.
    pub fn last_sequence(&self) -> i32 {
        match (self.content, self.offset_delta()) {
            (Content::Data { base_sequence, .. }, Some(delta)) => {
                last_sequence(base_sequence, delta)
            }
            _ => NO_SEQUENCE,
        }
    }
}

/// The last offset delta of a batch with these offsets; `None` if no batch can have them.
#[inline]
pub(super) fn offset_delta(base_offset: i64, last_offset: i64) -> Option<i32> {
    let delta = last_offset.checked_sub(base_offset)?;
    let is_valid = base_offset >= 0 && last_offset < i64::MAX && delta >= 0;
    i32::try_from(delta).ok().filter(|_| is_valid)
}

/// The highest sequence number. The next sequence number wraps around to 0.
pub const MAX_SEQUENCE: i32 = i32::MAX;

/// The sequence of a batch that has none: a batch without a producer, a marker, or a transactional
/// offset commit.
pub const NO_SEQUENCE: i32 = -1;

/// The sequence number `delta` records after `sequence`, for a `delta` of 0 and above. Never
/// panics.
///
/// ```
/// use kafka_coordination::producer::increment;
///
/// assert_eq!(increment(5, 5), 10);
/// assert_eq!(increment(i32::MAX - 10, 20), 9);
/// ```
#[doc(alias = "incrementSequence")]
pub const fn increment(sequence: i32, delta: i32) -> i32 {
    sequence.wrapping_add(delta) & MAX_SEQUENCE
}

/// The sequence number `delta` records before `sequence`, for a `delta` of 0 and above. Never
/// panics.
///
/// `decrement(-1, 0)` is 2147483647, as in Kafka. No validation depends on it.
#[doc(alias = "decrementSequence")]
pub const fn decrement(sequence: i32, delta: i32) -> i32 {
    sequence.wrapping_sub(delta) & MAX_SEQUENCE
}

/// The sequence of the last record of a batch; -1 if the records have none.
pub const fn last_sequence(base_sequence: i32, offset_delta: i32) -> i32 {
    if base_sequence < 0 { NO_SEQUENCE } else { increment(base_sequence, offset_delta) }
}

/// Whether a batch with base sequence `next` is in sequence after a batch with last sequence
/// `last`. After a `last` of -1, `next` must be 0.
#[doc(alias = "inSequence")]
pub const fn follows(last: i32, next: i32) -> bool {
    if last == MAX_SEQUENCE {
        return next == 0;
    }
    next == last + 1
}

/// Compares two sequence numbers with wrap-around: `one` is less if it is 1 to 2^30 records before
/// `other`. -1 is less than every sequence.
///
/// Deviation: Kafka compares plain integers. If a producer has a pending batch on each side of the
/// wrap-around, Kafka rejects the earlier batch forever.
pub const fn compare(one: i32, other: i32) -> Ordering {
    if one == other {
        return Ordering::Equal;
    }
    let is_before =
        if one < 0 || other < 0 { one < other } else { decrement(other, one) <= 1 << 30 };
    if is_before { Ordering::Less } else { Ordering::Greater }
}

const VALUE_FIELD: &str = "end transaction marker";

impl RecordBatch<'_> {
    /// Converts the batch to the input of [`ProducerStates::push`](crate::producer::ProducerStates::push),
    /// with the base offset in its header. Use it for a replicated or replayed batch. O(1).
    ///
    /// A control batch with a producer id is parsed as a transaction marker. A control batch
    /// without a producer id belongs to the metadata quorum: it is returned as data without a
    /// producer, and its records are not read.
    ///
    /// # Errors
    /// [`RecordBatchError`], if a control batch of a producer does not end a transaction.
    pub fn producer_batch(&self) -> Result<ProducerBatch, RecordBatchError> {
        self.producer_batch_at(self.header().base_offset)
    }

    /// Like [`producer_batch`](Self::producer_batch), with the base offset that the log assigns:
    /// for a batch from a client or coordinator.
    ///
    /// The bytes keep the sender's base offset. The host writes the new one into their first eight
    /// bytes, big-endian, before it stores them. The checksum does not cover it.
    ///
    /// # Errors
    /// The errors of [`producer_batch`](Self::producer_batch), and [`RecordBatchError::Offsets`].
    pub fn producer_batch_at(&self, base_offset: i64) -> Result<ProducerBatch, RecordBatchError> {
        let header = self.header();
        header.check_offsets(base_offset)?;
        let max_timestamp = header.max_timestamp;
        let content = if !header.is_control || header.producer_id < 0 {
            let BatchHeader { base_sequence, is_transactional, .. } = *header;
            Content::Data { base_sequence, max_timestamp, is_transactional }
        } else {
            match self.end_marker()? {
                Some(marker) => Content::Marker(marker),
                None => Content::EmptiedMarker { max_timestamp },
            }
        };
        Ok(ProducerBatch {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_offset,
            last_offset: base_offset + i64::from(header.last_offset_delta),
            content,
            position: None,
        })
    }

    /// Parses the marker from the batch's only record; `None` if the log cleaner removed the
    /// record.
    fn end_marker(&self) -> Result<Option<EndMarker>, RecordBatchError> {
        let &BatchHeader { count, last_offset_delta, .. } = self.header();
        if count > 1 {
            let bytes = self.bytes().len().saturating_sub(BATCH_HEADER_SIZE);
            return Err(RecordBatchError::Count { count, last_offset_delta, bytes });
        }
        let mut records = self.records()?;
        let marker = records.next().transpose()?.map(|record| end_marker(&record)).transpose()?;
        // Fails if bytes follow the record.
        records.next().transpose()?;
        Ok(marker)
    }
}

/// Reads the control record that ends a transaction.
///
/// Key: version 0, type. Value: version 0, coordinator epoch. Later versions append fields, which
/// are not read.
fn end_marker(record: &Record<'_>) -> Result<EndMarker, RecordBatchError> {
    let kind = match record.control_type()? {
        CONTROL_TYPE_ABORT => MarkerKind::Abort,
        CONTROL_TYPE_COMMIT => MarkerKind::Commit,
        control_type => return Err(RecordBatchError::ControlType { control_type }),
    };
    let mut value = reader_after_version(record.value, VALUE_FIELD)?;
    let coordinator_epoch = value.int32(VALUE_FIELD)?;
    Ok(EndMarker { kind, coordinator_epoch, timestamp: record.timestamp })
}

/// The size of a marker's record: its length, attributes, timestamp and offset deltas, a
/// length-prefixed key of 4 bytes and value of 6 bytes, and no headers.
const MARKER_RECORD_SIZE: usize = 17;

/// Encodes the control batch that ends a transaction of this producer. The bytes are the same as
/// Kafka would append to a log at this offset.
///
/// ```
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::producer::{
///     Content, EndMarker, MarkerKind, RecordBatch, RecordBatchError, encode_marker,
/// };
///
/// let timestamp = Timestamp::from_millis(1_000);
/// let marker = EndMarker { kind: MarkerKind::Commit, coordinator_epoch: 3, timestamp };
/// let bytes = encode_marker(100, 0, 7, 2, marker);
/// let batch = RecordBatch::read(&bytes)?.producer_batch()?;
/// assert_eq!((batch.producer_id, batch.base_offset), (7, 100));
/// assert_eq!(batch.content, Content::Marker(marker));
/// # Ok::<(), RecordBatchError>(())
/// ```
pub fn encode_marker(
    base_offset: i64,
    partition_leader_epoch: i32,
    producer_id: i64,
    producer_epoch: i16,
    marker: EndMarker,
) -> [u8; BATCH_HEADER_SIZE + MARKER_RECORD_SIZE] {
    let header = BatchHeader {
        base_offset,
        partition_leader_epoch,
        is_transactional: true,
        is_control: true,
        producer_id,
        producer_epoch,
        count: 1,
        ..BatchHeader::new(marker.timestamp)
    };
    let control_type = match marker.kind {
        MarkerKind::Abort => CONTROL_TYPE_ABORT,
        MarkerKind::Commit => CONTROL_TYPE_COMMIT,
    };
    // A length of 0 to 63 as a varint.
    let varint = |length: u8| [length << 1];
    let mut bytes = FixedWriter::new()
        .put(header.to_bytes())
        .put(varint(16))
        .put([0, 0, 0]) // attributes, timestamp delta, offset delta
        .put(varint(4))
        .put([0, 0]) // version
        .put(control_type.to_be_bytes())
        .put(varint(6))
        .put([0, 0]) // version
        .put(marker.coordinator_epoch.to_be_bytes())
        .put([0]) // headers count
        .bytes();
    set_length_and_crc(&mut bytes);
    bytes
}

//! Producer snapshot files: their names and their format, which are the same as Kafka's.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use thiserror::Error;

use crate::codec::{FixedWriter, Reader, crc32c};
use crate::producer::rules::stored_entry::SnapshotEntry;
use crate::producer::state::states::ProducerStates;

const FILE_SUFFIX: &str = ".snapshot";

/// The name of the snapshot file of that offset: 20 decimal digits and `.snapshot`.
///
/// ```
/// use kafka_coordination::producer::{snapshot_file_name, snapshot_offset};
///
/// let name = snapshot_file_name(5);
/// assert_eq!(name, "00000000000000000005.snapshot");
/// assert_eq!(snapshot_offset(&name), Some(5));
/// ```
pub fn snapshot_file_name(offset: i64) -> String {
    format!("{offset:020}{FILE_SUFFIX}")
}

/// The name to which the snapshot file of that offset is renamed before it is deleted.
pub fn deleted_snapshot_file_name(offset: i64) -> String {
    format!("{offset:020}{FILE_SUFFIX}.deleted")
}

/// The offset of the snapshot file of that name; `None` if it is not a snapshot file.
///
/// Deviation: only names with 20 digits, as Kafka writes them, are accepted. Kafka accepts any
/// number, and fails to start if anything else precedes `.snapshot`.
pub fn snapshot_offset(file_name: &str) -> Option<i64> {
    let digits = file_name.strip_suffix(FILE_SUFFIX)?;
    let is_canonical = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_canonical { digits.parse().ok() } else { None }
}

/// The only version.
const VERSION: i16 = 1;

/// The size of the header: version, checksum and count.
const HEADER_SIZE: usize = 10;

/// The position from which the checksum covers the bytes.
const CRC_RANGE_START: usize = 6;

/// The size of an entry.
const ENTRY_SIZE: usize = 46;

/// Why a snapshot cannot be parsed. The host deletes the file and tries an older snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum ProducerSnapshotError {
    /// The snapshot is shorter than a header, or too short for its producer count.
    #[error("{actual} bytes, of at least {expected}")]
    Truncated { expected: u64, actual: usize },
    /// Bytes follow the last producer.
    ///
    /// Deviation: Kafka accepts them if the checksum covers them.
    #[error("{actual} bytes, of {expected}")]
    Trailing { expected: u64, actual: usize },
    /// The version is not 1.
    #[error("version {version}")]
    Version { version: i16 },
    /// The number of producers is negative.
    #[error("{count} producers")]
    Count { count: i32 },
    /// The checksum is wrong.
    #[error("checksum {expected:08x}, but the bytes have {actual:08x}")]
    Checksum { expected: u32, actual: u32 },
    /// A field of a producer is below its minimum, which is 0 or the sentinel -1.
    ///
    /// Deviation: Kafka accepts it if the checksum is right.
    #[error("{field} of producer {producer_id} is {value}")]
    Field { producer_id: i64, field: &'static str, value: i64 },
}

/// A validated view of the bytes of a snapshot file.
///
/// ```
/// use kafka_coordination::producer::{ProducerSnapshotError, Snapshot};
///
/// let bytes = [0, 1, 0x48, 0x67, 0x4b, 0xc7, 0, 0, 0, 0];
/// assert_eq!(Snapshot::parse(&bytes)?.len(), 0);
/// assert!(Snapshot::parse(&bytes[..9]).is_err());
/// # Ok::<(), ProducerSnapshotError>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Snapshot<'a> {
    entries: &'a [[u8; ENTRY_SIZE]],
}

impl<'a> Snapshot<'a> {
    /// Checks the bytes of a snapshot file. Copies and allocates nothing. O(bytes).
    ///
    /// Each entry is checked on its own. [`ProducerStates::load_snapshot`] checks for duplicate
    /// producer ids, and for transactions with the same first offset.
    ///
    /// # Errors
    /// [`ProducerSnapshotError`].
    pub fn parse(bytes: &'a [u8]) -> Result<Self, ProducerSnapshotError> {
        let actual = bytes.len();
        let truncated = ProducerSnapshotError::Truncated { expected: HEADER_SIZE as u64, actual };
        let (header, body) = bytes.split_first_chunk::<HEADER_SIZE>().ok_or(truncated)?;
        let mut header = Reader::new(header);
        let version = header.int16("version").unwrap_or_default();
        if version != VERSION {
            return Err(ProducerSnapshotError::Version { version });
        }
        let checksum = header.int32("checksum").unwrap_or_default().cast_unsigned();
        let count = header.int32("count").unwrap_or_default();
        let producers = u64::try_from(count).map_err(|_| ProducerSnapshotError::Count { count })?;
        let expected = HEADER_SIZE as u64 + producers * ENTRY_SIZE as u64;
        if (actual as u64) < expected {
            return Err(ProducerSnapshotError::Truncated { expected, actual });
        }
        if actual as u64 > expected {
            return Err(ProducerSnapshotError::Trailing { expected, actual });
        }
        let actual = crc32c(&[bytes.get(CRC_RANGE_START..).unwrap_or_default()]);
        if actual != checksum {
            return Err(ProducerSnapshotError::Checksum { expected: checksum, actual });
        }
        let (entries, _) = body.as_chunks::<ENTRY_SIZE>();
        let snapshot = Self { entries };
        snapshot.iter().try_for_each(|entry| check_entry(&entry))?;
        Ok(snapshot)
    }

    /// The number of entries. A producer has up to five.
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no producers.
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries in file order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = SnapshotEntry> + use<'a> {
        self.entries.iter().map(decode_entry)
    }
}

fn check_entry(entry: &SnapshotEntry) -> Result<(), ProducerSnapshotError> {
    let check = |field, value: i64, min| {
        let producer_id = entry.producer_id;
        if value < min {
            Err(ProducerSnapshotError::Field { producer_id, field, value })
        } else {
            Ok(())
        }
    };
    check("producer id", entry.producer_id, 0)?;
    check("epoch", entry.producer_epoch.into(), -1)?;
    check("last sequence", entry.last_sequence.into(), -1)?;
    check("last offset", entry.last_offset, -1)?;
    check("offset delta", entry.offset_delta.into(), 0)?;
    check("transaction first offset", entry.current_txn_first_offset, -1)
}

/// Encodes a snapshot of these entries, in the given order, and appends it to `out`. Only the
/// first 2147483647 entries are written, as the count is an `i32`.
pub fn encode_snapshot(entries: impl ExactSizeIterator<Item = SnapshotEntry>, out: &mut Vec<u8>) {
    out.reserve_exact(HEADER_SIZE + entries.len() * ENTRY_SIZE);
    put_snapshot(entries, out);
}

fn put_snapshot(entries: impl Iterator<Item = SnapshotEntry>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&[0; HEADER_SIZE - 2]);
    let mut count = 0_i32;
    for entry in entries.take(i32::MAX as usize) {
        out.extend_from_slice(&encode_entry(&entry));
        count += 1;
    }
    if let Some(field) = out.get_mut(start + CRC_RANGE_START..start + HEADER_SIZE) {
        field.copy_from_slice(&count.to_be_bytes());
    }
    let checksum = crc32c(&[out.get(start + CRC_RANGE_START..).unwrap_or_default()]);
    if let Some(field) = out.get_mut(start + 2..start + CRC_RANGE_START) {
        field.copy_from_slice(&checksum.to_be_bytes());
    }
}

impl ProducerStates {
    /// Encodes a snapshot of all producers, by ascending id, and appends it to `out`. O(n) if the
    /// producers were added in id order, else O(n log n).
    ///
    /// It is for a directory that Kafka must be able to open. Any other host stores a
    /// [checkpoint](Self::checkpoint).
    ///
    /// Nothing in a snapshot shows that a truncation has made it stale, and its load would then
    /// acknowledge batches that the log has lost. So **hold the log's lock until the file has [its
    /// name](snapshot_file_name)**, which is that of the [map end offset](Self::map_end_offset), and
    /// delete the files above each truncation. Sync the log and the transaction index first. Take
    /// none while a transaction awaits [`confirm_completed`](Self::confirm_completed).
    ///
    /// A snapshot may be the only record of the producers of deleted batches, whose retries would be
    /// stored twice. So keep the one at the log start offset, and write one when the log is purged to
    /// its end.
    ///
    /// Deviation: each cached batch has an entry. Kafka writes only the last of each producer, and
    /// loads only that one from this file.
    pub fn encode_snapshot(&self, out: &mut Vec<u8>) {
        let entries = |slot| self.entry(Some(slot)).window().len().max(1);
        out.reserve_exact(
            HEADER_SIZE + self.table.slots().map(entries).sum::<usize>() * ENTRY_SIZE,
        );
        put_snapshot(self.snapshot_entries(), out);
    }

    /// The entries of a snapshot of all producers.
    pub(crate) fn snapshot_entries(&self) -> impl Iterator<Item = SnapshotEntry> {
        self.producers().flat_map(|(id, entry)| SnapshotEntry::of_window(id, entry))
    }
}

#[inline]
fn encode_entry(entry: &SnapshotEntry) -> [u8; ENTRY_SIZE] {
    FixedWriter::new()
        .put(entry.producer_id.to_be_bytes())
        .put(entry.producer_epoch.to_be_bytes())
        .put(entry.last_sequence.to_be_bytes())
        .put(entry.last_offset.to_be_bytes())
        .put(entry.offset_delta.to_be_bytes())
        .put(entry.timestamp.to_be_bytes())
        .put(entry.coordinator_epoch.to_be_bytes())
        .put(entry.current_txn_first_offset.to_be_bytes())
        .bytes()
}

/// Decodes a producer's entry. The array has exactly the size of the fields, so no read fails.
#[inline]
fn decode_entry(bytes: &[u8; ENTRY_SIZE]) -> SnapshotEntry {
    let mut fields = Reader::new(bytes);
    SnapshotEntry {
        producer_id: fields.int64("producer id").unwrap_or_default(),
        producer_epoch: fields.int16("epoch").unwrap_or_default(),
        last_sequence: fields.int32("last sequence").unwrap_or_default(),
        last_offset: fields.int64("last offset").unwrap_or_default(),
        offset_delta: fields.int32("offset delta").unwrap_or_default(),
        timestamp: fields.int64("timestamp").unwrap_or_default(),
        coordinator_epoch: fields.int32("coordinator epoch").unwrap_or_default(),
        current_txn_first_offset: fields.int64("transaction first offset").unwrap_or_default(),
    }
}

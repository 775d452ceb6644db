//! Checkpoints: the producers of a log's committed part, tied to the last batch of that part.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::checkpoint_rows::LoadedProducers;
use super::rebuild::ProducerLoadError;
use super::replay::time_after;
use crate::codec::{BatchHeader, Malformed, Reader, crc32c};
use crate::producer::state::aborted_index::AbortedIndex;
use crate::producer::state::states::{NOTHING_REPLAYED, ProducerStates};
use crate::time::Timestamp;

/// The start of a checkpoint's bytes, which tells them from a snapshot and from a checkpoint of the
/// `broker` layer. The last byte is the version, which is a digit. The rest is, in Kafka's non-flexible encoding:
///
/// ```text
/// CRC-32C of the rest: uint32
/// last batch: last offset: int64, leader epoch: int32, producer id: int64, producer epoch: int16,
///     base sequence: int32, maximum timestamp, or -1 if the batch has a producer: int64
/// producers: see `rows`
/// ```
const FORMAT: [u8; 4] = *b"KPC1";

/// The format of a queue that keeps its transaction index. Only a queue reads it. Behind the producers, it has:
///
/// ```text
/// the offset from which the index is complete: int64
/// up to the end: AbortedTransaction::to_bytes, for each marker below the checkpoint's offset
/// ```
const INDEXED_FORMAT: [u8; 4] = *b"KPC2";

/// The position from which the checksum covers the bytes.
const CRC_RANGE_START: usize = 8;

/// What identifies the last batch that a checkpoint covers.
///
/// Compaction changes a batch's checksum, and can change its timestamp. So a producer's batch is
/// identified by neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::producer) struct LastBatch {
    pub(in crate::producer) last_offset: i64,
    leader_epoch: i32,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    timestamp: i64,
}

impl LastBatch {
    #[inline]
    pub(in crate::producer) const fn of(header: &BatchHeader) -> Self {
        Self {
            last_offset: header.last_offset(),
            leader_epoch: header.partition_leader_epoch,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            timestamp: if header.producer_id < 0 { header.max_timestamp.as_millis() } else { -1 },
        }
    }

    pub(in crate::producer) const fn end_offset(&self) -> i64 {
        self.last_offset.saturating_add(1)
    }

    pub(in crate::producer) const fn not_in_log(&self) -> ProducerLoadError {
        ProducerLoadError::NotInLog { last_offset: self.last_offset }
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.last_offset.to_be_bytes());
        out.extend(self.leader_epoch.to_be_bytes());
        out.extend(self.producer_id.to_be_bytes());
        out.extend(self.producer_epoch.to_be_bytes());
        out.extend(self.base_sequence.to_be_bytes());
        out.extend(self.timestamp.to_be_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            last_offset: reader.int64("last offset")?,
            leader_epoch: reader.int32("leader epoch")?,
            producer_id: reader.int64("producer id")?,
            producer_epoch: reader.int16("producer epoch")?,
            base_sequence: reader.int32("base sequence")?,
            timestamp: reader.int64("timestamp")?,
        })
    }
}

/// Writes the format and the checksum.
fn seal(bytes: &mut [u8], format: [u8; 4]) {
    if let Some((start, rest)) = bytes.split_first_chunk_mut::<CRC_RANGE_START>() {
        start.copy_from_slice([format, crc32c(&[rest]).to_be_bytes()].as_flattened());
    }
}

/// Adds the index to the bytes of a checkpoint up to `offset`.
pub(in crate::producer) fn add_index(bytes: &mut Vec<u8>, offset: i64, index: &AbortedIndex) {
    index.put(offset, bytes);
    seal(bytes, INDEXED_FORMAT);
}

/// Checkpoints. `docs/modules/producer-loads.md` has their rules.
impl ProducerStates {
    /// Returns the offset up to which a checkpoint covers the log, and its bytes for
    /// [`rebuild`](Self::rebuild). They have the last five batches and the open transaction of each
    /// producer, and every later release reads them. O(producers).
    ///
    /// Sync the log and the transaction index, and then store the bytes in place of the previous
    /// ones. That needs no lock.
    ///
    /// `last` is the header of the log's last batch, as it is stored. `committed` is the offset below
    /// which the log is never cut: the high watermark, or without replicas the synced end offset. If
    /// the log ends above it, the checkpoint is kept back, and the first call whose `committed` has
    /// reached it returns that one or a newer one. A rebuild drops it.
    ///
    /// No new checkpoint is taken before `last` is committed or replayed, or while a transaction
    /// awaits [`confirm_completed`](Self::confirm_completed).
    #[must_use = "it has no effect until its bytes are stored"]
    pub fn checkpoint(&mut self, last: &BatchHeader, committed: i64) -> Option<(i64, Vec<u8>)> {
        self.checkpoint_after(&LastBatch::of(last), committed)
    }

    pub(in crate::producer) fn checkpoint_after(
        &mut self,
        last: &LastBatch,
        committed: i64,
    ) -> Option<(i64, Vec<u8>)> {
        let released = self.kept_checkpoint.take_if(|it| it.0 <= committed).map(|it| *it);
        let offset = last.end_offset();
        if offset < self.seen_end_offset {
            self.warn_of_earlier_batch(last.last_offset);
            return released;
        }
        if offset > self.map_end_offset || self.transactions.has_unconfirmed() {
            return released;
        }
        // A truncation could remove the batches of a checkpoint that is not committed, and a file that
        // lands after it would acknowledge their retries.
        if offset <= committed {
            return Some((offset, self.encode_checkpoint(last)));
        }
        // If each call replaced the kept checkpoint, a busy log would never release one.
        if self.kept_checkpoint.is_none() {
            self.kept_checkpoint = Some(Box::new((offset, self.encode_checkpoint(last))));
        }
        released
    }

    fn encode_checkpoint(&self, last: &LastBatch) -> Vec<u8> {
        let mut bytes = alloc::vec![0; CRC_RANGE_START];
        last.put(&mut bytes);
        // The order of the slots needs no sort, and reads the table from front to back.
        self.put_rows_of(self.table.slots(), &mut bytes);
        seal(&mut bytes, FORMAT);
        bytes
    }

    /// Begins to restore the state of a log that has the offsets `log`: at startup, after a
    /// truncation, and after a write with an unknown outcome. Verifications stay.
    /// O(producers).
    ///
    /// [Replay](Self::replay) the log from the batch that contains the returned offset, and then pass
    /// its end to [`set_map_end_offset`](Self::set_map_end_offset). Until then, a push fails with
    /// [`NotReplayed`](crate::producer::ProducerAppendError::NotReplayed). Clients do not retry after that error, so if
    /// the replay fails, respond with `KAFKA_STORAGE_ERROR`. From now on, a push also fails with
    /// [`Offsets`](crate::producer::ProducerAppendError::Offsets) if its batch begins below the log's end.
    ///
    /// `header_at` returns the header of the batch that contains an offset, or `None` if the log has
    /// no such batch. It is called only with a [checkpoint](Self::checkpoint), and at most once.
    ///
    /// Deviation: Kafka does not replay a log whose producers have all expired, even if it loads a
    /// snapshot with an open transaction.
    ///
    /// # Errors
    /// [`Corrupt`](ProducerLoadError::Corrupt) or [`NotInLog`](ProducerLoadError::NotInLog), only for
    /// a checkpoint. Nothing changed. Delete the checkpoint, and call this again without it. If
    /// `header_at` has met an I/O error, keep the checkpoint instead, and try again later. Keep it also after
    /// [`LaterFormat`](ProducerLoadError::LaterFormat).
    #[doc(alias = "rebuildProducerState")]
    pub fn rebuild(
        &mut self,
        checkpoint: Option<&[u8]>,
        log: Range<i64>,
        header_at: impl FnOnce(i64) -> Option<BatchHeader>,
        now: Timestamp,
    ) -> Result<i64, ProducerLoadError> {
        if let Some(bytes) = checkpoint {
            let (last, loaded, _) = self.decode_checkpoint(bytes, false, now)?;
            let header_at = |offset| log.contains(&offset).then(|| header_at(offset)).flatten();
            let is_in_log = if last.end_offset() == log.start {
                // Retention has deleted just what the checkpoint covers, unless a batch lies across.
                header_at(log.start).is_none_or(|it| it.base_offset >= log.start)
            } else {
                header_at(last.last_offset).is_some_and(|it| LastBatch::of(&it) == last)
            };
            if !is_in_log {
                return Err(last.not_in_log());
            }
            self.restore(loaded);
        } else {
            self.clear(log.start);
        }
        self.mark_restored();
        self.rebuilt_until = log.end;
        Ok(self.map_end_offset)
    }

    /// Returns the last batch, the producers and the index of a checkpoint. Any other type than a queue would
    /// drop the index from its next checkpoint, and so does not read one.
    pub(in crate::producer) fn decode_checkpoint(
        &self,
        bytes: &[u8],
        is_for_queue: bool,
        now: Timestamp,
    ) -> Result<(LastBatch, LoadedProducers, Option<AbortedIndex>), ProducerLoadError> {
        let corrupt = |reason| ProducerLoadError::Corrupt { reason };
        let cut = |_| corrupt("it ends too early");
        let reader = &mut Reader::new(bytes);
        let has_index = match reader.array("format").map_err(cut)? {
            FORMAT => false,
            INDEXED_FORMAT if is_for_queue => true,
            // The host would delete it as damaged, and forget the producers whose batches are deleted.
            [b'K', b'P', b'C', b'2'..=b'9'] => return Err(ProducerLoadError::LaterFormat),
            _ => return Err(corrupt("it has another format")),
        };
        if reader.array("checksum").map_err(cut)? != crc32c(&[reader.rest()]).to_be_bytes() {
            return Err(corrupt("its checksum is wrong"));
        }
        let last = LastBatch::read(reader).map_err(cut)?;
        if !(0..i64::MAX).contains(&last.last_offset) {
            return Err(corrupt("its offset is wrong"));
        }
        let mut replayed_time = NOTHING_REPLAYED;
        let append_time = |stored| {
            // The batches behind the checkpoint were appended later.
            replayed_time = time_after(replayed_time, stored, now);
            // No client could retry while the broker was down.
            self.config.estimate_append_time(stored, now)
        };
        let loaded = self.read_rows(reader, last.end_offset(), append_time);
        let loaded = loaded.filter(|_| has_index || reader.len() == 0);
        let loaded = loaded.ok_or_else(|| corrupt("a producer is wrong"))?;
        let index = has_index.then(|| AbortedIndex::read(reader, last.end_offset()));
        let index = index.map(|it| it.ok_or_else(|| corrupt("its index is wrong"))).transpose()?;
        Ok((last, LoadedProducers { replayed_time, ..loaded }, index))
    }
}

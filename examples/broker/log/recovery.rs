//! Log recovery: opening a log from its files, also after a crash.
//!
//! 1. [`Log::verify`] reads all batches and changes no file. Only a torn write at the end of a
//!    segment is tolerated. Any other corruption is an error that names the file.
//! 2. [`VerifiedLog::recover`] removes the torn write, and rebuilds what is derived from the
//!    batches: the transaction indexes, the leader epochs and the producers.
//!
//! A replica in a cluster may also have lost the end of its log, as after a power failure. The
//! segments after the first missing record are quarantined, and their records are re-fetched from
//! the leader. A power failure can also leave zeros anywhere in a file. So a broker that has
//! registered after an unclean shutdown truncates the log at the first invalid batch, and repairs
//! empty or zeroed files before it reads them.

use super::epochs::EpochCheckpoint;
use super::files::{FileListing, Files, LOG_EXTENSION, TXN_INDEX_EXTENSION};
use super::follower::LocalLogStorage;
use super::{LocalLog, Log, LogContext, index};
use crate::records::batch_fields;
use crate::storage::Priority;
use crate::storage::disk::{self, corrupt_file_error, with_path, with_suffix};
use crate::torn_write;
use kafka_coordination::broker::{AbortedTransaction, PartitionLog};
use kafka_coordination::log::BatchSummary;
use kafka_coordination::producer::{RecordBatch, RecordBatchError, Snapshot};
use kafka_coordination::{Timestamp, TopicPartition};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use thiserror::Error;
use tracing::warn;

/// The leader epoch of every batch of a single node.
const SINGLE_NODE_EPOCH: i32 = 0;

/// Statistics of log recovery.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecoveryStats {
    /// Batches that were replayed because no snapshot covers them.
    pub(crate) batches_replayed: usize,
    pub(crate) snapshots_loaded: usize,
    /// The number of bytes truncated from the ends of segments.
    pub(crate) truncated_bytes: usize,
}

/// A log whose batches have all been read and validated. Its files are still unchanged.
#[derive(Debug)]
pub(crate) struct VerifiedLog {
    log: Log,
    files: Files,
    /// The stored log start offset, and the checkpointed high watermark.
    start: i64,
    high_watermark: i64,
    snapshots: Vec<i64>,
    /// The transaction index of all segments.
    aborted: Vec<AbortedTransaction>,
    /// The segment tails to truncate.
    invalid_tails: Vec<InvalidTail>,
    /// The segments after the first missing record.
    segments_after_loss: Vec<i64>,
    /// Whether all records from offset 0 are present, so that they determine the indexes exactly.
    has_all_records: bool,
    had_unclean_shutdown: bool,
}

/// The end of a segment, from its first invalid batch on.
#[derive(Debug)]
struct InvalidTail {
    segment: i64,
    position: u64,
    bytes: usize,
    /// `None` for a torn write.
    corruption: Option<io::Error>,
}

impl Log {
    /// Reads the log in `directory`, which need not exist. `high_watermark` may be stale.
    pub(crate) fn verify(
        partition: TopicPartition,
        context: &LogContext,
        directory: PathBuf,
        high_watermark: i64,
    ) -> io::Result<VerifiedLog> {
        let disk_reserve = Arc::clone(&context.resources.reserve);
        let files = Files::new(directory, disk_reserve);
        let (is_replicated, had_unclean_shutdown) =
            (context.resources.is_replicated, context.had_unclean_shutdown);
        if had_unclean_shutdown {
            files.repair_unflushed()?;
        }
        let FileListing { segments, snapshots, start } = files.list(is_replicated)?;
        let first = segments.keys().next().copied().unwrap_or(0);
        let mut log = Self::new(partition.clone(), context);
        log.local.batches.reset(first);
        if is_replicated && !segments.is_empty() {
            log.local.epochs = EpochCheckpoint::read(&files)?;
        }
        // This log replays only the transactional batches, to find the aborted transactions.
        let mut transactions = PartitionLog::new(partition, log.state.producers().config().clone());
        let mut verified = VerifiedLog {
            log,
            files,
            start: start.unwrap_or(first),
            high_watermark,
            snapshots,
            aborted: Vec::new(),
            invalid_tails: Vec::new(),
            segments_after_loss: Vec::new(),
            has_all_records: first == 0,
            had_unclean_shutdown,
        };
        let next = segments.keys().skip(1).copied().map(Some).chain([None]);
        for ((&base, path), next) in segments.iter().zip(next) {
            if base == verified.log.local.end() {
                verified
                    .read_segment(path, base, next, &mut transactions)
                    .map_err(with_path(path))?;
            } else {
                verified.segments_after_loss.push(base);
            }
        }
        verified.aborted = transactions.transaction_index(0..i64::MAX).copied().collect();
        if !is_replicated {
            verified.check_nothing_is_lost()?;
        }
        Ok(verified)
    }
}

impl VerifiedLog {
    /// Reads the batches of a segment. `next` is the base offset of the following segment.
    fn read_segment(
        &mut self,
        path: &Path,
        base: i64,
        next: Option<i64>,
        transactions: &mut PartitionLog,
    ) -> io::Result<()> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let modified = Timestamp::from_millis(modified.as_millis().try_into().unwrap_or(i64::MAX));
        let local = &mut self.log.local;
        local.begin_segment(base, modified);
        let mut file = BufReader::new(file.take(metadata.len()));
        let (mut first_gap, mut first_unknown_epoch) = (None, None);
        loop {
            let (position, end) = (local.segments.active_bytes(), local.end());
            let mut bytes = read_batch(&mut file)?;
            if bytes.is_empty() {
                break;
            }
            let batch = match check_batch(&bytes, end, next) {
                Ok(batch) => batch,
                Err(invalid) => {
                    file.read_to_end(&mut bytes)?;
                    let corruption = match invalid {
                        InvalidBatch::Corrupt(_) if torn_write::is_torn(&bytes, end) => None,
                        _ if self.had_unclean_shutdown => {
                            Some(corruption_error_at(position, end, invalid))
                        }
                        _ => return Err(corruption_error_at(position, end, invalid)),
                    };
                    self.invalid_tails.push(InvalidTail {
                        segment: base,
                        position,
                        bytes: bytes.len(),
                        corruption,
                    });
                    break;
                }
            };
            let (mut header, summary) = (*batch.header(), BatchSummary::from(&batch));
            if header.base_offset > end {
                first_gap.get_or_insert((position, end));
            }
            self.has_all_records &= header.base_offset == end && header.count > 0;
            if header.is_transactional && header.producer_id >= 0 {
                let replayed = transactions.replay(&batch, modified);
                replayed.map_err(|error| corruption_error_at(position, end, error))?;
                transactions.advance_high_watermark(transactions.end_offset());
            }
            if !local.resources.is_replicated && header.partition_leader_epoch != SINGLE_NODE_EPOCH
            {
                first_unknown_epoch.get_or_insert(position);
                header.partition_leader_epoch = SINGLE_NODE_EPOCH;
                batch_fields::LEADER_EPOCH.set(&mut bytes, SINGLE_NODE_EPOCH.to_be_bytes());
            }
            local.epochs.recover(&header);
            local.segments.append(&summary, &local.config.topic, modified);
            local.batches.push(bytes.into_boxed_slice().into(), &header);
            let start_for_size =
                local.config.max_bytes.map(|max| local.batches.start_for_size(max));
            let start = self.start.max(start_for_size.unwrap_or(0).min(self.high_watermark));
            local.batches.advance_start_offset(start.min(local.end()));
        }
        if let Some(position) = first_unknown_epoch {
            let path = path.display();
            warn!("{path}: byte {position}: an unknown leader epoch is ignored");
        }
        if local.resources.is_replicated { Ok(()) } else { self.check_no_gap(next, first_gap) }
    }

    /// Checks that the segment just read has no unexplained offset gap. Only for a single node: a
    /// follower also replicates the gaps of its leader's compacted log.
    fn check_no_gap(&self, next: Option<i64>, first_gap: Option<(u64, i64)>) -> io::Result<()> {
        let end = self.log.local.end();
        match (next, first_gap) {
            (Some(next), _) if next != end => {
                let reason = format!("records are missing up to the next segment, at {next}");
                Err(corruption_error_at(self.log.local.segments.active_bytes(), end, reason))
            }
            // Compaction leaves gaps, but only in rolled segments, and a roll takes a snapshot.
            (None, Some((position, offset))) if !self.snapshots.contains(&end) => {
                Err(corruption_error_at(position, offset, "the next batch has a later offset"))
            }
            _ => Ok(()),
        }
    }

    fn check_nothing_is_lost(&self) -> io::Result<()> {
        let local = &self.log.local;
        if self.start > local.end() {
            return Err(self.files.start_beyond_end_error(local.end()));
        }
        if let (None, Some(offset)) = (local.segments.active_base(), self.snapshots.first()) {
            return Err(corrupt_file_error(
                &self.files.snapshot(*offset),
                "all segments are missing",
            ));
        }
        Ok(())
    }

    /// Repairs the files after a crash, and makes the log ready for use.
    pub(crate) fn recover(self, now: Timestamp) -> io::Result<(Log, RecoveryStats)> {
        let truncated_bytes = self.repair_segments()?;
        self.rebuild_indexes()?;
        let Self { mut log, files, start, high_watermark, snapshots, aborted, .. } = self;
        let local = &mut log.local;
        local.snapshots.extend(usable_snapshots(&files, snapshots, local)?);
        (local.files, local.stored_start_offset) = (Some(files), start);
        let active = local.segments.active_base().unwrap_or(0);
        let index_entries = aborted.iter().filter(|it| it.last_offset >= active).count();
        local.segments.txn_index_entries = index_entries;
        if start > local.end() {
            local.truncate_fully(start, now)?;
        }
        let (start, end) = (local.start(), local.end());
        (local.first_dirty_offset, local.dirty_appends.bytes) = (start, local.batches.size());
        local.epochs.trim(start, end);
        if end > 0 {
            // On failure the checkpoint is written before the next batch.
            let _ = local.write_epochs(Priority::Cleanup);
        }
        local.delete_old_segments()?;

        let mut storage = LocalLogStorage::new(local, aborted, now);
        let replayed = log.state.recover(&mut storage, start, high_watermark.min(end), now);
        let stats = RecoveryStats { truncated_bytes, ..storage.recovery_stats() };
        replayed.map_err(|error| log.corruption_error_at(start, error))?;
        // Stray snapshots are deleted only now: after a crash during a roll, a stray snapshot may
        // hold the only state of a producer whose records were deleted.
        log.local.snapshot_and_prune(&log.state);
        log.update_usage();
        Ok((log, stats))
    }

    /// Truncates segments, and quarantines those after a lost record. Returns the bytes truncated.
    fn repair_segments(&self) -> io::Result<usize> {
        let (files, local) = (&self.files, &self.log.local);
        if local.segments.active_base().is_some() || local.resources.is_replicated {
            files.clean_up(&local.segments.base_offsets())?;
        }
        for segment in &self.segments_after_loss {
            let (path, end) = (files.path(*segment, LOG_EXTENSION), local.end());
            quarantine(&path, format_args!("the log has lost its records from offset {end} on"))?;
        }
        for InvalidTail { segment, position, bytes, corruption } in &self.invalid_tails {
            let path = files.path(*segment, LOG_EXTENSION);
            disk::truncate(&path, *position)?;
            let path = path.display();
            if let Some(corruption) = corruption {
                warn!(
                    "{path}: {corruption}. After an unclean shutdown, {bytes} bytes are cut there"
                );
            } else {
                warn!("{path}: {bytes} bytes of a torn write are removed");
            }
        }
        Ok(self.invalid_tails.iter().map(|tail| tail.bytes).sum())
    }

    /// Makes each transaction index match its segment.
    fn rebuild_indexes(&self) -> io::Result<()> {
        let local = &self.log.local;
        let bases = local.segments.base_offsets();
        let ends = bases.iter().skip(1).copied().chain([i64::MAX]);
        let mut aborted = self.aborted.as_slice();
        for (&base, end) in bases.iter().zip(ends) {
            let (entries, later) =
                aborted.split_at(aborted.partition_point(|it| it.last_offset < end));
            aborted = later;
            let (path, expected) =
                (self.files.path(base, TXN_INDEX_EXTENSION), index::encode(entries));
            let found = disk::read(&path)?.unwrap_or_default();
            if found == expected {
                continue;
            }
            // After a crash the file lacks trailing entries, and after a lost tail it has extra
            // entries. If records were deleted, the entries may differ.
            let has_lost_tail = local.resources.is_replicated && found.starts_with(&expected);
            if self.has_all_records && !expected.starts_with(&found) && !has_lost_tail {
                quarantine(&path, "it does not match its segment")?;
            }
            // On a full disk the index file stays unchanged until the next startup.
            let _ = disk::replace(&path, &expected);
        }
        Ok(())
    }
}

impl Log {
    /// The error for a batch whose CRC is valid, but whose records cannot be read.
    pub(crate) fn corruption_error_at(&self, offset: i64, reason: impl Display) -> io::Error {
        let segment = self.local.files.as_ref().zip(self.local.segments.base_containing(offset));
        let path =
            segment.map(|(files, segment)| files.path(segment, LOG_EXTENSION)).unwrap_or_default();
        corrupt_file_error(&path, format_args!("damaged at offset {offset}: {reason}"))
    }
}

/// Reads the next batch by its length field, or as much of it as the file has.
fn read_batch(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(batch_fields::LENGTH_END as u64).read_to_end(&mut bytes)?;
    let length = u64::try_from(i32::from_be_bytes(batch_fields::LENGTH.get(&bytes))).unwrap_or(0);
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Why bytes are not the next batch of a segment.
#[derive(Debug, Error)]
enum InvalidBatch {
    #[error(transparent)]
    Corrupt(#[from] RecordBatchError),
    #[error("a batch at offset {0} is out of order")]
    OutOfOrder(i64),
}

/// Parses a batch, and checks its CRC and that its offsets are in `end..next`.
fn check_batch(bytes: &[u8], end: i64, next: Option<i64>) -> Result<RecordBatch<'_>, InvalidBatch> {
    let batch = RecordBatch::read(bytes)?;
    batch.check_checksum()?;
    // The checksum covers neither the base offset nor the leader epoch.
    let header = batch.header();
    if header.base_offset < end || next.is_some_and(|next| header.last_offset() >= next) {
        return Err(InvalidBatch::OutOfOrder(header.base_offset));
    }
    Ok(batch)
}

/// Returns the snapshots that are intact and within the log. Quarantines the other snapshots.
fn usable_snapshots(files: &Files, offsets: Vec<i64>, local: &LocalLog) -> io::Result<Vec<i64>> {
    let (mut usable, end) = (Vec::new(), local.end());
    for offset in offsets {
        let path = files.snapshot(offset);
        match Snapshot::parse(&disk::read(&path)?.unwrap_or_default()) {
            Err(error) => quarantine(&path, error)?,
            Ok(_) if offset > end && local.resources.is_replicated => disk::remove(&path)?,
            Ok(_) if offset > end => {
                quarantine(
                    &path,
                    format_args!("the log has lost its records from offset {end} on"),
                )?;
            }
            Ok(_) => usable.push(offset),
        }
    }
    Ok(usable)
}

/// Renames an unusable file to `NAME.damaged`, and logs a warning.
pub(super) fn quarantine(path: &Path, reason: impl Display) -> io::Result<()> {
    let renamed = with_suffix(path, "damaged");
    let (name, kept) = (path.display(), renamed.display());
    warn!("{name}: {reason}. It is replaced, and kept as {kept}");
    disk::rename(path, &renamed)
}

fn corruption_error_at(position: u64, offset: i64, reason: impl Display) -> io::Error {
    let message = format!("damaged at byte {position}, offset {offset}: {reason}");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

//! Log recovery: opening a log from its files, also after a crash.
//!
//! 1. [`Log::verify`] builds the log in memory, and only queues the repairs of its files. It scans
//!    the segments that were not flushed, and those whose indexes are missing or damaged.
//! 2. [`VerifiedLog::recover`] makes the repairs.
//!
//! A torn write at the end of a segment is cut. Any other damage is an error that names the file,
//! unless the controller knows that the broker may have lost records, and the segment was not
//! flushed. The log then ends there, and the records are fetched from the leader again.

use super::epochs::EpochCheckpoint;
use super::files::{
    Files, LOG, OFFSET_INDEX, Operation, SNAPSHOT, TIME_INDEX, TXN_INDEX, encode_txn_index,
};
use super::follower::{LocalLogStorage, RETRY_WINDOW_BYTES};
use super::listing::Listing;
use super::scan::{self, InvalidTail, SINGLE_NODE_EPOCH, Scanned};
use super::{Log, LogContext, LogFolder};
use crate::records::compression::invalid;
use crate::storage::disk::corrupt_file_error;
use crate::storage::{CheckpointedOffsets, Priority};
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::log::{Segment, SegmentFile};
use kafka_coordination::{Timestamp, TopicPartition};
use std::io;
use std::ops::ControlFlow;
use tracing::warn;

/// After a clean shutdown few retries are outstanding, and the start must not grow with the logs.
const CLEAN_RETRY_WINDOW_BYTES: u64 = 1 << 20;

/// How the last broker left a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastShutdown {
    /// All files are complete and flushed.
    Clean,
    Unclean,
    /// Unclean, and the broker has registered so: the log may be cut at damage.
    Reported,
}

/// Statistics of log recovery.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecoveryStats {
    /// Batches that were replayed because no snapshot covers them.
    pub(crate) batches_replayed: usize,
    pub(crate) snapshots_loaded: usize,
    /// The number of bytes truncated from the ends of segments.
    pub(crate) truncated_bytes: usize,
}

/// A log that has been read and found valid. Its files are still unchanged.
#[derive(Debug)]
pub(crate) struct VerifiedLog {
    log: Log,
    offsets: CheckpointedOffsets,
    shutdown: LastShutdown,
    /// The segments whose indexes are rebuilt.
    scanned: Vec<i64>,
    /// The transaction index of the other segments, and the offset below which that lacks nothing.
    aborted: Vec<AbortedTransaction>,
    aborted_until: i64,
    /// What is cut from the segments.
    warnings: Vec<String>,
    stats: RecoveryStats,
}

impl Log {
    /// Reads the log in an existing folder. The high watermark in `offsets` may be stale.
    ///
    /// `replacements` are those that a log in the released layout has not finished. With any, the
    /// result must not be recovered.
    pub(crate) fn verify(
        partition: TopicPartition,
        context: &LogContext,
        folder: LogFolder,
        replacements: &[Vec<i64>],
        offsets: CheckpointedOffsets,
        shutdown: LastShutdown,
        now: Timestamp,
    ) -> io::Result<VerifiedLog> {
        let mut verified = VerifiedLog {
            log: Self::create(partition, context, folder),
            offsets,
            shutdown,
            scanned: Vec::new(),
            aborted: Vec::new(),
            aborted_until: i64::MAX,
            warnings: Vec::new(),
            stats: RecoveryStats::default(),
        };
        verified.read_segments(replacements)?;
        verified.restore_offsets(now)?;
        verified.replay(now)?;
        Ok(verified)
    }
}

fn files_of(files: &mut Option<Files>) -> io::Result<&mut Files> {
    files.as_mut().ok_or_else(|| io::Error::other("the log has no files"))
}

impl VerifiedLog {
    fn read_segments(&mut self, replacements: &[Vec<i64>]) -> io::Result<()> {
        let local = &mut self.log.local;
        let files = files_of(&mut local.files)?;
        (files.exists, files.has_changed) = (true, self.shutdown != LastShutdown::Clean);
        let may_lose_records = self.shutdown == LastShutdown::Reported;
        let listing = Listing::read(files, &mut local.segments, replacements, may_lose_records)?;
        let bases = listing.segments();
        local.snapshots.offsets = listing.snapshots();
        let mut has_epochs = true;
        if local.resources.is_replicated {
            let epochs = EpochCheckpoint::read(files)?;
            (has_epochs, local.epochs) = (epochs.is_some(), epochs.unwrap_or_default());
        }
        let recovery_point = self.offsets.recovery_point.unwrap_or(0);
        for (index, &base) in bases.iter().enumerate() {
            let later = bases.split_at(index + 1).1;
            let end = later.first().copied();
            let is_flushed = self.shutdown == LastShutdown::Clean
                || end.is_some_and(|end| end <= recovery_point);
            if is_flushed
                && has_epochs
                && listing.is_indexed(base)
                && self.resume(&listing, base, end)?
            {
                continue;
            }
            if !self.scan(base, later, is_flushed)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if the segment needs a scan.
    fn resume(&mut self, listing: &Listing, base: i64, end: Option<i64>) -> io::Result<bool> {
        let local = &mut self.log.local;
        match scan::resume(&local.segments, files_of(&mut local.files)?, listing, base, end) {
            Ok((segment, aborted)) => {
                local.segments.insert(segment);
                self.aborted.extend(aborted);
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.warnings.push(format!("{error}. The indexes of the segment are rebuilt"));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns false if the log ends with this segment, and the `later` ones are set aside.
    fn scan(&mut self, base: i64, later: &[i64], is_flushed: bool) -> io::Result<bool> {
        let (local, end) = (&mut self.log.local, later.first().copied());
        files_of(&mut local.files)?.remove_indexes(base);
        let Scanned { new, invalid_tail, first_marker, first_gap } = local.scan(base, end)?;
        let (size, next_offset) = (new.segment.size_bytes, new.segment.next_offset());
        let may_cut = self.shutdown == LastShutdown::Reported && !is_flushed;
        // Only compaction and a follower leave gaps, and the cleaner flushes the log first.
        let is_gap_a_loss = invalid_tail.is_some()
            || !is_flushed && !local.config.topic.compact && self.offsets.recovery_point.is_some();
        let missing_until = end.filter(|end| is_gap_a_loss && next_offset < *end);
        let (cut_bytes, corruption) = match invalid_tail {
            Some(InvalidTail { corruption: Some(error), .. }) if !may_cut => return Err(error),
            Some(InvalidTail { bytes, corruption }) => (bytes, corruption),
            None => (0, None),
        };
        if let Some(end) = missing_until.filter(|_| !may_cut) {
            let reason = format_args!("records are missing up to the next segment, at {end}");
            return Err(local.segments.damage(base, size, reason));
        }
        // A single node never compacts its active segment, and a roll takes a snapshot.
        let is_active = end.is_none() && !local.snapshots.offsets.contains(&next_offset);
        if let Some(position) = first_gap.filter(|_| is_active && !local.resources.is_replicated) {
            return Err(local.segments.damage(base, position, "the next batch has a later offset"));
        }
        let files = files_of(&mut local.files)?;
        if missing_until.is_some() {
            for base in later.iter().rev() {
                let reason =
                    format_args!("the log has lost its records from offset {next_offset} on");
                files.quarantine_segment(*base, reason);
            }
            files.sync_folder();
        }
        if cut_bytes > 0 {
            let path = files.path(base, LOG);
            self.warnings.push(match corruption {
                Some(error) => {
                    format!("{error}. After an unclean shutdown, {cut_bytes} bytes are cut there")
                }
                None => {
                    format!("{}: {cut_bytes} bytes of a torn write are removed", path.display())
                }
            });
            files.queue([Operation::Truncate(path, size)]);
            self.stats.truncated_bytes += usize::try_from(cut_bytes).unwrap_or(0);
        }
        local.segments.insert_in_memory(new);
        self.scanned.push(base);
        self.aborted_until = self.aborted_until.min(first_marker.unwrap_or(i64::MAX));
        Ok(missing_until.is_none())
    }

    /// Fits the checkpointed offsets, the snapshots and the leader epochs to the segments.
    fn restore_offsets(&mut self, now: Timestamp) -> io::Result<()> {
        let local = &mut self.log.local;
        let (first, end, is_replicated) =
            (local.segments.first_base(), local.end(), local.resources.is_replicated);
        let start = self.offsets.log_start.unwrap_or(0).max(first);
        let files = files_of(&mut local.files)?;
        if !is_replicated && start > end {
            let reason = format_args!(
                "log-start-offset-checkpoint has {start}, beyond the end of the log, offset {end}"
            );
            return Err(corrupt_file_error(&files.folder.path, reason));
        }
        let beyond = local.snapshots.offsets.split_off(&end.saturating_add(1));
        for &offset in &beyond {
            let path = files.path(offset, SNAPSHOT);
            files.queue([match local.segments.active() {
                _ if is_replicated => Operation::Remove(path),
                None => return Err(corrupt_file_error(&path, "all segments are missing")),
                Some(_) => {
                    let reason = format!("the log has lost its records from offset {end} on");
                    Operation::Quarantine(path, reason)
                }
            }]);
        }
        if !beyond.is_empty() {
            files.sync_folder();
        }
        let is_all_flushed = self.shutdown == LastShutdown::Clean && self.scanned.is_empty();
        let flushed = if is_all_flushed { end } else { self.offsets.recovery_point.unwrap_or(0) };
        files.recovery_point =
            local.segments.containing(flushed).map_or(first, |it| it.base_offset);
        let first_dirty = self.offsets.first_dirty.filter(|it| *it <= end);
        (local.start_offset, local.cleaner.first_dirty_offset) = (start, first_dirty);
        // Such a snapshot may list a transaction whose marker the cleaner has removed.
        local.delete_snapshots(|offset| offset < first_dirty.unwrap_or(0).max(first));
        if start > end {
            local.restart_at(start, now);
            self.scanned.clear();
        }
        if !is_replicated {
            local.epochs.recover(SINGLE_NODE_EPOCH, start);
        }
        local.epochs.trim(start, local.end());
        Ok(())
    }

    /// Rebuilds the producers and the transaction index.
    fn replay(&mut self, now: Timestamp) -> io::Result<()> {
        let Log { state, local } = &mut self.log;
        let (start, end) = (local.start_offset, local.end());
        // On a single node every stored record is committed.
        let committed = if local.resources.is_replicated {
            self.offsets.high_watermark.unwrap_or(0)
        } else {
            end
        };
        let mut storage = LocalLogStorage::new(local, now);
        (storage.aborted, storage.aborted_until) =
            (std::mem::take(&mut self.aborted), self.aborted_until);
        storage.retry_window_bytes = match self.shutdown {
            LastShutdown::Clean => CLEAN_RETRY_WINDOW_BYTES,
            LastShutdown::Unclean | LastShutdown::Reported => RETRY_WINDOW_BYTES,
        };
        let replayed = state.recover(&mut storage, start, committed.min(end), now);
        self.stats = RecoveryStats { truncated_bytes: self.stats.truncated_bytes, ..storage.stats };
        storage.error.map_or(Ok(()), Err)?;
        replayed.map_err(|error| self.log.corruption_error_at(start, error))
    }

    /// Verifies the CRCs of the flushed segments too.
    pub(super) fn check_all_batches(self) -> io::Result<Self> {
        let local = &self.log.local;
        local.segments.for_each_batch(local.start_offset, |batch, bytes| {
            batch.check_checksum(bytes).map(ControlFlow::Continue).map_err(invalid)
        })?;
        Ok(self)
    }

    /// Repairs the files, and makes the log ready for use.
    pub(crate) fn recover(self, now: Timestamp) -> io::Result<(Log, RecoveryStats)> {
        let Self { mut log, scanned, warnings, stats, .. } = self;
        for warning in warnings {
            warn!("{warning}");
        }
        let Log { state, local } = &mut log;
        if !scanned.is_empty() {
            local.queue_epochs(false);
        }
        let (files, segments) = (files_of(&mut local.files)?, &mut local.segments);
        for base in scanned {
            let end = segments.containing(base).map_or(base, Segment::next_offset);
            let aborted = encode_txn_index(state.transaction_index(base..end));
            let times = segments.take_tail(base, SegmentFile::TimeIndex);
            // The others are flushed in the background, and scanned again until then.
            let is_synced = base < files.recovery_point;
            for (extension, bytes) in [(TXN_INDEX, aborted), (TIME_INDEX, times)] {
                if extension != TXN_INDEX || !bytes.is_empty() {
                    files.queue([Operation::Write(files.path(base, extension), bytes)]);
                    files.queue(is_synced.then(|| Operation::Sync(files.path(base, extension))));
                }
            }
            let bytes = segments.take_tail(base, SegmentFile::OffsetIndex);
            files.queue([Operation::Replace {
                path: files.path(base, OFFSET_INDEX),
                bytes,
                is_synced,
            }]);
        }
        files.catch_up(Priority::Cleanup)?;
        segments.unrenamed.clear();
        local.lower_checkpoints();
        local.dirty_appends.bytes = local.size();
        // After an error, the next retention check deletes the remaining files.
        let _ = log.delete_below_start(now);
        Ok((log, stats))
    }
}

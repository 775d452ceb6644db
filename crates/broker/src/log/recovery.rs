//! Log recovery: opening a log from its files, also after a crash.
//!
//! 1. [`Log::verify`] builds the log in memory, and only queues the repairs of its files. It scans
//!    the segments that were not flushed, and those whose indexes are missing or damaged.
//! 2. [`VerifiedLog::recover`] makes the repairs.
//!
//! A torn write at the end of a segment is cut. Any other damage is an error that names the file,
//! unless a power failure explains it, since the segment was not flushed. The log then ends there.
//! A member fetches the records from the leader again, and a single node keeps what it has cut. A
//! [gap](super::gaps) between two segments is damage only if their files prove it.

use super::epochs::EpochCheckpoint;
use super::files::{Files, LOG, Operation, SNAPSHOT};
use super::follower::{LocalLogStorage, RETRY_WINDOW_BYTES};
use super::listing::Listing;
use super::scan::{self, InvalidTail, SINGLE_NODE_EPOCH, Scanned};
use super::{Log, LogContext, LogFolder};
use crate::records::invalid;
use crate::storage::disk::{self, corrupt_file_error, is_disk_full};
use crate::storage::{CheckpointedOffsets, Priority};
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::{Timestamp, TopicPartition};
use std::io;
use std::ops::ControlFlow;
use tracing::{error, warn};

/// After a clean shutdown few retries are outstanding, and the start must not grow with the logs.
const CLEAN_RETRY_WINDOW_BYTES: u64 = 1 << 20;

/// How the last broker left a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastShutdown {
    /// All files are complete and flushed.
    Clean,
    /// Only a single node's log may be cut at damage.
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
    /// The transaction index of the other segments, and the offset below which that lacks nothing.
    aborted: Vec<AbortedTransaction>,
    aborted_until: i64,
    /// What is cut from the segments.
    warnings: Vec<String>,
    /// Whether the log ends at damage other than a torn write.
    has_lost_records: bool,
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
            aborted: Vec::new(),
            aborted_until: i64::MAX,
            warnings: Vec::new(),
            has_lost_records: false,
            stats: RecoveryStats::default(),
        };
        verified.read_segments(replacements)?;
        verified.restore_offsets(now)?;
        verified.replay(now)?;
        // No log's recovery may take the space that another has reserved.
        verified.log.update_reserve_share();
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
            if !self.scan(&listing, base, later, is_flushed)? {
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

    /// Whether a power failure explains damage in a segment that is not known to be flushed.
    fn may_cut(&self, base: i64) -> bool {
        let CheckpointedOffsets { recovery_point, first_dirty, is_contiguous, .. } = self.offsets;
        if self.log.local.resources.is_replicated {
            return self.shutdown == LastShutdown::Reported;
        }
        // There is no other copy, so in doubt nothing is changed. The cleaner flushes first.
        recovery_point.is_some() && first_dirty <= Some(base) && !is_contiguous
    }

    /// Returns false if the log ends with this segment, and the `later` ones are set aside.
    fn scan(
        &mut self,
        listing: &Listing,
        base: i64,
        later: &[i64],
        is_flushed: bool,
    ) -> io::Result<bool> {
        let may_cut = !is_flushed && self.may_cut(base);
        let (local, end) = (&mut self.log.local, later.first().copied());
        let Scanned { new, invalid_tail, first_marker, first_gap } = local.scan(base, end)?;
        let (size, next_offset) = (new.segment.size_bytes, new.segment.next_offset());
        let (is_replicated, files) = (local.resources.is_replicated, files_of(&mut local.files)?);
        let path = files.path(base, LOG);
        // Below the log start offset no record is missed.
        let is_missed = |end: &i64| next_offset < *end && self.offsets.log_start < Some(*end);
        let mut missing_until = None;
        if let Some(end) = end.filter(is_missed) {
            // The indexes beside a `.swap` file may be those of the segment that it replaces.
            if invalid_tail.is_some()
                || self.offsets.is_contiguous && !is_flushed
                || !listing.swapped.contains(&base)
                    && files.had_records(base, &(next_offset..end))?
            {
                missing_until = Some(end);
            } else if !local.config.topic.compact && self.offsets.first_dirty < Some(end) {
                self.warnings.push(format!(
                    "{}: the gap from offset {next_offset} to the next segment, at {end}, is \
                     accepted. Unless the topic was compacted, these records are lost",
                    path.display()
                ));
            }
        }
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
        let is_active = missing_until.is_some()
            || end.is_none() && !local.snapshots.offsets.contains(&next_offset);
        if let Some(position) = first_gap.filter(|_| is_active && !is_replicated) {
            return Err(local.segments.damage(base, position, "the next batch has a later offset"));
        }
        self.has_lost_records |= missing_until.is_some() || end.is_none() && corruption.is_some();
        // The proof of the loss goes last, so that an interrupted recovery finds it again.
        if missing_until.is_some() {
            for base in later.iter().rev() {
                let reason =
                    format_args!("the log has lost its records from offset {next_offset} on");
                files.quarantine_segment(*base, reason);
            }
            files.sync_folder();
        }
        if cut_bytes > 0 {
            if corruption.is_some() && !is_replicated {
                files.queue([Operation::QuarantineTail(path.clone(), size)]);
                files.sync_folder();
            }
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
        files.remove_indexes(base);
        local.segments.insert_in_memory(new);
        local.segments.rebuilt.insert(base);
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
        let is_all_flushed =
            self.shutdown == LastShutdown::Clean && local.segments.rebuilt.is_empty();
        let flushed = if is_all_flushed { end } else { self.offsets.recovery_point.unwrap_or(0) };
        files.recovery_point =
            local.segments.containing(flushed).map_or(first, |it| it.base_offset);
        let first_dirty = self.offsets.first_dirty.filter(|it| *it <= end);
        (local.start_offset, local.cleaner.first_dirty_offset) = (start, first_dirty);
        // Such a snapshot may list a transaction whose marker the cleaner has removed.
        local.delete_snapshots(|offset| offset < first_dirty.unwrap_or(0).max(first));
        if start > end {
            local.restart_at(start, now);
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

    /// Repairs the files, and makes the log ready for use. What needs space on a full disk is left
    /// for later.
    pub(crate) fn recover(self, now: Timestamp) -> io::Result<(Log, RecoveryStats)> {
        let Self { mut log, warnings, has_lost_records, stats, shutdown, .. } = self;
        for warning in warnings {
            warn!("{warning}");
        }
        let Log { state, local } = &mut log;
        let (active, end) = (local.segments.active_base(), local.end());
        let (was_scanned, is_active_scanned) =
            (!local.segments.rebuilt.is_empty(), local.segments.rebuilt.contains(&active));
        let files = files_of(&mut local.files)?;
        if has_lost_records && !local.resources.is_replicated {
            error!(
                "{}: the records from offset {end} on are lost. What is left of them is kept in the \
                 files *.damaged",
                files.folder.path.display()
            );
        }
        let is_unclean = shutdown != LastShutdown::Clean;
        if is_unclean {
            // The checkpoints will rely on names that a killed process may not have fsynced.
            disk::sync(&files.folder.path)?;
            // A single node serves the batches that awaited an fsync, so this one cannot wait for space.
            if !local.resources.is_replicated {
                disk::sync(&files.path(active, LOG))?;
            }
        }
        let recovery_point = files.recovery_point;
        files.forget_sealed_ends(|end| end <= recovery_point || end > active);
        if !local.segments.unrenamed.is_empty() {
            let renamed = files.catch_up(Priority::Cleanup);
            // The renames come first. A later repair can wait for space.
            let mut paths = local.segments.unrenamed.iter().map(|it| files.path(it.0, it.1));
            if !is_disk_full(&renamed) || paths.any(|it| it.exists()) {
                renamed?;
            }
            local.segments.unrenamed.clear();
        }
        if is_unclean {
            // What is cut here, or was by the killed process, must not return beside new records.
            files.queue([Operation::Sync(files.path(active, LOG))]);
            files.sync_folder();
        }
        local.adopt_rebuilt_indexes();
        if was_scanned {
            local.queue_epochs();
        }
        let mut repaired = local.catch_up(Priority::Cleanup);
        if was_scanned {
            // The others are flushed in the background, and scanned again until then.
            repaired = repaired
                .and_then(|()| local.ensure_reserve(0, Priority::Normal))
                .and_then(|()| local.write_rebuilt_indexes(state, recovery_point));
        }
        if is_active_scanned {
            repaired = repaired.and_then(|()| local.complete_indexes(state, Priority::Optional));
        }
        if !is_disk_full(&repaired) {
            repaired?;
        }
        local.lower_checkpoints();
        local.dirty_appends.bytes = local.size();
        // After an error, the next retention check deletes the remaining files.
        let _ = log.delete_below_start(now);
        Ok((log, stats))
    }
}

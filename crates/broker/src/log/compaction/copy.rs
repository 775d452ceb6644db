//! The files of a [`Refetch`]: a copy of the leader's log that replaces all segments at once.
//!
//! They are written like the cleaner's, as `.cleaned` files, which this broker and Kafka delete at
//! a start. Both also discard each `.swap` file that follows a `.cleaned` one. So the files are
//! renamed from the last segment to the first, and the last rename commits them all.

use super::{RoundInput, SwapSegment, suffixed};
use crate::log::Log;
use crate::log::files::{CLEANED, Operation, SWAP};
use crate::log::reader::SEQUENTIAL_BYTES;
use crate::log::segments::NewSegment;
use crate::records::invalid;
use crate::storage::{Priority, disk};
use kafka_coordination::broker::{FetchedRecords, PartitionLog, Refetch};
use kafka_coordination::log::BatchSummary;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{ErrorCode, Timestamp};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;

/// The segments of a copy. The log is not compacted until they are swapped in or discarded.
#[derive(Debug)]
pub(crate) struct CopiedSegments {
    input: RoundInput,
    sealed: Vec<SwapSegment>,
    active: Option<NewSegment>,
    /// Where the last sealed segment ends, or at first where the log's first segment begins.
    next_base: i64,
    /// The base offsets of all segments that may have files.
    bases: Vec<i64>,
}

impl CopiedSegments {
    /// Stores the batches of a response.
    pub(crate) fn append_fetched(
        &mut self,
        refetch: &mut Refetch,
        records: &FetchedRecords<'_>,
        now: Timestamp,
    ) -> io::Result<()> {
        let mut stored = Ok(());
        let appended = refetch.append_fetched(records, now, |batch, state| {
            stored = self.append(batch, state, now);
            stored.as_ref().map_err(|_| ErrorCode::KafkaStorageError).copied()
        });
        stored?;
        appended.map_err(|code| {
            let kind = match code {
                ErrorCode::TopicAuthorizationFailed => ErrorKind::PermissionDenied,
                ErrorCode::CorruptMessage => ErrorKind::InvalidData,
                _ => ErrorKind::Other,
            };
            io::Error::new(kind, format!("the fetch has failed: {code}"))
        })?;
        // The last segment is fsynced now, while the log is not locked.
        if refetch.fetch_offset().is_none() { self.seal(refetch.log(), now) } else { Ok(()) }
    }

    fn append(
        &mut self,
        batch: &RecordBatch<'_>,
        state: &PartitionLog,
        now: Timestamp,
    ) -> io::Result<()> {
        let summary = BatchSummary::from(batch);
        let config = self.input.config;
        if self.active.as_ref().is_some_and(|it| it.segment.should_roll(&summary, &config, now)) {
            self.seal(state, now)?;
        }
        let active = self.active.get_or_insert_with(|| {
            // The gap before the batch belongs to its segment, so that no empty one has to cover it.
            let first = batch.header().base_offset;
            let with_gap = NewSegment::new(self.next_base.min(first), now);
            let is_too_far = with_gap.segment.should_roll(&summary, &config, now);
            let new = if is_too_far { NewSegment::new(first, now) } else { with_gap };
            self.bases.push(new.segment.base_offset);
            new
        });
        active.index(&summary, &config);
        active.batches.extend_from_slice(batch.bytes());
        if active.batches.len() >= SEQUENTIAL_BYTES {
            self.input.write_batches(active)?;
        }
        Ok(())
    }

    fn seal(&mut self, state: &PartitionLog, now: Timestamp) -> io::Result<()> {
        let Some(mut new) = self.active.take() else { return Ok(()) };
        new.close(now);
        let markers = new.segment.base_offset..new.segment.next_offset();
        self.next_base = markers.end;
        let aborted: Vec<_> = state.transaction_index(markers).copied().collect();
        self.sealed.push(self.input.complete(new, &aborted)?);
        Ok(())
    }

    /// Adds an empty segment for each old one that starts in a gap of the copy. A recovery replaces
    /// only the segments that start within a `.swap` file.
    ///
    /// Kafka's search by time can end at an empty segment. So the copy has gaps only after its last
    /// batch, and where an index cannot span the offsets.
    ///
    /// `old` has their base offsets and modification times. With the current time, an empty segment
    /// would keep retention and compaction from the later ones.
    fn cover(&mut self, old: &[(i64, Timestamp)], state: &PartitionLog) -> io::Result<()> {
        let copied = self.sealed.iter().map(|it| &it.new.segment);
        let copied: Vec<_> = copied.map(|it| it.base_offset..it.next_offset()).collect();
        for &(base, modified) in old {
            let next = copied.get(copied.partition_point(|it| it.end <= base));
            if !next.is_some_and(|it| it.contains(&base)) {
                self.bases.push(base);
                self.active = Some(NewSegment::new(base, modified));
                self.seal(state, modified)?;
            }
        }
        self.sealed.sort_by_key(|it| it.new.segment.base_offset);
        Ok(())
    }

    /// The renames that commit the copy.
    fn commit_operations(&self) -> VecDeque<Operation> {
        let Some(folder) = &self.input.folder else { return VecDeque::new() };
        let mut operations = VecDeque::new();
        for (index, SwapSegment { new, extensions }) in self.sealed.iter().enumerate().rev() {
            // No power failure may keep the renames of the first segment without the others.
            if index == 0 {
                operations.push_back(Operation::Sync(folder.path.clone()));
            }
            let path = |it, suffix| suffixed(folder, new.segment.base_offset, it, suffix);
            let rename = |it: &&'static str| Operation::Rename(path(*it, CLEANED), path(*it, SWAP));
            operations.extend(extensions.iter().map(rename));
        }
        operations.push_back(Operation::Sync(folder.path.clone()));
        operations
    }
}

impl Log {
    /// Begins the segments of a copy. No round of the cleaner may be running.
    pub(crate) fn begin_copy(&mut self) -> io::Result<CopiedSegments> {
        self.local.check_open()?;
        // A deletion that is still queued could hit a file of this copy.
        self.local.files.as_mut().map_or(Ok(()), |it| it.prepare_append(Priority::Cleanup))?;
        self.local.cleaner.is_copying = true;
        // The copy frees no space until it is complete, so it leaves the reserve to the logs.
        let input = self.local.round_input(Priority::Optional);
        let next_base = self.local.segments.first_base();
        Ok(CopiedSegments { input, sealed: Vec::new(), active: None, next_base, bases: Vec::new() })
    }

    /// Deletes the files of a copy that is not committed.
    pub(crate) fn discard_copy(&mut self, copy: &CopiedSegments) {
        self.local.cleaner.is_copying = false;
        for base in &copy.bases {
            // After an error, the files are deleted before the next append.
            let _ = self.discard_cleaned(*base);
        }
    }

    /// Adds the log's last batches to a copy that has caught up, and does all that may fail before
    /// [`swap_in_copy`](Self::swap_in_copy).
    pub(crate) fn complete_copy(
        &mut self,
        copy: &mut CopiedSegments,
        refetch: &mut Refetch,
        now: Timestamp,
    ) -> io::Result<()> {
        self.delete_below_start(now)?;
        let Self { state, local } = self;
        if refetch.end_offset() < local.end() {
            local.readable()?.for_each_batch(refetch.end_offset(), |_, bytes| {
                let batch = RecordBatch::read(bytes).map_err(invalid)?;
                let mut stored = Ok(());
                let appended = refetch.append_own(&batch, now, |state| {
                    stored = copy.append(&batch, state, now);
                    stored.as_ref().map_err(|_| ErrorCode::KafkaStorageError).copied()
                });
                stored?;
                appended.map(ControlFlow::Continue).map_err(io::Error::other)
            })?;
        }
        copy.seal(refetch.log(), now)?;
        let end = local.end();
        if !refetch.can_replace(state) || end != state.end_offset() {
            return Err(io::Error::other("the copy does not end where the log does"));
        }
        if end > local.segments.active_base() {
            local.roll(end, state, Priority::Normal, now)?;
        }
        let old: Vec<_> =
            local.segments.within(0..end).iter().map(|it| (it.base_offset, it.modified)).collect();
        copy.cover(&old, refetch.log())?;
        // The snapshots may list a transaction whose marker the log has missed.
        local.delete_snapshots(|_| true);
        // The copy may have values that the cleaner has removed here. Unless it maps their keys
        // again, it would remove only their tombstones.
        local.cleaner.first_dirty_offset = None;
        local.lower_checkpoints();
        // The copy may have batches from before the start of their epoch in this log.
        local.epochs.merge(refetch, local.start_offset);
        local.queue_epochs();
        let unflushed = local.unflushed_through(i64::MAX, -1);
        if let Some(files) = &mut local.files {
            // The gaps of the copy would count as lost records. Without that proof of a loss, the old
            // segments must survive a power failure before the commit.
            unflushed.iter().try_for_each(|path| disk::sync(path))?;
            files.forget_sealed_ends(|_| true);
            files.catch_up(Priority::Cleanup)?;
            // The copy has nothing below the log start offset, so that must not fall in a crash.
            files.folder.checkpoints.store()?;
            disk::check_not_failed()?;
        }
        Ok(())
    }

    /// Replaces all sealed segments with a complete copy. `state` must be that of the copy. After an
    /// error the replacement is finished later, and never undone.
    pub(crate) fn swap_in_copy(&mut self, copy: CopiedSegments) -> io::Result<()> {
        let (end, commit) = (self.local.end(), copy.commit_operations());
        self.local.cleaner.is_copying = false;
        self.local.swap_in(0..end, copy.sealed, commit);
        self.update_usage();
        self.local.check_invariants(end);
        self.local.catch_up(Priority::Cleanup)?;
        // Without it, recovery replays more of the log.
        let _ = self.local.take_snapshot(end, &self.state, Priority::Optional);
        Ok(())
    }

    /// Whether the files are those of the segments, also after a crash.
    pub(crate) fn has_finished_swaps(&self) -> bool {
        self.local.readable().is_ok() && !disk::has_failed()
    }
}

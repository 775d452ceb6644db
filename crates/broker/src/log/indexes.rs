//! The indexes that recovery has rebuilt. They stay in memory until the disk has room for them, so
//! a start needs no free space.
//!
//! Meanwhile a sealed segment has no `.index`, so that any broker scans it again. The active segment
//! has empty files, and its entries count as not yet written.

use super::files::{OFFSET_INDEX, Operation, TIME_INDEX, TXN_INDEX, encode_txn_index};
use super::{LocalLog, Log};
use crate::storage::Priority;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::log::{Segment, SegmentFile};
use std::io;

impl Log {
    /// Writes the rebuilt indexes of the sealed segments, unless the disk reserve needs the space.
    pub(super) fn retry_rebuilt_indexes(&mut self) -> io::Result<()> {
        if self.local.segments.rebuilt.is_empty() {
            return Ok(());
        }
        self.local.ensure_reserve(0, Priority::Normal)?;
        // A flush that is running may have passed these files already.
        self.local.write_rebuilt_indexes(&self.state, i64::MAX)
    }
}

impl LocalLog {
    /// Writes the rebuilt indexes of the sealed segments, and fsyncs those below `sync_until`.
    pub(super) fn write_rebuilt_indexes(
        &mut self,
        state: &PartitionLog,
        sync_until: i64,
    ) -> io::Result<()> {
        self.check_open()?;
        let Self { files: Some(files), segments, .. } = self else { return Ok(()) };
        files.catch_up(Priority::Cleanup)?;
        while let Some(&base) = segments.rebuilt.first() {
            let end = segments.containing(base).map_or(base, Segment::next_offset);
            let aborted = encode_txn_index(state.transaction_index(base..end));
            let tail = |file| segments.tail(base, file).map(|it| it.bytes.clone());
            let contents = [
                (TXN_INDEX, Some(aborted).filter(|it| !it.is_empty())),
                (TIME_INDEX, Some(tail(SegmentFile::TimeIndex).unwrap_or_default())),
                (OFFSET_INDEX, Some(tail(SegmentFile::OffsetIndex).unwrap_or_default())),
            ];
            for (extension, bytes) in contents {
                let Some(bytes) = bytes else { continue };
                let (path, is_synced) = (files.path(base, extension), base < sync_until);
                Operation::Replace { path, bytes, is_synced }
                    .run(&files.folder.reserve, Priority::Optional)?;
            }
            segments.take_tail(base, SegmentFile::TimeIndex);
            segments.take_tail(base, SegmentFile::OffsetIndex);
            segments.rebuilt.remove(&base);
        }
        Ok(())
    }

    /// Creates the index files of the active segment, if its indexes are only in memory.
    pub(super) fn adopt_rebuilt_indexes(&mut self) {
        let base = self.segments.active_base();
        if let Some(files) = self.files.as_mut().filter(|_| self.segments.rebuilt.remove(&base)) {
            files.create_indexes(base);
        }
    }
}

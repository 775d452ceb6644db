//! Replacing a follower's log that compaction has overtaken with a copy of the leader's.

use super::Partition;
use crate::log::CopiedSegments;
use crate::storage::disk::is_disk_full;
use crate::sync::lock;
use kafka_coordination::broker::{CaughtUp, FetchedRecords, Refetch};
use std::io::{self, ErrorKind};

/// A copy in progress. Pass it to [`Partition::continue_refetch`] until that keeps it.
#[derive(Debug)]
#[must_use = "the log is not compacted until its copy has ended"]
pub(crate) struct LogCopy {
    pub(crate) refetch: Refetch,
    segments: CopiedSegments,
}

impl Partition {
    /// When the replica was last caught up, if that may be stored.
    pub(crate) fn caught_up(&self) -> Option<CaughtUp> {
        let mut log = self.log();
        let replicas = &self.replicas;
        replicas.update(|it, now| it.note_caught_up(&mut log.state, now, replicas.timestamp()));
        // A crash may still bring back the log that a copy has replaced.
        log.state.caught_up().filter(|_| log.has_finished_swaps())
    }

    /// Begins a copy, if the log needs one and is in the ISR.
    pub(crate) fn begin_refetch(&self) -> io::Result<Option<Box<LogCopy>>> {
        let _compacting = lock(&self.compacting);
        let (mut log, now) = (self.log(), self.replicas.timestamp());
        let Some(refetch) = self.replicas.inspect(|it| it.begin_refetch(&mut log.state, now))
        else {
            return Ok(None);
        };
        Ok(Some(Box::new(LogCopy { refetch, segments: log.begin_copy()? })))
    }

    /// Adds the result of a fetch, if there was one, and replaces the log if the copy is complete.
    /// Returns the copy if it is not. After an error it is discarded.
    pub(crate) fn continue_refetch(
        &self,
        mut copy: Box<LogCopy>,
        fetched: io::Result<Option<FetchedRecords<'_>>>,
    ) -> io::Result<Option<Box<LogCopy>>> {
        // The folder is not given to another log meanwhile.
        let _compacting = lock(&self.compacting);
        let LogCopy { refetch, segments } = &mut *copy;
        let now = self.replicas.timestamp();
        let mut result = if refetch.is_current(&self.log_with_current_hwm().state) {
            fetched
                .and_then(|it| it.map_or(Ok(()), |it| segments.append_fetched(refetch, &it, now)))
        } else {
            Err(io::Error::other("the partition has changed"))
        };
        let mut log = self.log_with_current_hwm();
        if result.is_ok() {
            if !refetch.has_caught_up(&log.state) {
                return Ok(Some(copy));
            }
            result = log.complete_copy(segments, refetch, now);
        }
        let LogCopy { refetch, segments } = *copy;
        result = result.and_then(|()| {
            let finished = self.replicas.update(|it, _| it.finish_refetch(refetch, &mut log.state));
            finished.map_err(io::Error::other)
        });
        let is_full = is_disk_full(&result);
        let Err(error) = result else { return log.swap_in_copy(segments).map(|()| None) };
        log.discard_copy(&segments);
        // Another attempt would take the space that the logs need, be denied again, meet the same
        // corrupt batch, or fall behind again.
        let is_lasting = matches!(
            error.kind(),
            ErrorKind::PermissionDenied | ErrorKind::InvalidData | ErrorKind::ResourceBusy
        );
        if is_full || is_lasting {
            log.state.abandon_refetch(&error.to_string());
        }
        Err(error)
    }
}

//! The load of a shard, and the checks that the host has loaded it from a complete log.

use super::log::PartitionLog;
use crate::codec::BatchHeader;
use crate::events::{error, warn};
use crate::time::Monotonic;

/// How long a load may make no progress before a warning. Clients give up after a minute.
const STALL_MS: i64 = 30_000;

/// What a shard has replayed of its log.
#[derive(Debug, Default)]
pub(super) struct Load {
    replayed_end_offset: i64,
    has_batches: bool,
    /// The log's offsets when the replay reached its end.
    replayed: Option<ReplayedLog>,
    stall: Stall,
    /// The shard itself has records deleted, and checks the log start offset.
    is_pruned: bool,
}

#[derive(Debug)]
struct ReplayedLog {
    /// `None` once a rise of the log start offset has been logged, and for a pruned log.
    start_offset: Option<i64>,
    end_offset: i64,
}

#[derive(Debug, Default)]
enum Stall {
    #[default]
    NotPolled,
    /// The replayed end offset and the high watermark have been `offsets` since this time.
    Waiting {
        offsets: (i64, i64),
        since: Monotonic,
    },
    Logged,
}

impl Load {
    #[cfg(feature = "share")]
    pub(super) fn of_pruned_log() -> Self {
        Self { is_pruned: true, ..Self::default() }
    }

    pub(super) const fn on_batch(&mut self, header: &BatchHeader) {
        self.replayed_end_offset = header.last_offset() + 1;
        self.has_batches = true;
    }

    pub(super) fn end_replay(&mut self, log_end_offset: i64) {
        self.replayed_end_offset = self.replayed_end_offset.max(log_end_offset);
    }

    /// Returns whether `log` is replayed to its end, and logs each mistake of the host once. O(1).
    pub(super) fn poll(&mut self, log: &PartitionLog, now: Monotonic) -> bool {
        let (start_offset, end_offset) = (log.start_offset(), log.end_offset());
        let is_replayed = self.replayed_end_offset.max(start_offset) >= end_offset;
        if is_replayed && self.replayed.is_none() {
            self.check_replay(log);
            self.replayed = Some(ReplayedLog {
                start_offset: (!self.is_pruned).then_some(start_offset),
                end_offset,
            });
        }
        // A log start offset above 0 is no loss in itself, since compaction may have emptied the
        // first segments. But compaction never raises it on a leader.
        if let Some(replayed) = &mut self.replayed
            && replayed.start_offset.take_if(|loaded| *loaded < start_offset).is_some()
        {
            log_deletion(log);
        }
        if self.replayed.as_ref().is_none_or(|it| log.high_watermark() < it.end_offset) {
            self.check_progress(log, now);
        }
        is_replayed
    }

    /// The shard serves in both cases, since a host's own compaction may leave no batch at all.
    fn check_replay(&self, log: &PartitionLog) {
        if self.has_batches
            || log.end_offset() == 0
            || self.is_pruned && log.start_offset() == log.end_offset()
        {
            return;
        }
        if log.start_offset() == log.end_offset() {
            return log_deletion(log);
        }
        error!(
            topic = %log.partition().topic,
            partition = log.partition().partition,
            log_end_offset = log.end_offset(),
            "a coordinator starts without its records: pass each batch to the shard's replay"
        );
    }

    fn check_progress(&mut self, log: &PartitionLog, now: Monotonic) {
        let current = (self.replayed_end_offset, log.high_watermark());
        match self.stall {
            Stall::Logged => {}
            Stall::Waiting { offsets, since } if offsets == current => {
                if now.millis_since(since) >= STALL_MS {
                    self.stall = Stall::Logged;
                    let waits_for = match self.replayed {
                        None => "replay and end_replay",
                        Some(_) => "the high watermark",
                    };
                    warn!(
                        topic = %log.partition().topic,
                        partition = log.partition().partition,
                        waits_for,
                        "the load of a coordinator makes no progress"
                    );
                }
            }
            _ => self.stall = Stall::Waiting { offsets: current, since: now },
        }
    }
}

fn log_deletion(log: &PartitionLog) {
    error!(
        topic = %log.partition().topic,
        partition = log.partition().partition,
        log_start_offset = log.start_offset(),
        "records of a coordinator were deleted: compact its log, and exempt it from retention"
    );
}

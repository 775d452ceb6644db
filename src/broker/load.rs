//! The load of a shard, and the checks that the host has loaded it from a complete log.

use super::batch::LogError;
use super::identity::LogId;
use super::log::PartitionLog;
use super::shard::Shard;
use crate::codec::{BatchHeader, RecordBatch};
use crate::events::{error, warn};
use crate::time::Monotonic;

/// How long a load may make no progress before a warning. Clients give up after a minute.
const STALL_MS: i64 = 30_000;

/// What a shard has replayed of its log.
#[derive(Debug, Default)]
pub(super) struct Load {
    replayed_end_offset: i64,
    /// How many offsets the replayed batches span together.
    replayed_offsets: i64,
    /// The log end offset when the shard was loaded from its live records, if it was. The replayed
    /// offsets then count from there.
    live_end_offset: Option<i64>,
    is_polled: bool,
    /// The log that the shard was loaded for.
    log: Option<LogId>,
    /// The log's offsets when the replay reached its end.
    replayed: Option<ReplayedLog>,
    stall: Stall,
    /// The shard itself has records deleted, and checks the log start offset.
    is_pruned: bool,
}

#[derive(Debug)]
struct ReplayedLog {
    /// `None` once a loss has been logged, and if the log start offset may rise.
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

    pub(super) fn on_batch(&mut self, header: &BatchHeader) {
        self.replayed_end_offset = header.last_offset() + 1;
        let count = i64::from(header.last_offset_delta) + 1;
        self.replayed_offsets = self.replayed_offsets.saturating_add(count);
    }

    pub(super) fn end_replay(&mut self, log_end_offset: i64) {
        self.replayed_end_offset = self.replayed_end_offset.max(log_end_offset);
    }

    fn is_replayed(&self, log: &PartitionLog) -> bool {
        self.replayed_end_offset.max(log.start_offset()) >= log.end_offset()
    }

    /// Returns whether the shard of this epoch may go on with `log`. Logs a mistake of the host. O(1).
    pub(super) fn accepts(&mut self, log: &PartitionLog, leader_epoch: i32) -> bool {
        let is_first_poll = !core::mem::replace(&mut self.is_polled, true);
        if log.leader_epoch() != Some(leader_epoch) {
            // A leadership may end during a load, and a `Replication` chooses both epochs itself.
            let has_resigned = log.has_led && log.leader_epoch().is_none();
            if is_first_poll && !has_resigned && !log.is_replicated() {
                warn!(
                    partition = %log.partition(),
                    leader_epoch,
                    "coordinator closed at its first poll: its log does not lead in its epoch"
                );
            }
            return false;
        }
        if self.log.as_ref().is_some_and(|id| *id != log.id) {
            let partition = log.partition();
            error!(%partition, "coordinator closed: its log was replaced, so load a new shard");
            return false;
        }
        if self.replayed.is_some() || !self.is_replayed(log) {
            return true;
        }
        let is_complete = self.check_replay(log);
        let is_deletable = self.is_pruned || log.live_records.is_some();
        self.log = Some(log.id.clone());
        self.replayed = Some(ReplayedLog {
            start_offset: (is_complete && !is_deletable).then_some(log.start_offset()),
            end_offset: log.end_offset(),
        });
        // Without a queue the shard serves, since a host's own compaction can look the same. It
        // cannot explain what is missing after the live records.
        is_complete || !log.is_queued() && self.live_end_offset.is_none()
    }

    /// Returns whether an [accepted](Self::accepts) log is replayed to its end, and logs each
    /// mistake of the host once. O(1).
    pub(super) fn poll(&mut self, log: &PartitionLog, now: Monotonic) -> bool {
        if let Some(replayed) = &mut self.replayed
            && replayed.start_offset.take_if(|loaded| *loaded < log.start_offset()).is_some()
        {
            log_deletion(log);
        }
        if self.replayed.as_ref().is_none_or(|it| log.high_watermark() < it.end_offset) {
            self.check_progress(log, now);
        }
        self.is_replayed(log)
    }

    /// Returns whether the shard has replayed all records, as far as the log can tell.
    fn check_replay(&self, log: &PartitionLog) -> bool {
        let (start_offset, end_offset) = (log.start_offset(), log.end_offset());
        // A replica takes its start offset from the leader, whose compaction may have raised it.
        let is_deleted = start_offset > 0 && (start_offset == end_offset || !log.is_replicated());
        if is_deleted && !self.is_pruned && self.live_end_offset.is_none() {
            log_deletion(log);
            return false;
        }
        let expected = match self.live_end_offset {
            Some(loaded) => end_offset.saturating_sub(loaded),
            None => log.stored_offsets.unwrap_or_else(|| (start_offset < end_offset).into()),
        };
        if self.replayed_offsets >= expected && self.replayed_end_offset <= end_offset {
            return true;
        }
        error!(
            topic = %log.partition().topic,
            partition = log.partition().partition,
            log_end_offset = end_offset,
            "a coordinator starts without its records: pass each batch to the shard's replay"
        );
        false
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

/// Replays the live records of `log` into a new shard, whose load `load` returns. `leader_epoch` is
/// the shard's, or `None` if it is closed.
pub(super) fn load_from<S: Shard>(
    shard: &mut S,
    leader_epoch: Option<i32>,
    load: fn(&mut S) -> &mut Load,
    log: &PartitionLog,
) -> Result<(), LogError> {
    let is_new = load(shard).log.is_none() && load(shard).replayed_offsets == 0;
    if !is_new || log.partition().topic.as_str() != S::TOPIC {
        return Err(LogError::misuse("only a new shard of the log's topic can be loaded"));
    }
    // Such a shard would respond with `NOT_COORDINATOR` for good.
    if leader_epoch.is_none() || log.leader_epoch().is_some_and(|it| Some(it) != leader_epoch) {
        let reason = "the shard is closed, or has another leader epoch than its log";
        return Err(LogError::misuse(reason));
    }
    for (offset, record) in log.live_records()?.iter() {
        shard.replay(&RecordBatch::read(&record.to_batch(offset)?)?, &mut |_, _| None)?;
    }
    let load = load(shard);
    load.end_replay(log.end_offset());
    load.log = Some(log.id.clone());
    load.live_end_offset = Some(log.end_offset());
    load.replayed_offsets = 0;
    Ok(())
}

pub(super) fn log_deletion(log: &PartitionLog) {
    error!(
        topic = %log.partition().topic,
        partition = log.partition().partition,
        log_start_offset = log.start_offset(),
        "records of a coordinator were deleted: compact its log, and exempt it from retention"
    );
}

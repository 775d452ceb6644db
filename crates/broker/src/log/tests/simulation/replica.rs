//! What one replica has had in memory, and so may have on disk.

use super::clients::RETENTION_MS;
use super::history::{Batch, History};
use super::steps::Dice;
use super::waits::Wait;
use crate::log::Log;
use crate::partition::Partition;
use kafka_coordination::log::{find_offset, find_timestamp};
use std::path::PathBuf;

/// A state of a log, with the highest offsets that it has had.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    pub(super) history: History,
    pub(super) start: i64,
    pub(super) high_watermark: i64,
    pub(super) end: i64,
}

/// What a follower has fetched past, since the leader had removed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Missed {
    #[default]
    Nothing,
    Tombstone,
    /// Its cleaner then takes aborted records for committed ones, as Kafka's does.
    Marker,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Replica {
    pub(super) current: Version,
    /// The states before the truncations and starts since the last append. A crash may return to one.
    earlier: Vec<Version>,
    /// The history of the leader from which it has fetched last, whose cleaner knows later records.
    /// It stays after an election: a power failure can take those records from this replica again.
    source: History,
    /// What a follower without our repairs would have fetched, since the last start or truncation.
    pub(super) unrepaired: History,
    /// The records below these offsets must survive the next start, and any power failure.
    pub(super) written: i64,
    pub(super) flushed: i64,
    pub(super) waits: Vec<Wait>,
    /// A client was told that the records below this offset are deleted.
    pub(super) deleted: i64,
    /// A client has asked this replica to delete the records below this offset.
    pub(super) deletion_requested: i64,
    /// The highest log start offset so far. One that was not stored falls in a crash.
    max_start: i64,
    /// Whether the last shutdown has stored when it was caught up, and the topic is compacted since.
    pub(super) has_stored_time: bool,
    missed: Missed,
    /// Whether it has missed something, and its log has known that it needs a refetch.
    awaits_refetch: bool,
    /// Whether its cleaner has run since it missed a marker, and may have removed live records.
    may_have_cleaned_wrongly: bool,
    pub(super) folder: PathBuf,
    /// The start offset and the generation of the segments at the last check.
    checked: Option<(i64, u64)>,
}

/// Whether a log knows when it was caught up. One that does not has the time 0.
pub(super) fn has_time(log: &Log) -> bool {
    log.state.caught_up().is_some_and(|it| it.time.as_millis() > 0)
}

impl Replica {
    /// Follows an append, before which all truncations must be durable.
    pub(super) fn appended(&mut self, history: History, end: i64) {
        (self.current.history, self.current.end, self.written) = (history, end, end);
        self.earlier.clear();
    }

    fn begin_version(&mut self, history: &History, log: &Log) {
        let (start, high_watermark, end) = (log.start(), log.state.high_watermark(), log.end());
        let version = Version { history: history.until(end), start, high_watermark, end };
        self.earlier.push(std::mem::replace(&mut self.current, version));
        self.written = self.written.min(log.local.end());
        self.flushed = self.flushed.min(self.written);
        self.checked = None;
    }

    /// Runs one update of a follower's log, and follows it.
    pub(super) fn follow(
        &mut self,
        partition: &Partition,
        leader: &History,
        update: impl FnOnce(),
    ) {
        let generation = partition.log().local.segments.generation;
        update();
        let log = partition.log();
        let has_grown = log.end() > self.current.end;
        if has_grown && log.local.readable().is_ok() {
            let (fetched, stored) = (leader.until(log.end()), Batch::all_of(&log));
            let offset = self.current.end.max(log.start());
            if fetched.lacks_marker(&stored, offset) {
                self.missed = Missed::Marker;
            } else if fetched.lacks_deletion(&stored, offset) {
                self.missed = self.missed.max(Missed::Tombstone);
            }
        }
        if log.local.segments.generation != generation {
            let is_replaced = has_grown || log.size() == 0;
            let own = self.current.history.clone();
            self.begin_version(if is_replaced { leader } else { &own }, &log);
            // A log that is emptied loses its segments one by one,
            // the newest first. Their records may have superseded some in the others, and are
            // committed, so the leader has had them.
            if is_replaced {
                (self.written, self.flushed, self.source) = (0, 0, leader.clone());
            }
        }
        if has_grown && log.size() > 0 {
            self.appended(leader.until(log.end()), log.end());
        } else if has_grown {
            self.begin_version(leader, &log);
        }
        // It has rolled after a gap, for a batch that it then failed to append.
        let end = log.local.end();
        if end > log.end() && self.earlier.last().is_none_or(|it| it.end != end) {
            self.earlier.push(Version { history: leader.until(end), end, ..self.current });
            self.source = leader.clone();
        }
        if has_grown {
            (self.source, self.checked) = (leader.clone(), None);
        }
    }

    pub(super) fn refetched(&mut self, source: History) {
        self.source = source;
        self.missed = Missed::Nothing;
        self.awaits_refetch = false;
        self.may_have_cleaned_wrongly = false;
    }

    pub(super) fn note_compaction(&mut self) {
        self.may_have_cleaned_wrongly |= self.awaits_refetch && self.missed == Missed::Marker;
    }

    /// Whether the log keeps what it has missed: after an election, a full disk, a change of the
    /// policy, or a start without a stored time.
    pub(super) fn has_given_up_refetch(&mut self, log: &Log) -> bool {
        self.awaits_refetch |= log.state.needs_refetch() && self.missed != Missed::Nothing;
        self.awaits_refetch && !log.state.needs_refetch()
    }

    /// Checks what a start has recovered, and goes on from there.
    pub(super) fn recovered(&mut self, log: &Log) {
        let (stored, start, end) = (Batch::all_of(log), log.start(), log.end());
        let versions = || [&self.current].into_iter().chain(self.earlier.iter().rev());
        let max_start = versions().map(|it| it.start).max().unwrap();
        assert!(start <= max_start, "3, the start of the log is lost: {start} for {max_start}");
        assert!(start >= self.deleted, "9, deleted records return: {start} for {}", self.deleted);
        let is_kept = end >= self.written || self.written <= self.current.start;
        assert!(is_kept, "2, the end of the log is lost: {end} for {}", self.written);
        let committed = log.state.high_watermark();
        let was_committed = versions().any(|it| committed <= it.high_watermark);
        let version =
            versions().find(|it| end <= it.end && it.history.find_foreign(&stored).is_none());
        let Some(Version { history, .. }) = version.cloned() else {
            panic!(
                "4, removed or refused batches return: {:?}, end {end}",
                self.current.history.find_foreign(&stored)
            );
        };
        assert!(was_committed, "4, a high watermark that the log never had: {committed}");
        // It holds for one start, since a later truncation may reset the time.
        let has_forgotten = std::mem::take(&mut self.has_stored_time) && !has_time(log);
        assert!(!has_forgotten, "7, a replica forgets when it was caught up");
        self.unrepaired = History::default();
        self.begin_version(&history, log);
        self.written = end;
    }

    /// Whether this follower has a gap that the docs state: an unclean election has dropped its last
    /// committed records, and the leader's log starts at their end. Its fetch then has the same
    /// response as if the leader had deleted them, so it keeps their producers.
    pub(super) fn has_hidden_divergence(&self, log: &Log, leader: &Self, leader_log: &Log) -> bool {
        let history = &self.current.history;
        let first_epoch = leader_log.leader_epochs().epoch_for_offset(leader_log.start());
        let last_epoch = log.leader_epochs().latest().map(|it| it.epoch);
        // An earlier epoch at the leader's start shows the divergence.
        first_epoch.is_none_or(|first| Some(first) >= last_epoch)
            && log.end() == leader_log.start()
            && log.state.high_watermark() == log.end()
            && history.common_len(&leader.current.history) < history.0.len()
    }

    /// Checks that a follower has had each batch that its leader has below the follower's end. As the
    /// docs state, that needs the batch's epoch on the leader, and on the follower its own epochs or
    /// else an empty log and a batch after epoch 0.
    pub(super) fn check_matches(&self, log: &Log, leader: &Self, leader_log: &Log) {
        let history = &leader.current.history;
        let has_epochs = log.leader_epochs().latest().is_some();
        let missed = history.0[history.common_len(&self.current.history)..].iter().find(|it| {
            (leader_log.start() + 1..=log.end()).contains(&it.end())
                && leader_log.leader_epochs().epoch_for_offset(it.end() - 1).is_some()
                && (has_epochs || log.start() == log.end() && it.header.partition_leader_epoch > 0)
        });
        assert!(missed.is_none(), "5, a follower skips a batch of its leader: {missed:?}");
    }

    pub(super) fn check_elected(&mut self, log: &Log, was_compacted: bool) {
        let unrepaired = std::mem::take(&mut self.unrepaired);
        if log.local.readable().is_ok() && !self.may_have_cleaned_wrongly {
            let mut removable = self.removable(was_compacted);
            if was_compacted {
                removable.extend(unrepaired.obsolete_offsets());
            }
            let lost = unrepaired.find_hole(log.start(), &Batch::all_of(log), &removable);
            assert!(lost.is_none(), "12, an elected replica lacks a live record: offset {lost:?}");
        }
    }

    /// Notes the offsets of the log.
    pub(super) fn observe(&mut self, log: &Log, high_watermark: i64) {
        self.max_start = self.max_start.max(log.start());
        let current = &mut self.current;
        current.start = current.start.max(log.start());
        current.high_watermark = current.high_watermark.max(high_watermark);
        self.folder.clone_from(&log.local.files.as_ref().unwrap().folder.path);
    }

    pub(super) fn removable(&self, was_compacted: bool) -> Vec<i64> {
        let histories = [&self.current.history, &self.source].into_iter();
        histories.filter(|_| was_compacted).flat_map(History::obsolete_offsets).collect()
    }

    /// The offset up to which retention and `DeleteRecords` may have deleted.
    pub(super) fn deletable(&self, was_compacted: bool, now: i64) -> i64 {
        let removable = self.removable(was_compacted);
        let retained = self.current.history.first_retained(now - RETENTION_MS, &removable);
        retained.max(self.deletion_requested)
    }

    /// Checks the log, unless it has only had appends as the leader since the last check. No
    /// replica has deleted the records from `deletable` on.
    pub(super) fn check(
        &mut self,
        log: &Log,
        was_compacted: bool,
        deletable: i64,
        dice: &mut Dice,
    ) {
        assert!(log.end() == self.current.end, "8, a wrong log end offset: {}", log.end());
        // Reads fail while a failed rename is queued.
        let Ok(segments) = log.local.readable() else { return };
        let state = (log.start(), segments.generation);
        if self.checked.replace(state) == Some(state) {
            return;
        }
        let stored = Batch::all_of(log);
        let history = &self.current.history;
        // After a failed fsync the log has cut batches that its producers still have.
        let is_cut = log.awaited().is_some() && log.local.end() < log.end();
        if self.awaits_refetch || is_cut {
            let history = history.until(if is_cut { log.local.end() } else { i64::MAX });
            self.checked = None;
            let foreign = history.find_foreign(&stored);
            assert!(foreign.is_none(), "3, a batch of another history: {foreign:?}");
            if !self.may_have_cleaned_wrongly {
                history.check_complete(log.start(), &stored, &self.removable(was_compacted));
            }
            return;
        }
        history.check(log, &stored, &self.removable(was_compacted), &self.source);
        history.check_retries_are_kept(&stored, deletable);
        for batch in &stored {
            let (epochs, offset) = (log.leader_epochs(), batch.base().max(log.start()));
            let epoch = epochs.epoch_for_offset(offset);
            // As in Kafka, records that return from below the log start offset may lack their epoch.
            let is_right = epoch == Some(batch.header.partition_leader_epoch)
                || epoch.is_none() && offset < self.max_start;
            assert!(is_right, "6, a wrong leader epoch: offset {offset} in {epochs:?}");
        }
        if let Some(batch) = stored.get(dice.below(stored.len().max(1))) {
            check_indexes(log, batch);
        }
    }
}

/// Looks a batch up in both indexes. Each batch has a timestamp of its own.
pub(super) fn check_indexes(log: &Log, batch: &Batch) {
    let (reader, segments) = (&mut log.local.segments.lookup_reader(), log.local.segments.list());
    let found = find_offset(segments, batch.end() - 1, reader).map(|it| it?.batch.base_offset);
    assert!(
        matches!(found, Ok(Some(it)) if it == batch.base()),
        "6, a wrong offset index: {found:?}"
    );
    if batch.header.count > 0 && batch.base() >= log.start() {
        let found = find_timestamp(segments, log.start(), batch.header.max_timestamp, reader, None);
        let is_right =
            matches!(&found, Ok(Some(it)) if (batch.base()..batch.end()).contains(&it.offset));
        assert!(is_right, "6, a wrong time index: {found:?} for {}", batch.base());
    }
}

//! Change tracking: which partitions of a session are dirty, and when it last skipped the others.

use super::session::{Session, SessionEntry};
use crate::model::read_result::ReadResult;
use crate::model::request::PartitionKey;
use kafka_coordination::fetch::{Change, FetcherKind};

/// Whether the next visit returns a partition, or all partitions of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Clean,
    /// Clean, but the last visit has not skipped the partition.
    CleanAfterRead,
    Dirty,
    /// Marked after the last visit, so no response to that visit makes it clean.
    NewlyDirty,
}

impl Mark {
    pub(crate) const fn is_dirty(self) -> bool {
        matches!(self, Self::Dirty | Self::NewlyDirty)
    }

    const fn after_visit(self) -> Self {
        if self.is_dirty() { Self::Dirty } else { Self::Clean }
    }
}

impl Session {
    /// Whether a change may matter to the session's last request.
    pub(crate) fn is_affected_by(&self, change: Change) -> bool {
        let is_follower = self.last_fetcher == FetcherKind::Follower;
        match change {
            Change::Appended | Change::FollowerState => is_follower,
            Change::LastStableOffset => !is_follower && self.profile.read_committed,
            Change::ReplicaSelection => !is_follower,
            _ => true,
        }
    }

    /// The times that the cache may give as the partition's last skip time. A partition that was
    /// read and had nothing to report was as good as skipped, and an import makes no difference.
    pub(crate) fn skip_times(&self, entry: &SessionEntry) -> [Option<i64>; 2] {
        match entry.mark {
            Mark::Clean => [self.last_skipped; 2],
            Mark::CleanAfterRead => [None, self.last_skipped],
            Mark::Dirty | Mark::NewlyDirty => [None; 2],
        }
    }

    /// Returns the partitions to read.
    pub(crate) fn visit(&mut self) -> Vec<SessionEntry> {
        let Some(mark) = &mut self.mark else { return self.entries.clone() };
        *mark = mark.after_visit();
        let visits_all = mark.is_dirty();
        for entry in self.entries.iter_mut().filter(|it| !visits_all || it.mark.is_dirty()) {
            entry.mark = entry.mark.after_visit();
        }
        if !visits_all {
            self.last_skipped = Some(self.last_used);
        }
        self.entries.iter().filter(|it| visits_all || it.mark.is_dirty()).cloned().collect()
    }

    /// Updates the marks after a response. A partition that was visited but not read stays dirty.
    pub(crate) fn update_marks(&mut self, read_results: &[(PartitionKey, ReadResult)]) {
        let has_visited_all = match self.mark {
            None | Some(Mark::NewlyDirty) => return,
            Some(mark) => mark.is_dirty(),
        };
        let uses_topic_ids = self.uses_topic_ids;
        for entry in self.entries.iter_mut().filter(|it| it.mark != Mark::NewlyDirty) {
            let read =
                read_results.iter().rfind(|(key, _)| key.is_same(&entry.key, uses_topic_ids));
            entry.mark = match read {
                Some((_, it)) if it.is_always_included() || it.needs_revisit => Mark::Dirty,
                Some(_) => Mark::CleanAfterRead,
                None if has_visited_all => Mark::Dirty,
                None => entry.mark,
            };
        }
        if has_visited_all {
            self.mark = Some(Mark::Clean);
            self.last_skipped = None;
        }
    }

    /// Makes the next visit return all partitions.
    pub(crate) fn mark_all(&mut self) {
        self.mark = self.mark.map(|_| Mark::NewlyDirty);
    }
}

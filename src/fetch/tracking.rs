//! Change tracking within a session: which partitions its next fetch visits.

use alloc::vec::Vec;

use super::context::Visit;
use super::read::{PartitionRead, Slot};
use super::response::retention;
use super::state::SessionState;
use super::table::{Entry, PartitionTable, as_u32};
use crate::time::Monotonic;

/// The change tracking state of a partition, or of a whole session.
///
/// | state | listed | after a mark | after a visit | after a response that leaves nothing to report | after any other response |
/// | --- | --- | --- | --- | --- | --- |
/// | `Clean` | no | `Marked` | `Clean` | `Clean` | `Due` |
/// | `CleanListed` | yes | `Marked` | `Clean` | `CleanListed` | `Due` |
/// | `Due` | yes | `Marked` | `Due` | `CleanListed` | `Due` |
/// | `Marked` | yes | `Marked` | `Due` | `Marked` | `Marked` |
///
/// "Listed" means in the [`VisitList`]. A response covers only the changes up to its visit, so it
/// never clears a mark that came after the visit. A visit of the whole session leaves `CleanListed`
/// unchanged. The response to that visit makes each partition `Clean` if the partition has nothing
/// left to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum TrackingState {
    /// The partition has nothing to report and is not visited.
    Clean,
    /// The last response left nothing to report. The partition stays in the list until a visit
    /// removes it.
    CleanListed,
    /// The next fetch visits the partition.
    Due,
    /// The partition was marked after the last visit. The next fetch visits it, since the pending
    /// response may not include the change.
    Marked,
}

impl TrackingState {
    /// Whether the next fetch visits the partition.
    pub(super) const fn is_due(self) -> bool {
        matches!(self, Self::Due | Self::Marked)
    }
}

/// The partitions of a session that its next response may have to include.
#[derive(Clone, Debug)]
pub(super) struct VisitList {
    /// The slots of all partitions that are not `Clean`, without duplicates. Some slots may have
    /// been freed since they were added. After a visit the slots are in the order of the session.
    slots: Vec<u32>,
    /// `Due` or `Marked` if the next fetch visits all partitions, listed or not; otherwise `Clean`.
    full_visit: TrackingState,
    /// The time of the last request that skipped the clean partitions. `None` until there is such a
    /// request, and after the response to a full visit. The public API calls it `quiet_at`.
    last_skipped_at: Option<Monotonic>,
    /// The number of calls to `FetchCache::mark_all` that this session has observed.
    mark_all_count: u64,
}

impl VisitList {
    /// The list of a new session, whose first fetch visits everything.
    pub(super) const fn new(mark_all_count: u64) -> Self {
        Self {
            slots: Vec::new(),
            full_visit: TrackingState::Marked,
            last_skipped_at: None,
            mark_all_count,
        }
    }

    /// Builds the list of an imported session from the partitions that are due in `table`.
    pub(super) fn import(
        state: &SessionState,
        table: &PartitionTable,
        mark_all_count: u64,
    ) -> Self {
        Self {
            slots: due_slots(table).collect(),
            full_visit: if state.visits_all { TrackingState::Marked } else { TrackingState::Clean },
            last_skipped_at: state.quiet_at,
            mark_all_count,
        }
    }

    /// An upper bound on the memory of the list of a session with this table.
    pub(super) fn bytes(table: &PartitionTable) -> usize {
        2 * table.entries.len() * size_of::<u32>()
    }

    /// Whether the next fetch visits all partitions. `mark_all_count` is the number of calls to
    /// `FetchCache::mark_all`.
    pub(super) const fn is_full_visit(&self, mark_all_count: u64) -> bool {
        self.full_visit.is_due() || self.mark_all_count != mark_all_count
    }

    pub(super) const fn last_skipped_at(&self) -> Option<Monotonic> {
        self.last_skipped_at
    }

    /// Makes the next fetch visit all partitions.
    pub(super) const fn mark_all(&mut self) {
        self.full_visit = TrackingState::Marked;
    }

    const fn sync_mark_all(&mut self, mark_all_count: u64) {
        if self.mark_all_count != mark_all_count {
            self.mark_all_count = mark_all_count;
            self.mark_all();
        }
    }

    /// Rebuilds the list after the partitions got new slots. Must not be called between a visit and
    /// its response.
    pub(super) fn rebuild(&mut self, table: &PartitionTable) {
        self.slots = due_slots(table).collect();
    }

    /// Marks a partition. If it was `Clean`, returns the time of the last request that skipped it.
    #[inline]
    pub(super) fn mark(&mut self, slot: Slot, entry: &mut Entry) -> Option<Monotonic> {
        let was_clean = entry.state() == TrackingState::Clean;
        entry.set_state(TrackingState::Marked);
        if !was_clean {
            return None;
        }
        self.slots.push(slot.0);
        self.last_skipped_at
    }

    /// Returns the partitions to visit, in the order of the session. `accepted_at` is the time at
    /// which the session accepted the request.
    pub(super) fn visit<'a>(
        &'a mut self,
        table: &'a mut PartitionTable,
        accepted_at: Monotonic,
        mark_all_count: u64,
    ) -> Visit<'a> {
        self.sync_mark_all(mark_all_count);
        if self.full_visit.is_due() {
            return self.visit_all(table);
        }
        self.last_skipped_at = Some(accepted_at);
        if self.slots.is_empty() { Visit::empty() } else { self.visit_listed(table) }
    }

    #[inline(never)]
    fn visit_all<'a>(&mut self, table: &'a mut PartitionTable) -> Visit<'a> {
        self.full_visit = TrackingState::Due;
        for &slot in &self.slots {
            if let Some(entry) = table.entries.get_mut(slot as usize)
                && entry.state() == TrackingState::Marked
            {
                entry.set_state(TrackingState::Due);
            }
        }
        Visit::all(table)
    }

    #[inline(never)]
    fn visit_listed<'a>(&'a mut self, table: &'a mut PartitionTable) -> Visit<'a> {
        let (mut is_sorted, mut last_rank) = (true, 0);
        self.slots.retain(|&slot| {
            let Some(entry) = table.entries.get_mut(slot as usize) else { return false };
            let is_due = entry.is_live() && entry.state().is_due();
            entry.set_state(if is_due { TrackingState::Due } else { TrackingState::Clean });
            if is_due {
                let rank = table.order.rank(entry.position);
                is_sorted &= last_rank <= rank;
                last_rank = rank;
            }
            is_due
        });
        if !is_sorted {
            self.slots.sort_unstable_by_key(|&slot| table.rank(Slot(slot)));
        }
        Visit::of_slots(table, &self.slots)
    }

    /// Like [`PartitionTable::report`], and also updates the list of partitions for the next fetch.
    #[inline(never)]
    pub(super) fn report(
        &mut self,
        table: &mut PartitionTable,
        reads: &mut [PartitionRead],
        mark_all_count: u64,
    ) -> usize {
        self.sync_mark_all(mark_all_count);
        match self.full_visit {
            // The next fetch visits all partitions anyway.
            TrackingState::Marked => table.report_untracked(reads),
            TrackingState::Due => {
                let live = table.entries.iter_mut().filter(|entry| entry.is_live());
                for entry in live.filter(|entry| !entry.state().is_due()) {
                    entry.set_state(TrackingState::Due);
                }
                let repeated = self.report_listed(table, reads);
                self.rebuild_after_full_visit(table);
                repeated
            }
            TrackingState::Clean | TrackingState::CleanListed => self.report_listed(table, reads),
        }
    }

    fn report_listed(&mut self, table: &mut PartitionTable, reads: &mut [PartitionRead]) -> usize {
        table.report(reads, |entry, read| {
            if !entry.is_live() {
                return;
            }
            let has_more = retention(entry.reported, read).is_some();
            if has_more == entry.state().is_due() {
                return;
            }
            match entry.state() {
                TrackingState::Clean => {
                    self.slots.push(read.slot().0);
                    entry.set_state(TrackingState::Due);
                }
                TrackingState::CleanListed => entry.set_state(TrackingState::Due),
                TrackingState::Due => entry.set_state(TrackingState::CleanListed),
                TrackingState::Marked => {}
            }
        })
    }

    /// Rebuilds the list from the due partitions, after the response to a visit of all partitions.
    /// That request skipped no partition.
    fn rebuild_after_full_visit(&mut self, table: &mut PartitionTable) {
        self.full_visit = TrackingState::Clean;
        self.last_skipped_at = None;
        self.slots.clear();
        for (slot, entry) in table.entries.iter_mut().enumerate() {
            if entry.is_live() && entry.state().is_due() {
                self.slots.push(as_u32(slot));
            } else {
                entry.set_state(TrackingState::Clean);
            }
        }
    }
}

/// The slots of the partitions that the next fetch visits.
fn due_slots(table: &PartitionTable) -> impl Iterator<Item = u32> {
    let entries = table.entries.iter().enumerate();
    let due = entries.filter(|(_, entry)| entry.is_live() && entry.state().is_due());
    due.map(|(slot, _)| as_u32(slot))
}

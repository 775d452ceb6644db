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
/// | `Quiet` | no | `Marked` | `Quiet` | `Quiet` | `Due` |
/// | `Settled` | yes | `Marked` | `Quiet` | `Settled` | `Due` |
/// | `Due` | yes | `Marked` | `Due` | `Settled` | `Due` |
/// | `Marked` | yes | `Marked` | `Due` | `Marked` | `Marked` |
///
/// "Listed" means in the [`VisitList`]. A response covers only the changes up to its visit, so it
/// never clears a mark that came after the visit. A visit of the whole session leaves `Settled`
/// unchanged. The response to that visit makes each partition `Quiet` if the partition has nothing
/// left to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Tracked {
    /// The partition has nothing to report and is not visited.
    Quiet,
    /// The last response left nothing to report. From the next request on the partition is quiet.
    Settled,
    /// The next fetch visits the partition.
    Due,
    /// The next fetch visits the partition, whatever the response in progress reports.
    Marked,
}

impl Tracked {
    /// Whether the next fetch visits the partition.
    pub(super) const fn is_due(self) -> bool {
        matches!(self, Self::Due | Self::Marked)
    }
}

/// The partitions of a session that its next response may have to include.
#[derive(Clone, Debug)]
pub(super) struct VisitList {
    /// The slots of all partitions that are not quiet, without duplicates. Some slots may have been
    /// freed since they were added. After a visit the slots are in the order of the session.
    slots: Vec<u32>,
    /// `Due` or `Marked` if the next fetch visits all partitions, listed or not; else `Quiet`.
    all: Tracked,
    /// The time of the last request that skipped all partitions that are now quiet.
    quiet_at: Option<Monotonic>,
    /// The number of calls to `FetchCache::mark_all` that this session has observed.
    marked_all: u64,
}

impl VisitList {
    /// The list of a new session, whose first fetch visits everything.
    pub(super) const fn new(marked_all: u64) -> Self {
        Self { slots: Vec::new(), all: Tracked::Marked, quiet_at: None, marked_all }
    }

    /// Builds the list of an imported session from the partitions that are due in `table`.
    pub(super) fn import(state: &SessionState, table: &PartitionTable, marked_all: u64) -> Self {
        Self {
            slots: due(table).collect(),
            all: if state.visits_all { Tracked::Marked } else { Tracked::Quiet },
            quiet_at: state.quiet_at,
            marked_all,
        }
    }

    /// An upper bound on the memory of the list of a session with this table.
    pub(super) fn bytes(table: &PartitionTable) -> usize {
        2 * table.entries.len() * size_of::<u32>()
    }

    /// Whether the next fetch visits all partitions. `marked_all` is the number of calls to
    /// `FetchCache::mark_all`.
    pub(super) const fn is_all(&self, marked_all: u64) -> bool {
        self.all.is_due() || self.marked_all != marked_all
    }

    pub(super) const fn quiet_at(&self) -> Option<Monotonic> {
        self.quiet_at
    }

    /// Makes the next fetch visit all partitions.
    pub(super) const fn mark_all(&mut self) {
        self.all = Tracked::Marked;
    }

    const fn observe(&mut self, marked_all: u64) {
        if self.marked_all != marked_all {
            self.marked_all = marked_all;
            self.mark_all();
        }
    }

    /// Rebuilds the list after the partitions got new slots. Must not be called between a visit and
    /// its response.
    pub(super) fn renumber(&mut self, table: &PartitionTable) {
        self.slots = due(table).collect();
    }

    /// Marks a partition. If it was quiet until now, returns the time of the last request during
    /// which it was quiet.
    #[inline]
    pub(super) fn mark(&mut self, slot: Slot, entry: &mut Entry) -> Option<Monotonic> {
        let was_quiet = entry.tracked() == Tracked::Quiet;
        entry.set_tracked(Tracked::Marked);
        if !was_quiet {
            return None;
        }
        self.slots.push(slot.0);
        self.quiet_at
    }

    /// Returns the partitions to visit, in the order of the session. `accepted` is the time at
    /// which the session accepted the request.
    pub(super) fn visit<'a>(
        &'a mut self,
        table: &'a mut PartitionTable,
        accepted: Monotonic,
        marked_all: u64,
    ) -> Visit<'a> {
        self.observe(marked_all);
        if self.all.is_due() {
            return self.visit_all(table);
        }
        self.quiet_at = Some(accepted);
        if self.slots.is_empty() { Visit::nothing() } else { self.visit_listed(table) }
    }

    #[inline(never)]
    fn visit_all<'a>(&mut self, table: &'a mut PartitionTable) -> Visit<'a> {
        self.all = Tracked::Due;
        for &slot in &self.slots {
            if let Some(entry) = table.entries.get_mut(slot as usize)
                && entry.tracked() == Tracked::Marked
            {
                entry.set_tracked(Tracked::Due);
            }
        }
        Visit::all(table)
    }

    #[inline(never)]
    fn visit_listed<'a>(&'a mut self, table: &'a mut PartitionTable) -> Visit<'a> {
        let (mut is_sorted, mut last) = (true, 0);
        self.slots.retain(|&slot| {
            let Some(entry) = table.entries.get_mut(slot as usize) else { return false };
            let is_due = entry.is_live() && entry.tracked().is_due();
            entry.set_tracked(if is_due { Tracked::Due } else { Tracked::Quiet });
            if is_due {
                let rank = table.order.rank(entry.position);
                is_sorted &= last <= rank;
                last = rank;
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
        marked_all: u64,
    ) -> usize {
        self.observe(marked_all);
        match self.all {
            // The next fetch visits all partitions anyway.
            Tracked::Marked => table.report_untracked(reads),
            Tracked::Due => {
                let live = table.entries.iter_mut().filter(|entry| entry.is_live());
                for entry in live.filter(|entry| !entry.tracked().is_due()) {
                    entry.set_tracked(Tracked::Due);
                }
                let repeated = self.report_listed(table, reads);
                self.settle_all(table);
                repeated
            }
            Tracked::Quiet | Tracked::Settled => self.report_listed(table, reads),
        }
    }

    fn report_listed(&mut self, table: &mut PartitionTable, reads: &mut [PartitionRead]) -> usize {
        table.report(reads, |entry, read| {
            if !entry.is_live() {
                return;
            }
            let has_more = retention(entry.reported, read).is_some();
            if has_more == entry.tracked().is_due() {
                return;
            }
            match entry.tracked() {
                Tracked::Quiet => {
                    self.slots.push(read.slot().0);
                    entry.set_tracked(Tracked::Due);
                }
                Tracked::Settled => entry.set_tracked(Tracked::Due),
                Tracked::Due => entry.set_tracked(Tracked::Settled),
                Tracked::Marked => {}
            }
        })
    }

    /// Rebuilds the list from the due partitions, after the response to a visit of all partitions.
    /// No partition was quiet during that request.
    fn settle_all(&mut self, table: &mut PartitionTable) {
        self.all = Tracked::Quiet;
        self.quiet_at = None;
        self.slots.clear();
        for (slot, entry) in table.entries.iter_mut().enumerate() {
            if entry.is_live() && entry.tracked().is_due() {
                self.slots.push(as_u32(slot));
            } else {
                entry.set_tracked(Tracked::Quiet);
            }
        }
    }
}

/// The slots of the partitions that the next fetch visits.
fn due(table: &PartitionTable) -> impl Iterator<Item = u32> {
    let entries = table.entries.iter().enumerate();
    let due = entries.filter(|(_, entry)| entry.is_live() && entry.tracked().is_due());
    due.map(|(slot, _)| as_u32(slot))
}

//! Change tracking within a session: the dirty partitions, which its next fetch has to read.
//!
//! The host calls `mark` when a partition changes. A fetch calls `visit`, which returns the
//! partitions to read (Kafka: `foreachPartition`), and then `apply_reads`, which builds the
//! response.

use alloc::vec::Vec;

use super::context::Visit;
use super::read::{PartitionRead, Slot};
use super::response::{ResponseSummary, retention};
use super::state::SessionState;
use super::table::{Entry, PartitionTable, as_u32};
use crate::slab::existing;
use crate::time::Monotonic;

/// The change tracking state of a partition, or of a whole session.
///
/// | state | in the [`DirtyList`] | after `mark` | after `visit` | after a response that leaves nothing to report | after any other response |
/// | --- | --- | --- | --- | --- | --- |
/// | `Clean` | no | `NewlyDirty` | `Clean` | `Clean` | `Dirty` |
/// | `CleanInList` | yes | `NewlyDirty` | `Clean` | `CleanInList` | `Dirty` |
/// | `Dirty` | yes | `NewlyDirty` | `Dirty` | `CleanInList` | `Dirty` |
/// | `NewlyDirty` | yes | `NewlyDirty` | `Dirty` | `NewlyDirty` | `NewlyDirty` |
///
/// A response covers only the changes up to its `visit`, so it never cleans a partition that was
/// marked after that call. A `visit` that returns all partitions of the session leaves
/// `CleanInList` unchanged. The response then makes each partition `Clean` if the partition has
/// nothing left to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum TrackingState {
    /// The partition has nothing to report, and fetches skip it.
    Clean,
    /// The last response left nothing to report. The partition stays in the [`DirtyList`] until the
    /// next `visit` removes it.
    CleanInList,
    /// The next fetch reads the partition.
    Dirty,
    /// The partition changed after the last `visit`. The next fetch reads it, since the pending
    /// response may not include the change.
    NewlyDirty,
}

impl TrackingState {
    /// Whether the next fetch reads the partition.
    pub(super) const fn is_dirty(self) -> bool {
        matches!(self, Self::Dirty | Self::NewlyDirty)
    }
}

/// The partitions of a session that its next response may have to include.
#[derive(Clone, Debug)]
pub(super) struct DirtyList {
    /// The slots of all partitions that are not `Clean`, without duplicates. Some slots may have
    /// been freed since they were added. After `visit` the slots are in the order of the session.
    slots: Vec<u32>,
    /// `Dirty` or `NewlyDirty` if the next fetch reads all partitions, whether or not they are in
    /// `slots`; otherwise `Clean`.
    session_state: TrackingState,
    /// The time of the last request that skipped the clean partitions. `None` until there is such a
    /// request, and after the response to a fetch that read all partitions. The public API calls it
    /// `quiet_at`.
    last_skipped_at: Option<Monotonic>,
    /// The number of calls to `FetchCache::mark_all` that this session has observed.
    mark_all_count: u64,
}

impl DirtyList {
    /// Creates the list of a new session, whose first fetch reads all partitions.
    pub(super) const fn new(mark_all_count: u64) -> Self {
        Self {
            slots: Vec::new(),
            session_state: TrackingState::NewlyDirty,
            last_skipped_at: None,
            mark_all_count,
        }
    }

    /// Builds the list of an imported session from the dirty partitions in `table`.
    pub(super) fn import(
        state: &SessionState,
        table: &PartitionTable,
        mark_all_count: u64,
    ) -> Self {
        Self {
            slots: dirty_slots(table).collect(),
            session_state: if state.visits_all {
                TrackingState::NewlyDirty
            } else {
                TrackingState::Clean
            },
            last_skipped_at: state.quiet_at,
            mark_all_count,
        }
    }

    /// An upper bound on the memory of the list of a session with this table.
    pub(super) fn bytes(table: &PartitionTable) -> usize {
        2 * table.entries.len() * size_of::<u32>()
    }

    /// Whether the next fetch reads all partitions. `mark_all_count` is the number of calls to
    /// `FetchCache::mark_all`.
    pub(super) const fn is_full_visit(&self, mark_all_count: u64) -> bool {
        self.session_state.is_dirty() || self.mark_all_count != mark_all_count
    }

    pub(super) const fn last_skipped_at(&self) -> Option<Monotonic> {
        self.last_skipped_at
    }

    /// Makes the next fetch read all partitions.
    pub(super) const fn mark_all(&mut self) {
        self.session_state = TrackingState::NewlyDirty;
    }

    const fn sync_mark_all(&mut self, mark_all_count: u64) {
        if self.mark_all_count != mark_all_count {
            self.mark_all_count = mark_all_count;
            self.mark_all();
        }
    }

    /// Rebuilds the list after the partitions got new slots. Must not be called between `visit` and
    /// its response.
    pub(super) fn rebuild(&mut self, table: &PartitionTable) {
        self.slots = dirty_slots(table).collect();
    }

    /// Marks a partition as dirty. If it was `Clean`, returns the time of the last request that
    /// skipped it.
    #[inline]
    pub(super) fn mark(&mut self, slot: Slot, entry: &mut Entry) -> Option<Monotonic> {
        let was_clean = entry.state() == TrackingState::Clean;
        entry.set_state(TrackingState::NewlyDirty);
        if !was_clean {
            return None;
        }
        self.slots.push(slot.0);
        self.last_skipped_at
    }

    /// Returns the partitions to read, in the order of the session. `accepted_at` is the time at
    /// which the session accepted the request.
    pub(super) fn visit<'a>(
        &'a mut self,
        table: &'a mut PartitionTable,
        accepted_at: Monotonic,
        mark_all_count: u64,
    ) -> Visit<'a> {
        self.sync_mark_all(mark_all_count);
        if self.session_state.is_dirty() {
            return self.visit_all(table);
        }
        self.last_skipped_at = Some(accepted_at);
        if self.slots.is_empty() { Visit::empty() } else { self.visit_dirty(table) }
    }

    #[inline(never)]
    fn visit_all<'a>(&mut self, table: &'a mut PartitionTable) -> Visit<'a> {
        self.session_state = TrackingState::Dirty;
        for &slot in &self.slots {
            if let Some(entry) = existing(table.entries.get_mut(slot as usize))
                && entry.state() == TrackingState::NewlyDirty
            {
                entry.set_state(TrackingState::Dirty);
            }
        }
        Visit::all(table)
    }

    #[inline(never)]
    fn visit_dirty<'a>(&'a mut self, table: &'a mut PartitionTable) -> Visit<'a> {
        let (mut is_sorted, mut last_distance) = (true, 0);
        self.slots.retain(|&slot| {
            let Some(entry) = existing(table.entries.get_mut(slot as usize)) else { return false };
            debug_assert_ne!(entry.state(), TrackingState::Clean, "a mark would list it twice");
            let is_dirty = entry.is_live() && entry.state().is_dirty();
            entry.set_state(if is_dirty { TrackingState::Dirty } else { TrackingState::Clean });
            if is_dirty {
                let distance = table.order.distance_from_front(entry.position);
                is_sorted &= last_distance <= distance;
                last_distance = distance;
            }
            is_dirty
        });
        if !is_sorted {
            self.slots.sort_unstable_by_key(|&slot| table.distance_from_front(Slot(slot)));
        }
        Visit::of_slots(table, &self.slots)
    }

    /// Like [`PartitionTable::apply_reads`], and also updates the list of partitions for the next
    /// fetch.
    #[inline(never)]
    pub(super) fn apply_reads(
        &mut self,
        table: &mut PartitionTable,
        reads: &mut [PartitionRead],
        mark_all_count: u64,
    ) -> ResponseSummary {
        self.sync_mark_all(mark_all_count);
        match self.session_state {
            // The next fetch reads all partitions anyway.
            TrackingState::NewlyDirty => table.apply_reads_untracked(reads),
            TrackingState::Dirty => {
                let live_entries = table.entries.iter_mut().filter(|entry| entry.is_live());
                for entry in live_entries.filter(|entry| !entry.state().is_dirty()) {
                    entry.set_state(TrackingState::Dirty);
                }
                let summary = self.apply_reads_tracked(table, reads);
                self.rebuild_after_full_visit(table);
                summary
            }
            TrackingState::Clean | TrackingState::CleanInList => {
                self.apply_reads_tracked(table, reads)
            }
        }
    }

    fn apply_reads_tracked(
        &mut self,
        table: &mut PartitionTable,
        reads: &mut [PartitionRead],
    ) -> ResponseSummary {
        table.apply_reads(reads, |entry, read| {
            if !entry.is_live() {
                return;
            }
            let needs_revisit = retention(entry.reported, read).is_some();
            if needs_revisit == entry.state().is_dirty() {
                return;
            }
            match entry.state() {
                TrackingState::Clean => {
                    self.slots.push(read.slot().0);
                    entry.set_state(TrackingState::Dirty);
                }
                TrackingState::CleanInList => entry.set_state(TrackingState::Dirty),
                TrackingState::Dirty => entry.set_state(TrackingState::CleanInList),
                TrackingState::NewlyDirty => {}
            }
        })
    }

    /// Rebuilds the list from the dirty partitions, after the response to a fetch that read all
    /// partitions. That request skipped no partition.
    fn rebuild_after_full_visit(&mut self, table: &mut PartitionTable) {
        self.session_state = TrackingState::Clean;
        self.last_skipped_at = None;
        self.slots.clear();
        for (slot, entry) in table.entries.iter_mut().enumerate() {
            if entry.is_live() && entry.state().is_dirty() {
                self.slots.push(as_u32(slot));
            } else {
                entry.set_state(TrackingState::Clean);
            }
        }
    }
}

/// The slots of the partitions that the next fetch reads.
fn dirty_slots(table: &PartitionTable) -> impl Iterator<Item = u32> {
    let entries = table.entries.iter().enumerate();
    let dirty = entries.filter(|(_, entry)| entry.is_live() && entry.state().is_dirty());
    dirty.map(|(slot, _)| as_u32(slot))
}

//! The memory and the disk space that a log takes, and when it refuses records for lack of them.

use super::Log;
use crate::batch::Refusal;
use crate::budget::{Budget, Part};
use crate::console::Trouble;
use crate::storage::disk::BLOCK;
use crate::storage::{Priority, Reserve};
use kafka_coordination::ErrorCode;
use std::io;
use std::sync::Arc;

/// The producers that a partition keeps even when the memory for producers is used up.
const MIN_PRODUCERS: usize = 8;
/// The size of a transaction marker.
const MARKER: usize = 78;
/// What deleting records takes before it frees anything: the file `start`, and a snapshot.
const DELETION: usize = 2 * BLOCK;

static FULL: Trouble = Trouble::new();
static FAILED: Trouble = Trouble::new();

/// What logs share.
#[derive(Clone, Debug)]
pub(crate) struct Space {
    /// The memory for batches.
    pub(crate) records: Arc<Budget>,
    /// The memory for producer states, and the most producers of one log.
    pub(crate) producers: Arc<Budget>,
    pub(crate) producers_max: u32,
    /// The memory for the keys of a compaction. No segment of a compacted log is larger.
    pub(crate) compaction_bytes: usize,
    /// The limit of [`crate::compression`].
    pub(crate) codec_bytes: usize,
    pub(crate) reserve: Arc<Reserve>,
    /// Whether the logs are a coordinator's, in which deleting takes a tombstone for each key.
    pub(crate) is_internal: bool,
}

impl Default for Space {
    /// No limits.
    fn default() -> Self {
        Self {
            records: Arc::new(Budget::new(usize::MAX)),
            producers: Arc::new(Budget::new(usize::MAX)),
            producers_max: u32::MAX,
            compaction_bytes: usize::MAX,
            codec_bytes: usize::MAX,
            reserve: Arc::default(),
            is_internal: false,
        }
    }
}

/// What a log takes beside its batches.
#[derive(Debug)]
pub(super) struct Usage {
    aborted: Part,
    producers: Part,
    reserve: Part,
}

impl Usage {
    pub(super) fn of(space: &Space) -> Self {
        let (aborted, producers) = (Part::of(&space.records), Part::of(&space.producers));
        Self { aborted, producers, reserve: space.reserve.claim() }
    }
}

impl Log {
    /// Brings the usage up to date.
    pub(super) fn account(&mut self) {
        self.usage.aborted.set(self.aborted.memory());
        self.usage.producers.set(self.producers.stats().bytes);
        let for_compaction = match self.rules.compaction {
            _ if self.space.is_internal => self.size(),
            Some(_) => self.size().min(self.segment_bytes()),
            None => 0,
        };
        let open = self.producers.first_undecided_offset();
        let for_markers = open.map_or(0, |_| BLOCK + self.producers.producer_count() * MARKER);
        let for_deletion = if self.rules.may_delete && self.size() > 0 { DELETION } else { 0 };
        let claim = for_compaction + for_markers + for_deletion;
        self.usage.reserve.set(if self.files.is_some() { claim } else { 0 });
    }

    /// The size at which a segment is rolled. Compaction holds a copy of one in memory.
    pub(super) fn segment_bytes(&self) -> usize {
        let bytes = usize::try_from(self.rules.segment_bytes).unwrap_or(usize::MAX);
        self.rules.compaction.map_or(bytes, |_| bytes.min(self.space.compaction_bytes))
    }

    /// While the memory for producers is used up, a new producer replaces the one that has been
    /// idle for the longest time.
    pub(super) fn limit_producers(&mut self) {
        let is_full = self.space.producers.left() == 0;
        let kept = u32::try_from(self.producers.producer_count().max(MIN_PRODUCERS));
        let max = kept.ok().filter(|_| is_full).unwrap_or(u32::MAX);
        self.set_producers_max(max.min(self.space.producers_max));
    }

    pub(super) fn set_producers_max(&mut self, max: u32) {
        if max != self.producers_max
            && let Ok(config) = self.producers.config().clone().with_producers_max(max)
        {
            self.producers.reconfigure(config);
            self.producers_max = max;
        }
    }

    /// Whether the log takes a batch of this size that neither deletes nor ends anything.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.has_memory(bytes, Priority::Normal) && self.secure_reserve(bytes).is_ok()
    }

    /// Refuses a batch for which there is no memory, or no disk space beside the reserve.
    pub(super) fn check_room(&self, bytes: usize, priority: Priority) -> Result<(), Refusal> {
        if !self.has_memory(bytes, priority) {
            let (what, remedy) = if self.space.is_internal {
                ("writes of a coordinator", "delete groups or offsets")
            } else {
                ("new records", "delete records or topics")
            };
            let taken = self.space.records.taken();
            FULL.tell(format_args!(
                "{what} are refused, for there is no more room: those in memory take {taken} bytes \
                 ({remedy}, or raise --memory-bytes)"
            ));
            let text = "the broker's memory for records is full";
            return Err(Refusal::new(ErrorCode::KafkaStorageError, text));
        }
        match priority {
            Priority::Normal => self.secure_reserve(bytes).map_err(|error| storage_error(&error)),
            Priority::Fence | Priority::Release => Ok(()),
        }
    }

    fn has_memory(&self, bytes: usize, priority: Priority) -> bool {
        let memory = &self.space.records;
        let with_margin = memory.max().saturating_add(memory.max() / 16);
        let over_retention = |most| (self.size() + bytes).saturating_sub(most).min(self.size());
        let max = match (priority, self.rules.retention_bytes.map_or(0, over_retention)) {
            // These are bounded by what they end, which was accepted within the limit.
            (Priority::Release, _) => usize::MAX,
            (Priority::Fence, _) => with_margin,
            (Priority::Normal, 0) => memory.max(),
            // A log at its retention drops about as much as it takes.
            (Priority::Normal, dropped) => with_margin.saturating_add(dropped),
        };
        memory.taken().saturating_add(bytes) <= max
    }

    /// The reserve must also cover what the batch adds to the claim of this log. A coordinator's
    /// batch itself is covered too, so that [`has_room`](Self::has_room) predicts its write.
    fn secure_reserve(&self, bytes: usize) -> io::Result<()> {
        let claimed = match self.rules.compaction {
            _ if self.space.is_internal => 2 * bytes + BLOCK,
            Some(_) => bytes,
            None => 0,
        };
        self.space.reserve.secure(claimed + BLOCK)
    }
}

/// A refusal that clients retry. Only the console names the file.
pub(super) fn storage_error(error: &io::Error) -> Refusal {
    FAILED.tell(format_args!("writes are refused: {error}"));
    Refusal::new(ErrorCode::KafkaStorageError, "the broker cannot write to its files")
}

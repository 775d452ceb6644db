//! Compares the steps of a `Rebuild` with the same procedure written as one function.

use super::checked::{Call, Checked};
use super::reference::AppendContext;
use kafka_coordination::producer::{
    MissingSnapshots, Origin, ProducerBatch, Rebuild, RebuildStep, ReloadFrom, SnapshotEntry,
};

/// The arguments of `rebuild`, and what the host finds on its disk.
#[derive(Clone, Debug)]
pub(crate) struct RebuildCall {
    pub(crate) segments: Vec<i64>,
    pub(crate) log_start: i64,
    pub(crate) log_end: i64,
    pub(crate) missing: MissingSnapshots,
    pub(crate) from: ReloadFrom,
    /// The contents of every snapshot file.
    pub(crate) entries: Vec<SnapshotEntry>,
    /// The files at this offset and above are corrupt.
    pub(crate) corrupt_from: i64,
    /// Whether the host can neither write nor delete a file.
    pub(crate) is_read_only: bool,
    pub(crate) log: Vec<ProducerBatch>,
    /// Whether the host passes each batch to `replay`, or all of a segment to one append.
    pub(crate) uses_replay: bool,
}

impl Checked {
    pub(super) fn rebuild(&mut self, call: &RebuildCall) {
        let &RebuildCall { log_start, log_end, missing, from, .. } = call;
        let unsorted = call.segments.iter().copied();
        let rebuild = &mut self.states.rebuild(unsorted, log_start, log_end, missing, from);
        let mut segments = call.segments.clone();
        segments.sort_unstable();
        segments.dedup();
        let last_two = &segments[segments.len().saturating_sub(2)..];

        if missing == MissingSnapshots::Trust && self.reference.snapshots.is_empty() {
            for &offset in last_two {
                self.expect_snapshot(rebuild, call, offset);
            }
        } else if self.expect_reload(rebuild, call) {
            for (index, &segment) in segments.iter().enumerate() {
                let from = segment.max(log_start).max(self.reference.map_end_offset);
                let until = log_end.min(segments.get(index + 1).copied().unwrap_or(log_end));
                if from >= until {
                    continue;
                }
                self.reference.set_end_offset(from);
                if last_two.contains(&segment) {
                    self.expect_snapshot(rebuild, call, from);
                }
                self.expect(rebuild, RebuildStep::Replay { segment, from, until });
                let mut batches = call.log.clone();
                batches.retain(|it| (from..until).contains(&it.last_offset));
                self.replay_segment(&batches, call.uses_replay);
            }
        }
        self.expect_snapshot(rebuild, call, log_end);
        for _ in 0..2 {
            assert_eq!(rebuild.next_step(&mut self.states), None);
        }
    }

    fn replay_segment(&mut self, batches: &[ProducerBatch], uses_replay: bool) {
        if uses_replay {
            for &batch in batches {
                self.call(&Call::Replay(batch));
            }
        } else {
            self.append(AppendContext::new(Origin::Replication), batches, true);
        }
        while !self.reference.unconfirmed.is_empty() {
            self.call(&Call::ConfirmCompleted);
        }
    }

    /// Truncates the state and loads a snapshot. Returns whether the log must be replayed.
    fn expect_reload(&mut self, rebuild: &mut Rebuild, call: &RebuildCall) -> bool {
        let had_no_producers =
            self.reference.is_empty() && self.reference.map_end_offset >= call.log_end;
        let (deleted, must_load) = self.reference.truncate(call.log_start, call.log_end);
        if !deleted.is_empty() {
            self.expect(rebuild, RebuildStep::Delete(deleted));
        }
        while must_load && let Some(offset) = self.reference.snapshot_to_load(call.from) {
            self.expect(rebuild, RebuildStep::Load(offset));
            let is_loaded = offset < call.corrupt_from && self.load_snapshot(offset, &call.entries);
            if is_loaded || call.is_read_only {
                break;
            }
            self.call(&Call::ForgetSnapshot(offset));
        }
        !had_no_producers || (must_load && !self.reference.ongoing.is_empty())
    }

    fn expect_snapshot(&mut self, rebuild: &mut Rebuild, call: &RebuildCall, end_offset: i64) {
        self.reference.set_end_offset(end_offset);
        if let Some(offset) = self.reference.snapshot_due() {
            self.expect(rebuild, RebuildStep::Write(offset));
            if !call.is_read_only {
                self.call(&Call::WriteSnapshot(offset));
            }
        }
    }

    fn expect(&mut self, rebuild: &mut Rebuild, step: RebuildStep) {
        assert_eq!(rebuild.next_step(&mut self.states), Some(step));
        self.compare();
    }
}

//! The result of reading a partition.

use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{PartitionRead, Slot};

/// The outcome of a read, field by field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadResult {
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
    pub(crate) records: u32,
    pub(crate) has_preferred_replica: bool,
    pub(crate) has_diverging_epoch: bool,
    pub(crate) has_current_leader: bool,
    pub(crate) has_snapshot_id: bool,
    pub(crate) aborted_transactions: Option<u32>,
    pub(crate) needs_revisit: bool,
}

impl ReadResult {
    /// A successful read without records.
    pub(crate) const fn ok(high_watermark: i64, log_start: i64) -> Self {
        Self {
            error: ErrorCode::None,
            high_watermark,
            log_start,
            records: 0,
            has_preferred_replica: false,
            has_diverging_epoch: false,
            has_current_leader: false,
            has_snapshot_id: false,
            aborted_transactions: None,
            needs_revisit: false,
        }
    }

    /// An error without offsets.
    pub(crate) const fn failed(error: ErrorCode) -> Self {
        Self { error, ..Self::ok(-1, -1) }
    }

    /// Whether every response includes this result, whatever was reported before.
    pub(crate) fn is_always_included(&self) -> bool {
        self.records > 0
            || self.error != ErrorCode::None
            || self.has_preferred_replica
            || self.has_diverging_epoch
    }

    /// Converts to the `PartitionRead` that a host passes in for `slot`.
    pub(crate) fn to_read(self, slot: Slot) -> PartitionRead {
        let mut read = PartitionRead::new(slot, self.high_watermark, self.log_start)
            .with_error(self.error)
            .with_records(self.records);
        if self.has_preferred_replica {
            read = read.with_preferred_replica();
        }
        if self.has_diverging_epoch {
            read = read.with_diverging_epoch();
        }
        if self.has_current_leader {
            read = read.with_current_leader();
        }
        if self.has_snapshot_id {
            read = read.with_snapshot_id();
        }
        if let Some(count) = self.aborted_transactions {
            read = read.with_aborted_transactions(count);
        }
        if self.needs_revisit {
            read = read.with_revisit();
        }
        read
    }

    /// The inverse of `to_read`.
    pub(crate) const fn of(read: &PartitionRead) -> Self {
        Self {
            error: read.error(),
            high_watermark: read.high_watermark(),
            log_start: read.log_start_offset(),
            records: read.records_size(),
            has_preferred_replica: read.has_preferred_replica(),
            has_diverging_epoch: read.has_diverging_epoch(),
            has_current_leader: read.has_current_leader(),
            has_snapshot_id: read.has_snapshot_id(),
            aborted_transactions: read.aborted_transactions(),
            needs_revisit: read.is_revisited(),
        }
    }
}

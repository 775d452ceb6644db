//! What ties an offset to the log that it came from.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering};

use super::log::PartitionLog;
use crate::error_code::ErrorCode;

/// Tells a log from one that replaces it, by the address of an allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct LogId(Arc<AtomicBool>);

impl LogId {
    /// Tells the log that queued batches of it will never be committed. A write that is dropped has
    /// no other way to reach its logs.
    pub(super) fn mark_failed(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl PartialEq for LogId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// A log in one leader epoch. While it is current, an offset stays the same record's.
///
/// The epoch alone does not tell: a log that is truncated or recovered, or whose topic is created
/// again, is replaced by one that may have the same epoch.
#[derive(Clone, Debug)]
pub(crate) struct LogEpoch {
    id: LogId,
    leader_epoch: Option<i32>,
}

impl LogEpoch {
    pub(crate) fn of(log: &PartitionLog) -> Self {
        Self { id: log.id.clone(), leader_epoch: log.leader_epoch() }
    }

    pub(crate) fn is_current(&self, log: &PartitionLog) -> bool {
        self.id == log.id && self.leader_epoch == log.leader_epoch()
    }

    /// Whether it is unknown which of the batches that were appended in this epoch are stored.
    #[cfg(feature = "wire")]
    pub(crate) fn is_lost(&self, log: &PartitionLog) -> bool {
        self.id != log.id || log.needs_recovery()
    }

    /// Whether the records below `end_offset` are committed, or `None` if they may yet be.
    pub(super) fn poll(
        &self,
        log: &PartitionLog,
        end_offset: i64,
    ) -> Option<Result<(), ErrorCode>> {
        if !self.is_current(log) {
            return Some(Err(ErrorCode::NotLeaderOrFollower));
        }
        (log.high_watermark() >= end_offset).then_some(Ok(()))
    }
}

//! The offsets of a log that stores nothing.

use core::sync::atomic::{AtomicI64, Ordering};
use kafka_coordination::group::GroupWrite;

/// The base offset for a write. All coordinators of a program share one log, so each sees gaps.
pub(crate) fn base_offset(write: &GroupWrite) -> i64 {
    static END_OFFSET: AtomicI64 = AtomicI64::new(0);
    // A transaction marker has no records, and takes one offset.
    let offsets = i64::try_from(write.records().count().max(1)).unwrap_or(i64::MAX);
    END_OFFSET.fetch_add(offsets, Ordering::Relaxed)
}

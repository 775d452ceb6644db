//! Which segments retention deletes.

use super::config::LogConfig;
use super::segment::{LogOffsets, Segment, total_bytes, with_ends};
use crate::time::Timestamp;

/// The segments that retention deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct ExpiredSegments {
    /// How many segments to delete, from the first on. If that is all of them, first roll a new
    /// segment at the log end offset.
    pub count: usize,
    /// The log start offset afterwards.
    pub start_offset: i64,
}

impl LogConfig {
    /// Whether records of this age may go, if the records after them have this size.
    pub(crate) fn is_beyond_retention(&self, later_bytes: u64, age_ms: i64) -> bool {
        self.retention_bytes.is_some_and(|it| later_bytes >= it)
            || self.retention_ms.is_some_and(|it| it >= 0 && age_ms > it)
    }
}

/// Decides which segments to delete: those below the log start offset, and with the policy `delete`
/// those beyond `retention.bytes` or `retention.ms`. O(segments).
///
/// It stops at the first segment that stays, and never passes the high watermark. So one timestamp
/// in the future keeps all later segments. `retention.bytes` is the least that stays. An open
/// transaction keeps nothing.
pub fn expired_segments(
    segments: &[Segment],
    offsets: LogOffsets,
    config: &LogConfig,
    now: Timestamp,
) -> ExpiredSegments {
    let mut expired = ExpiredSegments { count: 0, start_offset: offsets.start };
    let mut later_bytes = total_bytes(segments);
    for (segment, end) in with_ends(segments, offsets.end) {
        later_bytes = later_bytes.saturating_sub(segment.size_bytes);
        let is_active = expired.count + 1 == segments.len();
        let age_ms = now.millis_since(segment.largest_timestamp());
        let is_beyond_retention = config.is_beyond_retention(later_bytes, age_ms);
        let has_expired =
            (config.delete && is_beyond_retention) || (!is_active && end <= offsets.start);
        if !has_expired || end > offsets.high_watermark || (is_active && segment.size_bytes == 0) {
            break;
        }
        expired.count += 1;
        expired.start_offset = expired.start_offset.max(end);
    }
    expired
}

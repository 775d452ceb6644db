//! Retention.

use crate::seed::cases;
use crate::stored_log::at;
use kafka_coordination::log::{LogConfig, LogOffsets, Segment, expired_segments};
use proptest::prelude::*;

const NOW: i64 = 100;

proptest! {
    #![proptest_config(cases(2_000))]

    #[test]
    fn lg_3_retention_stays_below_the_high_watermark_and_leaves_retention_bytes(
        rows in prop::collection::vec((1..5_i64, 0..4_u64, -1..NOW + 20, 0..NOW), 0..7),
        (start, high_watermark) in (0..8_i64, 0..30_i64),
        delete: bool,
        retention_bytes in prop::option::of(0..8_u64),
        retention_ms in prop::option::of(0..NOW),
    ) {
        let (mut segments, mut ends) = (Vec::new(), vec![0]);
        for (offsets, size_bytes, max_timestamp, modified) in rows {
            let mut segment = Segment::new(ends[segments.len()], at(modified));
            (segment.size_bytes, segment.max_timestamp) = (size_bytes, at(max_timestamp));
            ends.push(segment.base_offset + offsets);
            segments.push(segment);
        }
        let end = ends[segments.len()];
        let start = start.min(end);
        let high_watermark = high_watermark.clamp(start, end);
        let mut config = LogConfig::default();
        (config.delete, config.retention_bytes, config.retention_ms) =
            (delete, retention_bytes, retention_ms);
        let offsets = LogOffsets { start, last_stable: start, high_watermark, end };
        let expired = expired_segments(&segments, offsets, &config, at(NOW));

        prop_assert_eq!(expired.start_offset, ends[expired.count].max(start));
        prop_assert!(expired.start_offset <= high_watermark);
        if expired.start_offset > start {
            prop_assert!(delete);
            let last = &segments[expired.count - 1];
            let timestamp = if last.max_timestamp < at(0) { last.modified } else { last.max_timestamp };
            let left: u64 = segments[expired.count..].iter().map(|it| it.size_bytes).sum();
            prop_assert!(
                retention_bytes.is_some_and(|bytes| left >= bytes)
                    || retention_ms.is_some_and(|ms| NOW - timestamp.as_millis() > ms)
            );
        }
        // The segments below the log start always go, except the active one.
        prop_assert!(expired.count + 1 >= segments.len() || ends[expired.count + 1] > start);
    }
}

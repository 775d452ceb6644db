//! Which segments retention deletes.

use crate::fields::{Fields, check_eq};
use crate::log_values::{log_config, rows};
use crate::runner::{Outcome, VectorSuite};
use crate::stored_log::at;
use kafka_coordination::log::{LogOffsets, Segment, expired_segments};
use serde_json::json;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "log_retention", excluded_files: &[], replay };

fn replay(case: &Fields<'_>) -> Result<Outcome, String> {
    let fields = case.object("config")?;
    let config = log_config(&fields)?;
    fields.check_all_read()?;
    let segment = |[base_offset, size_bytes, max_timestamp, modified]: [i64; 4]| {
        let mut segment = Segment::new(base_offset, at(modified));
        (segment.size_bytes, segment.max_timestamp) = (size_bytes as u64, at(max_timestamp));
        segment
    };
    let segments: Vec<_> = rows(case, "segments")?.into_iter().map(segment).collect();
    let start = case.integer("log_start")?;
    let offsets = LogOffsets {
        start,
        // An open transaction must not matter.
        last_stable: start,
        high_watermark: case.integer("high_watermark")?,
        end: case.integer("log_end")?,
    };
    let expired = expired_segments(&segments, offsets, &config, at(case.integer("now")?));
    let actual = json!({"deleted": expired.count, "log_start": expired.start_offset});
    check_eq("retention", case.value("expect")?, &actual)?;
    Ok(Outcome::MatchesKafka)
}

//! The topic configs that apply to produced batches.

use super::LogValidator;
use crate::codec::{Compression, TimestampType};
use crate::log::TopicConfig;

impl From<&TopicConfig> for LogValidator {
    /// Parses a few values, so keep the result.
    fn from(config: &TopicConfig) -> Self {
        let size = |name| usize::try_from(config.long(name).max(0)).unwrap_or(usize::MAX);
        Self {
            max_message_bytes: size("max.message.bytes"),
            max_decompressed_message_bytes: size("max.decompressed.message.bytes"),
            is_compacted: config.has_policy("compact"),
            max_compacted_record_bytes: usize::MAX,
            timestamp_type: match config.get("message.timestamp.type") {
                Some("LogAppendTime") => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: config.long("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: config.long("message.timestamp.after.max.ms"),
            compression: match config.get("compression.type") {
                Some("uncompressed") => Some(Compression::None),
                Some("gzip") => Some(Compression::Gzip),
                Some("snappy") => Some(Compression::Snappy),
                Some("lz4") => Some(Compression::Lz4),
                Some("zstd") => Some(Compression::Zstd),
                _ => None,
            },
            segment_bytes: size("segment.bytes"),
        }
    }
}

//! Deprecated re-exports of the record batch types, which do not need the `wire` feature.

#[deprecated(note = "moved to `producer`, where it needs no feature `wire`")]
pub use crate::producer::{
    BatchHeader, Compression, Record, RecordBatch, RecordBatchError, Records, TimestampType,
    encode_marker,
};

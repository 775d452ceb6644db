//! Kafka's serialisation of integers, strings, arrays and records: one checked reader and one
//! writer for every format of the crate.
//!
//! Two encodings are in use. In non-flexible versions a string has a length of 16 bits and an array
//! one of 32, -1 for null. In flexible versions (KIP-482) both are *compact*: the length plus one
//! is an unsigned varint, 0 for null, and structures end with tagged fields. Records have an
//! encoding of their own, with zigzag varints.

mod batch_header;
#[cfg(feature = "std")]
mod batch_writer;
mod list;
mod reader;
mod record_batch;
mod text;
mod writer;

#[cfg(feature = "std")]
pub use batch_writer::encode_records;
#[cfg(feature = "std")]
pub(crate) use batch_writer::put_record;
pub(crate) use list::Encoding;
pub use list::{Element, List, ListIter};
pub use text::Text;
pub use writer::TextTooLong;

pub(crate) use batch_header::HEADER;
pub use batch_header::{BatchHeader, Compression, TimestampType};
#[cfg(feature = "std")]
pub(crate) use batch_header::{MAGIC, checksums, seal, seal_header};
pub(crate) use reader::{Malformed, Reader};
#[cfg(feature = "std")]
pub(crate) use record_batch::split_first;
pub use record_batch::{Record, RecordBatch, RecordBatchError, Records};
#[cfg(feature = "std")]
pub(crate) use writer::Fixed;
pub(crate) use writer::{
    SHORT_TEXT_MAX, check_short_text, put_bytes, put_compact_bytes, put_compact_count,
    put_compact_text, put_count, put_long_tag, put_short_text, put_tag, put_text, put_uvarint,
    put_varlong,
};

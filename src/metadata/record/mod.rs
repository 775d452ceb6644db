//! The records of the metadata log, in every version of Kafka 4.4.0. Kafka: `MetadataRecordSerde`.
//!
//! A record's value is a frame (frame version, type, version), followed by the record's fields in
//! the flexible encoding. Decoding allocates nothing: strings and lists borrow the bytes. A field
//! that the record's version lacks gets its default value.
//!
//! ```
//! use kafka_coordination::TopicId;
//! use kafka_coordination::metadata::record::{MetadataRecord, TopicRecord};
//!
//! let topic = TopicRecord { name: "orders".into(), topic_id: TopicId::from_u128(7) };
//! let mut value = Vec::new();
//! MetadataRecord::from(topic).encode(0, &mut value)?;
//! assert_eq!(MetadataRecord::decode(&value)?, (MetadataRecord::Topic(topic), 0));
//! # Ok::<(), kafka_coordination::metadata::record::MetadataRecordError>(())
//! ```

mod field;
mod macros;
mod schemas;

pub use crate::codec::{List, Text};
pub use field::Secret;
pub use schemas::*;

use crate::codec::{Malformed, Reader, TextTooLong, put_uvarint};
use alloc::vec::Vec;
use core::fmt;
use thiserror::Error;

/// The only frame version.
const FRAME_VERSION: u32 = 1;

impl<'a> MetadataRecord<'a> {
    /// Decodes the value of a record. Returns the record and its version. O(bytes).
    ///
    /// Unknown tagged fields are skipped.
    ///
    /// Deviation: Kafka reads an unknown higher version as the highest version that it knows, and
    /// so misreads or drops the new fields. This method rejects such a record.
    ///
    /// # Errors
    /// [`MetadataRecordError`].
    #[inline]
    pub fn decode(value: &'a [u8]) -> Result<(Self, i16), MetadataRecordError> {
        let mut reader = Reader::new(value);
        let mut next =
            |field| reader.uvarint(field).map_err(|_| MetadataRecordError::Frame { field });
        let frame_version = next("frame version")?;
        if frame_version != FRAME_VERSION {
            return Err(MetadataRecordError::UnknownFrameVersion { frame_version });
        }
        let (id, version) = (next("type")?, next("version")?);
        let record_type = RecordType::from_id(id).ok_or(MetadataRecordError::UnknownType { id })?;
        let version = record_type.check_version(version.into())?;
        let record = Self::decode_body(&mut reader, record_type, version)
            .map_err(|source| MetadataRecordError::Field { record_type, version, source })?;
        match reader.len() {
            0 => Ok((record, version)),
            count => Err(MetadataRecordError::TrailingBytes { record_type, version, count }),
        }
    }

    /// Appends the value of the record in this version to `out`, as Kafka writes it. O(bytes).
    ///
    /// Bytes of a string that are not UTF-8 are written as U+FFFD.
    ///
    /// # Errors
    /// The version is unknown, a field that the version lacks has a non-default value, or a string
    /// is too long. Nothing is appended after an error.
    pub fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), MetadataRecordError> {
        let record_type = self.record_type();
        record_type.check_version(version.into())?;
        let start = out.len();
        for number in [FRAME_VERSION, record_type as u32, version.unsigned_abs().into()] {
            put_uvarint(number, out);
        }
        self.encode_body(version, out).map_err(|source| {
            out.truncate(start);
            MetadataRecordError::Field { record_type, version, source }
        })
    }

    /// Encodes the record in this version into a new vector, as [`encode`](Self::encode) does.
    ///
    /// # Errors
    /// The same as [`encode`](Self::encode).
    pub fn to_bytes(&self, version: i16) -> Result<Vec<u8>, MetadataRecordError> {
        let mut value = Vec::new();
        self.encode(version, &mut value)?;
        Ok(value)
    }
}

impl RecordType {
    fn check_version(self, version: i64) -> Result<i16, MetadataRecordError> {
        let is_known = |version: &i16| (0..=self.highest_version()).contains(version);
        let known = i16::try_from(version).ok().filter(is_known);
        known.ok_or(MetadataRecordError::UnknownVersion { record_type: self, version })
    }
}

/// Writes Kafka's name.
impl fmt::Display for RecordType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Why a record cannot be decoded or encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum MetadataRecordError {
    /// The frame is truncated, or one of its varints is too long.
    #[error("a metadata record without a valid {field}")]
    Frame { field: &'static str },
    /// The frame version is not 1.
    #[error("a metadata record of the unknown frame version {frame_version}")]
    UnknownFrameVersion { frame_version: u32 },
    /// Kafka 4.4.0 has no such type.
    #[error("a metadata record of the unknown type {id}")]
    UnknownType { id: u32 },
    /// Kafka 4.4.0 has no such version of the type.
    #[error("{record_type} has no version {version}")]
    UnknownVersion { record_type: RecordType, version: i64 },
    /// A field is invalid.
    #[error("{record_type} version {version}: {source}")]
    Field { record_type: RecordType, version: i16, source: FieldError },
    /// Bytes follow the last field.
    #[error("{record_type} version {version}: {count} bytes follow the last field")]
    TrailingBytes { record_type: RecordType, version: i16, count: usize },
}

/// What is wrong with a field of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum FieldError {
    /// The record ends within the field.
    #[error("{field} needs {needed} bytes, {remaining} are left")]
    Truncated { field: &'static str, needed: usize, remaining: usize },
    /// A varint has more than five bytes.
    #[error("{field} has a malformed encoding")]
    Encoding { field: &'static str },
    /// The field is null (length -1) but not nullable, or it is a string of more than 32,767 bytes.
    #[error("{field} cannot have the length {length}")]
    Length { field: &'static str, length: i64 },
    /// The field is set in a version that lacks it.
    #[error("{field} exists from version {since} on")]
    NotInVersion { field: &'static str, since: i16 },
}

impl From<Malformed> for FieldError {
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::Truncated { field, needed, remaining } => {
                Self::Truncated { field, needed, remaining }
            }
            Malformed::VarintTooLong { field } | Malformed::NotUtf8 { field } => {
                Self::Encoding { field }
            }
            Malformed::InvalidLength { field, length } => Self::Length { field, length },
        }
    }
}

impl From<TextTooLong> for FieldError {
    fn from(TextTooLong { field, bytes }: TextTooLong) -> Self {
        Self::Length { field, length: bytes.try_into().unwrap_or(i64::MAX) }
    }
}

//! Errors of decoding and encoding group records.

use thiserror::Error;

use crate::codec::Malformed;

/// Why a group record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GroupRecordError {
    /// The bytes end within a field.
    #[error("the record ends too early")]
    Truncated,
    /// Bytes follow the last field.
    #[error("{bytes} bytes follow the record")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// The value has a version that does not exist.
    #[error("version {version} of a group's record")]
    Version {
        /// The version.
        version: i16,
    },
    /// The key has a record type that this decoder does not handle.
    #[error("key type {key_type} is not of a group's metadata")]
    KeyType {
        /// The record type.
        key_type: i16,
    },
    /// A varint has more than 32 bits.
    #[error("a number of variable length has more than 32 bits")]
    Overlong,
    /// A length is out of range, or a non-nullable field is null.
    #[error("a string or list without length")]
    Length,
    /// A string is not UTF-8.
    #[error("a string that is not UTF-8")]
    Text,
    /// A tag is not greater than the previous tag.
    #[error("tag {tag} out of order")]
    TagOrder {
        /// The tag.
        tag: u32,
    },
    /// The declared size of a tagged field differs from the size of its value.
    #[error("tag {tag} has {size} bytes")]
    TagSize {
        /// The tag.
        tag: u32,
        /// Its declared size.
        size: u32,
    },
}

impl From<Malformed> for GroupRecordError {
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::Truncated { .. } => Self::Truncated,
            Malformed::VarintTooLong { .. } => Self::Overlong,
            Malformed::InvalidLength { .. } => Self::Length,
            Malformed::NotUtf8 { .. } => Self::Text,
        }
    }
}

/// A group id has more than 32767 bytes, which no key can hold. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a group id of {bytes} bytes")]
#[non_exhaustive]
pub struct GroupIdTooLong {
    /// The length of the group id.
    pub bytes: usize,
}

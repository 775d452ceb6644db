//! Why bytes were refused.

use crate::error_code::ErrorCode;
use crate::kraft::log::{BatchError, InvalidControlRecord};
use alloc::string::String;

/// Why a message was refused before, or while, it was decoded.
///
/// Offsets count bytes from the first byte of the header, behind the frame's length prefix; a
/// `field` has its name of Kafka's protocol guide.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The API is not among those that can be checked, see
    /// [`supported_versions`](crate::wire::supported_versions).
    #[error("api key {api_key} is not supported")]
    UnsupportedApi {
        /// The API key received.
        api_key: i16,
    },
    /// The API is supported, but not at this version.
    #[error("version {version} of api key {api_key} is not supported, {first} to {last} are")]
    UnsupportedVersion {
        /// The API key received.
        api_key: i16,
        /// The version received.
        version: i16,
        /// The first version supported.
        first: i16,
        /// The last version supported.
        last: i16,
    },
    /// A value or its claimed length reaches past the end.
    #[error("{field} at byte {offset} needs {needed} bytes, {remaining} are left")]
    Truncated {
        /// The field.
        field: &'static str,
        /// Where the value starts, behind its length if it has one.
        offset: usize,
        /// The value's length in bytes.
        needed: usize,
        /// The bytes that are left.
        remaining: usize,
    },
    /// A length or count is below -1 where null is not allowed.
    #[error("{field} at byte {offset} has the length {length}")]
    NegativeLength {
        /// The field.
        field: &'static str,
        /// Where the length is.
        offset: usize,
        /// The length received.
        length: i32,
    },
    /// A count claims more elements than the bytes that are left can hold.
    #[error(
        "{field} at byte {offset} claims {count} elements of at least {element} bytes, {remaining} bytes are left"
    )]
    CountTooLarge {
        /// The field.
        field: &'static str,
        /// Where the count is.
        offset: usize,
        /// The count received.
        count: u32,
        /// The least number of bytes an element takes.
        element: usize,
        /// The bytes that are left behind the count.
        remaining: usize,
    },
    /// A varint has more than five bytes.
    #[error("{field} at byte {offset} is a varint of more than five bytes")]
    VarintTooLong {
        /// The field.
        field: &'static str,
        /// Where the varint starts.
        offset: usize,
    },
    /// An array has more elements than Kafka reads.
    #[error("{field} at byte {offset} has {count} elements, at most {limit} are read")]
    TooManyElements {
        /// The field.
        field: &'static str,
        /// Where the count is.
        offset: usize,
        /// The count received.
        count: usize,
        /// The maximum number of elements that are read.
        limit: usize,
    },
    /// A string is longer than Kafka reads, or would be with U+FFFD in place of what is not UTF-8.
    #[error("{field} at byte {offset} is a string of {length} bytes, at most 32767 are read")]
    TextTooLong {
        /// The field.
        field: &'static str,
        /// Where the string is.
        offset: usize,
        /// The string's length in bytes.
        length: usize,
    },
    /// A section of tagged fields has more of them than Kafka reads.
    #[error("the section at byte {offset} has more than the {limit} tagged fields allowed")]
    TooManyUnknownTags {
        /// Where the section is.
        offset: usize,
        /// How many are read.
        limit: usize,
    },
    /// No longer returned.
    #[doc(hidden)]
    #[deprecated(note = "tagged fields are taken in any order")]
    #[error("tag {tag} of {field} at byte {offset} follows tag {previous}")]
    TagOrder { field: &'static str, offset: usize, tag: u32, previous: u32 },
    /// No longer returned.
    #[doc(hidden)]
    #[deprecated(note = "the size that a tagged field claims is ignored")]
    #[error("{field} at byte {offset} claims {size} bytes and has {used}")]
    TagSize { field: &'static str, offset: usize, size: usize, used: usize },
    /// No longer returned.
    #[doc(hidden)]
    #[deprecated(note = "bytes behind the end of a message are left unread")]
    #[error("{count} bytes follow the end of the message at byte {offset}")]
    TrailingBytes { offset: usize, count: usize },
    /// The response belongs to another request.
    #[error("the response to request {received}, not to {expected}")]
    Correlation {
        /// The number that the request had.
        expected: i32,
        /// The correlation id of the response.
        received: i32,
    },
    /// The records of a fetch are no batches that the quorum's log may hold.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A control record of a fetch can be read, and is invalid.
    #[error(transparent)]
    ControlRecord(#[from] InvalidControlRecord),
    /// The lengths fit, but a value is invalid: null where it is not allowed, a tag that this
    /// version does not have.
    #[error("version {version} of api key {api_key} does not decode: {reason}")]
    Malformed {
        /// The API key received.
        api_key: i16,
        /// The version received.
        version: i16,
        /// What is wrong.
        reason: String,
    },
}

impl WireError {
    /// The error code for the client, if the response to its request has a field for one.
    ///
    /// Kafka's brokers close the connection instead, but for an `ApiVersions` request of an unknown
    /// version.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::UnsupportedVersion { .. } => ErrorCode::UnsupportedVersion,
            _ => ErrorCode::InvalidRequest,
        }
    }
}

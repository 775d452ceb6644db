//! The fields that only the coordinators' records have: strings, compact values and tagged fields.
//!
//! A string is truncated to the maximum length that its prefix can encode. To avoid that, callers
//! check the length first: an oversized string is rejected with [`TextTooLong`] before it is written.

use alloc::vec::Vec;
use core::str;
use thiserror::Error;

use super::reader::{Malformed, Reader};
use super::writer::{MAX_STRING_LEN, put_uvarint, saturated_length, truncated};

impl<'a> Reader<'a> {
    /// `COMPACT_NULLABLE_BYTES`.
    pub(crate) fn compact_bytes(
        &mut self,
        field: &'static str,
    ) -> Result<Option<&'a [u8]>, Malformed> {
        let length = self.uvarint(field)?.checked_sub(1);
        length.map(|length| self.take(length as usize, field)).transpose()
    }

    /// The number of elements of a `COMPACT_ARRAY`, or null. Each element takes at least
    /// `min_element_size` bytes.
    pub(crate) fn compact_count(
        &mut self,
        min_element_size: usize,
        field: &'static str,
    ) -> Result<Option<usize>, Malformed> {
        let count = self.uvarint(field)?.checked_sub(1);
        count.map(|count| self.check_count(count as usize, min_element_size, field)).transpose()
    }

    /// Bytes with a 16-bit length prefix, or null.
    pub(crate) fn nullable_string_bytes(
        &mut self,
        field: &'static str,
    ) -> Result<Option<&'a [u8]>, Malformed> {
        let length = self.int16(field)?;
        Self::nullable_length(length.into()).map(|length| self.take(length, field)).transpose()
    }

    /// `NULLABLE_STRING`.
    pub(crate) fn nullable_string(
        &mut self,
        field: &'static str,
    ) -> Result<Option<&'a str>, Malformed> {
        self.nullable_string_bytes(field)?.map(|bytes| decode_utf8(bytes, field)).transpose()
    }

    /// `STRING`.
    pub(crate) fn string(&mut self, field: &'static str) -> Result<&'a str, Malformed> {
        self.nullable_string(field)?.ok_or(Malformed::InvalidLength { field, length: -1 })
    }

    /// `COMPACT_NULLABLE_STRING`.
    pub(crate) fn nullable_compact_string(
        &mut self,
        field: &'static str,
    ) -> Result<Option<&'a str>, Malformed> {
        self.compact_bytes(field)?.map(|bytes| decode_utf8(bytes, field)).transpose()
    }

    /// `COMPACT_STRING`.
    pub(crate) fn compact_string(&mut self, field: &'static str) -> Result<&'a str, Malformed> {
        self.nullable_compact_string(field)?.ok_or(Malformed::InvalidLength { field, length: -1 })
    }
}

fn decode_utf8<'a>(bytes: &'a [u8], field: &'static str) -> Result<&'a str, Malformed> {
    str::from_utf8(bytes).map_err(|_| Malformed::NotUtf8 { field })
}

/// `NULLABLE_STRING`: at most 32767 bytes.
#[inline]
pub(crate) fn put_string(string: Option<&[u8]>, out: &mut Vec<u8>) {
    let Some(string) = string else { return out.extend_from_slice(&(-1_i16).to_be_bytes()) };
    let string = truncated(string, i16::MAX as usize);
    out.extend_from_slice(&i16::try_from(string.len()).unwrap_or(i16::MAX).to_be_bytes());
    out.extend_from_slice(string);
}

/// A string has more bytes than its length prefix allows. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{field} has {bytes} bytes, more than {}", i16::MAX)]
#[non_exhaustive]
#[doc(alias = "StringTooLong")]
pub struct TextTooLong {
    /// The name of the field.
    pub field: &'static str,
    /// The length of the string, in bytes.
    pub bytes: usize,
}

/// Writes a `NULLABLE_STRING`. Fails, instead of truncating, if the string is too long.
#[inline]
pub(crate) fn try_put_string(
    string: Option<&[u8]>,
    field: &'static str,
    out: &mut Vec<u8>,
) -> Result<(), TextTooLong> {
    check_string_len(string.unwrap_or_default(), field)?;
    put_string(string, out);
    Ok(())
}

/// Checks that a string fits into a `STRING`.
///
/// # Errors
/// [`TextTooLong`].
#[inline]
pub(crate) const fn check_string_len(
    string: &[u8],
    field: &'static str,
) -> Result<(), TextTooLong> {
    let bytes = string.len();
    if bytes > MAX_STRING_LEN { Err(TextTooLong { field, bytes }) } else { Ok(()) }
}

/// The number of elements of a `COMPACT_ARRAY`, or null.
#[inline]
pub(crate) fn put_compact_count(count: Option<usize>, out: &mut Vec<u8>) {
    put_uvarint(count.map_or(0, |count| saturated_length(count) + 1), out);
}

/// `COMPACT_NULLABLE_BYTES`.
#[inline]
pub(crate) fn put_compact_bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    let bytes = bytes.map(|bytes| truncated(bytes, i32::MAX as usize));
    put_compact_count(bytes.map(<[u8]>::len), out);
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// `COMPACT_NULLABLE_STRING`.
#[inline]
pub(crate) fn put_compact_string(string: Option<&str>, out: &mut Vec<u8>) {
    put_compact_bytes(string.map(str::as_bytes), out);
}

/// A tagged field.
#[inline]
pub(crate) fn put_tagged_field(tag: u32, field: &[u8], out: &mut Vec<u8>) {
    if let (Ok(tag @ ..0x80), Ok(size @ ..0x80)) = (u8::try_from(tag), u8::try_from(field.len())) {
        out.extend_from_slice(&[tag, size]);
    } else {
        put_uvarint(tag, out);
        put_uvarint(saturated_length(field.len()), out);
    }
    out.extend_from_slice(field);
}

/// Writes a tagged field whose size is not known in advance. `field` appends the value, and the
/// size is then inserted before the value.
pub(crate) fn put_tagged_field_with(tag: u32, out: &mut Vec<u8>, field: impl FnOnce(&mut Vec<u8>)) {
    put_uvarint(tag, out);
    let start = out.len();
    field(out);
    let end = out.len();
    put_uvarint(saturated_length(end - start), out);
    let varint_len = out.len() - end;
    if let Some(field) = out.get_mut(start..) {
        field.rotate_right(varint_len);
    }
}

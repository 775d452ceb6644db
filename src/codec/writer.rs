//! Writing integers, strings and arrays.
//!
//! Strings and bytes are truncated to the maximum length that their prefix can encode. To avoid
//! that, callers check the length first: an oversized string is rejected with [`TextTooLong`]
//! before it is written.

use alloc::vec::Vec;
use thiserror::Error;

fn truncated(bytes: &[u8], max_len: usize) -> &[u8] {
    bytes.get(..max_len).unwrap_or(bytes)
}

/// A length, saturated to 31 bits.
fn saturated_length(length: usize) -> u32 {
    i32::try_from(length).unwrap_or(i32::MAX).cast_unsigned()
}

/// An unsigned varint.
#[inline]
pub(crate) fn put_uvarint(value: u32, out: &mut Vec<u8>) {
    // Fast path: nearly every varint is one byte.
    let [low_byte, ..] = value.to_le_bytes();
    if value < 0x80 { out.push(low_byte) } else { extend_with_uvarint(value, out) }
}

/// Like [`put_uvarint`], for any buffer.
pub(crate) fn extend_with_uvarint(mut value: u32, out: &mut impl Extend<u8>) {
    loop {
        let [low_byte, ..] = value.to_le_bytes();
        value >>= 7;
        if value == 0 {
            out.extend([low_byte & 0x7f]);
            return;
        }
        out.extend([low_byte | 0x80]);
    }
}

/// A zigzag varint.
#[inline]
pub(crate) fn put_varint(value: i32, out: &mut Vec<u8>) {
    put_uvarint(((value << 1) ^ (value >> (i32::BITS - 1))).cast_unsigned(), out);
}

/// A zigzag varlong.
pub(crate) fn put_varlong(value: i64, out: &mut Vec<u8>) {
    for_each_varlong_byte(value, |byte| out.push(byte));
}

#[inline(always)]
fn for_each_varlong_byte(value: i64, mut put: impl FnMut(u8)) {
    let mut value = ((value << 1) ^ (value >> (i64::BITS - 1))).cast_unsigned();
    while value >= 0x80 {
        let [low_byte, ..] = value.to_le_bytes();
        put(low_byte | 0x80);
        value >>= 7;
    }
    let [low_byte, ..] = value.to_le_bytes();
    put(low_byte);
}

/// Writes up to 25 varlongs behind a byte, into a buffer on the stack. Its position is a `u8`, so no
/// byte needs a check of the bounds or of a capacity.
#[derive(Debug)]
pub(crate) struct VarlongWriter<'a> {
    buffer: &'a mut [u8; 256],
    position: u8,
}

impl<'a> VarlongWriter<'a> {
    pub(crate) const BUFFER: [u8; 256] = [0; 256];

    pub(crate) const fn new(buffer: &'a mut [u8; 256]) -> Self {
        Self { buffer, position: 0 }
    }

    #[inline(always)]
    pub(crate) fn put_byte(&mut self, byte: u8) {
        if let Some(target) = self.buffer.get_mut(usize::from(self.position)) {
            *target = byte;
        }
        debug_assert!(self.position < u8::MAX, "the varlongs do not fit");
        self.position = self.position.wrapping_add(1);
    }

    #[inline(always)]
    pub(crate) fn put(&mut self, value: i64) {
        for_each_varlong_byte(value, |byte| self.put_byte(byte));
    }

    /// The bytes that were written.
    #[inline]
    pub(crate) fn bytes(self) -> &'a [u8] {
        self.buffer.get(..usize::from(self.position)).unwrap_or_default()
    }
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

/// The maximum length of a `STRING`, whose length prefix is an `INT16` (Java's `short`).
pub(crate) const MAX_STRING_LEN: usize = i16::MAX as usize;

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

/// `NULLABLE_BYTES`.
#[inline]
pub(crate) fn put_bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    let Some(bytes) = bytes else { return out.extend_from_slice(&(-1_i32).to_be_bytes()) };
    let bytes = truncated(bytes, i32::MAX as usize);
    put_count(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// The number of elements of an `ARRAY`.
#[inline]
pub(crate) fn put_count(count: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&saturated_length(count).to_be_bytes());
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

/// A buffer of exactly `N` bytes, written field by field. Nothing is allocated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FixedWriter<const N: usize> {
    bytes: [u8; N],
    position: usize,
}

impl<const N: usize> FixedWriter<N> {
    pub(crate) const fn new() -> Self {
        Self { bytes: [0; N], position: 0 }
    }

    /// Writes the next field. A field that does not fit is dropped.
    #[inline]
    #[must_use]
    pub(crate) fn put<const M: usize>(mut self, field: [u8; M]) -> Self {
        let target = self.bytes.get_mut(self.position..).and_then(<[u8]>::first_chunk_mut);
        if let Some(target) = target {
            *target = field;
        }
        self.position += M;
        self
    }

    /// Returns the buffer. Unwritten bytes are 0.
    #[inline]
    pub(crate) const fn bytes(self) -> [u8; N] {
        self.bytes
    }
}

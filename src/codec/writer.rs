//! Writing integers, bytes and arrays.
//!
//! Bytes are truncated to the maximum length that their prefix can encode.

use alloc::vec::Vec;

pub(super) fn truncated(bytes: &[u8], max_len: usize) -> &[u8] {
    bytes.get(..max_len).unwrap_or(bytes)
}

/// A length, saturated to 31 bits.
pub(super) fn saturated_length(length: usize) -> u32 {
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
#[cfg(any(feature = "codecs", feature = "coordinators"))]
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

/// The maximum length of a `STRING`, whose length prefix is an `INT16` (Java's `short`).
pub(crate) const MAX_STRING_LEN: usize = i16::MAX as usize;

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

//! Reading bytes from an untrusted peer.

use super::schema::FieldKind;
use crate::wire::WireError;

/// A bounds-checked read position in a message.
#[derive(Clone, Debug)]
pub(super) struct Cursor<'a> {
    bytes: &'a [u8],
    /// Invariant: `position <= bytes.len()`.
    position: usize,
    /// Whether lengths are compact.
    is_flexible: bool,
}

impl<'a> Cursor<'a> {
    pub(super) const fn new(bytes: &'a [u8], position: usize, is_flexible: bool) -> Self {
        Self { bytes, position, is_flexible }
    }

    pub(super) const fn is_flexible(&self) -> bool {
        self.is_flexible
    }

    pub(super) const fn offset(&self) -> usize {
        self.position
    }

    pub(super) const fn remaining(&self) -> usize {
        self.bytes.len().saturating_sub(self.position)
    }

    /// Reads the next `length` bytes.
    pub(super) fn take(
        &mut self,
        field: &'static str,
        length: usize,
    ) -> Result<&'a [u8], WireError> {
        let rest = self.bytes.get(self.position..).unwrap_or_default();
        let taken = rest.get(..length).ok_or_else(|| self.truncated(field, length))?;
        self.position += length;
        Ok(taken)
    }

    /// Reads the length of a string of this kind. As in Kafka, any negative length means null.
    pub(super) fn string_length(
        &mut self,
        field: &'static str,
        kind: &FieldKind,
    ) -> Result<i32, WireError> {
        if self.is_flexible && matches!(kind, FieldKind::String) {
            return self.compact_length(field);
        }
        self.take_chunk(field).map(|bytes| i16::from_be_bytes(bytes).into())
    }

    /// Like [`string_length`](Self::string_length), for bytes and arrays.
    pub(super) fn length(&mut self, field: &'static str) -> Result<i32, WireError> {
        if self.is_flexible {
            self.compact_length(field)
        } else {
            self.take_chunk(field).map(i32::from_be_bytes)
        }
    }

    fn compact_length(&mut self, field: &'static str) -> Result<i32, WireError> {
        self.varint(field).map(|length| length.cast_signed().wrapping_sub(1))
    }

    /// Reads an unsigned varint. Only the low four bits of the fifth byte are used.
    pub(super) fn varint(&mut self, field: &'static str) -> Result<u32, WireError> {
        let offset = self.position;
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.take_chunk(field)?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(WireError::VarintTooLong { field, offset })
    }

    pub(super) fn int8(&mut self, field: &'static str) -> Result<i8, WireError> {
        self.take_chunk(field).map(i8::from_be_bytes)
    }

    fn take_chunk<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], WireError> {
        let next = self.bytes.get(self.position..).and_then(<[u8]>::first_chunk);
        let Some(&chunk) = next else { return Err(self.truncated(field, N)) };
        self.position += N;
        Ok(chunk)
    }

    const fn truncated(&self, field: &'static str, needed: usize) -> WireError {
        WireError::Truncated { field, offset: self.position, needed, remaining: self.remaining() }
    }
}

//! Varints: seven bits per byte, least significant first.

use bytes::BufMut;
use std::io::{self, BufRead};

fn put_unsigned(bytes: &mut impl BufMut, mut value: u64) {
    loop {
        let [low, ..] = value.to_le_bytes();
        value >>= 7;
        if value == 0 {
            return bytes.put_u8(low & 0x7f);
        }
        bytes.put_u8(low | 0x80);
    }
}

const fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63).cast_unsigned()
}

/// Writes a zigzag varint, as used in records.
pub(crate) fn put_signed(bytes: &mut impl BufMut, value: i64) {
    put_unsigned(bytes, zigzag(value));
}

/// The number of bytes that [`put_signed`] writes.
pub(crate) const fn signed_len(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

/// Reads a zigzag varint of a type with `bits` bits.
#[inline]
pub(crate) fn read_signed(source: &mut impl BufRead, bits: u32) -> io::Result<i64> {
    let mut value = 0;
    for shift in (0..bits).step_by(7) {
        let &byte = source.fill_buf()?.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        source.consume(1);
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            value &= u64::MAX >> (u64::BITS - bits);
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "a varint has more bits than its type"))
}

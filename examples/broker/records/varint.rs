//! Varints: seven bits per byte, least significant first.

use bytes::BufMut;
use std::io::{self, Read};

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

/// Writes a zigzag varint, as used in records.
pub(crate) fn put_signed(bytes: &mut impl BufMut, value: i64) {
    put_unsigned(bytes, (value << 1 ^ value >> 63).cast_unsigned());
}

/// Reads a zigzag varint of a type with `bits` bits.
pub(crate) fn read_signed(source: &mut impl Read, bits: u32) -> io::Result<i64> {
    let mut value = 0;
    for shift in (0..bits).step_by(7) {
        let mut byte = [0];
        source.read_exact(&mut byte)?;
        let [byte] = byte;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            value &= u64::MAX >> (u64::BITS - bits);
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "a varint has more bits than its type"))
}

//! Reading untrusted bytes.

use core::hint::cold_path;

/// A decoding error. Each format converts it into its own error type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(unnameable_types, reason = "used by the supertrait that seals `Element`")]
pub enum Malformed {
    /// The bytes end within a field.
    Truncated { field: &'static str, needed: usize, remaining: usize },
    /// A varint has more bytes than its type allows.
    VarintTooLong { field: &'static str },
    /// A length is negative or null, but the field is not nullable.
    InvalidLength { field: &'static str, length: i64 },
    /// A string is not UTF-8.
    NotUtf8 { field: &'static str },
}

/// A cursor over the unread bytes. Nothing is allocated, and every length is checked against the
/// remaining bytes.
#[derive(Clone, Copy, Debug)]
#[allow(unnameable_types, unreachable_pub, reason = "used by the supertrait that seals `Element`")]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The bytes that are not read yet.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// The number of bytes remaining.
    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    const fn truncated(&self, needed: usize, field: &'static str) -> Malformed {
        Malformed::Truncated { field, needed, remaining: self.0.len() }
    }

    /// The next `N` bytes, as a Rust array (not a Kafka `ARRAY`).
    #[inline]
    pub(crate) fn array<const N: usize>(
        &mut self,
        field: &'static str,
    ) -> Result<[u8; N], Malformed> {
        let (array, rest) = self.0.split_first_chunk().ok_or_else(|| self.truncated(N, field))?;
        self.0 = rest;
        Ok(*array)
    }

    #[inline]
    pub(crate) fn int8(&mut self, field: &'static str) -> Result<i8, Malformed> {
        self.array(field).map(i8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn int16(&mut self, field: &'static str) -> Result<i16, Malformed> {
        self.array(field).map(i16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn int32(&mut self, field: &'static str) -> Result<i32, Malformed> {
        self.array(field).map(i32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn int64(&mut self, field: &'static str) -> Result<i64, Malformed> {
        self.array(field).map(i64::from_be_bytes)
    }

    #[inline]
    pub(crate) fn take(
        &mut self,
        length: usize,
        field: &'static str,
    ) -> Result<&'a [u8], Malformed> {
        let (bytes, rest) =
            self.0.split_at_checked(length).ok_or_else(|| self.truncated(length, field))?;
        self.0 = rest;
        Ok(bytes)
    }

    /// An unsigned varint. Bits of the fifth byte beyond 32 are dropped, as Kafka does.
    #[inline(always)]
    #[allow(clippy::cast_possible_truncation, reason = "as documented")]
    pub(crate) fn uvarint(&mut self, field: &'static str) -> Result<u32, Malformed> {
        self.unsigned(u32::BITS, field).map(|value| value as u32)
    }

    /// An unsigned varint of a type with `bits` bits.
    #[inline(always)]
    fn unsigned(&mut self, bits: u32, field: &'static str) -> Result<u64, Malformed> {
        // Nearly every varint has one or two bytes.
        let value;
        (value, self.0) = match self.0 {
            [low @ 0..0x80, rest @ ..] => (u64::from(*low), rest),
            [low, high @ 0..0x80, rest @ ..] => {
                (u64::from(low & 0x7f) | u64::from(*high) << 7, rest)
            }
            _ => {
                cold_path();
                self.long_unsigned(bits, field)?
            }
        };
        Ok(value)
    }

    /// Returns the value, and the bytes behind it.
    #[inline]
    fn long_unsigned(
        mut self,
        bits: u32,
        field: &'static str,
    ) -> Result<(u64, &'a [u8]), Malformed> {
        let mut value = 0;
        for shift in (0..bits).step_by(7) {
            let [byte] = self.array(field)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value, self.0));
            }
        }
        Err(Malformed::VarintTooLong { field })
    }

    /// A zigzag varint.
    #[inline]
    pub(crate) fn varint(&mut self, field: &'static str) -> Result<i32, Malformed> {
        let value = self.uvarint(field)?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// A zigzag varlong.
    #[inline(always)]
    pub(crate) fn varlong(&mut self, field: &'static str) -> Result<i64, Malformed> {
        let value = self.unsigned(u64::BITS, field)?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// Converts a non-flexible length. Any negative length means null.
    pub(super) fn nullable_length(length: i64) -> Option<usize> {
        usize::try_from(length).ok()
    }

    /// `NULLABLE_BYTES`.
    pub(crate) fn nullable_bytes(
        &mut self,
        field: &'static str,
    ) -> Result<Option<&'a [u8]>, Malformed> {
        self.count(1, field)?.map(|length| self.take(length, field)).transpose()
    }

    /// The number of elements of an `ARRAY`, or null. Each element takes at least
    /// `min_element_size` bytes.
    pub(crate) fn count(
        &mut self,
        min_element_size: usize,
        field: &'static str,
    ) -> Result<Option<usize>, Malformed> {
        let count = self.int32(field)?;
        Self::nullable_length(count.into())
            .map(|count| self.check_count(count, min_element_size, field))
            .transpose()
    }

    pub(super) fn check_count(
        &self,
        count: usize,
        min_element_size: usize,
        field: &'static str,
    ) -> Result<usize, Malformed> {
        let is_in_bounds = count <= self.0.len() / min_element_size.max(1);
        if is_in_bounds {
            Ok(count)
        } else {
            Err(self.truncated(count.saturating_mul(min_element_size), field))
        }
    }

    /// Passes each tagged field to `read`, which ignores unknown tags.
    pub(crate) fn tagged_fields<E: From<Malformed>>(
        &mut self,
        mut read: impl FnMut(u32, &mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let field = "tagged fields";
        for _ in 0..self.uvarint(field)? {
            let tag = self.uvarint(field)?;
            let size = self.uvarint(field)?;
            read(tag, &mut Self(self.take(size as usize, field)?))?;
        }
        Ok(())
    }

    /// Skips tagged fields.
    #[inline]
    pub(crate) fn skip_tagged_fields(&mut self) -> Result<(), Malformed> {
        // Fast path: the section is nearly always empty.
        if let [0, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(());
        }
        self.tagged_fields(|_, _| Ok(()))
    }
}

//! The types of fields, in Kafka's flexible encoding.

use crate::codec::{
    Element, Encoding, List, MAX_STRING_LEN, Malformed, Reader, Text, TextTooLong,
    check_string_len, put_compact_bytes, put_compact_count,
};
use crate::log_directory::LogDirectoryId;
use crate::topic::TopicId;
use alloc::vec::Vec;
use core::fmt;
use uuid::Uuid;

/// A value that is redacted in `Debug` output: a config value, which may be a password, or a SCRAM
/// key.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a newtype")]
pub struct Secret<T>(pub T);

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The encoding of list elements. The version is 0, since no element has versioned fields.
const FLEXIBLE_ENCODING: Encoding = Encoding { version: 0, is_flexible: true };

/// The type of a field. `name` is the field's name, for errors.
pub(super) trait Field<'a>: Sized {
    fn decode(reader: &mut Reader<'a>, name: &'static str) -> Result<Self, Malformed>;

    fn encode(&self, name: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong>;
}

/// Implements [`Field`] for types of a fixed size, given their conversions from and to bytes.
macro_rules! fixed_size_fields {
    ($($type:ty: $from:expr, $to:expr;)*) => {$(
        impl Field<'_> for $type {
            #[inline]
            fn decode(reader: &mut Reader<'_>, name: &'static str) -> Result<Self, Malformed> {
                reader.array(name).map($from)
            }

            fn encode(&self, _: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
                out.extend($to(*self));
                Ok(())
            }
        }
    )*};
}

fixed_size_fields! {
    i8: i8::from_be_bytes, i8::to_be_bytes;
    i16: i16::from_be_bytes, i16::to_be_bytes;
    u16: u16::from_be_bytes, u16::to_be_bytes;
    i32: i32::from_be_bytes, i32::to_be_bytes;
    i64: i64::from_be_bytes, i64::to_be_bytes;
    f64: f64::from_be_bytes, f64::to_be_bytes;
    bool: |[byte]| byte != 0, |flag| [u8::from(flag)];
    Uuid: Uuid::from_bytes, Uuid::into_bytes;
    TopicId: TopicId::from_bytes, |id| Uuid::from(id).into_bytes();
    LogDirectoryId: |bytes| Uuid::from_bytes(bytes).into(), |id| Uuid::from(id).into_bytes();
}

impl Element<'_> for LogDirectoryId {
    #[inline]
    fn read(reader: &mut Reader<'_>, _: Encoding) -> Result<Self, Malformed> {
        Self::decode(reader, "a directory id")
    }
}

fn require_non_null<T>(value: Option<T>, field: &'static str) -> Result<T, Malformed> {
    value.ok_or(Malformed::InvalidLength { field, length: -1 })
}

impl<'a> Field<'a> for &'a [u8] {
    fn decode(reader: &mut Reader<'a>, name: &'static str) -> Result<Self, Malformed> {
        require_non_null(reader.compact_bytes(name)?, name)
    }

    fn encode(&self, _: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        put_compact_bytes(Some(self), out);
        Ok(())
    }
}

/// Kafka limits strings to 32,767 bytes in the flexible encoding too.
impl<'a> Field<'a> for Option<Text<'a>> {
    fn decode(reader: &mut Reader<'a>, field: &'static str) -> Result<Self, Malformed> {
        match reader.compact_bytes(field)? {
            Some(bytes) if bytes.len() > MAX_STRING_LEN => Err(Malformed::InvalidLength {
                field,
                length: bytes.len().try_into().unwrap_or(i64::MAX),
            }),
            bytes => Ok(bytes.map(Text::from)),
        }
    }

    fn encode(&self, name: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        let string = self.map(Text::to_str_lossy);
        let bytes = string.as_deref().map(str::as_bytes);
        check_string_len(bytes.unwrap_or_default(), name)?;
        put_compact_bytes(bytes, out);
        Ok(())
    }
}

impl<'a> Field<'a> for Text<'a> {
    fn decode(reader: &mut Reader<'a>, name: &'static str) -> Result<Self, Malformed> {
        require_non_null(<Option<Self>>::decode(reader, name)?, name)
    }

    fn encode(&self, name: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        Some(*self).encode(name, out)
    }
}

impl<'a, T: Element<'a> + Field<'a>> Field<'a> for Option<List<'a, T>> {
    #[inline]
    fn decode(reader: &mut Reader<'a>, name: &'static str) -> Result<Self, Malformed> {
        List::read_nullable(reader, FLEXIBLE_ENCODING, name)
    }

    fn encode(&self, name: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        put_compact_count(self.as_ref().map(List::len), out);
        self.iter().flatten().try_for_each(|element| element.encode(name, out))
    }
}

impl<'a, T: Element<'a> + Field<'a>> Field<'a> for List<'a, T> {
    #[inline]
    fn decode(reader: &mut Reader<'a>, name: &'static str) -> Result<Self, Malformed> {
        List::read(reader, FLEXIBLE_ENCODING, name)
    }

    fn encode(&self, name: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        Some(*self).encode(name, out)
    }
}

impl<'a, T: Field<'a>> Field<'a> for Secret<T> {
    fn decode(reader: &mut Reader<'a>, name: &'static str) -> Result<Self, Malformed> {
        T::decode(reader, name).map(Self)
    }

    fn encode(&self, name: &'static str, out: &mut Vec<u8>) -> Result<(), TextTooLong> {
        self.0.encode(name, out)
    }
}

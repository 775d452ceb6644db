//! Owned values in the flexible encoding (KIP-482), for records and messages that are fully decoded
//! instead of borrowed from their bytes.

use alloc::string::String;
use alloc::vec::Vec;

use super::fields::{put_compact_count, put_compact_string};
use super::reader::{Malformed, Reader};
use super::text::Text;
use super::writer::put_uvarint;
use crate::topic::TopicId;

/// A type that is encoded as a field of a flexible record or message. A structure reads and writes
/// its own tagged fields.
pub(crate) trait Flexible: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// Reads a value. Memory is allocated in proportion to the bytes read, not to an untrusted
    /// element count.
    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed>;
}

/// Implements [`Flexible`] for a structure without tagged fields. List the fields in wire order.
macro_rules! flexible_struct {
    ($name:ty: $($field:ident),+) => {
        impl $crate::codec::Flexible for $name {
            fn put(&self, out: &mut alloc::vec::Vec<u8>) {
                $($crate::codec::Flexible::put(&self.$field, out);)+
                $crate::codec::put_uvarint(0, out);
            }

            fn read(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::Malformed> {
                let value = Self { $($field: $crate::codec::Flexible::read(reader)?),+ };
                reader.skip_tagged_fields()?;
                Ok(value)
            }
        }
    };
}
pub(crate) use flexible_struct;

macro_rules! flexible_integers {
    ($($integer:ty),+) => {$(
        impl Flexible for $integer {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }

            fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.array("an integer").map(Self::from_be_bytes)
            }
        }
    )+};
}
flexible_integers!(i8, i16, u16, i32, i64);

/// As in Kafka, bytes that are not UTF-8 are read as `U+FFFD`.
impl Flexible for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_compact_string(Some(self), out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Text::read(reader, true, "a string")?.to_str_lossy().into_owned())
    }
}

impl Flexible for Option<String> {
    fn put(&self, out: &mut Vec<u8>) {
        put_compact_string(self.as_deref(), out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let text = Text::read_nullable(reader, true, "a string")?;
        Ok(text.map(|text| text.to_str_lossy().into_owned()))
    }
}

impl Flexible for TopicId {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.array("a topic id").map(Self::from_bytes)
    }
}

impl Flexible for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(reader.int8("a boolean")? != 0)
    }
}

/// Implements [`Flexible`] for a tuple, such as a key and a value. It is encoded as a structure
/// with one field per element.
macro_rules! flexible_tuple {
    ($($element:ident $index:tt),+) => {
        impl<$($element: Flexible),+> Flexible for ($($element),+) {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$index.put(out);)+
                put_uvarint(0, out);
            }

            fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let tuple = ($($element::read(reader)?),+);
                reader.skip_tagged_fields()?;
                Ok(tuple)
            }
        }
    };
}
flexible_tuple!(A 0, B 1);
flexible_tuple!(A 0, B 1, C 2);
flexible_tuple!(A 0, B 1, C 2, D 3);

/// A nullable structure. A leading byte marks it as null or present.
pub(crate) trait Nullable: Flexible {}

impl<T: Nullable> Flexible for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        let Some(structure) = self else { return (-1_i8).put(out) };
        1_i8.put(out);
        structure.put(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let is_present = reader.int8("a structure")? >= 0;
        is_present.then(|| T::read(reader)).transpose()
    }
}

impl<T: Flexible> Flexible for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_compact_count(Some(self.len()), out);
        for element in self {
            element.put(out);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Option::read(reader)?.ok_or(Malformed::InvalidLength { field: "an array", length: -1 })
    }
}

impl<T: Flexible> Flexible for Option<Vec<T>> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Some(elements) => elements.put(out),
            None => put_compact_count(None, out),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let Some(count) = reader.compact_count(1, "an array")? else { return Ok(None) };
        let mut elements = Vec::new();
        for index in 0..count {
            // The capacity doubles, but never exceeds the count.
            if index == elements.capacity() {
                elements.reserve_exact(index.max(4).min(count - index));
            }
            elements.push(T::read(reader)?);
        }
        Ok(Some(elements))
    }
}

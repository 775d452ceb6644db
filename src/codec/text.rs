//! A string that has not been validated as UTF-8.

use alloc::borrow::Cow;
use alloc::string::String;
use core::fmt::{self, Write as _};

use super::list::{Element, Encoding};
use super::reader::{Malformed, Reader};

/// A borrowed string from a log or a client, which is expected but not guaranteed to be UTF-8.
///
/// Strings are compared by their bytes, so that a record key with invalid UTF-8 still matches
/// itself. For display, or in a response, invalid UTF-8 is replaced with `U+FFFD`, as in Kafka.
///
/// ```
/// use kafka_coordination::group_record::Text;
///
/// assert_eq!(Text::from("orders"), "orders");
/// let damaged = Text::from(&[b'o', 0xff][..]);
/// assert_eq!(damaged.as_str(), None);
/// assert_eq!(damaged.to_string(), "o\u{fffd}");
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[doc(alias = "String")]
pub struct Text<'a>(&'a [u8]);

impl<'a> Text<'a> {
    /// Reads a string that may be null.
    pub(crate) fn read_nullable(
        reader: &mut Reader<'a>,
        is_flexible: bool,
        field: &'static str,
    ) -> Result<Option<Self>, Malformed> {
        let bytes = if is_flexible {
            reader.compact_bytes(field)
        } else {
            reader.nullable_string_bytes(field)
        };
        Ok(bytes?.map(Self))
    }

    /// Reads a string.
    pub(crate) fn read(
        reader: &mut Reader<'a>,
        is_flexible: bool,
        field: &'static str,
    ) -> Result<Self, Malformed> {
        let text = Self::read_nullable(reader, is_flexible, field)?;
        text.ok_or(Malformed::InvalidLength { field, length: -1 })
    }

    /// The raw bytes.
    pub const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// The string, if it is UTF-8. O(length).
    pub const fn as_str(self) -> Option<&'a str> {
        match core::str::from_utf8(self.0) {
            Ok(text) => Some(text),
            Err(_) => None,
        }
    }

    /// The string, with invalid UTF-8 replaced with `U+FFFD`. Allocates only if it is not UTF-8.
    /// O(length).
    pub fn to_str_lossy(self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.0)
    }

    /// Whether the string is empty.
    pub const fn is_empty(self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> Element<'a> for Text<'a> {
    fn read(reader: &mut Reader<'a>, encoding: Encoding) -> Result<Self, Malformed> {
        Text::read(reader, encoding.is_flexible, "a text of a list")
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Self {
        Self(text.as_bytes())
    }
}

impl<'a> From<&'a [u8]> for Text<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl PartialEq<str> for Text<'_> {
    fn eq(&self, other: &str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for Text<'_> {
    fn eq(&self, other: &&str) -> bool {
        self == *other
    }
}

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            f.write_str(chunk.valid())?;
            if !chunk.invalid().is_empty() {
                f.write_char(char::REPLACEMENT_CHARACTER)?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.to_str_lossy(), f)
    }
}

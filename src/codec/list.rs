//! Arrays that are decoded lazily from borrowed bytes.

use core::fmt;

use super::reader::{Malformed, Reader};

/// The encoding of an array and its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(unnameable_types, reason = "used by the supertrait that seals `Element`")]
pub struct Encoding {
    /// The version of the record or message that the list is in.
    pub(crate) version: i16,
    /// Whether the version is flexible (KIP-482): lengths are varints, and structures end with
    /// tagged fields.
    pub(crate) is_flexible: bool,
}

/// An element of an array in a record or message. The trait is sealed.
pub trait Element<'a>: Copy {
    /// Reads one element.
    #[doc(hidden)]
    fn read(reader: &mut Reader<'a>, encoding: Encoding) -> Result<Self, Malformed>;
}

impl<'a> Element<'a> for i32 {
    fn read(reader: &mut Reader<'a>, _: Encoding) -> Result<Self, Malformed> {
        reader.int32("a number")
    }
}

/// An array in a record or a message: either a slice of values to encode, or encoded bytes that are
/// decoded element by element.
///
/// The bytes were validated when the list was created. Nothing is allocated.
///
/// ```
/// use kafka_coordination::group_record::List;
///
/// let partitions = List::from(&[3, 4]);
/// assert_eq!(partitions.len(), 2);
/// assert_eq!(partitions.iter().sum::<i32>(), 7);
/// ```
#[derive(Clone, Copy)]
pub struct List<'a, T>(ListSource<'a, T>);

#[derive(Clone, Copy)]
enum ListSource<'a, T> {
    Values(&'a [T]),
    /// `count` encoded elements at the start of `bytes`.
    Bytes {
        count: usize,
        bytes: Reader<'a>,
        encoding: Encoding,
    },
}

impl<'a, T: Element<'a>> List<'a, T> {
    /// Reads a list that may be null.
    pub(crate) fn read_nullable(
        reader: &mut Reader<'a>,
        encoding: Encoding,
        field: &'static str,
    ) -> Result<Option<Self>, Malformed> {
        let count = if encoding.is_flexible {
            reader.compact_count(1, field)
        } else {
            reader.count(1, field)
        };
        let Some(count) = count? else { return Ok(None) };
        let bytes = *reader;
        for _ in 0..count {
            T::read(reader, encoding)?;
        }
        Ok(Some(Self(ListSource::Bytes { count, bytes, encoding })))
    }

    /// Reads a list.
    pub(crate) fn read(
        reader: &mut Reader<'a>,
        encoding: Encoding,
        field: &'static str,
    ) -> Result<Self, Malformed> {
        let list = Self::read_nullable(reader, encoding, field)?;
        list.ok_or(Malformed::InvalidLength { field, length: -1 })
    }

    /// The elements, in order.
    pub const fn iter(&self) -> ListIter<'a, T> {
        ListIter(*self)
    }
}

impl<T> List<'_, T> {
    /// The number of elements.
    pub const fn len(&self) -> usize {
        match self.0 {
            ListSource::Values(values) => values.len(),
            ListSource::Bytes { count, .. } => count,
        }
    }

    /// Whether the list is empty.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The elements of a [`List`], in order.
#[derive(Clone)]
pub struct ListIter<'a, T>(List<'a, T>);

impl<'a, T: Element<'a>> Iterator for ListIter<'a, T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match &mut self.0.0 {
            ListSource::Values(values) => {
                let (&first, rest) = values.split_first()?;
                *values = rest;
                Some(first)
            }
            ListSource::Bytes { count, bytes, encoding } => {
                *count = count.checked_sub(1)?;
                T::read(bytes, *encoding).ok()
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl<'a, T: Element<'a>> ExactSizeIterator for ListIter<'a, T> {}

impl<'a, T: Element<'a>> IntoIterator for List<'a, T> {
    type Item = T;
    type IntoIter = ListIter<'a, T>;

    fn into_iter(self) -> ListIter<'a, T> {
        self.iter()
    }
}

impl<'a, T: Element<'a>> IntoIterator for &List<'a, T> {
    type Item = T;
    type IntoIter = ListIter<'a, T>;

    fn into_iter(self) -> ListIter<'a, T> {
        self.iter()
    }
}

impl<T> Default for List<'_, T> {
    fn default() -> Self {
        Self(ListSource::Values(&[]))
    }
}

impl<'a, T> From<&'a [T]> for List<'a, T> {
    fn from(values: &'a [T]) -> Self {
        Self(ListSource::Values(values))
    }
}

impl<'a, T, const N: usize> From<&'a [T; N]> for List<'a, T> {
    fn from(values: &'a [T; N]) -> Self {
        Self(ListSource::Values(values))
    }
}

/// Compares the elements, whether they come from a slice or from encoded bytes.
impl<'a, T: Element<'a> + PartialEq> PartialEq for List<'a, T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<'a, T: Element<'a> + Eq> Eq for List<'a, T> {}

impl<'a, T: Element<'a> + fmt::Debug> fmt::Debug for List<'a, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl<'a, T: Element<'a> + fmt::Debug> fmt::Debug for ListIter<'a, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

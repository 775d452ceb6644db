//! Short strings without an allocation.

use alloc::boxed::Box;
use arrayvec::ArrayString;
use core::fmt;
use core::ops::Deref;

use super::heap::{self, HeapSize};

/// The `client.id` of a request.
pub(super) type ClientId = InlineString<40>;

/// The client host. A slash and any IPv4 address fit inline.
pub(super) type ClientHost = InlineString<16>;

/// A string that needs no allocation if it has at most `N` bytes. The variant depends only on the
/// length, so that equal strings have the same variant.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum InlineString<const N: usize> {
    Inline(ArrayString<N>),
    Heap(Box<str>),
}

impl<const N: usize> From<&str> for InlineString<N> {
    fn from(string: &str) -> Self {
        ArrayString::from(string).map_or_else(|_| Self::Heap(string.into()), Self::Inline)
    }
}

impl<const N: usize> Deref for InlineString<N> {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        match self {
            Self::Inline(string) => string,
            Self::Heap(string) => string,
        }
    }
}

impl<const N: usize> HeapSize for InlineString<N> {
    fn heap_size(&self) -> usize {
        match self {
            Self::Inline(_) => 0,
            Self::Heap(string) => heap::allocation(string.len()),
        }
    }
}

impl<const N: usize> fmt::Debug for InlineString<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

//! Strings that every request is compared with.

use alloc::boxed::Box;
use arrayvec::ArrayString;
use core::fmt;
use core::ops::Deref;

use super::heap::{self, HeapSize};

/// What a client calls itself.
pub(super) type ClientId = InlineText<40>;

/// Where a client connects from. A slash and any IPv4 address fit.
pub(super) type ClientHost = InlineText<16>;

/// A string that lies in its holder if it has at most `N` bytes. Among many groups, each further
/// piece of memory that a request reads is a cache miss.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct InlineText<const N: usize>(Place<N>);

/// The length alone decides, so that equal strings have equal places.
#[derive(Clone, PartialEq, Eq)]
enum Place<const N: usize> {
    Inline(ArrayString<N>),
    Heap(Box<str>),
}

impl<const N: usize> From<&str> for InlineText<N> {
    fn from(text: &str) -> Self {
        Self(ArrayString::from(text).map_or_else(|_| Place::Heap(text.into()), Place::Inline))
    }
}

impl<const N: usize> Deref for InlineText<N> {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        match &self.0 {
            Place::Inline(text) => text,
            Place::Heap(text) => text,
        }
    }
}

impl<const N: usize> HeapSize for InlineText<N> {
    fn heap_size(&self) -> usize {
        match &self.0 {
            Place::Inline(_) => 0,
            Place::Heap(string) => heap::allocation(string.len()),
        }
    }
}

impl<const N: usize> fmt::Debug for InlineText<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

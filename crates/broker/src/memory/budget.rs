//! A memory budget: a limit in bytes that many allocations share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A limit, and the bytes in use.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    max: usize,
    used: AtomicUsize,
}

impl Budget {
    pub(crate) const fn new(max: usize) -> Self {
        Self { max, used: AtomicUsize::new(0) }
    }

    pub(crate) fn max(&self) -> usize {
        self.max
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn available(&self) -> usize {
        self.max.saturating_sub(self.used())
    }
}

/// A part of a budget, which is released on drop.
#[derive(Debug)]
pub(crate) struct Allocation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Allocation {
    /// An empty allocation from a budget.
    pub(crate) fn of(budget: &Arc<Budget>) -> Self {
        Self { budget: Arc::clone(budget), bytes: 0 }
    }

    /// Adds bytes. The caller checks the limit.
    pub(crate) fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.budget.used.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Grows or shrinks the allocation to `bytes`.
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.grow(bytes - self.bytes);
        } else if bytes < self.bytes {
            self.budget.used.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        self.set(0);
    }
}

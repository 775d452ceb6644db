//! The ring of samples with which a rate is measured. Kafka: `SampledStat`.

use crate::time::Monotonic;
use alloc::vec::Vec;

/// The number and the duration of the samples of a rate. Both are at least 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) sample_count: u32,
    pub(super) sample_ms: i64,
}

impl Window {
    pub(super) fn new(sample_count: u32, sample_seconds: u32) -> Self {
        Self { sample_count, sample_ms: i64::from(sample_seconds) * 1_000 }
    }

    /// How long a sample counts after its last event.
    pub(super) fn expiration_ms(self) -> i64 {
        self.sample_ms.saturating_mul(self.sample_count.into())
    }

    /// One more than the number of samples, since the oldest expires only with its last event.
    const fn ring_len(self) -> usize {
        (self.sample_count as usize).saturating_add(1)
    }
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    start: Monotonic,
    last_event: Monotonic,
    sum: i64,
}

impl Sample {
    const fn new(now: Monotonic) -> Self {
        Self { start: now, last_event: now, sum: 0 }
    }
}

/// The usage within a window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) total: i64,
    /// The time since the start of the oldest sample. It may exceed the window.
    pub(super) elapsed_ms: i64,
}

/// The recent usage of one rate. Its owner passes times that never decrease.
#[derive(Debug, Default)]
pub(super) struct Samples {
    ring: Vec<Sample>,
    current: usize,
}

impl Samples {
    /// Allocates the whole ring, so that recording allocates nothing.
    pub(super) fn preallocated(window: Window) -> Self {
        Self { ring: Vec::with_capacity(window.ring_len()), current: 0 }
    }

    pub(super) const fn heap_bytes(&self) -> usize {
        self.ring.capacity() * size_of::<Sample>()
    }

    /// Adds an amount to the current sample. Returns the part of it that fits into the sum. O(1).
    pub(super) fn record(&mut self, amount: u64, window: Window, now: Monotonic) -> i64 {
        let current = self.ring.get(self.current);
        if current.is_some_and(|sample| now.millis_since(sample.start) >= window.sample_ms) {
            self.current = (self.current + 1) % window.ring_len();
            if let Some(oldest) = self.ring.get_mut(self.current) {
                *oldest = Sample::new(now);
            }
        }
        if self.current == self.ring.len() {
            self.ring.push(Sample::new(now));
        }
        self.ring.get_mut(self.current).map_or(0, |sample| {
            let before = sample.sum;
            (sample.last_event, sample.sum) = (now, before.saturating_add_unsigned(amount));
            sample.sum - before
        })
    }

    /// Subtracts what the last call of [`record`](Self::record) has returned.
    pub(super) fn unrecord(&mut self, recorded: i64) {
        if let Some(sample) = self.ring.get_mut(self.current) {
            sample.sum -= recorded;
        }
    }

    /// Restarts the expired samples, and sums up all samples. O(samples).
    pub(super) fn measure(&mut self, window: Window, now: Monotonic) -> Usage {
        if self.ring.is_empty() {
            self.ring.push(Sample::new(now));
        }
        let expiration_ms = window.expiration_ms();
        let (mut total, mut start) = (0_i64, now);
        for sample in &mut self.ring {
            if now.millis_since(sample.last_event) >= expiration_ms {
                *sample = Sample::new(now);
            }
            total = total.saturating_add(sample.sum);
            start = start.min(sample.start);
        }
        Usage { total, elapsed_ms: now.millis_since(start) }
    }
}

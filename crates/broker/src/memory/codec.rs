//! The memory of the codecs that serve requests.
//!
//! What a batch needs shows only while it is decoded. So a codec reserves memory when it is about
//! to use it, and blocks its thread until there is room. It holds no reservation while it waits.

use crate::sync::lock;
use std::cell::Cell;
use std::sync::{Condvar, Mutex, PoisonError};

/// A window or block of this size needs no reservation, so most batches never wait. The number of
/// [permits](super::Limits::decompression_permits) bounds that memory. Up to this size, `Codecs`
/// reports only the used part of a zstd window.
pub(crate) const UNRESERVED_BYTES: usize = 256 << 10;

/// A limit on the memory of all codecs. One reservation that is alone may exceed it.
#[derive(Debug)]
pub(crate) struct CodecMemory {
    max: usize,
    used: Mutex<usize>,
    freed: Condvar,
    /// Held while waiting, so that smaller reservations cannot starve a large one.
    turn: Mutex<()>,
}

/// The memory for one batch, which is released on drop.
#[derive(Debug)]
pub(crate) struct CodecReservation<'a> {
    memory: &'a CodecMemory,
    bytes: Cell<usize>,
    /// The largest window or block so far, reserved or not.
    decoder_bytes: Cell<usize>,
}

impl CodecMemory {
    pub(crate) const fn new(max: usize) -> Self {
        Self { max, used: Mutex::new(0), freed: Condvar::new(), turn: Mutex::new(()) }
    }

    /// An empty reservation.
    pub(crate) const fn reservation(&self) -> CodecReservation<'_> {
        CodecReservation { memory: self, bytes: Cell::new(0), decoder_bytes: Cell::new(0) }
    }

    #[cfg(test)]
    pub(crate) fn used(&self) -> usize {
        *lock(&self.used)
    }
}

impl CodecReservation<'_> {
    /// Waits until the reservation has at least `bytes`.
    pub(crate) fn reserve(&self, bytes: usize) {
        if bytes <= self.bytes.get() {
            return;
        }
        self.shrink_to(0);
        let CodecMemory { max, used, freed, turn } = self.memory;
        let _turn = lock(turn);
        let is_full = |used: &mut usize| *used > 0 && used.saturating_add(bytes) > *max;
        *freed.wait_while(lock(used), is_full).unwrap_or_else(PoisonError::into_inner) += bytes;
        self.bytes.set(bytes);
    }

    /// Reserves a decoder's window or block, unless it is small.
    pub(crate) fn reserve_for_decoder(&self, bytes: usize) {
        self.decoder_bytes.set(self.decoder_bytes.get().max(bytes));
        if bytes > UNRESERVED_BYTES {
            self.reserve(bytes);
        }
    }

    pub(crate) fn decoder_bytes(&self) -> usize {
        self.decoder_bytes.get()
    }

    /// Shrinks the reservation to at most `bytes`.
    pub(crate) fn shrink_to(&self, bytes: usize) {
        let released = self.bytes.get().saturating_sub(bytes);
        if released > 0 {
            self.bytes.set(bytes);
            *lock(&self.memory.used) -= released;
            self.memory.freed.notify_one();
        }
    }
}

impl Drop for CodecReservation<'_> {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn growing_reservations_stay_within_the_limit_unless_one_is_alone() {
        let memory = CodecMemory::new(100);
        thread::scope(|scope| {
            for bytes in [30, 45, 60, 150] {
                let memory = &memory;
                scope.spawn(move || {
                    for _ in 0..200 {
                        let reservation = memory.reservation();
                        reservation.reserve(bytes / 2);
                        reservation.reserve(bytes);
                        thread::yield_now();
                        assert!((bytes..=bytes.max(100)).contains(&memory.used()));
                    }
                });
            }
        });
        assert_eq!(memory.used(), 0);
    }
}

//! Locking.

use crate::tasks::block;
use std::hint::spin_loop;
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Enough attempts to outlast a holder that only updates memory.
const ATTEMPTS: usize = 100;

/// Locks a mutex. Its holder may be waiting for the disk, so the wait is in [`block`].
///
/// Only a test can poison a mutex: otherwise a panic [aborts](crate::panics) the process.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    try_lock(mutex)
        .unwrap_or_else(|| block(|| mutex.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// Locks a mutex, unless it stays locked until the deadline.
pub(crate) fn try_lock_until<T>(mutex: &Mutex<T>, deadline: Instant) -> Option<MutexGuard<'_, T>> {
    loop {
        match try_lock(mutex) {
            None if Instant::now() < deadline => block(|| sleep(Duration::from_millis(1))),
            guard => return guard,
        }
    }
}

/// Locks a mutex, unless it stays locked for some microseconds.
pub(crate) fn try_lock<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    for _ in 0..ATTEMPTS {
        match mutex.try_lock() {
            Ok(guard) => return Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => return Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => spin_loop(),
        }
    }
    None
}

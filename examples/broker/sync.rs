//! Locking.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, ignoring poisoning. A panic ends only the task in which it occurs, and the broker
/// keeps running. If the task was in a critical section of several steps, other tasks may then see
/// a partial update.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

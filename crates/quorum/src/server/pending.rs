//! The result of a call, which one of the node's threads supplies later.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// The result of a call that has begun. Await it on any runtime, or call [`wait`](Self::wait).
///
/// **Dropping it does not cancel the call.** A proposal, for example, can still be applied.
#[must_use = "the call goes on, but its result is lost"]
pub struct Pending<T>(Arc<Mutex<Slot<T>>>);

/// The other end of a [`Pending`].
pub(crate) struct Promise<T>(Arc<Mutex<Slot<T>>>);

struct Slot<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

impl<T> Pending<T> {
    pub(crate) fn new() -> (Promise<T>, Self) {
        let slot = Arc::new(Mutex::new(Slot { value: None, waker: None }));
        (Promise(Arc::clone(&slot)), Self(slot))
    }

    pub(crate) fn ready(value: T) -> Self {
        Self(Arc::new(Mutex::new(Slot { value: Some(value), waker: None })))
    }

    /// Blocks this thread until the result is there. In async code, use `.await`.
    pub fn wait(mut self) -> T {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match Pin::new(&mut self).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(value) => return value,
                Poll::Pending => thread::park(),
            }
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let mut slot = lock(&self.0);
        slot.value.take().map_or_else(
            || {
                slot.waker = Some(context.waker().clone());
                Poll::Pending
            },
            Poll::Ready,
        )
    }
}

impl<T> Drop for Pending<T> {
    /// A waker can own a task. The node must not be the one to drop that, while it holds its lock.
    fn drop(&mut self) {
        let waker = lock(&self.0).waker.take();
        drop(waker);
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<T> Promise<T> {
    /// A waker is the host's code, and may call the node. So wake it only without a lock.
    #[must_use]
    pub(crate) fn keep(self, value: T) -> Option<Waker> {
        let mut slot = lock(&self.0);
        slot.value = Some(value);
        slot.waker.take()
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

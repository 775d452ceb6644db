//! Large values on their way through a queue.

use alloc::collections::VecDeque;
use core::mem::ManuallyDrop;

/// `push_back` for values that every request makes: answers, and what waits for the log.
pub(super) trait Enqueue<T> {
    /// Adds a value at the end, written field by field into its place.
    ///
    /// `push_back` has to drop its value if growing panics. The compiler therefore builds the value on the stack and copies all of
    /// it, which stalls on the stores just made. Here only the rare branch that grows the queue has a value to drop.
    fn enqueue(&mut self, value: T);
}

impl<T> Enqueue<T> for VecDeque<T> {
    #[inline(always)]
    fn enqueue(&mut self, value: T) {
        let value = ManuallyDrop::new(value);
        if self.len() == self.capacity() {
            grow_and_push(self, ManuallyDrop::into_inner(value));
        } else {
            self.push_back(ManuallyDrop::into_inner(value));
        }
    }
}

#[cold]
#[inline(never)]
fn grow_and_push<T>(queue: &mut VecDeque<T>, value: T) {
    queue.push_back(value);
}

//! File I/O on many logs at once.

use crate::sync::lock;
use std::io;
use std::sync::Mutex;
use std::thread::{self, Builder};

/// More threads than cores, since most of them wait for the disk, which commits their fsyncs
/// together. Tests inject faults into the file operations of their own thread.
const THREADS: usize = if cfg!(test) { 1 } else { 16 };

/// Calls `work` for every item, also after an error. Returns the results in the order of the items,
/// or the first error in that order.
pub(crate) fn in_parallel<T: Send, R: Send>(
    items: Vec<T>,
    work: impl Fn(T) -> io::Result<R> + Sync,
) -> io::Result<Vec<R>> {
    on_threads(THREADS, items, work)
}

pub(super) fn on_threads<T: Send, R: Send>(
    threads: usize,
    items: Vec<T>,
    work: impl Fn(T) -> io::Result<R> + Sync,
) -> io::Result<Vec<R>> {
    let mut results: Vec<_> = items.iter().map(|_| None).collect();
    let (threads, queue) = (threads.min(items.len()), Mutex::new(results.iter_mut().zip(items)));
    let next = || lock(&queue).next();
    let drain = || {
        while let Some((result, item)) = next() {
            *result = Some(work(item));
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            // If no thread can be started, this one does all the work.
            let _ = Builder::new().name("log-io".to_owned()).spawn_scoped(scope, drain);
        }
        drain();
    });
    drop(queue);
    results.into_iter().flatten().collect()
}

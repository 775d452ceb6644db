//! Background tasks that end with the server, tasks with a thread of their own, and work that blocks
//! its thread.
//!
//! No async worker waits for the disk. It would strand the tasks that only it can run, and while the
//! other workers are parked, no socket or timer would be polled. So each file operation that can
//! wait, and each wait for a [lock](crate::sync::lock), is in [`block`]. That still stalls the
//! calling task, so a task that serves several logs spawns the work for each.

#[cfg(test)]
use crate::storage::disk::injection::IS_BLOCKING;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::{io, panic, thread};
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex, oneshot};
use tokio::task::{JoinError, JoinSet, block_in_place};
use tracing::warn;

/// Work on this many bytes takes a millisecond or more.
const LARGE_WORK_BYTES: usize = 256 << 10;
/// Each task in [`block`] has a thread, and a worker that finds no other thread stops. The limits on
/// connections and transactions bound those tasks, so this limit is never reached.
const MAX_BLOCKING_THREADS: usize = 1 << 24;

#[cfg(test)]
thread_local! {
    /// How often a multi-threaded runtime would have replaced this thread.
    pub(crate) static HANDOFFS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Queues tasks for [`Tasks::run`], also before the server has started.
#[derive(Clone, Debug)]
pub(crate) struct Spawner(UnboundedSender<Task>);

/// The queue of the tasks that have not started yet.
#[derive(Debug)]
pub(crate) struct Tasks(Mutex<UnboundedReceiver<Task>>);

impl Spawner {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // This fails only if the broker has been dropped.
        let _ = self.0.send(Box::pin(task));
    }
}

impl Tasks {
    pub(crate) fn new() -> (Self, Spawner) {
        let (sender, receiver) = unbounded_channel();
        (Self(Mutex::new(receiver)), Spawner(sender))
    }

    /// Runs the tasks forever. Dropping the future aborts them.
    pub(crate) async fn run(&self) {
        let (mut queue, mut running) = (self.0.lock().await, JoinSet::new());
        loop {
            tokio::select! {
                Some(task) = queue.recv() => drop(running.spawn(task)),
                Some(ended) = running.join_next() => {
                    propagate_panic(ended);
                }
            }
        }
    }
}

/// The runtime of the broker.
pub(crate) fn runtime_builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().max_blocking_threads(MAX_BLOCKING_THREADS);
    builder
}

/// Continues the panic of a task that has ended, or returns its value. A task that was aborted has none.
pub(crate) fn propagate_panic<T>(ended: Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Err(Ok(panic)) => panic::resume_unwind(panic),
        ended => ended.ok(),
    }
}

/// Starts a task on a new thread with its own timers and I/O driver, so that it runs even while all
/// workers are blocked. Dropping the returned future cancels the task.
pub(crate) fn spawn_thread<T: Send + 'static, F: AsyncFnOnce() -> T + Send + 'static>(
    name: &str,
    task: F,
) -> io::Result<impl Future<Output = io::Result<T>> + use<T, F>> {
    let (mut sender, receiver) = oneshot::channel();
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let result = Builder::new_current_thread().enable_all().build().map(|runtime| {
            runtime.block_on(async {
                tokio::select! {
                    output = task() => Some(output),
                    () = sender.closed() => None,
                }
            })
        });
        let _cancelled = result.transpose().map(|result| sender.send(result));
    })?;
    Ok(async { receiver.await.map_err(io::Error::other)? })
}

/// Runs a task that blocks at most of its steps. On a thread of its own, [`block`] wakes no other
/// thread. The task stays in the runtime if no thread can be started, or if that has only one.
pub(crate) async fn run_on_own_thread<F: Future<Output = ()>>(
    name: &str,
    task: impl Fn() -> F + Clone + Send + 'static,
) {
    if is_multi_threaded() {
        let own = task.clone();
        let ended = async { spawn_thread(name, async move || own().await)?.await };
        let Err(error) = ended.await else { return };
        warn!("the task {name} has no thread of its own: {error}");
    }
    task().await;
}

fn is_multi_threaded() -> bool {
    Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Runs `work`, which processes `bytes` bytes. From `LARGE_WORK_BYTES` on it runs in
/// `block_in_place`, so that the other tasks of this worker thread move to another thread.
pub(crate) fn block_if_large<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    #[cfg(test)]
    let work = || {
        let was_blocking = IS_BLOCKING.replace(IS_BLOCKING.get() || bytes >= LARGE_WORK_BYTES);
        HANDOFFS.set(HANDOFFS.get() + usize::from(IS_BLOCKING.get() && !was_blocking));
        let result = work();
        IS_BLOCKING.set(was_blocking);
        result
    };
    if bytes >= LARGE_WORK_BYTES && is_multi_threaded() { block_in_place(work) } else { work() }
}

/// Runs `work`, which may wait for the disk, without holding up the other tasks of this thread.
///
/// The worker is handed to another thread, which costs a wakeup. Nested calls are free, so wrap a
/// series of file operations in one call.
pub(crate) fn block<T>(work: impl FnOnce() -> T) -> T {
    block_if_large(usize::MAX, work)
}

/// Like [`block_if_large`], for each poll of a future.
pub(crate) async fn poll_blocking_if_large<T>(bytes: usize, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| block_if_large(bytes, || work.as_mut().poll(context))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    #[should_panic(expected = "a planted fault")]
    async fn the_panic_of_a_background_task_is_not_discarded() {
        let (tasks, spawner) = Tasks::new();
        spawner.spawn(async { panic!("a planted fault") });
        let _elapsed = tokio::time::timeout(Duration::from_secs(60), tasks.run()).await;
    }
}

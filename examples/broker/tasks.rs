//! Background tasks that end with the server, and work that blocks its thread.

use std::pin::Pin;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{JoinSet, block_in_place};

/// Work on this many bytes takes a millisecond or more.
const LARGE_WORK_BYTES: usize = 256 << 10;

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
                Some(_) = running.join_next() => {}
            }
        }
    }
}

/// Runs `work`, which processes `bytes` bytes. From `LARGE_WORK_BYTES` on it runs in
/// `block_in_place`, so that the other tasks of this worker thread move to another thread.
pub(crate) fn block_if_large<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let is_multi_threaded = |it: Handle| it.runtime_flavor() == RuntimeFlavor::MultiThread;
    if bytes >= LARGE_WORK_BYTES && Handle::try_current().is_ok_and(is_multi_threaded) {
        block_in_place(work)
    } else {
        work()
    }
}

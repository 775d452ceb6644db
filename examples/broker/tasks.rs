//! Background tasks that end with the server.

use crate::broker::Broker;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

type Task = Box<dyn FnOnce(Arc<Broker>) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// Lets code that only borrows the broker, or runs before the server does, start a task.
#[derive(Debug)]
pub(crate) struct Tasks {
    sender: UnboundedSender<Task>,
    receiver: Mutex<UnboundedReceiver<Task>>,
}

impl Tasks {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = unbounded_channel();
        Self { sender, receiver: Mutex::new(receiver) }
    }

    pub(crate) fn spawn<F>(&self, task: impl FnOnce(Arc<Broker>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // The receiver lives as long as the sender.
        let _ = self.sender.send(Box::new(|broker| Box::pin(task(broker))));
    }
}

/// Runs the tasks forever. Dropping the future aborts them.
pub(crate) async fn run(broker: &Arc<Broker>) {
    let (mut queue, mut running) = (broker.tasks.receiver.lock().await, JoinSet::new());
    loop {
        tokio::select! {
            Some(task) = queue.recv() => drop(running.spawn(task(Arc::clone(broker)))),
            Some(_) = running.join_next() => {}
        }
    }
}

//! A process of the broker, which can be killed and paused at any `await`.

use super::faulty_store::FaultyStore;
use super::world::{VirtualClock, World, fail};
use crate::broker::{Broker, Config};
use crate::connection::serve;
use crate::store::{Error, Store};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_coordination::wire::standalone::BrokerError;
use rand::RngExt;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::timeout;

/// How a process has ended. `None` if it was killed.
pub(super) type Exit = oneshot::Receiver<Option<Error>>;

enum Event {
    Connection(DuplexStream),
    CloseConnections,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Starting,
    Listening,
    /// It runs, but only [`Process::connect`] reaches it.
    Unlisted,
    Killed,
    Ended,
}

pub(super) struct Process {
    /// Its own link to the world's store.
    pub(super) store: FaultyStore,
    pub(super) clock: Arc<VirtualClock>,
    state: Cell<State>,
    broker: RefCell<Weak<Broker>>,
    events: mpsc::UnboundedSender<Event>,
    polls_until_pause: Cell<usize>,
    /// Whether its requests that have not reached the store yet wait for the end of a pause.
    holds_requests: Cell<bool>,
    waker: RefCell<Waker>,
}

/// Drops a future at the point where it waits for the `count`th time.
async fn cancel_after<T>(mut count: usize, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending if count <= 1 => Poll::Ready(None),
        Poll::Pending => {
            count -= 1;
            Poll::Pending
        }
    })
    .await
}

impl Process {
    /// Starts a process, which is killed when it waits for the `lifetime`th time.
    pub(super) fn spawn(world: &Rc<World>, lifetime: usize) -> (Rc<Self>, Exit) {
        let (events, receiver) = mpsc::unbounded_channel();
        let process = Rc::new(Self {
            store: world.store.with_new_link(),
            clock: Arc::new(world.clock.fork()),
            state: Cell::new(State::Starting),
            broker: RefCell::default(),
            events,
            polls_until_pause: Cell::new(usize::MAX),
            holds_requests: Cell::new(false),
            waker: RefCell::new(Waker::noop().clone()),
        });
        world.processes.borrow_mut().push(Rc::clone(&process));
        let (sender, exit) = oneshot::channel();
        let (world, this) = (Rc::clone(world), Rc::clone(&process));
        spawn_local(async move {
            let main = cancel_after(lifetime, Box::pin(this.main(&world, receiver)));
            let result = AssertUnwindSafe(this.schedule(&world, main)).catch_unwind().await;
            match &result {
                Err(_) => fail("a broker has panicked"),
                Ok(Some(error)) if is_refusal(error) && !world.expects_refusals.get() => {
                    fail(&error.to_string());
                }
                Ok(_) => {}
            }
            this.state.set(State::Ended);
            world.processes.borrow_mut().retain(|it| !it.has_ended());
            world.changed.notify_waiters();
            drop(sender.send(result.unwrap_or(None)));
        });
        (process, exit)
    }

    /// Polls `main` unless the process is paused or killed.
    async fn schedule(
        &self,
        world: &World,
        main: impl Future<Output = Option<Error>>,
    ) -> Option<Error> {
        let mut main = pin!(main);
        poll_fn(|context| {
            self.waker.borrow_mut().clone_from(context.waker());
            if self.state.get() == State::Killed {
                return Poll::Ready(None);
            } else if self.is_paused() {
                return Poll::Pending;
            }
            let result = main.as_mut().poll(context);
            self.polls_until_pause.set(self.polls_until_pause.get() - 1);
            if self.is_paused() {
                self.store.hold_requests(self.holds_requests.get());
                world.changed.notify_waiters();
            }
            result
        })
        .await
    }

    async fn main(
        self: &Rc<Self>,
        world: &World,
        mut events: mpsc::UnboundedReceiver<Event>,
    ) -> Error {
        let config = Config {
            broker: world.config.borrow().clone(),
            clock: self.clock.clone(),
            seed: world.random.borrow_mut().random(),
            cache_bytes: world.cache_bytes.get(),
            request_bytes: world.request_bytes.get(),
        };
        let store = Store::new(Arc::new(self.store.clone()));
        let broker = match Broker::take_over(store, config).await {
            Ok(broker) => Rc::new(broker),
            Err(error) => return error,
        };
        self.broker.replace(Rc::downgrade(&broker));
        self.state.set(State::Listening);
        world.processes.borrow_mut().sort_by_key(|it| Rc::ptr_eq(it, self));
        world.changed.notify_waiters();
        let mut running = pin!(broker.run());
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                // A real process takes a moment to exit, in which its handlers can still respond.
                Some(result) = connections.next() => check_closed(result),
                error = &mut running => {
                    self.state.set(State::Unlisted);
                    let _ = timeout(Duration::from_millis(50), connections.map(check_closed).count()).await;
                    return error;
                }
                Some(event) = events.recv() => match event {
                    Event::Connection(stream) => {
                        let is_cancelled = world.chance(world.cancel_rate.get());
                        let lifetime = if is_cancelled { world.below(30) } else { usize::MAX };
                        connections.push(cancel_after(lifetime, serve(&broker, stream, [127, 0, 0, 1].into())));
                    }
                    Event::CloseConnections => connections.clear(),
                }
            }
        }
    }

    /// Whether it gets new connections, unless a later process does.
    pub(super) fn is_serving(&self) -> bool {
        self.state.get() == State::Listening && !self.is_paused()
    }

    /// Whether it serves, or may come to do so by itself.
    pub(super) fn is_candidate(&self) -> bool {
        matches!(self.state.get(), State::Starting | State::Listening) && !self.is_paused()
    }

    pub(super) fn is_paused(&self) -> bool {
        self.polls_until_pause.get() == 0
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.get() == State::Ended
    }

    pub(super) fn broker(&self) -> Rc<Broker> {
        self.broker.borrow().upgrade().unwrap()
    }

    /// The stream is closed if the process has ended.
    pub(super) fn connect(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 20);
        drop(self.events.send(Event::Connection(server)));
        client
    }

    pub(super) fn kill(&self) {
        if !self.has_ended() {
            self.state.set(State::Killed);
        }
        self.waker.borrow().wake_by_ref();
    }

    /// Pauses the process when it waits for the `count`th time from now.
    pub(super) fn pause_after(&self, count: usize, holds_requests: bool) {
        self.polls_until_pause.set(count.max(1));
        self.holds_requests.set(holds_requests);
    }

    pub(super) fn resume(&self, world: &World) {
        self.polls_until_pause.set(usize::MAX);
        self.store.hold_requests(false);
        self.waker.borrow().wake_by_ref();
        world.changed.notify_waiters();
    }

    /// Lets the process find no successor, so that only its fence stops it. It loses its clients, which
    /// rely on the lease for their reads.
    pub(super) fn disable_lease(&self) {
        self.store.hide_claims();
        drop(self.events.send(Event::CloseConnections));
        if self.state.get() == State::Listening {
            self.state.set(State::Unlisted);
        }
    }
}

const fn is_refusal(error: &Error) -> bool {
    !matches!(error, Error::Fenced | Error::Store(_) | Error::Broker(BrokerError::StorageFailed))
}

/// The clients send only valid requests, but may disconnect before a response.
fn check_closed(result: Option<Result<(), Box<dyn std::error::Error + Send + Sync>>>) {
    if let Some(Err(error)) = result {
        assert!(error.is::<io::Error>(), "{error}");
    }
}

//! Processes of the broker on one store, and the connections to them.

use super::faulty_store::FaultyStore;
use crate::broker::{Broker, Config};
use crate::connection::serve;
use crate::store::{Error, Store};
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_coordination::{Clock, Monotonic, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::task::Poll;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};

pub(super) const START: Timestamp = Timestamp::from_millis(1_800_000_000_000);

struct VirtualClock(Instant);

impl Clock for VirtualClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic::from_millis(self.0.elapsed().as_millis().try_into().unwrap())
    }

    fn timestamp(&self) -> Timestamp {
        START.saturating_add(self.monotonic().as_millis())
    }
}

thread_local! {
    static ERROR_EVENTS: RefCell<Vec<u8>> = RefCell::default();
}

struct ErrorEvents;

impl io::Write for ErrorEvents {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        ERROR_EVENTS.with_borrow_mut(|events| events.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a test on a virtual clock. It fails if the crate logs a mistake of its host, or a task panics.
pub(super) fn run<T>(seed: u64, test: impl AsyncFnOnce(Rc<World>) -> T) -> T {
    static SUBSCRIBER: Once = Once::new();
    SUBSCRIBER.call_once(|| {
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::ERROR)
            .with_writer(|| ErrorEvents)
            .init();
    });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let world = Rc::new(World {
            store: FaultyStore::new(seed),
            random: RefCell::new(StdRng::seed_from_u64(!seed)),
            clock: Arc::new(VirtualClock(Instant::now())),
            listener: RefCell::default(),
            processes: RefCell::default(),
            limits: Cell::new(Limits {
                queue_bytes: 64 << 20,
                cache_bytes: 0,
                checkpoint_entries: 10,
            }),
            cancel_rate: Cell::new(0.0),
        });
        let error_event = async {
            while ERROR_EVENTS.with_borrow(Vec::is_empty) {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = timeout(Duration::from_secs(3600), test(Rc::clone(&world))) => result.ok(),
            () = error_event => None,
        };
        for process in world.processes.take() {
            process.abort();
            assert!(
                process.await.err().is_none_or(|it| it.is_cancelled()),
                "a broker has panicked"
            );
        }
        assert_eq!(String::from_utf8(ERROR_EVENTS.take()).unwrap(), "");
        result.unwrap_or_else(|| panic!("the test makes no progress"))
    })
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) queue_bytes: usize,
    pub(super) cache_bytes: usize,
    pub(super) checkpoint_entries: u64,
}

pub(super) struct World {
    pub(super) store: FaultyStore,
    pub(super) random: RefCell<StdRng>,
    clock: Arc<VirtualClock>,
    /// Of the broker that has last completed its takeover.
    listener: RefCell<Option<mpsc::UnboundedSender<DuplexStream>>>,
    processes: RefCell<Vec<JoinHandle<()>>>,
    pub(super) limits: Cell<Limits>,
    /// The share of the connections whose handlers are cancelled at a random `await`.
    pub(super) cancel_rate: Cell<f64>,
}

/// How a process has ended. `None` if it was killed.
pub(super) type Exit = tokio::sync::oneshot::Receiver<Option<Error>>;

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

impl World {
    pub(super) fn chance(&self, probability: f64) -> bool {
        self.random.borrow_mut().random_bool(probability)
    }

    pub(super) fn below(&self, limit: usize) -> usize {
        self.random.borrow_mut().random_range(0..limit)
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.clock.monotonic().as_millis()
    }

    pub(super) async fn pause(&self, longest_ms: usize) {
        sleep(Duration::from_millis(1 + self.below(longest_ms) as u64)).await;
    }

    /// Starts a process, which is killed when it waits for the `lifetime`th time.
    pub(super) fn spawn(self: &Rc<Self>, lifetime: usize) -> Exit {
        let (world, (sender, exit)) = (Rc::clone(self), tokio::sync::oneshot::channel());
        let process = async move {
            drop(sender.send(cancel_after(lifetime, Box::pin(world.process())).await));
        };
        self.processes.borrow_mut().push(spawn_local(process));
        exit
    }

    /// Starts a process, and waits until it gets the new connections.
    pub(super) async fn start(self: &Rc<Self>) -> Exit {
        self.listener.take();
        let exit = self.spawn(usize::MAX);
        self.connect().await;
        exit
    }

    async fn process(&self) -> Error {
        let Limits { queue_bytes, cache_bytes, checkpoint_entries } = self.limits.get();
        let (advertised, seed) =
            (("localhost".to_owned(), 9092), self.random.borrow_mut().random());
        let clock = self.clock.clone();
        let config =
            Config { advertised, clock, seed, queue_bytes, cache_bytes, checkpoint_entries };
        let broker =
            &match Broker::take_over(Store::new(Arc::new(self.store.clone())), config).await {
                Ok(broker) => broker,
                Err(error) => return error,
            };
        let (listener, mut accepted) = mpsc::unbounded_channel();
        self.listener.replace(Some(listener.clone()));
        let (mut running, mut connections) = (pin!(broker.run()), FuturesUnordered::new());
        loop {
            tokio::select! {
                biased;
                // A real process takes a moment to exit, in which its handlers can still respond.
                Some(result) = connections.next() => check_closed(result),
                error = &mut running => {
                    let _ = timeout(Duration::from_millis(50), connections.map(check_closed).count()).await;
                    return error;
                }
                Some(stream) = accepted.recv() => {
                    let is_cancelled = self.chance(self.cancel_rate.get());
                    let lifetime = if is_cancelled { self.below(30) } else { usize::MAX };
                    connections.push(cancel_after(lifetime, serve(broker, stream, [127, 0, 0, 1].into())));
                }
            }
        }
    }

    /// Waits until a broker accepts a connection.
    pub(super) async fn connect(&self) -> DuplexStream {
        loop {
            let (client, server) = tokio::io::duplex(1 << 20);
            if self.listener.borrow().as_ref().is_some_and(|it| it.send(server).is_ok()) {
                return client;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The clients send only valid requests, but may disconnect before a response. The broker closes
/// a connection after a write whose outcome is unknown.
fn check_closed(result: Option<Result<(), Box<dyn std::error::Error + Send + Sync>>>) {
    if let Some(Err(error)) = result {
        assert!(error.is::<io::Error>() || error.to_string() == "a write has failed", "{error}");
    }
}

//! Processes of the broker on one store, and the connections to them.

use super::faulty_store::FaultyStore;
use super::process::{Exit, Process};
use crate::memory::RequestBytes;
use kafka_coordination::wire::standalone::BrokerConfig;
use kafka_coordination::{Clock, Monotonic, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Once;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

pub(super) const START: Timestamp = Timestamp::from_millis(1_800_000_000_000);

pub(super) struct VirtualClock {
    start: Instant,
    /// For how long the machine was suspended, which only the wall clock counts.
    suspended_ms: AtomicI64,
}

impl VirtualClock {
    /// The clock of another machine.
    pub(super) fn fork(&self) -> Self {
        Self { start: self.start, suspended_ms: 0.into() }
    }

    pub(super) fn set_suspended_ms(&self, suspended_ms: i64) {
        self.suspended_ms.store(suspended_ms, Ordering::Relaxed);
    }

    fn elapsed_ms(&self) -> i64 {
        self.start.elapsed().as_millis().try_into().unwrap()
    }
}

impl Clock for VirtualClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic::from_millis(self.elapsed_ms() - self.suspended_ms.load(Ordering::Relaxed))
    }

    fn timestamp(&self) -> Timestamp {
        START.saturating_add(self.elapsed_ms())
    }
}

thread_local! {
    static FAILURES: RefCell<String> = RefCell::default();
    static FAILED: Rc<Notify> = Rc::default();
}

/// Ends the test from any of its tasks.
pub(super) fn fail(message: &str) {
    FAILURES.with_borrow_mut(|failures| failures.extend([message, "\n"]));
    FAILED.with(|failed| failed.notify_one());
}

struct ErrorEvents;

impl io::Write for ErrorEvents {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        fail(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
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
        let world = Rc::new(World::new(seed));
        let failed = FAILED.with(Rc::clone);
        let result = tokio::select! {
            biased;
            () = failed.notified() => None,
            result = timeout(Duration::from_secs(3600), test(Rc::clone(&world))) => result.ok(),
        };
        world.kill_all().await;
        let failures = FAILURES.take();
        assert!(failures.is_empty(), "{failures}");
        result.unwrap_or_else(|| panic!("the test makes no progress"))
    })
}

pub(super) struct World {
    pub(super) store: FaultyStore,
    pub(super) random: RefCell<StdRng>,
    pub(super) clock: VirtualClock,
    /// The processes that have not ended. One moves to the end when it completes its takeover.
    pub(super) processes: RefCell<Vec<Rc<Process>>>,
    /// Notified when a process completes its takeover, is paused or resumed, or ends.
    pub(super) changed: Notify,
    /// The config of the next processes, with the next two fields.
    pub(super) config: RefCell<BrokerConfig>,
    pub(super) cache_bytes: Cell<usize>,
    pub(super) request_bytes: Cell<RequestBytes>,
    /// The share of the connections whose handlers are cancelled at a random `await`.
    pub(super) cancel_rate: Cell<f64>,
    /// Whether a start may be refused. Otherwise a process ends only for a successor, or for a store
    /// that keeps failing.
    pub(super) expects_refusals: Cell<bool>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut config = BrokerConfig::new("localhost", 9092);
        config.checkpoint_writes = 10;
        Self {
            store: FaultyStore::new(seed),
            random: RefCell::new(StdRng::seed_from_u64(!seed)),
            clock: VirtualClock { start: Instant::now(), suspended_ms: 0.into() },
            processes: RefCell::default(),
            changed: Notify::new(),
            config: RefCell::new(config),
            cache_bytes: Cell::new(0),
            request_bytes: Cell::new(RequestBytes::of(1 << 30)),
            cancel_rate: Cell::new(0.0),
            expects_refusals: Cell::new(false),
        }
    }

    pub(super) fn chance(&self, probability: f64) -> bool {
        self.random.borrow_mut().random_bool(probability)
    }

    pub(super) fn below(&self, limit: usize) -> usize {
        self.random.borrow_mut().random_range(0..limit)
    }

    pub(super) fn choose<T: Copy>(&self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.clock.elapsed_ms()
    }

    pub(super) async fn pause(&self, longest_ms: usize) {
        sleep(Duration::from_millis(1 + self.below(longest_ms) as u64)).await;
    }

    /// Polls now and after each change of a process, until there is a result.
    pub(super) async fn until<T>(&self, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(result) = poll() {
                return result;
            }
            self.changed.notified().await;
        }
    }

    /// Starts a process, which is killed when it waits for the `lifetime`th time.
    pub(super) fn spawn(self: &Rc<Self>, lifetime: usize) -> Exit {
        Process::spawn(self, lifetime).1
    }

    /// Starts a process, and waits until it gets the new connections.
    pub(super) async fn start(self: &Rc<Self>) -> Exit {
        let (process, mut exit) = Process::spawn(self, usize::MAX);
        self.until(|| (process.is_serving() || process.has_ended()).then_some(())).await;
        assert!(process.is_serving(), "the start has failed: {:?}", exit.try_recv());
        exit
    }

    pub(super) async fn kill_all(&self) {
        for process in self.processes.borrow().iter() {
            process.kill();
        }
        self.until(|| self.processes.borrow().is_empty().then_some(())).await;
    }

    /// Waits for a process that serves. Of several, it is the last to have completed its takeover.
    pub(super) async fn owner(&self) -> Rc<Process> {
        self.until(|| self.processes.borrow().iter().rfind(|it| it.is_serving()).cloned()).await
    }

    /// Waits until a broker accepts a connection.
    pub(super) async fn connect(&self) -> DuplexStream {
        self.owner().await.connect()
    }
}

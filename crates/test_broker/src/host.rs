//! The broker behind its lock, with its storage and its clock.

use crate::connection::Socket;
use crate::fault::{Action, Fault};
use crate::login::Users;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, CallError, ConnectionId, Output, StorageRequest, StorageResponse,
};
use kafka_coordination::{Clock, Monotonic, SeededRandom, SystemClock, Timestamp};
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

/// What a request has found when it arrived.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    /// That of its fault.
    pub(crate) action: Option<Action>,
    /// How many faults had been injected, with those that were cleared.
    injected_faults: usize,
}

/// What the threads share.
pub(crate) struct Server {
    host: Mutex<Host>,
    /// Signals that a deadline, the clock, the faults or the connections may have changed.
    changed: Condvar,
    pub(crate) users: Users,
}

impl Server {
    #[track_caller]
    pub(crate) fn start(config: BrokerConfig, users: Users) -> Self {
        let mut host = Host {
            config,
            broker: None,
            objects: BTreeMap::new(),
            clock: MovedClock::default(),
            clients: HashMap::new(),
            faults: Vec::new(),
            cleared_faults: 0,
            request_counts: HashMap::new(),
            storage_failures: None,
            is_shut_down: false,
        };
        host.restart();
        Self { host: Mutex::new(host), changed: Condvar::new(), users }
    }

    /// Also works after a panic, which the drop of the test broker reports.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Host> {
        self.host.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a call, and polls the broker.
    pub(crate) fn call<T>(&self, call: impl FnOnce(&mut Host) -> T) -> T {
        let mut host = self.lock();
        let result = call(&mut host);
        host.poll();
        self.changed.notify_all();
        result
    }

    /// This is no [`call`](Self::call), through which a panic would lose the line of the test.
    #[track_caller]
    pub(crate) fn restart(&self) {
        self.lock().restart();
        self.changed.notify_all();
    }

    /// Returns the response to a request of the test's own, which needs no login and gets no fault.
    #[track_caller]
    pub(crate) fn request(&self, frame: Bytes) -> Vec<u8> {
        let mut host = self.lock();
        assert!(host.storage_failures.is_none(), "the test broker's storage is failing");
        let broker = host.broker.as_mut().expect("the test broker is stopped");
        let id = broker.connect_with_authorizer(Ipv4Addr::LOCALHOST.into(), |_, _| true);
        let id = id.expect("the test broker takes no connection");
        let outputs = host.add_client(id, None);
        drop(host);
        self.call(|host| host.with_broker(|broker| broker.receive(id, frame)));
        let output = outputs.recv();
        self.call(|host| host.disconnect(id));
        let Ok(Output::Send { response, .. }) = output else {
            panic!("the test broker has closed the connection");
        };
        response.concat()
    }

    /// Finds the fault of a request. A delay waits on the broker's clock, unless the connection ends or the
    /// fault is cleared first.
    pub(crate) fn begin_request(&self, connection: ConnectionId, frame: &Bytes) -> Arrival {
        let mut host = self.lock();
        let action = host.fault_for(connection, frame);
        let cleared_faults = host.cleared_faults;
        let injected_faults = cleared_faults + host.faults.len();
        // The delay starts under the same lock, or a test that has seen the request could move the clock first.
        if let Some(Action::Delay(duration)) = action {
            let deadline = host.clock.monotonic().saturating_add(millis(duration));
            while host.clock.monotonic() <= deadline
                && host.clients.contains_key(&connection)
                && host.cleared_faults == cleared_faults
            {
                host = self.wait(host, deadline);
            }
        }
        Arrival { action, injected_faults }
    }

    pub(crate) fn run_timer(&self) {
        let mut host = self.lock();
        while !host.is_shut_down {
            host.poll();
            let deadline = host.next_deadline();
            host = self.wait(host, deadline.unwrap_or(Monotonic::from_millis(i64::MAX)));
        }
    }

    /// Ends the timer and the connections.
    pub(crate) fn shut_down(&self) {
        self.call(|host| {
            host.stop();
            host.is_shut_down = true;
        });
    }

    fn wait<'a>(&self, host: MutexGuard<'a, Host>, deadline: Monotonic) -> MutexGuard<'a, Host> {
        let wait_ms = deadline.millis_since(host.clock.monotonic()).max(1);
        let woken = self.changed.wait_timeout(host, Duration::from_millis(wait_ms.unsigned_abs()));
        woken.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// What the lock protects.
pub(crate) struct Host {
    config: BrokerConfig,
    /// `None` while it is stopped.
    broker: Option<Broker>,
    objects: BTreeMap<String, Bytes>,
    clock: MovedClock,
    /// Removing an entry ends the connection's thread, whether it waits for an output or for its socket.
    clients: HashMap<ConnectionId, (mpsc::Sender<Output>, Option<Socket>)>,
    pub(crate) faults: Vec<Fault>,
    /// How many faults were injected before these.
    cleared_faults: usize,
    pub(crate) request_counts: HashMap<i16, usize>,
    /// While the storage fails: how many requests it has failed.
    pub(crate) storage_failures: Option<usize>,
    pub(crate) is_shut_down: bool,
}

impl Host {
    pub(crate) fn stop(&mut self) {
        self.broker = None;
        self.clients.clear();
    }

    #[track_caller]
    fn restart(&mut self) {
        assert!(self.storage_failures.is_none(), "a broker cannot start while its storage fails");
        self.stop();
        // A test's clients are trusted, but each broker on one store needs other numbers.
        let random = SeededRandom::new(RandomState::new().hash_one(0));
        match Broker::new(self.config.clone(), random) {
            Ok(broker) => self.broker = Some(broker),
            Err(error) => panic!("the test broker cannot start: {error}"),
        }
        self.poll();
    }

    pub(crate) fn take_faults(&mut self) -> Vec<Fault> {
        self.cleared_faults += self.faults.len();
        mem::take(&mut self.faults)
    }

    /// Whether a fault that this request has not met would fire, if the request arrived now.
    pub(crate) fn has_new_fault_for(&self, arrival: Arrival, api_key: i16, frame: &Bytes) -> bool {
        let met = arrival.injected_faults.saturating_sub(self.cleared_faults);
        self.faults.iter().skip(met).any(|fault| fault.would_fire(api_key, frame))
    }

    pub(crate) fn advance_clock(&mut self, duration: Duration) {
        self.clock.offset_ms = self.clock.offset_ms.saturating_add(millis(duration));
        let now = self.clock.monotonic();
        // A poll takes only one step of the work that is due.
        while self.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.poll();
        }
    }

    /// Returns `None` if the broker is stopped, or the call's connection is closed or refused.
    pub(crate) fn with_broker<T>(
        &mut self,
        call: impl FnOnce(&mut Broker) -> Result<T, CallError>,
    ) -> Option<T> {
        match call(self.broker.as_mut()?) {
            Ok(result) => Some(result),
            Err(CallError::ConnectionClosed | CallError::TooManyConnections) => None,
            Err(error) => panic!("the broker has refused a call: {error}"),
        }
    }

    /// Returns the broker's outputs for this connection.
    pub(crate) fn add_client(
        &mut self,
        connection: ConnectionId,
        socket: Option<Socket>,
    ) -> mpsc::Receiver<Output> {
        let (sender, outputs) = mpsc::channel();
        self.clients.insert(connection, (sender, socket));
        outputs
    }

    pub(crate) fn disconnect(&mut self, connection: ConnectionId) {
        self.clients.remove(&connection);
        if let Some(broker) = &mut self.broker {
            broker.disconnect(connection);
        }
    }

    /// Counts a request that has arrived, and returns its fault.
    fn fault_for(&mut self, connection: ConnectionId, frame: &Bytes) -> Option<Action> {
        // A request that was on its way during a restart must not use up a fault.
        self.clients.get(&connection)?;
        let api_key = i16::from_be_bytes(*frame.first_chunk()?);
        *self.request_counts.entry(api_key).or_default() += 1;
        self.faults.iter_mut().find_map(|fault| fault.fire(api_key, frame))
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.broker.as_ref()?.next_deadline()
    }

    /// Executes the broker's outputs until it has none.
    fn poll(&mut self) {
        let Some(broker) = &mut self.broker else { return };
        while let Some(output) = broker.poll(&self.clock).expect("the test broker has failed") {
            match output {
                Output::Storage { id, request, .. } => {
                    let response = if let Some(failures) = &mut self.storage_failures {
                        *failures += 1;
                        StorageResponse::Failed
                    } else {
                        execute(request, &mut self.objects)
                    };
                    broker.complete(id, response).expect("the storage's response does not fit");
                }
                Output::Send { connection, .. } | Output::Request { connection, .. } => {
                    self.clients.get(&connection).map(|(thread, _)| thread.send(output));
                }
                Output::Close { connection, .. } => drop(self.clients.remove(&connection)),
                Output::Ready => {}
            }
        }
    }
}

fn execute(request: StorageRequest, objects: &mut BTreeMap<String, Bytes>) -> StorageResponse {
    let found = |it: Option<Bytes>| it.map_or(StorageResponse::NotFound, StorageResponse::Bytes);
    match request {
        StorageRequest::Create { name, .. } if objects.contains_key(&name) => {
            StorageResponse::AlreadyExists
        }
        StorageRequest::Create { name, buffers, .. } => {
            objects.insert(name, buffers.concat().into());
            StorageResponse::Done
        }
        StorageRequest::Read { name, .. } => found(objects.get(&name).cloned()),
        StorageRequest::ReadRange { name, range, .. } => {
            found(objects.get(&name).and_then(|it| Some(it.slice_ref(it.get(range)?))))
        }
        StorageRequest::List { prefix, .. } => {
            let names = objects.keys().filter(|name| name.starts_with(&prefix));
            StorageResponse::Names(names.cloned().collect())
        }
        StorageRequest::Delete { name, .. } => {
            objects.remove(&name);
            StorageResponse::Done
        }
    }
}

#[derive(Default)]
struct MovedClock {
    system: SystemClock,
    offset_ms: i64,
}

impl Clock for MovedClock {
    fn monotonic(&self) -> Monotonic {
        self.system.monotonic().saturating_add(self.offset_ms)
    }

    fn timestamp(&self) -> Timestamp {
        self.system.timestamp().saturating_add(self.offset_ms)
    }
}

/// At most a thousand years. At the end of the clock's range, each deadline would be due at once.
fn millis(duration: Duration) -> i64 {
    const MAX_MS: i64 = 1_000 * 365 * 86_400_000;
    i64::try_from(duration.as_millis()).map_or(MAX_MS, |ms| ms.min(MAX_MS))
}

//! The outbound requests of a node. Each open one has a thread, so a slow peer delays no other.

use super::super::host::Result;
use super::super::server::Event;
use super::super::server::pending::lock;
use super::connection::Connection;
use super::guard::Gate;
use super::lookup::Resolver;
use super::route::{is_rejection, routes};
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::message::{Request, Response};
use std::sync::mpsc::{self, Sender, SyncSender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

/// What a thread is to do, and where that thread gets its next job.
struct Job(Box<dyn FnOnce() -> Event + Send>, Sender<Self>);

/// As many threads as have ever had a job at once. Each ends once this is dropped and it is idle.
pub(crate) struct Workers {
    idle: Arc<Mutex<Vec<Sender<Job>>>>,
    events: SyncSender<Event>,
}

impl Workers {
    pub(crate) fn new(events: SyncSender<Event>) -> Self {
        Self { idle: Arc::default(), events }
    }

    /// Has a thread run `job`, and send its event. Fails if none is idle, and none can be started.
    pub(crate) fn run(&self, job: impl FnOnce() -> Event + Send + 'static) -> io::Result<()> {
        let idle = lock(&self.idle).pop();
        let worker = idle.map_or_else(|| self.start(), Ok)?;
        let job = Job(Box::new(job), worker.clone());
        worker.send(job).map_err(|_| io::Error::other("a thread has ended"))
    }

    fn start(&self) -> io::Result<Sender<Job>> {
        let (worker, jobs) = mpsc::channel();
        let idle = Arc::downgrade(&self.idle);
        let events = self.events.clone();
        thread::Builder::new().name("quorum-request".into()).spawn(move || {
            for Job(job, worker) in jobs {
                let event = job();
                // This comes first, since the event can lead to the next job.
                if let Some(idle) = idle.upgrade() {
                    lock(&idle).push(worker);
                }
                let _has_stopped = events.send(event);
            }
        })?;
        Ok(worker)
    }
}

/// How a node reaches its peers.
pub(crate) struct Peers {
    pub(crate) cluster_id: Box<str>,
    pub(crate) gate: Gate,
    pub(crate) resolver: Resolver,
    /// The replica gives a request up after this time, and no effect says so.
    pub(crate) timeout: Duration,
}

/// A response, and its connection unless that is closed.
pub(crate) type Called = (Response, Option<Box<Connection>>);

impl Peers {
    /// Sends a request of the replica, on an `idle` connection or on a new one.
    pub(crate) fn call(
        &self,
        to: &Address,
        request: &Request,
        idle: Option<Box<Connection>>,
    ) -> Result<Called> {
        let (mut connection, deadline) = if let Some(connection) = idle {
            (connection, Instant::now() + self.timeout)
        } else {
            // After a slow lookup the response comes too late, but the retry has a connection.
            let addresses = self.resolver.resolve(to, self.timeout)?;
            let deadline = Instant::now() + self.timeout;
            let routes = routes(&to.host, to.port, &addresses);
            (Box::new(Connection::open(routes, &to.host, &self.gate, deadline)?), deadline)
        };
        let response = connection.call(&self.cluster_id, request, deadline)?;
        let is_kept = connection.route.keep_after(is_rejection(&response), Instant::now());
        Ok((response, is_kept.then_some(connection)))
    }
}

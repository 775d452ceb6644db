//! A running node. One thread owns the [`Host`]. Each inbound connection and each outbound request
//! has a thread of its own, so a slow peer delays no other.

use super::bind::bind_each;
use super::client::{COMMAND_PREFIX, encode_outcome};
use super::connection::{Connection, MAX_REQUEST_BYTES, Until};
use super::describe;
use super::host::{Disk, Host, LISTENER, Outcome, Output, Result};
use super::lookup::{Resolver, look_up};
use super::route::{is_rejection, routes};
use bytes::Bytes;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::message::{Node, Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::kraft::{Correlation, ReplicaRole};
use kafka_coordination::wire::kraft::{Received, ReplyTo};
use kafka_coordination::{Clock, ErrorCode, RequestId, SeededRandom, SystemClock};
use std::collections::HashMap;
use std::error::Error;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::time::{Duration, Instant};
use std::{io, thread};

/// A later connection is a spare one: its first command is rejected, and closes it.
const MAX_CONNECTIONS: usize = 500;
/// Without these, clients could take the connections that an election needs.
const MAX_SPARE_CONNECTIONS: usize = 100;
/// Inbound connections leave this many descriptors to new files and to outbound requests.
const RESERVED_DESCRIPTORS: usize = 64;
/// An inbound connection is closed if a request, or the response to it, takes longer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A spare connection is closed after this time without a request.
const SPARE_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// A warning is repeated at this interval while its cause lasts.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) enum Event {
    /// The frame of a request, and where to send that of its response.
    Request(Bytes, Sender<Bytes>),
    /// The response to an outbound request, and its connection unless that is closed.
    Response(Correlation, Response, Option<(Address, Box<Connection>)>),
}

pub(crate) struct Server<D> {
    host: Host<D, SeededRandom>,
    clock: SystemClock,
    events: SyncSender<Event>,
    next_id: u64,
    /// The inbound requests that await an [`Output::Reply`].
    requests: HashMap<RequestId, (ReplyTo, Sender<Bytes>)>,
    /// Those that await an [`Output::Outcome`].
    commands: HashMap<RequestId, Sender<Bytes>>,
    idle_connections: HashMap<Address, Box<Connection>>,
    resolver: Arc<Resolver>,
    /// When to warn, unless this node leads or fetches from a leader by then.
    leader_deadline: Instant,
}

/// Returns only if the disk or the replica fails. `start` must start the host with this `clock`.
pub(crate) fn run<D: Disk>(
    start: impl FnOnce() -> Result<Host<D, SeededRandom>>,
    clock: SystemClock,
) -> Result<()> {
    let (turn, turns) = mpsc::sync_channel(1);
    thread::spawn(move || warn_without_turns(&turns));
    let host = start()?;
    let node = host.disk.identity()?.ok_or("the disk is not formatted")?.node;
    let bound = bind_each((node.host(), node.port()), TcpListener::bind, TcpListener::local_addr);
    let bound = bound.map_err(|error| format!("{node} cannot listen: {error}"))?;
    let listeners: Vec<_> = bound.into_iter().map(|(_, listener)| listener).collect();
    let (events, inbox) = mpsc::sync_channel(MAX_CONNECTIONS);
    let mut server = Server::new(host, clock, events.clone(), Resolver::new(Box::new(look_up)));
    // This can take all descriptors for a moment, so it must not run beside the host.
    let limits = fit_connections(listeners.first().ok_or("no address")?);
    thread::spawn(move || accept(&listeners, limits, events));
    loop {
        server.turn(&inbox)?;
        let _is_full = turn.try_send(());
    }
}

/// A disk that hangs stops the thread of the host, so another thread has to report it.
fn warn_without_turns(turns: &Receiver<()>) {
    loop {
        thread::sleep(WARNING_INTERVAL);
        if turns.try_recv().is_err() {
            tracing::warn!("this node is stuck: its disk or its state machine does not return");
        }
    }
}

impl<D: Disk> Server<D> {
    pub(crate) fn new(
        host: Host<D, SeededRandom>,
        clock: SystemClock,
        events: SyncSender<Event>,
        resolver: Resolver,
    ) -> Self {
        Self {
            host,
            clock,
            events,
            next_id: 0,
            requests: HashMap::new(),
            commands: HashMap::new(),
            idle_connections: HashMap::new(),
            resolver: Arc::new(resolver),
            leader_deadline: Instant::now() + WARNING_INTERVAL,
        }
    }

    /// Sends the outputs of the last turn, and then handles the events that wait, and the timer.
    pub(crate) fn turn(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        self.send_outputs()?;
        self.warn_without_leader();
        let first = inbox.recv_timeout(self.time_to_deadline().min(WARNING_INTERVAL / 2));
        // The limit gives the timer its turn while events never cease.
        for event in first.into_iter().chain(inbox.try_iter()).take(MAX_CONNECTIONS) {
            self.handle(event);
            self.host.execute_effects(&self.clock)?;
        }
        // Only this call writes commands, so those above share a batch and a flush.
        if self.time_to_deadline().is_zero() {
            self.host.replica.handle_timeout(&mut self.host.random, self.clock.monotonic());
            self.host.execute_effects(&self.clock)?;
        }
        Ok(())
    }

    fn time_to_deadline(&self) -> Duration {
        let Some(deadline) = self.host.replica.next_deadline() else { return Duration::MAX };
        Duration::from_millis(deadline.millis_since(self.clock.monotonic()).max(0).unsigned_abs())
    }

    /// A node that was set up wrongly waits like any other, so only the time shows the mistake.
    fn warn_without_leader(&mut self) {
        let replica = &self.host.replica;
        // `leader_id` would not do: a follower keeps the id of a leader that is long gone.
        if replica.role() != ReplicaRole::Leader {
            if Instant::now() < self.leader_deadline {
                return;
            }
            tracing::warn!(
                voters = replica.control_log().voters().len(),
                is_voter = !replica.is_observer(),
                "this node knows no leader: check that a majority of the voters runs, that the first \
                 voters had `bootstrap` with what `format` printed, that all have one cluster id, and \
                 that no link is too slow to carry a batch in two seconds"
            );
        }
        self.leader_deadline = Instant::now() + WARNING_INTERVAL;
    }

    fn handle(&mut self, event: Event) {
        match event {
            // After an error, `respond` is dropped, and that closes the connection.
            Event::Request(frame, respond) => {
                if let Err(error) = self.handle_request(frame, respond) {
                    tracing::warn!(%error, "invalid request");
                }
            }
            Event::Response(correlation, response, connection) => {
                self.idle_connections.extend(connection);
                if is_successful_fetch(&response) {
                    self.leader_deadline = Instant::now() + WARNING_INTERVAL;
                }
                let Host { replica, random, .. } = &mut self.host;
                replica.handle_response(correlation, response, random, self.clock.monotonic());
            }
        }
    }

    fn handle_request(&mut self, frame: Bytes, respond: Sender<Bytes>) -> Result<()> {
        let (host, id, now) = (&mut self.host, RequestId(self.next_id), self.clock.monotonic());
        self.next_id += 1;
        if frame.starts_with(COMMAND_PREFIX) {
            host.submit(id, frame.slice(COMMAND_PREFIX.len()..), now);
            self.commands.insert(id, respond);
            return Ok(());
        }
        if let Some(response) = describe::respond(&host.replica, &frame, &self.clock)? {
            let _is_closed = respond.send(response);
            return Ok(());
        }
        let received = Received::decode(frame)?;
        let asked = received.asked(&ListenerName::new(LISTENER))?;
        let size = |snapshot| host.disk.snapshots().get(&snapshot).copied();
        if !asked.pass_to(&mut host.replica, id, size, &mut host.random, now) {
            return Err("this server does not handle the request".into());
        }
        self.requests.insert(id, (received.reply_to().clone(), respond));
        Ok(())
    }

    fn send_outputs(&mut self) -> Result<()> {
        for output in std::mem::take(&mut self.host.outputs) {
            match output {
                Output::Send(correlation, to, request) => self.send(correlation, to, request)?,
                Output::Reply(id, reply, bytes) => {
                    let (reply_to, respond) = self.requests.remove(&id).ok_or("a second reply")?;
                    match reply_to.encode_reply(&reply, bytes) {
                        Ok(response) => drop(respond.send(response)),
                        Err(error) => tracing::warn!(%error, "a response cannot be encoded"),
                    }
                }
                Output::Outcome(id, outcome) => {
                    let respond = self.commands.remove(&id).ok_or("a second outcome")?;
                    let _is_closed = respond.send(encode_outcome(&outcome));
                }
            }
        }
        Ok(())
    }

    fn send(&mut self, correlation: Correlation, to: Node, request: Request) -> io::Result<()> {
        let config = self.host.replica.config();
        // The replica gives the request up after this time, and no effect says so.
        let timeout = Duration::from_millis(config.request_timeout_ms.into());
        let (cluster_id, events) = (config.cluster_id.clone(), self.events.clone());
        // Connect by the address: the node id of a bootstrap server is not known.
        let to = Address { host: to.host, port: to.port };
        let idle = self.idle_connections.remove(&to);
        let resolver = Arc::clone(&self.resolver);
        let call = move || -> Result<Event> {
            let (mut connection, deadline) = if let Some(connection) = idle {
                (connection, Instant::now() + timeout)
            } else {
                // After a slow lookup the response comes too late, but the retry has a connection.
                let addresses = resolver.resolve(&to, timeout)?;
                let deadline = Instant::now() + timeout;
                let routes = routes(&to.host, to.port, &addresses);
                (Box::new(Connection::open(routes, deadline)?), deadline)
            };
            let response = connection.call(&cluster_id, &request, deadline)?;
            let is_kept = connection.route.keep_after(is_rejection(&response), Instant::now());
            Ok(Event::Response(correlation, response, is_kept.then_some((to, connection))))
        };
        thread::Builder::new().spawn(move || {
            let event = call().unwrap_or_else(|error| {
                log_closed_connection(&*error);
                Event::Response(correlation, Response::Failed(ErrorCode::BrokerNotAvailable), None)
            });
            let _has_stopped = events.send(event);
        })?;
        Ok(())
    }
}

fn is_successful_fetch(response: &Response) -> bool {
    matches!(response, Response::Fetch(_) | Response::FetchSnapshot(_)) && !is_rejection(response)
}

/// How many connections, and how many spare ones, the limit on open files allows. A node exits if it
/// cannot open a file. The standard library cannot read that limit, so this opens as many descriptors
/// and closes them again.
fn fit_connections(listener: &TcpListener) -> (usize, usize) {
    let wanted = MAX_CONNECTIONS + MAX_SPARE_CONNECTIONS;
    let copies = (0..wanted + RESERVED_DESCRIPTORS).map_while(|_| listener.try_clone().ok());
    let free = copies.collect::<Vec<_>>().len();
    // Even a very low limit has to leave connections for the other nodes.
    let total = wanted.min(free - RESERVED_DESCRIPTORS.min(free / 2));
    let spare = total * MAX_SPARE_CONNECTIONS / wanted;
    (total - spare, spare)
}

pub(crate) fn accept(listeners: &[TcpListener], limits: (usize, usize), events: SyncSender<Event>) {
    // Each connection holds one reference, so the limits count those of all listeners.
    let events = Arc::new(events);
    thread::scope(|scope| {
        for listener in listeners {
            scope.spawn(|| accept_on(listener, limits, &events));
        }
    });
}

fn accept_on(
    listener: &TcpListener,
    (limit, spare_limit): (usize, usize),
    events: &Arc<SyncSender<Event>>,
) {
    let mut next_warning = Instant::now();
    loop {
        let accepted = listener.accept().and_then(|(socket, _)| {
            let count = Arc::strong_count(events);
            let is_spare = count > limit;
            if is_spare && next_warning <= Instant::now() {
                tracing::warn!(
                    limit,
                    "there are `MAX_CONNECTIONS` already, or as many as `ulimit -n` allows, so new \
                     clients are refused"
                );
                next_warning = Instant::now() + WARNING_INTERVAL;
            }
            // No pause follows this refusal, since a peer may be waiting behind many clients.
            if count > limit + spare_limit {
                return Ok(());
            }
            let events = Arc::clone(events);
            thread::Builder::new().spawn(move || {
                if let Err(error) = serve(&socket, is_spare, &events) {
                    log_closed_connection(&*error);
                }
            })?;
            Ok(())
        });
        if let Err(error) = accepted {
            tracing::warn!(%error, "a connection is refused");
            thread::sleep(Duration::from_millis(100));
        }
    }
}

fn serve(socket: &TcpStream, is_spare: bool, events: &SyncSender<Event>) -> Result<()> {
    socket.set_nodelay(true)?;
    let idle_timeout = if is_spare { SPARE_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
    loop {
        let request = Until(Instant::now() + idle_timeout, socket).read_frame(MAX_REQUEST_BYTES)?;
        if is_spare && request.starts_with(COMMAND_PREFIX) {
            let rejected = encode_outcome(&Outcome::Rejected);
            return Until(Instant::now() + idle_timeout, socket).write_frame(&rejected);
        }
        let (respond, response) = mpsc::channel();
        events.send(Event::Request(request, respond)).map_err(|_| "the node has stopped")?;
        let response = response.recv_timeout(IDLE_TIMEOUT).map_err(io::Error::other)?;
        Until(Instant::now() + IDLE_TIMEOUT, socket).write_frame(&response)?;
    }
}

/// Peers come and go, and the replica logs what follows from that. Invalid bytes get a warning.
fn log_closed_connection(error: &(dyn Error + 'static)) {
    if error.is::<io::Error>() {
        tracing::debug!(%error, "connection closed");
    } else {
        tracing::warn!(%error, "connection closed");
    }
}

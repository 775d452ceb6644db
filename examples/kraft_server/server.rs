//! A running node. One thread owns the [`Host`]. Each inbound connection and each outbound request
//! has a thread of its own, so a slow peer delays no other.

use super::client::{COMMAND_PREFIX, encode_outcome};
use super::connection::{Connection, MAX_REQUEST_BYTES, Until};
use super::describe;
use super::files::FileDisk;
use super::host::{Disk, Host, LISTENER, Output, Result};
use bytes::Bytes;
use kafka_coordination::kraft::Correlation;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::message::{Node, Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::wire::kraft::{Received, ReplyTo};
use kafka_coordination::{Clock, ErrorCode, RequestId, SeededRandom, SystemClock};
use std::collections::HashMap;
use std::error::Error;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender, SyncSender};
use std::time::{Duration, Instant};
use std::{io, thread};

const MAX_CONNECTIONS: usize = 500;
/// An inbound connection is closed if a request, or the response to it, takes longer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time without a leader, a node logs a warning.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

enum Event {
    /// The frame of a request, and where to send that of its response.
    Request(Bytes, Sender<Bytes>),
    /// The response to an outbound request, and its connection unless that has failed.
    Response(Correlation, Response, Option<(Address, Connection)>),
}

struct Server {
    host: Host<FileDisk, SeededRandom>,
    clock: SystemClock,
    events: SyncSender<Event>,
    next_id: u64,
    /// The inbound requests that await an [`Output::Reply`].
    requests: HashMap<RequestId, (ReplyTo, Sender<Bytes>)>,
    /// Those that await an [`Output::Outcome`].
    commands: HashMap<RequestId, Sender<Bytes>>,
    idle_connections: HashMap<Address, Connection>,
    /// When to warn, unless a leader is known by then.
    leader_deadline: Instant,
}

/// Returns only if the disk or the replica fails. `clock` is the one that has started the host.
pub(crate) fn run(host: Host<FileDisk, SeededRandom>, clock: SystemClock) -> Result<()> {
    let node = host.disk.identity()?.ok_or("the disk is not formatted")?.node;
    let listener = TcpListener::bind((node.host(), node.port()));
    let listener = listener.map_err(|error| format!("{node} cannot listen: {error}"))?;
    let (events, inbox) = mpsc::sync_channel(MAX_CONNECTIONS);
    let mut server = Server {
        host,
        clock,
        events: events.clone(),
        next_id: 0,
        requests: HashMap::new(),
        commands: HashMap::new(),
        idle_connections: HashMap::new(),
        leader_deadline: Instant::now() + LEADER_TIMEOUT,
    };
    thread::spawn(move || accept(&listener, events));
    loop {
        server.send_outputs()?;
        server.warn_without_leader();
        if let Ok(event) = inbox.recv_timeout(server.time_to_deadline().min(LEADER_TIMEOUT)) {
            server.handle(event);
            server.host.execute_effects(&server.clock)?;
        }
        if server.time_to_deadline().is_zero() {
            server.host.replica.handle_timeout(&mut server.host.random, server.clock.monotonic());
            server.host.execute_effects(&server.clock)?;
        }
    }
}

impl Server {
    fn time_to_deadline(&self) -> Duration {
        let Some(deadline) = self.host.replica.next_deadline() else { return Duration::MAX };
        Duration::from_millis(deadline.millis_since(self.clock.monotonic()).max(0).unsigned_abs())
    }

    /// A node that was set up wrongly waits like any other, so only the time shows the mistake.
    fn warn_without_leader(&mut self) {
        let replica = &self.host.replica;
        if replica.leader_id().is_none() {
            if Instant::now() < self.leader_deadline {
                return;
            }
            tracing::warn!(
                voters = replica.control_log().voters().len(),
                is_voter = !replica.is_observer(),
                "this node knows no leader: check that a majority of the voters runs, that the first \
                 voters had `bootstrap` with what `format` printed, and that all have one cluster id"
            );
        }
        self.leader_deadline = Instant::now() + LEADER_TIMEOUT;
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
        // The replica gives the request up at this time, and no effect says so.
        let deadline = Instant::now() + Duration::from_millis(config.request_timeout_ms.into());
        let (cluster_id, events) = (config.cluster_id.clone(), self.events.clone());
        // Connect by the address: the node id of a bootstrap server is not known.
        let to = Address { host: to.host, port: to.port };
        let idle = self.idle_connections.remove(&to);
        let call = move || -> Result<Event> {
            let mut connection = idle.map_or_else(|| Connection::open(&to, deadline), Ok)?;
            let response = connection.call(&cluster_id, &request, deadline)?;
            Ok(Event::Response(correlation, response, Some((to, connection))))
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

fn accept(listener: &TcpListener, events: SyncSender<Event>) {
    // Each connection holds one reference.
    let events = Arc::new(events);
    loop {
        let accepted = listener.accept().and_then(|(socket, _)| {
            if Arc::strong_count(&events) > MAX_CONNECTIONS {
                return Err(io::Error::other("there are `MAX_CONNECTIONS` already"));
            }
            let events = Arc::clone(&events);
            thread::Builder::new().spawn(move || {
                let Err(error) = serve(&socket, &events);
                log_closed_connection(&*error);
            })
        });
        if let Err(error) = accepted {
            tracing::warn!(%error, "a connection is refused");
            thread::sleep(Duration::from_millis(100));
        }
    }
}

fn serve(socket: &TcpStream, events: &SyncSender<Event>) -> Result<std::convert::Infallible> {
    socket.set_nodelay(true)?;
    loop {
        let request = Until(Instant::now() + IDLE_TIMEOUT, socket).read_frame(MAX_REQUEST_BYTES)?;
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

//! A running node. One thread owns the [`Host`]. Each inbound connection and each outbound request
//! has a thread of its own, so a slow peer delays no other.

use super::calls::{Progress, Shared, WARNING_INTERVAL};
use super::client::{COMMAND_PREFIX, encode_outcome};
use super::connection::{Connection, log_closed_connection};
use super::describe;
use super::forward::{self, FORWARD_PREFIX, Link, RETRY_PAUSE};
use super::host::{Disk, Host, LISTENER, Outcome, Output, Result};
use super::lookup::Resolver;
use super::machine::StateMachine;
use super::proposals::Key;
use super::route::{is_rejection, routes};
use bytes::Bytes;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::message::{Node, Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::kraft::{Correlation, ReplicaRole};
use kafka_coordination::wire::kraft::{Received, ReplyTo};
use kafka_coordination::{Clock, ErrorCode, RequestId, SeededRandom, SystemClock};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::time::{Duration, Instant};
use std::{io, thread};

/// The most events of one turn.
pub(crate) const MAX_EVENTS: usize = 500;
/// The longest time between two turns of a node that shuts down.
const SHUTDOWN_TURN: Duration = Duration::from_millis(10);

pub(crate) const NO_LEADER: &str = "this node knows no leader: check that a majority of the voters \
    runs, that its list of nodes has one of them, that the first voters had `bootstrap` with what \
    `format` printed, that all have one cluster id and differ in their node ids, and that no link is \
    too slow to carry a batch in two seconds";

pub(crate) enum Event {
    /// The frame of a request, and where to send that of its response.
    Request(Bytes, Sender<Bytes>),
    /// The response to an outbound request, and its connection unless that is closed.
    Response(Correlation, Response, Option<(Address, Box<Connection>)>),
    /// What [`forward::forward`] has returned for this leader.
    Forwarded(Leader, Result<Box<Link>, Duration>),
    /// There is a proposal, or a shutdown has begun.
    Wake,
}

/// Another node, which has served a fetch as the leader of this epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    epoch: i32,
    address: SocketAddr,
}

/// Commands that have arrived together, and that get one response.
struct Commands {
    origin: Origin,
    /// The outcome and the offset of each.
    outcomes: Vec<(Outcome, i64)>,
    open_count: usize,
}

enum Origin {
    Client(Sender<Bytes>),
    Follower(Sender<Bytes>),
    Proposals(Vec<Key>),
}

pub(crate) struct Server<D, S> {
    host: Host<D, SeededRandom, S>,
    pub(crate) shared: Arc<Shared>,
    clock: SystemClock,
    events: SyncSender<Event>,
    next_id: u64,
    /// The inbound requests that await an [`Output::Reply`].
    requests: HashMap<RequestId, (ReplyTo, Sender<Bytes>)>,
    /// The commands that await an [`Output::Outcome`], by the first of their consecutive ids.
    commands: BTreeMap<u64, Commands>,
    idle_connections: HashMap<Address, Box<Connection>>,
    resolver: Arc<Resolver>,
    /// When to warn, unless this node leads or fetches from a leader by then.
    leader_deadline: Instant,
    /// The leader that this node follows.
    leader: Option<Leader>,
    /// The leader to which a thread forwards proposals now.
    forwards_to: Option<Leader>,
    idle_link: Option<Box<Link>>,
    /// No proposal is sent before this time.
    retry_at: Option<Instant>,
    is_shutting_down: bool,
}

impl<D: Disk, S: StateMachine> Server<D, S> {
    /// `host` must have started with this `clock`.
    pub(crate) fn new(
        host: Host<D, SeededRandom, S>,
        clock: SystemClock,
        events: SyncSender<Event>,
        resolver: Resolver,
    ) -> Self {
        Self {
            shared: Arc::new(Shared::new(progress(&host, None))),
            host,
            clock,
            events,
            next_id: 0,
            requests: HashMap::new(),
            commands: BTreeMap::new(),
            idle_connections: HashMap::new(),
            resolver: Arc::new(resolver),
            leader_deadline: Instant::now() + WARNING_INTERVAL,
            leader: None,
            forwards_to: None,
            idle_link: None,
            retry_at: None,
            is_shutting_down: false,
        }
    }

    /// Returns after a shutdown, or if the disk, the state machine or the replica fails.
    pub(crate) fn run(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        while self.time_to_stop().is_none() {
            self.turn(inbox)?;
        }
        self.is_shutting_down = true;
        // A resignation would leave the outcomes of the open commands unknown.
        let resign_at = Instant::now() + self.time_to_stop().unwrap_or_default() / 4;
        while self.has_open_commands() && Instant::now() < resign_at {
            self.turn(inbox)?;
        }
        // The time limit is not the replica's, since a second shutdown can shorten it.
        self.host.replica.shut_down(u32::MAX, self.clock.monotonic());
        while !self.host.is_shut_down && self.time_to_stop() > Some(Duration::ZERO) {
            self.turn(inbox)?;
        }
        self.send_outputs()?;
        self.report();
        Ok(())
    }

    fn time_to_stop(&self) -> Option<Duration> {
        Some(self.shared.with(|calls| calls.stop_at)?.saturating_duration_since(Instant::now()))
    }

    fn has_open_commands(&self) -> bool {
        !self.commands.is_empty() || self.shared.with(|calls| calls.proposals.open_count() > 0)
    }

    /// Sends the outputs of the last turn, and then handles the events that wait, and the timer.
    pub(crate) fn turn(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        self.send_outputs()?;
        self.report();
        self.warn_without_leader();
        self.send_proposals()?;
        let first = inbox.recv_timeout(self.time_to_next_turn());
        // The limit gives the timer its turn while events never cease.
        for event in first.into_iter().chain(inbox.try_iter()).take(MAX_EVENTS) {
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

    fn time_to_next_turn(&self) -> Duration {
        if !self.host.outputs.is_empty() {
            return Duration::ZERO;
        }
        let longest = if self.is_shutting_down { SHUTDOWN_TURN } else { WARNING_INTERVAL / 2 };
        let retry = self.retry_at.map(|at| at.saturating_duration_since(Instant::now()));
        self.time_to_deadline().min(retry.unwrap_or(longest)).min(longest)
    }

    fn time_to_deadline(&self) -> Duration {
        let Some(deadline) = self.host.replica.next_deadline() else { return Duration::MAX };
        Duration::from_millis(deadline.millis_since(self.clock.monotonic()).max(0).unsigned_abs())
    }

    fn report(&mut self) {
        let replica = &self.host.replica;
        let follows = |leader: &Leader| {
            replica.role() == ReplicaRole::Follower && replica.epoch() == leader.epoch
        };
        self.follow(self.leader.filter(follows));
        let progress = progress(&self.host, self.leader);
        self.shared.with(|calls| calls.report(progress));
    }

    fn follow(&mut self, leader: Option<Leader>) {
        if leader != self.leader {
            self.leader = leader;
            self.idle_link = None;
            self.retry_at = None;
        }
    }

    /// Submits a batch of this process's proposals, or has a thread forward it.
    fn send_proposals(&mut self) -> io::Result<()> {
        self.retry_at.take_if(|at| *at <= Instant::now());
        if self.retry_at.is_some() || !self.shared.with(|calls| calls.proposals.has_queued()) {
            return Ok(());
        }
        if leads(&self.host) {
            let (keys, commands) = self.shared.with(|calls| calls.proposals.take_batch());
            self.submit(Origin::Proposals(keys), commands);
        } else if let Some(leader) = self.leader {
            // One batch is open at a time, but a former leader that hangs does not delay the next.
            if self.forwards_to.replace(leader) != Some(leader) {
                let (shared, link) = (Arc::clone(&self.shared), self.idle_link.take());
                let cluster_id = self.host.replica.config().cluster_id.clone();
                self.spawn(move || {
                    let result = forward::forward(&shared, &cluster_id, leader.address, link);
                    Event::Forwarded(leader, result)
                })?;
            }
        } else {
            self.shared.with(|calls| NO_LEADER.clone_into(&mut calls.proposals.obstacle));
        }
        Ok(())
    }

    fn submit(&mut self, origin: Origin, commands: Vec<Bytes>) {
        let (first_id, now) = (self.next_id, self.clock.monotonic());
        let mut outcomes = Vec::new();
        for command in commands {
            let id = self.new_id();
            let offset = if self.is_shutting_down {
                self.host.outputs.push(Output::Outcome(id, Outcome::Rejected));
                None
            } else {
                self.host.submit(id, command, now)
            };
            outcomes.push((Outcome::Unknown, offset.unwrap_or(-1)));
        }
        let commands = Commands { origin, open_count: outcomes.len(), outcomes };
        if commands.open_count == 0 {
            self.respond(commands);
        } else {
            self.commands.insert(first_id, commands);
        }
    }

    fn record_outcome(&mut self, RequestId(id): RequestId, outcome: Outcome) -> Result<()> {
        let (&first_id, commands) =
            self.commands.range_mut(..=id).next_back().ok_or("a second outcome")?;
        let index = usize::try_from(id - first_id)?;
        commands.outcomes.get_mut(index).ok_or("a second outcome")?.0 = outcome;
        commands.open_count -= 1;
        if commands.open_count == 0
            && let Some(commands) = self.commands.remove(&first_id)
        {
            self.respond(commands);
        }
        Ok(())
    }

    fn respond(&mut self, Commands { origin, outcomes, .. }: Commands) {
        match origin {
            Origin::Client(respond) => {
                for (outcome, _) in &outcomes {
                    let _is_closed = respond.send(encode_outcome(outcome));
                }
            }
            Origin::Follower(respond) => match forward::encode_response(&outcomes) {
                Ok(response) => drop(respond.send(response)),
                Err(error) => tracing::warn!(%error, "a response cannot be encoded"),
            },
            Origin::Proposals(keys) => {
                if self.shared.with(|calls| calls.proposals.finish(&keys, outcomes)) {
                    self.retry_at = Some(Instant::now() + RETRY_PAUSE);
                }
            }
        }
    }

    fn new_id(&mut self) -> RequestId {
        self.next_id += 1;
        RequestId(self.next_id - 1)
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
                "{NO_LEADER}"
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
                if let Some(epoch) = epoch_of_successful_fetch(&response) {
                    self.leader_deadline = Instant::now() + WARNING_INTERVAL;
                    // The voters in the log of a node that lags may lack the leader, or its address.
                    let address = connection.as_ref().map(|(_, it)| it.route.address);
                    self.follow(address.map(|address| Leader { epoch, address }));
                }
                self.idle_connections.extend(connection);
                self.host.handle_response(correlation, response, self.clock.monotonic());
            }
            Event::Forwarded(leader, result) => {
                self.forwards_to.take_if(|it| *it == leader);
                match result {
                    _ if self.leader != Some(leader) => {}
                    Ok(link) => self.idle_link = Some(link),
                    Err(pause) => self.retry_at = Some(Instant::now() + pause),
                }
            }
            Event::Wake => {}
        }
    }

    fn handle_request(&mut self, frame: Bytes, respond: Sender<Bytes>) -> Result<()> {
        if frame.starts_with(COMMAND_PREFIX) {
            self.submit(Origin::Client(respond), vec![frame.slice(COMMAND_PREFIX.len()..)]);
            return Ok(());
        }
        if frame.starts_with(FORWARD_PREFIX) {
            match forward::decode_request(&frame, &self.host.replica.config().cluster_id)? {
                Ok(commands) => self.submit(Origin::Follower(respond), commands),
                Err(refusal) => drop(respond.send(refusal)),
            }
            return Ok(());
        }
        let id = self.new_id();
        let (host, now) = (&mut self.host, self.clock.monotonic());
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
                Output::Outcome(id, outcome) => self.record_outcome(id, outcome)?,
            }
        }
        Ok(())
    }

    fn send(&mut self, correlation: Correlation, to: Node, request: Request) -> io::Result<()> {
        let config = self.host.replica.config();
        // The replica gives the request up after this time, and no effect says so.
        let timeout = Duration::from_millis(config.request_timeout_ms.into());
        let cluster_id = config.cluster_id.clone();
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
        self.spawn(move || {
            call().unwrap_or_else(|error| {
                log_closed_connection(&*error);
                Event::Response(correlation, Response::Failed(ErrorCode::BrokerNotAvailable), None)
            })
        })
    }

    fn spawn(&self, request: impl FnOnce() -> Event + Send + 'static) -> io::Result<()> {
        let events = self.events.clone();
        thread::Builder::new().spawn(move || drop(events.send(request()))).map(drop)
    }
}

/// Whether the host takes commands. No `LeaderChanged` follows a resignation at once.
fn leads<D, S>(host: &Host<D, SeededRandom, S>) -> bool {
    host.replica.role() == ReplicaRole::Leader && host.leader_epoch == Some(host.replica.epoch())
}

fn progress<D: Disk, S: StateMachine>(
    host: &Host<D, SeededRandom, S>,
    leader: Option<Leader>,
) -> Progress {
    Progress {
        leader_id: host.replica.leader_id().filter(|_| leads(host) || leader.is_some()),
        voters: host.replica.control_log().voters().clone(),
        end_offset: host.applied.offset,
        is_caught_up: host.is_caught_up(),
    }
}

fn epoch_of_successful_fetch(response: &Response) -> Option<i32> {
    match response {
        _ if is_rejection(response) => None,
        Response::Fetch(it) => Some(it.partition.as_ref()?.epoch),
        Response::FetchSnapshot(it) => Some(it.partition.as_ref()?.epoch),
        _ => None,
    }
}

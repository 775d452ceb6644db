//! A running node. One thread owns the [`Host`], and the threads of the connections send it events.

mod backlog;
pub(crate) mod calls;
pub(crate) mod pending;
pub(crate) mod proposals;
pub(crate) mod silence;

use super::host::error::BoxError;
use super::host::machine::StateMachine;
use super::host::storage::Disk;
use super::host::{Host, LISTENER, Outcome, Output, Result};
use super::net::client::{COMMAND_PREFIX, encode_outcome};
use super::net::connection::Connection;
use super::net::describe;
use super::net::forward::{self, FORWARD_PREFIX, Leader, Link, RETRY_PAUSE};
use super::net::guard::Gate;
use super::net::lookup::Resolver;
use super::net::outbound::{Called, Peers, Workers};
use super::net::route::is_rejection;
use backlog::Backlog;
use bytes::Bytes;
use calls::{Progress, Shared, Throttle, WARNING_INTERVAL};
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::message::{Node, Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::kraft::{Correlation, ReplicaRole};
use kafka_coordination::wire::kraft::{Received, ReplyTo};
use kafka_coordination::{Clock, ErrorCode, RequestId, SeededRandom, SystemClock};
use proposals::Key;
use silence::{NO_LEADER, Silence};
use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

/// The frame that asks who a node is. Its response is the text of the file `identity`.
pub(crate) const IDENTIFY: &[u8] = &[0xff, 0xfc];

/// The most events of one turn.
pub(crate) const MAX_EVENTS: usize = 500;
/// A turn begins no further step of the host after this time, so that a backlog starts no election.
const SLICE: Duration = Duration::from_millis(10);
/// The longest time between two turns of a node that shuts down.
const SHUTDOWN_TURN: Duration = Duration::from_millis(10);

const NO_THREAD: &str = "a request has failed, since this process cannot start a thread";

pub(crate) enum Event {
    /// The frame of a request, and where to send that of its response.
    Request(Bytes, Sender<Bytes>),
    /// The result of an outbound request to this address.
    Response(Correlation, Address, Result<Called>),
    /// What [`forward::forward`] has returned for the [`Following`] with this token.
    Forwarded(Weak<()>, Result<Box<Link>, Duration>),
    /// There is a proposal, a flush has finished, or a shutdown has begun.
    Wake,
}

/// The time during which this node follows a leader without a break.
struct Following {
    leader: Leader,
    /// Dropping it ends a long wait for that leader's response.
    token: Arc<()>,
    /// One batch is open at a time.
    is_forwarding: bool,
    idle_link: Option<Box<Link>>,
}

/// One for each warning that a peer or a lack of threads can cause again and again.
#[derive(Default)]
struct Warnings {
    invalid_request: Throttle,
    invalid_response: Throttle,
    no_response: Throttle,
    no_thread: Throttle,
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
    workers: Workers,
    peers: Arc<Peers>,
    warnings: Warnings,
    next_id: u64,
    /// The inbound requests that await an [`Output::Reply`].
    requests: HashMap<RequestId, (ReplyTo, Sender<Bytes>)>,
    /// The commands that await an [`Output::Outcome`], by the first of their consecutive ids.
    commands: BTreeMap<u64, Commands>,
    idle_connections: HashMap<Address, Box<Connection>>,
    /// The last peer that has sent invalid bytes. The next request to it waits before it is sent.
    paused_peer: Option<Address>,
    silence: Silence,
    following: Option<Following>,
    /// When a leader has last served a fetch of this node.
    fetched_at: Instant,
    /// No proposal is sent before this time.
    retry_at: Option<Instant>,
    is_shutting_down: bool,
    backlog: Backlog,
}

impl<D: Disk, S: StateMachine> Server<D, S> {
    /// `host` must have started with this `clock`.
    pub(crate) fn new(
        host: Host<D, SeededRandom, S>,
        clock: SystemClock,
        events: SyncSender<Event>,
        resolver: Resolver,
        gate: Gate,
        max_open_proposals: usize,
    ) -> Self {
        let config = host.replica.config();
        let timeout = Duration::from_millis(config.request_timeout_ms.into());
        let peers = Peers { cluster_id: config.cluster_id.clone(), gate, resolver, timeout };
        Self {
            shared: Arc::new(Shared::new(progress(&host, false))),
            host,
            clock,
            workers: Workers::new(events),
            peers: Arc::new(peers),
            warnings: Warnings::default(),
            next_id: 0,
            requests: HashMap::new(),
            commands: BTreeMap::new(),
            idle_connections: HashMap::new(),
            paused_peer: None,
            silence: Silence::new(),
            following: None,
            fetched_at: Instant::now(),
            retry_at: None,
            is_shutting_down: false,
            backlog: Backlog::new(timeout, max_open_proposals),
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
        // Dropping the disk would wait for a flush too, but would not report its error.
        Ok(self.host.finish_flushes(&self.clock)?)
    }

    fn time_to_stop(&self) -> Option<Duration> {
        Some(self.shared.with(|calls| calls.stop_at)?.saturating_duration_since(Instant::now()))
    }

    fn has_open_commands(&self) -> bool {
        !self.commands.is_empty() || self.shared.with(|calls| calls.proposals.open_count() > 0)
    }

    /// Sends the outputs of the last turn, and then handles the events that wait, the timer, and
    /// a slice of the host's steps.
    pub(crate) fn turn(&mut self, inbox: &Receiver<Event>) -> Result<()> {
        self.send_outputs()?;
        self.report();
        self.resign_if_replaying();
        self.send_proposals();
        let timeout = self.time_to_next_turn();
        let first = self.shared.while_idle(|| inbox.recv_timeout(timeout));
        // The limit gives the timer its turn while events never cease.
        for event in first.into_iter().chain(inbox.try_iter()).take(MAX_EVENTS) {
            self.handle(event)?;
            self.host.execute_effects(&self.clock)?;
        }
        // Only this call writes commands, so those above share a batch and a flush.
        if self.time_to_deadline().is_zero() {
            self.host.replica.handle_timeout(&mut self.host.random, self.clock.monotonic());
        }
        // A flush may have finished while the inbox was full.
        self.host.execute_effects(&self.clock)?;
        self.send_outputs()?;
        self.run_slice()
    }

    fn run_slice(&mut self) -> Result<()> {
        let began_at = Instant::now();
        let mut step_count = 0;
        while self.host.has_steps() {
            self.host.step(&self.clock)?;
            step_count += 1;
            if began_at.elapsed() >= SLICE {
                break;
            }
        }
        if step_count > 0 {
            self.backlog.add_slice(began_at.elapsed(), step_count);
        }
        Ok(())
    }

    /// A new leader takes no command before it has applied all older ones. A lone voter has no successor.
    fn resign_if_replaying(&mut self) {
        let replica = &self.host.replica;
        let is_replaying_leader = replica.role() == ReplicaRole::Leader
            && !leads(&self.host)
            && self.host.backlog() > 0
            && replica.control_log().voters().len() > 1;
        if self.backlog.must_resign(is_replaying_leader) {
            let epoch = replica.epoch();
            let resigned = self.host.replica.resign(epoch, self.clock.monotonic());
            debug_assert!(resigned.is_ok(), "the replica leads this epoch");
        }
    }

    fn time_to_next_turn(&self) -> Duration {
        if !self.host.outputs.is_empty() || self.host.has_steps() {
            return Duration::ZERO;
        }
        let longest = if self.is_shutting_down { SHUTDOWN_TURN } else { WARNING_INTERVAL / 2 };
        let retry = self.retry_at.map(|at| at.saturating_duration_since(Instant::now()));
        self.time_to_deadline().min(retry.unwrap_or(longest)).min(longest)
    }

    fn time_to_deadline(&self) -> Duration {
        let Some(deadline) = self.host.next_deadline() else { return Duration::MAX };
        Duration::from_millis(deadline.millis_since(self.clock.monotonic()).max(0).unsigned_abs())
    }

    fn report(&mut self) {
        let replica = &self.host.replica;
        let follows = |it: &Following| {
            replica.role() == ReplicaRole::Follower && replica.epoch() == it.leader.epoch
        };
        if !self.following.as_ref().is_none_or(follows) {
            self.follow(None);
        }
        // An observer stays the follower of a leader that is gone, and its probe would call it ready.
        let is_recent = self.fetched_at.elapsed() < self.peers.timeout;
        let follows = self.following.is_some() && is_recent;
        let silent_voters = self.silence.check(&self.host.replica, follows, &self.clock);
        let progress = Progress { silent_voters, ..progress(&self.host, follows) };
        self.shared.with(|calls| calls.report(progress));
    }

    fn follow(&mut self, leader: Option<Leader>) {
        if leader.as_ref() != self.following.as_ref().map(|it| &it.leader) {
            self.following = leader.map(|leader| Following {
                leader,
                token: Arc::new(()),
                is_forwarding: false,
                idle_link: None,
            });
            self.retry_at = None;
        }
    }

    /// Submits a batch of this process's proposals, or has a thread forward it.
    fn send_proposals(&mut self) {
        self.retry_at.take_if(|at| *at <= Instant::now());
        if self.retry_at.is_some() || !self.shared.with(|calls| calls.proposals.has_queued()) {
            return;
        }
        if leads(&self.host) {
            let share = self.backlog.own_share(self.host.backlog());
            let (keys, commands) = self.shared.with(|calls| calls.proposals.take_batch(share));
            self.backlog.own_count += keys.len();
            self.submit(Origin::Proposals(keys), commands);
        } else if self.following.is_some() {
            self.forward();
        } else {
            self.shared.with(|calls| NO_LEADER.clone_into(&mut calls.proposals.obstacle));
        }
    }

    fn forward(&mut self) {
        let Some(following) = self.following.as_mut().filter(|it| !it.is_forwarding) else {
            return;
        };
        let (shared, peers) = (Arc::clone(&self.shared), Arc::clone(&self.peers));
        let (leader, token) = (following.leader.clone(), Arc::downgrade(&following.token));
        let link = following.idle_link.take();
        let started = self.workers.run(move || {
            let result = forward::forward(&shared, &peers, &leader, token.clone(), link);
            Event::Forwarded(token, result)
        });
        following.is_forwarding = started.is_ok();
        if let Err(error) = started {
            self.warn_of_no_thread(&error);
            self.shared.with(|calls| calls.proposals.obstacle = format!("{NO_THREAD}: {error}"));
            self.retry_at = Some(Instant::now() + RETRY_PAUSE);
        }
    }

    fn warn_of_no_thread(&self, error: &io::Error) {
        if self.warnings.no_thread.is_due() {
            tracing::warn!(%error, "{NO_THREAD}");
        }
    }

    fn warn_of_no_response(&self, error: &dyn std::error::Error) {
        if self.warnings.no_response.is_due() {
            tracing::warn!(%error, "a request gets no response");
        }
    }

    fn submit(&mut self, origin: Origin, commands: Vec<Bytes>) {
        let (first_id, now) = (self.next_id, self.clock.monotonic());
        let share = if self.is_shutting_down { 0 } else { self.backlog.share(self.host.backlog()) };
        let mut outcomes = Vec::new();
        for command in commands {
            let id = self.new_id();
            let offset = if outcomes.len() >= share {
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
                Err(error) => self.warn_of_no_response(&*error),
            },
            Origin::Proposals(keys) => {
                self.backlog.own_count -= keys.len();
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

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            // After an error, `respond` is dropped, and that closes the connection.
            Event::Request(frame, respond) => {
                if let Err(error) = self.handle_request(frame, respond)
                    && self.warnings.invalid_request.is_due()
                {
                    tracing::warn!(%error, "invalid request");
                }
            }
            Event::Response(correlation, from, result) => {
                let response = self.accept_response(&from, result).unwrap_or_else(|error| {
                    self.log_failure(&from, &error);
                    Response::Failed(ErrorCode::BrokerNotAvailable)
                });
                let now = self.clock.monotonic();
                if let Some(damage) = self.host.handle_response(correlation, response, now)? {
                    self.log_failure(&from, &damage);
                }
            }
            Event::Forwarded(token, result) => {
                // Only the current one lives.
                if let Some(following) =
                    self.following.as_mut().filter(|_| token.strong_count() > 0)
                {
                    following.is_forwarding = false;
                    match result {
                        Ok(link) => following.idle_link = Some(link),
                        Err(pause) => self.retry_at = Some(Instant::now() + pause),
                    }
                }
            }
            Event::Wake => {}
        }
        Ok(())
    }

    /// Keeps the connection of a response, and notes the leader that has sent it.
    fn accept_response(&mut self, from: &Address, result: Result<Called>) -> Result<Response> {
        self.silence.note(&self.host.replica, from, result.as_ref().ok().map(|it| &it.0));
        let (response, connection) = result?;
        if let Some(epoch) = epoch_of_successful_fetch(&response) {
            self.fetched_at = Instant::now();
            self.silence.note_leader();
            // The voters in the log of a node that lags may lack the leader, or its address.
            let address = connection.as_ref().map(|it| it.route.address);
            self.follow(address.map(|address| Leader {
                epoch,
                host: (*from.host).into(),
                address,
            }));
        }
        self.idle_connections.extend(connection.map(|it| (from.clone(), it)));
        Ok(response)
    }

    fn log_failure(&mut self, peer @ Address { host, port }: &Address, error: &BoxError) {
        // Peers come and go, and the replica logs what follows from that.
        if error.is::<io::Error>() {
            return tracing::debug!(%error, "connection closed");
        }
        // The same request would get the same bytes, of which there can be many.
        self.paused_peer = Some(peer.clone());
        if self.warnings.invalid_response.is_due() {
            tracing::warn!(
                peer = format!("{host}:{port}"),
                %error,
                "a peer sends invalid bytes: its disk is damaged, it is no node, or only it has a guard"
            );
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
        if frame == IDENTIFY {
            let _is_closed = respond.send(self.host.identity.to_string().into());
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
        for output in take(&mut self.host.outputs) {
            match output {
                Output::Send(correlation, to, request) => self.send(correlation, to, request)?,
                Output::Reply(id, reply, bytes) => {
                    let (reply_to, respond) = self.requests.remove(&id).ok_or("a second reply")?;
                    let bytes =
                        bytes.map_err(|error| format!("the disk cannot be read: {error}").into());
                    let response: Result<Bytes> =
                        bytes.and_then(|it| Ok(reply_to.encode_reply(&reply, it)?));
                    match response {
                        Ok(response) => drop(respond.send(response)),
                        Err(error) => self.warn_of_no_response(&*error),
                    }
                }
                Output::Outcome(id, outcome) => self.record_outcome(id, outcome)?,
            }
        }
        Ok(())
    }

    fn send(&mut self, correlation: Correlation, to: Node, request: Request) -> Result<()> {
        // Connect by the address: the node id of a bootstrap server is not known.
        let to = Address { host: to.host, port: to.port };
        let idle = self.idle_connections.remove(&to);
        let peers = Arc::clone(&self.peers);
        let is_paused = self.paused_peer.take_if(|peer| *peer == to).is_some();
        let mut pause = if is_paused { peers.timeout / 4 } else { Duration::ZERO };
        if let Request::Vote(vote) = &request
            && vote.is_pre_vote
        {
            let for_backlog = self.backlog.pre_vote_pause(self.host.backlog());
            pause = pause.max(for_backlog).max(self.stagger(vote.candidate.id));
        }
        let started = self.workers.run(move || {
            thread::sleep(pause);
            let result = peers.call(&to, &request, idle);
            Event::Response(correlation, to, result)
        });
        let Err(error) = started else { return Ok(()) };
        self.warn_of_no_thread(&error);
        let failure = Response::Failed(ErrorCode::BrokerNotAvailable);
        self.host.handle_response(correlation, failure, self.clock.monotonic())?;
        self.host.execute_effects(&self.clock)
    }

    /// How long a pre-vote waits for the voters with lower ids. The followers of a dead leader time out
    /// together, and would split the vote. It is at most a fifth of the fetch timeout, so a voter with a
    /// backlog still comes last.
    fn stagger(&self, local_id: i32) -> Duration {
        // A leader that resigns has put its successors in order.
        if self.fetched_at.elapsed() < self.peers.timeout / 2 {
            return Duration::ZERO;
        }
        let earlier = self.host.replica.control_log().voters().keys().filter(|it| it.id < local_id);
        earlier.take(8).map(|_| self.peers.timeout / 40).sum()
    }
}

/// Whether the host takes commands. No `LeaderChanged` follows a resignation at once.
fn leads<D, S>(host: &Host<D, SeededRandom, S>) -> bool {
    host.replica.role() == ReplicaRole::Leader && host.leader_epoch == Some(host.replica.epoch())
}

fn progress<D: Disk, S: StateMachine>(host: &Host<D, SeededRandom, S>, follows: bool) -> Progress {
    Progress {
        leader_id: host.replica.leader_id().filter(|_| leads(host) || follows),
        epoch: host.replica.epoch(),
        voters: host.replica.control_log().voters().clone(),
        silent_voters: Vec::new(),
        end_offset: host.applied.offset,
        lag: host.lag(),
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

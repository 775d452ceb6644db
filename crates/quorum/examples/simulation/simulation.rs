//! Three nodes in one process, on a simulated clock, network and disks. Nothing here is for copying.

#[path = "disk.rs"]
pub(crate) mod disk;
#[path = "state.rs"]
pub(crate) mod state;

use super::host::storage::{Disk, Identity, bootstrap, new_node, store_new_identity, voter_node};
use super::host::{DEFAULT_FETCH_TIMEOUT_MS, Host, Outcome, Output, Result, Settings};
use bytes::Bytes;
use disk::MemoryDisk;
use kafka_coordination::kraft::format::{Address, DynamicVoter};
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter, Request, Response};
use kafka_coordination::kraft::voters::{ReplicaKey, VoterNode, VoterSet};
use kafka_coordination::kraft::{ChangeError, Correlation, ReplicaRole, Reply};
use kafka_coordination::{
    Clock, ErrorCode, ManualClock, Random, RequestId, SeededRandom, Timestamp,
};
use state::CheckedState;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

const CLUSTER_ID: &str = "cluster";
/// Node 1 listens on port 9091, and so on.
const BASE_PORT: u16 = 9090;
pub(crate) const SETTINGS: Settings = Settings {
    records_per_snapshot: 10,
    snapshot_retention_ms: 500,
    fetch_timeout_ms: DEFAULT_FETCH_TIMEOUT_MS,
    append_linger_ms: 25,
};

pub(crate) fn run() -> Result<()> {
    let mut quorum = Quorum::new(3, &[1, 2], SETTINGS, 0)?;
    println!("The leader's voters. Of each node: its role and epoch, its log, and its topics.\n");
    println!("{:<36} {:<10} {:<25} {:<25} node 3", "what happens", "voters", "node 1", "node 2");
    println!("{}", "-".repeat(124));
    quorum.show(5_000, "an election; node 3 observes")?;
    let first = quorum.leader().ok_or("there is no leader")?;
    let voter = quorum.node(3)?.voter.clone();
    let change = quorum.request(first, |id| Input::AddVoter(id, voter));
    quorum.show(1_000, "node 3 is added as a voter")?;
    assert_eq!(quorum.voter_changes.get(&change), Some(&Ok(())));

    // Only with the third voter does a majority remain without the leader.
    quorum.node(first)?.is_cut_off = true;
    let lost = quorum.request(first, |id| Input::Command(id, "create lost".into()));
    quorum.show(8_000, "the leader is cut off, takes a topic")?;
    let second = quorum.leader().ok_or("there is no leader")?;
    let mut requests = Vec::new();
    for name in 0..24 {
        requests
            .push(quorum.request(second, |id| Input::Command(id, format!("create {name}").into())));
        quorum.advance(100)?;
    }
    quorum.show(0, "the next one creates 24 topics")?;
    quorum.node(first)?.is_cut_off = false;
    quorum.show(3_000, "the first one fetches a snapshot")?;
    assert_eq!(quorum.installed_snapshot_count, 1);

    (1..=3).try_for_each(|id| quorum.crash(id))?;
    quorum.show(0, "all nodes lose their power")?;
    (1..=3).try_for_each(|id| quorum.start(id))?;
    quorum.show(8_000, "they recover from their disks")?;

    let leader = quorum.leader().ok_or("there is no leader")?;
    let follower = quorum.node(leader % 3 + 1)?.voter.key;
    let change = quorum.request(leader, |id| Input::RemoveVoter(id, follower));
    quorum.show(1_000, "a follower is removed as a voter")?;
    assert_eq!(quorum.voter_changes.get(&change), Some(&Ok(())));

    let is_created =
        |request| quorum.outcomes.get(request) == Some(&Outcome::Applied("created".into()));
    assert!(requests.iter().all(is_created), "the second leader has acknowledged its writes");
    assert_eq!(quorum.outcomes.get(&lost), Some(&Outcome::Unknown));
    let has_all =
        |node: &Node| node.host.as_ref().is_some_and(|host| host.state.topics.len() == 24);
    assert!(quorum.nodes.values().all(has_all), "each node has those topics, and no other");
    println!("{}\nall have the 24 acknowledged topics", "-".repeat(124));
    Ok(())
}

/// What a node receives.
pub(crate) enum Input {
    Request(RequestId, Request),
    Response(Correlation, Response),
    Timeout,
    /// The node takes a step of its own.
    Step,
    /// The flush in the background takes a step.
    FlushStep,
    Command(RequestId, Bytes),
    AddVoter(RequestId, VoterNode),
    RemoveVoter(RequestId, ReplicaKey),
}

/// Messages are values here. Between processes they are bytes, as in `crates/quorum/src/server/mod.rs`.
fn handle(
    host: &mut Host<MemoryDisk, SeededRandom, CheckedState>,
    input: Input,
    clock: &ManualClock,
) -> Result<()> {
    let (replica, random, now) = (&mut host.replica, &mut host.random, clock.monotonic());
    match input {
        Input::Request(id, request) => {
            let size = |snapshot| host.disk.snapshots().get(&snapshot).copied();
            replica.handle_request(id, CLUSTER_ID, &request, size, random, now);
        }
        Input::Response(correlation, response) => {
            host.handle_response(correlation, response, now)?.map_or(Ok(()), Err)?;
        }
        Input::Timeout => replica.handle_timeout(random, now),
        Input::Step => host.step(clock)?,
        Input::FlushStep => host.disk.advance_flush(),
        Input::Command(id, command) => _ = host.submit(id, command, now),
        Input::AddVoter(id, VoterNode { key: voter, endpoints, .. }) => {
            let acknowledge = Acknowledge::Committed;
            let request = AddVoter { cluster_id: None, voter, endpoints, acknowledge };
            replica.handle_add_voter(id, &request, random, now);
        }
        Input::RemoveVoter(id, voter) => {
            replica.handle_remove_voter(id, &RemoveVoter { cluster_id: None, voter }, random, now);
        }
    }
    host.execute_effects(clock)
}

pub(crate) struct Node {
    pub(crate) voter: VoterNode,
    pub(crate) disk: MemoryDisk,
    /// `None` after a crash.
    pub(crate) host: Option<Host<MemoryDisk, SeededRandom, CheckedState>>,
    /// Whether all messages from and to other nodes are lost.
    pub(crate) is_cut_off: bool,
    /// The longest time between two steps of its own, and between two of a flush.
    pub(crate) max_step_ms: u32,
    pub(crate) max_flush_step_ms: u32,
    /// Whether an [`Input::Step`] is on its way, and an [`Input::FlushStep`].
    awaits_step: bool,
    awaits_flush_step: bool,
}

pub(crate) struct Quorum {
    pub(crate) nodes: BTreeMap<i32, Node>,
    pub(crate) outcomes: BTreeMap<RequestId, Outcome>,
    pub(crate) voter_changes: BTreeMap<RequestId, Result<(), ChangeError>>,
    pub(crate) installed_snapshot_count: usize,
    /// The longest time that a message takes.
    pub(crate) max_delay_ms: u32,
    pub(crate) clock: ManualClock,
    settings: Settings,
    random: SeededRandom,
    /// The receiver and the content of each message, by its time of arrival and its number.
    messages: BTreeMap<(i64, u64), (i32, Input)>,
    /// The sender of each request between two nodes that has no response yet.
    senders: BTreeMap<RequestId, (i32, Correlation)>,
    next_number: u64,
}

fn address(id: i32) -> Address {
    Address { host: "localhost".into(), port: BASE_PORT + u16::try_from(id).unwrap_or_default() }
}

/// Gives a new disk its identity, on which real nodes agree in `prepare`.
pub(crate) fn format(
    disk: &mut impl Disk,
    (cluster_id, node_id): (&str, i32),
    address: Address,
    random: &mut impl Random,
) -> Result<DynamicVoter> {
    let node = new_node(node_id, address, random)?;
    store_new_identity(disk, &Identity { cluster_id: cluster_id.into(), node: node.clone() })?;
    Ok(node)
}

impl Quorum {
    /// Formats and starts the nodes from 1 to `count`.
    pub(crate) fn new(
        count: i32,
        first_voters: &[i32],
        settings: Settings,
        seed: u64,
    ) -> Result<Self> {
        let mut quorum = Self {
            nodes: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            voter_changes: BTreeMap::new(),
            installed_snapshot_count: 0,
            max_delay_ms: 5,
            clock: ManualClock::new(Timestamp::from_millis(0)),
            settings,
            random: SeededRandom::new(seed),
            messages: BTreeMap::new(),
            senders: BTreeMap::new(),
            next_number: 0,
        };
        (1..=count).try_for_each(|id| quorum.replace_disk(id))?;
        let voters = first_voters.iter().filter_map(|id| quorum.nodes.get(id));
        let voters = VoterSet::new(voters.map(|node| node.voter.clone()));
        for &id in first_voters {
            bootstrap(&mut quorum.node(id)?.disk, voters.clone(), Timestamp::from_millis(0))?;
        }
        (1..=count).try_for_each(|id| quorum.start(id))?;
        Ok(quorum)
    }

    /// Replaces a node by one that is not running, and has a new disk.
    pub(crate) fn replace_disk(&mut self, id: i32) -> Result<()> {
        let mut disk = MemoryDisk::new(self.below(u32::MAX).into());
        let voter =
            voter_node(&format(&mut disk, (CLUSTER_ID, id), address(id), &mut self.random)?);
        let node = Node {
            voter,
            disk,
            host: None,
            is_cut_off: false,
            max_step_ms: 0,
            max_flush_step_ms: 0,
            awaits_step: false,
            awaits_flush_step: false,
        };
        self.nodes.insert(id, node);
        Ok(())
    }

    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        NonZeroU32::new(bound).map_or(0, |bound| self.random.below(bound))
    }

    pub(crate) fn node(&mut self, id: i32) -> Result<&mut Node> {
        Ok(self.nodes.get_mut(&id).ok_or("there is no such node")?)
    }

    /// The leader that other nodes can reach.
    pub(crate) fn leader(&self) -> Option<i32> {
        let leads = |host: &Host<_, _, _>| host.replica.role() == ReplicaRole::Leader;
        let mut nodes = self.nodes.iter().filter(|(_, node)| !node.is_cut_off);
        nodes.find(|(_, node)| node.host.as_ref().is_some_and(leads)).map(|(&id, _)| id)
    }

    pub(crate) fn start(&mut self, id: i32) -> Result<()> {
        let addresses: Vec<_> = self.nodes.keys().copied().map(address).collect();
        let random = SeededRandom::new(self.below(u32::MAX).into());
        let disk = self.node(id)?.disk.clone();
        let state = CheckedState::default();
        match Host::start(self.settings, &addresses, state, disk, random, &self.clock) {
            Ok(host) => {
                self.node(id)?.host = Some(host);
                self.schedule_steps(id)?;
                self.send_outputs(id)
            }
            Err(error) => self.handle_failure(id, &*error),
        }
    }

    pub(crate) fn crash(&mut self, id: i32) -> Result<()> {
        let node = self.node(id)?;
        node.host = None;
        node.disk.lose_power();
        Ok(())
    }

    /// The process ends, while the machine runs on. Its flush finishes first, as that of files does.
    pub(crate) fn exit(&mut self, id: i32) -> Result<()> {
        let node = self.node(id)?;
        node.host = None;
        let flushed = node.disk.finish_flush();
        if node.disk.has_failed() {
            return self.crash(id);
        }
        if node.disk.take_failed_sync() { Ok(()) } else { Ok(flushed?) }
    }

    /// Sends the request of a client, which also reaches a node that is cut off.
    pub(crate) fn request(&mut self, to: i32, input: impl FnOnce(RequestId) -> Input) -> RequestId {
        let id = RequestId(self.next_number);
        self.send(to, input(id));
        id
    }

    /// Delivers the messages and fires the timers of the next `ms` milliseconds.
    pub(crate) fn advance(&mut self, ms: i64) -> Result<()> {
        let end = self.clock.monotonic().as_millis() + ms;
        loop {
            let arrival = self.messages.keys().next().map(|&(time, _)| (time, None));
            let timers = self.nodes.iter().filter_map(|(&id, node)| {
                Some((node.host.as_ref()?.next_deadline()?.as_millis(), Some(id)))
            });
            let next = arrival.into_iter().chain(timers).min().filter(|&(time, _)| time <= end);
            let time = next.map_or(end, |(time, _)| time);
            self.clock.advance((time - self.clock.monotonic().as_millis()).max(0));
            let Some((_, timer)) = next else { return Ok(()) };
            let timeout = timer.map(|id| (id, Input::Timeout));
            if let Some((id, input)) = timeout.or_else(|| Some(self.messages.pop_first()?.1)) {
                self.deliver(id, input)?;
            }
        }
    }

    fn deliver(&mut self, id: i32, input: Input) -> Result<()> {
        let node = self.nodes.get_mut(&id).ok_or("there is no such node")?;
        node.awaits_step &= !matches!(input, Input::Step);
        node.awaits_flush_step &= !matches!(input, Input::FlushStep);
        let Some(host) = &mut node.host else {
            // The connection is refused.
            if let Input::Request(request, ..) = input
                && let Some((sender, correlation)) = self.senders.remove(&request)
            {
                let failure = Response::Failed(ErrorCode::BrokerNotAvailable);
                self.send(sender, Input::Response(correlation, failure));
            }
            return Ok(());
        };
        let is_chunk = matches!(input, Input::Response(_, Response::FetchSnapshot(_)));
        let log_end = host.replica.log().end();
        let result = handle(host, input, &self.clock);
        self.installed_snapshot_count +=
            usize::from(is_chunk && host.replica.log().end() != log_end);
        // What a node has sent before its crash still arrives.
        self.send_outputs(id)?;
        match result {
            Err(error) => self.handle_failure(id, &*error),
            // A node outlives a read that has failed, but not the loss of its power.
            Ok(()) if self.node(id)?.disk.has_failed() => self.crash(id),
            Ok(()) => self.schedule_steps(id),
        }
    }

    fn schedule_steps(&mut self, id: i32) -> Result<()> {
        let node = self.node(id)?;
        if node.host.as_ref().is_some_and(Host::has_steps) && !node.awaits_step {
            node.awaits_step = true;
            let bound = node.max_step_ms + 1;
            let delay_ms = self.below(bound);
            self.send_after(delay_ms, id, Input::Step);
        }
        let node = self.node(id)?;
        if node.disk.is_flushing() && !node.awaits_flush_step {
            node.awaits_flush_step = true;
            let bound = node.max_flush_step_ms + 1;
            let delay_ms = self.below(bound);
            self.send_after(delay_ms, id, Input::FlushStep);
        }
        Ok(())
    }

    /// A node exits when a sync fails, and crashes when its disk loses power. Any other error is a bug.
    fn handle_failure(&mut self, id: i32, error: &dyn std::error::Error) -> Result<()> {
        let disk = &self.node(id)?.disk;
        if disk.has_failed() || disk.take_failed_sync() {
            return self.exit(id);
        }
        Err(format!("node {id}: {error}").into())
    }

    fn send_outputs(&mut self, from: i32) -> Result<()> {
        let host = self.node(from)?.host.as_mut();
        for output in host.map(|host| std::mem::take(&mut host.outputs)).unwrap_or_default() {
            match output {
                Output::Send(correlation, address, request) => {
                    // Connect by the address: the node id of a bootstrap server is not known.
                    let to = i32::from(address.port - BASE_PORT);
                    if self.are_connected(from, to) {
                        let id = self.request(to, |id| Input::Request(id, request));
                        self.senders.insert(id, (from, correlation));
                    }
                }
                // The operator has sent this request.
                Output::Reply(id, Reply::VoterChange { result, .. }, _)
                    if !self.senders.contains_key(&id) =>
                {
                    self.voter_changes.insert(id, result);
                }
                Output::Reply(id, reply, bytes) => {
                    let (to, correlation) = self.senders.remove(&id).ok_or("a second response")?;
                    // Only a disk without power fails to read here, and then the node crashes.
                    if let Ok(bytes) = bytes
                        && self.are_connected(from, to)
                    {
                        self.send(to, Input::Response(correlation, reply.into_response(bytes)?));
                    }
                }
                Output::Outcome(id, outcome) => {
                    self.outcomes.insert(id, outcome);
                }
            }
        }
        Ok(())
    }

    fn are_connected(&self, from: i32, to: i32) -> bool {
        [from, to].iter().all(|id| self.nodes.get(id).is_some_and(|node| !node.is_cut_off))
    }

    fn send(&mut self, to: i32, input: Input) {
        let delay_ms = 1 + self.below(self.max_delay_ms);
        self.send_after(delay_ms, to, input);
    }

    fn send_after(&mut self, delay_ms: u32, to: i32, input: Input) {
        let arrival = self.clock.monotonic().as_millis() + i64::from(delay_ms);
        self.messages.insert((arrival, self.next_number), (to, input));
        self.next_number += 1;
    }

    /// Advances the clock, and prints the state of each node.
    fn show(&mut self, ms: i64, event: &str) -> Result<()> {
        self.advance(ms)?;
        let leader = self.leader().and_then(|id| self.nodes.get(&id)?.host.as_ref());
        let voters = leader.iter().flat_map(|host| host.replica.control_log().voters().ids());
        print!("{event:<36} {:<10}", format!("{:?}", voters.collect::<Vec<_>>()));
        for node in self.nodes.values() {
            let state = node.host.as_ref().map(|Host { replica, state, .. }| {
                let offsets = replica.log().start_offset()..replica.log().end_offset();
                let count = state.topics.len();
                format!("{:?} {}, {offsets:?}, {count}", replica.role(), replica.epoch())
            });
            print!(" {:<25}", state.as_deref().unwrap_or("down"));
        }
        println!();
        Ok(())
    }
}

//! The cluster and its event loop.

use crate::coverage::Coverage;
use crate::disk::{Disk, Snapshot};
use crate::event::{Event, EventQueue};
use crate::in_flight::InFlightRequests;
use crate::injected_bug::InjectedBug;
use crate::lasting_faults::LastingFaults;
use crate::limits::Timers;
use crate::node::{Node, Release, StateMachine, config, key, static_voter, vary, voter};
use crate::replica_invariants::{InputKind, check_log_matches_disk};
use crate::rng::Rng;
use crate::safety::SafetyChecker;
use crate::scenario_config::{ScenarioConfig, VoterSource};
use crate::stuck::{StuckReason, stuck_reason};
use crate::transitions::{self, State};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::voters::{KRaftVersion, VoterSet};
use kafka_coordination::kraft::{Replica, ReplicaRole};
use rand_pcg::Pcg64Mcg;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// Milliseconds in which a leader has to be elected after the faults: thirty times the longest
/// election timeout. A candidate that does not learn the epochs of a competing candidate may lose
/// many elections.
const ELECTION_DEADLINE_MS: i64 = 60_000;

/// The milliseconds by which a run is extended if an operator has repaired the cluster, or if a
/// replica has a long log to fetch.
const RUN_EXTENSION_MS: i64 = 20_000;
/// The maximum number of such extensions.
const MAX_EXTENSIONS: u32 = 10;

/// The results of a run.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) commits: u64,
    /// Milliseconds from the end of the faults to the end of the run.
    pub(crate) recovery_ms: i64,
    /// Milliseconds from the end of the faults until a leader was first observed.
    pub(crate) election_ms: Option<i64>,
    pub(crate) is_stuck: bool,
    pub(crate) coverage: Coverage,
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) scenario_config: ScenarioConfig,
    pub(crate) rng: Rng,
    pub(crate) events: EventQueue,
    pub(crate) now: i64,
    /// Whether fault injection has ended.
    pub(crate) is_healed: bool,
    /// The faults that take the place of the injected ones, in a run that has any.
    pub(crate) lasting: Option<LastingFaults>,
    /// One-way network partitions, as pairs of nodes.
    pub(crate) network_partitions: BTreeSet<(usize, usize)>,
    /// The node that has lost a disk.
    pub(crate) node_with_lost_disk: Option<usize>,
    pub(crate) safety: SafetyChecker,
    pub(crate) bug: Option<InjectedBug>,
    /// The index of the node that has the injected `bug`.
    pub(crate) buggy_node: usize,
    pub(crate) next_request: u64,
    /// The counter from which the client takes the values of its records.
    pub(crate) next_value: u64,
    /// The input that a replica is handling.
    pub(crate) input_kind: InputKind,
    /// The last value that the client sent before the faults ended.
    pub(crate) last_value_before_heal: Option<u64>,
    /// The end offset of the first batch that was appended after the faults and is known to be
    /// committed. The cluster has made progress once every high watermark has reached it.
    progress_offset: Option<i64>,
    /// Whether a leader has been seen since the faults ended.
    has_leader_since_heal: bool,
    pub(crate) report: Report,
    trace: Option<Vec<String>>,
}

impl Cluster {
    pub(crate) fn new(seed: u64, bug: Option<InjectedBug>, is_traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let scenario_config = ScenarioConfig::new(&mut rng);
        let mut cluster = Self::with_config(scenario_config, rng, bug, is_traced);
        // An injected bug has a known seed that finds it, and other timeouts would change that run.
        if bug.is_none() && seed % 2 == 1 {
            cluster.nodes.iter_mut().for_each(|node| vary(&mut node.config, &mut cluster.rng));
        }
        cluster
    }

    pub(crate) fn with_config(
        scenario_config: ScenarioConfig,
        mut rng: Rng,
        bug: Option<InjectedBug>,
        is_traced: bool,
    ) -> Self {
        transitions::start_recording();
        let indexes = 0..scenario_config.voters;
        let voters: VoterSet = if scenario_config.voter_source.is_static() {
            indexes.map(static_voter).collect()
        } else {
            indexes.map(|index| voter(index, scenario_config.listeners_in_voter_set)).collect()
        };
        let nodes: Vec<_> = (0..scenario_config.nodes)
            .map(|index| new_node(index, &voters, &scenario_config, &mut rng))
            .collect();
        let mut cluster = Self {
            buggy_node: rng.below(nodes.len()),
            nodes,
            scenario_config,
            rng,
            events: EventQueue::default(),
            now: 0,
            is_healed: false,
            lasting: None,
            network_partitions: BTreeSet::new(),
            node_with_lost_disk: None,
            safety: SafetyChecker::new(voters),
            bug,
            next_request: 0,
            next_value: 0,
            input_kind: InputKind::Other,
            last_value_before_heal: None,
            progress_offset: None,
            has_leader_since_heal: false,
            report: Report::default(),
            trace: is_traced.then(Vec::new),
        };
        for node in 0..cluster.nodes.len() {
            let at = cluster.rng.millis(500);
            cluster.events.push(at, Event::Start { node });
        }
        let scenario_config = &cluster.scenario_config;
        cluster.events.push(scenario_config.fault_interval_ms, Event::InjectFault);
        cluster.events.push(scenario_config.append_interval_ms, Event::Append);
        cluster.events.push(scenario_config.voter_change_interval_ms, Event::VoterChange);
        cluster.events.push(scenario_config.snapshot_interval_ms, Event::Snapshot);
        cluster.events.push(scenario_config.faults_end_at, Event::Heal);
        cluster
    }

    pub(crate) fn into_report(self) -> Report {
        self.report
    }

    /// The trace, oldest event first.
    pub(crate) fn trace(&self) -> String {
        let mut string = format!("{:#?}\n", self.scenario_config);
        for line in self.trace.iter().flatten() {
            writeln!(string, "{line}").expect("writing to a string cannot fail");
        }
        string
    }

    pub(crate) fn trace_event(&mut self, line: impl FnOnce(&Self) -> String) {
        if self.trace.is_some() {
            let line = format!("{:>6} {}", self.now, line(self));
            self.trace.get_or_insert_default().push(line);
        }
    }

    pub(crate) fn bug_of(&self, node: usize) -> Option<InjectedBug> {
        self.bug.filter(|_| node == self.buggy_node)
    }

    /// Runs events up to time `end`, or until the cluster has made progress after the faults.
    pub(crate) fn run_until(&mut self, end: i64) -> Result<(), String> {
        while let Some((at, event)) = self.events.pop(end) {
            self.now = at;
            self.input_kind = InputKind::Other;
            self.handle_event(event)?;
            if self.lasting.is_none() && self.has_made_progress() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn run(&mut self) -> Result<(), String> {
        self.run_until(self.scenario_config.progress_deadline)?;
        let log_may_differ_from_disk =
            self.bug.is_some_and(InjectedBug::makes_log_differ_from_disk);
        for node in self.nodes.iter().filter(|_| !log_may_differ_from_disk) {
            check_log_matches_disk(node)?;
        }
        self.safety.check_committed_retained(&self.nodes)?;
        self.report.recovery_ms = self.now - self.scenario_config.faults_end_at;
        // Repairing one cause of a stuck cluster may reveal another. A replica with a long log to
        // fetch gets more time as long as it makes progress.
        let mut previous: Option<Vec<i64>> = None;
        for _ in 0..MAX_EXTENSIONS {
            if self.has_made_progress() {
                return Ok(());
            }
            let high_watermarks = self.high_watermarks();
            if let Some(stuck) = self.stuck_reason() {
                if !self.nodes.iter().any(Node::behaves_like_kafka) {
                    return Err(format!("no node is Kafka's, but the cluster is stuck: {stuck:?}"));
                }
                self.report.is_stuck = true;
                self.trace_event(|_| format!("stuck   {stuck:?}"));
                self.repair(stuck)?;
            } else if self.has_leader_since_heal
                && previous
                    .is_some_and(|before| !self.high_watermarks_advanced(&before, &high_watermarks))
            {
                break;
            }
            previous = Some(high_watermarks);
            self.run_until(self.now + RUN_EXTENSION_MS)?;
        }
        if self.has_made_progress() {
            return Ok(());
        }
        let node_states: Vec<_> = self.nodes.iter().map(|node| self.describe(node.index)).collect();
        Err(format!("no progress to {:?}: {node_states:#?}", self.progress_offset))
    }

    /// Why the cluster is stuck, if it is.
    fn stuck_reason(&self) -> Option<StuckReason> {
        stuck_reason(&self.nodes).filter(|stuck| match stuck {
            StuckReason::RemovedVoterIsAhead(_) | StuckReason::PreVotesRejected(_) => true,
            StuckReason::AheadOfLeaderEpoch(nodes) => self.has_made_progress_except(nodes),
        })
    }

    pub(crate) fn describe(&self, index: usize) -> String {
        let node = &self.nodes[index];
        let Some(replica) = &node.replica else { return format!("node {index} is down") };
        let state = replica.inspect().state();
        format!(
            "node {index} {:?} in {} of {:?}, log {}..{} of {} committed to {}, voters {:?}",
            state.kind(),
            state.epoch(),
            state.leader_id(),
            replica.log().start_offset(),
            replica.log().end_offset(),
            replica.log().last_fetched_epoch(),
            replica.log().high_watermark(),
            replica.control_log().voters().ids().collect::<Vec<_>>(),
        )
    }

    /// Sets `progress_offset` once a record that was sent after the faults is committed.
    pub(crate) fn update_progress_offset(&mut self) {
        if let Some(last) = self.last_value_before_heal.filter(|_| self.progress_offset.is_none()) {
            self.progress_offset = self.safety.committed_offset_after_value(last);
        }
    }

    fn has_made_progress(&self) -> bool {
        self.has_made_progress_except(&[])
    }

    /// Whether every node outside `except` has a high watermark of at least `progress_offset`.
    fn has_made_progress_except(&self, except: &[usize]) -> bool {
        let Some(progress_offset) = self.progress_offset else { return false };
        self.nodes.iter().filter(|node| !except.contains(&node.index)).all(|node| {
            node.replica
                .as_ref()
                .is_some_and(|replica| replica.log().high_watermark() >= progress_offset)
        })
    }

    /// The high watermark of each node; -1 if the node is down.
    fn high_watermarks(&self) -> Vec<i64> {
        let high_watermark =
            |node: &Node| node.replica.as_ref().map(|it| it.log().high_watermark());
        self.nodes.iter().map(|node| high_watermark(node).unwrap_or(-1)).collect()
    }

    /// Whether the high watermark of every node has reached `progress_offset` or has advanced.
    fn high_watermarks_advanced(&self, before: &[i64], now: &[i64]) -> bool {
        let progress_offset = self.progress_offset.unwrap_or(i64::MAX);
        before.iter().zip(now).all(|(before, now)| *now >= progress_offset || now > before)
    }

    /// The index of the leader with the highest epoch, if any node considers itself the leader.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |node: &&Node| {
            let replica = node.replica.as_ref();
            replica.is_some_and(|it| matches!(it.inspect().state(), EpochState::Leader(_)))
        };
        let epoch_of = |node: &&Node| node.replica.as_ref().map(Replica::epoch);
        self.nodes.iter().filter(leads).max_by_key(epoch_of).map(|node| node.index)
    }

    /// Checks that a leader is elected within [`ELECTION_DEADLINE_MS`] after the faults end.
    fn check_leader(&mut self) -> Result<(), String> {
        self.has_leader_since_heal |= self.leader().is_some();
        if self.is_healed && self.has_leader_since_heal {
            self.report.election_ms.get_or_insert(self.now - self.scenario_config.faults_end_at);
        }
        let is_late = self.now - self.scenario_config.faults_end_at > ELECTION_DEADLINE_MS;
        if self.is_healed
            && is_late
            && self.lasting.is_none()
            && !self.has_leader_since_heal
            && stuck_reason(&self.nodes).is_none()
        {
            let states = self.nodes.iter().map(|node| self.describe(node.index));
            return Err(format!("there is no leader: {:#?}", states.collect::<Vec<_>>()));
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event) -> Result<(), String> {
        let to = match event {
            Event::Timer { node } => Some(node),
            Event::Request { to, .. } | Event::Response { to, .. } => Some(to),
            Event::Flushed { node, .. } if self.nodes[node].blocked_at.is_some() => Some(node),
            _ => None,
        };
        if let Some(to) = to {
            let until = self.nodes[to].paused_until;
            if until > self.now || self.nodes[to].blocked_at.is_some() {
                if matches!(event, Event::Timer { .. }) {
                    self.nodes[to].timer_at = Some(until);
                }
                self.events.push(until, event);
                return Ok(());
            }
        }
        match event {
            Event::Timer { node } => self.fire_timer(node),
            Event::Request { from, to, correlation, request } => {
                self.on_request(from, to, correlation, request)
            }
            Event::Response { from, to, correlation, response } => {
                self.on_response(from, to, correlation, response)
            }
            Event::Flushed { node, incarnation, end_offset } => {
                self.on_flushed(node, incarnation, end_offset)
            }
            Event::Unblock { node } => {
                // The input before the slow write is checked only now, and may have been a response.
                self.input_kind = InputKind::FromLeader;
                self.execute_effects(node)
            }
            Event::Start { node } => self.start(node),
            Event::InjectFault => self.inject_fault(),
            Event::Append => {
                self.check_leader()?;
                self.client_append()
            }
            Event::VoterChange => self.run_admin_client(),
            Event::Snapshot => self.snapshot(),
            Event::Heal => {
                self.has_leader_since_heal = false;
                self.heal()
            }
        }
    }
}

fn new_node(
    index: usize,
    voters: &VoterSet,
    scenario_config: &ScenarioConfig,
    rng: &mut Rng,
) -> Node {
    let static_voters =
        if scenario_config.voter_source.is_static() { voters.clone() } else { VoterSet::empty() };
    let mut disk = Disk::new(key(index), static_voters);
    if !scenario_config.voter_source.is_static()
        && (index < scenario_config.voters || !scenario_config.observers_lack_voter_set)
    {
        let version = ControlRecord::KRaftVersion(KRaftVersion::LATEST);
        let control = vec![version, ControlRecord::Voters(voters.clone())];
        disk.snapshots.insert(OffsetAndEpoch::BOOTSTRAP, Snapshot { control, digest: 0 });
    }
    let clock_drift_ppm = rng.millis(scenario_config.max_clock_drift_ppm)
        - i64::from(scenario_config.max_clock_drift_ppm) / 2;
    let mut config = config(index, scenario_config.nodes, scenario_config.listeners);
    config.auto_join = scenario_config.auto_join;
    config.append_linger_ms = rng.below_u32(30);
    // If the run has nodes with old versions, half of the other nodes run the latest Kafka.
    let release = match rng.below_u32(1_000) {
        sample
            if sample < scenario_config.old_release_rate
                && scenario_config.voter_source == VoterSource::Configuration =>
        {
            Release::WithoutDirectoryIds
        }
        sample if sample < scenario_config.old_release_rate => Release::WithoutPreVotes,
        sample
            if sample < scenario_config.old_release_rate.midpoint(1_000)
                && scenario_config.old_release_rate > 0 =>
        {
            Release::LatestKafka
        }
        _ => Release::ThisCrate,
    };
    Node {
        index,
        release,
        config,
        disk,
        lost_disk: None,
        replica: None,
        incarnation: 0,
        random: Pcg64Mcg::new(u128::from(rng.below_u32(u32::MAX)) << 1 | 1),
        clock_drift_ppm,
        clock_origin_ms: rng.millis(1_000_000),
        paused_until: 0,
        blocked_at: None,
        pending_requests: BTreeMap::new(),
        in_flight: InFlightRequests::default(),
        timers: Timers::default(),
        state_machine: StateMachine::default(),
        prepared_appends: Vec::new(),
        snapshot_bytes_received: 0,
        timer_at: None,
        state: State { role: ReplicaRole::Unattached, epoch: 0, leader: None },
        transition_count: 0,
        observed: None,
        hidden_batches: BTreeMap::new(),
        hidden_end_offset: 0,
    }
}

//! Faults that do not heal.
//!
//! After its usual faults, such a run chooses a *core*: a majority of each voter set that may still
//! take effect. The nodes of the core and the links between them are healthy from then on. The other
//! nodes get the faults of the run's [`FaultKind`], and [`crate::progress`] judges the result.

use crate::clients::VoterChange;
use crate::cluster::Cluster;
use crate::disk::control_records;
use crate::event::Event;
use crate::progress::{Progress, RequestCounts};
use crate::replica_invariants::check_log_matches_disk;
use crate::rng::Rng;
use crate::scenario_config::ScenarioConfig;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::ControlRecord;
use std::collections::BTreeSet;

/// How long the faults last.
pub(crate) const DURATION_MS: i64 = 180_000;

/// The time between two observations of the cluster.
const TICK_MS: i64 = 100;

/// In a run with [`FaultKind::LargeSnapshot`], the nodes outside the core are down for this long.
const ABSENCE_MS: i64 = 10_000;

/// What goes wrong in a run. Up to `Mixed`, it concerns only the nodes outside the core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// The nodes that are down and the links that are cut stay so.
    Unchanged,
    Down,
    /// The nodes crash or shut down every few seconds.
    Restarts,
    /// The nodes are removed from the voters, and keep running. Half of them receive nothing, and so
    /// never learn of it.
    RemovedVoters,
    SlowPersist,
    /// A flush takes seconds, and either blocks its node or runs in the background.
    SlowFlush,
    /// A flush in the background never ends. Half of these nodes also reach only some peers.
    HungFlush,
    OnlySends,
    OnlyReceives,
    SomePeers,
    /// Each node has any of these faults, and each direction of its links may be cut.
    Mixed,
    /// Only the core runs, and 1% of the messages are lost.
    Loss,
    /// Only the core runs, and 5% of the messages are lost. The request timeout is 750 ms, as the
    /// guide advises.
    HeavyLoss,
    /// Only the core runs, and a round trip takes at least 300 ms.
    LongRoundTrips,
    /// The nodes outside the core need a snapshot of over 300 chunks, and 1% of the messages are lost.
    LargeSnapshot,
    /// Only the core runs, and each flush of a leader after its first commit takes four seconds, in
    /// the background.
    SlowLeader,
}

impl FaultKind {
    pub(crate) const ALL: [Self; 16] = [
        Self::Unchanged,
        Self::Down,
        Self::Restarts,
        Self::RemovedVoters,
        Self::SlowPersist,
        Self::SlowFlush,
        Self::HungFlush,
        Self::OnlySends,
        Self::OnlyReceives,
        Self::SomePeers,
        Self::Mixed,
        Self::Loss,
        Self::HeavyLoss,
        Self::LongRoundTrips,
        Self::LargeSnapshot,
        Self::SlowLeader,
    ];

    /// Consecutive seeds take the kinds in turn.
    pub(crate) fn of(seed: u64) -> Self {
        Self::ALL[usize::try_from(seed % Self::ALL.len() as u64).expect("a small number")]
    }

    /// Lost messages, per 1,000.
    pub(crate) const fn loss_rate(self) -> u32 {
        match self {
            Self::Loss | Self::LargeSnapshot => 10,
            Self::HeavyLoss => 50,
            _ => 0,
        }
    }

    /// The milliseconds that each message takes at least.
    pub(crate) const fn latency_ms(self) -> i64 {
        if matches!(self, Self::LongRoundTrips) { 150 } else { 0 }
    }
}

/// The lasting fault of a node, apart from its links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeFault {
    None,
    Down,
    Restarts,
    /// `rate` of 1,000 `Persist` effects block the node for `ms`.
    SlowPersist {
        ms: i64,
        rate: u32,
    },
    SlowFlush {
        ms: i64,
        is_blocking: bool,
    },
    HungFlush,
}

impl NodeFault {
    fn slow_persist(rng: &mut Rng) -> Self {
        let rate = if rng.chance(500) { 1_000 } else { 400 };
        Self::SlowPersist { ms: 1_000 + rng.millis(4_000), rate }
    }

    fn slow_flush(rng: &mut Rng) -> Self {
        Self::SlowFlush { ms: 1_000 + rng.millis(4_000), is_blocking: rng.chance(500) }
    }

    fn any(rng: &mut Rng) -> Self {
        let (persist, flush) = (Self::slow_persist(rng), Self::slow_flush(rng));
        let all = [Self::None, Self::Down, Self::Restarts, persist, flush, Self::HungFlush];
        all[rng.below(all.len())]
    }
}

/// The links of a node that are cut.
#[derive(Clone, Copy)]
enum CutLinks {
    None,
    Inbound,
    Outbound,
    All,
    SomePeers,
    SomeDirections,
}

impl CutLinks {
    /// Whether the link from a peer is cut, and whether the link to it is.
    fn draw(self, rng: &mut Rng) -> [bool; 2] {
        match self {
            Self::None => [false, false],
            Self::Inbound => [true, false],
            Self::Outbound => [false, true],
            Self::All => [true, true],
            Self::SomePeers => [rng.chance(500); 2],
            Self::SomeDirections => [rng.chance(300), rng.chance(300)],
        }
    }
}

/// The core of a run, and the faults around it.
#[derive(Debug)]
pub(crate) struct LastingFaults {
    pub(crate) kind: FaultKind,
    pub(crate) core: BTreeSet<usize>,
    /// By node index. A fault ends if its node joins the core.
    faults: Vec<NodeFault>,
    /// As pairs of sender and receiver. A cut ends if both nodes are in the core.
    cut_links: BTreeSet<(usize, usize)>,
    pub(crate) requests: RequestCounts,
}

impl LastingFaults {
    pub(crate) fn delivers(&self, from: usize, to: usize) -> bool {
        self.core.contains(&from) && self.core.contains(&to)
            || !self.cut_links.contains(&(from, to))
    }

    pub(crate) fn connects(&self, one: usize, other: usize) -> bool {
        self.delivers(one, other) && self.delivers(other, one)
    }
}

impl Cluster {
    /// A cluster for [`run_with_lasting_faults`](Self::run_with_lasting_faults). All its nodes behave
    /// like this crate, since a Kafka node has most of the stalls that the run looks for.
    pub(crate) fn for_lasting_faults(seed: u64, is_traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let config = ScenarioConfig { old_release_rate: 0, ..ScenarioConfig::new(&mut rng) };
        let mut cluster = Self::with_config(config, rng, None, is_traced);
        let timeout_ms = if FaultKind::of(seed) == FaultKind::HeavyLoss { 750 } else { 2_000 };
        cluster.nodes.iter_mut().for_each(|node| node.config.request_timeout_ms = timeout_ms);
        cluster
    }

    /// Runs the usual faults, and then lasting ones. Fails only if an invariant is violated.
    pub(crate) fn run_with_lasting_faults(&mut self, kind: FaultKind) -> Result<Progress, String> {
        let start = self.scenario_config.faults_end_at;
        self.run_until(start - 1)?;
        self.start_lasting_faults(kind)?;
        let mut progress = Progress::new(self);
        for elapsed_ms in (1..=DURATION_MS / TICK_MS).map(|tick| tick * TICK_MS) {
            self.run_until(start + elapsed_ms)?;
            self.now = start + elapsed_ms;
            // A voter change may have been under way, and a node may add itself.
            self.extend_core();
            self.continue_lasting_faults(kind, elapsed_ms)?;
            progress.observe(self, elapsed_ms);
        }
        let mut running = self.nodes.iter().filter(|node| node.blocked_at.is_none());
        running.try_for_each(check_log_matches_disk)?;
        self.safety.check_committed_retained(&self.nodes)?;
        Ok(progress)
    }

    pub(crate) fn fault_of(&self, index: usize) -> NodeFault {
        let has_committed_as_leader = || {
            let state = self.nodes[index].replica.as_ref().map(|it| it.inspect().state());
            matches!(state, Some(EpochState::Leader(leader)) if leader.high_watermark().is_some())
        };
        match &self.lasting {
            Some(lasting) if lasting.kind == FaultKind::SlowLeader && has_committed_as_leader() => {
                NodeFault::SlowFlush { ms: 4_000, is_blocking: false }
            }
            Some(lasting) if !lasting.core.contains(&index) => lasting.faults[index],
            _ => NodeFault::None,
        }
    }

    fn start_lasting_faults(&mut self, kind: FaultKind) -> Result<(), String> {
        // Three writes a second, and fetch responses that are large enough for a slow follower.
        self.scenario_config.append_interval_ms = 333;
        self.scenario_config.max_fetched_batches = 200;
        let mut lasting = LastingFaults {
            kind,
            core: BTreeSet::new(),
            faults: vec![NodeFault::None; self.nodes.len()],
            cut_links: BTreeSet::new(),
            requests: RequestCounts::default(),
        };
        self.add_majorities(&mut lasting.core);
        if kind == FaultKind::Unchanged {
            lasting.cut_links.clone_from(&self.network_partitions);
        }
        for index in (0..self.nodes.len()).filter(|index| !lasting.core.contains(index)) {
            let (fault, cut_links) = self.draw_faults(kind, index);
            lasting.faults[index] = fault;
            for peer in (0..self.nodes.len()).filter(|peer| *peer != index) {
                let links = [(peer, index), (index, peer)].into_iter();
                let links = links.zip(cut_links.draw(&mut self.rng));
                lasting.cut_links.extend(links.filter(|(_, is_cut)| *is_cut).map(|(link, _)| link));
            }
            if fault == NodeFault::Down {
                self.crash(index)?;
            }
        }
        self.trace_event(|_| format!("lasting {lasting:?}"));
        self.lasting = Some(lasting);
        Ok(())
    }

    fn draw_faults(&mut self, kind: FaultKind, index: usize) -> (NodeFault, CutLinks) {
        let rng = &mut self.rng;
        let is_cut = rng.chance(500);
        let maybe = |cut_links| if is_cut { cut_links } else { CutLinks::None };
        match kind {
            FaultKind::Unchanged if self.nodes[index].replica.is_some() => {
                (NodeFault::None, CutLinks::None)
            }
            FaultKind::Unchanged | FaultKind::LargeSnapshot => (NodeFault::Down, CutLinks::None),
            // A process that is down refuses connections. A machine that is down is silent.
            FaultKind::Down
            | FaultKind::Loss
            | FaultKind::HeavyLoss
            | FaultKind::LongRoundTrips
            | FaultKind::SlowLeader => (NodeFault::Down, maybe(CutLinks::All)),
            FaultKind::Restarts => (NodeFault::Restarts, CutLinks::None),
            FaultKind::RemovedVoters => (NodeFault::None, maybe(CutLinks::Inbound)),
            FaultKind::SlowPersist => (NodeFault::slow_persist(rng), CutLinks::None),
            FaultKind::SlowFlush => (NodeFault::slow_flush(rng), CutLinks::None),
            FaultKind::HungFlush => (NodeFault::HungFlush, maybe(CutLinks::SomePeers)),
            FaultKind::OnlySends => (NodeFault::None, CutLinks::Inbound),
            FaultKind::OnlyReceives => (NodeFault::None, CutLinks::Outbound),
            FaultKind::SomePeers => (NodeFault::None, CutLinks::SomePeers),
            FaultKind::Mixed => (NodeFault::any(rng), maybe(CutLinks::SomeDirections)),
        }
    }

    /// Adds random voters to `core`, until it has a majority of the committed voter set and of each
    /// uncommitted one.
    fn add_majorities(&mut self, core: &mut BTreeSet<usize>) {
        let committed = self.safety.committed_offset();
        let uncommitted = self.nodes.iter().flat_map(|node| {
            node.disk.log.iter().rev().take_while(|batch| batch.base_offset >= committed)
        });
        let records = uncommitted.filter_map(control_records).flatten();
        let voter_sets = records.filter_map(|record| match record {
            ControlRecord::Voters(voters) => Some(voters),
            _ => None,
        });
        for voters in voter_sets.chain([&self.safety.voters]) {
            let is_voter = |index: &usize| voters.is_voter(&self.nodes[*index].key());
            let (members, mut others): (Vec<_>, Vec<_>) =
                (0..self.nodes.len()).filter(is_voter).partition(|index| core.contains(index));
            for _ in members.len()..voters.majority() {
                core.insert(others.swap_remove(self.rng.below(others.len())));
            }
        }
    }

    fn extend_core(&mut self) {
        let mut lasting = self.lasting.take().expect("the faults have started");
        let before = lasting.core.clone();
        self.add_majorities(&mut lasting.core);
        for &node in lasting.core.difference(&before) {
            self.events.push(self.now, Event::Start { node });
            if lasting.faults[node] == NodeFault::HungFlush {
                let incarnation = self.nodes[node].incarnation;
                let end_offset = self.nodes[node].disk.end_offset();
                self.events.push(self.now, Event::Flushed { node, incarnation, end_offset });
            }
            self.trace_event(|_| format!("lasting node {node} joins the core"));
        }
        self.lasting = Some(lasting);
    }

    fn continue_lasting_faults(&mut self, kind: FaultKind, elapsed_ms: i64) -> Result<(), String> {
        for index in 0..self.nodes.len() {
            if self.fault_of(index) == NodeFault::Restarts && self.rng.chance(30) {
                if self.rng.chance(500) { self.crash(index)? } else { self.shut_down(index) }
            }
        }
        match kind {
            FaultKind::RemovedVoters if elapsed_ms % 2_000 == 0 => self.remove_voter_outside_core(),
            FaultKind::LargeSnapshot if elapsed_ms == ABSENCE_MS => self.start_downloads(),
            _ => Ok(()),
        }
    }

    fn remove_voter_outside_core(&mut self) -> Result<(), String> {
        let (Some(leader), Some(lasting)) = (self.leader(), &self.lasting) else { return Ok(()) };
        let voter = self.nodes.iter().find(|node| {
            !lasting.core.contains(&node.index) && self.safety.voters.is_voter(&node.key())
        });
        let Some(change) = voter.map(|node| VoterChange::Remove(node.key())) else { return Ok(()) };
        self.send_voter_change(leader, &change)
    }

    /// The nodes that run delete their logs, and the others return.
    fn start_downloads(&mut self) -> Result<(), String> {
        (0..self.nodes.len()).try_for_each(|index| self.make_snapshot(index, true))?;
        self.lasting.as_mut().expect("the faults have started").faults.fill(NodeFault::None);
        for index in 0..self.nodes.len() {
            self.nodes[index].config.fetch_snapshot_max_bytes = 8;
            self.start(index)?;
        }
        Ok(())
    }
}

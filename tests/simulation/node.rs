//! A node: a replica, its disk, its clock and its state machine.

use crate::disk::Disk;
use crate::in_flight::InFlightRequests;
use crate::limits::Timers;
use crate::rng::Rng;
use crate::transitions::State;
use kafka_coordination::Monotonic;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::message::{LogBatch, Node as Address, Request};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, ListenerName, ReplicaKey, SupportedVersions, VoterNode,
};
use kafka_coordination::kraft::{Correlation, QuorumConfig, Replica, ReplicaConfig};
use rand_pcg::Pcg64Mcg;
use std::collections::BTreeMap;

/// The controller listener, on which nodes connect to each other.
pub(crate) const LISTENER: &str = "CONTROLLER";

/// The port of that listener in the bootstrap servers, and until a node moves.
pub(crate) const FIRST_PORT: u16 = 9_000;

/// A request that awaits a replica's response.
#[derive(Clone, Debug)]
pub(crate) struct PendingRequest {
    /// The sender's index and the correlation id; `None` for the admin client.
    pub(crate) sender: Option<(usize, Correlation)>,
    /// The request; `None` for a voter change of the admin client.
    pub(crate) request: Option<Request>,
    /// The arrival time, on the replica's clock.
    pub(crate) received_at: Monotonic,
}

/// The state machine of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StateMachine {
    /// The offset of the next record to apply.
    pub(crate) next_offset: i64,
    /// The digest of the applied records.
    pub(crate) digest: u64,
    /// The leader id and epoch of the last leader change notification.
    pub(crate) leader: Option<(Option<i32>, i32)>,
}

/// The replica's state at its last invariant check since the node started.
#[derive(Clone, Debug)]
pub(crate) struct ObservedState {
    pub(crate) state: State,
    /// The number of transitions so far.
    pub(crate) transition_count: u64,
    pub(crate) voted_key: Option<ReplicaKey>,
    pub(crate) leader_endpoint_count: usize,
    /// The high watermarks of the epoch state and of the log.
    pub(crate) high_watermark: Option<i64>,
    pub(crate) log_high_watermark: i64,
    pub(crate) is_observer: bool,
    /// The deadline of a follower's fetch timeout.
    pub(crate) fetch_deadline: Option<Monotonic>,
}

/// The software release of a node: the protocol versions that it supports, and whether it behaves
/// like Apache Kafka where this crate deviates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    /// Versions without directory ids and endpoints (before KIP-853).
    WithoutDirectoryIds,
    /// Versions without pre-votes (KIP-996) and without high watermarks in fetches (KIP-1166).
    WithoutPreVotes,
    /// The latest versions, with Kafka's behaviour. The two older releases also behave like Kafka.
    LatestKafka,
    /// The latest versions, with the crate's behaviour.
    ThisCrate,
}

pub(crate) struct Node {
    pub(crate) index: usize,
    pub(crate) release: Release,
    pub(crate) config: ReplicaConfig,
    pub(crate) disk: Disk,
    /// The replica key and the flushed end offset of the disk that the node has lost.
    pub(crate) lost_disk: Option<(ReplicaKey, i64)>,
    pub(crate) replica: Option<Replica>,
    /// The number of times that the node has started.
    pub(crate) incarnation: u64,
    pub(crate) random: Pcg64Mcg,
    /// The drift of the node's clock in parts per million, and the clock's value at time 0.
    pub(crate) clock_drift_ppm: i64,
    pub(crate) clock_origin_ms: i64,
    /// Timer events and messages are delayed until this time.
    pub(crate) paused_until: i64,
    /// The time of the input whose effects wait for a slow write, on the node's clock. The replica
    /// gets no other input until they are executed.
    pub(crate) blocked_at: Option<Monotonic>,
    pub(crate) pending_requests: BTreeMap<RequestId, PendingRequest>,
    pub(crate) in_flight: InFlightRequests,
    pub(crate) timers: Timers,
    pub(crate) state_machine: StateMachine,
    /// The first offset, the last offset and the time of each `prepare_append` call whose records are
    /// not appended yet.
    pub(crate) prepared_appends: Vec<(i64, i64, Monotonic)>,
    /// The number of snapshot bytes received so far.
    pub(crate) snapshot_bytes_received: usize,
    /// The simulation time at which `handle_timeout` is called next.
    pub(crate) timer_at: Option<i64>,
    /// The state after the last recorded transition, and the transition count since the start.
    pub(crate) state: State,
    pub(crate) transition_count: u64,
    /// `None` between the node's start and its first invariant check.
    pub(crate) observed: Option<ObservedState>,
    /// For `InjectedBug::SkipsReplacedControlRecords`: the batches whose control records are hidden
    /// from the replica, and the offset below which they are hidden.
    pub(crate) hidden_batches: BTreeMap<i64, LogBatch>,
    pub(crate) hidden_end_offset: i64,
}

/// The directory id of a node's `disk`th disk, counted from 0.
pub(crate) fn directory_id(index: usize, disk: u32) -> DirectoryId {
    let bits = 0xd000_0000_0000_0000_0000_0000_0000_0001_u128;
    DirectoryId::from_u128(bits + index as u128 + (u128::from(disk) << 32)).expect("not zero")
}

pub(crate) fn id(index: usize) -> i32 {
    i32::try_from(index).expect("few nodes") + 1
}

/// The replica key of a node on its first disk.
pub(crate) fn key(index: usize) -> ReplicaKey {
    ReplicaKey::new(id(index), directory_id(index, 0))
}

pub(crate) fn endpoints(index: usize, listeners: usize) -> Endpoints {
    endpoints_at(index, listeners, FIRST_PORT)
}

pub(crate) fn endpoints_at(index: usize, listeners: usize, port: u16) -> Endpoints {
    let all = [(LISTENER, port), ("SECOND", port + 1)];
    let known = all.into_iter().take(listeners);
    Endpoints::new(known.map(|(name, port)| Endpoint::new(name, format!("n{index}"), port)))
}

pub(crate) fn voter(index: usize, listeners: usize) -> VoterNode {
    VoterNode {
        key: key(index),
        endpoints: endpoints(index, listeners),
        supported_versions: SupportedVersions::ALL,
    }
}

/// The node as a static voter.
pub(crate) fn static_voter(index: usize) -> VoterNode {
    VoterNode {
        key: ReplicaKey::without_directory(id(index)),
        supported_versions: SupportedVersions::ONLY_V0,
        ..voter(index, 1)
    }
}

/// The index of the node at an address.
pub(crate) fn index_of(address: &Address) -> usize {
    address.host.as_str()[1..].parse().expect("a host name is `n` and the node index")
}

pub(crate) fn config(index: usize, nodes: usize, listeners: usize) -> ReplicaConfig {
    let quorum =
        QuorumConfig::new(Some(id(index)), directory_id(index, 0), endpoints(index, listeners));
    let mut config = ReplicaConfig::new(quorum, "cluster", ListenerName::new(LISTENER));
    let bootstrap = (0..nodes).map(|index| Address {
        id: -2 - i32::try_from(index).expect("few nodes"),
        host: format!("n{index}").as_str().into(),
        port: FIRST_PORT,
    });
    config.bootstrap = bootstrap.collect();
    config.request_timeout_ms = 1_500;
    config.fetch_snapshot_max_bytes = 1_000;
    config
}

/// Gives a node timeouts and limits of its own, as during a rolling change of the config.
pub(crate) fn vary(config: &mut ReplicaConfig, rng: &mut Rng) {
    config.quorum.election_timeout_ms = 600 + rng.below_u32(600);
    config.quorum.fetch_timeout_ms = 1_500 + rng.below_u32(1_000);
    config.request_timeout_ms = 1_000 + rng.below_u32(1_000);
    config.fetch_max_wait_ms = 200 + rng.below_u32(500);
    config.election_backoff_max_ms = 300 + rng.below_u32(1_000);
    config.retry_backoff_ms = 5 + rng.below_u32(40);
    config.fetch_snapshot_max_bytes = 500 << rng.below(4);
    // A batch then has the records of several appends, which take 15 bytes each.
    config.append_linger_ms = rng.below_u32(300);
    config.max_batch_bytes = 110 + rng.below(150);
}

impl Node {
    /// The node's clock at simulation time `now`.
    pub(crate) fn clock(&self, now: i64) -> Monotonic {
        Monotonic::from_millis(self.clock_origin_ms + now + now * self.clock_drift_ppm / 1_000_000)
    }

    /// The first simulation time at which the node's clock shows `clock`.
    pub(crate) fn simulation_time(&self, clock: Monotonic, now: i64) -> i64 {
        let wait = clock.millis_since(self.clock(now));
        now + (wait * 1_000_000)
            .div_euclid(1_000_000 + self.clock_drift_ppm)
            .max(i64::from(wait > 0))
    }

    pub(crate) fn id(&self) -> i32 {
        id(self.index)
    }

    /// The port that the node advertises for [`LISTENER`].
    pub(crate) fn port(&self) -> u16 {
        self.config.quorum.local_endpoints.get(&self.config.listener).expect("it listens").port
    }

    /// Whether the node behaves like Kafka where the crate deviates.
    pub(crate) fn behaves_like_kafka(&self) -> bool {
        self.release != Release::ThisCrate
    }

    /// Whether the node rejects pre-votes in its epoch even if the leader is gone. Kafka's follower
    /// does so after its first fetch.
    pub(crate) fn rejects_pre_votes(&self) -> bool {
        let state = self.replica.as_ref().map(|replica| replica.inspect().state());
        self.behaves_like_kafka()
            && matches!(state, Some(EpochState::Follower(state)) if state.has_fetched_from_leader())
    }

    pub(crate) fn key(&self) -> ReplicaKey {
        self.config.quorum.local_key().expect("it has an id")
    }

    /// Whether the node's log has removed it from the voters, and the node does not know that to be
    /// committed.
    pub(crate) fn has_uncommitted_removal(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        let (control, committed) = (replica.control_log(), replica.log().committed_offset());
        let sets: Vec<_> = control.voter_sets().collect();
        let last_committed = sets.iter().rposition(|(offset, _)| *offset < committed).unwrap_or(0);
        control.voters().get(self.id()).is_none()
            && sets[last_committed..].iter().any(|(_, voters)| voters.is_voter(&self.key()))
    }

    /// Whether the node asks for votes when it has no leader.
    pub(crate) fn starts_elections(&self) -> bool {
        self.is_voter() || !self.behaves_like_kafka() && self.has_uncommitted_removal()
    }

    /// Whether the node is a voter according to its own log.
    pub(crate) fn is_voter(&self) -> bool {
        let voters = self.replica.as_ref().map(|replica| replica.control_log().voters());
        voters.is_some_and(|voters| voters.is_voter(&self.key()))
    }
}

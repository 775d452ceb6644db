//! The replica: it takes part in elections, replicates the log, and tracks the high watermark.

// Rustdoc shows the methods of `Replica` in this order, which is the order in which a host needs
// them.
mod lifecycle;

mod peers;

mod election;

mod epoch_limit;

mod follower;

mod leader;

mod writes;

mod snapshots;

mod listener;

mod voter_changes;

mod stats;

mod invariants;

mod mistakes;

pub use lifecycle::{ResignError, StartReplicaError, Storage};
pub use stats::ReplicaStats;
pub use writes::ReplicaAppendError;

use crate::events::CallCheck;
use crate::kraft::config::ReplicaConfig;
use crate::kraft::effect::ReplicaEffect;
use crate::kraft::epoch::ReplicaRole;
use crate::kraft::log::{ControlLog, EpochStartError, LogIndex, LogVoters};
use crate::kraft::quorum::{QuorumState, TransitionError};
use crate::random::Random;
use crate::time::Monotonic;
use alloc::collections::VecDeque;
use epoch_limit::EpochLimit;
use leader::{DelayedFetches, RejectedFetches};
use lifecycle::Shutdown;
use listener::ListenerContext;
use mistakes::Call;
use peers::Connections;
use snapshots::SnapshotDownload;
use stats::Counters;
use thiserror::Error;
use voter_changes::LeaderOnlyState;

/// Why a replica cannot continue: its own log or its peers contradict its state. It sends no
/// responses and does nothing from then on, and the host drops it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Fatal {
    /// The leader's log diverges from the local log below the high watermark.
    #[error(
        "the leader's log diverges from this one at {offset}, below the high watermark {high_watermark}"
    )]
    Diverged {
        /// The offset at which the logs diverge.
        offset: i64,
        /// The offset below which the local log is committed.
        high_watermark: i64,
    },
    /// A peer has responded with `CLUSTER_AUTHORIZATION_FAILED`.
    #[error("the replica is not authorised")]
    Unauthorised,
    /// A batch is not contiguous with the log.
    #[error("a batch at {base_offset} does not continue a log that ends at {end_offset}")]
    Gap {
        /// The batch's first offset.
        base_offset: i64,
        /// The log end offset.
        end_offset: i64,
    },
    /// The state machine needs records that were deleted, and there is no snapshot.
    #[error("offset {offset} is gone, and there is no snapshot")]
    SnapshotMissing {
        /// The offset.
        offset: i64,
    },
    /// The protocol demands a transition that is not possible.
    #[error("a transition is not possible: {0}")]
    Transition(#[from] TransitionError),
    /// The control records that start an epoch cannot be built.
    #[error("the epoch cannot be started: {0}")]
    EpochStart(#[from] EpochStartError),
}

/// The current time and the random number generator of one call.
struct Context<'a> {
    now: Monotonic,
    random: &'a mut dyn Random,
}

/// One replica of the metadata quorum. Kafka: `KafkaRaftClient`.
///
/// The host passes in requests, responses, the time and the outcomes of I/O. After each input, it
/// executes the effects that [`poll_effect`](Self::poll_effect) returns, in order.
/// [`next_deadline`](Self::next_deadline) returns when to call
/// [`handle_timeout`](Self::handle_timeout); calling it early or twice is harmless. Pass in all
/// received messages before calling `handle_timeout`: a timeout that is due takes effect even if an
/// unprocessed response would have prevented it.
///
/// # Epochs of peers
///
/// A replica adopts any later epoch up to 2^30 from a request, and up to 1.5 × 2^30 from a response.
/// Beyond that it adopts 10,000 epochs at once, and then about one per second, so that a faulty peer
/// cannot use up the epochs. A request that is further ahead gets `UNKNOWN_LEADER_EPOCH`, and such a
/// response counts as failed.
///
/// # A host
///
/// This example host runs the only voter of a quorum, and keeps its log in a vector. It handles
/// every effect, and reports the completion of those that the replica [waits for](Self::waits_for).
/// The repository's `examples/kraft.rs` has a quorum of three in one process, and
/// `examples/controller` is a host with sockets and files. With the feature `wire`, `wire::kraft`
/// converts the messages from and to bytes.
///
/// ```
/// use kafka_coordination::kraft::format::DynamicVoters;
/// use kafka_coordination::kraft::log::{
///     ControlLog, ControlRecord, LogIndex, OffsetAndEpoch, SnapshotReader,
/// };
/// use kafka_coordination::kraft::message::{LogBatch, Node, Response};
/// use kafka_coordination::kraft::voters::{
///     KRaftVersion, ListenerName, SupportedVersions, VoterSet,
/// };
/// use kafka_coordination::kraft::{QuorumConfig, Replica, ReplicaConfig, ReplicaEffect, Storage};
/// use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};
///
/// type Failure = Box<dyn std::error::Error>;
///
/// struct Host {
///     replica: Replica,
///     random: SeededRandom,
///     now: Monotonic,
///     /// The disk: the log, and the snapshot that is being received.
///     log: Vec<LogBatch>,
///     snapshot: Vec<u8>,
///     /// The state machine: all committed batches.
///     applied: Vec<LogBatch>,
/// }
///
/// impl Host {
///     /// Executes the effects in order. Reporting a completion may queue further effects.
///     fn execute_effects(&mut self) -> Result<(), Failure> {
///         let (replica, random, now) = (&mut self.replica, &mut self.random, self.now);
///         while let Some(effect) = replica.poll_effect() {
///             match effect {
///                 // A real host writes the quorum-state file here, and syncs it.
///                 ReplicaEffect::Persist(_election) => {}
///                 // A real host encodes the batch with `encode_log_batch`.
///                 ReplicaEffect::Append(batch) => self.log.push(batch),
///                 // A real host syncs the log first.
///                 ReplicaEffect::Flush { end_offset } => replica.flushed(end_offset, random, now),
///                 ReplicaEffect::Truncate { end_offset } => {
///                     self.log.retain(|batch| batch.last_offset < end_offset);
///                     let start = replica.log().start_offset();
///                     let end = self.log.last().map_or(start, |batch| batch.last_offset + 1);
///                     replica.truncated(end, random, now);
///                 }
///
///                 ReplicaEffect::Deliver { from, to } => {
///                     let is_new = |batch: &&LogBatch| (from..to).contains(&batch.base_offset);
///                     self.applied.extend(self.log.iter().filter(is_new).cloned());
///                     replica.applied(to, random, now);
///                 }
///                 // The snapshot replaces the state machine's content. The bootstrap checkpoint,
///                 // which comes first, has nothing for this state machine.
///                 ReplicaEffect::LoadSnapshot(id) => {
///                     self.applied.clear();
///                     replica.applied(id.offset, random, now);
///                 }
///
///                 // A snapshot download: the leader has deleted the records to be fetched.
///                 ReplicaEffect::OpenSnapshot(_) | ReplicaEffect::DropSnapshot => {
///                     self.snapshot.clear();
///                 }
///                 ReplicaEffect::WriteSnapshot(bytes) => self.snapshot.extend_from_slice(&bytes),
///                 ReplicaEffect::InstallSnapshot(id) => {
///                     let records = SnapshotReader::open(&self.snapshot)?.control_records()?;
///                     self.log.clear();
///                     replica.snapshot_installed(id, records, random, now);
///                 }
///
///                 // A real host sends the request. Here no other node can be reached.
///                 ReplicaEffect::Send { correlation, .. } => {
///                     let failed = Response::Failed(ErrorCode::BrokerNotAvailable);
///                     replica.handle_response(correlation, failed, random, now);
///                 }
///                 // A real host sends the response to the sender of the request.
///                 ReplicaEffect::Reply { .. } => {}
///
///                 // Notifications that a host may use.
///                 ReplicaEffect::StartEpoch { .. }
///                 | ReplicaEffect::HighWatermark(_)
///                 | ReplicaEffect::LeaderChanged { .. }
///                 | ReplicaEffect::ShutdownCompleted { .. } => {}
///                 effect => return Err(format!("this host is older than {effect:?}").into()),
///             }
///         }
///         Ok(())
///     }
///
///     /// Executes effects and due timeouts. Call it after each input, and at each deadline.
///     fn run_due(&mut self) -> Result<(), Failure> {
///         self.execute_effects()?;
///         while self.replica.next_deadline().is_some_and(|deadline| deadline <= self.now) {
///             self.replica.handle_timeout(&mut self.random, self.now);
///             self.execute_effects()?;
///         }
///         Ok(())
///     }
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // The disk of a new node: the bootstrap checkpoint, with the voters that it was formatted with.
/// let listener = ListenerName::new("CONTROLLER");
/// let initial_voters: DynamicVoters = "1@localhost:9093:AAAAAAAAAAcAAAAAAAAAZQ".parse()?;
/// let voters = initial_voters.to_voter_set(&listener);
/// let local = voters.get(1).ok_or("not a voter")?.clone();
/// let mut log = LogIndex::new();
/// log.add_snapshot(OffsetAndEpoch::BOOTSTRAP);
/// let mut control = ControlLog::new(VoterSet::empty());
/// let level = ControlRecord::KRaftVersion(KRaftVersion::V1);
/// control.load_snapshot(0, [level, ControlRecord::Voters(voters)])?;
/// let storage = Storage { election: None, log, control };
///
/// let quorum = QuorumConfig {
///     local_id: Some(local.key.id),
///     local_directory_id: local.key.directory_id.ok_or("no directory id")?,
///     local_endpoints: local.endpoints,
///     supported_versions: SupportedVersions::ALL,
///     election_timeout_ms: 1_000,
///     fetch_timeout_ms: 2_000,
/// };
/// let mut config = ReplicaConfig::new(quorum, "cluster", listener);
/// config.bootstrap = vec![Node { id: -2, host: "localhost".into(), port: 9093 }];
///
/// let (mut random, now) = (SeededRandom::new(1), Monotonic::from_millis(0));
/// let replica = Replica::start(config, storage, &mut random, now)?;
/// let (log, snapshot, applied) = (Vec::new(), Vec::new(), Vec::new());
/// let mut host = Host { replica, random, now, log, snapshot, applied };
/// host.run_due()?;
///
/// // The only voter is the leader. It writes a batch after the linger time of 25 ms.
/// let epoch = host.replica.epoch();
/// let last_offset = host.replica.prepare_append(epoch, vec!["a record".into()], host.now)?;
/// host.replica.schedule_append(host.now)?;
/// host.now = host.now.saturating_add(25);
/// host.run_due()?;
/// assert_eq!(host.replica.log().high_watermark(), last_offset + 1, "it is committed");
/// assert_eq!(host.applied.last().map(|batch| batch.last_offset), Some(last_offset));
/// assert_eq!(host.replica.waits_for().next(), None);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[doc(alias("KafkaRaftClient", "RaftClient"))]
pub struct Replica {
    config: ReplicaConfig,
    quorum: QuorumState,
    epoch_limit: EpochLimit,
    log: LogIndex,
    /// The offset up to which the log is durable, exclusive.
    flushed_offset: i64,
    /// The end offset of the last `Flush` effect.
    flush_requested_offset: i64,
    /// The truncation or snapshot installation whose completion the host has not reported yet.
    pending_log_change: Option<ReplicaEffect>,
    control_log: ControlLog,
    connections: Connections,
    leader_state: Option<LeaderOnlyState>,
    snapshot_download: Option<SnapshotDownload>,
    delayed_fetches: DelayedFetches,
    rejected_fetches: Option<RejectedFetches>,
    listener_context: ListenerContext,
    shutdown: Option<Shutdown>,
    /// The next deadline; `None` if no timer is running.
    next_poll: Option<Monotonic>,
    effects: VecDeque<ReplicaEffect>,
    fatal: Option<Fatal>,
    counters: Counters,
    host_calls: CallCheck<Call>,
}

impl Replica {
    /// The replica's role in its epoch.
    pub const fn role(&self) -> ReplicaRole {
        self.quorum.state().kind()
    }

    /// The replica's epoch.
    pub const fn epoch(&self) -> i32 {
        self.quorum.epoch()
    }

    /// The epoch's leader, if it is known.
    pub const fn leader_id(&self) -> Option<i32> {
        self.quorum.state().leader_id()
    }

    /// Whether the replica is an observer: it is not among the latest voters of its log, committed
    /// or not.
    ///
    /// An observer does not start an election. So in three cases replicas make no more progress,
    /// although all of them are running. No committed record is lost, and an operator can recover
    /// the quorum:
    ///
    /// - **No replica leads.** A leader wrote its own removal, and crashed before enough of the
    ///   other voters had replicated that record. Those voters need the removed replica's vote,
    ///   which it does not grant to a candidate with a shorter log. Stop one of the remaining
    ///   voters, replace its log and snapshots by the removed replica's, keep its quorum-state
    ///   file, and start it. To avoid this case, stop a leader with
    ///   [`shut_down`](Self::shut_down) before removing it.
    /// - **An Apache Kafka controller rejects pre-votes, because it still follows a leader that has
    ///   failed permanently.** That leader had added the controller to the voters, but the
    ///   controller has not fetched the change. No replica can be elected without the controller's
    ///   pre-vote. Restart the controller. An observer built on this crate grants pre-votes once
    ///   its fetch timeout has expired.
    /// - **The leader is an Apache Kafka controller, and rejects some replicas' fetches** with
    ///   `UNKNOWN_LEADER_EPOCH`. A voter that was removed while it was unreachable has started an
    ///   election. That voter and the replicas that received its `Vote` requests are in a later
    ///   epoch, which the leader never sees. Stop all these replicas, and then start them with
    ///   empty disks. A leader built on this crate moves on to the later epoch by itself.
    pub fn is_observer(&self) -> bool {
        self.quorum.is_observer(self.latest_voters())
    }

    /// The latest voters of the log, committed or not.
    pub fn latest_voters(&self) -> LogVoters<'_> {
        LogVoters::from(&self.control_log)
    }

    /// The log's start and end offsets, high watermark, epochs and snapshots.
    pub const fn log(&self) -> &LogIndex {
        &self.log
    }

    /// The history of the voter set and of `kraft.version` in the log.
    pub const fn control_log(&self) -> &ControlLog {
        &self.control_log
    }

    /// The config.
    pub const fn config(&self) -> &ReplicaConfig {
        &self.config
    }

    /// The full quorum state, for tests that compare it with traces of Kafka. Hosts do not need it.
    #[doc(hidden)]
    pub const fn inspect(&self) -> &QuorumState {
        &self.quorum
    }
}

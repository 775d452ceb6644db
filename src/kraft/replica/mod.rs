//! The replica: it takes part in elections, replicates the log, and tracks the high watermark.

// Rustdoc shows the methods of `Replica` in this order, which is the order in which a host needs
// them.
mod lifecycle;

mod recovery;

mod requests;

mod peers;

mod connections;

mod election;

mod epoch_limit;

mod follower;

mod leader;

mod delayed_fetches;

mod writes;

mod snapshots;

mod listener;

mod voter_changes;

mod stats;

mod invariants;

mod mistakes;

mod wrong_values;

mod damage;

pub use lifecycle::{ResignError, StartReplicaError, Storage};
pub use recovery::{Discard, Recovery};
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
use connections::Connections;
use damage::DamageCheck;
use delayed_fetches::DelayedFetches;
use epoch_limit::EpochLimit;
use leader::RejectedFetches;
use lifecycle::Shutdown;
use listener::ListenerContext;
use mistakes::Call;
use snapshots::SnapshotDownload;
use stats::Counters;
use thiserror::Error;
use voter_changes::LeaderOnlyState;
use wrong_values::ReportCheck;

/// Why a replica cannot continue: its own log or its peers contradict its state. It sends no
/// responses and does nothing from then on, and the host drops it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Fatal {
    /// The leader's log diverges from the local log below the high watermark. So the local log has
    /// committed records that the leader lacks, and it may be their only copy.
    ///
    /// **A restart would delete those records**, and go on with a wrong state, since a replica starts
    /// without its high watermark. So store a marker durably before you exit, and refuse to start
    /// while it is there. An operator has to decide which log is right.
    ///
    /// One cause is a quorum that was formatted again with its former cluster id. A replica does not
    /// always notice that, so give each newly formatted quorum a new cluster id.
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
/// executes the effects that [`poll_effect`](Self::poll_effect) returns, in order, and checks
/// [`fatal`](Self::fatal).
/// [`next_deadline`](Self::next_deadline) returns when to call
/// [`handle_timeout`](Self::handle_timeout); calling it early or twice is harmless. Pass in all
/// received messages before calling `handle_timeout`: a timeout that is due takes effect even if an
/// unprocessed response would have prevented it.
///
/// Reads of the state machine are not linearizable. A leader that is cut off keeps its role for some
/// seconds, while the next leader commits records. A read that must be current has to append a
/// record, and wait for its delivery.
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
/// **Link the package `kafka-coordination-quorum`, as the repository's `crates/quorum/docs/guide.md` shows.**
/// For your own storage and transport, read `docs/modules/kraft-host.md`, which has the messages,
/// snapshots, restarts and voter changes. This example shows only the life of a write, on
/// the only voter of a quorum, with a log in memory. It stores nothing, so a crash loses all records.
///
/// ```
/// use kafka_coordination::kraft::message::LogBatch;
/// use kafka_coordination::kraft::voters::{DirectoryId, ListenerName, VoterSet};
/// use kafka_coordination::kraft::{QuorumConfig, Recovery, Replica, ReplicaConfig, ReplicaEffect};
/// use kafka_coordination::{Monotonic, SeededRandom};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (random, mut now) = (&mut SeededRandom::new(1), Monotonic::from_millis(0));
/// let listener = ListenerName::new("CONTROLLER");
/// let static_voters = VoterSet::from_addresses(&listener, [(1, "localhost", 9093)]);
/// // A real host creates the id once, and stores it with the log.
/// let directory_id = DirectoryId::random(random);
/// let quorum = QuorumConfig::new(Some(1), directory_id, static_voters.endpoints(1));
/// // This disk is new, so there is nothing to add to the recovery, and nothing to discard.
/// let (storage, _discard) = Recovery::new(static_voters).finish(None);
/// let config = ReplicaConfig::new(quorum, "cluster", listener);
/// let mut replica = Replica::start(config, storage, random, now)?;
///
/// let mut log: Vec<LogBatch> = Vec::new();
/// let mut state = Vec::new();
/// // The offset and the epoch of the write that is not acknowledged yet.
/// let mut open_write = None;
/// let mut is_committed = false;
/// while !is_committed {
///     let Some(effect) = replica.poll_effect() else {
///         now = now.max(replica.next_deadline().ok_or("the replica has stopped")?);
///         replica.handle_timeout(random, now);
///         continue;
///     };
///     match effect {
///         // A real host stores the election state durably.
///         ReplicaEffect::Persist(_election) => {}
///         ReplicaEffect::Append(batch) => log.push(batch),
///         // A real host syncs the log first.
///         ReplicaEffect::Flush { end_offset } => replica.flushed(end_offset, random, now),
///         // Only now does the state have all committed records.
///         ReplicaEffect::LeaderChanged { leader_id: Some(1), epoch } => {
///             let offset = replica.prepare_append(epoch, vec!["a record".into()], now)?;
///             replica.schedule_append(now)?;
///             open_write = Some((offset, epoch));
///         }
///         // The outcome of an open write is unknown.
///         ReplicaEffect::LeaderChanged { .. } => open_write = None,
///         ReplicaEffect::Deliver { from, to } => {
///             for batch in log.iter().filter(|batch| (from..to).contains(&batch.base_offset)) {
///                 state.extend(batch.values()?);
///                 // With another epoch, a record of another leader has taken the offset.
///                 is_committed |= open_write.is_some_and(|(offset, epoch)| {
///                     (batch.base_offset..=batch.last_offset).contains(&offset)
///                         && batch.epoch == epoch
///                 });
///             }
///             replica.applied(to, random, now);
///         }
///         ReplicaEffect::StartEpoch { .. } | ReplicaEffect::HighWatermark(_) => {}
///         ReplicaEffect::Send { .. }
///         | ReplicaEffect::Reply { .. }
///         | ReplicaEffect::Truncate { .. }
///         | ReplicaEffect::OpenSnapshot(_)
///         | ReplicaEffect::WriteSnapshot(_)
///         | ReplicaEffect::InstallSnapshot(_)
///         | ReplicaEffect::DropSnapshot
///         | ReplicaEffect::LoadSnapshot(_)
///         | ReplicaEffect::ShutdownCompleted { .. } => {
///             unreachable!("this voter has no peer and no snapshot, and does not shut down")
///         }
///     }
/// }
/// assert_eq!(state, ["a record"]);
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
    /// The end offset of the last `Flush` effect, unless the log was cut below it since.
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
    report_check: ReportCheck,
    damage_check: DamageCheck,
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
    ///
    /// This is no health check: that leader may be long gone. A follower that reaches no majority
    /// stays in its epoch, and keeps this id. Only a successful fetch shows it that the leader runs.
    pub const fn leader_id(&self) -> Option<i32> {
        self.quorum.state().leader_id()
    }

    /// Whether the replica is an observer: it is not among the latest voters of its log, committed
    /// or not.
    ///
    /// An observer starts no election, unless it is a removed voter that does not know its removal
    /// to be committed. If it is elected then, it commits the removal and resigns.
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

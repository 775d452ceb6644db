//! The metadata quorum (KIP-595, KIP-853): its voters, its elections, and its high watermark.
//!
//! Start at [`Replica`], one member of the quorum; the other types are its components. This example
//! has two of them, the voter set and the leader's state. The repository's `examples/kraft.rs` has
//! whole replicas, which elect a leader and add a voter.
//!
//! ```
//! use kafka_coordination::Monotonic;
//! use kafka_coordination::kraft::voter_changes::{Election, Leader};
//! use kafka_coordination::kraft::voters::{
//!     Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
//! };
//!
//! let node = |id| VoterNode {
//!     key: ReplicaKey::from_wire(id, 7),
//!     endpoints: Endpoints::new([Endpoint::new("CONTROLLER", format!("node{id}"), 9093)]),
//!     supported_versions: SupportedVersions::ALL,
//! };
//! let (one, now) = (VoterSet::new([node(1)]), Monotonic::from_millis(0));
//! let election = Election {
//!     local: node(1), epoch: 1, epoch_start_offset: 0, voters: one.clone(),
//!     kraft_version: KRaftVersion::V1, granting_voters: vec![1], fetch_timeout_ms: 2_000,
//! };
//! let mut leader = Leader::new(election, now)?;
//!
//! // The only voter commits records as soon as it has flushed them.
//! leader.appended(3, &one)?;
//! leader.flushed(3)?;
//! assert_eq!(leader.high_watermark(), Some(3));
//!
//! // The next record adds a voter. It takes effect at once, so its commit needs both voters.
//! leader.appended(4, &one.add_voter(node(2))?)?;
//! leader.flushed(4)?;
//! assert_eq!(leader.high_watermark(), Some(3));
//! leader.fetched(node(2).key, 4, now)?;
//! assert_eq!(leader.high_watermark(), Some(4));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A [`Replica`] makes these calls itself, and first checks that the new voter has caught up. For a
//! host with its own log and elections, [`voter_changes::VoterChanges`] has those checks.
//!
//! | module | |
//! | --- | --- |
//! | [`message`] | the requests and responses of the quorum |
//! | [`log`] | the index of a replica's log, and the serialisation of control records and snapshots |
//! | [`voters`] | replica keys, endpoints and voter sets |
//! | [`format`] | storage formatting, and validation of the quorum configs |
//! | [`voter_changes`] | adding, removing and updating voters without a [`Replica`] |
//!
//! # Vocabulary
//!
//! | term | meaning |
//! | --- | --- |
//! | host | the application that embeds this crate, and does its disk and network I/O |
//! | effect | an action that a replica asks the host to execute, such as a log append |
//! | replica key | a node id and the id of the node's metadata directory: a node with a new disk is a different replica |
//! | voter | a replica that votes, and counts towards the high watermark |
//! | observer | any other replica that fetches |
//! | static voters | the voters of `controller.quorum.voters`, without directory ids; in effect while the log has no `VotersRecord` |
//! | voters in effect | the voters of the log's last `VotersRecord`, committed or not |
//! | `kraft.version` | 0: voters are static; 1: they are in the log and can change |
//! | bootstrap checkpoint | the snapshot that formatting writes, with id (0, 0); its records take effect at offset -1 |
//!
//! # Calls that a host leaves out
//!
//! A [`Replica`] makes no progress without [`poll_effect`](Replica::poll_effect),
//! [`handle_timeout`](Replica::handle_timeout), or the call that [reports an effect](ReplicaEffect).
//! It logs a warning that names the call, once its inputs have found the same work undone three times,
//! over at least five seconds. The warning has the field `host_must` for the first two calls. Slow I/O
//! looks like a missing report, so that warning has the field `waits_for`, and is logged only until the
//! first report of its kind.
//!
//! A [`voter_changes::Leader`] or a [`log::ControlLog`] that has missed an append or a truncation
//! returns an error for the next flush or batch. The crate does not see these mistakes:
//!
//! | the host leaves out | what happens |
//! | --- | --- |
//! | executing [`Persist`](ReplicaEffect::Persist), or the fsync before [`flushed`](Replica::flushed) | After a crash the replica can vote twice in one epoch, or lack committed records. |
//! | advancing the monotonic clock, as with a new `SystemClock` for each reading | No timeout expires, so the replica starts no election. |
//! | any call of a `Replica` that gets no input, such as the only voter without its timer | The replica does nothing, and has no call in which it could warn. |
//! | `Leader`: [`flushed`](voter_changes::Leader::flushed) or [`fetched`](voter_changes::Leader::fetched) | The high watermark does not move. |
//! | `VoterChanges`: [`probed`](voter_changes::VoterChanges::probed), [`appended`](voter_changes::VoterChanges::appended) or [`high_watermark_moved`](voter_changes::VoterChanges::high_watermark_moved) | Each change gets `REQUEST_TIMED_OUT`, even if its record is committed. |
//! | `VoterChanges`: [`poll_effect`](voter_changes::VoterChanges::poll_effect) or [`close`](voter_changes::VoterChanges::close) | The request gets no response. |
//! | `VoterChanges`: [`handle_timeout`](voter_changes::VoterChanges::handle_timeout) | A change that cannot complete gets its response only when the next one arrives. |
//!
//! # From formatting to the log
//!
//! What a host does before it calls [`Replica::start`]:
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use kafka_coordination::Timestamp;
//! use kafka_coordination::kraft::format::DynamicVoters;
//! use kafka_coordination::kraft::log::{
//!     ControlLog, NextRead, OffsetAndEpoch, SnapshotHeader, SnapshotReader,
//!     encode_snapshot_footer, encode_snapshot_header,
//! };
//! use kafka_coordination::kraft::voters::{KRaftVersion, ListenerName, VoterSet};
//!
//! // The operator formats the nodes of a new quorum with the initial voters.
//! let cli_argument = "1@a:9093:AAAAAAAAAAcAAAAAAAAAZQ,2@b:9093:AAAAAAAAAAcAAAAAAAAAyQ";
//! let initial_voters: DynamicVoters = cli_argument.parse()?;
//! let voters = initial_voters.to_voter_set(&ListenerName::new("CONTROLLER"));
//! let now = Timestamp::from_millis(1_000);
//! let header = SnapshotHeader {
//!     last_contained_log_timestamp: now,
//!     kraft_version: KRaftVersion::V1,
//!     voters: Some(voters.clone()),
//! };
//! let mut checkpoint = Vec::new();
//! let next_offset = encode_snapshot_header(&header, 0, now, &mut checkpoint)?;
//! encode_snapshot_footer(next_offset, 0, now, &mut checkpoint)?;
//!
//! // A node starts: it reads the control records of its latest snapshot and of its log.
//! let mut log = ControlLog::new(VoterSet::empty());
//! let bootstrap = OffsetAndEpoch::BOOTSTRAP;
//! assert_eq!(log.next_read(Some(bootstrap), 0, 0), NextRead::Snapshot(bootstrap));
//! log.load_snapshot(0, SnapshotReader::open(&checkpoint)?.control_records()?)?;
//! assert_eq!(log.next_read(Some(bootstrap), 0, 0), NextRead::Nothing);
//! assert_eq!(log.voters(), &voters);
//! # Ok(())
//! # }
//! ```

pub mod format;
pub mod log;
pub mod message;
pub mod voter_changes;
pub mod voters;

mod compat;
mod config;
mod effect;
mod election_state;
mod epoch;
mod leader;
mod quorum;
#[cfg(feature = "std")]
mod quorum_state_file;
mod replica;
mod timer;

pub use crate::request_id::RequestId;
pub use config::{QuorumConfig, ReplicaConfig, ReplicaConfigError};
pub use effect::{Correlation, Persist, ReadRecords, ReadSnapshot, ReplicaEffect, Reply};
pub use election_state::{ElectionState, NegativeNodeId};
pub use epoch::ReplicaRole;
pub use leader::{DescribeVersion, NodeDescription, QuorumDescription, ReplicaDescription};
pub use quorum::{StartError, TransitionError};
#[cfg(feature = "std")]
pub use quorum_state_file::QuorumStateError;
pub use replica::{
    Fatal, Replica, ReplicaAppendError, ReplicaStats, ResignError, StartReplicaError, Storage,
};
pub use voter_changes::{ChangeError, CurrentLeader, UpgradeError, UpgradeMode};

#[doc(hidden)]
#[deprecated(note = "moved to the submodules of `kraft`")]
pub use compat::*;

/// The internal components of a [`Replica`], exported for the tests of this crate.
#[doc(hidden)]
pub mod inside {
    pub use super::epoch::{
        Candidate, EpochState, Follower, HighWatermarkRegression, Prospective, RecordVoteError,
        Resigned, Unattached, UnknownVoter, VoteTally, VoterAnswer,
    };
    pub use super::leader::{
        CAUGHT_UP_WITHIN_MS, OBSERVER_SESSION_MS, OBSERVERS_MAX, end_quorum_backoff_ms,
    };
    pub use super::quorum::{Entered, QuorumState, Started};
    pub use super::voter_changes::{
        Progress, Receiver, ReceiverRole, Situation, UpdatedVoters, UpgradeDecision, admit_add,
        admit_remove, admit_update, check_add, check_update, decide_add, decide_remove,
        decide_update, decide_upgrade,
    };
}

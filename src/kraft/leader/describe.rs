//! The `DescribeQuorum` response.

use super::Leader;
use super::replicas::ReplicaState;
use crate::kraft::voters::{DirectoryId, Endpoints};
use crate::time::{Monotonic, Timestamp};
use alloc::vec::Vec;

/// A version of `DescribeQuorum` (KIP-595, KIP-836, KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "the values that the protocol has")]
pub enum DescribeVersion {
    /// Ids and offsets.
    V0,
    /// Adds the last fetch and last caught-up timestamps.
    V1,
    /// Adds directory ids, and the endpoints of voters.
    V2,
}

/// A leader's response to `DescribeQuorum`. Fields that the version does not have are at their
/// defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumDescription {
    /// The leader.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The high watermark; -1 if it is not known yet.
    pub high_watermark: i64,
    /// The voters, sorted by id.
    pub voters: Vec<ReplicaDescription>,
    /// The observers, sorted by replica key.
    pub observers: Vec<ReplicaDescription>,
    /// Each voter's endpoints, sorted by id; from version 2 on.
    pub nodes: Vec<NodeDescription>,
}

/// A replica in a [`QuorumDescription`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ReplicaDescription {
    /// The replica's id.
    pub replica_id: i32,
    /// Its directory id, if it has one; from version 2 on.
    pub directory_id: Option<DirectoryId>,
    /// The replica's log end offset, as far as the leader knows; -1 if unknown.
    pub log_end_offset: i64,
    /// The time of the replica's last fetch, in milliseconds since the Unix epoch; -1 if it never
    /// fetched. From version 1 on.
    pub last_fetch_timestamp: i64,
    /// The last time when the replica was caught up with the leader; -1 if it never was. From
    /// version 1 on.
    pub last_caught_up_timestamp: i64,
}

/// A voter's endpoints in a [`QuorumDescription`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct NodeDescription {
    /// The voter's id.
    pub node_id: i32,
    /// Its listeners.
    pub endpoints: Endpoints,
}

impl Leader {
    /// Returns the `DescribeQuorum` response: the voters, and the observers whose session has not
    /// expired. O(voters + observers).
    ///
    /// The leader stores monotonic times. They are converted by means of `timestamp`, the
    /// wall-clock time at `now`.
    pub fn describe_quorum(
        &self,
        version: DescribeVersion,
        now: Monotonic,
        timestamp: Timestamp,
    ) -> QuorumDescription {
        let describe = |state| self.describe(state, version, now, timestamp);
        QuorumDescription {
            leader_id: self.id(),
            leader_epoch: self.epoch(),
            high_watermark: self.high_watermark().unwrap_or(-1),
            voters: self.voter_states().map(describe).collect(),
            observers: self.replicas.observers.active(now).map(describe).collect(),
            nodes: if version < DescribeVersion::V2 { Vec::new() } else { self.nodes() },
        }
    }

    fn nodes(&self) -> Vec<NodeDescription> {
        let nodes = self.voter_states().map(|state| NodeDescription {
            node_id: state.key.id,
            endpoints: state.endpoints.clone(),
        });
        nodes.collect()
    }

    fn describe(
        &self,
        state: &ReplicaState,
        version: DescribeVersion,
        now: Monotonic,
        timestamp: Timestamp,
    ) -> ReplicaDescription {
        let timestamp_of = |time: Option<Monotonic>| match time {
            _ if version < DescribeVersion::V1 => -1,
            _ if state.key.id == self.id() => timestamp.as_millis(),
            Some(time) => {
                let (ms_ago, ms_ahead) = (now.millis_since(time), time.millis_since(now));
                timestamp.saturating_add(-ms_ago).saturating_add(ms_ahead).as_millis()
            }
            None => -1,
        };
        let directory_id = state.key.directory_id.filter(|_| version >= DescribeVersion::V2);
        ReplicaDescription {
            replica_id: state.key.id,
            directory_id,
            log_end_offset: state.end_offset.unwrap_or(-1),
            last_fetch_timestamp: timestamp_of(state.last_fetch),
            last_caught_up_timestamp: timestamp_of(state.last_caught_up),
        }
    }
}

//! The election state that a replica persists across restarts.

use crate::kraft::voters::ReplicaKey;
use crate::sort::sort;
use alloc::vec::Vec;
use thiserror::Error;

/// The persisted state of a replica's epoch: the leader, if it is known, and the replica's vote
/// (KIP-595, KIP-853).
///
/// Persist it before acting on it: store a vote before sending the `Vote` response, an epoch before
/// sending a request with that epoch, and leadership before appending the epoch's first record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionState {
    pub(super) epoch: i32,
    pub(super) leader_id: Option<i32>,
    pub(super) voted_key: Option<ReplicaKey>,
    pub(super) voters: Vec<i32>,
}

/// A node id is negative where the id of a real node is required.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("node id {id} is negative")]
#[allow(clippy::exhaustive_structs, reason = "an error has only its rejected values")]
pub struct NegativeNodeId {
    /// The id.
    pub id: i32,
}

/// Rejects negative ids, which mean "no node" or a bootstrap server.
const fn validate_node_id(id: i32) -> Result<i32, NegativeNodeId> {
    if id < 0 { Err(NegativeNodeId { id }) } else { Ok(id) }
}

impl ElectionState {
    /// An epoch without a known leader in which the replica has voted for `voted_key`.
    ///
    /// # Errors
    ///
    /// The key's id is negative.
    pub fn with_voted_candidate(
        epoch: i32,
        voted_key: ReplicaKey,
        voters: impl IntoIterator<Item = i32>,
    ) -> Result<Self, NegativeNodeId> {
        validate_node_id(voted_key.id)?;
        Ok(Self::new(epoch, None, Some(voted_key), voters))
    }

    /// An epoch led by `leader_id`. `voted_key` is the replica's vote in this epoch, which may be
    /// for a replica other than the leader.
    ///
    /// # Errors
    ///
    /// The leader's id is negative.
    pub fn with_elected_leader(
        epoch: i32,
        leader_id: i32,
        voted_key: Option<ReplicaKey>,
        voters: impl IntoIterator<Item = i32>,
    ) -> Result<Self, NegativeNodeId> {
        Ok(Self::new(epoch, Some(validate_node_id(leader_id)?), voted_key, voters))
    }

    /// An epoch with no known leader and no vote.
    pub fn with_unknown_leader(epoch: i32, voters: impl IntoIterator<Item = i32>) -> Self {
        Self::new(epoch, None, None, voters)
    }

    pub(super) fn new(
        epoch: i32,
        leader_id: Option<i32>,
        voted_key: Option<ReplicaKey>,
        voters: impl IntoIterator<Item = i32>,
    ) -> Self {
        let mut voters: Vec<_> = voters.into_iter().collect();
        sort(&mut voters);
        voters.dedup();
        Self { epoch, leader_id, voted_key, voters }
    }

    /// The epoch.
    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The epoch's leader, if it is known.
    pub const fn leader_id(&self) -> Option<i32> {
        self.leader_id
    }

    /// The replica's vote in this epoch.
    pub const fn voted_key(&self) -> Option<ReplicaKey> {
        self.voted_key
    }

    /// The voter ids, ascending and distinct. Only version 0 of the quorum-state file stores them.
    pub fn voters(&self) -> &[i32] {
        &self.voters
    }

    /// Whether `id` leads this epoch.
    ///
    /// # Errors
    ///
    /// The id is negative.
    pub fn is_leader(&self, id: i32) -> Result<bool, NegativeNodeId> {
        Ok(self.leader_id == Some(validate_node_id(id)?))
    }

    /// Whether the replica has voted for `key`. A vote that was stored without a directory id
    /// matches every directory id of its node.
    ///
    /// # Errors
    ///
    /// The key's id is negative.
    pub fn is_voted_candidate(&self, key: ReplicaKey) -> Result<bool, NegativeNodeId> {
        validate_node_id(key.id)?;
        Ok(self.voted_key.is_some_and(|voted| voted.matches(&key)))
    }
}

//! The interface between the model and a coordinator.

use kafka_coordination::topology::{Belief, Life, StreamsGroup, Token, TopologyEpoch};
use std::fmt::Debug;
use std::hash::Hasher;

/// The id of the modeled group.
pub(crate) const GROUP: &str = "g";

/// The group's state in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Group {
    Absent,
    Classic,
    Streams(StreamsGroup),
}

impl Group {
    pub(crate) const fn streams(&self) -> Option<StreamsGroup> {
        match self {
            Self::Streams(group) => Some(*group),
            _ => None,
        }
    }

    pub(crate) const fn with_belief(self, belief: Belief) -> Self {
        match self {
            Self::Streams(group) => Self::Streams(StreamsGroup { belief, ..group }),
            other => other,
        }
    }

    pub(crate) fn is_empty_streams(&self) -> bool {
        self.streams().is_some_and(|group| group.life == Life::Empty)
    }
}

/// The latest and the committed state of the group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupView {
    pub(crate) latest: Group,
    pub(crate) committed: Group,
}

/// A call to the topology description plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Call {
    pub(crate) token: Token,
    /// The topology epoch of a set call; `None` for a delete call.
    pub(crate) set_epoch: Option<TopologyEpoch>,
}

/// The result of a call, as it is reported to the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CallResult {
    Done,
    Rejected,
    Failed,
}

/// An action that a coordinator asks its broker to execute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Effect {
    Write {
        operation: u64,
        belief: Belief,
    },
    AwaitCommit {
        operation: u64,
    },
    Call(Call),
    /// `DeleteGroups` has reached its last step: write the tombstone.
    Tombstone,
    /// A classic join has reached its last step: convert the streams group to a classic group.
    Convert,
}

/// A coordinator of the group.
pub(crate) trait Coordinator: Clone + Debug {
    /// Whether the plugin checks fencing tokens. If not, a new coordinator makes no call until the
    /// calls of earlier coordinators can no longer take effect.
    const USES_FENCING_TOKENS: bool = true;

    /// Creates a coordinator whose shard is loaded.
    fn new(leader_epoch: i32, view: GroupView) -> Self;
    /// Replaces the coordinator with a new one, as after a crash.
    fn replace(&mut self, leader_epoch: i32, view: GroupView) {
        *self = Self::new(leader_epoch, view);
    }
    /// Unloads and reloads the shard in the same process.
    fn reload_shard(&mut self, leader_epoch: i32, view: GroupView);
    /// A member pushes its topology description (`StreamsGroupTopologyDescriptionUpdate`).
    fn push(&mut self, view: GroupView);
    /// Runs the periodic cleanup, which deletes the topology description of an empty group.
    fn cleanup(&mut self, view: GroupView);
    fn delete_groups(&mut self, view: GroupView);
    fn classic_join(&mut self, view: GroupView);
    /// Returns the operations whose next step is queued on the shard.
    fn scheduled(&self) -> Vec<u64>;
    fn run_scheduled(&mut self, operation: u64, view: GroupView);
    fn write_completed(&mut self, operation: u64, is_committed: bool, view: GroupView);
    fn call_completed(&mut self, call: Call, call_result: CallResult, view: GroupView);
    /// Reports that the latest state of the group has changed.
    fn observe(&mut self, view: GroupView);
    fn poll(&mut self) -> Option<Effect>;
    /// Whether the last step of `DeleteGroups`, or of a conversion to a classic group, may run.
    fn may_remove(&self, view: GroupView) -> bool;
    /// Whether the group may expire.
    fn may_expire(&self, view: GroupView) -> bool;
    /// Returns the number of operations in progress.
    fn operation_count(&self) -> usize;
    /// Reports that a get call has found no description, whether or not the plugin holds one.
    fn get_found_nothing(&mut self, _: GroupView) {}
    /// Ends the waiting period for the calls of earlier coordinators.
    fn wait_for_old_calls(&mut self) {}
    /// Hashes all state that determines future behavior. Operation ids and fencing tokens are
    /// hashed as their indexes in the sorted union of the coordinator's ids and tokens with
    /// `operations` and `tokens`.
    fn hash_state(
        &self,
        operations: Vec<u64>,
        tokens: Vec<Token>,
        state: &mut impl Hasher,
    ) -> CanonicalIds;
}

/// Maps operation ids and fencing tokens to their indexes in sorted order, because they grow
/// without bound and only their order matters.
pub(crate) struct CanonicalIds {
    operations: Vec<u64>,
    tokens: Vec<Token>,
}

impl CanonicalIds {
    pub(crate) fn new(mut operations: Vec<u64>, mut tokens: Vec<Token>) -> Self {
        operations.sort_unstable();
        operations.dedup();
        tokens.sort_unstable();
        tokens.dedup();
        Self { operations, tokens }
    }

    pub(crate) fn operation(&self, operation: u64) -> usize {
        self.operations.binary_search(&operation).expect("it was passed to `CanonicalIds::new`")
    }

    pub(crate) fn token(&self, token: Token) -> usize {
        self.tokens.binary_search(&token).expect("it was passed to `CanonicalIds::new`")
    }
}

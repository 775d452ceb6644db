//! What the barrier of topology descriptions (KIP-1331) reads and writes in a streams group.

use alloc::boxed::Box;

use crate::error_code::ErrorCode;

/// What the plugin holds of a group's topology description, according to the group's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the two fields of the record")]
pub struct DescriptionEpochs {
    /// The topology epoch whose description is stored; -1 for none, -2 if that is uncertain.
    pub stored: i32,
    /// The topology epoch whose description was refused permanently; -1 for none.
    pub failed: i32,
}

impl DescriptionEpochs {
    /// Those of a new group.
    pub const NONE: Self = Self { stored: -1, failed: -1 };
}

/// The topology epochs of a group, and whether it has members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TopologyEpochs {
    /// The epoch of its topology; -1 if it has none.
    pub current: i32,
    /// The stored and the failed epoch of its description.
    pub description: DescriptionEpochs,
    /// Whether it has no members. A static member that has left temporarily is a member.
    pub is_empty: bool,
}

impl Default for TopologyEpochs {
    fn default() -> Self {
        Self { current: -1, description: DescriptionEpochs::NONE, is_empty: true }
    }
}

/// What the barrier has to know of, from
/// [`poll_description_event`](crate::group::GroupCoordinator::poll_description_event).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DescriptionEvent {
    /// The latest [`TopologyEpochs`] of a streams group may have changed, or the group has come or
    /// gone: by a write, a rollback or the load.
    Changed {
        /// The group's id.
        group_id: Box<str>,
    },
    /// A [write of description epochs](crate::group::GroupCoordinator::write_description_epochs)
    /// is committed, or has failed. After an error it may still be in the log.
    Written {
        /// The caller's number for the write.
        tag: u64,
        /// The error code for a request that waits for it.
        result: Result<(), ErrorCode>,
    },
}

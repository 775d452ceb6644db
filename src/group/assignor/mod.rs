//! The server-side partition assignors of KIP-848.
//!
//! An assignor is a pure function from the members of a group, their subscriptions and their
//! previous target assignment to a new target assignment. The group then reconciles each member
//! towards its target.
//!
//! | assignor | balances | sticky |
//! | --- | --- | --- |
//! | [`UniformAssignor`] | within one partition, over all topics | as far as balance permits |
//! | [`RangeAssignor`] | within one partition in each topic; a member gets the same partition indexes of co-partitioned topics | no |
//!
//! ```
//! use kafka_coordination::TopicId;
//! use kafka_coordination::group::assignor::{
//!     Assignor, GroupSpec, MemberSpec, Subscriptions, TopicSpec, UniformAssignor,
//! };
//!
//! let topics = [TopicSpec { id: TopicId::from_u128(1), partitions: Some(5) }];
//! // Members refer to topics by index into `topics`. `a` owned all partitions before `b`
//! // joined.
//! let owned: &[(u32, &[i32])] = &[(0, &[0, 1, 2, 3, 4])];
//! let a = MemberSpec { id: "a", instance_id: None, topics: &[0], owned };
//! let b = MemberSpec { id: "b", instance_id: None, topics: &[0], owned: &[] };
//! let members = [a, b];
//! let subscriptions = Subscriptions::Same;
//! let group = GroupSpec { topics: &topics, members: &members, subscriptions };
//! let assignment = UniformAssignor.assign(&group)?;
//! assert_eq!(assignment.of_member(0), [(0, 0), (0, 1), (0, 2)]);
//! assert_eq!(assignment.of_member(1), [(0, 3), (0, 4)]);
//! # Ok::<(), kafka_coordination::group::assignor::AssignorError>(())
//! ```
//!
//! As in Kafka, both ignore racks. An assignor of the host's can follow them with
//! [`Assignor::assign_with_racks`].
//!
//! # Order
//!
//! Kafka iterates over hash tables, so equal groups may get different assignments on different
//! brokers. Here the order of members and topics in the [`GroupSpec`] determines the result, and
//! for the same order the assignment is Kafka's. Sort members and topics by id to get the same
//! assignment on every broker.

mod balance;
pub(super) mod buckets;
mod owners;
mod racks;
mod range;
mod uniform;

use thiserror::Error;

use crate::topic::TopicId;
use buckets::Buckets;
pub use racks::Racks;

/// A topic that members of the group subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct TopicSpec {
    /// The topic's id.
    pub id: TopicId,
    /// The partition count; `None` if the topic does not exist.
    pub partitions: Option<u32>,
}

/// A member of the group. It refers to topics by their indexes in [`GroupSpec::topics`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct MemberSpec<'a> {
    /// The member's id.
    pub id: &'a str,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's subscribed topics, without duplicates.
    pub topics: &'a [u32],
    /// Its previous target assignment, by topic, which may differ from its current assignment.
    /// Partitions are ignored if they no longer exist, are owned by an earlier member in the list,
    /// or are duplicates.
    pub owned: &'a [(u32, &'a [i32])],
}

/// The subscription type: whether all members subscribe to the same topics. The uniform assignor
/// has a different algorithm for each type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "Kafka's SubscriptionType")]
#[doc(alias = "SubscriptionType")]
pub enum Subscriptions {
    /// All members subscribe to the same topics: Kafka's `HOMOGENEOUS`.
    Same,
    /// The members' subscriptions may differ: Kafka's `HETEROGENEOUS`.
    Mixed,
}

/// The input of an assignor: a group's members and their subscribed topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct GroupSpec<'a> {
    /// The topics. Their order may affect the assignment.
    pub topics: &'a [TopicSpec],
    /// The members. Their order may affect the assignment.
    pub members: &'a [MemberSpec<'a>],
    /// The subscription type.
    pub subscriptions: Subscriptions,
}

/// The error of an assignor. The group keeps its previous target assignment.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AssignorError {
    /// A member subscribes to a topic that does not exist.
    #[error("topic {id} does not exist")]
    UnknownTopic {
        /// The topic's id; zero if the topic index is out of range.
        id: TopicId,
    },
    /// A custom assignor has failed.
    #[error("{reason}")]
    Failed {
        /// The assignor's error message.
        reason: alloc::string::String,
    },
}

/// The partitions of each member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupAssignment(Buckets<(u32, i32)>);

impl GroupAssignment {
    /// Creates an assignment from each member's list of (topic index, partition), in member order.
    /// Duplicates within a list are dropped.
    pub fn new<P: IntoIterator<Item = (u32, i32)>>(parts: impl IntoIterator<Item = P>) -> Self {
        let mut assignment = Self::default();
        for partitions in parts {
            assignment.0.push_set(partitions);
        }
        assignment
    }

    /// Returns the sorted (topic index, partition) pairs of the member at this index.
    pub fn of_member(&self, index: usize) -> &[(u32, i32)] {
        self.0.get(index)
    }

    /// Returns the member count.
    pub fn members(&self) -> usize {
        self.0.ends.len()
    }
}

/// A server-side partition assignor. Hosts may add their own to [`UniformAssignor`] and
/// [`RangeAssignor`].
#[doc(alias = "ConsumerGroupPartitionAssignor")]
pub trait Assignor {
    /// The name by which members select the assignor: their `group.remote.assignor`.
    fn name(&self) -> &str;

    /// Computes a new target assignment.
    ///
    /// # Errors
    /// [`AssignorError`].
    fn assign(&self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError>;

    /// Computes a new target assignment that may depend on racks. This is the method that the
    /// coordinator calls. By default it ignores the racks, and calls [`assign`](Self::assign).
    ///
    /// A group rebalances when the racks of a subscribed partition change (KIP-1101), and when a
    /// static member's rack does. A dynamic member that restarts is a new one, which rebalances too.
    ///
    /// # Errors
    /// [`AssignorError`].
    fn assign_with_racks(
        &self,
        group: &GroupSpec<'_>,
        racks: &Racks<'_>,
    ) -> Result<GroupAssignment, AssignorError> {
        let _ = racks;
        self.assign(group)
    }
}

/// The default assignor: it balances the partition counts of the members, and is sticky. Kafka:
/// `UniformAssignor`.
///
/// O(members + partitions) if all members subscribe to the same topics. Otherwise at most 16 passes
/// of O(t log t + s log n + p), with t topics, s subscriptions, n members and p partitions.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "it has no state")]
pub struct UniformAssignor;

impl Assignor for UniformAssignor {
    fn name(&self) -> &'static str {
        "uniform"
    }

    fn assign(&self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        match group.subscriptions {
            Subscriptions::Same => uniform::assign_homogeneous(group),
            Subscriptions::Mixed => uniform::assign_heterogeneous(group),
        }
    }
}

/// Splits each topic into one contiguous range per subscriber. Kafka: `RangeAssignor`.
///
/// Topics with the same partition count and the same subscribers are co-partitioned, so that a
/// member can join their records. O(n log n + s + p), with n members, s subscriptions and p
/// partitions.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "it has no state")]
pub struct RangeAssignor;

impl Assignor for RangeAssignor {
    fn name(&self) -> &'static str {
        "range"
    }

    fn assign(&self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        range::assign(group)
    }
}

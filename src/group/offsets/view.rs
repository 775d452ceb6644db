//! What a group is, as far as its offsets depend on it.

use core::fmt;

use super::request::OffsetToCommit;
use crate::group::protocol::CONSUMER;
use crate::time::Timestamp;

/// A group at this moment, with the member that a request names. Nothing of it is kept.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum GroupView<'a> {
    /// A classic group.
    Classic(ClassicView<'a>),
    /// A consumer group, or a streams group.
    Consumer(ConsumerView<'a>),
    /// A share group, which never has offsets.
    Share,
}

/// What a classic group is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "Kafka's ClassicGroupState")]
pub enum ClassicState {
    /// It has no members.
    Empty,
    /// It gathers the members of the next generation.
    PreparingRebalance,
    /// The members know their generation, but not what they are assigned.
    CompletingRebalance,
    /// Each member has its assignment.
    Stable,
    /// It is being removed.
    Dead,
}

/// A classic group.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "made by hosts, with all its parts")]
pub struct ClassicView<'a> {
    /// What it is doing.
    pub state: ClassicState,
    /// The last change of its state, if that is known.
    pub state_time: Option<Timestamp>,
    /// The type of its protocol, `consumer` for consumers. A group that no member has joined has
    /// none.
    pub protocol_type: Option<&'a str>,
    /// Its generation.
    pub generation: i32,
    /// The topics that its members subscribe to, if all subscriptions can be read.
    pub topics: Topics<'a>,
    /// Whether the member id of the request is that of a member.
    pub has_member: bool,
    /// The member that has the instance id of the request.
    pub instance_member: Option<&'a str>,
    /// Whether a client was given a member id, and has not joined with it yet.
    pub has_pending_members: bool,
}

/// A consumer group.
///
/// Streams groups are seen the same way: what a member is assigned is the partitions of its tasks,
/// and the group subscribes to the source topics of its topology.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "made by hosts, with all its parts")]
pub struct ConsumerView<'a> {
    /// Since when it has no members; `None` if it has some. Kafka does not keep the time: after a
    /// load take that of the load.
    pub empty_since: Option<Timestamp>,
    /// The topics that its members subscribe to. Not known while one of their regular expressions
    /// waits for its topics.
    pub topics: Topics<'a>,
    /// The member that the request names.
    pub member: Option<MemberView<'a>>,
}

/// A member of a consumer group.
#[derive(Clone, Copy)]
#[allow(clippy::exhaustive_structs, reason = "made by hosts, with all its parts")]
pub struct MemberView<'a> {
    /// Its epoch.
    pub epoch: i32,
    /// Whether it uses the classic protocol.
    pub is_classic: bool,
    /// The epoch at which it got a partition, of those that it has or is to revoke. Looked at if
    /// the member's epoch has risen since it made its request (KIP-1251).
    pub assignment_epoch: &'a dyn Fn(&OffsetToCommit<'_>) -> Option<i32>,
}

impl fmt::Debug for MemberView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberView")
            .field("epoch", &self.epoch)
            .field("is_classic", &self.is_classic)
            .finish_non_exhaustive()
    }
}

/// The topics that a group subscribes to.
#[derive(Clone, Copy)]
#[allow(clippy::exhaustive_enums, reason = "known or not")]
pub enum Topics<'a> {
    /// They are not known.
    Unknown,
    /// Those for which this returns `true`.
    Known(&'a dyn Fn(&str) -> bool),
}

impl fmt::Debug for Topics<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "Unknown",
            Self::Known(_) => "Known",
        })
    }
}

/// From when on the retention of an offset counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released as exhaustive")]
#[doc(alias = "OffsetExpirationCondition")]
pub enum ExpiryBase {
    /// Nothing of the group expires.
    Never,
    /// From its commit.
    Commit,
    /// From this time, whenever it was committed.
    Since(Timestamp),
    /// From its commit, but not before this time.
    NotBefore(Timestamp),
}

impl GroupView<'_> {
    /// A group that exists only because offsets were committed in its name.
    pub const SIMPLE: Self = Self::Classic(ClassicView {
        state: ClassicState::Empty,
        state_time: None,
        protocol_type: None,
        generation: 0,
        topics: Topics::Unknown,
        has_member: false,
        instance_member: None,
        has_pending_members: false,
    });

    /// Whether the group may go when it has no offsets.
    ///
    /// Deviation: Kafka removes a group although a client was given a member id; the client's join
    /// is refused, and it starts again.
    pub(super) const fn is_unused(&self) -> bool {
        match self {
            Self::Classic(group) => {
                matches!(group.state, ClassicState::Empty) && !group.has_pending_members
            }
            Self::Consumer(group) => group.empty_since.is_some(),
            Self::Share => false,
        }
    }

    /// Whether the group consumes a topic, as far as is known.
    ///
    /// Deviation: Kafka takes a consumer group for one that does not consume what a regular
    /// expression is still to match, and deletes offsets that the group goes on from.
    pub(super) fn subscribes_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(ClassicView { topics: Topics::Unknown, protocol_type, .. }) => {
                *protocol_type == Some(CONSUMER)
            }
            Self::Consumer(ConsumerView { topics: Topics::Unknown, .. }) => true,
            Self::Classic(ClassicView { topics: Topics::Known(has), .. })
            | Self::Consumer(ConsumerView { topics: Topics::Known(has), .. }) => has(topic),
            Self::Share => false,
        }
    }

    /// From when on the retention of the group's offsets counts.
    ///
    /// Deviation: in Kafka the offsets of a consumer group expire by the age of their commits as
    /// soon as the last member is gone; classic groups have the whole retention from then on
    /// (KIP-211), and so have both here.
    pub fn expiry_base(&self) -> ExpiryBase {
        match self {
            Self::Classic(group) => match (group.protocol_type, group.state, group.topics) {
                (None, _, _) | (Some(CONSUMER), ClassicState::Stable, Topics::Known(_)) => {
                    ExpiryBase::Commit
                }
                (Some(_), ClassicState::Empty, _) => {
                    group.state_time.map_or(ExpiryBase::Commit, ExpiryBase::Since)
                }
                _ => ExpiryBase::Never,
            },
            Self::Consumer(group) => {
                group.empty_since.map_or(ExpiryBase::Commit, ExpiryBase::NotBefore)
            }
            Self::Share => ExpiryBase::Never,
        }
    }
}

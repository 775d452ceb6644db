//! Read-only views of a group: the state that offset management depends on.

use core::fmt;

use super::request::OffsetToCommit;
use crate::group::protocol::CONSUMER;
use crate::time::Timestamp;

/// A borrowed view of a group's current state, including the member that a request names.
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

/// The state of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "Kafka's ClassicGroupState")]
#[doc(alias = "ClassicGroupState")]
pub enum ClassicState {
    /// The group has no members.
    Empty,
    /// The group waits for its members to join the next generation.
    PreparingRebalance,
    /// The members have joined, and wait for the leader's assignment.
    CompletingRebalance,
    /// Each member has its assignment.
    Stable,
    /// The group is being removed.
    Dead,
}

/// A classic group.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct ClassicView<'a> {
    /// The group's state.
    pub state: ClassicState,
    /// The time of the group's last state change, if known: Kafka's `currentStateTimestamp`.
    pub state_time: Option<Timestamp>,
    /// The protocol type, `consumer` for consumers. `None` if no member has ever joined.
    pub protocol_type: Option<&'a str>,
    /// The generation id.
    pub generation: i32,
    /// The topics that its members subscribe to, if all subscriptions can be decoded.
    pub topics: Topics<'a>,
    /// Whether the request's member id belongs to a member of the group.
    pub has_member: bool,
    /// The member id of the static member with the request's instance id.
    pub instance_member: Option<&'a str>,
    /// Whether a client was given a member id, and has not joined with it yet.
    pub has_pending_members: bool,
}

/// A consumer group.
///
/// Also used for streams groups: a member's assignment is the partitions of its tasks, and the
/// group subscribes to the source topics of its topology.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct ConsumerView<'a> {
    /// When the group became empty; `None` if it has members. After a load, pass the time that
    /// you have stored, or else the time of the load. Then a group that is loaded more often than
    /// once in a retention never expires.
    pub empty_since: Option<Timestamp>,
    /// The topics that its members subscribe to. Unknown while a subscribed regex is unresolved.
    pub topics: Topics<'a>,
    /// The member that the request names.
    pub member: Option<MemberView<'a>>,
}

/// A member of a consumer group.
#[derive(Clone, Copy)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct MemberView<'a> {
    /// The member epoch.
    pub epoch: i32,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
    /// Returns the epoch at which a partition was assigned to the member, if it is assigned or
    /// pending revocation. Called if the request has an older member epoch (KIP-1251).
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
#[allow(clippy::exhaustive_enums, reason = "the subscription is known or unknown")]
pub enum Topics<'a> {
    /// The subscribed topics are not known.
    Unknown,
    /// The topics for which this function returns `true`.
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

/// The base timestamp from which the retention of an offset is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "hosts choose among all variants")]
#[doc(alias = "OffsetExpirationCondition")]
pub enum ExpiryBase {
    /// No offset of the group expires.
    Never,
    /// The offset's commit timestamp.
    Commit,
    /// This time, regardless of the commit timestamp: Kafka's rule for an empty classic group.
    /// [`GroupView::expiry_base`] never returns it.
    Since(Timestamp),
    /// The later of the commit timestamp and this time.
    NotBefore(Timestamp),
}

impl GroupView<'_> {
    /// A simple group: one that exists only because offsets were committed under its id.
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

    /// Whether the group has no members. A dead group and a share group do not count as empty.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Classic(group) => group.state == ClassicState::Empty,
            Self::Consumer(group) => group.empty_since.is_some(),
            Self::Share => false,
        }
    }

    /// Whether the group may be deleted once it has no offsets.
    ///
    /// Deviation: Kafka deletes a group that has pending members. Their `JoinGroup` then fails, and
    /// they re-join without a member id.
    pub(super) fn is_unused(&self) -> bool {
        self.is_empty() && !matches!(self, Self::Classic(group) if group.has_pending_members)
    }

    /// Whether the group subscribes to a topic. An unknown consumer subscription counts as `true`.
    ///
    /// Deviation: Kafka treats a consumer group as not subscribed to the topics of an unresolved
    /// regex, and deletes offsets that the group still needs.
    pub(super) fn subscribes_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(ClassicView { topics: Topics::Unknown, protocol_type, .. }) => {
                *protocol_type == Some(CONSUMER)
            }
            Self::Consumer(ConsumerView { topics: Topics::Unknown, .. }) => true,
            Self::Classic(ClassicView { topics: Topics::Known(is_in), .. })
            | Self::Consumer(ConsumerView { topics: Topics::Known(is_in), .. }) => is_in(topic),
            Self::Share => false,
        }
    }

    /// Returns the base timestamp from which the retention of the group's offsets is measured.
    ///
    /// Deviation: in Kafka the offsets of a consumer group expire by their commit timestamps as
    /// soon as the last member leaves, while classic groups get the full retention from then on
    /// (KIP-211). Here both group types get the full retention.
    ///
    /// Deviation: an offset that is committed to an empty classic group has the full retention after
    /// that commit. Kafka deletes it one retention after the group became empty, however new it is.
    pub fn expiry_base(&self) -> ExpiryBase {
        match self {
            Self::Classic(group) => match (group.protocol_type, group.state, group.topics) {
                (None, _, _) | (Some(CONSUMER), ClassicState::Stable, Topics::Known(_)) => {
                    ExpiryBase::Commit
                }
                (Some(_), ClassicState::Empty, _) => {
                    group.state_time.map_or(ExpiryBase::Commit, ExpiryBase::NotBefore)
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

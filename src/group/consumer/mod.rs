//! Consumer groups: the protocol of KIP-848.

mod assignment;
mod commit;
mod config;
mod describe;
mod epoch;
mod group;
mod handle;
mod heartbeat;
mod index;
mod inspect;
mod leave;
mod members;
mod reconcile;
mod records;
mod regex;
mod request;
mod rollback;
mod target;
mod timers;
mod usage;

pub use assignment::{CurrentAssignment, MemberState, OwnedPartition, OwnedReport};
pub(super) use commit::assignment_epoch;
pub use commit::may_commit;
pub use config::{GroupSettings, MigrationPolicy};
pub use describe::{ConsumerGroupDescription, ConsumerGroupState, ConsumerMemberDescription};
#[doc(hidden)]
pub use inspect::InspectedConsumerMember;
pub use reconcile::{MemberTarget, UnknownMemberState, reconcile};
pub use regex::ResolvedExpressions;
pub use request::{
    ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, TopicExpression,
};

pub(super) use config::ConsumerConfig;
pub(super) use group::{
    Change, ClassicMetadata, ConsumerGroup, Member, MemberKey, MemberMetadata, UndoEntry,
};
pub(super) use handle::ConsumerGroupMut;
pub(super) use heartbeat::draw_member_id;
pub(super) use leave::Removal;
pub(super) use members::Sender;
pub(super) use records::sorted_topics;
pub(super) use rollback::{ConsumerUndo, DroppedTimers, RolledBack};
pub(super) use timers::{ConsumerEvent, MemberTimer, TimeoutKind};
pub(super) use usage::PARTITION_BYTES;

//! Consumer groups: the protocol of KIP-848.

mod assignment;
mod commit;
mod config;
mod describe;
mod epoch;
mod expressions;
mod group;
mod handle;
mod heartbeat;
mod index;
mod inspect;
mod leave;
mod members;
mod reconcile;
mod records;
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
pub use expressions::ResolvedExpressions;
#[doc(hidden)]
pub use inspect::InspectedConsumerMember;
pub use reconcile::{MemberTarget, UnknownMemberState, reconcile};
pub use request::{
    ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, TopicExpression,
};

pub(super) use config::ConsumerConfig;
pub(super) use group::{
    Change, ClassicMetadata, ConsumerGroup, Former, Member, MemberKey, MemberMetadata,
};
pub(super) use handle::ConsumerGroupMut;
pub(super) use heartbeat::draw_member_id;
pub(super) use leave::Removal;
pub(super) use members::Sender;
pub(super) use records::sorted_topics;
pub(super) use rollback::{ConsumerUndo, DroppedTimers, TakenBack};
pub(super) use timers::{ConsumerThen, Lapse, MemberTimer};
pub(super) use usage::PARTITION_BYTES;

//! Consumer groups: the protocol of KIP-848.

mod apply;
mod assignment;
mod commit;
mod config;
mod describe;
mod epoch;
mod expressions;
mod group;
mod heartbeat;
mod index;
mod inspect;
mod leave;
mod members;
mod reconcile;
mod records;
mod request;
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

pub(super) use apply::{ConsumerUndo, TakenBack};
pub(super) use config::ConsumerConfig;
pub(super) use group::{Change, ClassicMetadata, ConsumerGroup, Former, Member, MemberMetadata};
pub(super) use heartbeat::draw_member_id;
pub(super) use leave::Removal;
pub(super) use members::{Replaced, Sender, Update};
pub(super) use records::sorted_topics;
pub(super) use timers::{ConsumerThen, DroppedTimers, Lapse, MemberTimer};
pub(super) use usage::PARTITION_BYTES;

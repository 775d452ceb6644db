//! Consumer groups: the protocol of KIP-848.

mod assignment;
mod config;
mod describe;
mod group;
mod heartbeat;
mod leave;
mod reconcile;
mod records;
mod regex;
mod request;
mod target;
mod usage;

pub use assignment::{CurrentAssignment, OwnedPartition, OwnedReport, may_commit};
pub use config::{GroupSettings, MigrationPolicy};
#[doc(hidden)]
pub use describe::InspectedConsumerMember;
pub use describe::{ConsumerGroupDescription, ConsumerGroupState, ConsumerMemberDescription};
pub use reconcile::{MemberTarget, reconcile};
pub use regex::ResolvedExpressions;
pub use request::{
    ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, TopicExpression,
};

pub(super) use assignment::assignment_epoch;
pub(super) use config::{Assignors, ConsumerConfig, SharedAssignor};
pub(super) use group::{
    ClassicMetadata, Consumer, ConsumerContext, ConsumerGroup, ConsumerGroupMut, ConsumerMember,
    ConsumerRecord, MemberMetadata,
};
pub(super) use records::sorted_topics;
pub(super) use regex::{Resolutions, Resolver};
pub(super) use usage::PARTITION_BYTES;

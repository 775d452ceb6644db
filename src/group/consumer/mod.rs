//! Consumer groups: the protocol of KIP-848.

mod config;
mod describe;
mod group;
mod heartbeat;
mod reconcile;
mod records;
mod regex;
mod request;

pub use config::{GroupSettings, MigrationPolicy};
#[doc(hidden)]
pub use describe::InspectedConsumerMember;
pub use describe::{ConsumerGroupDescription, ConsumerGroupState, ConsumerMemberDescription};
pub use reconcile::{
    CurrentAssignment, MemberTarget, OwnedPartition, OwnedReport, may_commit, reconcile,
};
pub(crate) use regex::RegexMatches;
pub use regex::ResolvedExpressions;
pub use request::{
    ConsumerGroupError, ConsumerHeartbeat, ConsumerHeartbeatAnswer, TopicExpression,
};

pub(super) use config::{ConsumerConfig, SharedAssignor, named_assignors};
pub(super) use group::{
    ClassicMetadata, Consumer, ConsumerContext, ConsumerGroup, ConsumerGroupMut, ConsumerMember,
    ConsumerRecord, MemberMetadata, PARTITION_BYTES,
};
pub(super) use reconcile::assignment_epoch;
pub(super) use regex::{RegexResolutions, RegexResolver};

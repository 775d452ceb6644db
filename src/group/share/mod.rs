//! Share groups (KIP-932): several members consume the same partition, and acknowledge each record.
//!
//! The group coordinator keeps the members and their assignments, and knows which partitions have
//! state in a share coordinator. It assigns a partition only after that state is initialized, so the
//! response to a group's first heartbeat has no partitions.
//!
//! Share groups are disabled unless the config [enables](super::GroupConfig::with_share_groups)
//! them. Their requests go to a [`GroupShard`](crate::broker::GroupShard), usually through
//! `wire::dispatch`. The host then executes two more outputs:
//!
//! | output | the host |
//! | --- | --- |
//! | [`ShareState`](super::GroupOutput::ShareState) | gives the call to its persister, and the result to [`share_state_completed`](crate::broker::GroupShard::share_state_completed) |
//! | [`FindEndOffsets`](super::GroupOutput::FindEndOffsets) | asks the partitions' leaders, and calls [`end_offsets_found`](crate::broker::GroupShard::end_offsets_found) |
//!
//! While the feature `share.version` is at level 0, the host rejects the requests with
//! `UNSUPPORTED_VERSION`.
//!
//! A share group never expires: only `DeleteGroups` removes it. It neither replaces a group of
//! another type, nor is replaced by one.

mod assignor;
mod config;
mod group;
mod heartbeat;
mod records;
mod request;
mod state;

pub use config::ShareGroupConfig;
pub use request::{
    ShareGroupDescription, ShareGroupError, ShareHeartbeat, ShareHeartbeatResponse,
    ShareMemberDescription, SharePartitionOffset, ShareTopicOffsets,
};

pub(crate) use records::by_topic;

pub(super) use group::{Share, ShareContext, ShareGroup};
pub(super) use records::decode;
pub(super) use state::StartOffsets;

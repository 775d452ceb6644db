//! Committed offsets: the positions from which groups resume consuming.
//!
//! A consumer commits the offset of the next record that it will read, and the partition's next
//! owner resumes from there. The coordinator keeps these offsets in memory and in its partition of
//! `__consumer_offsets`. It validates commits, and decides what a fetch returns, when transactional
//! offsets become visible, and when an offset is deleted.
//!
//! [`GroupCoordinator`](crate::group::GroupCoordinator) does all this. This module has its requests
//! and responses for offsets.
//!
//! # Vocabulary
//!
//! | term | meaning |
//! | --- | --- |
//! | committed | the offset from which the group resumes |
//! | pending | a *pending transactional offset*: an offset that was committed with [`stage_offsets`](super::GroupCoordinator::stage_offsets) in a transaction that is still open. Its topic partition is *open* until the transaction's marker is written |
//! | marker | the control record that ends a producer's transaction in this partition of `__consumer_offsets` |
//! | simple group | a group that exists only because offsets were committed under its id. The host does not store it |
//! | retention | how long an offset is kept after its group stops using it |
//! | expiration | the periodic deletion of expired offsets |
//! | replicated | below the high watermark: what a fetch returns, unless it requires stable offsets |
//!
//! # Invariants
//!
//! *Offsets* means the committed offsets, the pending offsets and the open partitions.
//!
//! - GO-1: at every moment, the offsets equal the result of replaying the log.
//! - GO-2: GO-1 still holds after compaction has removed any of the records that it may remove.
//! - GO-3: a rejected request writes nothing and changes nothing.
//! - GO-4: a write whose append fails is rolled back completely.
//! - GO-5: a partition is open for a producer exactly if the producer has a pending offset there.
//! - GO-6: after its marker a producer has no pending offsets.
//! - GO-7: an aborted transaction changes no committed offset.
//! - GO-8: a committed transaction never replaces an offset whose record is later in the log.
//! - GO-9: committed offsets are ordered as their records are, and no two share a record.
//! - GO-10: a tombstone deletes both the committed and the pending offsets of its partition.
//! - GO-11: an expiration deletes only offsets that are expired, not of a subscribed topic and not
//!   open; a second expiration at the same time deletes nothing.
//! - GO-12: no expiration removes a group that has an offset, an open partition or a member.
//! - GO-13: a fetch without `require_stable` returns a snapshot that was once replicated; what a
//!   stable fetch returns is never rolled back.
//! - GO-14: a stable fetch returns no offset of an open partition.
//! - GO-15: each partition of a request has one result, at the same index.
//! - GO-16: a partition that is rejected for its metadata does not affect the other partitions.
//! - GO-17: each group that has offsets exists.
//! - GO-18: no response depends on the order of groups, topics or producers in memory.
//! - GO-19: a record decodes to what was encoded, except for fields that its version lacks; no
//!   input causes a panic.
//! - GO-20: the cost of an operation on one group does not grow with the other groups.

mod commit;
mod config;
mod fetch;
mod machine;
mod pages;
mod removal;
mod request;
mod store;
mod view;

pub(super) use commit::CommitContext;
#[doc(hidden)]
pub use commit::{Permit, may_commit};
#[doc(hidden)]
pub use config::OffsetsConfig;
#[doc(hidden)]
pub use fetch::{InspectOffsets, InspectedOffset};
#[doc(hidden)]
pub use machine::{Offsets, OffsetsEffect, OffsetsStats};
#[doc(hidden)]
pub use removal::is_due;
pub use request::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
    OffsetToFetch, OffsetsAnswer, OffsetsError, Producer, RefusedPartitions, TransactionEnd,
};
#[doc(hidden)]
pub use store::wins;
pub(super) use store::{DueCursor, OffsetStore};
pub use view::ClassicState;
#[doc(hidden)]
pub use view::{ClassicView, ConsumerView, ExpiryBase, GroupView, MemberView, Topics};

//! Committed offsets: the positions from which groups resume consuming.
//!
//! A consumer commits the offset of the next record that it will read, and the partition's next
//! owner resumes from there. The coordinator keeps these offsets in memory and in its partition of
//! `__consumer_offsets`. It validates commits, and decides what a fetch returns, when transactional
//! offsets become visible, and when an offset is deleted.
//!
//! [`GroupCoordinator`](crate::group::GroupCoordinator) includes offset management. [`Offsets`]
//! provides it standalone, for a host (the embedding broker) that manages groups itself: the host
//! passes a [`GroupView`] of the group with each request. `None` means that the host has no such
//! group, so a client may commit without being a member.
//!
//! # Vocabulary
//!
//! | term | meaning |
//! | --- | --- |
//! | committed | the offset from which the group resumes |
//! | pending | a *pending transactional offset*: an offset that was committed with [`stage`](Offsets::stage) in a transaction that is still open. Its topic partition is *open* until the transaction's marker is written |
//! | marker | the control record that ends a producer's transaction in this partition of `__consumer_offsets` |
//! | simple group | a group that exists only because offsets were committed under its id. The host does not store it |
//! | retention | how long an offset is kept after its group stops using it |
//! | expiration | the periodic deletion of expired offsets |
//! | replicated | below the high watermark: what a fetch returns, unless it requires stable offsets |
//!
//! # Commit and fetch
//!
//! The example leaves out the [other calls](#other-calls-of-the-host), without which no offset expires
//! and no write times out.
//!
//! ```
//! use kafka_coordination::group::offsets::{
//!     Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, Offsets, OffsetsAnswer,
//!     OffsetsConfig, OffsetsEffect, OffsetToCommit, OffsetToFetch,
//! };
//! use kafka_coordination::{Monotonic, RequestId, Timestamp, TopicId};
//!
//! /// Executes the effects. This log appends and commits each write at once.
//! fn run(offsets: &mut Offsets, log_end: &mut i64) -> Vec<OffsetsAnswer> {
//!     let mut responses = Vec::new();
//!     while let Some(effect) = offsets.poll_effect() {
//!         match effect {
//!             OffsetsEffect::Append(write) => {
//!                 // This example has only plain writes. A marker (see `write.kind()`) has no
//!                 // records, and is appended as one control record, which takes one log offset.
//!                 let first_offset = *log_end;
//!                 *log_end += write.records().count() as i64;
//!                 offsets.appended(write.id(), Ok(first_offset));
//!                 offsets.committed(*log_end);
//!             }
//!             OffsetsEffect::Answer { answer, .. } => responses.push(answer),
//!             OffsetsEffect::RenewSession { .. } | OffsetsEffect::RestoreGroup { .. } => {}
//!         }
//!     }
//!     responses
//! }
//!
//! let mut log_end = 0;
//! let mut offsets = Offsets::new(OffsetsConfig::default());
//! // ... offsets.replay(&record, producer_id) for each record of the partition ...
//! offsets.loaded_at(0, 0);
//!
//! let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(1_700_000_000_000));
//! let (topic, topic_id, partition) = ("orders", TopicId::from_u128(1), 3);
//! let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
//! let orders = OffsetToCommit {
//!     topic,
//!     topic_id,
//!     partition,
//!     offset: 42,
//!     leader_epoch: None,
//!     metadata: "",
//! };
//! let group_id = "billing";
//! let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: &[orders] };
//! offsets.commit(RequestId(1), &commit, None, now, time);
//! let responses = run(&mut offsets, &mut log_end);
//! let [OffsetsAnswer::Commit(Ok(refused))] = &responses[..] else { panic!("not committed") };
//! assert!(refused.places().is_empty());
//!
//! let partitions = &[OffsetToFetch { topic, topic_id, partition }];
//! let fetch = FetchOffsets {
//!     group_id,
//!     member_id: None,
//!     epoch: -1,
//!     require_stable: false,
//!     partitions: Some(partitions),
//! };
//! let image = kafka_coordination::metadata::ClusterImage::new();
//! offsets.fetch_with_image(RequestId(2), &fetch, None, &image, now, time);
//! let committed =
//!     FetchedOffset::Committed { offset: 42, leader_epoch: None, metadata: "".into() };
//! let fetched = FetchedOffsets::Asked(vec![committed]);
//! assert_eq!(run(&mut offsets, &mut log_end), [OffsetsAnswer::Fetch(Ok(fetched))]);
//! ```
//!
//! # Other calls of the host
//!
//! | when | call |
//! | --- | --- |
//! | the broker is elected for a partition | [`replay`](Offsets::replay) for each [decoded](crate::group_record::GroupRecord::decode) record, [`replay_end`](Offsets::replay_end) for each marker, then [`loaded_at`](Offsets::loaded_at) |
//! | every 10 minutes | copy the ids of the [`due_groups`](Offsets::due_groups), and [`expire`](Offsets::expire) each. If that returns `true`, drop the host's group |
//! | a group of the host becomes empty, or was loaded empty | [`group_is_empty`](Offsets::group_is_empty) |
//! | a producer commits offsets in a transaction, and the transaction ends | [`stage`](Offsets::stage), [`end_transaction`](Offsets::end_transaction) |
//! | an administrator deletes offsets or a group | [`delete`](Offsets::delete), [`delete_group`](Offsets::delete_group). If that returns `true`, drop the host's group |
//! | an administrator lists groups | [`groups`](Offsets::groups), for simple groups |
//! | the log has appended or rejected a write, the high watermark has moved | [`appended`](Offsets::appended), [`committed`](Offsets::committed) |
//! | topics are deleted | [`delete_topics`](Offsets::delete_topics) |
//! | [`next_deadline`](Offsets::next_deadline) is reached | [`handle_timeout`](Offsets::handle_timeout) |
//! | another broker is elected | [`close`](Offsets::close), then execute the remaining effects |
//!
//! Two effects concern the host's own groups. [`RenewSession`](OffsetsEffect::RenewSession) counts
//! a commit as a heartbeat. [`RestoreGroup`](OffsetsEffect::RestoreGroup) rolls back a deletion
//! whose append failed, so the host must be able to restore a dropped group until the write is
//! appended.
//!
//! A host that stores offsets itself can use the decision functions alone: [`may_commit`],
//! [`is_due`] and [`wins`].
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
pub use commit::{Permit, may_commit};
pub use config::OffsetsConfig;
#[doc(hidden)]
pub use fetch::{InspectOffsets, InspectedOffset};
pub use machine::{Offsets, OffsetsEffect, OffsetsStats};
pub use removal::is_due;
pub use request::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
    OffsetToFetch, OffsetsAnswer, OffsetsError, Producer, RefusedPartitions, TransactionEnd,
};
pub use store::wins;
pub(super) use store::{DueCursor, OffsetStore};
pub use view::{
    ClassicState, ClassicView, ConsumerView, ExpiryBase, GroupView, MemberView, Topics,
};

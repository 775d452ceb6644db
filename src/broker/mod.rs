//! The state machines wired together, so that a broker gets exactly-once by construction.
//!
//! Like the state machines, this layer does no I/O. The host stores and reads bytes, advances the
//! high watermark, and delivers requests and markers, each of which may cross the network.
//!
//! | one for each | type | Kafka's class |
//! | --- | --- | --- |
//! | topic | [`LogValidator`] | `LogValidator` |
//! | partition, also of the two topics below | [`PartitionLog`] | `UnifiedLog` |
//! | led partition of `__consumer_offsets` | [`GroupShard`] | `GroupCoordinatorShard` in its runtime |
//! | led partition of `__transaction_state` | [`TransactionShard`] | `TransactionStateManager` |
//!
//! Keep a shard under the lock of its partition's log, and find it with
//! [`Coordinators`](crate::Coordinators). Both shard types implement [`Shard`], so one loop can
//! host them. With the feature `wire`, `wire::dispatch` turns their requests into calls.
//!
//! # A produced batch
//!
//! ```
//! use kafka_coordination::broker::{IsolationLevel, LogValidator, PartitionLog};
//! use kafka_coordination::producer::{BatchHeader, ProducerConfig, encode_records};
//! use kafka_coordination::{Timestamp, TopicPartition};
//!
//! let mut log = PartitionLog::new(TopicPartition::new("orders", 0), ProducerConfig::default());
//! log.set_leader_epoch(Some(0));
//! let mut stored = Vec::new();
//!
//! let now = Timestamp::from_millis(1_700_000_000_000);
//! let mut header = BatchHeader::new(now);
//! (header.producer_id, header.producer_epoch, header.base_sequence) = (7, 0, 0);
//! let records = encode_records(header, [(&b"key"[..], Some(&b"value"[..]))])?;
//!
//! // The client sends it twice, in version 12 of Produce. It is stored once.
//! for _ in 0..2 {
//!     let batch = LogValidator::default().validate(&records, 12, now, &mut |_, _| None)?;
//!     // The first batch of a transaction would have to be admitted by its coordinator.
//!     assert!(log.admission(&batch, now)?.is_none());
//!     let appended = log.append(&batch, None, now, |batch| {
//!         stored.push(batch.parts().concat());
//!         Ok(())
//!     })?;
//!     assert_eq!(appended.offsets, 0..1);
//! }
//! assert_eq!(stored.len(), 1);
//!
//! // Consumers see it once the followers have it.
//! assert_eq!(log.latest_offset(IsolationLevel::ReadCommitted), 0);
//! log.advance_high_watermark(1);
//! assert_eq!(log.latest_offset(IsolationLevel::ReadCommitted), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What the host does
//!
//! | when | call |
//! | --- | --- |
//! | `Produce` | [`validate`](LogValidator::validate), [`admission`](PartitionLog::admission), if there is one [`TransactionShard::admit`] and [`PartitionLog::admit`], then [`append`](PartitionLog::append) |
//! | `TxnOffsetCommit` | [`offset_commit_admission`](PartitionLog::offset_commit_admission), the same two calls of `admit`, then [`stage_offsets`](GroupShard::stage_offsets) |
//! | `Fetch`, `ListOffsets` | [`fetch`](PartitionLog::fetch), [`latest_offset`](PartitionLog::latest_offset) |
//! | a marker arrives | [`append_marker`](PartitionLog::append_marker), or for `__consumer_offsets` [`write_marker`](GroupShard::write_marker) |
//! | a follower fetches a batch, or the log is recovered | [`replay`](PartitionLog::replay), after a truncation on a [restored](PartitionLog::restore) log |
//! | a streams group has a [plugin](GroupShard::with_topology) for its topology description | [`poll_plugin_call`](GroupShard::poll_plugin_call) after each poll, and report the result of each call |
//! | internal topics of a streams group are missing | [`InternalTopics::to_create`] with the response to its heartbeat |
//! | the leader changes | [`set_leader_epoch`](PartitionLog::set_leader_epoch); poll the old shard until `None`, replay the log into a new shard, and call [`end_replay`](Shard::end_replay) |
//! | the high watermark moves | [`advance_high_watermark`](PartitionLog::advance_high_watermark), then poll the shard |
//!
//! `tests/cluster_simulation/broker` is a complete host.
#![cfg_attr(
    feature = "cluster",
    doc = "
# In a cluster

With the feature `cluster`, one [`Replication`] for each broker takes over the last three rows. It
turns metadata updates into steps, serves and sends the fetches of replicas, truncates, and moves
the high watermark. A single node is a cluster of one.
"
)]

mod admission;
mod batch;
mod groups;
mod internal_topics;
mod log;
#[cfg(feature = "cluster")]
mod replication;
mod shard;
mod topology;
mod transactions;
mod validation;

pub use admission::{Admission, Admitted};
pub use batch::{LogBatch, LogError, RecordError};
pub use groups::GroupShard;
pub use internal_topics::InternalTopics;
pub use log::{
    AbortedTransaction, Appended, Checkpoint, CheckpointError, Fetched, IsolationLevel,
    PartitionLog,
};
#[cfg(feature = "cluster")]
pub use replication::{
    FetchOrigin, FetchResult, FetchedRecords, FollowerUpdate, ListOffsetsQuery, LogStorage,
    MetadataStep, PartitionChange, PendingRead, ReadRecords, ReplicaChange, ReplicaError,
    ReplicaFetch, ReplicaListOffsets, Replication, ReplicationEffect, UpdatedLog,
};
pub use shard::Shard;
pub use topology::{GetCall, PluginCall};
pub use transactions::TransactionShard;
pub use validation::{Decompress, LogValidator, RecordCodec, RecordSummary, ValidBatch};

//! Replication of data partitions: the decisions of a broker as leader and as follower (feature
//! `cluster`).
//!
//! The controller decides which broker leads a partition. [`ReplicaManager`] decides the rest:
//! which records are committed, when a write is acknowledged, which ISR to propose, and what a
//! follower appends or truncates. It holds no records. The host (the broker that embeds this crate)
//! keeps the logs and sends the requests.
//!
//! A follower's fetch acknowledges all records below its offset. Three rules make that safe:
//!
//! - The high watermark waits for every replica that the controller may elect (KIP-497, KIP-966).
//! - A follower is proposed for the ISR only when it has all records that may be committed.
//! - A follower's fetch offset counts as an acknowledgement only after its log was checked for
//!   divergence by leader epoch (KIP-101, KIP-279).
//!
//! # What `Replication` calls
//!
//! **A host uses `broker::Replication`**, which makes these calls. A [`ReplicaManager`] alone is not
//! supported, and can lose records: it lacks the repairs that need the logs.
//!
//! | event | methods of [`ReplicaManager`] |
//! | --- | --- |
//! | startup | [`new`](ReplicaManager::new), [`open`](ReplicaManager::open) with the files of [`checkpoint`], [`set_broker_epoch`](ReplicaManager::set_broker_epoch) |
//! | a metadata update | [`update_broker`](ReplicaManager::update_broker), [`remove`](ReplicaManager::remove), [`apply_registration`](ReplicaManager::apply_registration), [`set_min_insync_replicas`](ReplicaManager::set_min_insync_replicas) |
//! | `Produce` | [`begin_append`](ReplicaManager::begin_append), then [`appended`](ReplicaManager::appended) or [`duplicate`](ReplicaManager::duplicate) |
//! | a follower's `Fetch` | [`follower_fetch`](ReplicaManager::follower_fetch), [`record_fetch_request`](ReplicaManager::record_fetch_request), [`delayed_follower_fetch`](ReplicaManager::delayed_follower_fetch) |
//! | other requests | [`consumer_fetch`](ReplicaManager::consumer_fetch), [`list_offsets`](ReplicaManager::list_offsets), [`offset_for_leader_epoch`](ReplicaManager::offset_for_leader_epoch), [`delete_records`](ReplicaManager::delete_records) |
//! | fetching from a leader | [`begin_fetch`](ReplicaManager::begin_fetch), [`handle_fetch_response`](ReplicaManager::handle_fetch_response), [`log_updated`](ReplicaManager::log_updated), [`finish_fetch`](ReplicaManager::finish_fetch) |
//! | retention | [`advance_log_start_offset`](ReplicaManager::advance_log_start_offset) |
//! | after each of these | [`poll_effect`](ReplicaManager::poll_effect), [`next_deadline`](ReplicaManager::next_deadline) |
//! | shutdown | [`begin_controlled_shutdown`](ReplicaManager::begin_controlled_shutdown), [`close`](ReplicaManager::close) |
//!
//! For a partition that is not open, the host builds the response: `NOT_LEADER_OR_FOLLOWER` if the
//! partition is in the metadata, otherwise `UNKNOWN_TOPIC_OR_PARTITION`. The host also keeps the
//! delayed fetches, since only the host knows the sizes of the records.
//!
//! # Example
//!
//! An `acks=all` write is acknowledged once the follower has fetched past it.
//!
//! ```
//! use kafka_coordination::partition::{
//!     Acks, Effect, FetchData, FollowerFetch, LogState, Registration, ReplicaManager,
//!     ReplicationConfig, Transition,
//! };
//! use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicId, TopicIdPartition};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let now = Monotonic::from_millis(0);
//! let mut broker = ReplicaManager::new(ReplicationConfig::default(), 1, now)?;
//! let id = TopicIdPartition::new(TopicId::from_u128(0xfeed), 0);
//! let key = broker.open(id, "orders".into(), LogState::default(), 2)?;
//! let registration = Registration {
//!     leader_id: Some(1),
//!     leader_epoch: 0,
//!     partition_epoch: 0,
//!     replicas: &[1, 2],
//!     isr: &[1, 2],
//! };
//! assert_eq!(broker.apply_registration(key, &registration, now)?, Transition::Leader);
//!
//! let acks = Acks::All { request: RequestId(7), timeout_ms: 30_000 };
//! let append = broker.begin_append(key, acks, None)?;
//! // The host writes three records to its log, at `append.base_offset()`.
//! broker.appended(append, 2, now)?;
//!
//! let mut fetch = FollowerFetch {
//!     replica_id: 2,
//!     broker_epoch: 200,
//!     fetch_offset: 0,
//!     log_start_offset: 0,
//!     current_leader_epoch: Some(0),
//!     last_fetched_epoch: None,
//! };
//! assert_eq!(broker.follower_fetch(key, &fetch, now)?.data, FetchData::Records(0..3));
//! (fetch.fetch_offset, fetch.last_fetched_epoch) = (3, Some(0));
//! broker.follower_fetch(key, &fetch, now)?;
//!
//! assert!(matches!(broker.poll_effect(), Some(Effect::Changed { .. })));
//! assert!(matches!(
//!     broker.poll_effect(),
//!     Some(Effect::ProduceResponse { request: RequestId(7), error: ErrorCode::None, .. })
//! ));
//! # Ok(())
//! # }
//! ```
//!
//! # Idle partitions
//!
//! A partition without writes costs no CPU time. The lag check (Kafka: `maybeShrinkIsr`) examines
//! only partitions in which a replica is behind. A leader with `fetch::ChangeTracking::On` skips
//! the idle partitions of a follower's fetch session. One call to
//! [`record_fetch_request`](ReplicaManager::record_fetch_request) keeps the follower in the ISRs of
//! all those partitions. A follower builds its next request from only the
//! [changed](FetchPartitions::changed) partitions.
//!
//! # Without the manager
//!
//! [`LeaderEpochs`](crate::LeaderEpochs), [`LogState::validate_fetch`],
//! [`LogState::truncation_offset`] and [`checkpoint`] work on plain values, for hosts that keep the
//! state of replication elsewhere.

pub mod checkpoint;

mod alter_partition;
mod brokers;
mod config;
mod effect;
mod empty_log;
mod error;
mod fetcher;
mod follower;
mod lag_check;
mod leader;
mod log;
mod manager;
mod purgatory;
mod read;
mod registration;
mod replica;
mod state;
mod write;

pub use alter_partition::{AcceptedIsr, AlterPartitionRequest, IsrMember, IsrProposal};
pub use brokers::BrokerState;
pub use config::{ConfigError, ReplicaSelector, ReplicationConfig};
pub use effect::Effect;
pub use error::{LogWriteError, OpenError, PartitionError};
pub use fetcher::{FetchPartitions, FetchPosition, PendingFetch};
pub use follower::{
    FetchedBatch, FetchedPartition, ListOffsetsTarget, LogOperation, LogUpdate, PendingListOffsets,
};
pub use log::{Changes, LogState};
pub use manager::{RemovalReason, ReplicaManager, ReplicationStats};
pub use read::{ConsumerFetch, FetchData, FetchRead, FollowerFetch, ListOffsets, OffsetSpec};
pub use registration::{Registration, RegistrationError, Transition};
pub use replica::RemoteReplica;
pub use state::{Partition, PartitionKey};
pub use write::{Acks, PendingAppend};

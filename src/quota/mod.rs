//! Client quotas (feature `access`): how long a client that uses too much of a broker must pause.
//! Kafka: `ClientQuotaManager` (KIP-13, KIP-55, KIP-124, KIP-219).
//!
//! A quota never fails a request. Each broker measures on its own, and stores nothing. The host
//! keeps one [`ClientQuotas`] behind a lock, and does this for each request:
//!
//! 1. Record it when its response is ready, which gives the *throttle time*.
//! 2. Send the response at once, with the throttle time in its field. With the feature `wire`,
//!    `wire::raise_throttle_time` sets it in the encoded response.
//! 3. Read no further request from that connection until the throttle time has passed, even if
//!    there is no response or no such field. That can take days, so still notice a disconnect.
//!
//! ```
//! use core::time::Duration;
//! use kafka_coordination::Monotonic;
//! use kafka_coordination::quota::{Client, ClientQuotas, QuotaConfig, QuotaEntity, QuotaType};
//!
//! // Each user may produce 1,000 bytes per second. In a cluster, `apply` sets the limits.
//! let mut quotas = ClientQuotas::new(QuotaConfig::default())?;
//! quotas.set(QuotaEntity::User(None), QuotaType::Produce, Some(1_000.0));
//!
//! // One connection sends requests of 6,500 bytes as fast as it is allowed to.
//! let alice = Client { user: "alice", client_id: "checkout" };
//! let (mut now, time) = (Monotonic::from_millis(0), Duration::from_micros(80));
//! let mut throttle_times = Vec::new();
//! for _ in 0..3 {
//!     let throttle_time_ms = quotas.record_produce(alice, 6_500, Some(time), now);
//!     // The host sends the response here, and then pauses the connection.
//!     now = now.saturating_add(throttle_time_ms.into());
//!     throttle_times.push(throttle_time_ms);
//! }
//! // A new client may use ten seconds of its quota at once.
//! assert_eq!(throttle_times, [0, 3_000, 9_500]);
//!
//! // Other users are not affected.
//! let bob = Client { user: "bob", ..alice };
//! assert_eq!(quotas.record_produce(bob, 6_500, Some(time), now), 0);
//!
//! // Idle clients take no memory.
//! while let Some(deadline) = quotas.next_deadline() {
//!     quotas.handle_timeout(deadline);
//! }
//! assert_eq!(quotas.stats().bytes, 0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What to record
//!
//! | request | call |
//! | --- | --- |
//! | `Produce` | [`record_produce`](ClientQuotas::record_produce) |
//! | a consumer's `Fetch` | [`max_fetch_bytes`](ClientQuotas::max_fetch_bytes) before the first read, and [`record_fetch`](ClientQuotas::record_fetch) after the last |
//! | an authorized follower's `Fetch`, an authorized `WriteTxnMarkers`, requests before authentication | none |
//! | all others, also from super users and brokers | [`record_request`](ClientQuotas::record_request) |
//!
//! The `time` of a request is how long a thread has worked on it, without waits for replication,
//! records or a rebalance.
//!
//! # Which quota applies
//!
//! For each [`QuotaType`], the first of these [entities](QuotaEntity) that has a limit:
//!
//! | user | client id | one rate for each |
//! | --- | --- | --- |
//! | this one | this one | user and client id |
//! | this one | default | user and client id |
//! | this one | | user |
//! | default | this one | user and client id |
//! | default | default | user and client id |
//! | default | | user |
//! | | this one | client id |
//! | | default | client id |
//!
//! # Other quotas
//!
//! With this feature, `broker::Replication` enforces the throttles of replication. The controller
//! enforces `controller_mutation_rate`. `connection_creation_rate` is left to the host.
//! [`QuotaFilter`] selects among all client quotas, for `DescribeClientQuotas`.

mod clients;
mod config;
mod filter;
mod limits;
mod rates;
#[cfg(feature = "cluster")]
mod replication;
mod samples;

pub use clients::{ClientQuotas, QuotaStats};
pub use config::{QuotaConfig, QuotaConfigError};
pub use filter::{QuotaFilter, QuotaFilterError};
pub use limits::{Client, QuotaEntity, QuotaType};
#[cfg(feature = "cluster")]
pub(crate) use replication::{ReplicationQuota, ThrottledPartitions};

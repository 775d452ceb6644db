//! Replication of data partitions. The `conformance` target tests the behavior that matches Kafka.
//!
//! | module | subject |
//! | --- | --- |
//! | `kafka_defects` | scenarios in which Kafka has a defect that the crate fixes |
//! | `host_errors` | invalid input, late results and limits |
//! | `peer_errors` | each error code in the response to `AlterPartition` |
//! | `stale_results` | results for a partition that was reopened, or a manager that was replaced |
//! | `broker_layer` | what the `broker` layer adds, and its costs |
//! | `costs` | work per operation, allocations and memory use |
//! | `monitoring` | `tracing` events |
//! | `properties` | the invariants, over random operations |
//! | `operations` | those operations and invariants, shared with the fuzz target |

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

mod broker_layer;
mod costs;
#[cfg(feature = "std")]
#[path = "../support/events.rs"]
mod events;
mod host;
mod host_errors;
mod kafka_defects;
#[path = "../support/metadata_log.rs"]
#[allow(dead_code, reason = "no snapshot is loaded here")]
mod metadata_log;
#[cfg(feature = "std")]
mod monitoring;
mod operations;
mod peer_errors;
mod properties;
#[path = "../support/replicating_broker.rs"]
mod replicating_broker;
#[path = "../support/seed.rs"]
mod seed;
mod stale_results;

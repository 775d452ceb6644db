//! Tests of `topology` (topology descriptions of streams groups, KIP-1331) through its public API:
//! a model, invariants over random operations, Kafka bug reports, deviations (intended differences
//! from Kafka), edge cases, export and import.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod arbitrary_calls;
mod backoff;
mod cleanup;
mod commit_waits;
mod deviations;
mod driver;
mod edge_cases;
#[path = "../support/events.rs"]
mod events;
mod export_import;
mod fixtures;
mod guide;
mod invariants;
mod large_cleanups;
mod memory;
mod mistakes;
mod monitoring;
mod operations;
mod protocol;
#[cfg(feature = "coordinators")]
#[path = "../support/recorded_groups.rs"]
mod recorded_groups;
mod reported_cases;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "serde")]
#[path = "../support/serde_check.rs"]
mod serde_check;
#[path = "../support/streams_broker/mod.rs"]
#[allow(dead_code, reason = "each test program uses a part of the module")]
mod streams_broker;
#[cfg(feature = "coordinators")]
#[path = "../support/streams_group.rs"]
#[allow(dead_code, reason = "each test program uses a part of the module")]
mod streams_host;
mod timeouts;
mod unload;

//! `topology` through its public API: invariants over random operations, Kafka bug reports,
//! deviations (intended differences from Kafka), limits, export and import.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod cleanup;
mod deviations;
mod driver;
mod fixtures;
mod invariants;
mod limits;
mod monitoring;
mod operations;
mod reported_cases;
#[path = "../support/seed.rs"]
mod seed;
mod state;
#[cfg(feature = "serde")]
#[path = "../support/stored.rs"]
mod stored;
#[path = "../support/streams_broker/mod.rs"]
#[allow(dead_code, reason = "each program of tests uses a part of it")]
mod streams_broker;
mod unload;
mod waiting;

//! Replication of data partitions. What Kafka does the same way is in the target `conformance`.
//!
//! | module | subject |
//! | --- | --- |
//! | `repairs` | the defects of Kafka that the crate does not have |
//! | `host_errors` | invalid input, late results and limits |
//! | `costs` | steps, allocations and memory |
//! | `properties` | the invariants, over random operations |
//! | `operations` | those operations and invariants, shared with the fuzz target |

#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

mod costs;
mod host;
mod host_errors;
mod operations;
mod properties;
mod repairs;
#[path = "../support/seed.rs"]
mod seed;

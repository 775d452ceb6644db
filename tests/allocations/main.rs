//! In a steady state nothing is allocated.
//!
//! Only the allocations of the measuring thread are counted, so tests may run in parallel.

#![allow(clippy::unwrap_used, reason = "a test program, which fails by panicking")]

#[path = "../support/base_offset.rs"]
mod base_offset;
mod bounded_group;
mod broker;
mod classic_group;
mod consumer_group;
#[cfg(all(feature = "cluster", feature = "wire"))]
mod fetch;
#[path = "../support/heap.rs"]
mod heap;
#[path = "../support/replica.rs"]
#[allow(
    dead_code,
    clippy::expect_used,
    clippy::std_instead_of_core,
    reason = "shared with another test program"
)]
mod host;
mod kraft;
mod log;
mod offsets;
#[path = "../support/one_batch.rs"]
mod one_batch;
#[cfg(feature = "wire")]
mod produce;
mod producer;
#[path = "../support/random.rs"]
mod random;
mod replica;
#[cfg(feature = "wire")]
mod request_order;
#[cfg(feature = "share")]
mod share_group;
#[cfg(feature = "share")]
#[path = "../support/share_group.rs"]
mod share_group_host;
#[path = "../support/steady_state.rs"]
#[allow(clippy::indexing_slicing, reason = "a test program, which fails by panicking")]
mod steady_state;
#[path = "../support/stored_log.rs"]
mod stored_log;
mod streams_group;
#[path = "../support/streams_group.rs"]
#[allow(dead_code, clippy::expect_used, reason = "each test program uses a part of it")]
mod streams_host;
mod topic_hash;
mod topology;
mod transaction;

/// Returns the number of allocations that `operation` makes.
fn allocations(operation: impl FnOnce()) -> u64 {
    allocation_counter::measure(operation).count_total
}

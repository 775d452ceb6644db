//! Client quotas and replication throttles. `tests/conformance` compares them with Kafka's.
//!
//! - [`invariants`]: the numbered invariants of client quotas, over random operations.
//! - [`memory`]: allocations, and the memory limit.
//! - [`replication`]: the throttles of a leader and of a follower.
//! - [`messages`]: `DescribeClientQuotas`, and the throttle time of encoded responses.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    clippy::std_instead_of_alloc,
    reason = "a test fails by panicking, and its numbers are small"
)]

mod invariants;
mod memory;
mod messages;
#[path = "../support/metadata_log.rs"]
#[allow(dead_code, reason = "each test program uses a part of it")]
mod metadata_log;
mod replication;
#[path = "../support/seed.rs"]
mod seed;
#[path = "../support/throttled_broker.rs"]
mod throttled_broker;

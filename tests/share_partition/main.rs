//! One share partition. It is private to the crate, so its source is compiled here.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test fails by panicking, and its numbers are small"
)]

extern crate alloc;

mod costs;
mod malformed;
mod model;
mod operations;
#[path = "../../src/share_partition/partition/mod.rs"]
mod partition;
#[path = "../support/seed.rs"]
mod seed;

// What `partition` imports from the root of its crate.
use kafka_coordination::{ErrorCode, Monotonic, broker as share_state};
use proptest::collection::vec;
use proptest::prelude::{any, proptest};

const CONFIG: partition::PartitionConfig = partition::PartitionConfig {
    lock_ms: 30_000,
    delivery_limit: 5,
    max_locks: 2_000,
    renew: true,
    dead_letter: false,
};

proptest! {
    #![proptest_config(seed::cases(400))]

    #[test]
    fn random_operations_match_the_model_and_keep_the_invariants(input in vec(any::<u8>(), 0..1_200)) {
        operations::run_input(&input);
    }
}

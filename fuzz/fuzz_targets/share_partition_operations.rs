//! Arbitrary operations on a share partition: nothing panics, it matches a model with an entry for
//! each offset, and the invariants hold.
#![no_main]

extern crate alloc;

#[path = "../../tests/share_partition/model.rs"]
mod model;
#[path = "../../tests/share_partition/operations.rs"]
mod operations;
#[path = "../../src/share_partition/partition/mod.rs"]
mod partition;

// What `partition` imports from the root of its crate.
use kafka_coordination::{ErrorCode, Monotonic, broker as share_state};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| operations::run_input(bytes));

//! Arbitrary operations on the replicas of one broker, with any offsets and epochs: nothing panics,
//! and the broker's local invariants hold after each operation.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/partition/operations.rs"]
mod operations;

fuzz_target!(|bytes: &[u8]| {
    operations::run(bytes);
});

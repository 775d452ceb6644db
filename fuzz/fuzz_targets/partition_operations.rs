//! Operations on the replicas of one broker, with any offsets and epochs: nothing panics, and the
//! invariants of one broker hold after each.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/partition/operations.rs"]
mod operations;

fuzz_target!(|bytes: &[u8]| {
    operations::run(bytes);
});

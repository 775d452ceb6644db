//! Arbitrary operations on topology description managers (KIP-1331), in any order and from
//! arbitrary imported states: nothing panics, no deadline stays in the past, and each operation
//! gets one response.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/topology/operations.rs"]
mod operations;

fuzz_target!(|bytes: &[u8]| operations::run_input(bytes));

//! Arbitrary operations on topology description managers (KIP-1331), in any order and from
//! arbitrary imported states: each result is that of a model, nothing panics, no deadline stays in
//! the past, and each operation gets one response.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/topology/operations/mod.rs"]
mod operations;

fuzz_target!(|bytes: &[u8]| operations::run_input(bytes));

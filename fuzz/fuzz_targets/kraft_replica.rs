//! Arbitrary inputs to one `KRaft` replica: any responses from peers, a host (the embedding broker)
//! that is slow to complete I/O, a clock that runs backwards, crashes. Nothing panics, messages
//! depend only on durable state, and no vote or commit is undone.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/kraft/operations/mod.rs"]
mod operations;

fuzz_target!(|bytes: &[u8]| operations::run_input(bytes));

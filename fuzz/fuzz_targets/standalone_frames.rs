//! Arbitrary frames for a whole broker, with slow writes and disconnects: no panic, each request gets
//! one response or its connection is closed, and the store loads afterwards.
#![no_main]

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/standalone/client.rs"]
mod client;
#[path = "../../tests/standalone/frames.rs"]
mod frames;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/standalone/host.rs"]
mod host;

libfuzzer_sys::fuzz_target!(|input: &[u8]| frames::check(input));

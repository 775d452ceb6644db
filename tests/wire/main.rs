//! The `wire` feature: decoding of untrusted input, and conversions of messages.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "what a test's helper cannot do fails the test"
)]

mod altered;
mod dispatch;
mod fetch_requests;
mod fetch_responses;
mod fetch_sessions;
mod fetch_vectors;
mod fields;
mod filled;
mod groups;
mod kafka_bytes;
mod malformed;
mod quorum;
mod raft;
mod replication;
#[path = "../support/seed.rs"]
mod seed;
mod streams;
mod tolerance;
mod topics;
mod transactions;

//! The `wire` feature: decoding of untrusted input, and conversions of messages.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "what a test's helper cannot do fails the test"
)]

mod altered;
mod dispatch;
mod fields;
mod filled;
mod groups;
mod malformed;
mod quorum;
mod raft;
mod replication;
mod fetch_requests;
mod fetch_responses;
#[path = "../support/seed.rs"]
mod seed;
mod fetch_sessions;
mod streams;
mod tolerance;
mod topics;
mod transactions;
mod fetch_vectors;
mod kafka_bytes;

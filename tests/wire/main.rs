//! The `wire` feature: decoding what nobody vouches for, and fetch messages.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "what a test's helper cannot do fails the test"
)]

mod altered;
mod fields;
mod filled;
mod groups;
mod hostile;
mod quorum;
mod raft;
mod replication;
mod requests;
mod responses;
#[path = "../support/seed.rs"]
mod seed;
mod session;
mod tolerance;
mod topics;
mod transactions;
mod vectors;
mod written;

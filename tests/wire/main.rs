//! The `wire` feature: decoding of untrusted input, and conversions of messages.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail by panicking"
)]

extern crate alloc;

mod altered;
mod dispatch;
mod emptied;
#[path = "../support/events.rs"]
mod events;
mod fetch_dispatch;
mod fetch_requests;
mod fetch_responses;
mod fetch_sessions;
mod fetch_vectors;
mod fields;
mod groups;
mod kafka_bytes;
mod lenient_decoding;
mod malformed;
mod patterns;
mod quorum;
mod raft;
mod replication;
mod sample_requests;
#[path = "../support/seed.rs"]
mod seed;
mod share_fetch;
#[path = "../support/share_group.rs"]
mod share_group_host;
#[path = "../support/share_leader.rs"]
mod share_leader;
mod streams;
mod topic_requests;
mod transactions;

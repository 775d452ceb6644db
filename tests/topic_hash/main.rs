//! Tests `topic_hash` (KIP-1101) through its public API. The module `invariants` compares it with a
//! reference implementation, over random clusters and groups: one test for each numbered invariant.
//! The modules named `*_calls` make the calls of one type in any order, and with input that no
//! coordinator would produce.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a test has the standard library, may panic, and its numbers are small"
)]

mod choices;
mod coordinator;
mod deviations;
mod distinct_topics;
mod driver;
#[path = "../support/events.rs"]
mod events;
mod guide;
mod hash;
mod hasher_calls;
mod hashes;
mod host_image;
mod invariants;
mod metadata_calls;
mod operation;
mod reference;
mod refresh;
mod regex;
mod reported_cases;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "serde")]
#[path = "../support/serde_check.rs"]
mod serde_check;
mod subscription_calls;
mod subscriptions;

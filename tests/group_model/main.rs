//! Compares the topic hashes and subscriptions of `group` with a reference implementation, over
//! random clusters and groups: one test for each numbered invariant. The modules named `*_calls`
//! make the calls of one type in any order, and with input that no coordinator would produce.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a test has the standard library, may panic, and its numbers are small"
)]

mod choices;
mod distinct_topics;
mod driver;
mod guide;
mod hasher_calls;
mod hashes;
mod host_image;
mod invariants;
mod metadata_calls;
mod operation;
mod reference;
#[path = "../support/seed.rs"]
mod seed;
mod subscription_calls;

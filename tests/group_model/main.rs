//! Compares the topic hashes and subscriptions of `group` with a reference implementation, over
//! random clusters and groups: one test for each numbered invariant.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    reason = "a test has the standard library, may panic, and its numbers are small"
)]

mod cases;
mod driver;
mod hashes;
mod invariants;
mod operation;
mod reference;
#[path = "../support/seed.rs"]
mod seed;

//! Committed offsets: [`Offsets`](kafka_coordination::group::offsets::Offsets) compared with a
//! reference model, over random operations.
//!
//! The [`host`], which stands in for the broker, has a log that fails writes and delays appends and
//! commits, groups that are created and deleted, and a clock that can go backwards. [`invariants`]
//! has the properties, [`faults`] shows that they detect injected bugs, and [`cases`] has
//! individual cases.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "what a test does not expect fails it"
)]
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    reason = "the numbers are small"
)]
#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "tests have the standard library"
)]

#[path = "../support/base_offset.rs"]
mod base_offset;
mod cases;
mod compaction;
mod coordinator;
mod expiration;
mod faults;
mod host;
mod invariants;
#[path = "../support/late_writes.rs"]
mod late_writes;
mod limits;
mod model;
mod operation;
#[path = "../support/seed.rs"]
mod seed;

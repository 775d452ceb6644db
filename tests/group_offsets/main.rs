//! Committed offsets: [`Offsets`](kafka_coordination::group::offsets::Offsets) beside a model of a
//! few maps, over random operations.
//!
//! The [`host`] has a log that refuses writes, appends late and commits later still, groups that
//! are created and deleted, and a clock that also goes back. [`invariants`] has the properties,
//! [`faults`] shows that they can fail, and [`decisions`] has single cases.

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

mod compaction;
mod coordinator;
mod decisions;
mod expiration;
mod faults;
mod host;
mod invariants;
mod limits;
mod model;
mod operation;

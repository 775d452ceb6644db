//! The `broker` layer.
//!
//! - [`log`]: one partition's log.
//! - [`wiring`]: each mistake that would lose exactly-once is refused, or cannot be made.
//! - [`topology`], [`internal_topics`]: what streams groups need beside their coordinator.
//!
//! `tests/cluster_simulation` runs the layer through faults.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    reason = "a test fails by panicking, and its numbers are small"
)]

extern crate alloc;

mod cluster;
mod internal_topics;
mod log;
mod replica;
#[path = "../support/seed.rs"]
mod seed;
mod topology;
mod wiring;

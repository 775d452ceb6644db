//! The `broker` layer.
//!
//! - [`log`]: one partition's log.
//! - [`wiring`]: each mistake that would lose exactly-once is refused, or cannot be made.
//! - [`exactly_once`]: a consume-transform-produce loop on a [`cluster`] in which everything fails.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    reason = "a test fails by panicking, and its numbers are small"
)]

mod cluster;
mod exactly_once;
mod log;
mod replica;
#[path = "../support/seed.rs"]
mod seed;
mod wiring;

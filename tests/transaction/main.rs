//! The transaction coordinator.
//!
//! - [`invariants`]: what holds after each step of a coordinator, one test an invariant, by its number.
//! - `rows`: entries as the feature `serde` stores them.
//! - [`exactly_once`]: producers, coordinator and partitions together, with failures everywhere.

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

mod exactly_once;
mod history;
mod invariants;
mod partition;
#[cfg(feature = "serde")]
mod rows;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "serde")]
#[path = "../support/stored.rs"]
mod stored;
mod world;

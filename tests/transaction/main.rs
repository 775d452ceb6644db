//! The transaction coordinator.
//!
//! - [`invariants`]: what holds after each step of a coordinator, one test per invariant, by its
//!   number.
//! - [`fencing`], [`replication`], [`limits`]: single scenarios, on the [`host`].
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

#[cfg(feature = "std")]
#[path = "../support/events.rs"]
mod events;
mod exactly_once;
mod fencing;
mod history;
mod host;
mod invariants;
mod limits;
mod partition;
mod replication;
#[cfg(feature = "serde")]
mod rows;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "serde")]
#[path = "../support/stored.rs"]
mod stored;
mod world;

//! The transaction coordinator.
//!
//! - [`invariants`]: the checks after each step of a coordinator, one test per invariant.
//! - [`fencing`], [`replication`], [`stale_results`], [`limits`]: single scenarios, on the test
//!   broker in [`host`].
//! - `aging`: months of clients that come and go, on the same broker.
//! - `serde_format`: the `serde` format of entries.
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
mod aging;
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
mod peer_errors;
mod replication;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "serde")]
#[path = "../support/serde_check.rs"]
mod serde_check;
#[cfg(feature = "serde")]
mod serde_format;
mod simulation;
mod stale_results;

//! Exhaustive model checking of the barrier, the record that marks the stored topology epoch as
//! uncertain before a plugin call. It covers every interleaving of a few operations on one group,
//! with crashes, rejected calls, lost responses, failed writes, and calls of an old coordinator
//! that take effect late.
//!
//! - [`model`]: a log, a plugin, and a coordinator between them. The coordinator is this crate's
//!   `TopologyManager` ([`manager`]), or Kafka's logic built from the crate's state transition
//!   functions ([`kafka`]).
//! - [`verification`]: with the manager no description is lost or leaked, and the invariants hold
//!   in every state.
//! - [`races`]: with Kafka's rules the same search finds the known races, which shows that the
//!   search can detect a violation.
//! - [`faults`]: the search also finds bugs that are injected around the manager.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod coordinator;
mod faults;
mod invariants;
mod kafka;
mod manager;
mod model;
mod races;
mod search;
mod verification;

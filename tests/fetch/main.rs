//! Fetch sessions (KIP-227), by subject. The host is the broker code that calls the session cache,
//! and a fetch visits the partitions that the host has to read.
//!
//! | module | subject |
//! | --- | --- |
//! | `requests` | how a host passes in a request, and gets the topics of the response |
//! | `unresolved` | updates and removals of partitions whose topic id is known or not |
//! | `without_names` | a host that finds its logs by topic id, and passes no names |
//! | `decisions` | per-partition decisions, as pure functions |
//! | `delayed` | delayed fetches that are dropped, late or superseded, or lose their session |
//! | `change_tracking` | which partitions a fetch visits if the host marks those that change |
//! | `shards` | evictions, and a cache for each shard |
//! | `limits` | limits that Kafka does not have |
//! | `flooding` | topic ids that a client has chosen to collide |
//! | `abandoned` | sessions without a request for over an hour |
//! | `aging` | months of clients that abandon their sessions |
//! | `state` | export and import |
//! | `sizes` | the size of a response with large counts and lengths |
//! | `monitoring` | `tracing` events |
//! | `mistakes` | the warnings for calls that a host leaves out |
//! | `guide` | the code of the guide, through faults |
//! | `allocations` | no allocations in a steady state, and always bounded memory |
//! | `memory` | the bytes that a session counts against the limit, and when it releases them |
//! | `fetcher` | the fetcher's side |
//! | `properties` | the invariants, over random operations |
//! | `model` | the reference model that the properties compare the cache with |
//!
//! The cases of Kafka's own tests are in the vectors of the `conformance` test target.
//!
//! `PROPTEST_CASES` sets the number of cases per property.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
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
#![allow(clippy::struct_excessive_bools, reason = "a random operation has a flag for each choice")]

mod abandoned;
mod aging;
mod allocations;
mod change_tracking;
mod decisions;
mod delayed;
#[path = "../support/events.rs"]
mod events;
mod fetcher;
#[cfg(feature = "std")]
mod flooding;
mod guide;
mod host;
mod limits;
mod memory;
mod mistakes;
mod model;
#[cfg(feature = "std")]
mod monitoring;
mod properties;
mod requests;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "serde")]
#[path = "../support/serde_check.rs"]
mod serde_check;
mod shards;
mod sizes;
mod state;
mod unreadable;
mod unresolved;
mod without_names;

//! Fetch sessions, by subject.
//!
//! | module | subject |
//! | --- | --- |
//! | `requests` | how a host passes in a request, and gets the topics of the response |
//! | `decisions` | the decisions on one partition, as functions of plain values |
//! | `waiting` | fetches that are dropped, late, overtaken, or whose session goes away |
//! | `marks` | what is visited if the host marks changes |
//! | `shards` | evictions, and a cache for each shard |
//! | `limits` | limits that Kafka does not have |
//! | `state` | export and import |
//! | `allocations` | what sessions allocate: nothing in a steady state, and within bounds always |
//! | `fetcher` | the fetcher's side |
//! | `properties` | the invariants, over random operations |
//! | `model` | what the properties compare the cache with |
//!
//! What Kafka's own tests check is in the vectors of the target `conformance`.
//!
//! `PROPTEST_CASES` sets how many cases each property is tried with.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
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
#![allow(clippy::struct_excessive_bools, reason = "a random plan has a switch for each choice")]

mod allocations;
mod decisions;
mod fetcher;
mod host;
mod limits;
mod marks;
mod model;
mod properties;
mod requests;
#[path = "../support/seed.rs"]
mod seed;
mod shards;
mod state;
#[cfg(feature = "serde")]
#[path = "../support/stored.rs"]
mod stored;
mod waiting;

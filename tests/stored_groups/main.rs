//! `StoredGroups`: alone, and in `examples/stored_groups` with its file on a disk that fails.
//!
//! `STORAGE_SEEDS` is the number of simulated runs, and `STORAGE_SEED` replays one.

#![cfg(feature = "wire")]
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

#[path = "../kraft/choices.rs"]
mod choices;
#[path = "../support/events.rs"]
mod events;
#[path = "../support/seed.rs"]
mod seed;

#[path = "../../examples/stored_groups/file.rs"]
mod file;
#[path = "../../examples/stored_groups/groups.rs"]
mod groups;
#[path = "../../examples/stored_groups/store.rs"]
mod store;
#[path = "../../examples/stored_groups/topics.rs"]
mod topics;

/// The example of commit `351dfc05`, which users have copied. Only its paths are adapted.
#[path = "../released/stored_groups/mod.rs"]
#[allow(unused, clippy::all, clippy::pedantic, reason = "it stays as it was released")]
mod released;

mod broker;
mod calls;
mod consumer;
mod disk;
mod edited_rows;
mod fixture;
mod import;
mod late_requests;
mod model;
mod move_to_log;
mod parts;
mod rows;
mod simulation;
mod slow_store;

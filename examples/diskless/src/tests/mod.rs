//! The broker's own code on a store in memory, on a virtual clock.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "tests")]

mod client;
mod costs;
mod durability;
mod faulty_store;
#[path = "../../../../tests/support/idempotent_producer.rs"]
mod idempotent_producer;
mod producer;
mod released;
mod simulation;
mod takeovers;
mod world;

//! The broker's own code on a store in memory, on a virtual clock.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "tests")]

mod admin;
mod client;
mod costs;
mod damage;
mod durability;
mod faulty_store;
mod growth;
#[allow(dead_code, reason = "other simulations use the rest")]
#[path = "../../../../tests/support/idempotent_producer.rs"]
mod idempotent_producer;
mod limits;
mod objects;
mod options;
mod process;
mod producer;
mod released;
mod simulation;
mod slow_link;
mod slow_store;
mod takeovers;
mod world;

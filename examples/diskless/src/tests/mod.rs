//! The broker's own code on a store in memory, on a virtual clock.

#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "tests")]

mod client;
mod costs;
mod durability;
mod faulty_store;
mod released;
mod simulation;
mod takeovers;
mod world;

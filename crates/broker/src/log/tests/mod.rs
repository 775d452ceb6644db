//! Unit tests of logs: reads, files, and recovery.

mod corruption;
mod crash;
mod disk;
mod gaps;
pub(crate) mod leader;
pub(crate) mod reads;
mod replica;
mod retention;
mod retries;
mod search;
#[path = "../../../../../tests/support/seed.rs"]
pub(crate) mod seed;
pub(super) mod simulation;

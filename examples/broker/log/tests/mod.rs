//! Unit tests of logs: the in-memory batches, and crash recovery.

mod batches;
mod corruption;
mod crash;
#[cfg(target_os = "linux")]
mod disk;
pub(crate) mod leader;
mod replica;
mod retention;
mod search;
#[path = "../../../../tests/support/seed.rs"]
mod seed;

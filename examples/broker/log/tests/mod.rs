//! Logs by themselves: the batches in memory, and what is opened after a crash.

mod batches;
mod crash;
mod damage;
#[cfg(target_os = "linux")]
mod disk;
pub(crate) mod leader;
mod replica;
#[path = "../../../../tests/support/seed.rs"]
mod seed;

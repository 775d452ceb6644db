//! Logs by themselves: the batches in memory, the transaction index, and what is opened after a crash.

mod aborted;
mod batches;
mod crash;
mod damage;
#[cfg(target_os = "linux")]
mod disk;
#[path = "../../../../tests/support/seed.rs"]
mod seed;

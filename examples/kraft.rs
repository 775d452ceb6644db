//! The host of `kraft_server`, with three nodes in one process, and simulated disks and network.
//!
//! The nodes acknowledge writes, make and install snapshots, recover from a crash, and change the
//! voters. `docs/modules/kraft-host.md` explains each step. Do not copy this file, which installs no
//! `tracing` subscriber, and so sees no warning of the crate.
//!
//! `cargo run -p kafka-coordination-tour --bin kraft`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

#[path = "../crates/quorum/src/adapter.rs"]
mod adapter;
#[path = "../crates/quorum/src/delivery.rs"]
mod delivery;
#[allow(dead_code, unreachable_pub, reason = "a part of the package `kafka-coordination-quorum`")]
#[path = "../crates/quorum/src/error.rs"]
pub(crate) mod error;
#[path = "../crates/quorum/src/flush.rs"]
mod flush;
#[allow(dead_code, reason = "a node on sockets needs more than the simulation")]
#[path = "../crates/quorum/src/host.rs"]
pub(crate) mod host;
#[allow(dead_code, unreachable_pub, reason = "a part of the package `kafka-coordination-quorum`")]
#[path = "../crates/quorum/src/machine.rs"]
pub(crate) mod machine;
#[path = "kraft/simulation.rs"]
pub(crate) mod simulation;
#[allow(dead_code, unreachable_pub, reason = "a part of the package `kafka-coordination-quorum`")]
#[path = "../crates/quorum/src/snapshot.rs"]
pub(crate) mod snapshot;
#[path = "../crates/quorum/src/state_machine.rs"]
pub(crate) mod state_machine;
#[allow(dead_code, reason = "a node on sockets needs more than the simulation")]
#[path = "../crates/quorum/src/storage.rs"]
pub(crate) mod storage;

fn main() -> host::Result<()> {
    simulation::run()
}

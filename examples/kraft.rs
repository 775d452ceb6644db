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
#[allow(dead_code, unreachable_pub, reason = "a node on sockets needs more than the simulation")]
#[path = "../crates/quorum/src/host/mod.rs"]
pub(crate) mod host;
#[path = "kraft/simulation.rs"]
pub(crate) mod simulation;
#[path = "../crates/quorum/src/state_machine.rs"]
pub(crate) mod state_machine;

fn main() -> host::Result<()> {
    simulation::run()
}

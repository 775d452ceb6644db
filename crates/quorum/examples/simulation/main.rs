//! The host of this package, with three nodes in one process, and simulated disks and network.
//!
//! The nodes acknowledge writes, make and install snapshots, recover from a crash, and change the
//! voters. The repository's `docs/modules/kraft-host.md` explains each step. Do not copy this file,
//! which installs no `tracing` subscriber, and so sees no warning of the crate.
//!
//! `cargo run -p kafka-coordination-quorum --example simulation`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

#[allow(dead_code, unreachable_pub, reason = "a node on sockets needs more than the simulation")]
#[path = "../../src/host/mod.rs"]
pub(crate) mod host;
#[path = "simulation.rs"]
pub(crate) mod simulation;

fn main() -> host::Result<()> {
    simulation::run()
}

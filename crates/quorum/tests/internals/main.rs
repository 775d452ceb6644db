//! The private modules of the package, on simulated disks and with peers that misbehave. They are
//! compiled a second time here, since these tests share code with the library's, which the packed
//! crate lacks. `tests/quorum` has the tests of the public API.

// The package needs Unix.
#![cfg(unix)]
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

#[allow(dead_code, reason = "only the library's tests use all of it")]
#[path = "../../../../tests/kraft/choices.rs"]
mod choices;
#[path = "../../../../tests/support/damage.rs"]
mod damage;
#[path = "../../../../tests/support/events.rs"]
mod events;
#[allow(dead_code, reason = "only the program calls `main`")]
#[path = "../../examples/simulation/main.rs"]
mod example;
#[allow(dead_code, reason = "only the package uses all of it")]
#[path = "../../src/files.rs"]
mod files;
#[allow(dead_code, unreachable_pub, reason = "only the package uses all of it")]
#[path = "../../src/net/mod.rs"]
mod net;
#[path = "../../../../tests/support/seed.rs"]
mod seed;
#[allow(dead_code, unreachable_pub, reason = "only the package uses all of it")]
#[path = "../../src/server/mod.rs"]
mod server;

mod background;
mod forwarding;
mod listening;
mod on_files;
mod on_sockets;
mod pre_votes;
mod routes;
mod several_addresses;
mod simulation;
mod slow_lookups;
mod snapshots;
mod under_load;

use example::host;

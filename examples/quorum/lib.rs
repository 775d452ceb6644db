//! A node of a quorum that runs in your process, and replicates your [`StateMachine`].
//!
//! **It has no authentication and no TLS: whoever reaches the port of a node controls the quorum.**
//! It needs Unix, and must not be a voter of a quorum that has Kafka's brokers.
//!
//! 1. Once for each directory, call [`format()`]. For the first voters, also call [`bootstrap`].
//! 2. At each start, call [`Node::start`], and await [`Node::caught_up`].
//! 3. Change the state with [`Node::propose`], on any node.
//!
//! The repository's `docs/modules/kraft.md` has a whole host.

// A node has to lock and sync its directory.
#![cfg(unix)]
#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "this package has the standard library"
)]

// `kraft_server` is a link to the folder of that example, which is a program on the same files.
// Through the link they belong to this package too, so that `cargo vendor` copies them.
#[path = "kraft_server/bind.rs"]
mod bind;
#[path = "kraft_server/calls.rs"]
mod calls;
#[allow(dead_code, reason = "only the program sends commands from outside the quorum")]
#[path = "kraft_server/client.rs"]
mod client;
#[path = "kraft_server/connection.rs"]
mod connection;
#[path = "kraft_server/describe.rs"]
mod describe;
#[path = "kraft_server/error.rs"]
mod error;
#[path = "kraft_server/files.rs"]
mod files;
#[path = "kraft_server/forward.rs"]
mod forward;
#[path = "kraft_server/host.rs"]
mod host;
#[path = "kraft_server/listen.rs"]
mod listen;
#[path = "kraft_server/lookup.rs"]
mod lookup;
#[path = "kraft_server/machine.rs"]
mod machine;
#[path = "kraft_server/node.rs"]
mod node;
#[path = "kraft_server/pending.rs"]
mod pending;
#[path = "kraft_server/proposals.rs"]
mod proposals;
#[path = "kraft_server/route.rs"]
mod route;
#[path = "kraft_server/server.rs"]
mod server;
#[path = "kraft_server/setup.rs"]
mod setup;

pub use error::{BoxError, Error, ErrorKind, ProposeError};
pub use kafka_coordination::kraft::format::DynamicVoter;
pub use machine::{SnapshotReader, SnapshotWriter, StateMachine};
pub use node::{Node, Status};
pub use pending::Pending;
pub use setup::{Config, bootstrap, format};

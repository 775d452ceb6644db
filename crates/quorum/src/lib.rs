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

mod bind;
mod calls;
#[allow(dead_code, reason = "only the program sends commands from outside the quorum")]
mod client;
mod connection;
mod describe;
mod error;
mod files;
mod forward;
mod host;
mod listen;
mod lookup;
mod machine;
mod node;
mod pending;
mod proposals;
mod route;
mod server;
mod setup;

pub use error::{BoxError, Error, ErrorKind, ProposeError};
pub use kafka_coordination::kraft::format::DynamicVoter;
pub use machine::{SnapshotReader, SnapshotWriter, StateMachine};
pub use node::{Node, Status};
pub use pending::Pending;
pub use setup::{Config, bootstrap, format};

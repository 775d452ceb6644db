//! A node of a quorum that runs in your process, and replicates your [`StateMachine`].
//!
//! **Without a [`Guard`], whoever reaches the port of a node controls the quorum.**
//! It needs Unix, and must not be a voter of a quorum that has Kafka's brokers.
//!
//! 1. At each start, call [`prepare()`] and [`Node::start`], and await [`Node::become_voter`].
//! 2. Change the state with [`Node::propose`], on any node.
//!
//! For a quorum that a person sets up, [`format()`] and [`bootstrap`] take the place of `prepare`.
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
mod delivery;
mod describe;
mod error;
mod files;
mod flush;
mod forward;
mod guard;
mod host;
mod listen;
mod lookup;
mod machine;
mod node;
mod outbound;
mod pending;
mod prepare;
mod proposals;
mod route;
mod server;
mod setup;
mod snapshot;
mod socket;
mod storage;

pub use error::{BoxError, Error, ErrorKind, ProposeError};
pub use guard::{Guard, GuardedStream};
pub use kafka_coordination::kraft::format::DynamicVoter;
pub use machine::{StateMachine, copy_state};
pub use node::{Node, Status};
pub use pending::Pending;
pub use prepare::prepare;
pub use setup::{Config, bootstrap, format};
pub use snapshot::{SnapshotReader, SnapshotWriter};
pub use socket::Socket;

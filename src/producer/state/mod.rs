//! [`ProducerStates`](super::ProducerStates): the producers and transactions of one log in memory,
//! and the steps of an append.

pub(super) mod aborted_index;
// First, so that the docs of `ProducerStates` begin with its methods for an append.
pub(super) mod states;

pub(super) mod append;
mod combined_append;
pub(super) mod config;
mod expiry;
mod invariants;
mod mistakes;
mod pending_verifications;
pub(super) mod stats;
pub(super) mod stored;
mod table;
mod table_storage;
pub(super) mod transactions;

//! The broker's requests to other brokers and to the controllers.

mod connection;
mod controller;
mod login;
mod pool;
mod quorum;
mod refetch;
mod replication;
mod transactions;

pub(crate) use connection::PeerConnection;
pub(crate) use controller::{Controller, ForwardedClient, QuorumState};
pub(crate) use pool::BrokerPool;
pub(crate) use quorum::QuorumConnection;
pub(crate) use replication::Replicator;
pub(crate) use transactions::{MarkerResult, MarkerSource, TransactionChannels};

//! The errors of the broker.

use alloc::string::String;
use thiserror::Error;

#[cfg(doc)]
use super::{Broker, BrokerConfig, Import, Output, StorageRequest};

/// Why a [`Broker`] cannot start, or has stopped.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BrokerError {
    /// A value of the [`BrokerConfig`] is invalid.
    #[error("the config {name} is invalid: {reason}")]
    #[non_exhaustive]
    Config {
        /// The field.
        name: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// Another broker has taken over the store. A restart would take it back.
    #[error("another broker has taken over the store")]
    Fenced,
    /// An object that the load needs is damaged or missing, or has a later format version. The load has
    /// changed nothing, and each start fails until you restore the object or upgrade the broker.
    ///
    /// If the host's `Create` is not atomic, a crash can tear one of the newest objects of `journal`. No
    /// record in it was acknowledged, so copy the store and remove that object. Removing a write that was
    /// damaged in any other way loses records.
    #[error("the object {name} cannot be used: {reason}")]
    #[non_exhaustive]
    Damaged {
        /// The object, or the log of an [`Import`].
        name: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A request to the storage has failed ten times, in at least five seconds, before the broker was
    /// [ready](Output::Ready). Afterwards it repeats a write for as long as it fails.
    #[error("the storage keeps failing")]
    StorageFailed,
    /// The storage does not do what a [`StorageRequest`] says, and would lose records at a takeover.
    #[error("the storage cannot be used: {reason}")]
    #[non_exhaustive]
    StorageUnfit {
        /// What the load has seen.
        reason: &'static str,
    },
}

/// Why a [`Broker`] has refused a call. It goes on serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError {
    /// The broker has [`connections_max`](BrokerConfig::connections_max) connections, and none is idle.
    #[error("the broker has too many connections")]
    TooManyConnections,
    /// The connection has ended, by [`Output::Close`] or [`disconnect`](Broker::disconnect).
    #[error("the connection is closed")]
    ConnectionClosed,
    /// The host has made a call that the docs of that call rule out.
    #[error("{reason}")]
    #[non_exhaustive]
    Misuse {
        /// What it has done.
        reason: &'static str,
    },
}

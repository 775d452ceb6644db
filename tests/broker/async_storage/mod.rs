//! Hosts that await their storage, whose writes can be lost or have an unknown outcome.

mod any_calls;
mod boundaries;
mod checkpoint_format;
#[cfg(feature = "wire")]
mod checkpoints;
#[cfg(feature = "wire")]
mod combined_appends;
mod combined_writes;
mod fixtures;
#[cfg(feature = "wire")]
mod host;
mod inherited_refusals;
#[cfg(feature = "wire")]
mod metadata;
#[cfg(feature = "wire")]
mod pipelined_requests;
#[cfg(feature = "wire")]
mod reads;
#[cfg(feature = "wire")]
mod recoveries;
#[cfg(feature = "wire")]
mod refusals;
#[cfg(feature = "wire")]
mod refused_clients;
#[cfg(feature = "wire")]
mod two_steps;
#[cfg(feature = "wire")]
mod write_queue;

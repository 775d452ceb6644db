//! Hosts that await their storage, whose writes can be lost or have an unknown outcome.

#[cfg(feature = "wire")]
mod boundaries;
#[cfg(feature = "wire")]
mod checkpoints;
#[cfg(feature = "wire")]
mod host;
#[cfg(feature = "wire")]
mod metadata;
mod model;
#[cfg(feature = "wire")]
mod reads;
#[cfg(feature = "wire")]
mod recoveries;
#[cfg(feature = "wire")]
mod refusals;
#[cfg(feature = "wire")]
mod two_steps;
#[cfg(feature = "wire")]
mod write_queue;

//! Hosts that await their storage, whose writes can be lost or have an unknown outcome.

mod boundaries;
mod checkpoints;
mod host;
mod metadata;
mod model;
mod reads;
mod recoveries;
mod refusals;
mod two_steps;
mod write_queue;

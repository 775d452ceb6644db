//! Sequences of requests that random operations do not reach, or only rarely.

mod batches;
mod consumers;
mod costs;
mod host;
mod loads;
mod names;
mod replicated;
mod timers;
mod topics;
mod unwritten;
mod upgrades;
mod wild;

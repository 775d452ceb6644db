//! Sequences of requests that random operations do not reach, or only rarely.

mod batches;
mod classic_client;
mod consumers;
mod costs;
mod host;
mod loads;
mod migration;
mod names;
mod regexes;
mod replicated;
mod static_members;
mod timers;
mod topics;
mod unwritten;
mod upgrades;
mod wild;

//! Sequences of requests that random operations do not reach, or only rarely.

mod allocations;
mod arbitrary_heartbeats;
mod batches;
mod classic_client;
mod consumers;
mod costs;
mod events;
mod failover;
mod host;
mod large_groups;
mod limits;
mod loads;
mod memory;
mod migration;
mod names;
mod regexes;
mod replicated;
mod requests;
mod static_members;
mod timers;
mod topics;
mod upgrades;

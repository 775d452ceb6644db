//! Sequences of requests that random operations do not reach, or only rarely.

mod allocations;
mod arbitrary_heartbeats;
mod batches;
mod classic_client;
mod committed_reads;
mod complexity;
mod consumers;
mod events;
mod failed_writes;
mod failover;
mod host;
mod identifiers;
mod large_groups;
mod late_results;
mod limits;
mod loading;
mod memory;
mod migration;
mod racks;
mod regexes;
mod requests;
mod static_members;
mod stats;
mod timers;
mod topics;
mod upgrades;

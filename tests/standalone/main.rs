//! `wire::standalone::Broker`, through its public API.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

extern crate alloc;

mod admin;
mod authorization;
mod backpressure;
mod checkpoints;
mod client;
mod compaction;
mod compaction_costs;
#[cfg(feature = "codecs")]
mod compaction_growth;
mod compaction_upgrades;
mod connections;
mod coordinator_client;
mod copies;
mod copy_limits;
mod costs;
mod damage;
mod deletions;
mod dice;
mod empty_batches;
mod epochs;
#[path = "../support/events.rs"]
mod events;
mod failing_reads;
mod fairness;
mod fetches;
mod frames;
mod growth;
mod host;
mod host_refusals;
#[allow(dead_code, reason = "other simulations use the rest")]
#[path = "../support/idempotent_producer.rs"]
mod idempotent_producer;
mod import;
mod late_requests;
mod limits;
mod logins;
mod lookups;
mod memory;
mod merges;
mod mutations;
mod order;
mod patterns;
mod rebuilds;
#[allow(dead_code, reason = "the tests of `log` use the rest")]
#[path = "../support/record_codecs.rs"]
mod record_codecs;
#[path = "../support/refusal_cases.rs"]
mod refusal_cases;
mod refusals;
mod refused_clients;
mod released;
mod responses;
mod retention;
#[path = "../support/seed.rs"]
mod seed;
mod simulation;
mod slow_gets;
mod stalls;
#[path = "../support/stored_log.rs"]
mod stored_log;
mod takeovers;
mod timeouts;
mod topic_client;
mod upgrades;

//! Tests of the metadata quorum. A replica does no I/O: it returns effects (send, append,
//! flush), which its host, here the test, executes.
//!
//! | Subject | Modules |
//! |---|---|
//! | one replica, with scripted inputs | `startup`, `elections`, `votes`, `follower`, `leader_search`, `peer_requests`, `snapshots`, `state_machine`, `invalid_messages`, `epoch_limit`, `stale_results`, `stalls`, `auto_join_and_update`, `zero_timeouts`, `monitoring` |
//! | a host that leaves out a call, or makes a wrong one; a peer that responds with any error; a damaged quorum | `mistakes`, `wrong_calls`, `peer_errors`, `damage`, `lasting_failures` |
//! | the calls that spare a host its own code | `recovery`, `requests` |
//! | one leader | `leadership`, `appends`, `fetches`, `administration`, `replica_changes`, `resignation` |
//! | several replicas, one of which is being removed | `removed_voters` |
//! | voter changes, without a `Replica` | `polling_host`, `adding_voters`, `removing_voters`, `updating_voters`, `rejected_changes`, `new_leaders`, `upgrade`, `leader_state`, `wrong_reports` |
//! | the guide's code for voter changes, under a Raft of its own | `guide` |
//! | persistent state and formats | `quorum_state`, `voters`, `control_log`, `log_index`, `records`, `format` |
//! | invariants under random input | `voter_invariants`, `leader_invariants`, `change_invariants`, `upgrade_invariants`, `any_input` |
//! | comparisons with a model | `voter_set_model`, `control_log_model`, `change_model` |
//!
//! The tests of a replica need the feature `raft`.
//!
//! The vectors of the `conformance` test program compare the crate with Kafka, and are not repeated
//! here. Names such as `testLeaderGracefulShutdown` refer to Kafka's own tests.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

#[path = "../support/events.rs"]
mod events;
#[cfg(feature = "raft")]
#[path = "../support/replica.rs"]
mod host;
#[cfg(feature = "raft")]
#[path = "../support/random.rs"]
mod random;

mod adding_voters;
#[cfg(feature = "raft")]
mod administration;
#[cfg(feature = "raft")]
mod any_input;
#[cfg(feature = "raft")]
mod appends;
#[cfg(feature = "raft")]
mod auto_join_and_update;
mod change_invariants;
mod change_model;
mod choices;
mod control_log;
mod control_log_model;
#[cfg(feature = "raft")]
mod damage;
#[cfg(feature = "raft")]
mod elections;
#[cfg(feature = "raft")]
mod epoch_limit;
#[cfg(feature = "raft")]
mod fetches;
#[cfg(feature = "raft")]
mod follower;
#[cfg(feature = "raft")]
mod format;
mod guide;
#[cfg(feature = "raft")]
mod invalid_messages;
#[cfg(feature = "raft")]
mod lasting_failures;
mod leader_invariants;
#[cfg(feature = "raft")]
mod leader_search;
mod leader_state;
#[cfg(feature = "raft")]
mod leadership;
#[cfg(feature = "raft")]
mod log_index;
#[cfg(feature = "raft")]
mod mistakes;
#[cfg(feature = "raft")]
mod monitoring;
mod new_leaders;
mod nodes;
#[cfg(feature = "raft")]
mod operations;
#[cfg(feature = "raft")]
mod peer_errors;
#[cfg(feature = "raft")]
mod peer_requests;
#[cfg(feature = "raft")]
mod peers;
mod polling_host;
mod quorum;
#[cfg(feature = "raft")]
mod quorum_state;
#[cfg(feature = "std")]
mod records;
#[cfg(feature = "raft")]
mod recovery;
mod rejected_changes;
#[cfg(feature = "raft")]
mod removed_voters;
mod removing_voters;
#[cfg(feature = "raft")]
mod replica_changes;
#[cfg(feature = "raft")]
mod requests;
#[cfg(feature = "raft")]
mod resignation;
#[path = "../support/seed.rs"]
mod seed;
#[cfg(feature = "raft")]
mod snapshots;
#[cfg(feature = "raft")]
mod stale_results;
#[cfg(feature = "raft")]
mod stalls;
#[cfg(feature = "raft")]
mod startup;
#[cfg(feature = "raft")]
mod state_machine;
mod updating_voters;
mod upgrade;
mod upgrade_invariants;
mod voter_invariants;
mod voter_set_model;
mod voters;
#[cfg(feature = "raft")]
mod votes;
#[cfg(feature = "raft")]
mod wrong_calls;
mod wrong_reports;
#[cfg(feature = "raft")]
mod zero_timeouts;

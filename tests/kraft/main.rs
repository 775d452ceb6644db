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
//! | voter changes, without a `Replica` | `adding_voters`, `removing_voters`, `updating_voters`, `rejected_changes`, `new_leaders`, `upgrade`, `leader_state`, `wrong_reports` |
//! | the guide's code for voter changes, under a Raft of its own | `guide` |
//! | persistent state and formats | `quorum_state`, `voters`, `control_log`, `log_index`, `records`, `format` |
//! | invariants under random input | `voter_invariants`, `leader_invariants`, `change_invariants`, `upgrade_invariants`, `any_input` |
//! | comparisons with a model | `voter_set_model`, `control_log_model`, `change_model` |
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
#[path = "../support/replica.rs"]
mod host;
#[path = "../support/random.rs"]
mod random;

mod adding_voters;
mod administration;
mod any_input;
mod appends;
mod auto_join_and_update;
mod change_invariants;
mod change_model;
mod choices;
mod control_log;
mod control_log_model;
mod damage;
mod elections;
mod epoch_limit;
mod fetches;
mod follower;
mod format;
mod guide;
mod invalid_messages;
mod lasting_failures;
mod leader_invariants;
mod leader_search;
mod leader_state;
mod leadership;
mod log_index;
mod mistakes;
mod monitoring;
mod new_leaders;
mod nodes;
mod operations;
mod peer_errors;
mod peer_requests;
mod peers;
mod quorum;
mod quorum_state;
#[cfg(feature = "std")]
mod records;
mod recovery;
mod rejected_changes;
mod removed_voters;
mod removing_voters;
mod replica_changes;
mod requests;
mod resignation;
#[path = "../support/seed.rs"]
mod seed;
mod snapshots;
mod stale_results;
mod stalls;
mod startup;
mod state_machine;
mod updating_voters;
mod upgrade;
mod upgrade_invariants;
mod voter_invariants;
mod voter_set_model;
mod voters;
mod votes;
mod wrong_calls;
mod wrong_reports;
mod zero_timeouts;

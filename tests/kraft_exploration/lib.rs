//! Bounded model checking of a quorum whose voters change.
//!
//! Every state that elections, fetches, voter changes, timeouts and crashes can reach is visited,
//! and the invariants are checked in each. `Leader`, `VoterChanges` and the `Replica` that counts a
//! candidate's votes are the crate's own; logs, the granting of votes, and fetches are modelled.
//!
//! The bounds limit the replicas, the epochs that elections may start, and the voter changes that
//! leaders accept. This makes the state space finite: a log has at most an initial record, one
//! record per election and one per voter change; and a crash, or a partitioned leader, matters only
//! if an election follows. Every write is durable at once.

#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

mod elections;
mod fixtures;
mod injected_bugs;
mod model;
mod properties;
mod replica;
mod symmetry;

use model::{Bounds, InjectedBug};
use stateright::{Checker, HasDiscoveries, Model};
use std::collections::BTreeSet;
use std::io::Write;

/// Visits every state within the bounds. Fewer than `min_states` states means that a change to the
/// model has removed transitions.
fn explore(bounds: Bounds, min_states: usize) {
    let checker = bounds.checker().threads(2).spawn_bfs().join();
    let states = checker.unique_state_count();
    // Written directly to stderr, because the test harness captures the output of a passing test.
    let mut out = std::io::stderr();
    writeln!(out, "exploration: {states} states within {bounds:?}").unwrap();
    assert!(checker.is_done());
    checker.assert_properties();
    assert!(states >= min_states, "{states} of {min_states} states");
}

/// Returns the names of the invariants that are violated first when replicas omit a rule.
fn violated_invariants(bounds: Bounds) -> BTreeSet<&'static str> {
    let checker = bounds.checker().threads(1).finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    let invariants = properties::invariant_names();
    let found = checker.discoveries().into_keys();
    found.filter(|name| invariants.contains(name)).collect()
}

#[test]
fn five_replicas_three_changes_and_a_concurrent_election() {
    let bug = InjectedBug::None;
    explore(Bounds { replicas: 5, voters: 3, max_epoch: 2, voter_changes: 3, bug }, 153_592);
}

#[test]
fn five_replicas_two_changes_and_two_concurrent_elections() {
    let bug = InjectedBug::None;
    explore(Bounds { replicas: 5, voters: 3, max_epoch: 3, voter_changes: 2, bug }, 105_181);
}

#[test]
fn four_voters_two_changes_and_two_concurrent_elections() {
    let bug = InjectedBug::None;
    explore(Bounds { replicas: 4, voters: 4, max_epoch: 3, voter_changes: 2, bug }, 41_519);
}

#[test]
fn three_replicas_three_changes_and_two_concurrent_elections() {
    let bug = InjectedBug::None;
    explore(Bounds { replicas: 3, voters: 3, max_epoch: 3, voter_changes: 3, bug }, 12_730);
}

/// The bug in Raft's original description of single-server membership changes.
#[test]
fn a_leader_that_changes_voters_before_its_first_commit_is_found() {
    let bug = InjectedBug::ChangesBeforeItsFirstCommit;
    let violated =
        violated_invariants(Bounds { replicas: 4, voters: 4, max_epoch: 3, voter_changes: 2, bug });
    assert!(violated.contains("no committed record is lost"), "{violated:?}");
}

#[test]
fn a_leader_that_changes_uncommitted_voters_is_found() {
    let bug = InjectedBug::ChangesUncommittedVoters;
    let violated =
        violated_invariants(Bounds { replicas: 4, voters: 3, max_epoch: 2, voter_changes: 2, bug });
    assert!(violated.contains("at most one uncommitted voters record"), "{violated:?}");
}

/// Kafka's leader has this bug.
#[test]
fn a_leader_that_ignores_its_queued_record_is_found() {
    let bug = InjectedBug::IgnoresQueuedRecords;
    let violated =
        violated_invariants(Bounds { replicas: 4, voters: 3, max_epoch: 2, voter_changes: 2, bug });
    assert!(violated.contains("at most one uncommitted voters record"), "{violated:?}");
}

/// Kafka's leader has this bug.
#[test]
fn a_leader_that_ignores_unavailable_voters_is_found() {
    let bug = InjectedBug::IgnoresUnavailableVoters;
    let violated =
        violated_invariants(Bounds { replicas: 3, voters: 3, max_epoch: 1, voter_changes: 1, bug });
    assert!(violated.contains("a majority of the new voters is alive"), "{violated:?}");
}

#[test]
fn a_removed_voter_that_counts_its_own_vote_is_found() {
    let bug = InjectedBug::RemovedVoterCountsOwnVote;
    let violated =
        violated_invariants(Bounds { replicas: 4, voters: 4, max_epoch: 2, voter_changes: 1, bug });
    assert!(violated.contains("an epoch has one leader"), "{violated:?}");
}

/// Kafka's voters have this bug.
#[test]
fn a_removed_voter_that_starts_no_election_is_found() {
    let bug = InjectedBug::RemovedVoterStartsNoElection;
    let violated =
        violated_invariants(Bounds { replicas: 4, voters: 4, max_epoch: 2, voter_changes: 1, bug });
    assert!(violated.contains("a running majority can elect a leader"), "{violated:?}");
}

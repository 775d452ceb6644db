//! The invariants of voter changes under random requests: one test per invariant.

use crate::nodes::{key, key_with_directory};
use crate::quorum::{LEADER, Quorum, SUPPORTS_ALL_VERSIONS, add_voter, update_voter};
use crate::seed::cases;
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter};
use kafka_coordination::kraft::voter_changes::ProbeOutcome;
use kafka_coordination::kraft::voters::{ReplicaKey, VoterSet};
use kafka_coordination::{ErrorCode, Monotonic, RequestId};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{TestCaseResult, TestRunner};

const CASES: u32 = 200;

#[derive(Clone, Debug)]
enum Step {
    Add {
        replica: ReplicaKey,
        acknowledge: Acknowledge,
    },
    Remove {
        replica: ReplicaKey,
    },
    Update {
        replica: ReplicaKey,
    },
    /// A response to one of the leader's `ApiVersions` requests. `index` is 0 for the latest
    /// request.
    ApiVersionsResponse {
        index: usize,
        outcome: ProbeOutcome,
    },
    Fetch {
        replica: ReplicaKey,
        lag: i64,
    },
    /// All voters fetch from the end of the log, so that they count as alive.
    CatchUpAll,
    /// The queued batches are appended and flushed.
    Append,
    AdvanceTime {
        ms: i64,
    },
}

fn replica() -> impl Strategy<Value = ReplicaKey> {
    (1..6, 1..3_u32)
        .prop_map(|(id, dir_id)| key_with_directory(id, if id == LEADER { 1 } else { dir_id }))
}

fn outcome() -> impl Strategy<Value = ProbeOutcome> {
    prop_oneof![
        6 => Just(SUPPORTS_ALL_VERSIONS),
        1 => Just(ProbeOutcome::NotSent),
        1 => Just(ProbeOutcome::Failed(ErrorCode::BrokerNotAvailable)),
        1 => Just(ProbeOutcome::Supports(None)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let acknowledge = prop_oneof![Just(Acknowledge::Committed), Just(Acknowledge::Appended)];
    prop_oneof![
        3 => (replica(), acknowledge)
            .prop_map(|(replica, acknowledge)| Step::Add { replica, acknowledge }),
        3 => replica().prop_map(|replica| Step::Remove { replica }),
        1 => replica().prop_map(|replica| Step::Update { replica }),
        4 => (0..3_usize, outcome()).prop_map(|(index, outcome)| Step::ApiVersionsResponse { index, outcome }),
        8 => (replica(), 0..2_i64)
            .prop_map(|(replica, lag)| Step::Fetch { replica, lag }),
        1 => Just(Step::CatchUpAll),
        4 => Just(Step::Append),
        1 => (0..6_000_i64).prop_map(|ms| Step::AdvanceTime { ms }),
    ]
}

/// A quorum, and the ids of the requests that it has received.
struct Fixture {
    quorum: Quorum,
    requests: Vec<RequestId>,
}

impl Fixture {
    fn step(&mut self, step: &Step) {
        let quorum = &mut self.quorum;
        quorum.defers_appends = true;
        match step {
            Step::Add { replica, acknowledge } => {
                let acknowledge = *acknowledge;
                let add = AddVoter { acknowledge, ..add_voter(*replica) };
                self.requests.push(quorum.add(&add));
            }
            Step::Remove { replica } => {
                let remove = RemoveVoter { cluster_id: None, voter: *replica };
                self.requests.push(quorum.remove(&remove));
            }
            Step::Update { replica } => {
                self.requests.push(quorum.update(&update_voter(*replica)));
            }
            Step::ApiVersionsResponse { index, outcome } => {
                let sent = quorum.api_versions_requests.len();
                if let Some(index) = sent.checked_sub(index + 1) {
                    let id = quorum.api_versions_requests[index].id;
                    let _ = quorum.complete_api_versions_with_id(id, *outcome);
                }
            }
            Step::Fetch { replica, lag } => {
                if replica.id != LEADER {
                    quorum.fetch(*replica, quorum.end_offset - lag);
                }
            }
            Step::CatchUpAll => quorum.catch_up_all(),
            Step::Append => quorum.append(),
            Step::AdvanceTime { ms } => quorum.advance(*ms),
        }
    }

    /// The offset of the latest `VotersRecord`, in the log or queued.
    fn latest_voters_offset(&self) -> Option<i64> {
        let queued = self.quorum.queued_batches.last().map(|queued| queued.base_offset);
        queued.or_else(|| self.quorum.log.voters_offset())
    }
}

/// Runs random steps. `check` creates one checker per run, which is called after each step. At the
/// end of a run, every request must have a response.
fn after_each_step<C>(check: impl Fn() -> C)
where
    C: FnMut(&Fixture, &Step) -> TestCaseResult,
{
    let mut runner = TestRunner::new(cases(CASES));
    let result = runner.run(&prop::collection::vec(step(), 1..80), |steps| {
        let mut fixture = Fixture { quorum: Quorum::caught_up([1, 2, 3]), requests: Vec::new() };
        let mut check = check();
        for step in &steps {
            fixture.step(step);
            check(&fixture, step)?;
        }
        // Resigning completes all requests. `Quorum` asserts that no request gets two responses.
        fixture.quorum.resign();
        for request in &fixture.requests {
            prop_assert!(
                fixture.quorum.error_code(*request).is_some(),
                "{:?} has no response",
                request
            );
        }
        Ok(())
    });
    if let Err(error) = result {
        panic!("{error}\n{runner}");
    }
}

#[test]
fn a_voters_record_is_written_only_after_the_previous_one_is_committed() {
    after_each_step(|| {
        let mut written = None;
        let mut high_watermark = None;
        move |fixture, _| {
            prop_assert!(fixture.quorum.queued_batches.len() <= 1);
            let latest = fixture.latest_voters_offset();
            if latest != written {
                // The previous `VotersRecord` was committed before this step.
                prop_assert!(
                    written < high_watermark || written.is_none(),
                    "{latest:?} after {written:?}"
                );
                written = latest;
            }
            high_watermark = fixture.quorum.leader.high_watermark();
            let (in_log, queued) =
                (fixture.quorum.log.voters_offset(), &fixture.quorum.queued_batches);
            prop_assert!(queued.is_empty() || in_log < high_watermark);
            Ok(())
        }
    });
}

#[test]
fn each_request_gets_one_response() {
    after_each_step(|| {
        |fixture, _| {
            let pending = fixture
                .requests
                .iter()
                .filter(|request| fixture.quorum.error_code(**request).is_none());
            prop_assert!(pending.count() <= usize::from(fixture.quorum.has_pending_change()));
            Ok(())
        }
    });
}

#[test]
fn consecutive_voter_sets_differ_by_one_voter_and_their_majorities_overlap() {
    after_each_step(|| {
        |fixture, step| {
            let Step::Append = step else { return Ok(()) };
            let voter_sets: Vec<&VoterSet> =
                fixture.quorum.log.voter_sets().map(|(_, set)| set).collect();
            for pair in voter_sets.windows(2) {
                let [previous, next] = pair else { unreachable!() };
                let removed = previous.keys().filter(|key| !next.keys().any(|other| other == *key));
                let added = next.keys().filter(|key| !previous.keys().any(|other| other == *key));
                prop_assert!(removed.count() + added.count() <= 1);
                prop_assert!(previous.has_overlapping_majority(next));
            }
            Ok(())
        }
    });
}

#[test]
fn a_leader_outside_the_committed_voter_set_requests_resignation() {
    after_each_step(|| {
        |fixture, _| {
            let Quorum { leader, log, .. } = &fixture.quorum;
            let committed = leader.high_watermark().and_then(|high_watermark| {
                let below = log.voter_sets().filter(|(offset, _)| *offset < high_watermark);
                below.last().map(|(_, set)| set.clone())
            });
            let Some(committed) = committed else { return Ok(()) };
            if !committed.is_voter(&key(LEADER)) {
                prop_assert!(leader.is_resignation_requested());
            }
            Ok(())
        }
    });
}

#[test]
fn a_change_ends_by_its_deadline() {
    after_each_step(|| {
        |fixture, _| {
            let deadline: Option<Monotonic> = fixture.quorum.changes.next_deadline();
            prop_assert_eq!(deadline.is_some(), fixture.quorum.has_pending_change());
            // `AdvanceTime` calls `handle_timeout`, so no deadline is in the past.
            prop_assert!(deadline.is_none_or(|deadline| deadline > fixture.quorum.now));
            Ok(())
        }
    });
}

#[test]
fn random_runs_change_the_voter_set() {
    // The invariants would hold trivially if no random run changed the voter set.
    let mut runner = TestRunner::deterministic();
    let mut changes = 0;
    let steps = prop::collection::vec(step(), 80);
    for _ in 0..100 {
        let steps = steps.new_tree(&mut runner).unwrap().current();
        let mut fixture = Fixture { quorum: Quorum::caught_up([1, 2, 3]), requests: Vec::new() };
        for step in &steps {
            fixture.step(step);
        }
        changes += fixture.quorum.log.voter_sets().len() - 1;
    }
    assert!(changes > 100, "{changes}");
}

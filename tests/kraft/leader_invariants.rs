//! The invariants of a leader's state under random operations: one test per invariant.

use crate::nodes::key_with_directory;
use crate::quorum::{EPOCH, FETCH_TIMEOUT_MS, LEADER};
use crate::seed::cases;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::voter_changes::{
    Election, Leader, ReplicaState, majority_end_offset,
};
use kafka_coordination::kraft::voters::{
    Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use proptest::prelude::*;
use proptest::test_runner::{TestCaseResult, TestRunner};
use std::collections::{BTreeMap, BTreeSet};

const CASES: u32 = 300;

const EPOCH_START_OFFSET: i64 = 10;

/// An input to the leader.
#[derive(Clone, Debug)]
enum Step {
    /// Appends `records` records, and optionally changes the voter set.
    Append { records: i64, voters: Option<Vec<ReplicaKey>> },
    /// Flushes all except the last `unflushed` records.
    Flush { unflushed: i64 },
    /// A replica fetches from `lag` records before the log end offset.
    Fetch { replica: ReplicaKey, lag: i64 },
    /// A replica fetches a snapshot.
    FetchSnapshot { replica: ReplicaKey },
    /// Time passes.
    AdvanceTime { ms: i64 },
}

fn replica() -> impl Strategy<Value = ReplicaKey> {
    // The leader always has its first directory id.
    (1..7, 1..3_u32)
        .prop_map(|(id, dir_id)| key_with_directory(id, if id == LEADER { 1 } else { dir_id }))
}

fn voter_keys() -> impl Strategy<Value = Vec<ReplicaKey>> {
    prop::collection::vec(replica(), 1..6)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..4_i64, prop::option::of(voter_keys()))
            .prop_map(|(records, voters)| Step::Append { records, voters }),
        2 => (0..3_i64).prop_map(|unflushed| Step::Flush { unflushed }),
        8 => (replica(), 0..6_i64)
            .prop_map(|(replica, lag)| Step::Fetch { replica, lag }),
        1 => replica().prop_map(|replica| Step::FetchSnapshot { replica }),
        1 => (0..2_000_i64).prop_map(|ms| Step::AdvanceTime { ms }),
    ]
}

fn voter_node(key: ReplicaKey) -> VoterNode {
    let (endpoints, supported_versions) = (Endpoints::empty(), SupportedVersions::ALL);
    VoterNode { key, endpoints, supported_versions }
}

/// A leader, and its log.
struct Fixture {
    leader: Leader,
    voters: VoterSet,
    end_offset: i64,
    flushed: i64,
    now: Monotonic,
    /// The high watermark, if the last step moved it.
    new_high_watermark: Option<i64>,
}

impl Fixture {
    fn new(voters: Vec<ReplicaKey>) -> Self {
        let local = voter_node(key_with_directory(LEADER, 1));
        let voters: VoterSet = voters.into_iter().map(voter_node).chain([local.clone()]).collect();
        let now = Monotonic::from_millis(0);
        let election = Election {
            local,
            epoch: EPOCH,
            epoch_start_offset: EPOCH_START_OFFSET,
            voters: voters.clone(),
            kraft_version: KRaftVersion::V1,
            granting_voters: Vec::new(),
            fetch_timeout_ms: FETCH_TIMEOUT_MS,
        };
        let leader = Leader::new(election, now).unwrap();
        Self {
            leader,
            voters,
            end_offset: EPOCH_START_OFFSET,
            flushed: EPOCH_START_OFFSET,
            now,
            new_high_watermark: None,
        }
    }

    fn step(&mut self, step: &Step) {
        self.new_high_watermark = match step {
            Step::Append { records, voters } => {
                self.end_offset += records;
                if let Some(voters) = voters {
                    self.voters = voters.iter().copied().map(voter_node).collect();
                }
                self.leader.appended(self.end_offset, &self.voters).unwrap()
            }
            Step::Flush { unflushed } => {
                self.leader.appended(self.end_offset, &self.voters).unwrap();
                self.flushed = self.flushed.max(self.end_offset - unflushed);
                self.leader.flushed(self.flushed).unwrap()
            }
            Step::Fetch { replica, lag } => {
                let offset = (self.end_offset - lag).max(0);
                // A fetch with the leader's own id is rejected.
                self.leader.fetched(*replica, offset, self.now).unwrap_or(None)
            }
            Step::FetchSnapshot { replica } => {
                let _ = self.leader.heard_from(*replica, self.now);
                None
            }
            Step::AdvanceTime { ms } => {
                self.now = self.now.saturating_add(*ms);
                None
            }
        };
    }
}

/// Runs random steps. `check` creates one checker per run, which is called after each step.
fn after_each_step<C>(check: impl Fn(&Fixture) -> C)
where
    C: FnMut(&Fixture, &Step) -> TestCaseResult,
{
    let mut runner = TestRunner::new(cases(CASES));
    let input = (voter_keys(), prop::collection::vec(step(), 1..60));
    let result = runner.run(&input, |(voters, steps)| {
        let mut fixture = Fixture::new(voters);
        let mut check = check(&fixture);
        for step in &steps {
            fixture.step(step);
            check(&fixture, step)?;
        }
        Ok(())
    });
    if let Err(error) = result {
        panic!("{error}\n{runner}");
    }
}

#[test]
fn the_high_watermark_is_monotonic_and_within_the_leaders_epoch() {
    after_each_step(|_| {
        let mut last = None;
        move |fixture, _| {
            let high_watermark = fixture.leader.high_watermark();
            prop_assert!(high_watermark >= last, "{high_watermark:?} after {last:?}");
            prop_assert!(
                high_watermark.is_none_or(|high_watermark| EPOCH_START_OFFSET < high_watermark
                    && high_watermark <= fixture.end_offset)
            );
            if fixture.new_high_watermark.is_some() {
                prop_assert!(fixture.new_high_watermark == high_watermark && high_watermark > last);
            } else {
                prop_assert_eq!(high_watermark, last);
            }
            last = high_watermark;
            Ok(())
        }
    });
}

/// A reference model of the high watermark, computed from each replica's last fetch offset.
#[derive(Default)]
struct Model {
    end_offsets: BTreeMap<ReplicaKey, i64>,
    flushed: Option<i64>,
    high_watermark: Option<i64>,
    voters: Vec<ReplicaKey>,
}

impl Model {
    fn step(&mut self, fixture: &Fixture, step: &Step) {
        match step {
            Step::Append { .. } => {
                let voters: Vec<_> = fixture.voters.keys().collect();
                // A voter whose directory id changes in one step is a different replica.
                for old in &self.voters {
                    if voters.iter().any(|new| new.id == old.id && new != old) {
                        self.end_offsets.remove(old);
                    }
                }
                self.voters = voters;
            }
            Step::Flush { .. } => self.flushed = Some(fixture.flushed),
            Step::Fetch { replica, lag } if replica.id != LEADER => {
                self.end_offsets.insert(*replica, (fixture.end_offset - lag).max(0));
            }
            _ => return,
        }
        let leader = key_with_directory(LEADER, 1);
        let end = |key: &ReplicaKey| {
            if *key == leader { self.flushed } else { self.end_offsets.get(key).copied() }
        };
        let mut end_offsets: Vec<_> = self.voters.iter().map(end).collect();
        end_offsets.sort_by(|one, other| other.cmp(one));
        let candidate = end_offsets[end_offsets.len() / 2].filter(|&end| end > EPOCH_START_OFFSET);
        self.high_watermark = self.high_watermark.max(candidate);
    }
}

#[test]
fn the_high_watermark_is_the_median_end_offset() {
    after_each_step(|fixture| {
        let mut model = Model { voters: fixture.voters.keys().collect(), ..Model::default() };
        move |fixture, step| {
            model.step(fixture, step);
            prop_assert_eq!(fixture.leader.high_watermark(), model.high_watermark);
            Ok(())
        }
    });
}

#[test]
fn majority_end_offset_is_the_median() {
    let mut runner = TestRunner::new(cases(CASES));
    let end_offsets = prop::collection::vec(-1..8_i64, 1..40);
    let result = runner.run(&end_offsets, |mut end_offsets| {
        let mut sorted = end_offsets.clone();
        sorted.sort_unstable_by(|one, other| other.cmp(one));
        let median = sorted[sorted.len() / 2];
        prop_assert_eq!(majority_end_offset(&mut end_offsets), (median >= 0).then_some(median));
        Ok(())
    });
    result.unwrap();
}

#[test]
fn a_majority_has_the_records_that_a_fetch_commits() {
    after_each_step(|_| {
        |fixture, step| {
            let (Some(high_watermark), Step::Fetch { .. }) = (fixture.new_high_watermark, step)
            else {
                return Ok(());
            };
            let has_reached = |key: ReplicaKey, end: Option<i64>| {
                let end = if key.id == LEADER { Some(fixture.flushed) } else { end };
                end >= Some(high_watermark)
            };
            let states = fixture.leader.voter_states();
            let count = states.filter(|state| has_reached(state.key(), state.end_offset())).count();
            prop_assert!(count >= fixture.voters.majority());
            Ok(())
        }
    });
}

#[test]
fn voter_states_match_the_logs_voter_set_and_exclude_observers() {
    after_each_step(|_| {
        |fixture, _| {
            let voters: Vec<_> = fixture.leader.voter_states().map(ReplicaState::key).collect();
            prop_assert_eq!(&voters, &fixture.voters.keys().collect::<Vec<_>>());
            for observer in fixture.leader.observer_states() {
                prop_assert!(!voters.contains(&observer.key()));
                prop_assert!(observer.endpoints().is_empty());
            }
            Ok(())
        }
    });
}

#[test]
fn the_fetched_voters_exclude_the_leader_and_are_fewer_than_a_majority() {
    after_each_step(|_| {
        |fixture, step| {
            let fetched: BTreeSet<_> = fixture.leader.fetched_voters().collect();
            let ids: BTreeSet<_> = fixture.voters.ids().collect();
            prop_assert!(fetched.is_subset(&ids) && !fetched.contains(&LEADER));
            if let Step::Fetch { replica, .. } = step
                && replica.id != LEADER
            {
                let leader_count = usize::from(ids.contains(&LEADER));
                let count = fetched.len() + leader_count;
                prop_assert!(fetched.is_empty() || count < fixture.voters.majority());
            }
            Ok(())
        }
    });
}

#[test]
fn preferred_successors_are_the_other_voters_by_descending_end_offset() {
    after_each_step(|_| {
        |fixture, _| {
            let successors = fixture.leader.preferred_successors();
            let distinct: BTreeSet<_> = successors.iter().copied().collect();
            let leader = key_with_directory(LEADER, 1);
            let others: BTreeSet<_> = fixture.voters.keys().filter(|key| *key != leader).collect();
            prop_assert_eq!(&distinct, &others);
            prop_assert_eq!(distinct.len(), successors.len());
            let end = |key: &ReplicaKey| fixture.leader.replica(key).unwrap().end_offset();
            // `None` sorts before every offset.
            prop_assert!(successors.iter().map(end).is_sorted_by(|one, next| one >= next));
            Ok(())
        }
    });
}

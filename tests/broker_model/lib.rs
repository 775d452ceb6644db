//! Exhaustive searches over the real write queue, `begin_write` and `CombinedWrite`, on two logs.
//!
//! In each state that a host can reach within the bounds:
//!
//! 1. An acknowledged batch is stored, at the offset of its response.
//! 2. No batch is stored twice, or before an earlier one of its producer, also if that was refused.
//! 3. The high watermark and each released checkpoint cover only stored batches.
//! 4. If no further fault happens, each batch is acknowledged.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    reason = "a test fails by panicking, and its numbers are small"
)]

#[path = "../support/one_batch.rs"]
mod one_batch;
mod partition;
mod queue;
mod two_steps;

use core::fmt::Debug;
use core::hash::{Hash, Hasher};
use kafka_coordination::Timestamp;
use partition::{OVERTAKEN, Partition, Verdict};
use stateright::{Checker, Model, Property};
use std::hash::DefaultHasher;

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// A host with its logs, its storage and its clients. Its hash is what the search takes for its state.
trait World: Hash + 'static {
    type Bounds: Copy + Send + Sync;
    type Action: Copy + Debug + PartialEq + Send + Sync;

    fn new(bounds: Self::Bounds) -> Self;

    /// What can happen next.
    fn actions(&self) -> Vec<Self::Action>;

    fn apply(&mut self, action: Self::Action) -> Verdict;

    /// Takes one step towards acknowledging each batch, as a host does once the faults have ended.
    fn make_progress(&mut self) -> Verdict;

    fn partitions(&mut self) -> &mut [Partition; 2];

    fn step(&mut self, action: Self::Action) -> Verdict {
        self.apply(action)?;
        self.partitions().iter_mut().try_for_each(Partition::poll)
    }

    fn finish(&mut self) -> Verdict {
        for _ in 0..10 {
            if self.partitions().iter().all(Partition::is_acknowledged) {
                return Ok(());
            }
            self.make_progress()?;
        }
        Err("a batch is never acknowledged")
    }
}

/// Logs and queues cannot be cloned, so a state is the actions that lead to it.
#[derive(Clone, Debug)]
struct State<A> {
    path: Vec<A>,
    next_actions: Vec<A>,
    hash: u64,
    verdict: Verdict,
}

impl<A> Hash for State<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.hash, self.verdict).hash(state);
    }
}

impl<A> PartialEq for State<A> {
    fn eq(&self, other: &Self) -> bool {
        (self.hash, self.verdict) == (other.hash, other.verdict)
    }
}

struct Search<W: World> {
    bounds: W::Bounds,
    has_rules_of_kafka: bool,
}

impl<W: World> Search<W> {
    fn replay(&self, path: &[W::Action]) -> (W, Verdict) {
        let mut world = W::new(self.bounds);
        if self.has_rules_of_kafka {
            world.partitions().iter_mut().for_each(Partition::use_rules_of_kafka);
        }
        let verdict = path.iter().try_for_each(|action| world.step(*action));
        (world, verdict)
    }

    fn state(&self, path: Vec<W::Action>) -> State<W::Action> {
        let (world, verdict) = self.replay(&path);
        let mut hasher = DefaultHasher::new();
        world.hash(&mut hasher);
        State { path, next_actions: world.actions(), hash: hasher.finish(), verdict }
    }

    fn verdict(&self, state: &State<W::Action>) -> Verdict {
        state.verdict?;
        self.replay(&state.path).0.finish()
    }
}

impl<W: World> Model for Search<W> {
    type State = State<W::Action>;
    type Action = W::Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![self.state(Vec::new())]
    }

    fn actions(&self, state: &Self::State, actions: &mut Vec<W::Action>) {
        actions.extend(&state.next_actions);
    }

    fn next_state(&self, state: &Self::State, action: W::Action) -> Option<Self::State> {
        Some(self.state([&state.path[..], &[action]].concat()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("invariants", |search: &Self, state| match search.verdict(state) {
            Ok(()) => true,
            // Those rules also give errors that clients do not simply retry. The search looks further.
            Err(violation) => search.has_rules_of_kafka && violation != OVERTAKEN,
        })]
    }
}

/// Visits all states. `min_states` notices a change that keeps the search from most of them.
#[track_caller]
fn explore<W: World>(bounds: W::Bounds, min_states: usize) {
    let checker = Search::<W> { bounds, has_rules_of_kafka: false }.checker().spawn_bfs().join();
    if let Some(path) = checker.discovery("invariants") {
        let state = path.last_state();
        panic!("{:?} after {:?}", checker.model().verdict(state), state.path);
    }
    let states = checker.unique_state_count();
    println!("{states} states");
    assert!(states >= min_states, "only {states} states");
}

/// Checks the search itself: it finds the loss of a host that has no connection.
#[track_caller]
fn assert_rules_of_kafka_lose_a_batch<W: World>(bounds: W::Bounds) {
    let checker = Search::<W> { bounds, has_rules_of_kafka: true }.checker().spawn_bfs().join();
    assert!(checker.discovery("invariants").is_some(), "no batch is lost");
}

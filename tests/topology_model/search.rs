//! The `stateright` model of a [`World`], and the search over its states.

use crate::coordinator::Coordinator;
use crate::invariants::Invariant;
use crate::world::{Action, Budget, Fault, World};
use stateright::{Checker, Model, Property};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The name of the single `stateright` property that combines all invariants.
const INVARIANTS: &str = "invariants";

struct Search<C> {
    budget: Budget,
    fault: Option<Fault>,
    invariants: Vec<Invariant<C>>,
}

/// What a search found.
#[derive(Debug)]
pub(crate) struct SearchResult {
    pub(crate) states: usize,
    /// The invariants that the first bad state violates, and the path to it.
    pub(crate) broken: Option<(Vec<&'static str>, Vec<Action>)>,
}

/// Explores all states within a budget, breadth first, until an invariant is violated.
pub(crate) fn explore<C: Coordinator + Send + Sync + 'static>(
    budget: Budget,
    fault: Option<Fault>,
    invariants: &[Invariant<C>],
) -> SearchResult {
    let search = Search { budget, fault, invariants: invariants.to_vec() };
    let checker = search.checker().spawn_bfs().join();
    let broken = checker.discovery(INVARIANTS).map(|path| {
        let last = path.last_state();
        let broken = invariants.iter().filter(|(_, holds)| !holds(last)).map(|(name, _)| *name);
        (broken.collect(), path.clone().into_actions())
    });
    SearchResult { states: checker.unique_state_count(), broken }
}

impl<C: Coordinator> PartialEq for World<C> {
    fn eq(&self, other: &Self) -> bool {
        let hash = |world: &Self| BuildHasherDefault::<DefaultHasher>::default().hash_one(world);
        hash(self) == hash(other)
    }
}

impl<C: Coordinator> Model for Search<C> {
    type State = World<C>;
    type Action = Action;

    fn init_states(&self) -> Vec<World<C>> {
        vec![World::new(self.budget, self.fault)]
    }

    fn actions(&self, world: &World<C>, actions: &mut Vec<Action>) {
        world.actions(actions);
    }

    fn next_state(&self, world: &World<C>, action: Action) -> Option<World<C>> {
        let mut world = world.clone();
        world.apply(action);
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let all_hold = |search: &Self, world: &World<C>| {
            search.invariants.iter().all(|(_, holds)| holds(world))
        };
        vec![Property::always(INVARIANTS, all_hold)]
    }
}

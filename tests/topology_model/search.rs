//! The `stateright` model of a [`ModelState`], and the search over its states.

use crate::coordinator::Coordinator;
use crate::invariants::Invariant;
use crate::model::{Action, ActionBudget, Fault, ModelState};
use stateright::{Checker, Model, Property};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The name of the single `stateright` property that combines all invariants.
const INVARIANTS: &str = "invariants";

struct Search<C> {
    budget: ActionBudget,
    fault: Option<Fault>,
    invariants: Vec<Invariant<C>>,
}

/// What a search found.
#[derive(Debug)]
pub(crate) struct SearchResult {
    pub(crate) states: usize,
    /// The invariants that the first bad state violates, and the path to it.
    pub(crate) violation: Option<(Vec<&'static str>, Vec<Action>)>,
}

/// Explores all states within a budget, breadth first, until an invariant is violated.
pub(crate) fn explore<C: Coordinator + Send + Sync + 'static>(
    budget: ActionBudget,
    fault: Option<Fault>,
    invariants: &[Invariant<C>],
) -> SearchResult {
    let search = Search { budget, fault, invariants: invariants.to_vec() };
    let checker = search.checker().spawn_bfs().join();
    let violation = checker.discovery(INVARIANTS).map(|path| {
        let last = path.last_state();
        let violation = invariants.iter().filter(|(_, holds)| !holds(last)).map(|(name, _)| *name);
        (violation.collect(), path.clone().into_actions())
    });
    SearchResult { states: checker.unique_state_count(), violation }
}

impl<C: Coordinator> PartialEq for ModelState<C> {
    fn eq(&self, other: &Self) -> bool {
        let hash = |state: &Self| BuildHasherDefault::<DefaultHasher>::default().hash_one(state);
        hash(self) == hash(other)
    }
}

impl<C: Coordinator> Model for Search<C> {
    type State = ModelState<C>;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState<C>> {
        vec![ModelState::new(self.budget, self.fault)]
    }

    fn actions(&self, state: &ModelState<C>, actions: &mut Vec<Action>) {
        state.actions(actions);
    }

    fn next_state(&self, state: &ModelState<C>, action: Action) -> Option<ModelState<C>> {
        let mut state = state.clone();
        state.apply(action);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let all_hold = |search: &Self, state: &ModelState<C>| {
            search.invariants.iter().all(|(_, holds)| holds(state))
        };
        vec![Property::always(INVARIANTS, all_hold)]
    }
}

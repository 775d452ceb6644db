//! Matches texts within a budget. It remembers each step of the program, which makes it a lazy DFA.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use std::collections::HashMap;

use super::program::{Address, Neighbor, Program};

/// Above this size the cache starts anew.
const MAX_CACHE_BYTES: usize = 4 << 20;
/// What a new transition costs apart from its instructions and threads.
const TRANSITION_WORK: usize = 150;
/// What an instruction costs for a character outside ASCII, which needs a search in each class.
const NON_ASCII_WORK: usize = 4;

/// The index of a state in the cache.
type StateId = u32;
/// The state without threads.
const DEAD: StateId = 0;
const START: StateId = 1;
const UNKNOWN: StateId = StateId::MAX;

/// The transitions of a state for each ASCII character, and then for the end of the text.
type Row = [StateId; 129];

/// The work that a call may still do. The unit is the visit of one instruction, a few nanoseconds.
#[derive(Debug)]
pub(in crate::wire) struct Budget(pub(super) usize);

impl Budget {
    pub(super) const fn is_spent(&self) -> bool {
        self.0 == 0
    }

    pub(super) const fn spend(&mut self, work: usize) {
        self.0 = self.0.saturating_sub(work);
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct State {
    threads: Box<[Address]>,
    before: Neighbor,
}

/// Where a match has paused. Any matcher of the same regex can go on from there.
#[derive(Debug)]
pub(super) struct Pause {
    offset: usize,
    state: Arc<State>,
}

impl Pause {
    pub(super) fn size_bytes(&self) -> usize {
        size_of_val(&*self.state.threads)
    }
}

#[derive(Debug)]
pub(super) struct Matcher {
    pub(super) program: Program,
    states: Vec<Arc<State>>,
    ids: HashMap<Arc<State>, StateId>,
    /// One for each of `states`.
    rows: Vec<Row>,
    non_ascii: HashMap<(StateId, char), StateId>,
    cache_bytes: usize,
}

impl Matcher {
    pub(super) fn new(program: Program) -> Self {
        let (ids, non_ascii) = (HashMap::new(), HashMap::new());
        let mut matcher =
            Self { program, states: Vec::new(), ids, rows: Vec::new(), non_ascii, cache_bytes: 0 };
        matcher.reset_cache();
        matcher
    }

    /// Whether the whole text matches. `pause` is the result of the last call for this text, if any.
    ///
    /// A known transition costs nothing. A new one is begun only while some budget is left, so a
    /// call exceeds the budget by at most one step of the program.
    pub(super) fn matches(
        &mut self,
        text: &str,
        pause: Option<Pause>,
        budget: &mut Budget,
    ) -> Result<bool, Pause> {
        let (offset, mut id) = pause.map_or((0, START), |it| (it.offset, self.intern(it.state)));
        let mut rest = text.get(offset..).unwrap_or_default().chars();
        loop {
            let (unread, next) = (rest.as_str().len(), rest.next());
            let known = self.known_transition(id, next);
            id = if known != UNKNOWN {
                known
            } else if budget.is_spent() {
                return Err(Pause { offset: text.len() - unread, state: self.state(id) });
            } else {
                self.add_transition(id, next, budget)
            };
            if id == DEAD || next.is_none() {
                return Ok(id != DEAD);
            }
        }
    }

    #[expect(clippy::indexing_slicing, reason = "no id is kept across a reset of the cache")]
    fn state(&self, id: StateId) -> Arc<State> {
        Arc::clone(&self.states[id as usize])
    }

    fn cell(&mut self, id: StateId, next: Option<char>) -> Option<&mut StateId> {
        self.rows.get_mut(id as usize)?.get_mut(next.map_or(128, |it| it as usize))
    }

    fn known_transition(&mut self, id: StateId, next: Option<char>) -> StateId {
        match next {
            Some(next) if !next.is_ascii() => self.non_ascii.get(&(id, next)).copied(),
            _ => self.cell(id, next).copied(),
        }
        .unwrap_or(UNKNOWN)
    }

    fn add_transition(
        &mut self,
        mut id: StateId,
        next: Option<char>,
        budget: &mut Budget,
    ) -> StateId {
        let from = self.state(id);
        if self.cache_bytes > MAX_CACHE_BYTES {
            self.reset_cache();
            id = self.intern(Arc::clone(&from));
        }
        let (threads, work) = self.program.step(&from.threads, from.before, next);
        let non_ascii = next.filter(|it| !it.is_ascii());
        budget.spend(
            TRANSITION_WORK + threads.len() + work * non_ascii.map_or(1, |_| NON_ASCII_WORK),
        );
        let to = if threads.is_empty() {
            DEAD
        } else {
            self.intern(Arc::new(State { threads: threads.into(), before: Neighbor::of(next) }))
        };
        if let Some(next) = non_ascii {
            self.cache_bytes += 2 * size_of::<((StateId, char), StateId)>();
            self.non_ascii.insert((id, next), to);
        } else if let Some(cell) = self.cell(id, next) {
            *cell = to;
        }
        to
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "the cache has room for thousands of states"
    )]
    fn intern(&mut self, state: Arc<State>) -> StateId {
        *self.ids.entry(state).or_insert_with_key(|state| {
            self.cache_bytes += size_of::<Row>() + size_of_val(&*state.threads);
            self.states.push(Arc::clone(state));
            self.rows.push([UNKNOWN; _]);
            (self.states.len() - 1) as StateId
        })
    }

    fn reset_cache(&mut self) {
        self.states.clear();
        self.ids.clear();
        self.rows.clear();
        self.non_ascii.clear();
        self.cache_bytes = 0;
        // `DEAD` and `START`.
        for threads in [&[][..], &[0]] {
            self.intern(Arc::new(State { threads: threads.into(), before: Neighbor::None }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Pattern;
    use super::{Budget, MAX_CACHE_BYTES};
    use alloc::format;
    use alloc::string::String;

    #[test]
    fn a_full_cache_starts_anew_within_a_text() {
        let mut matcher = Pattern::new(".*1.{30}").unwrap().matcher;
        let digits: String = (1..400_u64)
            .flat_map(|it| format!("{:b}", it.pow(7)).into_bytes())
            .map(char::from)
            .collect();
        for (digit, expected) in [('1', true), ('0', false)] {
            let (text, budget) = (format!("{digits}{digit}{:030}", 0), &mut Budget(usize::MAX));
            assert_eq!(matcher.matches(&text, None, budget).unwrap(), expected);
            assert!(matcher.cache_bytes < MAX_CACHE_BYTES + 1024);
            assert!(matcher.states.len() < text.len() / 2, "the text has more states than fit");
        }
    }
}

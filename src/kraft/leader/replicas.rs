//! The leader's state for each replica, voter or observer.

use crate::kraft::voters::{Endpoints, ReplicaKey, VoterSet};
use crate::time::Monotonic;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

/// The leader's state for one replica, voter or observer. Kafka: `LeaderState.ReplicaState`.
///
/// All times are on the leader's monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaState {
    pub(super) key: ReplicaKey,
    pub(super) endpoints: Endpoints,
    pub(super) end_offset: Option<i64>,
    pub(super) last_fetch: Option<Monotonic>,
    pub(super) leader_end_at_last_fetch: Option<i64>,
    pub(super) last_caught_up: Option<Monotonic>,
    /// The leader's log end offset at an earlier fetch, and the time of that fetch. It stays until the
    /// replica reaches it, or for a fetch timeout.
    catch_up_target: Option<(i64, Monotonic)>,
    pub(super) has_acknowledged: bool,
}

impl ReplicaState {
    /// Creates the state of a replica that has not fetched yet.
    pub(super) fn new(key: ReplicaKey, endpoints: Endpoints) -> Self {
        Self {
            key,
            endpoints,
            end_offset: None,
            last_fetch: None,
            leader_end_at_last_fetch: None,
            last_caught_up: None,
            catch_up_target: None,
            has_acknowledged: false,
        }
    }

    /// The replica's key. A missing directory id may be filled in later, and never changes after
    /// that.
    pub const fn key(&self) -> ReplicaKey {
        self.key
    }

    /// A voter's endpoints; empty for observers.
    pub const fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// The replica's last fetch offset: it has all records below that offset. For the leader
    /// itself, the log end offset. `None` if unknown.
    pub const fn end_offset(&self) -> Option<i64> {
        self.end_offset
    }

    /// The time of the replica's last fetch.
    pub const fn last_fetch(&self) -> Option<Monotonic> {
        self.last_fetch
    }

    /// The leader's log end offset at the replica's last fetch.
    pub const fn leader_end_at_last_fetch(&self) -> Option<i64> {
        self.leader_end_at_last_fetch
    }

    /// The last time when the replica was caught up with the leader: it has the records that the leader
    /// had then.
    ///
    /// Deviation: Kafka counts only the leader's log end offset at the replica's current or previous
    /// fetch. A Raft with several appends in flight never reaches that under steady load. So an end that
    /// the leader had at an earlier fetch counts too, if the replica reaches it within the fetch timeout.
    pub const fn last_caught_up(&self) -> Option<Monotonic> {
        self.last_caught_up
    }

    /// Whether the replica has acknowledged this leader, by a fetch or a `BeginQuorumEpoch`
    /// response.
    pub const fn has_acknowledged(&self) -> bool {
        self.has_acknowledged
    }

    /// Records a fetch from `offset`. `leader_end` is the leader's log end offset.
    pub(super) fn record_fetch(
        &mut self,
        offset: i64,
        leader_end: Option<i64>,
        fetch_timeout_ms: i64,
        now: Monotonic,
    ) {
        if let Some(leader_end) = leader_end {
            // Caught up: at the leader's log end offset, now or as of the previous fetch.
            let has_reached = |end: i64| end > 0 && offset >= end;
            if offset >= leader_end {
                self.last_caught_up = self.last_caught_up.max(Some(now));
            } else if self.leader_end_at_last_fetch.is_some_and(has_reached) {
                self.last_caught_up = self.last_caught_up.max(self.last_fetch);
            }
            // With several appends in flight, a replica under steady load reaches neither.
            match self.catch_up_target.filter(|&(_, at)| now.millis_since(at) <= fetch_timeout_ms) {
                Some((end, _)) if offset < end => {}
                target => {
                    let reached_at = target.filter(|&(end, _)| has_reached(end)).map(|(_, at)| at);
                    self.last_caught_up = self.last_caught_up.max(reached_at);
                    self.catch_up_target = Some((leader_end, now));
                }
            }
            self.leader_end_at_last_fetch = Some(leader_end);
        }
        self.last_fetch = self.last_fetch.max(Some(now));
        self.end_offset = Some(offset);
        self.has_acknowledged = true;
    }

    /// Whether the replica's last fetch was at least `ms` milliseconds ago, or it never fetched.
    pub(super) fn has_not_fetched_for(&self, ms: i64, now: Monotonic) -> bool {
        self.last_fetch.is_none_or(|last| now.millis_since(last) >= ms)
    }
}

/// Voters, in the order of the voter set, and observers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replicas {
    voter_set: VoterSet,
    pub(super) voters: Vec<Voter>,
    pub(super) observers: Observers,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Voter {
    pub(super) state: ReplicaState,
    /// Whether the voter has fetched in the current check-quorum interval.
    pub(super) has_fetched: bool,
}

impl Replicas {
    /// Creates the initial state of each voter in `voter_set`. There are no observers yet.
    pub(super) fn new(voter_set: VoterSet, leader: ReplicaKey, now: Monotonic) -> Self {
        let voters = voter_set.iter().map(|node| {
            let mut state = ReplicaState::new(node.key, node.endpoints.clone());
            state.has_acknowledged = node.key.id == leader.id;
            Voter { state, has_fetched: false }
        });
        Self { voters: voters.collect(), observers: Observers::new(leader, now), voter_set }
    }

    pub(super) const fn voter_set(&self) -> &VoterSet {
        &self.voter_set
    }

    pub(super) fn voter(&self, id: i32) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.state.key.id == id)
    }

    pub(super) fn voter_mut(&mut self, id: i32) -> Option<&mut Voter> {
        self.voters.iter_mut().find(|voter| voter.state.key.id == id)
    }

    /// The voter that matches `key`, or the observer with exactly that key.
    pub(super) fn get(&self, key: &ReplicaKey) -> Option<&ReplicaState> {
        let voter = self.voter(key.id).map(|voter| &voter.state);
        voter.filter(|state| state.key.matches(key)).or_else(|| self.observers.get(key))
    }

    /// The voter that matches `key`.
    pub(super) fn matching_voter_mut(&mut self, key: &ReplicaKey) -> Option<&mut Voter> {
        self.voters.iter_mut().find(|voter| voter.state.key.matches(key))
    }

    /// Returns the state of this replica. An unknown replica is added as an observer.
    pub(super) fn get_or_insert(&mut self, key: ReplicaKey) -> &mut ReplicaState {
        match self.voters.iter_mut().find(|voter| voter.state.key.matches(&key)) {
            Some(voter) => &mut voter.state,
            None => self.observers.get_or_insert(key),
        }
    }

    /// Switches to another voter set. The state of each replica is kept, and a voter that was
    /// removed becomes an observer.
    ///
    /// Voters that remain keep their `has_fetched` flag for check-quorum. Returns whether the set
    /// has changed.
    pub(super) fn set_voters(&mut self, voter_set: &VoterSet) -> bool {
        // An equal set is replaced too, so that the next comparison is O(1).
        let previous = mem::replace(&mut self.voter_set, voter_set.clone());
        if previous.is_same(voter_set) {
            return false;
        }
        let mut old = mem::take(&mut self.voters);
        for node in voter_set {
            let same_id = old.iter().position(|voter| voter.state.key.id == node.key.id);
            let voter = same_id.map(|index| old.remove(index));
            let voter = voter.filter(|voter| voter.state.key.matches(&node.key));
            let observer = self.observers.remove(&node.key);
            let mut voter = voter.unwrap_or_else(|| {
                let unknown = || ReplicaState::new(node.key, Endpoints::empty());
                Voter { state: observer.unwrap_or_else(unknown), has_fetched: false }
            });
            voter.state.key = node.key;
            voter.state.endpoints = node.endpoints.clone();
            self.voters.push(voter);
        }
        for Voter { mut state, .. } in old {
            state.endpoints = Endpoints::empty();
            self.observers.insert(state);
        }
        true
    }
}

/// The observer session timeout, in milliseconds: an observer expires this long after its last
/// fetch.
const OBSERVER_SESSION_MS: i64 = 300_000;

/// The maximum number of observers that a leader tracks.
///
/// Beyond that, a new observer is served but not tracked until another observer's session expires:
/// `DescribeQuorum` omits it, and it cannot be added to the voters. So a replica that fetches
/// regularly is never evicted, however many others fetch.
///
/// `Deviation:` Kafka has no limit, and removes expired observers only when it serves a
/// `DescribeQuorum`.
pub const OBSERVERS_MAX: usize = 10_000;

/// The minimum interval between scans for expired observers, in milliseconds. A new observer
/// triggers the scan, so its cost is amortised.
const EXPIRY_INTERVAL_MS: i64 = 60_000;

/// The observers of a leader, by key. A leader that is not a voter is tracked here too, and never
/// expires.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Observers {
    leader: ReplicaKey,
    states: BTreeMap<ReplicaKey, ReplicaState>,
    /// When expired observers were last removed.
    last_expiry: Monotonic,
}

impl Observers {
    pub(super) const fn new(leader: ReplicaKey, now: Monotonic) -> Self {
        Self { leader, states: BTreeMap::new(), last_expiry: now }
    }

    pub(super) fn get(&self, key: &ReplicaKey) -> Option<&ReplicaState> {
        self.states.get(key)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &ReplicaState> {
        self.states.values()
    }

    pub(super) fn remove(&mut self, key: &ReplicaKey) -> Option<ReplicaState> {
        self.states.remove(key)
    }

    /// Adds an observer, unless its key is already tracked.
    pub(super) fn insert(&mut self, state: ReplicaState) {
        self.states.entry(state.key).or_insert(state);
    }

    /// The observer with this key, which is added if it is new.
    pub(super) fn get_or_insert(&mut self, key: ReplicaKey) -> &mut ReplicaState {
        self.states.entry(key).or_insert_with(|| ReplicaState::new(key, Endpoints::empty()))
    }

    /// As [`get_or_insert`](Self::get_or_insert), but `None` for a new observer if the limit is
    /// reached.
    pub(super) fn try_get_or_insert(
        &mut self,
        key: ReplicaKey,
        now: Monotonic,
    ) -> Option<&mut ReplicaState> {
        let has_capacity = self.states.contains_key(&key) || self.has_capacity(now);
        has_capacity.then(|| self.get_or_insert(key))
    }

    /// Removes the observers whose session has expired.
    pub(super) fn expire(&mut self, now: Monotonic) {
        let leader = self.leader;
        self.states.retain(|_, state| is_active(state, leader, now));
        self.last_expiry = now;
    }

    /// The observers whose session has not expired, sorted by replica key.
    pub(super) fn active(&self, now: Monotonic) -> impl Iterator<Item = &ReplicaState> {
        self.iter().filter(move |state| is_active(state, self.leader, now))
    }

    fn has_capacity(&mut self, now: Monotonic) -> bool {
        if now.millis_since(self.last_expiry) >= EXPIRY_INTERVAL_MS {
            self.expire(now);
        }
        self.states.len() < OBSERVERS_MAX
    }
}

/// Whether an observer's session has not expired. The leader's own session never expires.
fn is_active(state: &ReplicaState, leader: ReplicaKey, now: Monotonic) -> bool {
    state.key == leader || !state.has_not_fetched_for(OBSERVER_SESSION_MS, now)
}

#[cfg(test)]
mod tests {
    use super::{OBSERVER_SESSION_MS, OBSERVERS_MAX, Observers};
    use crate::kraft::voters::ReplicaKey;
    use crate::time::Monotonic;

    const LEADER: ReplicaKey = ReplicaKey::without_directory(0);

    const fn at(ms: i64) -> Monotonic {
        Monotonic::from_millis(ms)
    }

    fn fetch(observers: &mut Observers, id: i32, now: i64) {
        let key = ReplicaKey::without_directory(id);
        if let Some(state) = observers.try_get_or_insert(key, at(now)) {
            state.record_fetch(7, None, 0, at(now));
        }
    }

    fn ids(observers: &Observers) -> alloc::vec::Vec<i32> {
        observers.iter().map(|state| state.key.id).collect()
    }

    #[test]
    fn observer_sessions_expire_except_the_leaders() {
        let mut observers = Observers::new(LEADER, at(0));
        for (id, now) in [(0, 0), (1, 0), (2, 1)] {
            fetch(&mut observers, id, now);
        }
        observers.expire(at(OBSERVER_SESSION_MS));
        assert_eq!(ids(&observers), [0, 2]);
    }

    #[test]
    fn a_new_observer_triggers_the_removal_of_expired_observers() {
        let mut observers = Observers::new(LEADER, at(0));
        fetch(&mut observers, 1, 5);
        fetch(&mut observers, 2, 2 * OBSERVER_SESSION_MS);
        assert_eq!(ids(&observers), [2]);
    }

    #[test]
    fn a_replica_that_fetches_regularly_stays_tracked() {
        let limit = i32::try_from(OBSERVERS_MAX).unwrap();
        let mut observers = Observers::new(LEADER, at(0));
        // More observers than the limit, each fetching once a second.
        for round in 0..400 {
            for id in (1..limit + 100).step_by(if round == 0 { 1 } else { 97 }) {
                fetch(&mut observers, id, round * 1_000);
            }
        }
        let known = ids(&observers);
        assert!((1..limit).step_by(97).all(|id| known.contains(&id)), "{}", known.len());
    }

    #[test]
    fn expired_observers_are_scanned_for_at_most_once_a_minute() {
        let mut observers = Observers::new(LEADER, at(0));
        let mut scans = 0;
        for id in 1..100_000 {
            let before = observers.last_expiry;
            fetch(&mut observers, id, i64::from(id) * 10);
            scans += i32::from(observers.last_expiry != before);
            assert!(observers.iter().len() <= OBSERVERS_MAX);
        }
        // 1,000 seconds.
        assert!((3..=16).contains(&scans), "{scans}");
    }
}

//! One shard: its sessions and the three sorted maps by which they are evicted.

use super::Limits;
use super::session::Session;
use kafka_coordination::fetch::EvictionReason;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// A session that a context may hold on to after it has left the cache.
pub(crate) type SharedSession = Rc<RefCell<Session>>;

/// Whether the session is privileged, its size, and its id.
pub(crate) type EvictionKey = (bool, i64, i32);

/// Kafka's three sorted maps for eviction, reduced to their keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EvictionMaps {
    pub(crate) last_used: BTreeSet<(i64, i32)>,
    pub(crate) evictable_by_all: BTreeSet<EvictionKey>,
    pub(crate) evictable_by_privileged: BTreeSet<EvictionKey>,
}

/// A shard of the cache: Kafka's `FetchSessionCacheShard`.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) max_entries: usize,
    pub(crate) eviction_ms: i64,
    pub(crate) sessions: Vec<SharedSession>,
    pub(crate) eviction_maps: EvictionMaps,
    pub(crate) partitions: i64,
    /// The removed sessions whose last request has no response yet, oldest first.
    pub(crate) detached: Vec<SharedSession>,
    limits: Limits,
}

/// Whether `now - since` exceeds `threshold`, computed without overflow.
fn exceeds(threshold: i64, since: i64, now: i64) -> bool {
    i128::from(now) - i128::from(since) > i128::from(threshold)
}

impl Shard {
    pub(crate) const fn new(max_entries: usize, eviction_ms: i64, limits: Limits) -> Self {
        Self {
            max_entries,
            eviction_ms,
            sessions: Vec::new(),
            eviction_maps: EvictionMaps {
                last_used: BTreeSet::new(),
                evictable_by_all: BTreeSet::new(),
                evictable_by_privileged: BTreeSet::new(),
            },
            partitions: 0,
            detached: Vec::new(),
            limits,
        }
    }

    pub(crate) fn find(&self, id: i32) -> Option<SharedSession> {
        let is_match = |session: &&SharedSession| session.borrow().id == id;
        self.sessions.iter().find(is_match).map(Rc::clone)
    }

    pub(crate) fn touch(&mut self, session: &SharedSession, now: i64) {
        let mut session = session.borrow_mut();
        self.eviction_maps.last_used.remove(&(session.last_used, session.id));
        session.last_used = now;
        self.eviction_maps.last_used.insert((now, session.id));
        if session.cached_size != -1 {
            let old_key = (session.is_privileged(), session.cached_size, session.id);
            self.eviction_maps.evictable_by_privileged.remove(&old_key);
            self.eviction_maps.evictable_by_all.remove(&old_key);
            self.partitions -= session.cached_size;
        }
        session.cached_size = session.entries.len() as i64;
        let new_key = (session.is_privileged(), session.cached_size, session.id);
        let is_age_over_threshold = exceeds(self.eviction_ms, session.created, now);
        if !session.is_privileged() || is_age_over_threshold {
            self.eviction_maps.evictable_by_privileged.insert(new_key);
        }
        if is_age_over_threshold {
            self.eviction_maps.evictable_by_all.insert(new_key);
        }
        self.partitions += session.cached_size;
    }

    /// Removes a session. Returns whether it existed.
    pub(crate) fn remove(&mut self, id: i32) -> bool {
        let is_match = |session: &SharedSession| session.borrow().id == id;
        let Some(index) = self.sessions.iter().position(is_match) else { return false };
        let session = self.sessions.remove(index);
        session.borrow_mut().mark = None;
        if session.borrow().is_waiting {
            self.detach(&session);
        }
        let session = session.borrow();
        let eviction_key = (session.is_privileged(), session.cached_size, id);
        self.eviction_maps.last_used.remove(&(session.last_used, id));
        self.eviction_maps.evictable_by_all.remove(&eviction_key);
        self.eviction_maps.evictable_by_privileged.remove(&eviction_key);
        self.partitions -= session.cached_size;
        true
    }

    fn detach(&mut self, session: &SharedSession) {
        let partitions = |session: &SharedSession| session.borrow().entries.len();
        let partitions_max = self.limits.detached_partitions as usize;
        if partitions(session) > partitions_max {
            session.borrow_mut().is_lost = true;
            return;
        }
        self.detached.push(Rc::clone(session));
        while self.detached.len() > self.limits.detached_sessions as usize
            || self.detached.iter().map(partitions).sum::<usize>() > partitions_max
        {
            self.detached.remove(0).borrow_mut().is_lost = true;
        }
    }

    /// Replaces the sessions by copies that know of no request in progress.
    pub(crate) fn reimport(&mut self) {
        for session in self.detached.drain(..) {
            session.borrow_mut().is_lost = true;
        }
        for session in &mut self.sessions {
            let copy = Session { is_waiting: false, large_repeats: 0, ..session.borrow().clone() };
            session.borrow_mut().is_lost = true;
            *session = Rc::new(RefCell::new(copy));
        }
    }

    /// The last use and the id of the least recently used session, if that is stale.
    pub(crate) fn oldest_stale(&self, now: i64) -> Option<(i64, i32)> {
        let oldest = self.eviction_maps.last_used.first().copied();
        oldest.filter(|&(last_used, _)| exceeds(self.eviction_ms, last_used, now))
    }

    /// Evicts a session if that is needed and allowed. Returns the evicted session, or `Err` if the
    /// shard stays full.
    pub(crate) fn try_evict(
        &mut self,
        is_privileged: bool,
        size: i64,
        now: i64,
    ) -> Result<Option<(i32, EvictionReason)>, ()> {
        if self.sessions.len() < self.max_entries {
            return Ok(None);
        }
        if let Some((_, id)) = self.oldest_stale(now) {
            return Ok(Some((id, EvictionReason::Stale)));
        }
        let evictable = if is_privileged {
            &self.eviction_maps.evictable_by_privileged
        } else {
            &self.eviction_maps.evictable_by_all
        };
        let &lowest_priority = evictable.first().ok_or(())?;
        if (is_privileged, size, 0) < lowest_priority {
            return Err(());
        }
        let (victim_is_privileged, _, id) = lowest_priority;
        let reason = if victim_is_privileged == is_privileged {
            EvictionReason::Smaller
        } else {
            EvictionReason::Unprivileged
        };
        Ok(Some((id, reason)))
    }
}

//! What a debug build checks after each call that may create, change or remove a session.

use super::cache::FetchCache;

impl FetchCache {
    /// Checks the totals that the limits rely on, and the session that a call has named. O(1).
    pub(super) fn check_invariants(&self, session_id: i32) {
        if !cfg!(debug_assertions) {
            return;
        }
        let (stats, limits) = (&self.stats, &self.config.limits);
        debug_assert_eq!(stats.sessions, self.sessions.len() as u64, "sessions are miscounted");
        debug_assert!(
            stats.sessions > 0
                || (stats.partitions, stats.bytes, self.principal_session_counts.len())
                    == (0, 0, 0),
            "a removed session still counts against a limit"
        );
        debug_assert!(stats.partitions <= limits.cached_partitions, "too many cached partitions");
        let Some(key) = self.sessions.find(session_id) else { return };
        let session = self.sessions.get(key);
        debug_assert_eq!(session.map(|it| it.id), Some(session_id), "an id finds another session");
        let Some(session) = session else { return };
        debug_assert!(
            session.cached_size as usize == session.table.len()
                && u64::from(session.cached_size) <= stats.partitions
                && session.bytes <= stats.bytes,
            "the size of a session is miscounted"
        );
        debug_assert!(session.cached_size <= limits.session_partitions, "a session is too large");
        debug_assert!(
            self.shards
                .index_and_session_count(session_id)
                .is_some_and(|(_, count)| (1..=self.config.shard_capacity()).contains(&count)),
            "a session is in no shard, or its shard is over its capacity"
        );
        debug_assert!(
            session.has_unresolved_topics || !session.table.topics.has_unresolved(),
            "a topic id would never be resolved"
        );
    }
}

#[cfg(test)]
mod tests {
    #[cfg(debug_assertions)]
    #[test]
    #[should_panic(expected = "sessions are miscounted")]
    fn a_call_notices_a_miscounted_session() {
        let mut cache = super::FetchCache::default();
        cache.stats.sessions = 1;
        cache.close(1);
    }
}

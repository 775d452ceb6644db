//! Export and import of the exact state of a cache.

use crate::sort::sort_by_key;
use alloc::boxed::Box;
use alloc::vec::Vec;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use thiserror::Error;

use super::cache::FetchCache;
use super::config::CacheConfig;
use super::context::NewSession;
use super::dirty_list::DirtyList;
use super::request::{FetchParams, FetcherKind, Profile};
use super::response::Reported;
use super::session::Session;
use super::shards::ShardRouter;
use super::table::PartitionTable;
use crate::time::Monotonic;
use crate::topic::{TopicId, TopicName};

/// Everything that a cache keeps between fetches, except its counters.
///
/// With the feature `serde` it can be stored, and every later release can read it. Its timestamps
/// come from the host's monotonic clock, which must continue from those values after an import.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(into = "StoredCache", from = "StoredCache"))]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts that keep sessions elsewhere")]
pub struct CacheState {
    /// The live sessions, in the order of their ids.
    pub sessions: Vec<SessionState>,
    /// The counter that picks the shard of the next session. It wraps around.
    pub next_shard: i32,
}

/// One session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts that keep sessions elsewhere")]
pub struct SessionState {
    /// The session's id, which a shard issues.
    pub id: i32,
    /// The epoch that the next request must carry, from 1 on.
    pub epoch: i32,
    /// Whether topics are named by id.
    pub uses_topic_ids: bool,
    /// Whether a consumer or a follower created the session.
    pub fetcher: FetcherKind,
    /// Whether the last request came from a consumer or a follower. Any client that knows the
    /// session id may use the session.
    pub asked_by: FetcherKind,
    /// The principal that created the session.
    pub principal: u64,
    /// The request-level settings of the last request, such as the isolation level.
    pub profile: Profile,
    /// When the session was created.
    pub created: Monotonic,
    /// When the session last accepted a request.
    pub last_used: Monotonic,
    /// Whether the next fetch reads all partitions. Always `true` without change tracking.
    pub visits_all: bool,
    /// The time of the last request that skipped the clean partitions, which are unchanged and have
    /// nothing to report. `None` if no request has skipped them since a fetch last read all
    /// partitions.
    pub quiet_at: Option<Monotonic>,
    /// The partitions in the order of the session.
    pub partitions: Vec<CachedPartition>,
}

/// One partition of a session. Kafka: `CachedPartition`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts that keep sessions elsewhere")]
pub struct CachedPartition {
    /// The topic id; zero if the session uses topic names.
    pub topic_id: TopicId,
    /// The topic's name. `None` while the id is unresolved.
    pub topic: Option<TopicName>,
    /// The partition's index.
    pub partition: i32,
    /// The fetch parameters.
    pub params: FetchParams,
    /// The offsets that the session's responses last reported.
    pub reported: Reported,
    /// Whether the partition is dirty: the next fetch reads it even if it does not change again.
    pub is_changed: bool,
}

/// Why a state cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StateError {
    /// There is no shard with that index.
    #[error("there is no shard {shard} of {shards}")]
    NoShard {
        /// The index.
        shard: u32,
        /// The number of shards. Indexes start at 0.
        shards: u32,
    },
    /// No shard of the cache issues this id.
    #[error("no shard issues session id {session_id}")]
    SessionId {
        /// The id.
        session_id: i32,
    },
    /// Two sessions have the same id.
    #[error("session id {session_id} occurs twice")]
    DuplicateSession {
        /// The id.
        session_id: i32,
    },
    /// A session's epoch is below 1.
    #[error("session {session_id} expects epoch {epoch}, below 1")]
    Epoch {
        /// The session.
        session_id: i32,
        /// The epoch.
        epoch: i32,
    },
    /// A session that uses topic names has a partition with a topic id or without a topic name.
    #[error("session {session_id} is by name, and its partition {partition} is not")]
    NotByName {
        /// The session.
        session_id: i32,
        /// The partition's index.
        partition: i32,
    },
    /// A session contains a partition twice.
    #[error("session {session_id} has partition {partition} of one topic twice")]
    DuplicatePartition {
        /// The session.
        session_id: i32,
        /// The partition's index.
        partition: i32,
    },
    /// A shard has more sessions than its capacity.
    #[error("shard {shard} has room for {capacity} sessions, not for {sessions}")]
    ShardFull {
        /// The shard's index.
        shard: usize,
        /// The shard's capacity in sessions.
        capacity: usize,
        /// The number of sessions.
        sessions: usize,
    },
    /// A session has more partitions than the limit.
    #[error("session {session_id} has {partitions} partitions, over the limit of {max}")]
    SessionPartitions {
        /// The session.
        session_id: i32,
        /// The number of partitions.
        partitions: usize,
        /// The limit.
        max: u32,
    },
    /// All sessions together have more partitions than the limit.
    #[error("the sessions have {partitions} partitions, over the limit of {max}")]
    CachedPartitions {
        /// The total number of partitions.
        partitions: u64,
        /// The limit.
        max: u64,
    },
    /// A principal has more sessions than the limit.
    #[error("principal {principal} has {sessions} sessions, over the limit of {max}")]
    PrincipalSessions {
        /// The principal.
        principal: u64,
        /// The principal's session count.
        sessions: u32,
        /// The limit.
        max: u32,
    },
}

impl FetchCache {
    /// Returns everything that the cache keeps between fetches. O(cached partitions).
    ///
    /// Fetches in progress are not exported. If their contexts are finished in a cache that
    /// imported the state, the responses are errors, and the clients ask for new sessions. The count
    /// of responses that [repeat too many partitions](CacheConfig::with_repeated_partitions_max)
    /// starts again.
    pub fn export(&self) -> CacheState {
        let sessions = self.sessions.iter().map(|session| session.export(self.mark_all_count));
        let mut sessions: Vec<_> = sessions.collect();
        sort_by_key(&mut sessions, |session| session.id);
        CacheState { sessions, next_shard: self.shards.router.counter() }
    }

    /// Creates a cache from an exported state. O(cached partitions).
    ///
    /// # Errors
    /// The first value in `state` that is invalid with this config.
    pub fn import(config: CacheConfig, state: &CacheState) -> Result<Self, StateError> {
        Self::new(config).with_state(state)
    }

    /// Creates a single-shard cache ([`of_shard`](Self::of_shard)) from an exported state. O(cached
    /// partitions).
    ///
    /// # Errors
    /// [`StateError::NoShard`], or the first value in `state` that is invalid for this shard, such
    /// as a session of another shard.
    pub fn import_shard(
        config: CacheConfig,
        shard: u32,
        state: &CacheState,
    ) -> Result<Self, StateError> {
        let shards = config.shards;
        let cache = Self::of_shard(config, shard).ok_or(StateError::NoShard { shard, shards })?;
        cache.with_state(state)
    }

    fn with_state(mut self, state: &CacheState) -> Result<Self, StateError> {
        self.shards.router = ShardRouter::new(self.config.shards, state.next_shard);
        let limits = self.config.limits;
        for session in &state.sessions {
            session.check(limits.session_partitions, self.config.hash_seed)?;
            let (session_id, principal) = (session.id, session.principal);
            if self.shards.index_and_session_count(session_id).is_none() {
                return Err(StateError::SessionId { session_id });
            }
            if self.sessions.find(session_id).is_some() {
                return Err(StateError::DuplicateSession { session_id });
            }
            self.restore(session);
            let capacity = self.config.shard_capacity();
            if let Some((shard, sessions)) = self.shards.index_and_session_count(session_id)
                && sessions > capacity
            {
                return Err(StateError::ShardFull { shard, capacity, sessions });
            }
            let (sessions, max) = (self.session_count_of(principal), limits.principal_sessions);
            if sessions > max {
                return Err(StateError::PrincipalSessions { principal, sessions, max });
            }
        }
        let (partitions, max) = (self.stats.partitions, limits.cached_partitions);
        if partitions > max {
            return Err(StateError::CachedPartitions { partitions, max });
        }
        for session in &state.sessions {
            self.check_invariants(session.id);
        }
        Ok(self)
    }

    /// Inserts an exported session that has been validated.
    fn restore(&mut self, state: &SessionState) {
        let &SessionState { id, fetcher, profile, principal, .. } = state;
        let table = state.table(self.config.hash_seed);
        let tracks_changes = self.tracks_changes();
        let dirty_list =
            tracks_changes.then(|| DirtyList::import(state, &table, self.mark_all_count));
        let new_session = NewSession { table, fetcher, profile, principal };
        let mut session = Session::new(id, new_session, dirty_list, state.created);
        session.epoch = state.epoch;
        session.last_used = state.last_used;
        session.last_fetcher = state.asked_by;
        self.insert(session);
    }

    /// Sets the epoch that a session expects. Lets tests reach the wrap-around, which otherwise
    /// takes two billion requests.
    #[doc(hidden)]
    pub fn set_session_epoch(&mut self, session_id: i32, epoch: i32) {
        let key = self.sessions.find(session_id);
        if let Some(session) = key.and_then(|key| self.sessions.get_mut(key)) {
            session.epoch = epoch;
        }
    }
}

impl SessionState {
    /// Validates the session, independently of other sessions.
    fn check(&self, partitions_max: u32, seed: u64) -> Result<(), StateError> {
        let session_id = self.id;
        if self.epoch < 1 {
            return Err(StateError::Epoch { session_id, epoch: self.epoch });
        }
        if self.partitions.len() > partitions_max as usize {
            let (partitions, max) = (self.partitions.len(), partitions_max);
            return Err(StateError::SessionPartitions { session_id, partitions, max });
        }
        let mut keys =
            HashSet::with_capacity_and_hasher(self.partitions.len(), FixedState::with_seed(seed));
        for state in &self.partitions {
            let partition = state.partition;
            if !self.uses_topic_ids && (state.topic.is_none() || !state.topic_id.is_zero()) {
                return Err(StateError::NotByName { session_id, partition });
            }
            let name = if self.uses_topic_ids { None } else { state.topic.as_ref() };
            if !keys.insert((state.topic_id, name, partition)) {
                return Err(StateError::DuplicatePartition { session_id, partition });
            }
        }
        Ok(())
    }

    #[allow(clippy::unnecessary_box_returns, reason = "a session keeps its table in a box")]
    fn table(&self, seed: u64) -> Box<PartitionTable> {
        let mut table = PartitionTable::new(self.uses_topic_ids, self.partitions.len(), 0, seed);
        for partition in &self.partitions {
            table.import(partition);
        }
        Box::new(table)
    }
}

/// The serialized form of a [`CacheState`], with a variant for each released format version. The
/// newest version is written, and all versions are read.
#[cfg(feature = "serde")]
#[derive(serde::Serialize, serde::Deserialize)]
enum StoredCache {
    V1 { sessions: Vec<SessionState>, next_shard: i32 },
}

#[cfg(feature = "serde")]
impl From<CacheState> for StoredCache {
    fn from(CacheState { sessions, next_shard }: CacheState) -> Self {
        Self::V1 { sessions, next_shard }
    }
}

#[cfg(feature = "serde")]
impl From<StoredCache> for CacheState {
    fn from(StoredCache::V1 { sessions, next_shard }: StoredCache) -> Self {
        Self { sessions, next_shard }
    }
}

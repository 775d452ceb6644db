//! One session, as a list with linear search.

use super::marks::Mark;
use crate::model::read_result::ReadResult;
use crate::model::request::{PartitionKey, Request};
use crate::model::topic_set::{TopicNamesById, resolve_topic_name};
use kafka_coordination::fetch::{FetchParams, FetcherKind, Profile};

/// A partition of a session.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SessionEntry {
    pub(crate) key: PartitionKey,
    /// Whether the topic name is resolved. Always true in a session without topic ids.
    pub(crate) is_resolved: bool,
    pub(crate) params: FetchParams,
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
    pub(crate) mark: Mark,
}

impl SessionEntry {
    /// The entry for a requested partition, with no offsets reported yet.
    pub(crate) fn new(key: &PartitionKey, params: FetchParams, request: &Request) -> Self {
        let mut entry = Self {
            key: key.clone(),
            is_resolved: true,
            params: normalize_epochs(params),
            high_watermark: -1,
            log_start: -1,
            mark: Mark::Clean,
        };
        if request.uses_topic_ids() {
            entry.key.name.clear();
            entry.is_resolved = false;
            entry.resolve(request.names);
        } else {
            entry.key.id = kafka_coordination::TopicId::ZERO;
        }
        entry
    }

    /// Resolves the topic name. A resolved name never changes.
    pub(crate) fn resolve(&mut self, names: TopicNamesById) {
        if self.is_resolved {
            return;
        }
        if let Some(name) = resolve_topic_name(names, self.key.id) {
            name.as_str().clone_into(&mut self.key.name);
            self.is_resolved = true;
        }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.is_resolved.then_some(self.key.name.as_str())
    }

    /// Whether a response includes the read result. If `update_cache`, caches its offsets as
    /// the last reported offsets.
    pub(crate) fn must_respond(&mut self, read_result: &ReadResult, update_cache: bool) -> bool {
        let mut must_respond = read_result.records > 0;
        if self.high_watermark != read_result.high_watermark {
            must_respond = true;
            if update_cache {
                self.high_watermark = read_result.high_watermark;
            }
        }
        if self.log_start != read_result.log_start {
            must_respond = true;
            if update_cache {
                self.log_start = read_result.log_start;
            }
        }
        if read_result.has_preferred_replica {
            must_respond = true;
        }
        if read_result.error.code() != 0 {
            must_respond = true;
            if update_cache {
                self.high_watermark = -1;
            }
        }
        if read_result.has_diverging_epoch {
            must_respond = true;
        }
        must_respond
    }
}

/// Normalizes negative epochs to `None`.
fn normalize_epochs(params: FetchParams) -> FetchParams {
    FetchParams {
        leader_epoch: params.leader_epoch.filter(|&epoch| epoch >= 0),
        last_fetched_epoch: params.last_fetched_epoch.filter(|&epoch| epoch >= 0),
        ..params
    }
}

/// Adds a request's partitions to `entries`. A duplicate key keeps its first position and takes its
/// last parameters. Returns the number of new entries.
pub(crate) fn add_requested_partitions(
    entries: &mut Vec<SessionEntry>,
    request: &Request,
) -> usize {
    let before = entries.len();
    for (key, params) in &request.requested {
        let is_match = |entry: &&mut SessionEntry| entry.key.is_same(key, request.uses_topic_ids());
        match entries.iter_mut().find(is_match) {
            Some(entry) => entry.params = normalize_epochs(*params),
            None => entries.push(SessionEntry::new(key, *params, request)),
        }
    }
    entries.len() - before
}

/// A session.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) id: i32,
    /// Whether a consumer or a follower created the session.
    pub(crate) fetcher: FetcherKind,
    /// Whether a consumer or a follower sent the last request.
    pub(crate) last_fetcher: FetcherKind,
    pub(crate) principal: u64,
    pub(crate) profile: Profile,
    pub(crate) uses_topic_ids: bool,
    pub(crate) entries: Vec<SessionEntry>,
    pub(crate) created: i64,
    pub(crate) last_used: i64,
    pub(crate) epoch: i32,
    /// -1 until the session is first touched.
    pub(crate) cached_size: i64,
    /// How many of the last responses have each repeated too many partitions.
    pub(crate) large_repeats: u16,
    /// Whether the last accepted request has no response yet.
    pub(crate) is_waiting: bool,
    /// Whether the cache has kept nothing to finish that request with.
    pub(crate) is_lost: bool,
    /// `None` without change tracking, which ends with the session's removal.
    pub(crate) mark: Option<Mark>,
    /// The time of the last request that skipped the clean partitions.
    pub(crate) last_skipped: Option<i64>,
}

impl Session {
    pub(crate) const fn is_privileged(&self) -> bool {
        matches!(self.fetcher, FetcherKind::Follower)
    }

    /// Whether the request before this epoch gets a normal response.
    pub(crate) const fn is_current(&self, next_epoch: i32) -> bool {
        self.epoch == next_epoch && !self.is_lost
    }

    /// Applies an accepted request's lists; returns how many partitions it added.
    pub(crate) fn update(&mut self, request: &Request) -> usize {
        let added = add_requested_partitions(&mut self.entries, request);
        if self.mark.is_some() {
            for (key, _) in &request.requested {
                self.entry_mut(key).unwrap().mark = Mark::NewlyDirty;
            }
        }
        for key in &request.forgotten {
            self.entries.retain(|entry| !entry.key.is_same(key, self.uses_topic_ids));
        }
        added
    }

    pub(crate) fn entry_mut(&mut self, key: &PartitionKey) -> Option<&mut SessionEntry> {
        let uses_topic_ids = self.uses_topic_ids;
        self.entries.iter_mut().find(|entry| entry.key.is_same(key, uses_topic_ids))
    }

    pub(crate) fn move_to_end(&mut self, key: &PartitionKey) {
        let is_match = |entry: &SessionEntry| entry.key.is_same(key, self.uses_topic_ids);
        if let Some(index) = self.entries.iter().position(is_match) {
            let entry = self.entries.remove(index);
            self.entries.push(entry);
        }
    }
}

/// Returns the session epoch that follows `epoch`.
pub(crate) const fn next_epoch(epoch: i32) -> i32 {
    match epoch {
        i32::MIN..=-1 => -1,
        i32::MAX => 1,
        _ => epoch + 1,
    }
}

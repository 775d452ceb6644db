//! A reference model of the fetcher's side (Kafka's `FetchSessionHandler`): plain lists and maps,
//! without derived state.

use crate::fetcher::fixture::{NO_ID, PartitionKey, TopicEntry, metadata};
use kafka_coordination::fetch::{
    FetchMetadata, FetchParams, FetcherStats, LeakedSession, Mismatch, PartitionRequest,
    ResponseHead, ResponseVerdict, RestoreError,
};
use kafka_coordination::{ErrorCode, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// The key of a session partition: topic name and partition index.
type NameKey = (String, i32);

/// The topic id and the fetch parameters of a partition.
type PartitionData = (TopicId, FetchParams);

/// The fetcher's side of a session.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// The session id and epoch of the next request.
    pub(crate) next: FetchMetadata,
    pub(crate) partitions: Vec<(NameKey, PartitionData)>,
    pub(crate) names: BTreeMap<TopicId, String>,
    pub(crate) leaked_session: LeakedSession,
    /// The counters, without the number of partitions.
    pub(crate) stats: FetcherStats,
    /// Whether the last request has had neither a response nor an error.
    pub(crate) is_in_flight: bool,
    /// Whether an incremental request was built while another was in flight.
    pub(crate) has_missed_outcome: bool,
}

/// The result of `build`: Kafka's `FetchRequestData`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct RequestData {
    pub(crate) to_send: Vec<(PartitionKey, FetchParams)>,
    pub(crate) to_forget: Vec<PartitionKey>,
    pub(crate) to_replace: Vec<PartitionKey>,
    pub(crate) can_use_topic_ids: bool,
}

impl Model {
    pub(crate) fn new(leaked_session: LeakedSession) -> Self {
        Self {
            next: FetchMetadata::INITIAL,
            partitions: Vec::new(),
            names: BTreeMap::new(),
            leaked_session,
            stats: FetcherStats::default(),
            is_in_flight: false,
            has_missed_outcome: false,
        }
    }

    /// Replaces the session by a stored state, or returns the first inconsistency in that state.
    pub(crate) fn restore(
        &mut self,
        next: FetchMetadata,
        partitions: &[(PartitionKey, FetchParams)],
        names: &[(TopicId, String)],
    ) -> Result<(), RestoreError> {
        if next.epoch < -1 || (next.epoch > 0 && next.session_id == 0) {
            return Err(RestoreError::Epoch { next });
        }
        let mut restored = Self { next, ..Self::new(self.leaked_session) };
        for &((id, ref name, partition), params) in partitions {
            let key = (name.clone(), partition);
            if restored.partitions.iter().any(|it| it.0 == key) {
                let topic = name.as_str().into();
                return Err(RestoreError::DuplicatePartition { topic, partition });
            }
            restored.partitions.push((key, (id, without_negative_epochs(params))));
        }
        for &(id, ref name) in names {
            let topic = name.as_str().into();
            if id == NO_ID {
                return Err(RestoreError::ZeroTopicId { topic });
            }
            if restored.names.insert(id, name.clone()).is_some() {
                return Err(RestoreError::DuplicateTopicId { id });
            }
            if partitions.iter().all(|(key, _)| key.1 != *name) {
                return Err(RestoreError::UnusedTopicId { id, topic });
            }
        }
        for &((id, ref name, partition), _) in partitions {
            if !names.is_empty() && !restored.names.contains_key(&id) {
                let topic = name.as_str().into();
                return Err(RestoreError::UnnamedTopicId { id, topic, partition });
            }
        }
        *self = restored;
        Ok(())
    }

    /// The session's partitions, as a request lists them.
    pub(crate) fn requested_partitions(&self) -> Vec<(PartitionKey, FetchParams)> {
        self.partitions.iter().map(to_send_entry).collect()
    }

    /// Whether both have the same partitions with the same topic ids, in any order.
    pub(crate) fn has_same_partitions(&self, other: &Self) -> bool {
        let keys = |model: &Self| -> BTreeSet<_> {
            model.requested_partitions().into_iter().map(|(key, _)| key).collect()
        };
        keys(self) == keys(other)
    }

    /// Builds a request of the changed partitions, and of all others that are not removed.
    pub(crate) fn update(
        &mut self,
        removed: &[PartitionKey],
        changed: &[(PartitionKey, FetchParams)],
    ) -> RequestData {
        let mut unchanged = self.requested_partitions();
        unchanged.retain(|(key, _)| {
            !removed.contains(key) && !changed.iter().any(|(it, _)| it.1 == key.1 && it.2 == key.2)
        });
        let previous = self.partitions.clone();
        let mut request_data = self.build(&[changed, &unchanged].concat());
        if self.next.is_full() {
            // Partitions with a new fetch offset move to the end, and added ones follow them.
            self.partitions.sort_by_key(|(key, (_, params))| {
                let index = previous.iter().position(|(it, _)| it == key);
                let offset = index.map(|index| previous[index].1.1.fetch_offset);
                (offset != Some(params.fetch_offset), index.unwrap_or(usize::MAX))
            });
            request_data.to_send = self.requested_partitions();
        }
        request_data
    }

    pub(crate) fn build(
        &mut self,
        requested_partitions: &[(PartitionKey, FetchParams)],
    ) -> RequestData {
        let mut requested: Vec<(NameKey, PartitionData)> = Vec::new();
        let mut names = BTreeMap::new();
        self.has_missed_outcome |= self.is_in_flight && self.next.epoch > 0;
        self.is_in_flight = true;
        let mut request_data = RequestData {
            can_use_topic_ids: requested_partitions.iter().all(|((id, ..), _)| *id != NO_ID),
            ..RequestData::default()
        };
        for ((id, name, partition), params) in requested_partitions {
            let key = (name.clone(), *partition);
            let params = without_negative_epochs(*params);
            match requested.iter_mut().find(|(existing_key, _)| *existing_key == key) {
                Some((_, data)) => *data = (*id, params),
                None => requested.push((key, (*id, params))),
            }
            names.entry(*id).or_insert_with(|| name.clone());
        }

        if self.next.is_full() {
            request_data.to_send = requested.iter().map(to_send_entry).collect();
            self.partitions = requested;
        } else {
            let find_requested = |key: &NameKey| {
                requested
                    .iter()
                    .find(|(existing_key, _)| existing_key == key)
                    .map(|(_, data)| *data)
            };
            let mut altered = Vec::new();
            let mut kept = Vec::new();
            for (key, cached) in &self.partitions {
                let old = (cached.0, key.0.clone(), key.1);
                let Some(data) = find_requested(key) else {
                    request_data.can_use_topic_ids &= cached.0 != NO_ID;
                    request_data.to_forget.push(old);
                    continue;
                };
                if data.0 != cached.0 && data.0 != NO_ID && cached.0 != NO_ID {
                    request_data.to_replace.push(old);
                }
                if data != *cached {
                    altered.push((key.clone(), data));
                }
                kept.push((key.clone(), data));
            }
            let is_cached = |key: &NameKey| self.partitions.iter().any(|(cached, _)| cached == key);
            let added: Vec<_> =
                requested.iter().filter(|(key, _)| !is_cached(key)).cloned().collect();
            request_data.to_send = added.iter().chain(&altered).map(to_send_entry).collect();
            kept.extend(added);
            self.partitions = kept;
        }
        self.names = if request_data.can_use_topic_ids { names } else { BTreeMap::new() };
        request_data
    }

    pub(crate) fn handle_response(
        &mut self,
        header: ResponseHead,
        topics: &[TopicEntry],
    ) -> ResponseVerdict {
        let (verdict, next) = self.verdict_and_next(header, topics);
        self.next = next;
        self.is_in_flight = false;
        *match verdict {
            ResponseVerdict::Opened => &mut self.stats.sessions_opened,
            ResponseVerdict::Sessionless => &mut self.stats.sessionless_responses,
            ResponseVerdict::Throttled => &mut self.stats.throttled_responses,
            ResponseVerdict::Failed(_) => &mut self.stats.error_responses,
            ResponseVerdict::Invalid(_) => &mut self.stats.invalid_responses,
            _ => &mut self.stats.incremental_responses,
        } += 1;
        verdict
    }

    fn verdict_and_next(
        &self,
        header: ResponseHead,
        topics: &[TopicEntry],
    ) -> (ResponseVerdict, FetchMetadata) {
        let ResponseHead { version, error, session_id, throttle_time_ms } = header;
        let (initial, close_existing) = (metadata(0, 0), metadata(self.next.session_id, 0));
        match error {
            ErrorCode::None => {}
            ErrorCode::FetchSessionIdNotFound => return (ResponseVerdict::Failed(error), initial),
            _ => return (ResponseVerdict::Failed(error), close_existing),
        }
        let mut decoded = Vec::new();
        let mut mismatch = Mismatch::default();
        for (id, name, partitions) in topics {
            match if version < 13 { Some(name) } else { self.names.get(id) } {
                Some(name) => decoded.extend(partitions.iter().map(|it| (name.clone(), *it))),
                None => mismatch.extra_topic_ids += usize::from(*id != NO_ID),
            }
        }
        let cached: Vec<_> = self.partitions.iter().map(|(key, _)| key).collect();
        mismatch.extra_partitions = decoded.iter().filter(|key| !cached.contains(key)).count();

        if self.next.epoch > 0 {
            return if mismatch != Mismatch::default() {
                (ResponseVerdict::Invalid(mismatch), close_existing)
            } else if session_id == 0 {
                (ResponseVerdict::Closed, initial)
            } else {
                let epoch = self.next.epoch.checked_add(1).unwrap_or(1);
                (ResponseVerdict::Continued, metadata(self.next.session_id, epoch))
            };
        }
        mismatch.missing_partitions = cached.iter().filter(|key| !decoded.contains(key)).count();
        if decoded.is_empty() && throttle_time_ms > 0 {
            (ResponseVerdict::Throttled, initial)
        } else if mismatch != Mismatch::default() {
            let id = if self.leaked_session == LeakedSession::Close { session_id } else { 0 };
            (ResponseVerdict::Invalid(mismatch), metadata(id, 0))
        } else if session_id == 0 {
            (ResponseVerdict::Sessionless, initial)
        } else {
            (ResponseVerdict::Opened, metadata(session_id, 1))
        }
    }
}

impl RequestData {
    /// The request's topics: adjacent partitions share one if the wire cannot tell them apart.
    pub(crate) fn topics(&self, version: i16) -> Vec<(TopicId, String, Vec<PartitionRequest>)> {
        let mut topics: Vec<(TopicId, String, Vec<PartitionRequest>)> = Vec::new();
        for &((id, ref name, partition), params) in &self.to_send {
            let request = PartitionRequest { partition, params };
            match topics.last_mut() {
                Some(last) if last.1 == *name && (version < 13 || last.0 == id) => {
                    last.2.push(request);
                }
                _ => topics.push((id, name.clone(), vec![request])),
            }
        }
        topics
    }

    /// The forgotten topics: a partition joins the last topic of its name if that has its id.
    pub(crate) fn forgotten(&self, version: i16) -> Vec<TopicEntry> {
        let replaced = self.to_replace.iter().filter(|_| version >= 13);
        let mut topics: Vec<TopicEntry> = Vec::new();
        for (id, name, partition) in self.to_forget.iter().chain(replaced) {
            match topics.iter_mut().rfind(|topic| topic.1 == *name) {
                Some(last) if last.0 == *id => last.2.push(*partition),
                _ => topics.push((*id, name.clone(), vec![*partition])),
            }
        }
        topics
    }
}

fn without_negative_epochs(params: FetchParams) -> FetchParams {
    FetchParams {
        leader_epoch: params.leader_epoch.filter(|epoch| *epoch >= 0),
        last_fetched_epoch: params.last_fetched_epoch.filter(|epoch| *epoch >= 0),
        ..params
    }
}

fn to_send_entry(
    ((name, partition), (id, params)): &(NameKey, PartitionData),
) -> (PartitionKey, FetchParams) {
    ((*id, name.clone(), *partition), *params)
}

//! A reference model of the fetcher's side (Kafka's `FetchSessionHandler`): plain lists and maps,
//! without derived state.

use crate::fetcher::fixture::{NO_ID, PartitionKey, metadata};
use kafka_coordination::fetch::{FetchMetadata, FetchParams, LeakedSession};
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
        }
    }

    pub(crate) fn build(
        &mut self,
        requested_partitions: &[(PartitionKey, FetchParams)],
    ) -> RequestData {
        let mut requested: Vec<(NameKey, PartitionData)> = Vec::new();
        let mut names = BTreeMap::new();
        let mut request_data = RequestData {
            can_use_topic_ids: requested_partitions.iter().all(|((id, ..), _)| *id != NO_ID),
            ..RequestData::default()
        };
        for ((id, name, partition), params) in requested_partitions {
            let key = (name.clone(), *partition);
            match requested.iter_mut().find(|(existing_key, _)| *existing_key == key) {
                Some((_, data)) => *data = (*id, *params),
                None => requested.push((key, (*id, *params))),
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

    /// Handles a response. Returns whether it may be processed.
    pub(crate) fn handle_response(
        &mut self,
        version: i16,
        error: ErrorCode,
        session_id: i32,
        throttle_time_ms: i32,
        topics: &[(TopicId, String, Vec<i32>)],
    ) -> bool {
        let close_existing = metadata(self.next.session_id, 0);
        if error != ErrorCode::None {
            self.next = match error {
                ErrorCode::FetchSessionIdNotFound => metadata(0, 0),
                _ => close_existing,
            };
            return false;
        }
        let mut decoded = BTreeSet::new();
        let mut has_extra_ids = false;
        for (id, name, partitions) in topics {
            let name = if version < 13 { Some(name) } else { self.names.get(id) };
            has_extra_ids |= name.is_none() && *id != NO_ID;
            let keys = partitions.iter().filter_map(|partition| Some((name?.clone(), *partition)));
            decoded.extend(keys);
        }
        let cached: BTreeSet<_> = self.partitions.iter().map(|(key, _)| key.clone()).collect();
        let has_extra = has_extra_ids || !decoded.is_subset(&cached);
        let (is_processable, next) = if self.next.is_full() {
            if decoded.is_empty() && throttle_time_ms > 0 {
                (false, metadata(0, 0))
            } else if has_extra || decoded != cached {
                let id = if self.leaked_session == LeakedSession::Close { session_id } else { 0 };
                (false, metadata(id, 0))
            } else {
                (true, metadata(session_id, i32::from(session_id != 0)))
            }
        } else if has_extra {
            (false, close_existing)
        } else if session_id == 0 {
            (true, metadata(0, 0))
        } else {
            (true, metadata(self.next.session_id, FetchMetadata::next_epoch(self.next.epoch)))
        };
        self.next = next;
        is_processable
    }
}

fn to_send_entry(
    ((name, partition), (id, params)): &(NameKey, PartitionData),
) -> (PartitionKey, FetchParams) {
    ((*id, name.clone(), *partition), *params)
}

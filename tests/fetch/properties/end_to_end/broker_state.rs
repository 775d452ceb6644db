//! The actual state of the broker's partitions, on which the fetcher's view should converge.

use crate::model::read_result::ReadResult;
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use proptest::prelude::*;
use std::collections::BTreeMap;

pub(crate) const TOPICS: [&str; 2] = ["a", "b"];
pub(crate) const PARTITIONS: i32 = 2;

/// The topics of a broker: their ids, and the offsets of their partitions.
#[derive(Clone, Debug)]
pub(crate) struct BrokerState {
    topics: BTreeMap<String, TopicId>,
    offsets: BTreeMap<(String, i32), (i64, i64)>,
    next_id: u128,
}

/// A change of the `BrokerState`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BrokerChange {
    /// High watermark and log start offset.
    Offsets(usize, i32, i64, i64),
    /// Deletes the topic, or creates it with a new id if it does not exist.
    ToggleTopic(usize),
}

impl BrokerState {
    pub(crate) fn new() -> Self {
        let mut broker_state =
            Self { topics: BTreeMap::new(), offsets: BTreeMap::new(), next_id: 1 };
        (0..TOPICS.len()).for_each(|topic| broker_state.apply(BrokerChange::ToggleTopic(topic)));
        broker_state
    }

    pub(crate) fn apply(&mut self, change: BrokerChange) {
        match change {
            BrokerChange::Offsets(topic, partition, high_watermark, log_start) => {
                let key = (TOPICS[topic].to_owned(), partition);
                self.offsets.insert(key, (high_watermark, log_start));
            }
            BrokerChange::ToggleTopic(topic) => {
                if self.topics.remove(TOPICS[topic]).is_none() {
                    self.topics.insert(TOPICS[topic].to_owned(), TopicId::from_u128(self.next_id));
                    self.next_id += 1;
                }
            }
        }
    }

    pub(crate) fn id_of(&self, name: &str) -> Option<TopicId> {
        self.topics.get(name).copied()
    }

    pub(crate) fn name_of(&self, id: TopicId) -> Option<TopicName> {
        let mut topics = self.topics.iter();
        topics.find(|(_, it)| **it == id).map(|(name, _)| TopicName::from(name.as_str()))
    }

    /// Reads a partition. `id` is zero if the request has topic names.
    pub(crate) fn read(&self, id: TopicId, name: Option<&str>, partition: i32) -> ReadResult {
        let Some(name) = name else { return ReadResult::failed(ErrorCode::UnknownTopicId) };
        let Some(current_id) = self.id_of(name) else {
            return ReadResult::failed(ErrorCode::UnknownTopicOrPartition);
        };
        if !id.is_zero() && id != current_id {
            return ReadResult::failed(ErrorCode::InconsistentTopicId);
        }
        let offsets = self.offsets.get(&(name.to_owned(), partition));
        let (high_watermark, log_start) = offsets.copied().unwrap_or_default();
        ReadResult::ok(high_watermark, log_start)
    }
}

pub(crate) fn change() -> impl Strategy<Value = BrokerChange> {
    prop_oneof![
        6 => (0..TOPICS.len(), 0..PARTITIONS, 0..4_i64, 0..2_i64).prop_map(
            |(topic, partition, high_watermark, log_start)| {
                BrokerChange::Offsets(topic, partition, high_watermark, log_start)
            },
        ),
        1 => (0..TOPICS.len()).prop_map(BrokerChange::ToggleTopic),
    ]
}

//! The topics that a request about offsets names: which of their partitions reach the coordinator,
//! and which errors the response has for the others.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use kafka_protocol::messages::TopicName;
use uuid::Uuid;

use super::text;
use crate::error_code::ErrorCode;
use crate::metadata::{MetadataImage, TopicView};
use crate::topic::TopicId;

/// The topics of a request, with `P` for each partition.
#[derive(Clone, Debug)]
pub(super) struct RequestedTopics<P> {
    /// Whether request and response name topics by their ids alone.
    by_id: bool,
    topics: Vec<RequestedTopic<P>>,
}

/// A topic as the request names it, completed by what the metadata has.
#[derive(Clone, Debug)]
pub(super) struct RequestedTopic<P> {
    pub(super) name: TopicName,
    pub(super) id: TopicId,
    is_refused: bool,
    partitions: Vec<RequestedPartition<P>>,
}

#[derive(Clone, Debug)]
struct RequestedPartition<P> {
    index: i32,
    /// Why it does not reach the coordinator.
    refused: Option<ErrorCode>,
    data: P,
}

/// The results for some partitions of a topic.
#[derive(Clone, Debug)]
pub(super) struct TopicResult {
    /// Its name. Empty if the response has the id.
    pub(super) name: TopicName,
    /// Its id. Zero if the response has the name.
    pub(super) id: Uuid,
    /// The indexes of the partitions, each with an error code.
    pub(super) partitions: Vec<(i32, i16)>,
}

impl<P> RequestedTopics<P> {
    /// The topics of a request by name and id, of which one is empty. `find` returns what the host
    /// knows of a topic. Partitions that the topic does not have are refused.
    pub(super) fn new<'i>(
        topics: impl Iterator<Item = (TopicName, Uuid, Vec<(i32, P)>)>,
        by_id: bool,
        mut find: impl FnMut(&str, TopicId) -> Result<TopicView<'i>, ErrorCode>,
    ) -> Self {
        let topics = topics.map(|(name, id, partitions)| {
            let found = find(&name, id.into());
            let judge = |index: i32| match found {
                Ok(topic) if (0..topic.partition_count()).contains(&index) => None,
                Ok(_) => Some(ErrorCode::UnknownTopicOrPartition),
                Err(error) => Some(error),
            };
            let partitions = partitions.into_iter().map(|(index, data)| RequestedPartition {
                index,
                refused: judge(index),
                data,
            });
            RequestedTopic {
                partitions: partitions.collect(),
                name: match found {
                    Ok(topic) if by_id => text(topic.name()).into(),
                    _ => name,
                },
                id: found.map_or_else(|_| id.into(), TopicView::id),
                is_refused: found.is_err(),
            }
        });
        Self { by_id, topics: topics.collect() }
    }

    /// What reaches the coordinator, in the order of the request.
    pub(super) fn accepted(&self) -> impl Iterator<Item = (&RequestedTopic<P>, i32, &P)> {
        self.topics.iter().flat_map(|topic| {
            let accepted = topic.partitions.iter().filter(|it| it.refused.is_none());
            accepted.map(move |it| (topic, it.index, &it.data))
        })
    }

    /// Whether nothing reaches the coordinator.
    pub(super) fn is_refused(&self) -> bool {
        self.accepted().next().is_none()
    }

    /// All results. `code` returns that of a partition which has reached the coordinator, by its
    /// place among these.
    ///
    /// The order is Kafka's. If all partitions have reached the coordinator, it is that of the
    /// request. Otherwise those that were refused before stand first, and each topic once.
    pub(super) fn results(self, code: impl Fn(usize) -> ErrorCode) -> Vec<TopicResult> {
        let (mut refused, mut results) = (Vec::new(), Vec::new());
        let mut position = 0;
        for topic in self.topics {
            let (mut first, mut others) = (Vec::new(), Vec::new());
            for partition in topic.partitions {
                if let Some(error) = partition.refused {
                    first.push((partition.index, error.code()));
                } else {
                    others.push((partition.index, code(position).code()));
                    position += 1;
                }
            }
            let (name, id) = if self.by_id {
                (TopicName::default(), topic.id.into())
            } else {
                (topic.name, Uuid::nil())
            };
            if topic.is_refused || !first.is_empty() {
                refused.push(TopicResult { name: name.clone(), id, partitions: first });
            }
            if !others.is_empty() {
                results.push(TopicResult { name, id, partitions: others });
            }
        }
        if refused.is_empty() { results } else { merge(refused.into_iter().chain(results)) }
    }
}

/// Puts the partitions of each topic together, at its first place.
fn merge(topics: impl Iterator<Item = TopicResult>) -> Vec<TopicResult> {
    let mut merged: Vec<TopicResult> = Vec::new();
    let mut positions = BTreeMap::new();
    for topic in topics {
        let position = *positions.entry((topic.id, topic.name.clone())).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(first) => first.partitions.extend(topic.partitions),
            None => merged.push(topic),
        }
    }
    merged
}

/// Finds topics in an image, for a client that `may_read` some of them.
///
/// The errors are `UNKNOWN_TOPIC_ID`, `TOPIC_AUTHORIZATION_FAILED` and
/// `UNKNOWN_TOPIC_OR_PARTITION`, in this order.
pub(super) fn find_in<'i>(
    image: &'i dyn MetadataImage,
    by_id: bool,
    mut may_read: impl FnMut(&str) -> bool,
) -> impl FnMut(&str, TopicId) -> Result<TopicView<'i>, ErrorCode> {
    move |name, id| {
        let found = if by_id {
            Some(image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?)
        } else {
            image.topic_by_name(name)
        };
        if !may_read(found.map_or(name, TopicView::name)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        found.ok_or(ErrorCode::UnknownTopicOrPartition)
    }
}

//! The topics of an offset commit or deletion request: which partitions are passed to the
//! coordinator, and which errors the other partitions get.

use alloc::vec::Vec;
use kafka_protocol::messages::TopicName;
use uuid::Uuid;

use super::str_bytes;
use crate::error_code::ErrorCode;
use crate::metadata::{MetadataImage, TopicView};
use crate::topic::TopicId;
use crate::wire::repeats::Repeats;

/// The topics of a request. `P` is the request's data for one partition.
#[derive(Clone, Debug)]
pub(super) struct RequestedTopics<P> {
    /// Whether the request and the response use topic ids instead of names.
    by_id: bool,
    topics: Vec<RequestedTopic<P>>,
}

/// A requested topic, with its name and id resolved from the metadata image.
#[derive(Clone, Debug)]
pub(super) struct RequestedTopic<P> {
    pub(super) name: TopicName,
    pub(super) id: TopicId,
    is_rejected: bool,
    partitions: Vec<RequestedPartition<P>>,
}

#[derive(Clone, Debug)]
struct RequestedPartition<P> {
    index: i32,
    /// The error, if the partition is not passed to the coordinator.
    error: Option<ErrorCode>,
    data: P,
}

/// The results for some partitions of a topic.
#[derive(Clone, Debug)]
pub(super) struct TopicResult {
    /// The topic name. Empty if the response uses topic ids.
    pub(super) name: TopicName,
    /// The topic id. Zero if the response uses topic names.
    pub(super) id: Uuid,
    /// The indexes of the partitions, each with an error code.
    pub(super) partitions: Vec<(i32, i16)>,
}

impl<P> RequestedTopics<P> {
    /// Resolves the topics of a request, each of which has either a name or an id. `find` looks up
    /// a topic's metadata. Partitions that the topic does not have are rejected.
    pub(super) fn new<'i>(
        topics: impl Iterator<Item = (TopicName, Uuid, Vec<(i32, P)>)>,
        by_id: bool,
        mut find: impl FnMut(&str, TopicId) -> Result<TopicView<'i>, ErrorCode>,
    ) -> Self {
        let topics = topics.map(|(name, id, partitions)| {
            let found = find(&name, id.into());
            let partition_error = |index: i32| match found {
                Ok(topic) if (0..topic.partition_count()).contains(&index) => None,
                Ok(_) => Some(ErrorCode::UnknownTopicOrPartition),
                Err(error) => Some(error),
            };
            let partitions = partitions.into_iter().map(|(index, data)| RequestedPartition {
                index,
                error: partition_error(index),
                data,
            });
            RequestedTopic {
                partitions: partitions.collect(),
                name: match found {
                    Ok(topic) if by_id => str_bytes(topic.name()).into(),
                    _ => name,
                },
                id: found.map_or_else(|_| id.into(), TopicView::id),
                is_rejected: found.is_err(),
            }
        });
        Self { by_id, topics: topics.collect() }
    }

    /// The partitions that are passed to the coordinator, in request order.
    pub(super) fn accepted(&self) -> impl Iterator<Item = (&RequestedTopic<P>, i32, &P)> {
        self.topics.iter().flat_map(|topic| {
            let accepted = topic.partitions.iter().filter(|it| it.error.is_none());
            accepted.map(move |it| (topic, it.index, &it.data))
        })
    }

    /// Whether no partition is passed to the coordinator.
    pub(super) fn is_all_rejected(&self) -> bool {
        self.accepted().next().is_none()
    }

    /// Returns the results of all partitions. `code` returns the error code of an accepted
    /// partition, by its index among the accepted partitions.
    ///
    /// The order is Kafka's: request order if all partitions were accepted. Otherwise the rejected
    /// partitions come first, and each topic appears once.
    pub(super) fn results(self, code: impl Fn(usize) -> ErrorCode) -> Vec<TopicResult> {
        let (mut rejected, mut results) = (Vec::new(), Vec::new());
        let mut position = 0;
        for topic in self.topics {
            let (mut rejected_codes, mut accepted_codes) = (Vec::new(), Vec::new());
            for partition in topic.partitions {
                if let Some(error) = partition.error {
                    rejected_codes.push((partition.index, error.code()));
                } else {
                    accepted_codes.push((partition.index, code(position).code()));
                    position += 1;
                }
            }
            let (name, id) = if self.by_id {
                (TopicName::default(), topic.id.into())
            } else {
                (topic.name, Uuid::nil())
            };
            if topic.is_rejected || !rejected_codes.is_empty() {
                rejected.push(TopicResult { name: name.clone(), id, partitions: rejected_codes });
            }
            if !accepted_codes.is_empty() {
                results.push(TopicResult { name, id, partitions: accepted_codes });
            }
        }
        if rejected.is_empty() {
            results
        } else {
            rejected.append(&mut results);
            merge_by_topic(rejected)
        }
    }
}

/// Merges the entries of each topic into its first occurrence.
fn merge_by_topic(mut topics: Vec<TopicResult>) -> Vec<TopicResult> {
    Repeats::new().merge(
        &mut topics,
        |a, b| (a.id, &a.name).cmp(&(b.id, &b.name)),
        |first, later| first.partitions.append(&mut later.partitions),
    );
    topics
}

/// Returns a function that looks up a topic in `image` and authorizes it with `may_read`.
///
/// The errors are `UNKNOWN_TOPIC_ID`, `TOPIC_AUTHORIZATION_FAILED` and
/// `UNKNOWN_TOPIC_OR_PARTITION`, in this order.
pub(super) fn topic_lookup<'i>(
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

//! `OffsetFetch`: of one group up to version 7, and of several later.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use kafka_protocol::protocol::StrBytes;

use super::text;
use crate::error_code::ErrorCode;
use crate::group::offsets::{
    FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToFetch, OffsetsError,
};
use crate::metadata::{MetadataImage, TopicView};

/// The first version whose response has an error for a group. Before, each partition has it.
const GROUP_ERROR: i16 = 2;
/// The first version with several groups.
const MANY_GROUPS: i16 = 8;
/// The first version that names topics by their ids alone.
const BY_ID: i16 = 10;

/// One group of an `OffsetFetch` request until its response is sent.
///
/// ```
/// use kafka_coordination::group::offsets::{FetchOffsets, FetchedOffsets, OffsetsError};
/// use kafka_coordination::metadata::MetadataImage;
/// use kafka_coordination::wire::group::{PendingFetch, offset_fetch_response};
/// use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
///
/// /// Fetches one group after the other. `fetch` passes a request to the group's coordinator and
/// /// waits for its response.
/// fn fetch_offsets(
///     request: OffsetFetchRequest,
///     version: i16,
///     image: &dyn MetadataImage,
///     may_describe: impl Fn(&str) -> bool,
///     fetch: impl Fn(&FetchOffsets<'_>) -> Result<FetchedOffsets, OffsetsError>,
/// ) -> OffsetFetchResponse {
///     let groups = PendingFetch::each(request, version, image, &may_describe);
///     let groups = groups.into_iter().map(|group| {
///         let result = group.ask(&fetch);
///         group.response_for(result, image, &may_describe)
///     });
///     offset_fetch_response(groups.collect(), version)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct PendingFetch {
    version: i16,
    require_stable: bool,
    /// With the names and the present ids of its topics, and without those that are refused.
    group: OffsetFetchRequestGroup,
    refused: Vec<OffsetFetchResponseTopics>,
}

impl PendingFetch {
    /// The groups of a request of this version. O(n log n) in the number of partitions.
    ///
    /// `may_describe` returns whether the client may see a topic that the request names. A request
    /// for all partitions names none, so a host with access control passes it to
    /// [`response_for`](Self::response_for) as well.
    ///
    /// Deviation: a group or partition that is named twice is in the response once. A small request
    /// could get a response of any size.
    ///
    /// Deviation: a topic that is requested by name stands for the topic that has this name now.
    /// Kafka also returns an offset that was committed for a deleted topic of the same name.
    pub fn each(
        request: OffsetFetchRequest,
        version: i16,
        image: &dyn MetadataImage,
        mut may_describe: impl FnMut(&str) -> bool,
    ) -> Vec<Self> {
        let require_stable = request.require_stable;
        let mut named = BTreeSet::new();
        let groups = groups(request, version).into_iter();
        let groups = groups.filter(|group| named.insert(group.group_id.clone()));
        let groups = groups.map(|mut group| {
            let mut refused = Vec::new();
            if let Some(topics) = &mut group.topics {
                keep_first(topics);
                topics.retain_mut(|topic| {
                    let error = complete(topic, version, image, &mut may_describe).err();
                    refused.extend(error.map(|error| refusal(topic, error)));
                    error.is_none()
                });
            }
            Self { version, require_stable, group, refused }
        });
        groups.collect()
    }

    /// The group, by which the host finds the coordinator.
    pub fn group_id(&self) -> &str {
        &self.group.group_id
    }

    /// Calls `call` with the request for the group's coordinator. O(partitions).
    #[doc(alias = "with_request")]
    pub fn ask<T>(&self, call: impl FnOnce(&FetchOffsets<'_>) -> T) -> T {
        let partitions: Option<Vec<_>> = self.group.topics.as_ref().map(|topics| {
            let partitions = topics.iter().flat_map(|topic| {
                topic.partition_indexes.iter().map(|&partition| OffsetToFetch {
                    topic: &topic.name,
                    topic_id: topic.topic_id.into(),
                    partition,
                })
            });
            partitions.collect()
        });
        call(&FetchOffsets {
            group_id: &self.group.group_id,
            member_id: self.group.member_id.as_deref(),
            epoch: self.group.member_epoch,
            require_stable: self.require_stable,
            partitions: partitions.as_deref(),
        })
    }

    /// As [`response_for`](Self::response_for), on a broker without access control: the client may
    /// see every topic.
    pub fn response(
        self,
        result: Result<FetchedOffsets, OffsetsError>,
        image: &dyn MetadataImage,
    ) -> OffsetFetchResponseGroup {
        self.response_for(result, image, |_| true)
    }

    /// The group's part of the response. O(partitions).
    ///
    /// If the request is for all partitions, this leaves out the topics for which `may_describe`
    /// returns `false`, and from version 10 on those that `image` does not have.
    ///
    /// To refuse this group alone, pass [`OffsetsError::NotWritten`] with the code.
    pub fn response_for(
        self,
        result: Result<FetchedOffsets, OffsetsError>,
        image: &dyn MetadataImage,
        mut may_describe: impl FnMut(&str) -> bool,
    ) -> OffsetFetchResponseGroup {
        let mut topics: Vec<_> = match result {
            Err(error) => return refused_group(&self.group, self.version, error.code()),
            Ok(FetchedOffsets::Asked(offsets)) => {
                let mut offsets = offsets.into_iter();
                let topics = self.group.topics.into_iter().flatten().map(|topic| {
                    let partitions = topic.partition_indexes.iter().zip(&mut offsets);
                    let partitions = partitions.map(|(&number, offset)| partition(number, offset));
                    OffsetFetchResponseTopics::default()
                        .with_partitions(partitions.collect())
                        .with_name(topic.name)
                        .with_topic_id(topic.topic_id)
                });
                topics.collect()
            }
            Ok(FetchedOffsets::All(offsets)) => {
                let topics = offsets.chunk_by(|(topic, ..), (next, ..)| topic == next);
                let topics = topics.filter_map(|offsets| {
                    let (name, ..) = offsets.first()?;
                    let id = image.topic_by_name(name).map(TopicView::id);
                    let is_named = self.version < BY_ID || id.is_some();
                    let partitions =
                        offsets.iter().map(|(_, it, offset)| partition(*it, offset.clone()));
                    (is_named && may_describe(name)).then(|| {
                        OffsetFetchResponseTopics::default()
                            .with_name(text(name).into())
                            .with_topic_id(id.unwrap_or_default().into())
                            .with_partitions(partitions.collect())
                    })
                });
                topics.collect()
            }
        };
        topics.extend(self.refused);
        OffsetFetchResponseGroup::default().with_group_id(self.group.group_id).with_topics(topics)
    }
}

/// The response to an `OffsetFetch` request of this version, from the
/// [parts](PendingFetch::response) of its groups.
pub fn offset_fetch_response(
    groups: Vec<OffsetFetchResponseGroup>,
    version: i16,
) -> OffsetFetchResponse {
    let response = OffsetFetchResponse::default();
    if version >= MANY_GROUPS {
        return response.with_groups(groups);
    }
    let group = groups.into_iter().next().unwrap_or_default();
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(it.partition_index)
                .with_committed_offset(it.committed_offset)
                .with_committed_leader_epoch(it.committed_leader_epoch)
                .with_metadata(it.metadata)
                .with_error_code(it.error_code)
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    response.with_error_code(group.error_code).with_topics(topics.collect())
}

/// The response to a request that is refused before it is looked at.
pub(super) fn refused_fetch(
    request: OffsetFetchRequest,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponse {
    let groups = groups(request, version);
    let groups = groups.iter().map(|group| refused_group(group, version, error));
    offset_fetch_response(groups.collect(), version)
}

/// The groups of a request, as later versions have them.
fn groups(request: OffsetFetchRequest, version: i16) -> Vec<OffsetFetchRequestGroup> {
    if version >= MANY_GROUPS {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    let group = OffsetFetchRequestGroup::default();
    [group.with_group_id(request.group_id).with_topics(topics)].into()
}

/// Drops partitions that were named before.
fn keep_first(topics: &mut [OffsetFetchRequestTopics]) {
    let mut named: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
    for topic in topics {
        let named = named.entry((topic.topic_id, topic.name.clone())).or_default();
        topic.partition_indexes.retain(|&partition| named.insert(partition));
    }
}

/// Fills in the name of a topic, or its present id. The topic need not exist if the request has its
/// name.
///
/// # Errors
/// `UNKNOWN_TOPIC_ID`, `TOPIC_AUTHORIZATION_FAILED`.
fn complete(
    topic: &mut OffsetFetchRequestTopics,
    version: i16,
    image: &dyn MetadataImage,
    may_describe: &mut impl FnMut(&str) -> bool,
) -> Result<(), ErrorCode> {
    if version >= BY_ID {
        let found = image.topic_by_id(topic.topic_id.into()).ok_or(ErrorCode::UnknownTopicId)?;
        topic.name = text(found.name()).into();
    } else {
        let found = image.topic_by_name(&topic.name);
        topic.topic_id = found.map(TopicView::id).unwrap_or_default().into();
    }
    if may_describe(&topic.name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
}

/// The same error for all partitions of a topic.
fn refusal(topic: &OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter();
    let partitions =
        partitions.map(|&it| partition(it, FetchedOffset::None).with_error_code(error.code()));
    OffsetFetchResponseTopics::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

fn refused_group(
    group: &OffsetFetchRequestGroup,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponseGroup {
    let refused = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
    if version >= GROUP_ERROR {
        return refused.with_error_code(error.code());
    }
    let topics = group.topics.iter().flatten().map(|topic| refusal(topic, error));
    refused.with_topics(topics.collect())
}

fn partition(number: i32, offset: FetchedOffset) -> OffsetFetchResponsePartitions {
    let response = OffsetFetchResponsePartitions::default().with_partition_index(number);
    match offset {
        FetchedOffset::None => response.with_committed_offset(-1),
        FetchedOffset::Unstable => response
            .with_committed_offset(-1)
            .with_error_code(ErrorCode::UnstableOffsetCommit.code()),
        FetchedOffset::Committed { offset, leader_epoch, metadata } => response
            .with_committed_offset(offset)
            .with_committed_leader_epoch(leader_epoch.unwrap_or(-1))
            .with_metadata(Some(StrBytes::from_string(metadata.into()))),
    }
}

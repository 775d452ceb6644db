//! `Metadata`: the rules for the request, whatever the host knows of brokers and leaders.

use alloc::vec;
use alloc::vec::Vec;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::metadata::{MetadataImage, TopicView};
use crate::sort::sort;
use crate::topic::{TopicId, TopicName, is_internal, is_valid_name};
use crate::wire::hook::Hook;
use crate::wire::str_bytes;

/// The response to `Metadata`, in versions 0 to 13, from a host that is no member of a Kafka
/// cluster. O(n log n) in the request, plus the size of the response.
///
/// `brokers` has the id, host and port of each live broker. Clients send admin requests to the
/// first. `topics` are all topics of the context's image. `leader` returns the broker that owns a
/// partition, if any, which is also its only replica, and the leader epoch of its log. Clients send
/// that epoch with their fetches, which fail if it is another. If that epoch ever rises, serve
/// `OffsetForLeaderEpoch`: a kafka-python consumer stops for good without it. For the epoch -1,
/// librdkafka sends 0, so clear `current_leader_epoch` in each `Fetch` and `ListOffsets` of that topic.
///
/// Also returns the missing topics that the client asks and is allowed to create. A host may
/// ignore them, or create them and let the client retry, as Kafka does. They can include an
/// internal topic, such as `__consumer_offsets`, which is no ordinary topic to create.
///
/// ```
/// use kafka_coordination::TopicId;
/// use kafka_coordination::metadata::{ClusterImage, ImageDelta};
/// use kafka_coordination::wire::dispatch::{Context, metadata};
/// use kafka_coordination::wire::kafka_protocol::messages::{MetadataRequest, RequestHeader};
///
/// let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
/// let orders = TopicId::from_u128(1);
/// delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
/// image.apply(&delta)?;
/// let header = RequestHeader::default().with_request_api_version(12);
/// let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
///
/// let request = MetadataRequest::default().with_topics(None);
/// let brokers = [(1, "localhost", 9092)];
/// let (response, to_create) =
///     metadata(&request, &context, "my-cluster", &brokers, image.topics(), |_, _| Some((1, 0)));
/// assert_eq!((*response.topics[0].partitions[0].leader_id, to_create.len()), (1, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn metadata<'a>(
    request: &MetadataRequest,
    context: &Context<'a>,
    cluster_id: &str,
    brokers: &[(i32, &str, u16)],
    topics: impl IntoIterator<Item = TopicView<'a>>,
    mut leader: impl FnMut(TopicView<'_>, i32) -> Option<(i32, i32)>,
) -> (MetadataResponse, Vec<TopicName>) {
    let &Context { image, authorizer, .. } = context;
    let nodes = brokers.iter().map(|&(id, host, port)| (id, host, port, image.rack(id)));
    let cluster = cluster_response(cluster_id, brokers.first().map(|it| it.0), nodes);
    let partitions = |topic: TopicView<'_>| {
        let partitions = (0..topic.partition_count()).map(|index| {
            let partition = MetadataResponsePartition::default().with_partition_index(index);
            let Some((id, epoch)) = leader(topic, index) else {
                let error = ErrorCode::LeaderNotAvailable.code();
                return partition.with_error_code(error).with_leader_id((-1).into());
            };
            let (id, partition) = (id.into(), partition.with_leader_epoch(epoch));
            partition.with_leader_id(id).with_replica_nodes(vec![id]).with_isr_nodes(vec![id])
        });
        partitions.collect()
    };
    let known = Topics { image, authorizer, auto_create: true };
    known.respond(request, context.version(), cluster, topics.into_iter(), partitions)
}

/// A response without topics, from the id, host, port and rack of each broker.
pub(in crate::wire) fn cluster_response<'a>(
    cluster_id: &str,
    controller_id: Option<i32>,
    brokers: impl Iterator<Item = (i32, &'a str, u16, Option<&'a str>)>,
) -> MetadataResponse {
    let brokers = brokers.map(|(id, host, port, rack)| {
        let broker = MetadataResponseBroker::default().with_node_id(id.into());
        broker.with_host(str_bytes(host)).with_port(port.into()).with_rack(rack.map(str_bytes))
    });
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(str_bytes(cluster_id)))
        .with_controller_id(controller_id.unwrap_or(-1).into())
}

/// The topics, as one client may see and create them.
#[derive(Clone, Copy)]
pub(in crate::wire) struct Topics<'a> {
    pub(in crate::wire) image: &'a dyn MetadataImage,
    pub(in crate::wire) authorizer: Hook<'a>,
    /// `auto.create.topics.enable`.
    pub(in crate::wire) auto_create: bool,
}

impl<'a> Topics<'a> {
    /// Adds the requested topics, or `all`, to the response `cluster`. Also returns the topics to
    /// create.
    ///
    /// Deviation: an entry with neither a name nor an id is ignored. Kafka fails the request with
    /// `UNKNOWN_SERVER_ERROR` (KAFKA-21786).
    pub(in crate::wire) fn respond(
        self,
        request: &MetadataRequest,
        version: i16,
        cluster: MetadataResponse,
        all: impl Iterator<Item = TopicView<'a>>,
        mut partitions: impl FnMut(TopicView<'_>) -> Vec<MetadataResponsePartition>,
    ) -> (MetadataResponse, Vec<TopicName>) {
        let Self { image, authorizer, auto_create } = self;
        let requested =
            request.topics.as_deref().filter(|topics| version > 0 || !topics.is_empty());
        let entries = requested.unwrap_or_default();
        let ids = sorted_distinct(
            entries.iter().map(|it| TopicId::from(it.topic_id)).filter(|id| !id.is_zero()),
        );
        let lacks_name = entries.iter().any(|topic| topic.name.is_none());
        if version < 12 && (lacks_name || !ids.is_empty()) {
            return (invalid_request(entries), Vec::new());
        }
        let names = match requested {
            None => {
                let may_describe =
                    |name: &&str| authorizer.allows(Operation::Describe, Resource::Topic(name));
                all.map(TopicView::name).filter(may_describe).collect()
            }
            Some(_) if ids.is_empty() => sorted_distinct(
                entries.iter().filter_map(|topic| Some(topic.name.as_ref()?.as_str())),
            ),
            // As in Kafka, names are ignored if any entry has an id.
            Some(_) => {
                sorted_distinct(ids.iter().filter_map(|&id| Some(image.topic_by_id(id)?.name())))
            }
        };
        let unknown_id_topics =
            ids.iter().filter(|&&id| image.topic_by_id(id).is_none()).map(|&id| {
                let topic =
                    MetadataResponseTopic::default().with_name(None).with_topic_id(id.into());
                topic.with_error_code(ErrorCode::UnknownTopicId.code())
            });
        let (mut topics, mut topics_to_create): (Vec<_>, _) =
            (unknown_id_topics.collect(), Vec::new());
        let may_create = auto_create && request.allow_auto_topic_creation;
        for name in names {
            let topic_image = image.topic_by_name(name);
            let mut topic = MetadataResponseTopic::default()
                .with_name(Some(str_bytes(name).into()))
                .with_topic_id(topic_image.map(TopicView::id).unwrap_or_default().into());
            if requested.is_some()
                && let Err(code) = authorizer.authorize(Operation::Describe, Resource::Topic(name))
            {
                // The entry repeats the name or the id of the request, and does not add the other.
                let topic = topic.with_error_code(code.code());
                let is_by_name = ids.is_empty();
                topics.push(if is_by_name {
                    topic.with_topic_id(TopicId::ZERO.into())
                } else {
                    topic.with_name(None)
                });
                continue;
            }
            topic.is_internal = is_internal(name);
            if may_create
                && topic_image.is_none()
                && !authorizer.allows(Operation::Create, Resource::Cluster)
                && let Err(code) = authorizer.authorize(Operation::Create, Resource::Topic(name))
            {
                topics.push(topic.with_error_code(code.code()));
                continue;
            }
            if let Some(topic_image) = topic_image.filter(|topic| topic.partition_count() > 0) {
                topic.partitions = partitions(topic_image);
            } else if requested.is_none() {
                continue;
            } else {
                topic.error_code = missing_topic_error(name).code();
                if may_create {
                    topic.topic_id = TopicId::ZERO.into();
                    topics_to_create.extend(is_valid_name(name).then(|| TopicName::from(name)));
                }
            }
            if request.include_topic_authorized_operations {
                topic.topic_authorized_operations =
                    authorizer.authorized_operations(Resource::Topic(name));
            }
            topics.push(topic);
        }
        let mut response = cluster.with_topics(topics);
        if request.include_cluster_authorized_operations {
            response.cluster_authorized_operations = authorizer.cluster_operations();
        }
        (response, topics_to_create)
    }
}

pub(in crate::wire) fn sorted_distinct<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    sort(&mut items);
    items.dedup();
    items
}

pub(in crate::wire) fn missing_topic_error(name: &str) -> ErrorCode {
    if is_valid_name(name) {
        ErrorCode::UnknownTopicOrPartition
    } else {
        ErrorCode::InvalidTopicException
    }
}

/// The response to a `Metadata` request that is invalid as a whole.
fn invalid_request(entries: &[MetadataRequestTopic]) -> MetadataResponse {
    let error = ErrorCode::InvalidRequest;
    let topics = entries.iter().map(|entry| {
        MetadataResponseTopic::default()
            .with_error_code(error.code())
            .with_name(Some(entry.name.clone().unwrap_or_default()))
            .with_topic_id(entry.topic_id)
    });
    MetadataResponse::default().with_error_code(error.code()).with_topics(topics.collect())
}

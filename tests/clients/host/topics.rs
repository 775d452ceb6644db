//! The topics, and what the hosts without transactions have in common.

use crate::storage::Storage;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
use kafka_coordination::wire::dispatch::Context;
use kafka_coordination::wire::kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_coordination::wire::kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use kafka_coordination::{Clock, SystemClock, Timestamp, TopicId, TopicPartition};
use std::collections::BTreeMap;

pub(crate) const NODE_ID: i32 = 1;

pub(crate) fn now() -> Timestamp {
    SystemClock::new().timestamp()
}

/// A partition of one kind of host.
pub(crate) trait Partition: Sized {
    type Connection: Default;
    /// A `Produce` whose batches are appended, and which has no response yet.
    type Appended;

    fn storage(&mut self) -> &mut Storage;

    /// Ends an outage.
    fn restore(&mut self);

    /// Expires the producers as at that time, and returns their number.
    fn expire(&mut self, now: Timestamp) -> usize;

    /// `None` closes the connection.
    fn begin_produce(
        connection: &mut Self::Connection,
        request: ProduceRequest,
        version_and_context: (i16, &Context<'_>),
        topics: &mut Topics<Self>,
    ) -> Option<Self::Appended>;

    /// The connection's later requests may have begun meanwhile. `None` closes the connection.
    fn finish_produce(
        appended: Self::Appended,
        context: &Context<'_>,
        topics: &mut Topics<Self>,
    ) -> Option<ProduceResponse>;
}

struct Topic<P> {
    id: TopicId,
    partitions: Vec<P>,
}

pub(crate) struct Topics<P> {
    new_partition: Box<dyn Fn(TopicPartition) -> P>,
    created: BTreeMap<String, Topic<P>>,
    /// These are only in the responses to `Metadata`.
    announced: BTreeMap<String, Topic<P>>,
    /// Deleted topics stay here.
    names: BTreeMap<TopicId, String>,
    /// The created topics.
    pub(crate) own_image: ClusterImage,
    /// The announced topics too.
    pub(crate) cluster_image: ClusterImage,
}

impl<P> Topics<P> {
    pub(crate) fn new(new_partition: impl Fn(TopicPartition) -> P + 'static) -> Self {
        Self {
            new_partition: Box::new(new_partition),
            created: BTreeMap::new(),
            announced: BTreeMap::new(),
            names: BTreeMap::new(),
            own_image: ClusterImage::new(),
            cluster_image: ClusterImage::new(),
        }
    }

    pub(crate) fn announce(&mut self, name: &str, count: i32) {
        let id = TopicId::from_u128(rand::random());
        let partitions = (0..count).map(|it| (self.new_partition)(TopicPartition::new(name, it)));
        let topic = Topic { id, partitions: partitions.collect() };
        add(&mut self.cluster_image, name, &topic);
        self.announced.insert(name.into(), topic);
        self.names.insert(id, name.into());
    }

    pub(crate) fn create_if_announced(&mut self, name: &str) {
        if let Some(topic) = self.announced.remove(name) {
            add(&mut self.own_image, name, &topic);
            self.created.insert(name.into(), topic);
        }
    }

    pub(crate) fn delete(&mut self, name: &str) {
        let id = self.created.remove(name).unwrap().id;
        for image in [&mut self.own_image, &mut self.cluster_image] {
            change(image, |delta| _ = delta.delete_topic(id));
        }
    }

    /// Empty unless the topic is created.
    pub(crate) fn partitions(&mut self, name: &str) -> &mut [P] {
        self.created.get_mut(name).map(|it| &mut it.partitions[..]).unwrap_or_default()
    }

    pub(crate) fn partition(&mut self, name: &str, index: i32) -> Option<&mut P> {
        self.partitions(name).get_mut(usize::try_from(index).ok()?)
    }

    pub(crate) fn all_partitions(&mut self) -> impl Iterator<Item = &mut P> {
        self.created.values_mut().flat_map(|it| &mut it.partitions)
    }

    /// The name that a request has for a topic, or that its id has had.
    pub(crate) fn name<'a>(&'a self, topic: &'a TopicProduceData) -> &'a str {
        self.names.get(&topic.topic_id.into()).map_or(topic.name.as_str(), String::as_str)
    }
}

fn add<P>(image: &mut ClusterImage, name: &str, topic: &Topic<P>) {
    change(image, |delta| {
        delta.create_topic(topic.id, name);
        for index in (0..).take(topic.partitions.len()) {
            delta.add_partition(topic.id, index, &[NODE_ID]);
        }
    });
}

fn change(image: &mut ClusterImage, fill: impl FnOnce(&mut ImageDelta)) {
    let mut delta = ImageDelta::new(image.offset() + 1);
    fill(&mut delta);
    image.apply(&delta).unwrap();
}

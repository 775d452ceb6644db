//! The controller of a single node.
//!
//! It validates a change, stores it in `metadata.journal`, and then has the broker apply the
//! records that Kafka's controller would write for it. The change is visible when the call returns.

use super::Node;
use crate::api_error::ApiError;
use crate::broker::{Broker, lock};
use crate::config::{self, ConfigOverrides, TopicConfig, overrides_in};
use crate::internal::is_internal;
use crate::random::HostRandom;
use crate::storage::{Metadata, Store, StoredTopic};
use crate::topics::{Topic, Topics, topic_memory};
use kafka_coordination::metadata::record::{
    ConfigRecord, EndpointEntry, FeatureLevelRecord, MetadataRecord, PartitionRecord,
    RegisterBrokerRecord, RemoveTopicRecord, Secret, TopicRecord,
};
use kafka_coordination::metadata::{ConfigResourceType, MetadataLoader, SupportedFeature};
use kafka_coordination::producer::ProducerIdBlock;
use kafka_coordination::{ErrorCode, TopicId};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use tracing::info;

const NODE_ID: i32 = 1;
const REPLICAS: &[i32] = &[NODE_ID];
const LISTENER: &str = "PLAINTEXT";
/// The features that clients look for, with their levels.
const FEATURES: &[(&str, i16)] =
    &[("group.version", 1), ("streams.version", 1), ("transaction.version", 2)];

/// An internal topic of up to so many bytes is created even if memory is full.
const MAX_INTERNAL: usize = 8 << 10;
/// The most bytes that the configs of all groups take: enough for about 20,000 groups with one.
const MAX_GROUP_CONFIGS: usize = 4 << 20;
/// What is counted for each config of a group beside its name and value.
const CONFIG_OVERHEAD: usize = 128;

/// The source of a single node's metadata.
#[derive(Debug)]
pub(crate) struct LocalController {
    /// Locked from the validation of a change until it is applied.
    state: Mutex<State>,
    /// `None` without a data directory. Locked for single calls.
    journal: Option<Mutex<Metadata>>,
    /// Where the next block of producer ids starts, if there is no journal.
    next_producer_id: AtomicI64,
}

#[derive(Debug, Default)]
struct State {
    loader: MetadataLoader,
    group_config_bytes: usize,
}

impl LocalController {
    /// Reads the journal, if there is a data directory. Changes no file.
    pub(crate) fn open(store: Option<&Store>, random: &mut HostRandom) -> io::Result<(Self, Node)> {
        let new_id = format!("{:032x}", random.bits());
        let journal = store.map(|store| Metadata::open(store, new_id.clone())).transpose()?;
        let feature =
            |&(name, max): &(&str, i16)| SupportedFeature { name: name.into(), levels: 0..=max };
        let node = Node {
            id: NODE_ID,
            cluster_id: journal.as_ref().map_or(new_id, |it| it.cluster_id().to_owned()),
            listener: LISTENER.to_owned(),
            features: FEATURES.iter().map(feature).collect(),
        };
        let journal = journal.map(Mutex::new);
        Ok((Self { state: Mutex::default(), journal, next_producer_id: AtomicI64::new(0) }, node))
    }

    /// Has the broker open the logs of the journal's topics. No file is changed unless all are
    /// valid.
    pub(crate) fn start(&self, broker: &Broker) -> io::Result<()> {
        let mut state = lock(&self.state);
        // Port 0 stands for the address of each client's connection.
        let listeners = [EndpointEntry { name: LISTENER.into(), ..EndpointEntry::default() }];
        let end_points = (&listeners).into();
        let node = RegisterBrokerRecord { broker_id: NODE_ID, end_points, ..Default::default() };
        let features = FEATURES.iter().map(|&(name, feature_level)| {
            MetadataRecord::from(FeatureLevelRecord { name: name.into(), feature_level })
        });
        state.load(broker, features.chain([node.into()]))?;
        if let Some(journal) = self.journal.as_ref().map(lock) {
            let empty = ConfigOverrides::new();
            let topics = journal.topics().flat_map(|(id, topic)| topic_records(id, topic, None));
            let groups = journal.group_configs().iter().flat_map(|(group_id, configs)| {
                state.group_config_bytes += group_config_bytes(group_id, configs);
                config_records(ConfigResourceType::GROUP, group_id, &empty, configs)
            });
            let groups: Vec<_> = groups.collect();
            state.load(broker, topics.chain(groups))?;
        }
        broker.replicas.update(|replication, _| replication.set_broker_epoch(0));
        state.loader.publish().map_or(Ok(()), |update| broker.open(&update))?;
        match (&self.journal, &broker.store) {
            (Some(journal), Some(store)) => lock(journal).recover(store),
            _ => Ok(()),
        }
    }

    /// A block of producer ids. It is stored before it is used, so a restart never repeats it.
    pub(crate) fn allocate_producer_ids(&self) -> Option<ProducerIdBlock> {
        let length = ProducerIdBlock::LENGTH;
        let first = match &self.journal {
            Some(journal) => lock(journal).take_producer_ids().ok()?.start,
            None => self.next_producer_id.fetch_add(length.into(), Ordering::Relaxed),
        };
        ProducerIdBlock::new(first, length).ok()
    }

    /// Writes to the journal, if there is one.
    fn store(&self, write: impl FnOnce(&mut Metadata) -> io::Result<()>) -> Result<(), ErrorCode> {
        let stored = self.journal.as_ref().map_or(Ok(()), |journal| write(&mut lock(journal)));
        stored.map_err(|_| ErrorCode::KafkaStorageError)
    }

    /// Creates or changes a topic, to what `decide` makes of the current topics.
    fn put_topic<E: From<ErrorCode>>(
        &self,
        broker: &Broker,
        decide: impl FnOnce(&Topics) -> Result<(TopicId, StoredTopic), E>,
    ) -> Result<(), E> {
        let mut state = lock(&self.state);
        let topics = broker.topics();
        let (id, topic) = decide(&topics)?;
        let before = topics.by_id(id).map(|topic| &**topic);
        let more = topic_memory(topic.partitions, &topic.configs)
            .saturating_sub(before.map_or(0, Topic::memory));
        check_topic_memory(broker, &topics, &topic.name, more)?;
        self.store(|journal| journal.put_topic(id, topic.clone()))?;
        Ok(state.commit(broker, topic_records(id, &topic, before))?)
    }
}

impl State {
    /// The time is the offset: groups store offsets, which must keep rising after a restart.
    fn load<'a>(
        &mut self,
        broker: &Broker,
        records: impl IntoIterator<Item = MetadataRecord<'a>>,
    ) -> io::Result<()> {
        let faults = self.loader.load_records(broker.timestamp().as_millis(), records);
        faults.first().map_or(Ok(()), |fault| Err(io::Error::other(fault.to_string())))
    }

    fn commit<'a>(
        &mut self,
        broker: &Broker,
        records: impl IntoIterator<Item = MetadataRecord<'a>>,
    ) -> Result<(), ErrorCode> {
        let loaded = self.load(broker, records);
        if let Some(update) = self.loader.publish() {
            broker.apply(&update);
        }
        loaded.map_err(|_| ErrorCode::UnknownServerError)
    }
}

impl Broker {
    pub(super) fn create_missing_topic(&self, name: &str) -> Result<(), ErrorCode> {
        let partitions = if is_internal(name) { 1 } else { self.args.partitions };
        match self.create_topic(name, partitions) {
            Ok(_) | Err(ErrorCode::TopicAlreadyExists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates a topic without configs, or an internal one with Kafka's.
    pub(crate) fn create_topic(&self, name: &str, partitions: i32) -> Result<TopicId, ErrorCode> {
        self.create_topic_with(name, partitions, config::internal_topic_overrides(name))
    }

    /// Creates a topic with configs that are valid.
    pub(crate) fn create_topic_with(
        &self,
        name: &str,
        partitions: i32,
        configs: ConfigOverrides,
    ) -> Result<TopicId, ErrorCode> {
        let id = TopicId::from_u128(lock(&self.random).bits());
        self.create_topic_as(id, name, partitions, configs).map(|()| id)
    }

    /// Creates a topic with this id.
    pub(crate) fn create_topic_as(
        &self,
        id: TopicId,
        name: &str,
        partitions: i32,
        configs: ConfigOverrides,
    ) -> Result<(), ErrorCode> {
        self.local()?.put_topic(self, |topics| {
            let partitions = topics.check_new(name, partitions)?;
            Ok::<_, ErrorCode>((id, StoredTopic { name: name.to_owned(), partitions, configs }))
        })?;
        info!(topic = %name, partitions, "topic created");
        Ok(())
    }

    /// Adds partitions to a topic, up to this count.
    pub(crate) fn grow_topic(&self, name: &str, partitions: i32) -> Result<(), ErrorCode> {
        self.local()?.put_topic(self, |topics| {
            let old = topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let (partitions, configs) =
                (topics.check_growth(old, partitions)?, old.config.overrides().clone());
            Ok((old.id, StoredTopic { name: name.to_owned(), partitions, configs }))
        })
    }

    /// Replaces the configs of a topic by what `change` makes of them.
    pub(crate) fn alter_topic_config(
        &self,
        name: &str,
        change: impl FnOnce(&ConfigOverrides) -> Result<TopicConfig, ApiError>,
    ) -> Result<(), ApiError> {
        self.local()?.put_topic(self, |topics| {
            let old = topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let configs = change(old.config.overrides())?.overrides().clone();
            let partitions = topics.image().partitions(old.id).count();
            Ok((old.id, StoredTopic { name: name.to_owned(), partitions, configs }))
        })
    }

    /// Deletes a topic and its records.
    pub(crate) fn delete_topic(&self, topic_id: TopicId) -> Result<Arc<Topic>, ErrorCode> {
        let mut state = lock(&self.local()?.state);
        let topic = self.topics().by_id(topic_id).cloned().ok_or(ErrorCode::UnknownTopicId)?;
        let stored = self.local()?.journal.as_ref().zip(self.store.as_ref());
        if let Some((journal, store)) = stored {
            let deleted = lock(journal).delete_topic(topic_id, &store.reserve);
            deleted.map_err(|_| ErrorCode::KafkaStorageError)?;
        }
        state.commit(self, [RemoveTopicRecord { topic_id }.into()])?;
        if let Some((journal, store)) = stored {
            lock(journal).finish_deletion(topic_id, store);
        }
        info!(topic = %topic.name, "topic deleted");
        Ok(topic)
    }

    /// Raises the partition epochs of a topic, as a change of its ISRs would.
    #[cfg(test)]
    pub(crate) fn touch_topic(&self, topic_id: TopicId) -> Result<(), ErrorCode> {
        use kafka_coordination::metadata::record::PartitionChangeRecord;

        let mut state = lock(&self.local()?.state);
        let topics = self.topics();
        let changes = topics.image().partitions(topic_id).map(|(partition_id, _)| {
            PartitionChangeRecord { partition_id, topic_id, ..Default::default() }.into()
        });
        state.commit(self, changes)
    }

    /// Replaces the configs of a group by what `change` makes of them.
    pub(crate) fn alter_group_configs(
        &self,
        group_id: &str,
        change: impl FnOnce(&ConfigOverrides) -> Result<ConfigOverrides, ApiError>,
    ) -> Result<(), ApiError> {
        let (mut state, kind) = (lock(&self.local()?.state), ConfigResourceType::GROUP);
        let before = overrides_in(state.loader.image(), kind, group_id);
        let after = change(&before)?;
        let bytes = state.group_config_bytes - group_config_bytes(group_id, &before)
            + group_config_bytes(group_id, &after);
        if bytes > MAX_GROUP_CONFIGS.max(state.group_config_bytes) {
            let message = "The configs of all groups together may not exceed 4 MiB.";
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        self.local()?.store(|journal| journal.put_group_configs(group_id, &after))?;
        state.group_config_bytes = bytes;
        Ok(state.commit(self, config_records(kind, group_id, &before, &after))?)
    }
}

/// Refuses to let a topic grow by more than there is memory for. Beyond their own limit, topics
/// take up to half of the memory for records.
fn check_topic_memory(
    broker: &Broker,
    topics: &Topics,
    name: &str,
    more: usize,
) -> Result<(), ErrorCode> {
    let records = &broker.logs.clients.records;
    let excess = (topics.memory + more).saturating_sub(broker.limits.topics);
    let fits = excess <= records.max() / 2 && excess.min(more) <= records.left();
    let is_needed = is_internal(name) && topics.by_name(name).is_none() && more < MAX_INTERNAL;
    if fits || more == 0 || is_needed { Ok(()) } else { Err(ErrorCode::PolicyViolation) }
}

fn group_config_bytes(group_id: &str, configs: &ConfigOverrides) -> usize {
    let bytes = |(name, value): (&String, &String)| name.len() + value.len();
    configs.iter().map(|config| CONFIG_OVERHEAD + group_id.len() + bytes(config)).sum()
}

/// The records that create a topic, or change it from `before`.
fn topic_records<'a>(
    topic_id: TopicId,
    topic: &'a StoredTopic,
    before: Option<&'a Topic>,
) -> impl Iterator<Item = MetadataRecord<'a>> {
    static NONE: ConfigOverrides = ConfigOverrides::new();
    let name = topic.name.as_str();
    let created = before.is_none().then(|| TopicRecord { name: name.into(), topic_id }.into());
    let old_configs = before.map_or(&NONE, |topic| topic.config.overrides());
    let configs = config_records(ConfigResourceType::TOPIC, name, old_configs, &topic.configs);
    let added = before.map_or(0, Topic::partition_count)..topic.partitions;
    created.into_iter().chain(configs).chain(partition_records(topic_id, added))
}

fn partition_records<'a>(
    topic_id: TopicId,
    indexes: Range<usize>,
) -> impl Iterator<Item = MetadataRecord<'a>> {
    let (replicas, isr) = (REPLICAS.into(), REPLICAS.into());
    let record = PartitionRecord { topic_id, replicas, isr, leader: NODE_ID, ..Default::default() };
    let indexes = indexes.map_while(|index| i32::try_from(index).ok());
    indexes.map(move |partition_id| PartitionRecord { partition_id, ..record }.into())
}

/// The records that change the configs of a resource from `before` to `after`.
fn config_records<'a>(
    kind: ConfigResourceType,
    resource: &'a str,
    before: &'a ConfigOverrides,
    after: &'a ConfigOverrides,
) -> impl Iterator<Item = MetadataRecord<'a>> {
    let removed = before.keys().filter(|key| !after.contains_key(*key));
    removed.chain(after.keys()).map(move |key| {
        let value = Secret(after.get(key).map(|value| value.as_str().into()));
        let (resource_name, name) = (resource.into(), key.as_str().into());
        ConfigRecord { resource_type: kind.0, resource_name, name, value }.into()
    })
}

//! The state that the feature `cluster` adds to the image, and the accessors for that state.

use super::access::AccessRecords;
use super::cluster::ClusterImage;
use super::configs::{ConfigResourceType, Configs};
use super::features::{METADATA_VERSION, TRANSACTION_VERSION};
use super::node::{BrokerRegistration, ControllerRegistration};
use super::partition::PartitionRegistration;
use super::record::MetadataRecord;
use crate::topic::TopicId;
use crate::transaction_version::TransactionVersion;
use alloc::sync::Arc;
use arrayvec::ArrayString;
use core::fmt::Write as _;
use core::ops::Bound;
use rpds::RedBlackTreeMapSync;

/// The content of an image other than topics and brokers.
#[derive(Clone, Default)]
pub(super) struct ClusterState {
    /// Invariant: no level is 0.
    pub(super) features: RedBlackTreeMapSync<Arc<str>, i16>,
    pub(super) controllers: RedBlackTreeMapSync<i32, ControllerRegistration>,
    pub(super) configs: Configs,
    pub(super) next_producer_id: Option<i64>,
    pub(super) access_records: AccessRecords,
}

/// The content of the metadata log. Each lookup costs O(log *n*).
#[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
impl ClusterImage {
    /// A partition's replicas, leader, ISR and epochs.
    pub fn partition(&self, topic: TopicId, partition: i32) -> Option<&PartitionRegistration> {
        self.topics.get(&topic)?.partition(partition)
    }

    /// The partitions of a topic with their indexes, in order. Empty for an unknown topic.
    pub fn partitions(
        &self,
        topic: TopicId,
    ) -> impl Iterator<Item = (i32, &PartitionRegistration)> {
        (0..).zip(self.topics.get(&topic).into_iter().flat_map(|topic| topic.partitions.iter()))
    }

    /// The topic names in ascending order, starting at `first`.
    pub fn topic_names_from<'a>(&'a self, first: &'a str) -> impl Iterator<Item = &'a str> {
        let range = (Bound::Included(first), Bound::Unbounded);
        self.ids_by_name.range::<str, _>(range).map(|(name, _)| name.as_str())
    }

    /// A registered broker.
    pub fn broker(&self, id: i32) -> Option<&BrokerRegistration> {
        self.brokers.get(&id)
    }

    /// All registered brokers, sorted by id.
    pub fn broker_registrations(&self) -> impl Iterator<Item = (i32, &BrokerRegistration)> {
        self.brokers.iter().map(|(&id, broker)| (id, broker))
    }

    /// The ids of the brokers that are registered and not fenced, ascending.
    pub fn alive_brokers(&self) -> impl Iterator<Item = i32> {
        self.broker_registrations().filter(|(_, broker)| !broker.is_fenced()).map(|(id, _)| id)
    }

    /// All registered controllers, sorted by id.
    pub fn controllers(&self) -> impl Iterator<Item = (i32, &ControllerRegistration)> {
        self.state.controllers.iter().map(|(&id, controller)| (id, controller))
    }

    /// The finalized level of a feature; 0 if it is not enabled.
    ///
    /// `kraft.version` is not in the image: it is stored in the control records of the log.
    pub fn feature(&self, name: &str) -> i16 {
        self.state.features.get(name).copied().unwrap_or(0)
    }

    /// The enabled features with their levels, sorted by name.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.state.features.iter().map(|(name, &level)| (&**name, level))
    }

    /// The level of `metadata.version`; `None` until the log has set it.
    pub fn metadata_version(&self) -> Option<i16> {
        self.state.features.get(METADATA_VERSION).copied()
    }

    /// The level of `transaction.version`.
    pub fn transaction_version(&self) -> TransactionVersion {
        let level = self.feature(TRANSACTION_VERSION).max(0);
        TransactionVersion::new(level.try_into().unwrap_or(u8::MAX))
    }

    /// The value of a dynamic config of one resource.
    pub fn config(&self, kind: ConfigResourceType, resource: &str, key: &str) -> Option<&str> {
        self.state.configs.get(kind, resource)?.get(key).map(|value| &**value)
    }

    /// The dynamic configs of one resource, sorted by key. Values may be passwords: do not log
    /// them.
    ///
    /// Deviation: Kafka drops configs with unknown keys, except for broker configs.
    pub fn configs(
        &self,
        kind: ConfigResourceType,
        resource: &str,
    ) -> impl Iterator<Item = (&str, &str)> + use<'_> {
        let entries = self.state.configs.get(kind, resource).into_iter().flatten();
        entries.map(|(key, value)| (&**key, &**value))
    }

    /// The resources that have dynamic configs, sorted by type and name.
    pub fn config_resources(&self) -> impl Iterator<Item = (ConfigResourceType, &str)> {
        self.state.configs.iter().map(|(kind, name, _)| (kind, &**name))
    }

    /// A broker's dynamic config: the per-broker value, or else the cluster-wide default.
    ///
    /// A topic without an override inherits the value of the corresponding broker config, such as
    /// `log.retention.ms` for `retention.ms`. The host's static config has the lowest precedence.
    pub fn broker_config(&self, broker: i32, key: &str) -> Option<&str> {
        let mut id = ArrayString::<11>::new();
        write!(id, "{broker}").ok()?;
        [&id, ""].iter().find_map(|name| self.config(ConfigResourceType::BROKER, name, key))
    }

    /// The first producer id that is not allocated to a broker. `None` until the first block is
    /// allocated.
    pub const fn next_producer_id(&self) -> Option<i64> {
        self.state.next_producer_id
    }

    /// The client quotas, ACLs, SCRAM credentials and delegation tokens, in that order, as the
    /// records that set them. The host must enforce them.
    pub fn access_records(&self) -> impl Iterator<Item = MetadataRecord<'_>> {
        self.state.access_records.records()
    }

    /// Whether the cluster has ACLs. If so, a broker without an authorizer should not become ready,
    /// because it would give all clients access to its partitions.
    pub fn has_acls(&self) -> bool {
        self.state.access_records.has_acls()
    }
}

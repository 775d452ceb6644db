//! `CreateTopics`. `TopicAdmin` checks the request and builds the response.

use crate::broker::Broker;
use crate::disk::Disk;
use crate::topics::MAX_PARTITIONS;
use kafka_coordination::log::ConfigDefinition;
use kafka_coordination::metadata::{MetadataImage, TopicView};
use kafka_coordination::wire::dispatch::TopicAdmin;
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use std::collections::BTreeMap;

type Refusal = (ErrorCode, String);

impl<D: Disk> TopicAdmin for Broker<D> {
    fn node_id(&self) -> i32 {
        self.node.id
    }

    fn default_partitions(&self) -> i32 {
        self.node.count
    }

    fn ignores_replication_factor(&self) -> bool {
        true
    }

    fn default_config(&self, _: &ConfigDefinition) -> Option<String> {
        None
    }

    fn find_topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.topics.image.topic_by_name(name).map(|it| (it.id(), it.partition_count()))
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.topics.image.topic_by_id(id).map(|it| it.name().into())
    }

    fn colliding_topic(&self, name: &str) -> Option<TopicName> {
        let mut names = self.topics.image.topics().map(TopicView::name);
        names.find(|it| it.replace('.', "_") == name.replace('.', "_")).map(Into::into)
    }

    fn add_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<TopicId, Refusal> {
        if !self.node.is_controller() {
            return Err((ErrorCode::NotController, String::new()));
        } else if !configs.is_empty() {
            return Err((ErrorCode::InvalidConfig, "This broker has no topic configs.".into()));
        } else if !self.topics.has_room(partitions) {
            let message = format!("This cluster has room for {MAX_PARTITIONS} partitions.");
            return Err((ErrorCode::PolicyViolation, message));
        }
        let id = TopicId::from_u128(rand::random());
        if !validate_only {
            self.create_topic(name, id, partitions);
        }
        Ok(id)
    }

    fn add_partitions(&mut self, _: TopicId, _: i32, _: bool) -> Result<(), Refusal> {
        Err((ErrorCode::PolicyViolation, "This broker cannot add partitions.".into()))
    }

    fn remove_topic(&mut self, _: TopicId) -> Result<(), Refusal> {
        Err((ErrorCode::TopicDeletionDisabled, String::new()))
    }
}

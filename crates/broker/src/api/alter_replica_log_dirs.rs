//! `AlterReplicaLogDirs`. The broker moves no replica between its log directories. But
//! `kafka-reassign-partitions.sh` sends the request for each replica whose plan names a directory.

use crate::config::BrokerDefaults;
use crate::storage::Store;
use crate::topics::Topics;
use kafka_coordination::{ErrorCode, TopicIdPartition};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) fn handle(
    topics: &Topics,
    configs: &BrokerDefaults,
    store: Option<&Store>,
    broker_id: i32,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let cordoned = configs.cordoned_log_dirs();
    // As in Kafka, the last directory of a repeated partition counts.
    let mut errors = BTreeMap::<_, BTreeMap<_, _>>::new();
    for dir in request.dirs {
        let path = PathBuf::from(&*dir.path);
        let is_elsewhere =
            |id| store.and_then(|store| store.directory_of(id)).is_some_and(|it| it.path != path);
        let dir_error = if configs.is_log_dir(&dir.path) {
            cordoned.contains(&path).then_some(ErrorCode::InvalidReplicaAssignment)
        } else {
            Some(ErrorCode::LogDirNotFound)
        };
        for requested in dir.topics {
            let topic = topics.by_name(&requested.name);
            let replica_error = |index| {
                let found =
                    topic.and_then(|it| Some((it, topics.image().partition(it.id, index)?)));
                match found {
                    None => ErrorCode::UnknownTopicOrPartition,
                    Some((topic, _)) if is_elsewhere(TopicIdPartition::new(topic.id, index)) => {
                        ErrorCode::PolicyViolation
                    }
                    Some((topic, _)) if topic.partition(index).is_ok() => ErrorCode::None,
                    Some((_, it)) if it.replicas().contains(&broker_id) => {
                        ErrorCode::KafkaStorageError
                    }
                    Some(_) => ErrorCode::ReplicaNotAvailable,
                }
            };
            let partitions = requested.partitions.into_iter();
            let results = partitions.map(|it| (it, dir_error.unwrap_or_else(|| replica_error(it))));
            errors.entry(requested.name).or_default().extend(results);
        }
    }
    let results = errors.into_iter().filter(|(_, it)| !it.is_empty()).map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, error)| {
            AlterReplicaLogDirPartitionResult::default()
                .with_partition_index(index)
                .with_error_code(error.code())
        });
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(name)
            .with_partitions(partitions.collect())
    });
    AlterReplicaLogDirsResponse::default().with_results(results.collect())
}

//! `DescribeLogDirs`: the size of each replica, in its log directory or else in memory.

use crate::config::BrokerDefaults;
use crate::storage::Store;
use crate::tasks::block_if_large;
use crate::topics::{Topic, Topics};
use kafka_coordination::TopicIdPartition;
use kafka_coordination::wire::fields::IsCordonedField;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const FIRST_VERSION_WITH_CORDONING: i16 = 5;
/// Reported as the total and usable bytes of a volume that cannot be queried.
const UNKNOWN_VOLUME_BYTES: i64 = -1;

pub(super) fn handle(
    topics: &Topics,
    configs: &BrokerDefaults,
    store: Option<&Store>,
    version: i16,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let requested: Vec<(&Topic, Vec<i32>)> = match request.topics {
        None => {
            let indexes =
                |it: &Topic| it.replicas.iter().flatten().map(|it| it.id.partition).collect();
            topics.all().map(|topic| (&**topic, indexes(topic))).collect()
        }
        Some(requested) => {
            // Duplicates are removed, or a small request could produce a huge response.
            let mut seen = BTreeSet::new();
            let requested = requested.into_iter().filter_map(|mut requested| {
                let topic = topics.by_name(&requested.topic)?;
                requested.partitions.retain(|partition| seen.insert((topic.id, *partition)));
                Some((&**topic, requested.partitions))
            });
            requested.collect()
        }
    };
    let cordoned = configs.cordoned_log_dirs();
    let describe_directory = |path: &PathBuf| {
        let described = requested.iter().map(|(topic, indexes)| {
            let is_here = |index: &i32| {
                let id = TopicIdPartition::new(topic.id, *index);
                store.is_none_or(|store| store.directory_of(id).is_some_and(|it| it.path == *path))
            };
            describe(topic, indexes.iter().copied().filter(is_here))
        });
        let volume = store.and_then(|_| volume_bytes(path));
        let (total, usable) = volume.unwrap_or((UNKNOWN_VOLUME_BYTES, UNKNOWN_VOLUME_BYTES));
        let result = DescribeLogDirsResult::default()
            .with_log_dir(StrBytes::from_string(path.display().to_string()))
            .with_topics(described.filter(|topic| !topic.partitions.is_empty()).collect())
            .with_total_bytes(total)
            .with_usable_bytes(usable);
        let is_cordoned = version >= FIRST_VERSION_WITH_CORDONING && cordoned.contains(path);
        if is_cordoned { result.with_is_cordoned(true) } else { result }
    };
    // It waits for the file system, and for the lock of each log.
    let results =
        block_if_large(usize::MAX, || configs.log_dirs.iter().map(describe_directory).collect());
    DescribeLogDirsResponse::default().with_results(results)
}

/// The total and the usable bytes of the volume that has this directory.
#[cfg(unix)]
fn volume_bytes(path: &Path) -> Option<(i64, i64)> {
    let volume = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(volume.f_frsize)).ok();
    bytes(volume.f_blocks).zip(bytes(volume.f_bavail))
}

#[cfg(not(unix))]
fn volume_bytes(_: &Path) -> Option<(i64, i64)> {
    None
}

fn describe(topic: &Topic, partitions: impl Iterator<Item = i32>) -> DescribeLogDirsTopic {
    let partitions = partitions.filter_map(|partition| {
        let size = topic.partition(partition).ok()?.log().size();
        let described = DescribeLogDirsPartition::default().with_partition_index(partition);
        Some(described.with_partition_size(i64::try_from(size).unwrap_or(i64::MAX)))
    });
    DescribeLogDirsTopic::default()
        .with_name(StrBytes::from_string(topic.name.to_string()).into())
        .with_partitions(partitions.collect())
}

//! `DescribeLogDirs`: the size of each replica, in the data directory or else in memory.

use crate::config::BrokerDefaults;
use crate::topics::{Topic, Topics};
use kafka_coordination::wire::fields::IsCordonedField;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;

const FIRST_VERSION_WITH_CORDONING: i16 = 5;
/// Reported as the total and usable bytes of the volume, which this broker does not query.
const UNKNOWN_VOLUME_BYTES: i64 = -1;

pub(super) fn handle(
    topics: &Topics,
    configs: &BrokerDefaults,
    version: i16,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let described = match request.topics {
        None => {
            let all = topics.all().map(|topic| {
                describe(topic, topic.replicas.iter().flatten().map(|it| it.id.partition))
            });
            all.filter(|topic| !topic.partitions.is_empty()).collect()
        }
        Some(requested) => {
            // Duplicates are removed, or a small request could produce a huge response.
            let mut seen = BTreeSet::new();
            let requested = requested.iter().filter_map(|requested| {
                let topic = topics.by_name(&requested.topic)?;
                let partitions = requested.partitions.iter().copied();
                let new = partitions.filter(|partition| seen.insert((topic.id, *partition)));
                Some(describe(topic, new))
            });
            requested.filter(|topic| !topic.partitions.is_empty()).collect()
        }
    };
    let mut result = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(configs.log_dir.to_string()))
        .with_topics(described)
        .with_total_bytes(UNKNOWN_VOLUME_BYTES)
        .with_usable_bytes(UNKNOWN_VOLUME_BYTES);
    if version >= FIRST_VERSION_WITH_CORDONING && configs.is_cordoned() {
        result = result.with_is_cordoned(true);
    }
    DescribeLogDirsResponse::default().with_results(vec![result])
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

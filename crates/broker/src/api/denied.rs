//! The responses to clients that lack the permission of a [`Rule::Cluster`](super::served::Rule).

use super::dedup::dedup_partitions;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::{
    AlterReplicaLogDirsResponse, DescribeUserScramCredentialsResponse, ListConfigResourcesResponse,
    RequestKind, ResponseKind,
};

/// Builds the response from the request alone. `None` closes the connection.
pub(super) fn response(request: RequestKind, error: ErrorCode) -> Option<ResponseKind> {
    let code = error.code();
    Some(match request {
        RequestKind::ListConfigResources(_) => {
            ListConfigResourcesResponse::default().with_error_code(code).into()
        }
        RequestKind::AlterReplicaLogDirs(request) => {
            let topics = request.dirs.into_iter().flat_map(|dir| dir.topics);
            let topics = dedup_partitions(topics.map(|it| (it.name, it.partitions)), |it| *it);
            let results = topics.map(|(name, partitions)| {
                let denied = AlterReplicaLogDirPartitionResult::default().with_error_code(code);
                let partitions = partitions.map(|(it, _)| denied.clone().with_partition_index(it));
                AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(name)
                    .with_partitions(partitions.collect())
            });
            AlterReplicaLogDirsResponse::default().with_results(results.collect()).into()
        }
        RequestKind::DescribeUserScramCredentials(request) => {
            // As in Kafka, each requested user gets a result without a name.
            let result = DescribeUserScramCredentialsResult::default()
                .with_error_code(code)
                .with_error_message(None);
            DescribeUserScramCredentialsResponse::default()
                .with_error_code(code)
                .with_error_message(None)
                .with_results(vec![result; request.users.map_or(0, |users| users.len())])
                .into()
        }
        _ => return None,
    })
}

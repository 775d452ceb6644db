//! The error codes in a response, for the metrics. Kafka: `AbstractResponse.errorCounts`.

use kafka_protocol::messages::{FetchResponse, ResponseKind};

/// The error codes of a `Fetch` response and of its partitions.
pub(super) fn of_fetch(response: &FetchResponse) -> impl Iterator<Item = i16> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.error_code).chain([response.error_code])
}

/// The error codes other than `NONE` in a response to a producer or a consumer. Those of admin
/// requests are omitted: their tools show them.
pub(super) fn of(response: &ResponseKind) -> Vec<i16> {
    /// The error codes of the elements of a list, or of the lists in those elements.
    macro_rules! codes {
        ($list:expr) => {
            $list.iter().map(|it| it.error_code)
        };
        ($list:expr, $inner:ident) => {
            $list.iter().flat_map(|it| codes!(it.$inner))
        };
    }
    match response {
        ResponseKind::Produce(it) => errors(codes!(it.responses, partition_responses)),
        ResponseKind::ListOffsets(it) => errors(codes!(it.topics, partitions)),
        ResponseKind::OffsetForLeaderEpoch(it) => errors(codes!(it.topics, partitions)),
        ResponseKind::Metadata(it) => {
            errors(codes!(it.topics).chain(codes!(it.topics, partitions)))
        }
        ResponseKind::FindCoordinator(it) => errors(codes!(it.coordinators).chain([it.error_code])),
        ResponseKind::JoinGroup(it) => errors([it.error_code]),
        ResponseKind::SyncGroup(it) => errors([it.error_code]),
        ResponseKind::Heartbeat(it) => errors([it.error_code]),
        ResponseKind::LeaveGroup(it) => errors(codes!(it.members).chain([it.error_code])),
        ResponseKind::ConsumerGroupHeartbeat(it) => errors([it.error_code]),
        ResponseKind::ShareGroupHeartbeat(it) => errors([it.error_code]),
        ResponseKind::OffsetCommit(it) => errors(codes!(it.topics, partitions)),
        ResponseKind::OffsetFetch(it) => {
            let partitions = it.groups.iter().flat_map(|group| codes!(group.topics, partitions));
            let groups = codes!(it.groups).chain([it.error_code]);
            errors(groups.chain(partitions).chain(codes!(it.topics, partitions)))
        }
        ResponseKind::InitProducerId(it) => errors([it.error_code]),
        ResponseKind::AddPartitionsToTxn(it) => {
            let batched = it.results_by_transaction.iter().flat_map(|it| &it.topic_results);
            let topics = batched.chain(&it.results_by_topic_v3_and_below);
            let partitions = topics.flat_map(|topic| &topic.results_by_partition);
            errors(partitions.map(|it| it.partition_error_code).chain([it.error_code]))
        }
        ResponseKind::AddOffsetsToTxn(it) => errors([it.error_code]),
        ResponseKind::TxnOffsetCommit(it) => errors(codes!(it.topics, partitions)),
        ResponseKind::EndTxn(it) => errors([it.error_code]),
        ResponseKind::WriteTxnMarkers(it) => {
            errors(it.markers.iter().flat_map(|marker| codes!(marker.topics, partitions)))
        }
        _ => Vec::new(),
    }
}

fn errors(codes: impl IntoIterator<Item = i16>) -> Vec<i16> {
    codes.into_iter().filter(|code| *code != 0).collect()
}

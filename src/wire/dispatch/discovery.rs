//! `ApiVersions` and `FindCoordinator`.

use core::ops::RangeInclusive;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
};

use super::{Context, Operation, Resource};
use crate::broker::{GroupShard, Shard as _, TransactionShard};
use crate::coordinator::partition_of;
use crate::error_code::ErrorCode;
use crate::wire::hook::Hook;
use crate::wire::str_bytes;

/// The APIs that [`Exchange`](super::Exchange) and [`find_coordinator`] serve, in all versions of
/// Kafka 4.4.0. A host advertises them in addition to its own APIs. Clients need the host's own
/// APIs in these versions:
///
/// | API | from version | for |
/// | --- | --- | --- |
/// | `Metadata` | 12 | KIP-848, whose consumers look up topics by id |
/// | `Fetch`, `ListOffsets` | 4, 2 | the isolation level |
/// | `Produce` | 12 | `transaction.version` 2, at which `Produce` adds the partition to the transaction |
pub const APIS: [(ApiKey, RangeInclusive<i16>); 21] = [
    (ApiKey::OffsetCommit, 2..=10),
    (ApiKey::OffsetFetch, 1..=10),
    (ApiKey::FindCoordinator, 0..=6),
    (ApiKey::JoinGroup, 0..=9),
    (ApiKey::Heartbeat, 0..=4),
    (ApiKey::LeaveGroup, 0..=5),
    (ApiKey::SyncGroup, 0..=5),
    (ApiKey::DescribeGroups, 0..=6),
    (ApiKey::ListGroups, 0..=5),
    (ApiKey::InitProducerId, 0..=5),
    (ApiKey::AddPartitionsToTxn, 0..=5),
    (ApiKey::AddOffsetsToTxn, 0..=4),
    (ApiKey::EndTxn, 0..=5),
    (ApiKey::WriteTxnMarkers, 1..=2),
    (ApiKey::TxnOffsetCommit, 0..=6),
    (ApiKey::DeleteGroups, 0..=3),
    (ApiKey::OffsetDelete, 0..=0),
    (ApiKey::DescribeTransactions, 0..=0),
    (ApiKey::ListTransactions, 0..=2),
    (ApiKey::ConsumerGroupHeartbeat, 0..=1),
    (ApiKey::ConsumerGroupDescribe, 0..=1),
];

/// The features that the coordinators support, each with its maximum level. The minimum is 0.
///
/// Clients choose their protocol by the finalized levels. The finalized `transaction.version` must
/// equal the level in each [`TransactionEnv`](crate::transaction::TransactionEnv).
pub const FEATURES: [(&str, i16); 2] = [("group.version", 1), ("transaction.version", 2)];

/// The response to an `ApiVersions` request of this version, from a broker that serves `apis`. Each
/// of `features` is a name and a maximum level, and is reported as finalized at that level.
///
/// ```
/// use kafka_coordination::wire::dispatch::{APIS, FEATURES, api_versions_response};
/// use kafka_coordination::wire::kafka_protocol::messages::ApiKey;
///
/// let host_apis = [(ApiKey::ApiVersions, 0..=4), (ApiKey::Produce, 3..=13)];
/// let response = api_versions_response(4, host_apis.into_iter().chain(APIS), &FEATURES);
/// assert_eq!(response.api_keys.len(), 2 + APIS.len());
/// ```
pub fn api_versions_response(
    version: i16,
    apis: impl IntoIterator<Item = (ApiKey, RangeInclusive<i16>)>,
    features: &[(&str, i16)],
) -> ApiVersionsResponse {
    let apis = apis.into_iter().map(|(key, versions)| {
        // librdkafka before 2.11.1 uses gzip, snappy and LZ4 only if Produce is advertised from
        // version 0. Kafka also advertises version 0, but rejects versions 0 to 2 (KAFKA-18659).
        let min = if key == ApiKey::Produce { 0 } else { *versions.start() };
        let api = ApiVersion::default().with_api_key(key as i16);
        api.with_min_version(min).with_max_version(*versions.end())
    });
    let response = ApiVersionsResponse::default().with_api_keys(apis.collect());
    let supported = features.iter().map(|&(name, max)| (name, 0..=max));
    let finalized = features.iter().copied().filter(|(_, level)| *level > 0);
    add_features(response, version, supported, finalized).with_finalized_features_epoch(0)
}

/// Adds the supported and the finalized features to an `ApiVersions` response of this version.
pub(in crate::wire) fn add_features<'a>(
    response: ApiVersionsResponse,
    version: i16,
    supported: impl Iterator<Item = (&'a str, RangeInclusive<i16>)>,
    finalized: impl Iterator<Item = (&'a str, i16)>,
) -> ApiVersionsResponse {
    /// The first version whose clients can parse a supported level 0 (KAFKA-17011, KAFKA-17492).
    const LEVEL_ZERO_VERSION: i16 = 4;
    let supported =
        supported.filter(|(_, levels)| version >= LEVEL_ZERO_VERSION || *levels.start() != 0);
    let supported = supported.map(|(name, levels)| {
        let feature = SupportedFeatureKey::default().with_name(str_bytes(name));
        feature.with_min_version(*levels.start()).with_max_version(*levels.end())
    });
    let finalized = finalized.map(|(name, level)| {
        let feature = FinalizedFeatureKey::default().with_name(str_bytes(name));
        feature.with_min_version_level(level).with_max_version_level(level)
    });
    response
        .with_supported_features(supported.collect())
        .with_finalized_features(finalized.collect())
}

/// The first version of `FindCoordinator` with the key type of share partitions.
const SHARE_VERSION: i16 = 6;

/// The response to `FindCoordinator`. A key type without coordinators in the `context` gets
/// `INVALID_REQUEST`, unless authorization fails. O(keys).
///
/// For each authorized key, `leader` is called with a partition of an internal topic, and returns
/// the id, host and port of its leader, or `COORDINATOR_NOT_AVAILABLE` if no leader is alive. If
/// the topic does not exist, `leader` should start its creation.
#[allow(clippy::needless_pass_by_value, reason = "consistent with `ConnectionOrder::begin`")]
pub fn find_coordinator<'a>(
    request: FindCoordinatorRequest,
    context: &Context<'_>,
    mut leader: impl FnMut(&'static str, u32) -> Result<(i32, &'a str, u16), ErrorCode>,
) -> FindCoordinatorResponse {
    coordinators_response(&request, context.version(), context.authorizer, |key| {
        let (topic, partitions) = match request.key_type {
            0 => (GroupShard::TOPIC, context.group_partitions),
            1 => (TransactionShard::TOPIC, context.transaction_partitions),
            #[cfg(feature = "share")]
            2 if context.version() >= SHARE_VERSION => {
                let partitions = context.share_partitions.ok_or(ErrorCode::InvalidRequest)?;
                let key = crate::wire::share_state::canonical_key(key)?;
                return leader(crate::broker::ShareShard::TOPIC, partition_of(&key, partitions));
            }
            _ => return Err(ErrorCode::InvalidRequest),
        };
        leader(topic, partition_of(key, partitions))
    })
}

/// The response to `FindCoordinator`, from the id, host and port that `find` returns for each
/// authorized key.
pub(in crate::wire) fn coordinators_response<'a>(
    request: &FindCoordinatorRequest,
    version: i16,
    authorizer: Hook<'_>,
    mut find: impl FnMut(&str) -> Result<(i32, &'a str, u16), ErrorCode>,
) -> FindCoordinatorResponse {
    /// The first version with several keys.
    const BATCHED_VERSION: i16 = 4;
    let request_authorization = if request.key_type == 2 && version >= SHARE_VERSION {
        authorizer.authorize(Operation::ClusterAction, Resource::Cluster)
    } else {
        Ok(())
    };
    let mut find = |key: &str| {
        let authorization = match request.key_type {
            0 => authorizer.authorize(Operation::Describe, Resource::Group(key)),
            1 => authorizer.authorize(Operation::Describe, Resource::TransactionalId(key)),
            _ => request_authorization,
        };
        let (error, id, host, port) = match authorization.and_then(|()| find(key)) {
            Ok((id, host, port)) => (ErrorCode::None, id, host, port.into()),
            Err(error) => (error, -1, "", -1),
        };
        let coordinator = Coordinator::default().with_error_code(error.code());
        coordinator.with_node_id(id.into()).with_host(str_bytes(host)).with_port(port)
    };
    let response = FindCoordinatorResponse::default();
    if version < BATCHED_VERSION {
        let Coordinator { error_code, node_id, host, port, .. } = find(&request.key);
        let response = response.with_error_code(error_code);
        return response.with_node_id(node_id).with_host(host).with_port(port);
    }
    let keys = request.coordinator_keys.iter();
    response.with_coordinators(keys.map(|key| find(key).with_key(key.clone())).collect())
}

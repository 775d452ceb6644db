//! The APIs that the broker serves, each with its rule for authorization.
//!
//! Requests are routed by this table, and `ApiVersions` advertises it. So no API is served without
//! a rule. `tests/replication/access` checks the rule of each API in each version.

use kafka_coordination::access::Operation;
use kafka_coordination::wire::cluster::forwarded_versions;
use kafka_coordination::wire::dispatch;
use kafka_coordination::wire::streams::StreamsApi;
use kafka_protocol::messages::ApiKey;
use std::ops::RangeInclusive;

/// An upper bound on the keys of the APIs that are forwarded.
const MAX_API_KEY: i16 = 127;

/// Who authorizes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// No authorization. The response has only brokers, features and versions, which are no secret.
    Open,
    /// The router, before it calls the handler: the client needs this operation on the cluster.
    /// [`denied`](super::denied) has the response to other clients.
    Cluster(Operation),
    /// The handler or `wire::dispatch`, for each resource, through the request's
    /// [`Requester`](crate::access::Requester).
    PerResource,
    /// The controller, to which the request is forwarded with the client's principal and address.
    Controller,
}

#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) key: i16,
    pub(crate) versions: RangeInclusive<i16>,
    pub(crate) rule: Rule,
}

/// The APIs that are in no table of `kafka_coordination`.
const OWN_APIS: &[(ApiKey, RangeInclusive<i16>, Rule)] = &[
    (ApiKey::Metadata, 0..=13, Rule::PerResource),
    (ApiKey::ApiVersions, 0..=5, Rule::Open),
    // `net` responds to these two.
    (ApiKey::SaslHandshake, 0..=1, Rule::Open),
    (ApiKey::SaslAuthenticate, 0..=2, Rule::Open),
    (ApiKey::DeleteRecords, 0..=2, Rule::PerResource),
    (ApiKey::OffsetForLeaderEpoch, 2..=4, Rule::PerResource),
    (ApiKey::DescribeAcls, 1..=3, Rule::PerResource),
    (ApiKey::DescribeConfigs, 1..=4, Rule::PerResource),
    (ApiKey::AlterReplicaLogDirs, 1..=2, Rule::Cluster(Operation::Alter)),
    (ApiKey::DescribeLogDirs, 1..=5, Rule::PerResource),
    (ApiKey::DescribeClientQuotas, 0..=1, Rule::PerResource),
    (ApiKey::DescribeUserScramCredentials, 0..=0, Rule::Cluster(Operation::Describe)),
    (ApiKey::DescribeCluster, 0..=2, Rule::Open),
    (ApiKey::DescribeProducers, 0..=0, Rule::PerResource),
    (ApiKey::ListConfigResources, 0..=1, Rule::Cluster(Operation::DescribeConfigs)),
    (ApiKey::DescribeTopicPartitions, 0..=0, Rule::PerResource),
];

/// The APIs of the controller that a single node serves itself.
const LOCAL_CONTROLLER_APIS: [i16; 5] = [
    ApiKey::CreateTopics as i16,
    ApiKey::DeleteTopics as i16,
    ApiKey::AlterConfigs as i16,
    ApiKey::CreatePartitions as i16,
    ApiKey::IncrementalAlterConfigs as i16,
];

/// The served APIs, the most frequent first.
pub(crate) fn all(is_clustered: bool) -> impl Iterator<Item = Api> {
    let dispatched =
        dispatch::DATA_APIS.into_iter().chain(dispatch::APIS).chain(dispatch::SHARE_APIS);
    let dispatched = dispatched.map(|(key, versions)| (key as i16, versions));
    let streams = StreamsApi::ALL.iter().map(|&api| (api as i16, api.versions()));
    let own = OWN_APIS.iter().cloned();
    let of_controller = (0..=MAX_API_KEY)
        .filter(move |key| is_clustered || LOCAL_CONTROLLER_APIS.contains(key))
        .filter_map(|key| {
            Some(Api { key, versions: forwarded_versions(key)?, rule: Rule::Controller })
        });
    (dispatched.chain(streams))
        .map(|(key, versions)| Api { key, versions, rule: Rule::PerResource })
        .chain(own.map(|(key, versions, rule)| Api { key: key as i16, versions, rule }))
        .chain(of_controller)
}

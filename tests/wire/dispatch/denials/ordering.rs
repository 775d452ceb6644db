//! Requests that more than one check can fail, or more than one permission can allow.

use super::{context, image};
use crate::dispatch::OK;
use crate::dispatch::host::Host;
use crate::dispatch::requests::{add_offsets, error_codes, str_bytes, write_txn_markers};
use crate::events::events;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::dispatch::{
    Operation, Resource, find_coordinator, offset_for_leader_epoch,
};
use kafka_coordination::{ErrorCode, OffsetAndEpoch};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    FindCoordinatorRequest, OffsetForLeaderEpochRequest, RequestHeader,
};

#[test]
fn add_offsets_authorizes_the_group_before_it_validates_the_transactional_id() {
    let mut host = Host::new();
    host.authorizer = |_, resource| resource != Resource::Group("secret");
    for (group, code) in
        [("secret", ErrorCode::GroupAuthorizationFailed), ("g", ErrorCode::InvalidRequest)]
    {
        let request =
            add_offsets(group, ProducerKey::new(0, 0)).with_transactional_id(str_bytes(""));
        assert_eq!((error_codes(&host.serve(4, request)), host.calls), (vec![code], 0));
    }
}

#[test]
fn the_coordinator_of_a_share_partition_needs_cluster_action() {
    let mut host = Host::new();
    let request =
        FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(vec!["a".into()]);
    let find = |host: &Host, version| {
        let response = host.with_context(version, |context| {
            find_coordinator(request.clone(), context, |topic, _| panic!("{topic}"))
        });
        ErrorCode::from_code(response.coordinators[0].error_code).unwrap()
    };
    assert_eq!(find(&host, 6), ErrorCode::InvalidRequest);
    host.authorizer = |operation, _| operation != Operation::ClusterAction;
    assert_eq!(find(&host, 6), ErrorCode::ClusterAuthorizationFailed);
    assert_eq!(find(&host, 5), ErrorCode::InvalidRequest);
}

#[test]
fn a_first_alternative_that_is_denied_is_no_event() {
    let mut host = Host::new();
    host.authorizer = |operation, _| operation == Operation::ClusterAction;
    let events = events(|| {
        assert_eq!(error_codes(&host.serve(1, write_txn_markers("orders", &[0]))), [OK]);
    });
    assert_eq!(events, [""; 0]);
}

#[test]
fn an_epoch_lookup_needs_cluster_action_or_describe() {
    let topics = ["orders", "secret"].map(|name| {
        let partitions = vec![OffsetForLeaderPartition::default(); 2];
        OffsetForLeaderTopic::default().with_topic(str_bytes(name)).with_partitions(partitions)
    });
    let request = OffsetForLeaderEpochRequest::default().with_topics(topics.into());
    let (header, image) = (RequestHeader::default(), image([]));
    let (found, denied) = ((0, 7), (29, -1));
    for (permission, expected, denials) in [
        ((Operation::ClusterAction, Resource::Cluster), [found; 4], 0),
        ((Operation::Describe, Resource::Topic("orders")), [found, found, denied, denied], 1),
    ] {
        let hook = |operation: Operation, on: Resource<'_>| (operation, on) == permission;
        let events = events(|| {
            let response =
                offset_for_leader_epoch(&request, &context(&header, &image, &hook), |_| {
                    Ok(Some(OffsetAndEpoch::new(7, 0)))
                });
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            let results: Vec<_> = partitions.map(|it| (it.error_code, it.end_offset)).collect();
            assert_eq!(results, expected);
        });
        assert_eq!(events.len(), denials);
    }
}

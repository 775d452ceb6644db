//! `DescribeCluster`: the cluster is this broker.

use super::acls::{CLUSTER_OPERATIONS, authorized};
use super::advertised;
use crate::broker::{Broker, NODE_ID};
use crate::server::Peer;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;

/// Kafka's `EndpointType`s.
const BROKER: i8 = 1;
const CONTROLLER: i8 = 2;

pub(super) fn answer(
    broker: &Broker,
    peer: &Peer,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default().with_endpoint_type(BROKER);
    if request.endpoint_type != BROKER {
        let error = match request.endpoint_type {
            CONTROLLER => ErrorCode::MismatchedEndpointType,
            _ => ErrorCode::UnsupportedEndpointType,
        };
        let message = StrBytes::from_static_str("The request was sent to a broker's endpoint.");
        return response.with_error_code(error.code()).with_error_message(Some(message));
    }
    let operations = authorized(CLUSTER_OPERATIONS, request.include_cluster_authorized_operations);
    let (host, port) = advertised(broker, peer);
    let node = DescribeClusterBroker::default()
        .with_broker_id(BrokerId(NODE_ID))
        .with_host(host)
        .with_port(port);
    response
        .with_cluster_id(StrBytes::from_string(broker.cluster_id.clone()))
        .with_controller_id(BrokerId(NODE_ID))
        .with_brokers(vec![node])
        .with_cluster_authorized_operations(operations)
}

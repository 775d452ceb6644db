//! The requests that change nothing, and that a replica leaves to its host.

use super::super::host::Result;
use super::super::host::storage::dynamic_voter;
use super::client::{CONTROLLERS, DESCRIBE};
use bytes::Bytes;
use kafka_coordination::kraft::{DescribeVersion, Replica, ReplicaRole};
use kafka_coordination::wire::kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, DescribeClusterRequest, DescribeClusterResponse, RequestKind,
};
use kafka_coordination::wire::kraft::{
    ReplyTo, api_versions_response, describe_quorum_response, served_versions,
    unsupported_api_versions,
};
use kafka_coordination::wire::{Preamble, WireError, decode_request};
use kafka_coordination::{Clock, ErrorCode};
use std::fmt::Write;

const APIS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::DescribeQuorum, ApiKey::DescribeCluster];

/// Returns the response to a request, or `None` if it is of another API.
pub(crate) fn respond(
    replica: &Replica,
    frame: &Bytes,
    clock: &impl Clock,
) -> Result<Option<Bytes>> {
    if frame == DESCRIBE {
        return Ok(Some(describe_voters(replica)?.into()));
    }
    let preamble = Preamble::read(frame)?;
    let Some(key) = APIS.into_iter().find(|&key| key as i16 == preamble.api_key) else {
        return Ok(None);
    };
    let (reply_to, version) = (ReplyTo::new(preamble), preamble.api_version);
    let response = match decode_request(frame.clone()).map(|(_, request)| request) {
        Ok(RequestKind::DescribeQuorum(request)) => {
            let version = match version {
                ..1 => DescribeVersion::V0,
                1 => DescribeVersion::V1,
                2.. => DescribeVersion::V2,
            };
            let quorum = replica.describe_quorum(version, clock.monotonic(), clock.timestamp());
            reply_to.encode(&describe_quorum_response(&request, quorum.as_ref()))
        }
        Ok(RequestKind::DescribeCluster(request)) => {
            reply_to.encode(&describe_cluster(replica, &request))
        }
        Ok(_) => {
            let apis = served_versions().chain([(ApiKey::DescribeCluster as i16, 0..=2)]);
            let supported = replica.config().quorum.supported_versions;
            reply_to.encode(&api_versions_response(apis, supported, version))
        }
        // The client then retries with a version that this node has.
        Err(WireError::UnsupportedVersion { .. }) if key == ApiKey::ApiVersions => {
            unsupported_api_versions(preamble)
        }
        Err(error) => Err(error),
    };
    Ok(Some(response?))
}

/// A line with the leader's id, and one for each voter, as the file `identity` has it.
fn describe_voters(replica: &Replica) -> Result<String> {
    // The voters of any other node can be stale.
    let Some(leader_id) = replica.leader_id().filter(|_| replica.role() == ReplicaRole::Leader)
    else {
        return Ok(String::new());
    };
    let mut text = format!("leader {leader_id}\n");
    for voter in replica.control_log().voters() {
        writeln!(text, "{}", dynamic_voter(voter)?)?;
    }
    Ok(text)
}

/// `kafka-metadata-quorum` finds the leader by this request.
fn describe_cluster(
    replica: &Replica,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let (config, response) = (replica.config(), DescribeClusterResponse::default());
    if request.endpoint_type != CONTROLLERS {
        return response.with_error_code(ErrorCode::MismatchedEndpointType.code());
    }
    let voters = replica.control_log().voters();
    // The tool asks again after this error. After a response without the leader, it times out.
    let Some(leader_id) = replica.leader_id().filter(|&id| voters.get(id).is_some()) else {
        return response.with_error_code(ErrorCode::LeaderNotAvailable.code());
    };
    let voters = voters.iter().filter_map(|voter| {
        let endpoint = voter.endpoints.get(&config.listener)?;
        let node = DescribeClusterBroker::default().with_broker_id(voter.key.id.into());
        Some(node.with_host(endpoint.host.to_string().into()).with_port(endpoint.port.into()))
    });
    response
        .with_endpoint_type(CONTROLLERS)
        .with_cluster_id(config.cluster_id.to_string().into())
        .with_controller_id(leader_id.into())
        .with_brokers(voters.collect())
}

//! Adding and removing voters, as an administrator does.

use super::cluster::Cluster;
use super::wait_until;
use crate::client::{Client, Failure};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use kafka_protocol::protocol::StrBytes;

/// Retriable errors: the leader has changed, or another voter change is in progress.
const RETRIABLE_ERRORS: [ErrorCode; 3] =
    [ErrorCode::NotLeaderOrFollower, ErrorCode::RequestTimedOut, ErrorCode::BrokerNotAvailable];

/// Adds a node to the voters.
pub(super) async fn add(cluster: &Cluster, id: i32) -> Result<(), Failure> {
    let (directory_id, address) = (cluster.directory_id(id)?, cluster.address(id)?);
    let listener = Listener::default()
        .with_name(StrBytes::from_static_str("CONTROLLER"))
        .with_host(StrBytes::from_string(address.host.to_string()))
        .with_port(address.port);
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_timeout_ms(5_000)
        .with_voter_id(id)
        .with_voter_directory_id(directory_id.into())
        .with_listeners(vec![listener]);
    wait_until(&format!("{id} is added"), async || {
        let (_, leader) = cluster.leader().await?;
        let response = Client::connect(&leader).await?.call(0, &request).await?;
        // An earlier attempt added the voter, but its response was lost.
        let is_voter = response.error_code == ErrorCode::DuplicateVoter.code();
        Ok(is_voter || is_done(response.error_code)?)
    })
    .await
}

/// Removes a voter.
pub(super) async fn remove(cluster: &Cluster, id: i32) -> Result<(), Failure> {
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(id)
        .with_voter_directory_id(cluster.directory_id(id)?.into());
    wait_until(&format!("{id} is removed"), async || {
        let (_, leader) = cluster.leader().await?;
        let response = Client::connect(&leader).await?.call(0, &request).await?;
        let is_removed = response.error_code == ErrorCode::VoterNotFound.code();
        Ok(is_removed || is_done(response.error_code)?)
    })
    .await
}

/// Whether the error code means that the voter change succeeded. `false` means retry.
fn is_done(code: i16) -> Result<bool, Failure> {
    let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
    match error {
        ErrorCode::None => Ok(true),
        error if RETRIABLE_ERRORS.contains(&error) => Ok(false),
        error => Err(error.name().into()),
    }
}

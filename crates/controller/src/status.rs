//! `--status`: describes a quorum.

use crate::client::{Client, Failure};
use crate::{load, print_line};
use kafka_coordination::kraft::format::{Address, BootstrapServers};
use kafka_coordination::kraft::voters::DirectoryId;
use kafka_coordination::{Clock, ErrorCode, SystemClock};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::{
    PartitionData as QuorumPartition, ReplicaState,
};
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use kafka_protocol::protocol::StrBytes;

/// The version of `DescribeQuorum` that has directory ids and listeners.
const DESCRIBE_QUORUM_VERSION: i16 = 2;

/// Finds the leader through these nodes, and prints its `DescribeQuorum` response. Returns whether
/// there is a leader.
pub(crate) async fn run(nodes: &BootstrapServers) -> Result<bool, Failure> {
    let nodes: Vec<_> = nodes.iter().map(|(_, address)| address.clone()).collect();
    for address in &nodes {
        let Address { host, port } = address;
        match load::describe_cluster(address).await {
            Ok(cluster) => {
                print_line(&format!("{host}:{port}: leader {}", cluster.controller_id.0));
            }
            Err(error) => print_line(&format!("{host}:{port}: {error}")),
        }
    }
    let Some((_, leader)) = load::leader(&nodes).await else {
        print_line("these nodes know no leader");
        return Ok(false);
    };
    print(&describe(&leader).await?)
}

/// A node's response to `DescribeQuorum`.
pub(crate) async fn describe(address: &Address) -> Result<DescribeQuorumResponse, Failure> {
    let partition = PartitionData::default().with_partition_index(0);
    let topic = TopicData::default()
        .with_topic_name(StrBytes::from_static_str(crate::node::METADATA_TOPIC).into())
        .with_partitions(vec![partition]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let leads = |response: &_| self::partition(response).is_some_and(|it| it.error_code == 0);
    Client::query(address, DESCRIBE_QUORUM_VERSION, &request, leads).await
}

/// Returns the metadata partition of a `DescribeQuorum` response.
pub(crate) fn partition(response: &DescribeQuorumResponse) -> Option<&QuorumPartition> {
    response.topics.first()?.partitions.first()
}

fn print(response: &DescribeQuorumResponse) -> Result<bool, Failure> {
    let partition = partition(response).ok_or("the response has no partition")?;
    if partition.error_code != 0 {
        let error = ErrorCode::from_code(partition.error_code);
        return Err(error.unwrap_or(ErrorCode::UnknownServerError).name().into());
    }
    let QuorumPartition { leader_id, leader_epoch, high_watermark, .. } = partition;
    print_line(&format!(
        "leader {} in epoch {leader_epoch}, committed up to {high_watermark}",
        leader_id.0
    ));
    print_line("    id  role      directory                log end       lag  caught up     at");
    let voters = partition.current_voters.iter().map(|replica| ("voter", replica));
    let observers = partition.observers.iter().map(|replica| ("observer", replica));
    let replicas: Vec<_> = voters.chain(observers).collect();
    let max_end_offset =
        replicas.iter().map(|(_, replica)| replica.log_end_offset).max().unwrap_or(0);
    let clock = SystemClock::new();
    for (role, replica) in replicas {
        print_line(&row(response, role, replica, max_end_offset, clock));
    }
    Ok(true)
}

fn row(
    response: &DescribeQuorumResponse,
    role: &str,
    replica: &ReplicaState,
    max_end_offset: i64,
    clock: SystemClock,
) -> String {
    let id = replica.replica_id;
    let directory = DirectoryId::from_uuid(replica.replica_directory_id);
    let directory = directory.map_or_else(|| "-".to_owned(), |directory| directory.to_string());
    let lag = max_end_offset.saturating_sub(replica.log_end_offset);
    let caught_up = match replica.last_caught_up_timestamp {
        timestamp @ 0.. => {
            let ago = clock.timestamp().as_millis().saturating_sub(timestamp).max(0);
            format!("{ago} ms ago")
        }
        _ => "never".to_owned(),
    };
    let node = response.nodes.iter().find(|node| node.node_id == id);
    let listeners = node.iter().flat_map(|node| &node.listeners);
    let endpoints: Vec<_> =
        listeners.map(|it| format!("{}://{}:{}", it.name, it.host, it.port)).collect();
    let (id, end, endpoints) = (id.0, replica.log_end_offset, endpoints.join(","));
    format!("{id:>6}  {role:<8}  {directory:<22}  {end:>9} {lag:>9}  {caught_up:<12}  {endpoints}")
}

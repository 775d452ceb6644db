//! `--load`: appends numbered records through the leader, and looks for each of them on every node.

pub(crate) mod check;
pub(crate) mod writer;

use crate::client::{Client, Failure};
use crate::print_line;
use crate::random::SystemRandom;
use kafka_coordination::kraft::format::{Address, BootstrapServers};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use writer::{LoadRun, WriterHistory};

/// Concurrent writers, each with one request in flight.
pub(crate) const WRITERS: usize = 4;

/// The run fails if no record is acknowledged for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

const REFUSED: &str = "the leader refuses the records. In a quorum for tests, start each node with \
    --accept-load. Never do that beside Kafka's controllers: it destroys their metadata log";

/// How long the nodes may take to catch up at the end.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The version of `DescribeCluster` that is sent, and the endpoint type of controllers (KIP-919).
const DESCRIBE_CLUSTER_VERSION: i16 = 1;
const CONTROLLER_ENDPOINT_TYPE: i8 = 2;

/// Appends the records and checks them. Returns whether the check has passed.
pub(crate) async fn run(nodes: &BootstrapServers, records: u64) -> Result<bool, Failure> {
    let nodes: Vec<Address> = nodes.iter().map(|(_, address)| address.clone()).collect();
    let start = Instant::now();
    let run = LoadRun::start(nodes.clone(), SystemRandom::new().next_u64(), WRITERS);
    let (mut last_count, mut last_progress) = (0, Instant::now());
    while last_count < records && last_progress.elapsed() < STALL_TIMEOUT {
        sleep(Duration::from_millis(50)).await;
        if run.is_refused() {
            run.stop().await;
            return Err(REFUSED.into());
        }
        let acknowledged = run.acknowledged();
        if acknowledged > last_count {
            (last_count, last_progress) = (acknowledged, Instant::now());
        }
    }
    let histories = run.stop().await;
    let acknowledged: usize = histories.iter().map(|history| history.acknowledged.len()).sum();
    let seconds = start.elapsed().as_secs_f64();
    print_line(&format!("{acknowledged} records acknowledged in {seconds:.1} s"));
    if last_count < records {
        print_line(&format!("FAILED  nothing was acknowledged for {} s", STALL_TIMEOUT.as_secs()));
        return Ok(false);
    }
    match check_nodes(&nodes, &histories, CATCH_UP_TIMEOUT).await {
        Ok(count) => {
            let nodes = nodes.len();
            print_line(&format!(
                "each of them is on each of {nodes} nodes, once and in order ({count} records)"
            ));
            Ok(true)
        }
        Err(error) => {
            print_line(&format!("FAILED  {error}"));
            Ok(false)
        }
    }
}

/// Waits until every node has all acknowledged records, or the timeout elapses. Returns the number
/// of records of the run.
pub(crate) async fn check_nodes(
    nodes: &[Address],
    histories: &[WriterHistory],
    timeout: Duration,
) -> Result<usize, Failure> {
    let start = Instant::now();
    loop {
        match check_once(nodes, histories).await {
            Err(_) if start.elapsed() < timeout => sleep(Duration::from_millis(100)).await,
            outcome => return outcome,
        }
    }
}

async fn check_once(nodes: &[Address], histories: &[WriterHistory]) -> Result<usize, Failure> {
    let mut first_node = None;
    for node in nodes {
        let Address { host, port } = node;
        let records = check::records(node, histories).await;
        let records = records.map_err(|error| format!("{host}:{port}: {error}"))?;
        if *first_node.get_or_insert_with(|| records.clone()) != records {
            return Err(format!("{host}:{port} has other records than the first node").into());
        }
    }
    Ok(first_node.map_or(0, |records| records.len()))
}

/// Sends `DescribeCluster` to a controller, which returns the voters and the leader.
pub(crate) async fn describe_cluster(node: &Address) -> Result<DescribeClusterResponse, Failure> {
    let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLER_ENDPOINT_TYPE);
    Client::query(node, DESCRIBE_CLUSTER_VERSION, &request, |it| *it.controller_id >= 0).await
}

/// Returns the leader's id and address, from the first node that knows them.
pub(crate) async fn leader(nodes: &[Address]) -> Option<(i32, Address)> {
    for node in nodes {
        let Ok(cluster) = describe_cluster(node).await else { continue };
        let controller = cluster.brokers.iter().find(|it| it.broker_id == cluster.controller_id);
        let address = controller.and_then(|controller| {
            let port = u16::try_from(controller.port).ok()?;
            Some(Address { host: controller.host.as_str().into(), port })
        });
        if let Some(address) = address {
            return Some((cluster.controller_id.0, address));
        }
    }
    None
}

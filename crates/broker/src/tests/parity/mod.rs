//! Parity with Apache Kafka 4.4.0 in edge cases: old versions, unusual input, and requests with
//! duplicate entries.

mod admin;
mod group_configs;
mod limits;
mod partitions;
mod versions;

use super::TestBroker;
use super::client::Client;
use crate::args::Args;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;

/// Starts a broker that runs until the test ends, and connects to it.
async fn start_with(args: Args) -> (TestBroker, Client) {
    let (test_broker, _server) = TestBroker::start(args).await.unwrap();
    let client = Client::connect(test_broker.address).await.unwrap();
    (test_broker, client)
}

async fn start() -> Client {
    start_with(Args::default()).await.1
}

fn str_bytes(string: &str) -> StrBytes {
    StrBytes::from_string(string.to_owned())
}

/// The first heartbeat of a member of a consumer group.
fn join(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(str_bytes(group).into())
        .with_member_id(str_bytes("member"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![str_bytes("topic").into()]))
        .with_topic_partitions(Some(Vec::new()))
}

//! Responses that equal those of a node of Apache Kafka 4.4.0 where only some clients notice: old
//! versions, odd input, and requests that name something twice.

mod admin;
mod group_configs;
mod partitions;
mod versions;

use super::Subject;
use super::client::Client;
use crate::args::Args;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;

/// A broker that runs until the test ends, and a connection to it.
async fn start_with(args: Args) -> (Subject, Client) {
    let (subject, _server) = Subject::start(args).await.unwrap();
    let client = Client::connect(subject.address).await.unwrap();
    (subject, client)
}

async fn start() -> Client {
    start_with(Args::default()).await.1
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The first heartbeat of a member of a consumer group.
fn join(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![text("topic").into()]))
        .with_topic_partitions(Some(Vec::new()))
}

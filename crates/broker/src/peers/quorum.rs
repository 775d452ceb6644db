//! The connection on which the broker fetches the metadata log.

use super::connection::{PeerConnection, wire_error};
use crate::internal::METADATA_TOPIC;
use crate::net::route::is_rejection;
use kafka_coordination::kraft::ReplicaConfig;
use kafka_coordination::kraft::message::{Node, Request, Response};
use kafka_coordination::wire::kraft::{RequestSender, decode_answer, encode_request};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{BrokerRegistrationRequest, DescribeQuorumRequest};
use kafka_protocol::protocol::StrBytes;
use std::io;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Sends the requests of a `kraft::Replica`.
#[derive(Debug)]
pub(crate) struct QuorumConnection {
    client_id: String,
    connection: PeerConnection,
    correlation_id: i32,
}

impl QuorumConnection {
    pub(crate) fn new(node: &crate::topics::Node) -> Self {
        let client_id = format!("raft-client-{}", node.id);
        let connection = PeerConnection::new(&client_id, &node.listeners.controller);
        Self { connection, client_id, correlation_id: 0 }
    }

    /// Asks the leader for its epoch and the ids of the voters. `None` if the request fails.
    pub(crate) async fn voters(
        &mut self,
        leader: &Node,
        config: &ReplicaConfig,
    ) -> Option<(i32, Vec<i32>)> {
        let topic = TopicData::default()
            .with_topic_name(StrBytes::from_static_str(METADATA_TOPIC).into())
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let address = (leader.host.as_str(), leader.port);
        let request_timeout = Duration::from_millis(config.request_timeout_ms.into());
        let (response, _) =
            self.connection.call(address, 0..=0, request_timeout, |_| request).await.ok()?;
        let quorum = response.topics.first()?.partitions.first().filter(|it| it.error_code == 0)?;
        Some((quorum.leader_epoch, quorum.current_voters.iter().map(|it| *it.replica_id).collect()))
    }

    pub(crate) async fn call(
        &mut self,
        to: &Node,
        request: &Request,
        config: &ReplicaConfig,
    ) -> io::Result<Response> {
        let request_timeout = Duration::from_millis(config.request_timeout_ms.into());
        let mut open =
            self.connection.checkout((to.host.as_str(), to.port), request_timeout).await?;
        if open.encoder.version::<BrokerRegistrationRequest>(0..=i16::MAX).is_err() {
            return Err(io::Error::other("this is not the listener of a controller"));
        }
        let sender = RequestSender { cluster_id: &config.cluster_id, client_id: &self.client_id };
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let (sent, bytes) =
            encode_request(request, &sender, &open.raft_versions, self.correlation_id)
                .map_err(wire_error)?;
        let response = timeout(request_timeout, open.exchange(&bytes)).await??;
        let response = decode_answer(sent, response, &config.listener).map_err(wire_error)?;
        if open.route.keep_after(is_rejection(&response), Instant::now()) {
            self.connection.checkin(open);
        }
        Ok(response)
    }
}

//! Passes requests to the replica.

use super::replies::PendingRequest;
use super::{Node, Request};
use crate::api::RoutedRequest;
use bytes::Bytes;
use kafka_coordination::RequestId;
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{Asked, Received, ReplyTo, describe_quorum_response};
use kafka_coordination::{Clock, ErrorCode};
use kafka_protocol::messages::RequestKind;
use tokio::sync::oneshot;

/// The cap on a fetch's `max_wait_ms`: the sender may disconnect long before it expires, and the
/// number of delayed fetches is limited.
const MAX_WAIT_MS: i32 = 30_000;

impl Node {
    pub(super) fn handle_request(&mut self, request: Request) {
        let Request { body, reply } = request;
        match body {
            RoutedRequest::Quorum(received) => self.handle_raft_request(&received, reply),
            RoutedRequest::Other(reply_to, request) => match &*request {
                RequestKind::Produce(request) => self.handle_produce(reply_to, request, reply),
                request => send_response(reply, self.handle_other(&reply_to, request)),
            },
        }
    }

    fn handle_raft_request(&mut self, received: &Received, reply: oneshot::Sender<Bytes>) {
        let reply_to = received.reply_to();
        let listener = self.listener.clone();
        let Ok(requested) = received.asked(&listener) else {
            return send_response(reply, reply_to.encode_error(ErrorCode::InvalidRequest));
        };
        let now = self.clock.monotonic();
        let id = RequestId(self.next_request_id);
        match requested {
            Asked::ApiVersions => {
                return send_response(
                    reply,
                    reply_to.encode(&self.api_versions(reply_to.version())),
                );
            }
            Asked::DescribeQuorum(request) => {
                let description = self.describe_quorum(reply_to.version());
                let response = describe_quorum_response(request, description.as_ref());
                return send_response(reply, reply_to.encode(&response));
            }
            Asked::Fetch(header, mut request) => {
                request.max_wait_ms = request.max_wait_ms.min(MAX_WAIT_MS);
                let offset = request.log_end.offset;
                let batch = self.disk.log.batch_at(offset);
                let base = batch.map_or(offset, |batch| batch.base_offset);
                self.replica.handle_fetch(id, &header, &request, base, &mut self.random, now);
            }
            other => {
                let size = |snapshot| self.disk.snapshots.size(snapshot);
                if !other.pass_to(&mut self.replica, id, size, &mut self.random, now) {
                    return;
                }
            }
        }
        self.next_request_id = self.next_request_id.wrapping_add(1);
        self.pending_requests.insert(id, PendingRequest { reply_to: reply_to.clone(), reply });
    }

    fn handle_other(
        &mut self,
        reply_to: &ReplyTo,
        request: &RequestKind,
    ) -> Result<Bytes, WireError> {
        match request {
            RequestKind::DescribeCluster(request) => {
                reply_to.encode(&self.describe_cluster(reply_to.version(), request))
            }
            RequestKind::UpdateFeatures(request) => {
                reply_to.encode(&self.update_features(reply_to.version(), request))
            }
            RequestKind::Fetch(request) => reply_to.encode(&self.read_state_machine(request)),
            // `api::decode` rejects all other APIs.
            _ => reply_to.encode_error(ErrorCode::UnsupportedVersion),
        }
    }
}

/// Passes a response to the waiting connection. If encoding has failed, the connection is closed.
pub(super) fn send_response(reply: oneshot::Sender<Bytes>, response: Result<Bytes, WireError>) {
    if let Ok(response) = response {
        // The connection may have closed already.
        drop(reply.send(response));
    }
}

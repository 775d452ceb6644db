//! Encodes the replica's responses, with their records read from the disk.

use super::requests::send_response;
use super::{Failure, Node};
use crate::print_line;
use bytes::Bytes;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::{ChangeError, ReadRecords, ReadSnapshot, Reply};
use kafka_coordination::wire::kraft::ReplyTo;
use tokio::sync::oneshot;

/// The maximum size of the records or snapshot bytes in a response, unless a single batch is
/// larger. It caps the request's own `max_bytes`.
const MAX_READ_BYTES: usize = 8 << 20;

/// A request that awaits the replica's response.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) reply_to: ReplyTo,
    pub(super) reply: oneshot::Sender<Bytes>,
}

impl Node {
    pub(super) fn reply(&mut self, request: RequestId, reply: &Reply) -> Result<(), Failure> {
        let Some(pending) = self.pending_requests.remove(&request) else { return Ok(()) };
        let mut bytes = Bytes::new();
        if let Some(ReadRecords { from, max_bytes, .. }) = reply.records_to_read() {
            let limit = usize::try_from(max_bytes).unwrap_or(0).min(MAX_READ_BYTES);
            bytes = self.disk.log.read(from, limit)?;
        }
        if let Some(ReadSnapshot { snapshot, position, length, .. }) = reply.snapshot_to_read() {
            let length = length.min(MAX_READ_BYTES);
            bytes = self.disk.snapshots.read_chunk(snapshot, position.try_into()?, length)?;
        }
        if let Reply::VoterChange { result: Err(error @ ChangeError::DuplicateId { .. }), .. } =
            reply
        {
            print_line(&format!("warning: {error}"));
        }
        send_response(pending.reply, pending.reply_to.encode_reply(reply, bytes));
        Ok(())
    }
}

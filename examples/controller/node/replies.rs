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
        let bytes = match reply {
            Reply::Fetch(response) => {
                let partition = response.partition.as_ref();
                match partition.and_then(|partition| partition.body.records) {
                    Some(ReadRecords { from, max_bytes, .. }) => {
                        let limit = usize::try_from(max_bytes).unwrap_or(0).min(MAX_READ_BYTES);
                        self.disk.log.read(from, limit)?
                    }
                    None => Bytes::new(),
                }
            }
            Reply::FetchSnapshot(response) => {
                let partition = response.partition.as_ref();
                match partition.and_then(|partition| partition.body.bytes) {
                    Some(ReadSnapshot { snapshot, position, length, .. }) => {
                        let position = u64::try_from(position)?;
                        let length = length.min(MAX_READ_BYTES);
                        self.disk.snapshots.read_chunk(snapshot, position, length)?
                    }
                    None => Bytes::new(),
                }
            }
            Reply::VoterChange { result: Err(error @ ChangeError::DuplicateId { .. }), .. } => {
                print_line(&format!("warning: {error}"));
                Bytes::new()
            }
            _ => Bytes::new(),
        };
        send_response(pending.reply, pending.reply_to.encode_reply(reply, bytes));
        Ok(())
    }
}

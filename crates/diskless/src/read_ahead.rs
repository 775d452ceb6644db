//! Finds the end of a stream that is behind requests which the broker does not take yet.
//!
//! While the store fails, a client gives up its connection, and sends its records again over a new one. If
//! the broker did not notice that, it would store the waiting requests of each such connection.

use crate::connection::Head;
use bytes::Buf;
use kafka_coordination::wire::kafka_protocol::messages::ApiKey;
use std::future::pending;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

/// Shorter waits are usual under load.
const DELAY: Duration = Duration::from_secs(5);
/// About what the socket holds anyway. Further bytes could be the backlog of a client that is still there,
/// whose requests would then time out.
const EARLY_BYTES: usize = 1 << 20;
/// librdkafka's `socket.timeout.ms`, by which it has left.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The bytes of a stream that were read before their turn.
#[derive(Default)]
pub(crate) struct ReadAhead {
    bytes: Cursor<Vec<u8>>,
    memory: Option<OwnedSemaphorePermit>,
}

impl ReadAhead {
    /// These bytes, and then the rest of the stream.
    pub(crate) fn before<'a>(
        &'a mut self,
        stream: impl AsyncBufRead + Unpin + 'a,
    ) -> impl AsyncBufRead + Unpin + 'a {
        if !self.bytes.has_remaining() {
            *self = Self::default();
        }
        AsyncReadExt::chain(&mut self.bytes, stream)
    }

    /// Returns once the client has left, unless that would drop a request with `acks=0`. The next bytes are
    /// the rest of the frame that begins with `head`. The future may be dropped.
    pub(crate) async fn until_abandoned(
        &mut self,
        mut head: Head,
        mut stream: impl AsyncBufRead + Unpin,
        memory: &Arc<Semaphore>,
    ) {
        let start = Instant::now();
        sleep(DELAY).await;
        let mut checked = 0;
        loop {
            let mut rest = self.bytes.chunk().get(checked..).unwrap_or_default();
            while let Some(body) = rest.split_off(..head.length.saturating_sub(size_of::<i16>())) {
                if head.is_produce() && may_lack_acks(body) {
                    return pending().await;
                }
                let (Ok(length), Ok(api_key)) = (rest.try_get_u32(), rest.try_get_i16()) else {
                    break;
                };
                head = Head { length: length as usize, api_key };
                checked = self.bytes.remaining() - rest.len();
            }
            if self.bytes.remaining() >= EARLY_BYTES {
                sleep_until(start + CLIENT_TIMEOUT).await;
            }
            let Ok(arrived @ [_, ..]) = stream.fill_buf().await else { return };
            let count = arrived.len();
            let permits = count.try_into().unwrap_or(u32::MAX);
            let Ok(permit) = Arc::clone(memory).acquire_many_owned(permits).await else { return };
            match &mut self.memory {
                Some(earlier) => earlier.merge(permit),
                None => self.memory = Some(permit),
            }
            self.bytes.get_mut().extend_from_slice(arrived);
            stream.consume(count);
        }
    }
}

/// The head for [`ReadAhead::until_abandoned`] within a frame, of which `received` are the first bytes. `None` if
/// the frame may have `acks=0`.
pub(crate) fn head_of_rest(head: Head, received: &[u8]) -> Option<Head> {
    let body = received.get(size_of::<i16>()..).unwrap_or_default();
    if body.is_empty() {
        return Some(head);
    }
    // The rest has no `acks`, so it counts as another request.
    let rest = Head { length: head.length - body.len(), api_key: -1 };
    (!head.is_produce() || !may_lack_acks(body)).then_some(rest)
}

/// Takes a `Produce` from its version on. One in an unusual form counts too, since keeping it loses nothing.
fn may_lack_acks(body: &[u8]) -> bool {
    let Some((&[v0, v1, .., c0, c1], rest)) = body.split_first_chunk::<8>() else { return true };
    let client_id_bytes = usize::try_from(i16::from_be_bytes([c0, c1])).unwrap_or(0);
    let is_flexible = ApiKey::Produce.request_header_version(i16::from_be_bytes([v0, v1])) >= 2;
    // No tagged field, and no transactional id.
    let usual: &[u8] = if is_flexible { &[0, 0] } else { &[0xff, 0xff] };
    let acks = rest.get(client_id_bytes..).and_then(|it| it.strip_prefix(usual)?.first_chunk());
    acks.is_none_or(|it| *it == [0, 0])
}

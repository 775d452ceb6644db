//! A client's connection: it reads the frames of requests, and writes those of responses.

use crate::broker::{Broker, Inbox};
use crate::memory::{Frame, Pool};
use crate::read_ahead::{ReadAhead, head_of_rest};
use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::OptionFuture;
use kafka_coordination::wire::kafka_protocol::messages::ApiKey;
use kafka_coordination::wire::standalone::{CallError, ConnectionId};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tracing::warn;

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const READ_BUFFER_BYTES: usize = 32 << 10;
/// Each connection has this much memory of its own for requests other than `Produce`. So a heartbeat
/// never waits for memory.
const OWN_BYTES: usize = 64 << 10;
/// How much of a stall each byte makes up for. So a client that sends 1 kB a second does not stall, and
/// a trickle of single bytes does not keep the memory.
const CREDIT_PER_BYTE: Duration = Duration::from_millis(1);
/// For how long a client may stall within one frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// The same, and for how long a large request may wait, while others wait for its shared memory.
const PATIENCE: Duration = Duration::from_secs(3);
const HOARDING: &str = "others need the memory of its request";

/// What the first bytes of a frame say.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub(crate) length: usize,
    pub(crate) api_key: i16,
}

impl Head {
    pub(crate) const fn is_produce(self) -> bool {
        self.api_key == ApiKey::Produce as i16
    }

    /// Such a request needs shared memory, and its client chooses for how long it waits.
    const fn is_large_other(self) -> bool {
        !self.is_produce() && self.length > OWN_BYTES
    }
}

/// Serves a client until either side ends the connection. The future may be dropped.
pub(crate) async fn serve(
    broker: &Broker,
    stream: impl AsyncRead + AsyncWrite,
    peer: IpAddr,
) -> Result<()> {
    let (id, Inbox { responses, closed }) = match broker.connect(peer) {
        // The broker has logged it.
        Err(CallError::TooManyConnections) => return Ok(()),
        result => result?,
    };
    let connection = Connection { broker, id, peer, unanswered: watch::Sender::default() };
    let (reader, writer) = tokio::io::split(stream);
    tokio::select! {
        biased;
        _ = closed => Ok(()),
        result = connection.write_responses(writer, responses) => result,
        result = connection.read_requests(BufReader::with_capacity(READ_BUFFER_BYTES, reader)) => result,
        result = connection.watch_large_requests() => result,
    }
}

struct Connection<'a> {
    broker: &'a Broker,
    id: ConnectionId,
    peer: IpAddr,
    /// The requests whose responses are not written yet.
    unanswered: watch::Sender<VecDeque<Head>>,
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.broker.disconnect(self.id);
    }
}

impl Connection<'_> {
    /// Ends the connection for a limit.
    fn refuse<T>(&self, reason: &'static str) -> Result<T> {
        if self.broker.refusals.is_due() {
            warn!(peer = %self.peer, reason, "a connection is closed");
        }
        Err(io::Error::other(reason).into())
    }

    fn pool(&self, head: Head) -> &Pool {
        self.broker.memory.pool(head.is_produce(), head.length)
    }

    /// Reads ahead, so that one put carries all that a producer has in flight, and so that the end of
    /// the stream is noticed while a fetch waits.
    async fn read_requests(&self, mut stream: impl AsyncBufRead + Unpin) -> Result<()> {
        let mut unanswered = self.unanswered.subscribe();
        let mut ahead = ReadAhead::default();
        while let Some(head) = self.read_head(ahead.before(&mut stream)).await? {
            tokio::select! {
                biased;
                waited = unanswered.wait_for(|it| self.has_room(it, head)).map_ok(drop) => waited?,
                () = ahead.until_abandoned(head, &mut stream, &self.broker.memory.read_ahead) => break,
            }
            let frame = self.read_frame(&mut ahead, &mut stream, head).await?;
            self.unanswered.send_modify(|it| it.push_back(head));
            match self.broker.receive(self.id, frame).await {
                Err(CallError::ConnectionClosed) => break,
                result => result?,
            }
        }
        Ok(())
    }

    /// `None` at the end of the stream.
    async fn read_head(&self, mut reader: impl AsyncBufRead + Unpin) -> Result<Option<Head>> {
        if reader.fill_buf().await?.is_empty() {
            return Ok(None);
        }
        let length = reader.read_u32().await?.try_into()?;
        if length < size_of::<i16>() {
            return self.refuse("a request is too short");
        } else if length > self.broker.memory.frame_bytes_max() {
            return self.refuse("a request is too large");
        }
        Ok(Some(Head { length, api_key: reader.read_i16().await? }))
    }

    /// A request other than `Produce` can wait for minutes, so none that follows it gets shared memory.
    fn has_room(&self, unanswered: &VecDeque<Head>, next: Head) -> bool {
        let others = unanswered.iter().filter(|it| !it.is_produce());
        let used: usize = others.map(|it| it.length).sum();
        let fits = if next.is_produce() { used == 0 } else { used + next.length <= OWN_BYTES };
        unanswered.is_empty() || fits && unanswered.len() < self.broker.pipelined_requests_max
    }

    async fn read_frame(
        &self,
        ahead: &mut ReadAhead,
        mut stream: impl AsyncBufRead + Unpin,
        head: Head,
    ) -> Result<Bytes> {
        let pool = self.pool(head);
        let is_shared = head.is_produce() || head.is_large_other();
        let mut frame = Frame::new(head.length);
        frame.extend(&head.api_key.to_be_bytes());
        let mut stalled = Duration::ZERO;
        while frame.missing() > 0 {
            let start = Instant::now();
            let mut reader = ahead.before(&mut stream);
            let arrived = tokio::select! {
                biased;
                arrived = reader.fill_buf() => arrived?.len(),
                () = sleep(FRAME_TIMEOUT.saturating_sub(stalled)) => {
                    return self.refuse("a request has stalled");
                }
                () = pool.shortage_after(PATIENCE.saturating_sub(stalled)), if is_shared => {
                    return self.refuse(HOARDING);
                }
            };
            drop(reader);
            let count = arrived.min(frame.missing());
            let credit = CREDIT_PER_BYTE.saturating_mul(count.try_into()?);
            stalled = (stalled + start.elapsed()).saturating_sub(credit);
            if count == 0 {
                return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
            } else if is_shared {
                let rest = head_of_rest(head, frame.as_ref());
                let memory = &self.broker.memory.read_ahead;
                tokio::select! {
                    biased;
                    grown = pool.grow(&mut frame, count) => grown?,
                    // During an outage the memory stays full, and the client retries on a new connection.
                    Some(()) = OptionFuture::from(rest.map(|it| ahead.until_abandoned(it, &mut stream, memory))) => {
                        return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
                    }
                }
            }
            let mut reader = ahead.before(&mut stream);
            frame.extend(reader.fill_buf().await?.get(..count).ok_or("the bytes are gone")?);
            reader.consume(count);
        }
        Ok(frame.freeze())
    }

    /// Ends the connection if a large request, such as a fetch that waits, keeps memory from others.
    async fn watch_large_requests(&self) -> Result<()> {
        let mut unanswered = self.unanswered.subscribe();
        loop {
            let is_large = |it: &VecDeque<Head>| it.front().is_some_and(|it| it.is_large_other());
            let head = unanswered.wait_for(is_large).await?.front().copied();
            let pool = self.pool(head.ok_or("the request is gone")?);
            tokio::select! {
                biased;
                // It is the only request, so the next change is its response.
                changed = unanswered.changed() => changed?,
                () = pool.shortage_after(PATIENCE) => return self.refuse(HOARDING),
            }
        }
    }

    async fn write_responses(
        &self,
        mut writer: impl AsyncWrite + Unpin,
        mut responses: mpsc::UnboundedReceiver<Vec<Bytes>>,
    ) -> Result<()> {
        while let Some(response) = responses.recv().await {
            write_buffers(&mut writer, response).await?;
            self.broker.sent(self.id)?;
            self.unanswered.send_modify(|it| _ = it.pop_front());
        }
        Ok(())
    }
}

async fn write_buffers(
    writer: &mut (impl AsyncWrite + Unpin),
    buffers: Vec<Bytes>,
) -> io::Result<()> {
    let buffers = buffers.iter().filter(|it| !it.is_empty());
    let mut slices: Vec<_> = buffers.map(|it| IoSlice::new(it)).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        match writer.write_vectored(rest).await? {
            0 => return Err(ErrorKind::WriteZero.into()),
            count => IoSlice::advance_slices(&mut rest, count),
        }
    }
    writer.flush().await
}

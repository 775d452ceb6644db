//! Frames on a connection: a four-byte length prefix, then the payload.

use bytes::{Buf, Bytes, BytesMut};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Kafka's `socket.request.max.bytes`. franz-go fills a `Produce` request up to it.
pub(crate) const MAX_REQUEST_BYTES: usize = 100 << 20;

/// The initial buffer size for a frame, enough for a batch of the Java producer's default size. The
/// length prefix is untrusted, so the rest is allocated only as bytes are received.
const INITIAL_BUFFER_BYTES: usize = 32 << 10;

/// A frame that is being received.
#[derive(Debug)]
pub(crate) struct IncomingFrame {
    pub(crate) len: usize,
    bytes: BytesMut,
}

impl IncomingFrame {
    /// Reads the length prefix of the next frame. Returns `None` if the peer has closed the
    /// connection between frames.
    pub(crate) async fn begin(
        stream: &mut (impl AsyncRead + Unpin),
        max: usize,
    ) -> io::Result<Option<Self>> {
        let length_prefix = match stream.read_i32().await {
            Ok(length_prefix) => length_prefix,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(error),
        };
        let len = usize::try_from(length_prefix).ok().filter(|len| *len <= max);
        let len = len.ok_or_else(|| invalid_length(length_prefix, max))?;
        Ok(Some(Self { len, bytes: BytesMut::new() }))
    }

    /// Reads more of the frame. Returns the number of bytes read, which is 0 once it is complete.
    pub(crate) async fn read_more(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<usize> {
        let missing = self.len - self.bytes.len();
        if self.bytes.len() == self.bytes.capacity() {
            self.bytes.reserve(missing.min(self.bytes.len().max(INITIAL_BUFFER_BYTES)));
        }
        let missing = u64::try_from(missing).map_err(|_| io::ErrorKind::InvalidData)?;
        match stream.take(missing).read_buf(&mut self.bytes).await? {
            0 if missing > 0 => Err(io::ErrorKind::UnexpectedEof.into()),
            bytes_read => Ok(bytes_read),
        }
    }

    pub(crate) fn finish(self) -> Bytes {
        self.bytes.freeze()
    }
}

/// The error for an invalid length prefix. Most often the peer uses another protocol.
fn invalid_length(length_prefix: i32, max: usize) -> io::Error {
    let reason = match &length_prefix.to_be_bytes() {
        [0x16, 0x03, ..] => "a TLS handshake, where a request was expected".to_owned(),
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"PRI " => "an HTTP request".to_owned(),
        _ => format!("a request of {length_prefix} bytes, and the limit is {max}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, format!("received {reason}"))
}

/// Sends one frame.
pub(crate) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    payload: &[u8],
) -> io::Result<()> {
    let length = i32::try_from(payload.len()).map_err(io::Error::other)?.to_be_bytes();
    stream.write_all_buf(&mut Buf::chain(&length[..], payload)).await?;
    stream.flush().await
}

/// Reads one frame. Returns `None` if the peer has closed the connection between frames.
pub(crate) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    max: usize,
) -> io::Result<Option<Bytes>> {
    let Some(mut frame) = IncomingFrame::begin(stream, max).await? else { return Ok(None) };
    while frame.read_more(stream).await? > 0 {}
    Ok(Some(frame.finish()))
}

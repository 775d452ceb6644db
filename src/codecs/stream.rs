//! Uncompressed bytes as a stream of chunks, with a limit on their total.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use core::error::Error;
use core::ops::Range;
use std::io::{self, BufRead, Read};

/// The maximum decompressed size of a batch's records, whatever the host allows.
const MAX_DECOMPRESSED_BYTES: u64 = 1 << 31;
/// How many bytes a codec handles at a time, where the format leaves a choice.
pub(super) const CHUNK_BYTES: usize = 32 << 10;

/// Appends the next bytes of a stream, possibly none. Returns `false` at the end of the stream.
pub(super) trait FillChunk: FnMut(&mut Vec<u8>) -> io::Result<bool> {}
impl<F: FnMut(&mut Vec<u8>) -> io::Result<bool>> FillChunk for F {}

/// Puts the next bytes of a stream at the start of a buffer with any content, and so need not zero it again.
/// Returns their number, and `false` at the end of the stream.
pub(super) trait DecodeChunk: FnMut(&mut Vec<u8>) -> io::Result<(usize, bool)> {}
impl<F: FnMut(&mut Vec<u8>) -> io::Result<(usize, bool)>> DecodeChunk for F {}

/// Gives `fill` an empty chunk each time.
pub(super) fn appending(mut fill: impl FillChunk) -> impl DecodeChunk {
    move |chunk: &mut Vec<u8>| {
        chunk.clear();
        fill(chunk).map(|has_more| (chunk.len(), has_more))
    }
}

/// A stream that is produced chunk by chunk.
pub(super) struct ChunkReader<'a> {
    fill: Box<dyn DecodeChunk + 'a>,
    pub(super) chunk: Vec<u8>,
    unread: Range<usize>,
    total_bytes: u64,
    max_bytes: usize,
    has_ended: bool,
}

impl<'a> ChunkReader<'a> {
    /// A stream that fails after `max_bytes`.
    pub(super) fn new(fill: Box<dyn DecodeChunk + 'a>, max_bytes: usize) -> Self {
        Self { fill, chunk: Vec::new(), unread: 0..0, total_bytes: 0, max_bytes, has_ended: false }
    }

    #[cold]
    fn next_chunk(&mut self) -> io::Result<()> {
        let filled = (self.fill)(&mut self.chunk).and_then(|(len, has_more)| {
            (self.unread, self.has_ended) = (0..len, !has_more);
            self.total_bytes += len as u64;
            check_decompressed_size(self.total_bytes, self.max_bytes)
        });
        if filled.is_err() {
            // A caller that reads on must get neither a partial block nor a regular end.
            (self.unread, self.has_ended) = (0..0, false);
            self.fill = Box::new(|_: &mut Vec<u8>| Err(invalid("the stream has failed before")));
        }
        filled
    }
}

impl BufRead for ChunkReader<'_> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() && !self.has_ended {
            self.next_chunk()?;
        }
        Ok(self.chunk.get(self.unread.clone()).unwrap_or_default())
    }

    fn consume(&mut self, bytes: usize) {
        self.unread.start += bytes;
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

pub(super) fn check_decompressed_size(bytes: u64, max_bytes: usize) -> io::Result<()> {
    if bytes > MAX_DECOMPRESSED_BYTES {
        return Err(invalid("the records decompress to more than 2 GiB"));
    }
    if bytes > max_bytes as u64 {
        return Err(too_large("the decompressed batch", max_bytes));
    }
    Ok(())
}

/// The error for input that is corrupt, or that Kafka's consumers cannot read.
pub(super) fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The error for valid input that exceeds a limit of the host.
pub(super) fn too_large(what: &str, limit: usize) -> io::Error {
    let message = format!("{what} exceeds the codecs' limit of {limit} bytes");
    io::Error::new(io::ErrorKind::OutOfMemory, message)
}

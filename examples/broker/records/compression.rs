//! The codecs of record batches, as streams.
//!
//! Each decoder accepts the same input as Kafka's Java reader. A batch that the Java reader cannot
//! decode would permanently block every Java consumer of its partition.

use crate::memory::codec::UNRESERVED_BYTES;
use crate::sync::lock;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use kafka_coordination::producer::Compression;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use std::error::Error;
use std::io::{self, BufRead, Read, Write};
use std::sync::Mutex;
use twox_hash::XxHash32;
use zstd::zstd_safe::{self, CCtx, DCtx, InBuffer, OutBuffer};

/// The maximum decompressed size of a batch's records, which bounds the CPU time per batch.
const MAX_DECOMPRESSED_BYTES: u64 = 1 << 31;
/// How many bytes a decoder produces at a time, where the format leaves a choice.
const CHUNK_BYTES: usize = 32 << 10;

/// At level 6, Kafka's default, zlib-rs writes 1 to 2 % more than Java's zlib, so a batch that Kafka
/// accepts could exceed `max.message.bytes`.
const GZIP_LEVEL: flate2::Compression = flate2::Compression::new(7);

/// The header of snappy-java's stream format: magic bytes, version, and minimum compatible version.
const XERIAL_HEADER: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const XERIAL_MAGIC: &[u8] = XERIAL_HEADER.split_at(8).0;
/// No snappy block expands by more: 3 bytes copy at most 64.
const SNAPPY_MAX_RATIO: usize = 22;

const LZ4_MAGIC: &[u8] = b"\x04\x22\x4d\x18";
/// Bits of the FLG byte of an LZ4 frame.
const LZ4_VERSION: u8 = 1 << 6;
const LZ4_INDEPENDENT_BLOCKS: u8 = 1 << 5;
const LZ4_BLOCK_CHECKSUMS: u8 = 1 << 4;
const LZ4_CONTENT_SIZE: u8 = 1 << 3;
const LZ4_CONTENT_CHECKSUM: u8 = 1 << 2;
/// The bit of a block's size that marks it as stored without compression.
const LZ4_UNCOMPRESSED: u32 = 1 << 31;
/// No LZ4 block expands by more: a byte adds at most 255 to the length of a match.
const LZ4_MAX_RATIO: usize = 255;

const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// The bit of the descriptor of a zstd frame whose window is its whole content.
const ZSTD_SINGLE_SEGMENT: u8 = 1 << 5;
/// The largest window that Kafka's Java reader accepts.
const ZSTD_MAX_WINDOW_BYTES: u64 = 128 << 20;

/// The context of an encoder that has finished its frame. Clearing the tables of a new one takes as
/// long as compressing 16 kB.
///
/// No decoder is reused: one with a larger window from an earlier batch would accept offsets that a
/// consumer's rejects.
static SPARE_ZSTD_ENCODER: Mutex<Option<CCtx<'static>>> = Mutex::new(None);

/// Appends the next bytes of a stream, possibly none. Returns `false` at the end of the stream.
pub(crate) trait FillChunk: FnMut(&mut Vec<u8>) -> io::Result<bool> {}
impl<F: FnMut(&mut Vec<u8>) -> io::Result<bool>> FillChunk for F {}

/// A stream that is produced chunk by chunk.
pub(crate) struct ChunkReader<F> {
    fill: F,
    chunk: Vec<u8>,
    consumed: usize,
    total_bytes: u64,
    has_ended: bool,
}

pub(crate) type Decoder<'a> = ChunkReader<Box<dyn FillChunk + 'a>>;

impl<F: FillChunk> ChunkReader<F> {
    const fn new(fill: F) -> Self {
        Self { fill, chunk: Vec::new(), consumed: 0, total_bytes: 0, has_ended: false }
    }

    #[cold]
    fn next_chunk(&mut self) -> io::Result<()> {
        self.chunk.clear();
        self.consumed = 0;
        self.has_ended = !(self.fill)(&mut self.chunk)?;
        self.total_bytes += self.chunk.len() as u64;
        check_decompressed_size(self.total_bytes)
    }
}

fn check_decompressed_size(bytes: u64) -> io::Result<()> {
    if bytes > MAX_DECOMPRESSED_BYTES {
        return Err(invalid("the records decompress to more than 2 GiB"));
    }
    Ok(())
}

impl<F: FillChunk> BufRead for ChunkReader<F> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.chunk.len() && !self.has_ended {
            self.next_chunk()?;
        }
        Ok(self.chunk.split_at(self.consumed).1)
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<F: FillChunk> Read for ChunkReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

pub(crate) fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The error for valid input that exceeds the memory limit.
pub(crate) fn too_large(what: &str, limit: usize) -> io::Error {
    let message =
        format!("{what} exceeds {limit} bytes, the limit that --memory-bytes leaves for it");
    io::Error::new(io::ErrorKind::OutOfMemory, message)
}

/// Creates a decoder whose zstd window or snappy block is at most `limit` bytes. An LZ4 block has
/// at most 4 MiB.
pub(crate) fn decompress(input: &[u8], compression: Compression, limit: usize) -> Decoder<'_> {
    decompress_within(input, compression, limit, |_| {})
}

/// Like [`decompress`], but calls `reserve` with the size of a window or block before it uses one.
pub(crate) fn decompress_within<'a>(
    input: &'a [u8],
    compression: Compression,
    limit: usize,
    reserve: impl Fn(usize) + 'a,
) -> Decoder<'a> {
    ChunkReader::new(match compression {
        Compression::Gzip => Box::new(gzip(input)),
        Compression::Snappy => Box::new(snappy(input, limit, reserve)),
        Compression::Lz4 => Box::new(lz4(input, reserve)),
        Compression::Zstd => Box::new(zstd(input, limit, reserve)),
        _ => Box::new(|_: &mut Vec<u8>| Err(io::ErrorKind::Unsupported.into())),
    })
}

/// Makes `out` a block of `len` zeros. A smaller buffer is freed before the wait for memory.
fn allocate_block(out: &mut Vec<u8>, len: usize, reserve: impl Fn(usize)) {
    if len > out.capacity() {
        *out = Vec::new();
        reserve(len);
        out.reserve_exact(len);
    }
    out.resize(len, 0);
}

/// Decodes concatenated gzip members while a valid header follows. Trailing bytes are ignored.
fn gzip(input: &[u8]) -> impl FillChunk {
    let mut member = GzDecoder::new(input);
    move |out: &mut Vec<u8>| {
        if (&mut member).take(CHUNK_BYTES as u64).read_to_end(out)? > 0 {
            return Ok(true);
        }
        if member.get_ref().is_empty() {
            return Ok(false);
        }
        member = GzDecoder::new(*member.get_ref());
        Ok(member.header().is_some())
    }
}

/// Decodes one raw block, or concatenated xerial streams with up to three trailing bytes.
fn snappy(mut input: &[u8], limit: usize, reserve: impl Fn(usize)) -> impl FillChunk {
    let is_xerial = input.starts_with(XERIAL_MAGIC);
    move |out: &mut Vec<u8>| {
        let block = if !is_xerial {
            std::mem::take(&mut input)
        } else if input.starts_with(XERIAL_MAGIC) {
            take::<8>(&mut input)?;
            let (version, _compatible) = (take(&mut input)?, take::<4>(&mut input)?);
            return match i32::from_be_bytes(version) {
                1.. => Ok(true),
                _ => Err(invalid("the snappy stream has an unknown version")),
            };
        } else if let Ok(length) = take(&mut input) {
            let block = input.split_off(..u32::from_be_bytes(length) as usize);
            block.ok_or_else(|| invalid("the snappy stream ends within a block"))?
        } else {
            return Ok(false);
        };
        let length = snap::raw::decompress_len(block)?;
        if length / SNAPPY_MAX_RATIO > block.len() {
            return Err(invalid("a snappy block is shorter than its declared length"));
        }
        if length > limit {
            return Err(too_large("a snappy block", limit));
        }
        allocate_block(out, length, &reserve);
        snap::raw::Decoder::new().decompress(block, out)?;
        Ok(is_xerial)
    }
}

/// Reads the header of an LZ4 frame. Returns its FLG byte and the maximum size of a block.
fn lz4_header(input: &mut &[u8]) -> io::Result<(u8, usize)> {
    const OPTIONS: u8 = LZ4_BLOCK_CHECKSUMS | LZ4_CONTENT_SIZE | LZ4_CONTENT_CHECKSUM;
    let descriptor =
        input.strip_prefix(LZ4_MAGIC).ok_or_else(|| invalid("the records are no LZ4 frame"))?;
    *input = descriptor;
    let [flags, block_size] = take(input)?;
    if flags & LZ4_INDEPENDENT_BLOCKS == 0 {
        return Err(invalid("the LZ4 frame has linked blocks, which Kafka's clients cannot read"));
    }
    if flags & !OPTIONS != LZ4_VERSION | LZ4_INDEPENDENT_BLOCKS
        || !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70)
    {
        return Err(invalid("the LZ4 frame has an unknown version, flag or block size"));
    }
    if flags & LZ4_CONTENT_SIZE != 0 {
        take::<8>(input)?;
    }
    let checksum = XxHash32::oneshot(0, descriptor.split_at(descriptor.len() - input.len()).0);
    if take(input)? != [checksum.to_le_bytes()[1]] {
        return Err(invalid("the LZ4 frame has a wrong header checksum"));
    }
    Ok((flags, 1 << (8 + 2 * (block_size >> 4))))
}

/// Decodes one LZ4 frame. Kafka ignores the content size, the content checksum, and bytes after the
/// frame.
///
/// The blocks go to liblz4, as in the clients: `lz4_flex` accepts ends of a block that they refuse.
/// A frame decoder would allocate the declared block size for each batch, which is 4 MiB for some
/// clients.
fn lz4(mut input: &[u8], reserve: impl Fn(usize)) -> impl FillChunk {
    let mut header = None;
    move |out: &mut Vec<u8>| {
        let (flags, max_bytes) = match header {
            Some(header) => header,
            None => *header.insert(lz4_header(&mut input)?),
        };
        let size = u32::from_le_bytes(take(&mut input)?);
        let len = (size & !LZ4_UNCOMPRESSED) as usize;
        if len == 0 {
            if flags & LZ4_CONTENT_CHECKSUM != 0 {
                take::<4>(&mut input)?;
            }
            return Ok(false);
        }
        let block = input.split_off(..len).filter(|_| len <= max_bytes);
        let block = block.ok_or_else(|| invalid("an LZ4 block is truncated or too large"))?;
        if flags & LZ4_BLOCK_CHECKSUMS != 0
            && u32::from_le_bytes(take(&mut input)?) != XxHash32::oneshot(0, block)
        {
            return Err(invalid("an LZ4 block has a wrong checksum"));
        }
        if size & LZ4_UNCOMPRESSED != 0 {
            allocate_block(out, len, &reserve);
            out.copy_from_slice(block);
            return Ok(true);
        }
        // A block does not state its decompressed size, nor does an error say that room is lacking.
        let max_bytes = max_bytes.min(len * LZ4_MAX_RATIO);
        let mut room = len;
        loop {
            room = max_bytes.min(room * 8);
            allocate_block(out, room, &reserve);
            let capacity = i32::try_from(room).map_err(invalid)?;
            match lz4::block::decompress_to_buffer(block, Some(capacity), out) {
                Ok(0) => return Err(invalid("an LZ4 block is empty, which Java cannot read")),
                Ok(decompressed) => {
                    out.truncate(decompressed);
                    return Ok(true);
                }
                Err(_) if room < max_bytes => {}
                Err(_) => return Err(invalid("an LZ4 block is malformed or too large")),
            }
        }
    }
}

/// The window that a zstd frame declares; 0 for a skippable frame, and for one that libzstd rejects.
fn zstd_window(frame: &[u8]) -> io::Result<usize> {
    let window = match frame.strip_prefix(ZSTD_MAGIC) {
        // An exponent and a mantissa of three bits.
        Some([descriptor, window, ..]) if descriptor & ZSTD_SINGLE_SEGMENT == 0 => {
            u64::from(8 + (window & 7)) << (7 + (window >> 3))
        }
        Some(_) => zstd_safe::get_frame_content_size(frame).ok().flatten().unwrap_or(0),
        None => 0,
    };
    if window > ZSTD_MAX_WINDOW_BYTES {
        return Err(invalid("the window of a zstd frame exceeds 128 MiB"));
    }
    usize::try_from(window).map_err(invalid)
}

/// Decodes concatenated frames up to the end of the input.
///
/// Streaming encoders declare a large window whatever the content size. libzstd allocates it, and
/// touches only as much as the frame has content, so the limit applies to that part.
fn zstd(mut input: &[u8], limit: usize, reserve: impl Fn(usize)) -> impl FillChunk {
    let mut context = DCtx::create();
    // The window of the current frame, and the bytes that it has produced.
    let mut frame = None;
    move |out: &mut Vec<u8>| {
        let (window, produced) = match &mut frame {
            Some(frame) => frame,
            None if input.is_empty() => return Ok(false),
            None => frame.insert((zstd_window(input)?, 0_usize)),
        };
        out.reserve(CHUNK_BYTES);
        let mut source = InBuffer::around(input);
        let remaining = context
            .decompress_stream(&mut OutBuffer::around(out), &mut source)
            .map_err(|code| invalid(zstd_safe::get_error_name(code)))?;
        input = input.split_at(source.pos()).1;
        *produced = produced.saturating_add(out.len());
        let used = *window.min(produced);
        if used > limit {
            return Err(too_large("the window of a zstd frame", limit));
        }
        let is_large = used > UNRESERVED_BYTES;
        reserve(if is_large { limit.min(*window) } else { used });
        if remaining == 0 {
            frame = None;
            if is_large {
                // The next frame may wait for memory, and must not hold this window meanwhile.
                context = DCtx::create();
            }
        } else if input.is_empty() && out.is_empty() {
            return Err(invalid("the zstd stream ends within a frame"));
        }
        Ok(true)
    }
}

fn take<const N: usize>(input: &mut &[u8]) -> io::Result<[u8; N]> {
    let (taken, rest) =
        input.split_first_chunk().ok_or_else(|| invalid("the stream is truncated"))?;
    *input = rest;
    Ok(*taken)
}

/// An upper estimate of the memory of an encoder, without its output.
pub(crate) const fn encoder_bytes(compression: Compression) -> usize {
    match compression {
        Compression::None => 0,
        // A window of 2 MiB, and the tables of level 3.
        Compression::Zstd => 4 << 20,
        _ => 512 << 10,
    }
}

/// Compresses what `fill` produces, about as well as Kafka's default level, and appends it to `batch_header`.
/// Fails once the output exceeds `max_bytes`.
pub(crate) fn compress(
    batch_header: Vec<u8>,
    compression: Compression,
    max_bytes: usize,
    fill: impl FillChunk,
) -> io::Result<Vec<u8>> {
    let mut sink = Sink { bytes: batch_header, max_bytes };
    match compression {
        Compression::None => for_each_block(fill, |block| sink.write_all(block))?,
        Compression::Gzip => {
            let mut encoder = GzEncoder::new(&mut sink, GZIP_LEVEL);
            for_each_block(fill, |block| encoder.write_all(block))?;
            encoder.finish()?;
        }
        Compression::Snappy => {
            let mut encoder = snap::raw::Encoder::new();
            let mut buffer = vec![0; snap::raw::max_compress_len(CHUNK_BYTES)];
            sink.write_all(XERIAL_HEADER)?;
            for_each_block(fill, |block| {
                let len = encoder.compress(block, &mut buffer)?;
                sink.write_all(&u32::try_from(len).map_err(invalid)?.to_be_bytes())?;
                sink.write_all(buffer.split_at(len).0)
            })?;
        }
        Compression::Lz4 => {
            let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
            let mut encoder = FrameEncoder::with_frame_info(frame, &mut sink);
            for_each_block(fill, |block| encoder.write_all(block))?;
            encoder.finish()?;
        }
        Compression::Zstd => {
            let spare = lock(&SPARE_ZSTD_ENCODER).take();
            let mut context = spare.unwrap_or_default();
            let mut encoder = zstd::Encoder::with_context(&mut sink, &mut context);
            for_each_block(fill, |block| encoder.write_all(block))?;
            encoder.finish()?;
            *lock(&SPARE_ZSTD_ENCODER) = Some(context);
        }
        _ => return Err(io::ErrorKind::Unsupported.into()),
    }
    Ok(sink.bytes)
}

/// Passes what `fill` produces to `write`, in blocks of [`CHUNK_BYTES`] and a shorter last one.
fn for_each_block(
    mut fill: impl FillChunk,
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (mut pending, mut written, mut has_more) = (Vec::with_capacity(CHUNK_BYTES), 0, true);
    while has_more {
        has_more = fill(&mut pending)?;
        let len = pending.len() - if has_more { pending.len() % CHUNK_BYTES } else { 0 };
        written += len as u64;
        check_decompressed_size(written)?;
        pending.drain(..len).as_slice().chunks(CHUNK_BYTES).try_for_each(&mut write)?;
    }
    Ok(())
}

/// An encoder's output, with a size limit.
struct Sink {
    bytes: Vec<u8>,
    max_bytes: usize,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.max_bytes {
            return Err(too_large("the rewritten batch", self.max_bytes));
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The id of a compression type in a batch's attributes.
pub(crate) const fn attribute_bits(compression: Compression) -> i16 {
    match compression {
        Compression::Gzip => 1,
        Compression::Snappy => 2,
        Compression::Lz4 => 3,
        Compression::Zstd => 4,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rewriting can lengthen records, and the decoder would then refuse the stored batch.
    #[test]
    fn an_encoder_gets_no_more_than_a_decoder_produces() {
        let chunk = vec![0; 1 << 20];
        for (extra_bytes, is_valid) in [(0, true), (1, false)] {
            let mut chunks = std::iter::repeat_n(&chunk[..], 2_048).chain([&chunk[..extra_bytes]]);
            let fill = |out: &mut Vec<u8>| Ok(chunks.next().map(|it| out.write_all(it)).is_some());
            assert_eq!(for_each_block(fill, |_| Ok(())).is_ok(), is_valid);
        }
    }
}

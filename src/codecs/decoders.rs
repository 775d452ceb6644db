//! The decoders, as streams.
//!
//! Each decoder accepts the same input as Kafka's Java reader. A batch that the Java reader cannot
//! decode would permanently block every Java consumer of its partition.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::borrow::BorrowMut;
use core::mem;
use flate2::bufread::GzDecoder;
use std::io::{self, Read};
use twox_hash::XxHash32;
use zstd::zstd_safe::{self, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::Codecs;
use super::stream::{
    CHUNK_BYTES, ChunkReader, DecodeChunk, FillChunk, appending, invalid, too_large,
};
use crate::codec::Compression;
use crate::producer::{LZ4_INDEPENDENT_BLOCKS, LZ4_MAGIC};

/// The header of snappy-java's stream format: magic bytes, version, and minimum compatible version.
pub(super) const XERIAL_HEADER: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const XERIAL_MAGIC: &[u8] = XERIAL_HEADER.split_at(8).0;
/// No snappy block expands by more: 3 bytes copy at most 64.
const SNAPPY_MAX_RATIO: usize = 22;

/// Bits of the FLG byte of an LZ4 frame.
const LZ4_VERSION: u8 = 1 << 6;
const LZ4_BLOCK_CHECKSUMS: u8 = 1 << 4;
const LZ4_CONTENT_SIZE: u8 = 1 << 3;
const LZ4_CONTENT_CHECKSUM: u8 = 1 << 2;
/// The bit of a block's size that marks it as stored without compression.
pub(super) const LZ4_UNCOMPRESSED: u32 = 1 << 31;
/// No LZ4 block expands by more: a byte adds at most 255 to the length of a match.
const LZ4_MAX_RATIO: usize = 255;

const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// The bit of the descriptor of a zstd frame whose window is its whole content.
const ZSTD_SINGLE_SEGMENT: u8 = 1 << 5;
/// The largest window that Kafka's Java reader accepts.
const ZSTD_MAX_WINDOW_BYTES: u64 = 128 << 20;
/// The output buffer of Kafka's Java reader. libzstd decodes a frame that fits into its buffer in one pass,
/// which accepts matches beyond the window. So a larger buffer would accept frames that Java cannot read.
const ZSTD_CHUNK_BYTES: usize = 16 << 10;
/// A frame that has used no more of its window reserves only that part.
const ZSTD_SMALL_WINDOW_BYTES: usize = 256 << 10;
/// The largest context that is kept for the next batch. Java's default level needs 2.5 MiB.
const ZSTD_MAX_KEPT_BYTES: usize = 4 << 20;

/// A context of libzstd, which is created for the first frame and can serve further batches.
#[derive(Default)]
pub(super) struct ZstdContext {
    context: Option<DCtx<'static>>,
    /// The largest window for which it may have a buffer.
    largest_window: usize,
}

impl ZstdContext {
    /// Drops the context, unless it judges `input` as a new one would, which Java's consumer has.
    ///
    /// libzstd checks the distance of a match against its buffer, and not against the declared window. So
    /// with the buffer of a larger window it would accept a frame that no consumer can read.
    fn prepare_for(&mut self, input: &[u8]) {
        let Some(context) = &mut self.context else { return };
        let is_like_new = |window| window >= self.largest_window || zstd_content(input) <= window;
        if !(zstd_window(input).is_ok_and(is_like_new)
            && zstd_safe::find_frame_compressed_size(input) == Ok(input.len())
            && context.reset(ResetDirective::SessionOnly).is_ok())
        {
            *self = Self::default();
        }
    }

    pub(super) fn drop_if_large(&mut self) {
        if self.context.as_ref().is_some_and(|it| it.sizeof() > ZSTD_MAX_KEPT_BYTES) {
            *self = Self::default();
        }
    }
}

/// Creates a decoder, which calls `reserve` with the size of a window or block before it uses one.
pub(super) fn decompress<'a>(
    codecs: Codecs,
    compression: Compression,
    input: &'a [u8],
    reserve: impl Fn(usize) + 'a,
    context: impl BorrowMut<ZstdContext> + 'a,
) -> ChunkReader<'a> {
    let fill: Box<dyn DecodeChunk> = match compression {
        Compression::None => Box::new(appending(uncompressed(input))),
        Compression::Gzip => Box::new(appending(gzip(input))),
        Compression::Snappy => Box::new(appending(snappy(input, codecs.limit_bytes, reserve))),
        Compression::Lz4 => Box::new(lz4(input, reserve)),
        Compression::Zstd => Box::new(appending(zstd(input, codecs.limit_bytes, reserve, context))),
    };
    ChunkReader::new(fill, codecs.decompressed_bytes_max)
}

fn uncompressed(input: &[u8]) -> impl FillChunk {
    let mut chunks = input.chunks(CHUNK_BYTES);
    move |out: &mut Vec<u8>| Ok(chunks.next().map(|chunk| out.extend_from_slice(chunk)).is_some())
}

/// Returns a block of `len` bytes at the start of `out`. A smaller buffer is freed before the wait for memory.
fn allocate_block(out: &mut Vec<u8>, len: usize, reserve: impl Fn(usize)) -> &mut [u8] {
    if len > out.capacity() {
        *out = Vec::new();
        reserve(len);
        out.reserve_exact(len);
    }
    out.resize(len.max(out.len()), 0);
    out.split_at_mut(len).0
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
            mem::take(&mut input)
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
        snap::raw::Decoder::new().decompress(block, allocate_block(out, length, &reserve))?;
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
fn lz4(mut input: &[u8], reserve: impl Fn(usize)) -> impl DecodeChunk {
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
            return Ok((0, false));
        }
        let block = input.split_off(..len).filter(|_| len <= max_bytes);
        let block = block.ok_or_else(|| invalid("an LZ4 block is truncated or too large"))?;
        if flags & LZ4_BLOCK_CHECKSUMS != 0
            && u32::from_le_bytes(take(&mut input)?) != XxHash32::oneshot(0, block)
        {
            return Err(invalid("an LZ4 block has a wrong checksum"));
        }
        if size & LZ4_UNCOMPRESSED != 0 {
            allocate_block(out, len, &reserve).copy_from_slice(block);
            return Ok((len, true));
        }
        // A block does not state its decompressed size, nor does an error say that room is lacking.
        let max_bytes = max_bytes.min(len * LZ4_MAX_RATIO);
        let mut room = len;
        loop {
            room = max_bytes.min(room * 8);
            let out = allocate_block(out, room, &reserve);
            let capacity = i32::try_from(room).map_err(invalid)?;
            match lz4::block::decompress_to_buffer(block, Some(capacity), out) {
                Ok(0) => return Err(invalid("an LZ4 block is empty, which Java cannot read")),
                Ok(decompressed) => return Ok((decompressed, true)),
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

/// The size that a zstd frame declares for its content, or `usize::MAX`.
fn zstd_content(frame: &[u8]) -> usize {
    let size = zstd_safe::get_frame_content_size(frame).ok().flatten();
    size.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX)
}

/// Decodes concatenated frames up to the end of the input.
///
/// Streaming encoders declare a large window whatever the content size. libzstd allocates it, and
/// touches only as much as the frame has content, so the limit applies to that part.
fn zstd(
    mut input: &[u8],
    limit: usize,
    reserve: impl Fn(usize),
    mut kept: impl BorrowMut<ZstdContext>,
) -> impl FillChunk {
    kept.borrow_mut().prepare_for(input);
    // The window of the current frame, and the bytes that it has produced.
    let mut frame = None;
    move |out: &mut Vec<u8>| {
        let kept = kept.borrow_mut();
        let (window, produced) = match &mut frame {
            Some(frame) => frame,
            None if input.is_empty() => return Ok(false),
            None => {
                let window = zstd_window(input)?;
                kept.largest_window = kept.largest_window.max(window.min(zstd_content(input)));
                frame.insert((window, 0_usize))
            }
        };
        out.shrink_to(ZSTD_CHUNK_BYTES);
        out.reserve_exact(ZSTD_CHUNK_BYTES);
        let mut source = InBuffer::around(input);
        let context = kept.context.get_or_insert_with(DCtx::create);
        let remaining = context
            .decompress_stream(&mut OutBuffer::around(out), &mut source)
            .map_err(|code| invalid(zstd_safe::get_error_name(code)))?;
        input = input.split_at(source.pos()).1;
        *produced = produced.saturating_add(out.len());
        let used = *window.min(produced);
        if used > limit {
            return Err(too_large("the window of a zstd frame", limit));
        }
        let is_large = used > ZSTD_SMALL_WINDOW_BYTES;
        reserve(if is_large { limit.min(*window) } else { used });
        if remaining == 0 {
            frame = None;
            if is_large {
                // The next frame may wait for memory, and must not hold this window meanwhile.
                *kept = ZstdContext::default();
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

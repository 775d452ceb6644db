//! The encoders, which compress a stream about as well as Kafka's default levels.

use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use flate2::write::GzEncoder;
use std::io::{self, Write};
use zstd::zstd_safe::CParameter;

use super::decoders::{LZ4_UNCOMPRESSED, XERIAL_HEADER};
use super::stream::{CHUNK_BYTES, FillChunk, check_decompressed_size, invalid, too_large};
use crate::codec::Compression;

/// At level 6, Kafka's default, zlib-rs writes 1 to 2 % more than Java's zlib, so a batch that Kafka
/// accepts could exceed `max.message.bytes`.
const GZIP_LEVEL: flate2::Compression = flate2::Compression::new(7);

/// The header that Kafka writes: independent blocks of at most [`LZ4_BLOCK_BYTES`], no checksums.
const LZ4_HEADER: &[u8] = b"\x04\x22\x4d\x18\x60\x40\x82";
const LZ4_BLOCK_BYTES: usize = 64 << 10;
const LZ4_END_MARK: [u8; 4] = [0; 4];

/// The shortest match of the default level for input of unknown size, as in Kafka. For a small
/// known size libzstd picks a shorter one, and writes 3 % more.
const ZSTD_MIN_MATCH: u32 = 5;

/// The input of an encoder.
pub(super) struct Source<F> {
    pub(super) fill: F,
    /// What a decoder may produce. Rewriting can lengthen records, and the decoder would then
    /// refuse the stored batch.
    pub(super) max_bytes: usize,
}

impl<F: FillChunk> Source<F> {
    /// Passes the input to `write`, in blocks of `block_bytes` and a shorter last one.
    fn for_each_block(
        mut self,
        block_bytes: usize,
        mut write: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut pending, mut written, mut has_more) = (Vec::with_capacity(CHUNK_BYTES), 0, true);
        while has_more {
            has_more = (self.fill)(&mut pending)?;
            if has_more && pending.len() < block_bytes {
                continue;
            }
            let len = pending.len() - if has_more { pending.len() % block_bytes } else { 0 };
            written += len as u64;
            check_decompressed_size(written, self.max_bytes)?;
            pending.drain(..len).as_slice().chunks(block_bytes).try_for_each(&mut write)?;
        }
        Ok(())
    }
}

/// An encoder's output, with a size limit.
pub(super) struct Sink {
    pub(super) bytes: Vec<u8>,
    pub(super) max_bytes: usize,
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

/// Compresses `source`. Returns the bytes of `sink`, with the result appended.
pub(super) fn compress(
    compression: Compression,
    source: Source<impl FillChunk>,
    mut sink: Sink,
) -> io::Result<Vec<u8>> {
    match compression {
        Compression::None => source.for_each_block(CHUNK_BYTES, |block| sink.write_all(block)),
        Compression::Gzip => gzip(source, &mut sink),
        Compression::Snappy => snappy(source, &mut sink),
        Compression::Lz4 => lz4(source, &mut sink),
        Compression::Zstd => zstd(source, &mut sink),
    }?;
    Ok(sink.bytes)
}

fn gzip(source: Source<impl FillChunk>, sink: &mut Sink) -> io::Result<()> {
    let mut encoder = GzEncoder::new(sink, GZIP_LEVEL);
    source.for_each_block(CHUNK_BYTES, |block| encoder.write_all(block))?;
    encoder.finish().map(drop)
}

fn snappy(source: Source<impl FillChunk>, sink: &mut Sink) -> io::Result<()> {
    let mut encoder = snap::raw::Encoder::new();
    let mut buffer = vec![0; snap::raw::max_compress_len(CHUNK_BYTES)];
    sink.write_all(XERIAL_HEADER)?;
    source.for_each_block(CHUNK_BYTES, |block| {
        let len = encoder.compress(block, &mut buffer)?;
        sink.write_all(&u32::try_from(len).map_err(invalid)?.to_be_bytes())?;
        sink.write_all(buffer.split_at(len).0)
    })
}

fn lz4(source: Source<impl FillChunk>, sink: &mut Sink) -> io::Result<()> {
    let mut buffer = Vec::new();
    sink.write_all(LZ4_HEADER)?;
    source.for_each_block(LZ4_BLOCK_BYTES, |block| {
        buffer.resize(lz4::block::compress_bound(block.len())?, 0);
        let len = lz4::block::compress_to_buffer(block, None, false, &mut buffer)?;
        // A block that has grown could exceed the size in the header, which readers refuse.
        let (bytes, flag) =
            if len < block.len() { (buffer.split_at(len).0, 0) } else { (block, LZ4_UNCOMPRESSED) };
        sink.write_all(&(u32::try_from(bytes.len()).map_err(invalid)? | flag).to_le_bytes())?;
        sink.write_all(bytes)
    })?;
    sink.write_all(&LZ4_END_MARK)
}

fn zstd(source: Source<impl FillChunk>, sink: &mut Sink) -> io::Result<()> {
    let mut encoder = zstd::Encoder::new(sink, zstd::DEFAULT_COMPRESSION_LEVEL)?;
    let mut is_first = true;
    source.for_each_block(CHUNK_BYTES, |block| {
        // A short first block is the whole input, and libzstd then fits its tables to it. Clearing
        // those for an unknown size takes twice as long as compressing 1 kB.
        if mem::take(&mut is_first) && block.len() < CHUNK_BYTES {
            encoder.set_pledged_src_size(Some(block.len() as u64))?;
            encoder.set_parameter(CParameter::MinMatch(ZSTD_MIN_MATCH))?;
        }
        encoder.write_all(block)
    })?;
    encoder.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoder_gets_no_more_than_a_decoder_produces() {
        let chunk = vec![0; 1 << 20];
        for (extra_bytes, is_valid) in [(0, true), (1, false)] {
            let last = chunk.split_at(extra_bytes).0;
            let mut chunks = core::iter::repeat_n(chunk.as_slice(), 2_048).chain([last]);
            let fill = |out: &mut Vec<u8>| Ok(chunks.next().map(|it| out.write_all(it)).is_some());
            let source = Source { fill, max_bytes: usize::MAX };
            assert_eq!(source.for_each_block(CHUNK_BYTES, |_| Ok(())).is_ok(), is_valid);
        }
    }
}

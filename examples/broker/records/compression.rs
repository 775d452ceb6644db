//! The codecs of record batches, as streams.
//!
//! Each decoder accepts the same input as Kafka's Java reader. A batch that the Java reader cannot
//! decode would permanently block every Java consumer of its partition.

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use kafka_coordination::producer::Compression;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use ruzstd::encoding::CompressionLevel;
use std::cell::RefCell;
use std::error::Error;
use std::io::{self, BufRead, Read, Write};

/// The maximum decompressed size of a batch's records, which bounds the CPU time per batch.
const MAX_DECOMPRESSED_BYTES: u64 = 1 << 31;
/// How many bytes a decoder produces at a time, where the format leaves a choice.
const CHUNK_BYTES: usize = 32 << 10;

/// The header of snappy-java's stream format: magic bytes, version, and minimum compatible version.
const XERIAL_HEADER: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const XERIAL_MAGIC: &[u8] = XERIAL_HEADER.split_at(8).0;

const LZ4_MAGIC: &[u8] = b"\x04\x22\x4d\x18";
/// Bits of the FLG byte of an LZ4 frame.
const LZ4_INDEPENDENT_BLOCKS: u8 = 1 << 5;
const LZ4_BLOCK_CHECKSUMS: u8 = 1 << 4;
const LZ4_CONTENT_SIZE: u8 = 1 << 3;
const LZ4_CONTENT_CHECKSUM: u8 = 1 << 2;

/// The magic number of skippable zstd frames. Its lowest four bits may have any value.
const ZSTD_SKIPPABLE_MAGIC: u32 = 0x184d_2a50;
/// Bits of the descriptor of a zstd frame. Any of the top three bits implies a content size field.
const ZSTD_CONTENT_SIZE: u8 = 0b1110_0000;
const ZSTD_SINGLE_SEGMENT: u8 = 1 << 5;
const ZSTD_RESERVED: u8 = 1 << 3;
const ZSTD_MAX_BLOCK_BYTES: usize = 128 << 10;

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
}

impl<F: FillChunk> BufRead for ChunkReader<F> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.chunk.len() && !self.has_ended {
            self.chunk.clear();
            self.consumed = 0;
            self.has_ended = !(self.fill)(&mut self.chunk)?;
            self.total_bytes += self.chunk.len() as u64;
            if self.total_bytes > MAX_DECOMPRESSED_BYTES {
                return Err(invalid("the records decompress to more than 2 GiB"));
            }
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
    ChunkReader::new(match compression {
        Compression::Gzip => Box::new(gzip(input)),
        Compression::Snappy => Box::new(snappy(input, limit)),
        Compression::Lz4 => match lz4_blocks(input) {
            Ok(frame) => Box::new(lz4(frame)),
            Err(reason) => Box::new(move |_: &mut Vec<u8>| Err(invalid(reason))),
        },
        Compression::Zstd => Box::new(zstd(input, limit)),
        _ => Box::new(|_: &mut Vec<u8>| Err(io::ErrorKind::Unsupported.into())),
    })
}

/// Decodes concatenated gzip members while a valid header follows. Trailing bytes are ignored.
fn gzip(input: &[u8]) -> impl FillChunk {
    let mut member = GzDecoder::new(input);
    move |out: &mut Vec<u8>| {
        if (&mut member).take(CHUNK_BYTES as u64).read_to_end(out)? > 0 {
            return Ok(true);
        }
        member = GzDecoder::new(*member.get_ref());
        Ok(member.header().is_some())
    }
}

/// Decodes one raw block, or concatenated xerial streams with up to three trailing bytes.
fn snappy(mut input: &[u8], limit: usize) -> impl FillChunk {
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
        if length > limit {
            return Err(too_large("a snappy block", limit));
        }
        out.resize(length, 0);
        snap::raw::Decoder::new().decompress(block, out)?;
        Ok(is_xerial)
    }
}

/// Checks the structure of an LZ4 frame, and returns it up to its end mark. Kafka ignores the
/// content size, the content checksum, and bytes after the frame.
fn lz4_blocks(input: &[u8]) -> Result<&[u8], &'static str> {
    const TRUNCATED: &str = "the LZ4 frame ends before its end mark";
    let mut rest = input.strip_prefix(LZ4_MAGIC).ok_or("the records are no LZ4 frame")?;
    let flags = *rest.first().ok_or(TRUNCATED)?;
    if flags & LZ4_INDEPENDENT_BLOCKS == 0 {
        return Err("the LZ4 frame has linked blocks, which Kafka's clients cannot read");
    }
    let size_if = |flag: u8, size: usize| if flags & flag == 0 { 0 } else { size };
    rest.split_off(..3 + size_if(LZ4_CONTENT_SIZE, 8)).ok_or(TRUNCATED)?;
    loop {
        let (blocks, _) = input.split_at(input.len() - rest.len());
        // The highest bit marks a block that is stored without compression.
        let size = u32::from_le_bytes(take(&mut rest).map_err(|_| TRUNCATED)?) & (u32::MAX >> 1);
        if size == 0 {
            return rest.get(..size_if(LZ4_CONTENT_CHECKSUM, 4)).map(|_| blocks).ok_or(TRUNCATED);
        }
        rest.split_off(..size as usize + size_if(LZ4_BLOCK_CHECKSUMS, 4)).ok_or(TRUNCATED)?;
    }
}

fn lz4(blocks: &[u8]) -> impl FillChunk {
    let mut decoder = lz4_flex::frame::FrameDecoder::new(blocks);
    move |out: &mut Vec<u8>| {
        let bytes = (&mut decoder).take(CHUNK_BYTES as u64).read_to_end(out)?;
        // A block may be empty.
        Ok(bytes > 0 || !decoder.get_ref().is_empty())
    }
}

/// Decodes concatenated frames up to the end of the input.
fn zstd(mut input: &[u8], limit: usize) -> impl FillChunk {
    let mut current: Option<ZstdFrame> = None;
    move |out: &mut Vec<u8>| {
        match &mut current {
            Some(frame) => {
                if !frame.read(&mut input, out, limit)? {
                    current = None;
                }
            }
            None if input.is_empty() => return Ok(false),
            None => current = ZstdFrame::begin(&mut input)?,
        }
        Ok(true)
    }
}

struct ZstdFrame {
    decoder: FrameDecoder,
    window: u64,
    has_content_size: bool,
    decompressed_bytes: u64,
}

impl ZstdFrame {
    /// Reads the header of a frame, or all of a skippable one.
    fn begin(input: &mut &[u8]) -> io::Result<Option<Self>> {
        let mut rest = *input;
        if u32::from_le_bytes(take(&mut rest)?) & !0xf == ZSTD_SKIPPABLE_MAGIC {
            let size = u32::from_le_bytes(take(&mut rest)?) as usize;
            *input = rest.get(size..).ok_or_else(|| invalid("a skippable frame is truncated"))?;
            return Ok(None);
        }
        let [descriptor, window_byte] = take(&mut rest)?;
        // A new decoder allocates its window only as it fills.
        let mut decoder = FrameDecoder::new();
        decoder.init(input).map_err(invalid)?;
        if descriptor & ZSTD_RESERVED != 0 {
            return Err(invalid("a zstd frame has its reserved bit set"));
        }
        let has_content_size = descriptor & ZSTD_CONTENT_SIZE != 0;
        let window = match descriptor & ZSTD_SINGLE_SEGMENT {
            // An exponent and a mantissa of three bits.
            0 => u64::from(8 + (window_byte & 7)) << (7 + (window_byte >> 3)),
            _ => decoder.content_size(),
        };
        Ok(Some(Self { decoder, window, has_content_size, decompressed_bytes: 0 }))
    }

    /// Appends the next bytes. Returns `false`, after checking the frame, if there are none.
    fn read(&mut self, input: &mut &[u8], out: &mut Vec<u8>, limit: usize) -> io::Result<bool> {
        let decoder = &mut self.decoder;
        while decoder.can_collect() == 0 && !decoder.is_finished() {
            // Streaming encoders declare a large window whatever the content size, so the limit
            // applies to the part of the window that may be in use.
            if self.window > limit as u64
                && decoder.blocks_decoded() >= limit / ZSTD_MAX_BLOCK_BYTES
            {
                return Err(too_large("the window of a zstd frame", limit));
            }
            let step = BlockDecodingStrategy::UptoBlocks(1);
            decoder.decode_blocks(&mut *input, step).map_err(invalid)?;
        }
        let bytes = decoder.take(CHUNK_BYTES as u64).read_to_end(out)?;
        self.decompressed_bytes += bytes as u64;
        if bytes > 0 {
            return Ok(true);
        }
        let checksum = decoder.get_checksum_from_data();
        if checksum.is_some() && checksum != decoder.get_calculated_checksum() {
            return Err(invalid("a zstd frame has a wrong content checksum"));
        }
        if self.has_content_size && decoder.content_size() != self.decompressed_bytes {
            return Err(invalid("a zstd frame has a wrong content size"));
        }
        Ok(false)
    }
}

fn take<const N: usize>(input: &mut &[u8]) -> io::Result<[u8; N]> {
    let (taken, rest) =
        input.split_first_chunk().ok_or_else(|| invalid("the stream is truncated"))?;
    *input = rest;
    Ok(*taken)
}

/// Compresses what `fill` produces, and appends it to `batch_header`. Fails once the output
/// exceeds `max_bytes`.
pub(crate) fn compress(
    batch_header: Vec<u8>,
    compression: Compression,
    max_bytes: usize,
    mut fill: impl FillChunk,
) -> io::Result<Vec<u8>> {
    let (output, mut failure) = (RefCell::new(batch_header), None);
    // The zstd encoder panics on I/O errors, so the source stores its error and reports the end of
    // the stream.
    let mut source = ChunkReader::new(|out: &mut Vec<u8>| {
        let fits = output.borrow().len() <= max_bytes;
        let filled =
            if fits { fill(out) } else { Err(too_large("the rewritten batch", max_bytes)) };
        Ok(filled.map_err(|error| failure = Some(error)).unwrap_or(false))
    });
    let mut sink = Sink(&output);
    match compression {
        Compression::None => drop(io::copy(&mut source, &mut sink)?),
        Compression::Gzip => {
            let mut encoder = GzEncoder::new(sink, flate2::Compression::default());
            io::copy(&mut source, &mut encoder)?;
            encoder.finish()?;
        }
        Compression::Snappy => {
            let (mut encoder, mut block) = (snap::raw::Encoder::new(), Vec::new());
            sink.write_all(XERIAL_HEADER)?;
            while (&mut source).take(CHUNK_BYTES as u64).read_to_end(&mut block)? > 0 {
                let compressed = encoder.compress_vec(&block)?;
                sink.write_all(&u32::try_from(compressed.len()).map_err(invalid)?.to_be_bytes())?;
                sink.write_all(&compressed)?;
                block.clear();
            }
        }
        Compression::Lz4 => {
            let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
            let mut encoder = FrameEncoder::with_frame_info(frame, sink);
            io::copy(&mut source, &mut encoder)?;
            encoder.finish()?;
        }
        Compression::Zstd => {
            ruzstd::encoding::compress(&mut source, sink, CompressionLevel::Fastest);
        }
        _ => return Err(io::ErrorKind::Unsupported.into()),
    }
    failure.map_or_else(|| Ok(output.into_inner()), Err)
}

/// The encoder's output buffer, shared with its source, which checks the size limit.
struct Sink<'a>(&'a RefCell<Vec<u8>>);

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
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

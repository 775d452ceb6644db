//! The least that a broker does for a codec: one call of its library for each batch or block, with
//! one context and one buffer for all batches. No record is parsed.
//!
//! `codec SEGMENT [gzip|snappy|lz4|zstd]` decompresses the batches of a segment file, or compresses
//! its uncompressed batches. It prints the seconds that this took, and the bytes that came out.

use core::error::Error;
use flate2::{Compress, Compression, Crc, Decompress, FlushCompress, FlushDecompress, Status};
use std::time::Instant;
use zstd::bulk::{Compressor, Decompressor};

type Result<T> = core::result::Result<T, Box<dyn Error>>;

const USAGE: &str = "usage: codec SEGMENT [gzip|snappy|lz4|zstd]";
/// The base offset and the length of a batch.
const PREFIX_BYTES: usize = 12;
/// The position of the byte of the attributes that names the codec.
const CODEC_POSITION: usize = 22;
const BATCH_HEADER_BYTES: usize = 61;
/// The headers of the frames that Kafka's Java producer writes.
const GZIP_HEADER_BYTES: usize = 10;
const SNAPPY_HEADER_BYTES: usize = 16;
const LZ4_HEADER_BYTES: usize = 7;
/// The flag of a header that also has the size of the content.
const LZ4_CONTENT_SIZE: u8 = 0x08;
/// That of the example broker.
const GZIP_LEVEL: Compression = Compression::new(7);
/// The bit of an LZ4 block's size that marks it as stored without compression.
const LZ4_UNCOMPRESSED: u32 = 1 << 31;

struct Codecs {
    inflate: Decompress,
    deflate: Compress,
    snappy: snap::raw::Encoder,
    zstd: (Decompressor<'static>, Compressor<'static>),
    out: Vec<u8>,
}

fn take<'a>(input: &mut &'a [u8], len: usize) -> Result<&'a [u8]> {
    Ok(input.split_off(..len).ok_or("the input is truncated")?)
}

/// Computes a gzip member's checksum, once the stream has ended.
fn finish_gzip(status: Status, records: Option<&[u8]>) -> Result<()> {
    let mut crc = Crc::new();
    crc.update(records.filter(|_| status == Status::StreamEnd).ok_or("a batch is too large")?);
    core::hint::black_box(crc.sum());
    Ok(())
}

impl Codecs {
    fn decompress(&mut self, codec: u8, mut input: &[u8]) -> Result<usize> {
        let (input, out, mut bytes) = (&mut input, &mut *self.out, 0);
        match codec {
            0 => {}
            1 => {
                take(input, GZIP_HEADER_BYTES)?;
                self.inflate.reset(false);
                let status = self.inflate.decompress(input, out, FlushDecompress::Finish)?;
                bytes = self.inflate.total_out().try_into()?;
                finish_gzip(status, out.get(..bytes))?;
            }
            2 => {
                take(input, SNAPPY_HEADER_BYTES)?;
                while !input.is_empty() {
                    let len = u32::from_be_bytes(take(input, 4)?.try_into()?);
                    bytes +=
                        snap::raw::Decoder::new().decompress(take(input, len as usize)?, out)?;
                }
            }
            3 => {
                let has_size = input.get(4).is_some_and(|flags| flags & LZ4_CONTENT_SIZE != 0);
                take(input, LZ4_HEADER_BYTES + if has_size { size_of::<u64>() } else { 0 })?;
                while let size @ 1.. = u32::from_le_bytes(take(input, 4)?.try_into()?) {
                    let block = take(input, (size & !LZ4_UNCOMPRESSED) as usize)?;
                    bytes += match size & LZ4_UNCOMPRESSED {
                        0 => lz4_flex::block::decompress_into(block, out)?,
                        _ => block.len(),
                    };
                }
            }
            4 => bytes = self.zstd.0.decompress_to_buffer(input, out)?,
            _ => return Err("a batch has an unknown codec".into()),
        }
        Ok(bytes)
    }

    fn compress(&mut self, codec: &str, input: &[u8]) -> Result<usize> {
        let out = &mut *self.out;
        Ok(match codec {
            "gzip" => {
                self.deflate.reset();
                finish_gzip(
                    self.deflate.compress(input, out, FlushCompress::Finish)?,
                    Some(input),
                )?;
                self.deflate.total_out().try_into()?
            }
            "snappy" => self.snappy.compress(input, out)?,
            "lz4" => lz4_flex::block::compress_into(input, out)?,
            "zstd" => self.zstd.1.compress_to_buffer(input, out)?,
            _ => return Err(USAGE.into()),
        })
    }
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (segment, to) = (std::fs::read(arguments.next().ok_or(USAGE)?)?, arguments.next());
    let mut codecs = Codecs {
        inflate: Decompress::new(false),
        deflate: Compress::new(GZIP_LEVEL, false),
        snappy: snap::raw::Encoder::new(),
        zstd: (Decompressor::new()?, Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL)?),
        out: vec![1; 4 << 20],
    };
    let (mut rest, mut bytes, began) = (segment.as_slice(), 0, Instant::now());
    while let Some(&[.., a, b, c, d]) = rest.first_chunk::<PREFIX_BYTES>() {
        let mut batch = take(&mut rest, PREFIX_BYTES + u32::from_be_bytes([a, b, c, d]) as usize)?;
        let header = take(&mut batch, BATCH_HEADER_BYTES)?;
        bytes += match &to {
            Some(codec) => codecs.compress(codec, batch)?,
            None => codecs.decompress(header.get(CODEC_POSITION).map_or(0, |it| it & 7), batch)?,
        };
    }
    println!("{} {bytes}", began.elapsed().as_secs_f64());
    Ok(())
}

//! The codec for compressed batches, which depends on the feature `codecs`, and the limit on its work.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::Cell;

use crate::broker::{LogError, LogValidator, RecordCodec, RecordSummary};
use crate::codec::{Compression, RecordBatch};
#[cfg(not(feature = "codecs"))]
use crate::error_code::ErrorCode;
use crate::log::{Decoder, StreamCodec, TopicConfig};

/// After how many decompressed bytes a poll starts on no further batch. A kilobyte can expand to that.
const POLL_BYTES: usize = 32 << 20;

/// The memory of a decoder: the largest window of zstd that Kafka reads.
const SCAN_LIMIT_BYTES: usize = 128 << 20;
/// The size of a record that is re-encoded. That takes several copies, and only a topic config asks for it.
const ENCODE_LIMIT_BYTES: usize = 32 << 20;

/// A codec that counts its work.
#[derive(Debug, Default)]
pub(super) struct MeteredCodec {
    bytes: usize,
}

impl MeteredCodec {
    pub(super) const fn is_exhausted(&self) -> bool {
        self.bytes >= POLL_BYTES
    }

    /// Calls `work` with the codec for the cleaner, if there is one.
    pub(super) fn with_stream_codec<T>(
        &mut self,
        work: impl FnOnce(Option<&dyn StreamCodec>) -> T,
    ) -> T {
        #[cfg(feature = "codecs")]
        let codecs = codec(SCAN_LIMIT_BYTES);
        #[cfg(feature = "codecs")]
        let codec = Some::<&dyn StreamCodec>(&codecs);
        #[cfg(not(feature = "codecs"))]
        let codec = None;
        let bytes = Cell::from_mut(&mut self.bytes);
        let metered = codec.map(|codec| MeteredStreams { codec, bytes });
        work(metered.as_ref().map(|it| -> &dyn StreamCodec { it }))
    }
}

struct MeteredStreams<'a> {
    codec: &'a dyn StreamCodec,
    bytes: &'a Cell<usize>,
}

impl StreamCodec for MeteredStreams<'_> {
    fn decompress<'a>(&'a self, compression: Compression, compressed: &'a [u8]) -> Decoder<'a> {
        let mut decoder = self.codec.decompress(compression, compressed);
        Box::new(move |out| {
            let before = out.len();
            let has_more = decoder(out);
            self.bytes.set(self.bytes.get().saturating_add(out.len().saturating_sub(before)));
            has_more
        })
    }

    fn compress(
        &self,
        compression: Compression,
        out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String> {
        self.codec.compress(compression, out, fill)
    }

    fn record_bytes_max(&self) -> usize {
        self.codec.record_bytes_max()
    }
}

impl RecordCodec for MeteredCodec {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        each: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let scanned = codec(SCAN_LIMIT_BYTES).scan(batch, &mut |record| {
            self.bytes = self.bytes.saturating_add(record.size_bytes);
            each(record)
        });
        // The record that has failed may have had any size.
        scanned.inspect_err(|_| self.bytes = POLL_BYTES)
    }

    fn encode(&mut self, batch: &RecordBatch<'_>, to: Compression) -> Result<Vec<u8>, LogError> {
        codec(ENCODE_LIMIT_BYTES).encode(batch, to)
    }
}

/// The validator of a topic, which knows the limit of the cleaner's codec.
pub(super) fn validator_of(config: &TopicConfig) -> LogValidator {
    LogValidator { max_compacted_record_bytes: SCAN_LIMIT_BYTES, ..config.into() }
}

/// Fails for a topic each of whose batches would be refused.
pub(super) fn check_compression(config: &TopicConfig) -> Result<(), &'static str> {
    let compression = LogValidator::from(config).compression;
    if cfg!(feature = "codecs") || compression.is_none_or(|it| it == Compression::None) {
        return Ok(());
    }
    Err("This broker is built without compression codecs, so compression.type must be producer or \
         uncompressed.")
}

/// Batches are streamed, up to the codecs' own limit of 2 GiB. Kafka has no lower one, and most producers
/// fail the records of a batch that is refused as too large.
#[cfg(feature = "codecs")]
fn codec(limit_bytes: usize) -> crate::codecs::Codecs {
    crate::codecs::Codecs::new(limit_bytes).with_decompressed_bytes_max(usize::MAX)
}

#[cfg(not(feature = "codecs"))]
fn codec(_: usize) -> impl RecordCodec {
    NoCodec
}

#[cfg(not(feature = "codecs"))]
struct NoCodec;

#[cfg(not(feature = "codecs"))]
impl RecordCodec for NoCodec {
    fn scan(
        &mut self,
        _: &RecordBatch<'_>,
        _: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let reason = "this broker is built without compression codecs";
        Err(LogError::Invalid { code: ErrorCode::UnsupportedCompressionType, reason })
    }

    fn encode(&mut self, batch: &RecordBatch<'_>, to: Compression) -> Result<Vec<u8>, LogError> {
        if to == Compression::None {
            let reason = "the records need consecutive offsets";
            return Err(LogError::Invalid { code: ErrorCode::InvalidRecord, reason });
        }
        self.scan(batch, &mut |_| Ok(())).map(|()| Vec::new())
    }
}

//! The codec for compressed batches, which depends on the feature `codecs`.

use crate::broker::{LogValidator, RecordCodec};
use crate::codec::Compression;
use crate::log::TopicConfig;
#[cfg(not(feature = "codecs"))]
use {
    crate::broker::{LogError, RecordSummary},
    crate::codec::RecordBatch,
    crate::error_code::ErrorCode,
    alloc::vec::Vec,
};

/// Fails for a topic each of whose batches would be refused.
pub(super) fn check_compression(config: &TopicConfig) -> Result<(), &'static str> {
    let compression = LogValidator::from(config).compression;
    if cfg!(feature = "codecs") || compression.is_none_or(|it| it == Compression::None) {
        return Ok(());
    }
    Err("This broker is built without compression codecs, so compression.type must be producer or \
         uncompressed.")
}

pub(super) fn codec() -> impl RecordCodec {
    #[cfg(feature = "codecs")]
    return crate::codecs::Codecs::default();
    #[cfg(not(feature = "codecs"))]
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

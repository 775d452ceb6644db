//! A codec for the tests of batches that are encoded again.

use kafka_coordination::producer::{
    Compression, LogError, RecordBatch, RecordCodec, RecordSummary,
};

/// A codec that encodes the records of every batch as the same fixed bytes.
pub(crate) struct FixedCodec(pub(crate) Vec<u8>);

impl RecordCodec for FixedCodec {
    fn scan(
        &mut self,
        _: &RecordBatch<'_>,
        _: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        panic!("the batch is not compressed")
    }

    fn encode(&mut self, _: &RecordBatch<'_>, _: Compression) -> Result<Vec<u8>, LogError> {
        Ok(self.0.clone())
    }
}

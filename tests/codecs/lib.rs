//! The public API of `codecs`: it stores the batches that Apache Kafka 4.4.0 stores and its consumers
//! can read, and no batch takes more memory or work than the limits allow.

#![allow(
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod batches;
mod decoding;
mod encoding;
mod limits;

use batches::{MIB, NOW, two_records};
use kafka_coordination::broker::{LogValidator, PartitionLog};
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::{Attempt, Compression, ProducerConfig};
use kafka_coordination::{ErrorCode, TopicPartition};
use lz4_flex::frame::{FrameEncoder, FrameInfo};
use std::io::Write;

/// Codecs for batches of any decompressed size, with 4 MiB of memory.
const STREAMING: Codecs = Codecs::new(4 * MIB).with_decompressed_bytes_max(usize::MAX);

/// Validates a batch for a topic with this `compression.type`, and returns the stored bytes.
fn store_with(
    mut codecs: Codecs,
    compression: Option<Compression>,
    batch: impl AsRef<[u8]>,
) -> Result<Vec<u8>, ErrorCode> {
    let mut validator = LogValidator::default();
    validator.compression = compression;
    // Only the codecs limit the size.
    validator.max_message_bytes = usize::MAX;
    let valid = validator.validate_with(batch.as_ref(), 12, NOW, &mut codecs)?;
    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), ProducerConfig::default());
    log.set_leader_epoch(Some(0));
    let mut stored = Vec::new();
    let appended = log.append(&valid, Attempt::WITHOUT_CONNECTION, None, NOW, |batch| {
        stored = batch.parts().concat();
        Ok(())
    });
    appended.map(|_| stored).map_err(|error| error.code())
}

/// Stores a batch in a topic that keeps the producer's compression.
fn store(batch: impl AsRef<[u8]>) -> Result<Vec<u8>, ErrorCode> {
    store_with(STREAMING, None, batch)
}

fn store_as(compression: Compression, batch: impl AsRef<[u8]>) -> Result<Vec<u8>, ErrorCode> {
    store_with(STREAMING, Some(compression), batch)
}

/// An LZ4 frame of [`two_records`].
fn lz4(frame: FrameInfo) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(&two_records()).unwrap();
    encoder.finish().unwrap()
}

/// A Zstandard frame whose blocks have 500 bytes, so that they fit any window.
fn zstd_in_small_blocks(records: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 0).unwrap();
    for block in records.chunks(500) {
        encoder.write_all(block).unwrap();
        encoder.flush().unwrap();
    }
    encoder.finish().unwrap()
}

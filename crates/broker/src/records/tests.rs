//! The memory that the broker gives to the codecs, and batches for other tests.

#[path = "../../../../tests/codecs/batches.rs"]
mod batches;

pub(crate) use batches::{NOW, barely_compressible, decompressed, header, one_record, put_signed};

use crate::args::Args;
use crate::config::{BrokerDefaults, ConfigOverrides, TopicConfig};
use crate::memory::Limits;
use crate::memory::codec::CodecMemory;
use crate::records::{Codec, ReservingCodec, batch_fields};
use batches::{CODECS, MIB, batch, compressed, record_prefix, two_records, zstd_batch_of_zeros};
use kafka_coordination::broker::{LogValidator, PartitionLog, RecordCodec};
use kafka_coordination::producer::Compression::{self, Snappy};
use kafka_coordination::producer::{
    Attempt, BatchHeader, ProducerConfig, RecordBatch, TimestampType, encode_records,
};
use kafka_coordination::{ErrorCode, TopicPartition};

/// Compresses the records of an uncompressed batch, and keeps the rest of its header.
pub(crate) fn compressed_batch(uncompressed: &[u8], compression: Compression) -> Vec<u8> {
    let (fields, records) = uncompressed.split_at(batch_fields::HEADER_BYTES);
    let mut bytes = [fields, &compressed(compression, records)].concat();
    let (_, id) = CODECS.into_iter().zip(1..).find(|(it, _)| *it == compression).unwrap();
    batch_fields::set_attributes(&mut bytes, batch_fields::COMPRESSION_MASK, id);
    batch_fields::set_length_and_crc(&mut bytes);
    bytes
}

/// Validates a batch for a topic with these configs on a broker with a memory limit of 8 MiB.
/// Returns the stored bytes.
pub(crate) fn validate_and_append(
    configs: &[(&str, &str)],
    batch: impl AsRef<[u8]>,
) -> Result<Vec<u8>, ErrorCode> {
    let args = Args { memory_bytes: Some(8 * MIB), ..Args::default() };
    let overrides: ConfigOverrides =
        configs.iter().map(|(name, it)| ((*name).into(), (*it).into())).collect();
    let validator = TopicConfig::new(&BrokerDefaults::of(&args), overrides).unwrap().validator;
    let limits = Limits::of(&args);
    let memory = CodecMemory::new(limits.codecs);
    let mut record_codec = ReservingCodec::new(Codec(limits.decompression), &memory);
    let valid = validator.validate_with(batch.as_ref(), 12, NOW, &mut record_codec);
    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), ProducerConfig::default());
    log.set_leader_epoch(Some(0));
    let mut stored = Vec::new();
    let appended = log.append(
        &valid.map_err(|error| error.code())?,
        Attempt::WITHOUT_CONNECTION,
        None,
        NOW,
        |batch| {
            stored = batch.parts().concat();
            Ok(())
        },
    );
    appended.map(|_| stored).map_err(|error| error.code())
}

#[test]
fn the_log_append_time_flag_is_cleared_on_a_create_time_topic() {
    let mut sent = batch(Compression::None, 2, &two_records());
    batch_fields::set_attributes(
        &mut sent,
        batch_fields::LOG_APPEND_TIME_FLAG,
        batch_fields::LOG_APPEND_TIME_FLAG,
    );
    batch_fields::set_length_and_crc(&mut sent);
    assert_eq!(
        header(&validate_and_append(&[], &sent).unwrap()).timestamp_type,
        TimestampType::CreateTime
    );
    let result = validate_and_append(&[("message.timestamp.type", "LogAppendTime")], sent);
    assert_eq!(result.map(drop), Err(ErrorCode::InvalidTimestamp));
}

#[test]
fn memory_bytes_limits_the_window_and_not_the_decompressed_size() {
    let validate =
        |window_log| validate_and_append(&[], zstd_batch_of_zeros(window_log, 65, MIB)).map(drop);
    assert_eq!(validate(22), Ok(()));
    assert_eq!(validate(23), Err(ErrorCode::MessageTooLarge));
}

#[test]
fn a_compacted_topic_refuses_a_record_that_it_would_store_compressed_and_cannot_hold() {
    let limit = Limits::of(&Args { memory_bytes: Some(8 * MIB), ..Args::default() }).decompression;
    let validate = |policy, is_compressed, compression, value_bytes| {
        let record = (&b"key"[..], Some(&vec![0; value_bytes][..]));
        let mut sent = encode_records(BatchHeader::new(NOW), [record]).unwrap();
        if is_compressed {
            sent = compressed_batch(&sent, Compression::Gzip);
        }
        let configs = [
            ("cleanup.policy", policy),
            ("compression.type", compression),
            ("max.message.bytes", "9000000"),
        ];
        validate_and_append(&configs, sent).map(drop)
    };
    // The other fields of the record have 12 bytes.
    let (fits, too_large) = (limit - 12, limit - 11);
    for (is_compressed, compression) in [(true, "producer"), (false, "gzip")] {
        let refused = Err(ErrorCode::MessageTooLarge);
        assert_eq!(validate("compact", is_compressed, compression, too_large), refused);
        assert_eq!(validate("compact", is_compressed, compression, fits), Ok(()));
        assert_eq!(validate("delete", is_compressed, compression, too_large), Ok(()));
    }
    assert_eq!(validate("compact", false, "producer", too_large), Ok(()));
}

#[test]
fn the_error_for_a_batch_over_the_limit_names_the_flag() {
    let sent = zstd_batch_of_zeros(23, 2, MIB);
    let memory = CodecMemory::new(usize::MAX);
    let mut codec = ReservingCodec::new(Codec(MIB), &memory);
    let error = LogValidator::default().validate_with(&sent, 12, NOW, &mut codec).unwrap_err();
    assert!(error.to_string().contains("--memory-bytes"), "{error}");
}

#[test]
fn a_batch_reserves_the_memory_that_it_needs() {
    let memory = CodecMemory::new(usize::MAX);
    let reserved_by = |sent: &[u8]| {
        let (mut codec, mut reserved) = (ReservingCodec::new(Codec(4 * MIB), &memory), 0);
        let scanned = codec.scan(&RecordBatch::read(sent).unwrap(), &mut |_| {
            reserved = reserved.max(memory.used());
            Ok(())
        });
        assert_eq!((scanned, memory.used()), (Ok(()), 0));
        reserved
    };
    for codec in CODECS {
        assert_eq!(reserved_by(&batch(codec, 2, &compressed(codec, &two_records()))), 0);
    }
    assert_eq!(reserved_by(&zstd_batch_of_zeros(21, 3, MIB)), 2 * MIB);
    assert_eq!(reserved_by(&zstd_batch_of_zeros(27, 3, MIB)), 4 * MIB);
    let large = [record_prefix(0, MIB), vec![0; MIB + 1]].concat();
    let block = snap::raw::Encoder::new().compress_vec(&large).unwrap();
    assert_eq!(reserved_by(&batch(Snappy, 1, &block)), large.len());

    // A batch that has grown keeps that memory until it is appended.
    let (sent, mut validator) = (zstd_batch_of_zeros(21, 1, 500_000), LogValidator::default());
    validator.compression = Some(Compression::None);
    let mut codec = ReservingCodec::new(Codec(4 * MIB), &memory);
    let _valid = validator.validate_with(&sent, 12, NOW, &mut codec).unwrap();
    assert!((499_000..501_000).contains(&memory.used()), "{}", memory.used());
    drop(codec);
    assert_eq!(memory.used(), 0);
}

//! Each limit of `LogValidator`, at the last size that it takes and at the first that it refuses.

use super::batches::{NOW, encode, header};
use super::receive;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{BatchHeader, Compression, LogValidator, ProducerConnection};

/// The size of the middle record of `batch`. Its timestamp takes one byte more than the others'.
const LARGEST_RECORD: usize = 13;

fn batch(compression: Compression) -> Vec<u8> {
    let header =
        BatchHeader { compression, max_timestamp: NOW.saturating_add(100), ..header(7, 0, 3) };
    encode(header, &[(0, 0, true), (1, 100, true), (2, 0, true)])
}

fn error(compression: Compression, configure: impl FnOnce(&mut LogValidator)) -> Option<ErrorCode> {
    let mut config = LogValidator::default();
    configure(&mut config);
    receive(&mut ProducerConnection::new(), &config, batch(compression)).err().map(|it| it.code())
}

#[test]
fn a_batch_must_fit_into_a_message_and_into_a_segment() {
    for compression in [Compression::None, Compression::Gzip] {
        let size = batch(compression).len();
        let message =
            [size, size - 1].map(|max| error(compression, |it| it.max_message_bytes = max));
        assert_eq!(message, [None, Some(ErrorCode::MessageTooLarge)]);
        let segment = [size, size - 1].map(|max| error(compression, |it| it.segment_bytes = max));
        assert_eq!(segment, [None, Some(ErrorCode::RecordListTooLarge)]);
    }
}

#[test]
fn only_a_compressed_record_is_limited_by_its_decompressed_size() {
    let limited =
        |compression, max| error(compression, |it| it.max_decompressed_message_bytes = max);
    assert_eq!(limited(Compression::Gzip, LARGEST_RECORD), None);
    assert_eq!(limited(Compression::Gzip, LARGEST_RECORD - 1), Some(ErrorCode::InvalidRecord));
    assert_eq!(limited(Compression::None, 0), None);
}

#[test]
fn a_compacted_topic_refuses_a_compressed_record_that_its_cleaner_cannot_hold() {
    let limited = |is_compacted, compression, max| {
        error(compression, |it| {
            (it.is_compacted, it.max_compacted_record_bytes) = (is_compacted, max);
        })
    };
    let too_large = Some(ErrorCode::MessageTooLarge);
    assert_eq!(limited(true, Compression::Gzip, LARGEST_RECORD), None);
    assert_eq!(limited(true, Compression::Gzip, LARGEST_RECORD - 1), too_large);
    assert_eq!(limited(true, Compression::None, 0), None);
    assert_eq!(limited(false, Compression::Gzip, 0), None);

    // The compression that counts is the one in which the topic stores the batch.
    let recompressed = error(Compression::None, |it| {
        (it.is_compacted, it.max_compacted_record_bytes) = (true, LARGEST_RECORD - 1);
        it.compression = Some(Compression::Gzip);
    });
    assert_eq!(recompressed, too_large);
}

#[test]
fn a_response_lists_the_first_ten_thousand_invalid_records() {
    let mut config = LogValidator::default();
    config.is_compacted = true;
    let records: Vec<_> = (0..10_001).map(|offset| (offset, 0, false)).collect();
    let bytes = encode(header(7, 0, 10_001), &records);
    let error = receive(&mut ProducerConnection::new(), &config, bytes).unwrap_err();
    assert!(error.record_errors().iter().map(|it| it.index).eq(0..10_000));
}

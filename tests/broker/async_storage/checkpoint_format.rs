//! The bytes of a checkpoint, against an encoder of version 1 that can write any content.

use super::fixtures::{OFFSETS, ORDERS};
use crate::replica::NOW;
use kafka_coordination::TopicPartition;
use kafka_coordination::broker::{AbortedTransaction, CheckpointError, PartitionLog};
use kafka_coordination::producer::{
    BatchHeader, BatchWindow, CachedBatch, ProducerEntry, RecordBatch, encode_records,
};

/// The offset, the producer for which the record is pending or -1, and the key.
type Record = (i64, i64, &'static [u8]);

const VALUE: &[u8] = b"value";
const OFFSETS_AROUND: [i64; 7] = [i64::MIN, -1, 0, 1, 2, 3, i64::MAX];

#[derive(Debug, Default)]
struct Content {
    topic: &'static str,
    start_offset: i64,
    offset: i64,
    producers: Vec<(i64, ProducerEntry)>,
    aborted: Vec<AbortedTransaction>,
    records: Vec<Record>,
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as i32).to_be_bytes(), bytes].concat()
}

fn with_header(body: &[u8]) -> Vec<u8> {
    [&[0, 1], &crc32c::crc32c(body).to_be_bytes()[..], body].concat()
}

fn read(topic: &str, partition: i32, bytes: &[u8]) -> Result<PartitionLog, CheckpointError> {
    PartitionLog::from_checkpoint(
        TopicPartition::new(topic, partition),
        <_>::default(),
        Some(bytes),
    )
}

fn write(log: &PartitionLog) -> Vec<u8> {
    log.begin_checkpoint().unwrap().poll(log).unwrap().unwrap().to_vec()
}

impl Content {
    /// An empty log that ends at offset 3.
    fn of(topic: &'static str) -> Self {
        Self { topic, offset: 3, ..Self::default() }
    }

    fn body(&self) -> Vec<u8> {
        let mut body = with_length(self.topic.as_bytes());
        body.extend(7_i32.to_be_bytes());
        body.extend(self.start_offset.to_be_bytes());
        body.extend(self.offset.to_be_bytes());
        body.extend((self.producers.len() as i32).to_be_bytes());
        for (id, entry) in &self.producers {
            body.extend(id.to_be_bytes());
            body.extend(NOW.as_millis().to_be_bytes());
            body.extend(with_length(&entry.to_bytes()));
        }
        body.extend((self.aborted.len() as i32).to_be_bytes());
        body.extend(self.aborted.iter().flat_map(AbortedTransaction::to_bytes));
        body.extend((self.records.len() as i32).to_be_bytes());
        for (offset, producer_id, key) in &self.records {
            body.extend(offset.to_be_bytes());
            body.extend(producer_id.to_be_bytes());
            body.extend([key, VALUE].into_iter().flat_map(with_length));
        }
        body
    }

    /// Valid content is read without a loss, and any other is corrupt.
    #[track_caller]
    fn assert_valid_if(&self, is_valid: bool) {
        let bytes = with_header(&self.body());
        match read(self.topic, 7, &bytes) {
            Ok(log) => assert!(is_valid && write(&log) == bytes, "{self:?}"),
            Err(CheckpointError::Corrupt { .. }) => assert!(!is_valid, "{self:?}"),
            Err(error) => panic!("{error}"),
        }
    }
}

fn pairs() -> impl Iterator<Item = [i64; 2]> {
    OFFSETS_AROUND.into_iter().flat_map(|first| OFFSETS_AROUND.map(|second| [first, second]))
}

const fn aborted_at(last_offset: i64) -> AbortedTransaction {
    AbortedTransaction { producer_id: 1, first_offset: 0, last_offset, last_stable_offset: 0 }
}

/// A producer with one batch of one record.
fn producer(offset: i64, transaction: Option<i64>) -> ProducerEntry {
    let mut window = BatchWindow::EMPTY;
    let batch =
        CachedBatch { last_sequence: 0, last_offset: offset, offset_delta: 0, timestamp: NOW };
    window.push(batch);
    ProducerEntry::new(0, -1, NOW, transaction, window)
}

#[test]
fn a_checkpoint_does_not_start_below_zero_or_after_its_offset() {
    for [start_offset, offset] in pairs() {
        let content = Content { start_offset, offset, ..Content::of(ORDERS) };
        content.assert_valid_if(0 <= start_offset && start_offset <= offset);
    }
}

#[test]
fn the_markers_and_the_records_of_a_checkpoint_ascend_below_its_offset() {
    for [first, second] in pairs() {
        let is_valid = 0 <= first && first < second && second < 3;
        let aborted = [first, second].map(aborted_at);
        Content { aborted: aborted.into(), ..Content::of(ORDERS) }.assert_valid_if(is_valid);
        let records: Vec<Record> = vec![(first, -1, b"a"), (second, 1, b"a")];
        Content { records: records.clone(), ..Content::of(OFFSETS) }.assert_valid_if(is_valid);
        Content { records, ..Content::of(ORDERS) }.assert_valid_if(false);
    }
}

#[test]
fn the_producers_of_a_checkpoint_are_distinct_and_below_its_offset() {
    let assert_valid_if = |producers: &[_], is_valid| {
        Content { producers: producers.into(), ..Content::of(ORDERS) }.assert_valid_if(is_valid);
    };
    for [first, second] in pairs().filter(|it| it[1] >= 0) {
        let is_below = (0..3).contains(&first) && second < 3;
        assert_valid_if(&[(1, producer(first, Some(second)))], is_below);
        let producers = [(1, producer(first, Some(first))), (2, producer(second, Some(second)))];
        assert_valid_if(&producers, is_below && first != second);
    }
    for [first, second] in pairs().filter(|it| it[0] <= it[1]) {
        let producers = [(first, producer(0, None)), (second, producer(1, None))];
        assert_valid_if(&producers, 0 <= first && first != second);
    }
}

#[test]
fn a_coordinators_checkpoint_has_the_last_committed_and_the_pending_record_of_a_key() {
    for topic in [OFFSETS, "__transaction_state"] {
        let partition = TopicPartition::new(topic, 7);
        let mut log = PartitionLog::from_checkpoint(partition, <_>::default(), None).unwrap();
        let committed = BatchHeader::new(NOW);
        let pending = BatchHeader {
            producer_id: 1,
            producer_epoch: 0,
            base_sequence: 0,
            is_transactional: true,
            ..committed
        };
        for (base_offset, header) in (0..).zip([committed, committed, pending]) {
            let header = BatchHeader { base_offset, ..header };
            let bytes = encode_records(header, [(&b"a"[..], Some(VALUE))]).unwrap();
            log.replay(&RecordBatch::read(&bytes).unwrap(), NOW).unwrap();
        }
        log.advance_high_watermark(3);
        let expected = Content {
            producers: vec![(1, producer(2, Some(2)))],
            records: vec![(1, -1, b"a"), (2, 1, b"a")],
            ..Content::of(topic)
        };
        assert_eq!(write(&log), with_header(&expected.body()));
    }
}

#[test]
fn only_a_coordinators_log_needs_all_of_its_records_for_a_checkpoint() {
    for topic in [ORDERS, OFFSETS] {
        let partition = || TopicPartition::new(topic, 7);
        let mut trimmed = PartitionLog::from_checkpoint(partition(), <_>::default(), None).unwrap();
        trimmed.advance_start_offset(1);
        for log in [trimmed, PartitionLog::new(partition(), <_>::default())] {
            assert_eq!(log.begin_checkpoint().is_ok(), topic == ORDERS);
        }
    }
}

#[test]
fn only_the_whole_bytes_of_the_partitions_own_checkpoint_are_read() {
    let content = Content {
        producers: vec![(1, producer(2, None))],
        aborted: vec![aborted_at(0)],
        records: vec![(1, -1, b"a")],
        ..Content::of(OFFSETS)
    };
    content.assert_valid_if(true);
    let body = content.body();
    let bytes = with_header(&body);
    let is_corrupt = |topic, partition, bytes: &[u8]| {
        matches!(read(topic, partition, bytes), Err(CheckpointError::Corrupt { .. }))
    };
    assert!(is_corrupt(OFFSETS, 8, &bytes) && is_corrupt("__transaction_state", 7, &bytes));
    assert!(is_corrupt(OFFSETS, 7, &with_header(&[&body[..], &[0]].concat())));
    for length in 0..body.len() {
        assert!(is_corrupt(OFFSETS, 7, &with_header(&body[..length])), "{length}");
        assert!(is_corrupt(OFFSETS, 7, &bytes[..length]), "{length}");
    }
    for position in 2..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[position] ^= 1;
        assert!(is_corrupt(OFFSETS, 7, &damaged), "{position}");
    }
    let with_version = |version: i16| [&version.to_be_bytes(), &bytes[2..]].concat();
    // No release has written these, and a host keeps the checkpoint of a later one.
    assert!([-1, 0].iter().all(|it| is_corrupt(OFFSETS, 7, &with_version(*it))));
    let later = read(OFFSETS, 7, &with_version(2));
    assert_eq!(later.unwrap_err(), CheckpointError::Version { version: 2 });
}

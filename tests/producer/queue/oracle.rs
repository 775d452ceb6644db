//! What a queue must report, computed from the whole history of its log, and what consumers make of a fetch.

use super::{Disk, split};
use kafka_coordination::producer::{
    AbortedTransaction, BatchHeader, Content, EndMarker, MarkerKind, RecordBatch,
};
use std::collections::BTreeMap;

/// A row of `DescribeProducers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) epoch: i16,
    pub(super) last_sequence: i32,
    pub(super) transaction: Option<i64>,
}

pub(super) struct Oracle {
    pub(super) producers: BTreeMap<i64, Row>,
    /// The header of the first batch of each aborted transaction, by the offset of its marker.
    pub(super) aborted: BTreeMap<i64, BatchHeader>,
    pub(super) last_stable_offset: i64,
}

impl Oracle {
    /// Panics unless each producer's batches, of one record each, are stored once and in order.
    /// The queue cannot know of a transaction's batches below `known_from`.
    pub(super) fn of(disk: &Disk, known_from: i64) -> Self {
        let (mut producers, mut aborted) = (BTreeMap::new(), BTreeMap::new());
        let mut stable = disk.high_watermark;
        for (header, bytes) in disk.batches.iter().filter(|it| it.0.producer_id >= 0) {
            let new = Row { epoch: header.producer_epoch, last_sequence: -1, transaction: None };
            let row = producers.entry(header.producer_id).or_insert(new);
            assert!(row.epoch <= new.epoch, "a fenced batch is stored: {header:?}");
            if row.epoch < new.epoch {
                *row = Row { transaction: row.transaction, ..new };
            }
            if !header.is_control {
                row.last_sequence += 1;
                assert_eq!(header.base_sequence, row.last_sequence, "{header:?}");
                if header.is_transactional && header.base_offset >= known_from {
                    row.transaction.get_or_insert(header.base_offset);
                }
            } else if let Some(first_offset) = row.transaction.take() {
                if header.base_offset >= disk.high_watermark {
                    stable = stable.min(first_offset);
                }
                let content = RecordBatch::read(bytes).unwrap().producer_batch().unwrap().content;
                if matches!(content, Content::Marker(EndMarker { kind: MarkerKind::Abort, .. })) {
                    let first = disk.batches[usize::try_from(first_offset).unwrap()].0;
                    aborted.insert(header.base_offset, first);
                }
            }
        }
        let stable = producers.values().filter_map(|it| it.transaction).fold(stable, i64::min);
        Self { producers, aborted, last_stable_offset: stable.max(disk.start) }
    }

    pub(super) fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let mut later = self.aborted.range(batch.base_offset..).map(|it| it.1);
        later.any(|it| it.producer_id == batch.producer_id && it.base_offset <= batch.base_offset)
    }
}

/// The base offsets of the batches that consumers deliver. An abort marker uses up one begun entry of its
/// producer in librdkafka, and all in Java's consumer.
pub(super) fn delivered(bytes: &[u8], aborted: &[AbortedTransaction]) -> Vec<i64> {
    let [librdkafka, java] = [1, usize::MAX].map(|used| {
        let (mut listed, mut offsets) = (aborted.to_vec(), Vec::new());
        for batch in split(bytes) {
            let header = batch.header();
            let has_begun = |it: &AbortedTransaction| {
                it.producer_id == header.producer_id && it.first_offset <= header.last_offset()
            };
            match batch.producer_batch().unwrap().content {
                Content::Marker(EndMarker { kind: MarkerKind::Abort, .. }) => {
                    listed.extract_if(.., |it| has_begun(it)).take(used).for_each(drop);
                }
                Content::Data { .. } if !listed.iter().any(has_begun) => {
                    offsets.push(header.base_offset);
                }
                _ => {}
            }
        }
        offsets
    });
    assert_eq!(librdkafka, java, "the consumers differ");
    java
}

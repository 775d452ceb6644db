//! What a queue must report, computed from the whole history of its log.

use super::Disk;
use kafka_coordination::producer::{Content, EndMarker, MarkerKind, RecordBatch};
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
    pub(super) aborted: BTreeMap<i64, i64>,
    pub(super) last_stable_offset: i64,
}

impl Oracle {
    /// Panics unless each producer's batches, of one record each, are stored once and in order.
    pub(super) fn of(disk: &Disk) -> Self {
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
                row.transaction = row
                    .transaction
                    .or_else(|| header.is_transactional.then_some(header.base_offset));
            } else if let Some(first_offset) = row.transaction.take() {
                if header.base_offset >= disk.high_watermark {
                    stable = stable.min(first_offset);
                }
                let content = RecordBatch::read(bytes).unwrap().producer_batch().unwrap().content;
                if matches!(content, Content::Marker(EndMarker { kind: MarkerKind::Abort, .. })) {
                    aborted.insert(header.base_offset, first_offset);
                }
            }
        }
        let stable = producers.values().filter_map(|it| it.transaction).fold(stable, i64::min);
        Self { producers, aborted, last_stable_offset: stable.max(disk.start) }
    }
}

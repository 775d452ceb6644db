//! What compaction must not change: the values that a `read_committed` consumer ends up with.

use crate::committed_log::CommittedLog;
use crate::storage::Storage;
use bytes::Bytes;
use kafka_coordination::producer::{BatchHeader, RecordBatch};
use std::collections::BTreeMap;
use std::ops::Range;

/// The offset and the value of the last committed record of each key that is not deleted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Contents<'a>(BTreeMap<&'a [u8], (i64, Option<&'a [u8]>)>);

impl<'a> Contents<'a> {
    pub(crate) fn of(
        batches: impl IntoIterator<Item = &'a Bytes>,
        offsets: &Range<i64>,
        is_aborted: impl Fn(&BatchHeader) -> bool,
    ) -> Self {
        let (mut committed, mut open) = (Vec::new(), BTreeMap::<i64, Vec<_>>::new());
        for batch in read(batches).filter(|it| offsets.contains(&it.header().last_offset())) {
            let header = *batch.header();
            if header.is_control && header.count > 0 {
                committed.extend(open.remove(&header.producer_id).unwrap_or_default());
            } else if !header.is_transactional {
                committed.push(batch);
            } else if !is_aborted(&header) {
                open.entry(header.producer_id).or_default().push(batch);
            }
        }
        committed.sort_by_key(|it| it.header().base_offset);
        let mut values = BTreeMap::new();
        for batch in committed {
            let offset = batch.header().base_offset;
            values.extend(records(&batch).into_iter().map(|(key, value)| (key, (offset, value))));
        }
        values.retain(|_, (_, value)| value.is_some());
        Self(values)
    }
}

/// The offsets and keys of the live records of a compacted topic that a replica has.
pub(crate) fn live_records(storage: &Storage, log: &CommittedLog) -> Vec<(i64, Vec<u8>)> {
    let offsets = log.start_offset..log.end_offset();
    let live = Contents::of(&log.bytes, &offsets, |it| log.is_aborted(it.base_offset));
    let stored = live.0.into_iter().filter(|(key, (offset, value))| {
        let batch = storage.batches_from(*offset).first().filter(|it| log.contains(it.0));
        read(batch.filter(|it| it.0.base_offset == *offset).map(|it| &it.1))
            .any(|it| records(&it).contains(&(key, *value)))
    });
    stored.map(|(key, (offset, _))| (offset, key.to_vec())).collect()
}

/// Whether a replica has fetched past a removed tombstone or marker that applies to its records.
pub(crate) fn has_missed_deletion(storage: &Storage, log: &CommittedLog) -> bool {
    let stored: Vec<_> = read(storage.batches.iter().map(|it| &it.1)).collect();
    read(&log.bytes).any(|original| {
        let BatchHeader { base_offset, producer_id, is_control, .. } = *original.header();
        let (earlier, later) =
            stored.split_at(stored.partition_point(|it| it.header().base_offset < base_offset));
        let Some(next) = later.first() else { return false };
        let mut removed = records(&original);
        if next.header().base_offset == base_offset {
            let kept = records(next);
            removed.retain(|it| !kept.contains(it));
        }
        if is_control && !removed.is_empty() {
            let headers = earlier.iter().map(RecordBatch::header);
            let mut own = headers.filter(|it| it.producer_id == producer_id);
            return own.next_back().is_some_and(|it| !it.is_control);
        }
        removed.iter().filter(|it| it.1.is_none()).any(|(key, _)| {
            earlier.iter().flat_map(records).any(|it| it.0 == *key && it.1.is_some())
        })
    })
}

fn read<'a>(batches: impl IntoIterator<Item = &'a Bytes>) -> impl Iterator<Item = RecordBatch<'a>> {
    batches.into_iter().map(|bytes| RecordBatch::read(bytes).unwrap())
}

fn records<'a>(batch: &RecordBatch<'a>) -> Vec<(&'a [u8], Option<&'a [u8]>)> {
    batch.records().unwrap().map(Result::unwrap).map(|it| (it.key.unwrap(), it.value)).collect()
}

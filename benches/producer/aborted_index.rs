//! The transaction index of a queue: its checkpoint, its load, a fetch and a deletion.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, EndMarker, MarkerKind, ProducerQueue, encode_marker, encode_records,
};
use std::cell::LazyCell;
use std::hint::black_box;

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);
/// The transactions in the response to a fetch.
const FETCHED: i64 = 100;

pub(crate) fn bench(criterion: &mut Criterion) {
    for aborts in [1_000, 100_000, 1_000_000] {
        let name = |operation| format!("aborted index/{operation}/{aborts}");
        // A run of other cases does not wait for these.
        let stored = LazyCell::new(|| {
            let log = (0..aborts).map(transaction);
            load(None, log, aborts).checkpoint(0).expect("committed").1
        });
        let last = transaction(aborts - 1);
        let restore = || load(Some(&stored), [&last], aborts);
        measure(criterion, &name("load"), || drop(black_box(restore())));

        let mut queue = LazyCell::new(restore);
        measure(criterion, &name("checkpoint"), || drop(black_box(queue.checkpoint(0))));

        let first = aborts / 2;
        let read: Vec<_> = (first..first + FETCHED).flat_map(transaction).collect();
        measure(criterion, &name("fetch"), || {
            let fetch = queue.begin_fetch(2 * first).expect("loaded");
            let (_, aborted) = queue.finish_fetch(fetch, black_box(&read)).expect("unchanged");
            assert_eq!(aborted.len(), FETCHED as usize);
        });

        // Each call deletes one transaction. A load brings them back when a tenth is gone.
        let mut deleted = 0;
        measure(criterion, &name("deletion"), || {
            if deleted == aborts / 10 {
                (*queue, deleted) = (restore(), 0);
            }
            deleted += 1;
            queue.set_start_offset(2 * deleted);
        });
    }
}

/// The batch and the abort marker of a transaction. Ten producers take turns.
fn transaction(number: i64) -> Vec<u8> {
    let header = BatchHeader {
        base_offset: 2 * number,
        producer_id: number % 10,
        producer_epoch: 0,
        base_sequence: (number / 10) as i32,
        is_transactional: true,
        ..BatchHeader::new(NOW)
    };
    let mut bytes = encode_records(header, [(&b"key"[..], None)]).expect("a record");
    let marker = EndMarker { kind: MarkerKind::Abort, coordinator_epoch: 0, timestamp: NOW };
    bytes.extend(encode_marker(2 * number + 1, 0, header.producer_id, 0, marker));
    bytes
}

fn load(
    checkpoint: Option<&[u8]>,
    log: impl IntoIterator<Item: AsRef<[u8]>>,
    aborts: i64,
) -> ProducerQueue<()> {
    let mut queue = ProducerQueue::new(1).with_transaction_index();
    queue.set_high_watermark(2 * aborts);
    let mut replay = queue.begin_load(0, NOW).expect("no write");
    if let Some(bytes) = checkpoint {
        replay.restore(bytes).expect("as it was written");
    }
    log.into_iter().for_each(|it| replay.push(it.as_ref()).expect("the next batches"));
    queue.finish_load(replay, 2 * aborts).expect("the log's end");
    queue
}

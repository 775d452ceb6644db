//! The aborted transactions of a fetch, and the merging of verifications, each at two sizes of what
//! exists beside them.

use crate::partition::{AT, NOW, OPTIONS, header, receive};
use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::producer::{
    AbortedTransaction, BatchHeader, ProducerConnection, ProducerEvent, ProducerQueue,
    VerificationMerger, VerificationRequest, aborted_between, encode_records,
};
use std::hint::black_box;
use std::iter;

pub(crate) fn bench(criterion: &mut Criterion) {
    for size in [10_000, 100_000] {
        // Ten transactions are open at any offset, and a fetch overlaps twenty.
        let aborted = |it: i64| AbortedTransaction {
            producer_id: it % 10,
            first_offset: it * 10,
            last_offset: it * 10 + 99,
            last_stable_offset: it * 10 + 10,
        };
        let index: Vec<_> = (0..size).map(aborted).collect();
        let mut starts = (1..size / 10 - 2).map(|it| it * 100).cycle();
        measure(criterion, &format!("transactions/20 aborted ones of a fetch/{size}"), || {
            let start = starts.next().expect("a cycle");
            assert_eq!(aborted_between(black_box(&index), start..start + 110).count(), 20);
        });
    }
    for size in [1_000, 10_000] {
        // The other producers each have a call in flight.
        let (mut merger, mut partitions) = (VerificationMerger::default(), Vec::new());
        for request in verifications(&mut partitions, 1..=size) {
            merger.submit(0, request);
        }
        assert_eq!(iter::from_fn(|| merger.next_call()).count(), size as usize);
        let mut requests: Vec<_> =
            (0..10).map(|it| (it, verifications(&mut partitions, 0..=0).remove(0))).collect();
        measure(criterion, &format!("transactions/10 verifications in one call/{size}"), || {
            for (partition, request) in requests.drain(..) {
                merger.submit(partition, request);
            }
            let call = merger.next_call().expect("no call is in flight");
            requests = merger.finish(call);
            assert_eq!(requests.len(), 10);
        });
    }
}

/// Adds a partition at which each of these producers waits for its coordinator.
fn verifications(
    partitions: &mut Vec<(ProducerConnection, ProducerQueue<()>)>,
    producers: impl Iterator<Item = i64>,
) -> Vec<VerificationRequest> {
    let (mut connection, mut queue) = (ProducerConnection::new(), ProducerQueue::new(1));
    let replay = queue.begin_load(0, NOW).expect("no write");
    queue.finish_load(replay, 0).expect("an empty log");
    queue.set_leadership(Some(0));
    queue.set_max_bytes(usize::MAX);
    for producer_id in producers {
        let header = BatchHeader { producer_id, is_transactional: true, ..header(0) };
        let bytes = encode_records(header, [(&b""[..], None)]).expect("a small batch");
        assert!(queue.submit((), receive(&mut connection, bytes.into()), &OPTIONS));
    }
    assert!(queue.next_write(0, usize::MAX, AT, NOW).is_none());
    let requests = iter::from_fn(|| match queue.next_event()? {
        ProducerEvent::Verify(request) => Some(request),
        other => unreachable!("{other:?}"),
    });
    let requests = requests.collect();
    partitions.push((connection, queue));
    requests
}

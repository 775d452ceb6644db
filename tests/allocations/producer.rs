//! Appends and expiration in the producer state of a partition, the notes of a connection, and the
//! memory of both.

use crate::allocations;
use crate::one_batch::OneBatch as _;
use bytes::Bytes;
use kafka_coordination::producer::{
    Attempt, BatchHeader, Content, EndMarker, LogValidator, MarkerKind, Origin, ProduceOptions,
    ProducerBatch, ProducerConfig, ProducerConnection, ProducerEvent, ProducerQueue,
    ProducerStates, ProducerVerdict, SnapshotEntry, TransactionVersion, Verify, encode_records,
};
use kafka_coordination::{Monotonic, Timestamp, TopicId, WriteOutcome};

const NOW: Timestamp = Timestamp::from_millis(1_000);
const PRODUCER_COUNTS: [i64; 3] = [1, 1_000, 100_000];

fn unlimited() -> ProducerConfig {
    ProducerConfig::default().with_producers_max(u32::MAX).unwrap()
}

/// Returns a state in which each producer has written one batch, at sequence 0.
fn with_producers(producers: i64) -> ProducerStates {
    let mut states = ProducerStates::new(unlimited().with_verification(Verify::Off));
    for producer in 0..producers {
        append_batches(&mut states, &[data_batch(producer, 0, producer, false)]);
    }
    states
}

fn data_batch(
    producer_id: i64,
    base_sequence: i32,
    offset: i64,
    is_transactional: bool,
) -> ProducerBatch {
    ProducerBatch {
        producer_id,
        producer_epoch: 0,
        base_offset: offset,
        last_offset: offset,
        content: Content::Data { base_sequence, max_timestamp: NOW, is_transactional },
        position: None,
    }
}

fn commit_marker(producer_id: i64, offset: i64) -> ProducerBatch {
    let marker = EndMarker { kind: MarkerKind::Commit, coordinator_epoch: 0, timestamp: NOW };
    let content = Content::Marker(marker);
    ProducerBatch { content, ..data_batch(producer_id, 0, offset, true) }
}

/// Appends batches in one append. A single data batch comes from a client, a single marker from the
/// coordinator, and several batches from replication.
fn append_batches(states: &mut ProducerStates, batches: &[ProducerBatch]) {
    let origin = match batches {
        [batch] if !batch.is_marker() => Origin::Client(Attempt::WITHOUT_CONNECTION),
        [_] => Origin::Coordinator,
        _ => Origin::Replication,
    };
    let mut append = states.append(origin).with_transaction_version(TransactionVersion::V0);
    for batch in batches {
        assert_eq!(append.push(batch), Ok(ProducerVerdict::New));
    }
    append.commit(NOW);
    while states.next_completed().is_some() {
        states.confirm_completed();
    }
}

#[test]
fn batches_in_sequence_and_duplicates_allocate_nothing() {
    for producers in PRODUCER_COUNTS {
        let mut states = with_producers(producers);
        let count = allocations(|| {
            for sequence in 1..20 {
                for producer in (0..producers).step_by(997) {
                    let batch = data_batch(producer, sequence, states.map_end_offset(), false);
                    append_batches(&mut states, &[batch]);
                    let mut append = states.begin(Origin::Client(Attempt::WITHOUT_CONNECTION));
                    let retry = states.push(&mut append, &batch_at_log_end(&batch, &states));
                    assert!(matches!(retry, Ok(ProducerVerdict::Duplicate(_))));
                }
            }
        });
        assert_eq!(count, 0, "{producers} producers");
    }
}

fn batch_at_log_end(batch: &ProducerBatch, states: &ProducerStates) -> ProducerBatch {
    let offset = states.map_end_offset();
    ProducerBatch { base_offset: offset, last_offset: offset, ..*batch }
}

#[test]
fn transactions_allocate_nothing_after_warm_up() {
    let mut states = with_producers(10);
    let mut rounds = |rounds: core::ops::Range<i32>| {
        for round in rounds {
            for producer in 0..10 {
                let offset = states.map_end_offset();
                append_batches(&mut states, &[data_batch(producer, round, offset, true)]);
            }
            for producer in 0..10 {
                let offset = states.map_end_offset();
                append_batches(&mut states, &[commit_marker(producer, offset)]);
            }
            states.on_high_watermark(states.map_end_offset() - 3);
        }
    };
    rounds(1..5);
    assert_eq!(allocations(|| rounds(5..50)), 0);
}

#[test]
fn appends_of_many_batches_allocate_nothing_after_warm_up() {
    let mut states = with_producers(10);
    let mut rounds = |rounds: core::ops::Range<i32>| {
        for round in rounds {
            let first_offset = states.map_end_offset();
            let mut batches = [data_batch(0, 0, 0, false); 40];
            for (index, (offset, batch)) in (first_offset..).zip(&mut batches).enumerate() {
                let producer = i64::try_from(index % 10).unwrap();
                *batch = match index {
                    30.. => commit_marker(producer, offset),
                    _ => data_batch(producer, round, offset, true),
                };
            }
            append_batches(&mut states, &batches);
            states.on_high_watermark(states.map_end_offset());
        }
    };
    rounds(1..3);
    assert_eq!(allocations(|| rounds(3..20)), 0);
}

#[test]
fn an_expiry_that_removes_no_producer_allocates_nothing() {
    for producers in PRODUCER_COUNTS {
        let mut states = with_producers(producers);
        let count = allocations(|| assert_eq!(states.expire(NOW), 0));
        assert_eq!(count, 0, "{producers} producers");
    }
}

#[test]
fn a_producer_takes_no_more_than_200_bytes() {
    // With 114,689 producers the hash table has just doubled, which is its worst case.
    for producers in [10_000, 100_000, 114_689] {
        let memory = allocation_counter::measure(|| {
            let states = with_producers(producers);
            core::mem::forget(states);
        });
        let bytes = memory.bytes_current / producers;
        assert!(bytes <= 200, "{bytes} bytes per producer with {producers} producers");
        let entries = (0..producers).map(|producer_id| SnapshotEntry {
            producer_id,
            producer_epoch: 0,
            last_sequence: -1,
            last_offset: -1,
            offset_delta: 0,
            timestamp: 0,
            coordinator_epoch: -1,
            current_txn_first_offset: -1,
        });
        let memory = allocation_counter::measure(|| {
            let mut states = ProducerStates::new(unlimited());
            states.load_snapshot(1, entries, Timestamp::from_millis(0)).unwrap();
            core::mem::forget(states);
        });
        let bytes = memory.bytes_current / producers;
        assert!(bytes <= 200, "{bytes} bytes per loaded producer with {producers} producers");
    }
}

/// At the producer limit, with all other producers in transactions, each new producer evicts the
/// previous one. The eviction order is not rebuilt each time.
#[test]
fn a_new_producer_at_the_limit_does_not_scan_the_others() {
    let max = 10_000;
    let config = ProducerConfig::default().with_verification(Verify::Off);
    let mut states = ProducerStates::new(config.with_producers_max(max).unwrap());
    let open_transactions = i64::from(max) - 1;
    for producer in 0..open_transactions {
        append_batches(&mut states, &[data_batch(producer, 0, producer, true)]);
    }
    append_batches(&mut states, &[data_batch(open_transactions, 0, open_transactions, false)]);
    append_batches(
        &mut states,
        &[data_batch(open_transactions + 1, 0, open_transactions + 1, false)],
    );
    let count = allocations(|| {
        for producer in open_transactions + 2..open_transactions + 1_002 {
            append_batches(&mut states, &[data_batch(producer, 0, producer, false)]);
        }
    });
    assert_eq!(states.producer_count(), max as usize);
    assert!(count < 20, "{count} allocations for 1000 producers");
}

/// The bound of the docs for a connection's memory, for each note.
const NOTE_BYTES: i64 = 210;

/// It shares its buffer already, so a clone allocates nothing.
fn client_batch(base_sequence: i32) -> Bytes {
    let header =
        BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchHeader::new(NOW) };
    Bytes::from_owner(encode_records(header, [(&b"key"[..], None)]).unwrap())
}

#[test]
fn a_connection_with_1000_partitions_allocates_only_for_their_first_batches() {
    let batches: Vec<_> = (0..20).map(client_batch).collect();
    let (mut connection, mut receipts) = (ProducerConnection::new(), Vec::new());
    // Each partition has five batches in flight.
    let mut round = |batches: &[Bytes]| {
        for (bytes, partition) in batches.iter().flat_map(|it| (0..1_000).map(move |p| (it, p))) {
            let mut batch = connection.check("orders", partition, bytes.clone()).unwrap();
            receipts.push(batch.take_receipt());
        }
        while let Some(receipt) = receipts.pop() {
            receipt.confirm();
        }
    };
    round(&batches[..5]);
    assert_eq!(allocations(|| batches[5..].chunks(5).for_each(&mut round)), 0);
}

#[test]
fn a_note_stays_within_its_size_in_any_order_of_the_partitions() {
    let bytes = client_batch(0);
    // Ascending and descending keys leave the nodes of the table half empty.
    for (notes, step) in
        [100, 1_000, 3_000].into_iter().flat_map(|it| [1, -1, 7_919].map(|s| (it, s)))
    {
        let (mut connection, mut batches) = (ProducerConnection::new(), Vec::with_capacity(3_000));
        let memory = allocation_counter::measure(|| {
            let partitions = (0..notes).map(|it: i32| (it * step).rem_euclid(notes));
            batches.extend(
                partitions.map(|it| connection.check("orders", it, bytes.clone()).unwrap()),
            );
        });
        let each = memory.bytes_current / i64::from(notes);
        println!("{each} bytes for each of {notes} notes, in steps of {step}");
        assert!(each <= NOTE_BYTES, "{each} bytes for each of {notes} notes");
    }
}

#[test]
fn the_notes_of_a_connection_stay_within_their_bound_whatever_its_client_sends() {
    const NOTES_MAX: i64 = 1_024 + 1_024 / 8;
    let bytes = client_batch(0);
    // All batches fail, some do, or none does.
    for failure_interval in [1, 20, i32::MAX] {
        let mut connection = ProducerConnection::new();
        let memory = allocation_counter::measure(|| {
            for partition in 1..30_000 {
                if let Ok(mut batch) = connection.check("orders", partition, bytes.clone())
                    && partition % failure_interval != 0
                {
                    batch.take_receipt().confirm();
                }
            }
        });
        println!("at most {} bytes if each {failure_interval}th batch fails", memory.bytes_max);
        assert!(memory.bytes_max <= (NOTES_MAX * NOTE_BYTES).unsigned_abs(), "{memory:?}");
    }
}

#[test]
fn a_batch_that_is_stored_unchanged_is_validated_in_place_and_copied_once() {
    let (mut connection, mut queue) = (ProducerConnection::new(), ProducerQueue::new(1));
    let replay = queue.begin_load(0, NOW).unwrap();
    queue.finish_load(replay, 0).unwrap();
    queue.set_leadership(Some(0));
    let (at, validator) = (Monotonic::from_millis(0), LogValidator::default());
    let options = ProduceOptions { acks: 1, transactional_id: None, timeout_ms: 1 };
    for base_sequence in (0..1_000).step_by(100) {
        let header = BatchHeader::new(NOW);
        let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..header };
        let records = [(&b"key"[..], Some(&[0; 100][..])); 100];
        // The frame of a request shares the batch's buffer.
        let frame = Bytes::from(encode_records(header, records).unwrap());
        let (bytes, mut batch) = (frame.clone(), None);
        let validation = allocations(|| {
            let mut request = connection.begin_request(12).unwrap();
            let checked = request.check(TopicId::ZERO, Some("orders"), 0, bytes).unwrap();
            batch = checked.validate(&validator, NOW, &mut |_, _| None).ok();
        });
        let storing = allocation_counter::measure(|| {
            assert!(queue.submit((), batch.unwrap(), &options));
            let write = queue.next_write(base_sequence.into(), usize::MAX, at, NOW).unwrap();
            queue.finish_write(write, WriteOutcome::Stored, at, NOW);
            queue.set_high_watermark((base_sequence + 100).into());
            assert!(matches!(queue.next_event(), Some(ProducerEvent::Respond((), Ok(_)))));
        });
        // The first batches make room in the tables.
        if base_sequence >= 500 {
            assert_eq!((validation, storing.bytes_total), (0, frame.len() as u64));
        }
    }
}

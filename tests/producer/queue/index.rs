//! The transaction index that a queue keeps. The model has its deletions, compaction and overlapping reads.

use super::oracle::delivered;
use super::{Broker, Disk, Host as _, encode_records, header, split, transactional};
use crate::events::{host_mistakes, warnings};
use crate::host::TODAY;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::MarkerKind::{Abort, Commit};
use kafka_coordination::producer::{
    PartitionProducers, PartitionProducersError, ProducerQueue, ProducerReplay, TransactionVersion,
};

const ENTRY_BYTES: usize = 34;

/// The base offsets of the batches that consumers get.
fn read(broker: &Broker, offset: i64) -> Vec<i64> {
    let (bytes, aborted) = broker.consume(offset).unwrap();
    delivered(&bytes, &aborted)
}

fn store_checkpoint(broker: &mut Broker, deletable: i64) {
    broker.delete_below(deletable);
    broker.work();
}

/// Producer 7 aborts at 1 and 2, and commits at 3 and 4. Producer 8 writes at 0 and 5. A checkpoint covers all.
fn abort_and_commit(disk: Disk) -> Broker {
    let mut broker = Broker::leading(disk);
    broker.send(0, header(8, 0, 0));
    broker.commit();
    broker.transact(7, 0, Abort);
    broker.transact(7, 1, Commit);
    broker.send(0, header(8, 0, 1));
    broker.commit();
    store_checkpoint(&mut broker, 0);
    broker
}

/// A log with a checkpoint in the format of 0.4.0.
fn of_host_with_own_index() -> Disk {
    abort_and_commit(Disk { own_index: Some(vec![]), ..Disk::default() }).partition.host.disk
}

fn new_replay() -> ProducerReplay {
    ProducerQueue::<()>::default().with_transaction_index().begin_load(0, TODAY).unwrap()
}

/// One abort has no records, and one fetch begins inside a batch. The lists are those of Kafka's log.
#[test]
fn a_fetch_from_each_offset_lists_what_kafka_does_also_after_a_load() {
    let mut broker = Broker { version: TransactionVersion::V1, ..Broker::new() };
    let write = |broker: &mut Broker, producer_id, sequence, count| {
        let records = core::iter::repeat_n((&b"key"[..], None), count);
        let batch = broker
            .check(0, encode_records(transactional(producer_id, 0, sequence), records).unwrap());
        broker.submit(batch, &broker.options());
        broker.commit_verified();
    };
    let end = |broker: &mut Broker, producer_id, kind| {
        broker.send_marker(producer_id, 0, kind);
        broker.commit();
    };
    write(&mut broker, 1, 0, 1);
    end(&mut broker, 1, Commit);
    end(&mut broker, 1, Abort);
    write(&mut broker, 1, 1, 2);
    write(&mut broker, 2, 0, 1);
    end(&mut broker, 1, Abort);
    write(&mut broker, 1, 3, 1);
    end(&mut broker, 2, Abort);
    end(&mut broker, 1, Commit);
    for has_checkpoint in [false, true, true] {
        for offset in 0..10 {
            let (listed, committed): (&[_], &[_]) = match offset {
                0 => (&[(3, 6), (5, 8)], &[0, 7]),
                1..=6 => (&[(3, 6), (5, 8)], &[7]),
                7 => (&[(5, 8)], &[7]),
                8 => (&[(5, 8)], &[]),
                _ => (&[], &[]),
            };
            assert_eq!(
                (&*broker.listed(offset), &*read(&broker, offset)),
                (listed, committed),
                "{offset}"
            );
        }
        if has_checkpoint {
            store_checkpoint(&mut broker, 0);
        }
        broker = Broker::leading(broker.disk().clone());
    }
}

#[test]
fn an_entry_is_counted_and_stored_until_its_marker_is_deleted_or_compacted() {
    let size = |broker: &mut Broker| {
        (broker.queue().stats().aborted_transactions, broker.queue().checkpoint(0).unwrap().1.len())
    };
    let mut broker = abort_and_commit(Disk::default());
    let (_, bytes) = size(&mut broker);
    store_checkpoint(&mut broker, 2);
    broker.queue().retain_aborted(|marker| marker == 2);
    assert_eq!(size(&mut broker), (1, bytes));
    let mut compacted = Broker::leading(broker.disk().clone());
    compacted.queue().retain_aborted(|marker| marker != 2);
    store_checkpoint(&mut broker, 3);
    assert_eq!([size(&mut broker), size(&mut compacted)], [(0, bytes - ENTRY_BYTES); 2]);
}

#[test]
fn a_deletion_frees_the_memory_of_its_entries() {
    let mut broker = Broker::new();
    (0..100).for_each(|epoch| broker.transact(7, epoch, Abort));
    let bytes = broker.queue().stats().bytes;
    store_checkpoint(&mut broker, 200);
    assert!(broker.queue().stats().bytes + 100 * 32 <= bytes);
}

#[test]
fn a_checkpoint_that_was_kept_back_has_no_later_entry() {
    let mut broker = abort_and_commit(Disk::default());
    broker.queue().set_high_watermark(0);
    assert_eq!(broker.queue().checkpoint(0), None);
    broker.transact(7, 2, Abort);
    broker.queue().set_high_watermark(6);
    assert_eq!(broker.queue().checkpoint(0), Some((6, broker.disk().checkpoint.clone().unwrap())));
}

#[test]
fn a_checkpoint_below_the_start_offset_keeps_its_producers_if_a_crash_undoes_that_deletion() {
    let mut broker = abort_and_commit(Disk::default());
    broker.queue().set_high_watermark(0);
    assert_eq!(broker.queue().checkpoint(0), None);
    broker.transact(9, 0, Abort);
    broker.queue().set_start_offset(8);
    broker.queue().set_high_watermark(6);
    let checkpoint = broker.queue().checkpoint(0).map(|it| it.1);
    let mut broker = Broker::leading(Disk { checkpoint, start: 6, ..broker.disk().clone() });
    assert_eq!((broker.queue().stats().producers, broker.listed(6)), (3, vec![(6, 7)]));
}

#[test]
fn a_damaged_header_ends_a_response_and_fails_the_next() {
    const MAGIC_POSITION: usize = 16;
    let mut broker = abort_and_commit(Disk::default());
    broker.disk().batches[1].1[MAGIC_POSITION] = 9;
    assert_eq!(broker.consume(0), Ok((broker.disk().batches[0].1.clone(), vec![])));
    assert_eq!(broker.consume(1), Err(ErrorCode::CorruptMessage));
    // Above the last stable offset, the bytes may be those of a torn write.
    let (fetch, torn) =
        (broker.queue().begin_fetch(6).unwrap(), broker.disk().batches[1].1.clone());
    assert_eq!(broker.queue().finish_fetch(fetch, &torn), Ok((0, vec![])));
}

/// A load does not read the batches that its checkpoint covers, and no checksum covers a base offset.
#[test]
fn no_damage_of_a_marker_passes_for_compaction() {
    let mut broker = abort_and_commit(Disk::default());
    for marker in [2, 4] {
        for bit in 0..8 * broker.disk().batches[marker].1.len() {
            broker.disk().batches[marker].1[bit / 8] ^= 1 << (bit % 8);
            if let Ok((bytes, aborted)) = broker.consume(0) {
                let has_aborted_batch = split(&bytes).nth(1).is_some();
                assert_eq!(aborted.len(), usize::from(has_aborted_batch), "bit {bit} at {marker}");
            }
            broker.disk().batches[marker].1[bit / 8] ^= 1 << (bit % 8);
        }
    }
}

/// The consumer finds that damage by the checksum.
#[test]
fn a_fetch_from_a_marker_that_looks_like_data_lists_nothing() {
    const LOW_BYTE_OF_ATTRIBUTES: usize = 22;
    let mut broker = abort_and_commit(Disk::default());
    broker.disk().batches[2].1[LOW_BYTE_OF_ATTRIBUTES] ^= 0x20;
    assert_eq!(broker.listed(2), []);
}

#[test]
fn a_checkpoint_and_its_load_take_no_more_memory_than_its_size() {
    let mut broker = Broker::new();
    (0..129).for_each(|epoch| broker.transact(7, epoch, Abort));
    let file = broker.queue().checkpoint(0).unwrap().1;
    assert_eq!(file.capacity(), file.len());
    let mut replay = new_replay();
    let used = allocation_counter::measure(|| assert!(replay.restore(&file).is_ok())).bytes_max;
    assert!(used < file.len() as u64 + 2_000, "{used} bytes for {}", file.len());
}

#[test]
fn a_fetch_fails_if_compaction_has_removed_a_marker_before_its_records() {
    let mut broker = abort_and_commit(Disk::default());
    broker.disk().compact(2, false);
    let (fetched, warnings) = warnings(|| broker.consume(0));
    assert_eq!((fetched, warnings.len()), (Err(ErrorCode::CorruptMessage), 1));
    broker.disk().compact(1, true);
    assert_eq!(broker.listed(0), []);
}

#[test]
fn a_deletion_during_a_read_fails_only_the_fetches_below_it() {
    let mut broker = abort_and_commit(Disk::default());
    let [below, above] = [2, 3].map(|it| broker.queue().begin_fetch(it).unwrap());
    store_checkpoint(&mut broker, 3);
    assert_eq!(broker.queue().finish_fetch(below, &[]), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(broker.queue().finish_fetch(above, &[]), Ok((0, vec![])));
}

/// The fetch has read the aborted batch, which the index then no longer knows.
#[test]
fn a_compaction_during_a_read_fails_the_fetch_once_the_index_has_followed() {
    let changes: [fn(&mut Broker); 3] = [
        |it| it.queue().retain_aborted(|_| false),
        |it| it.truncate(6),
        |it| *it = Broker::leading(it.disk().clone()),
    ];
    for change in changes {
        let mut broker = abort_and_commit(Disk::default());
        let [early, late] = [0, 0].map(|it| broker.queue().begin_fetch(it).unwrap());
        let bytes = broker.partition.host.read(0).unwrap();
        (1..3).for_each(|it| broker.disk().compact(it, false));
        broker.disk().checkpoint = None;
        broker.queue().retain_aborted(|_| true);
        assert_eq!(broker.queue().finish_fetch(early, &bytes).unwrap().1.len(), 1);
        change(&mut broker);
        broker.work();
        assert_eq!(broker.queue().finish_fetch(late, &bytes), Err(ErrorCode::NotLeaderOrFollower));
    }
}

#[test]
fn after_a_switch_loads_read_the_whole_log_only_until_a_checkpoint_has_the_index() {
    let mut broker = Broker::leading(Disk { own_index: None, ..of_host_with_own_index() });
    assert_eq!(read(&broker, 0), [0, 3, 5]);
    let mut replay = new_replay();
    assert_eq!(replay.restore(broker.disk().checkpoint.as_ref().unwrap()), Ok(0));
    let skipping = replay.push(&broker.disk().batches[5].1);
    assert_eq!(skipping, Err(PartitionProducersError::Gap { from: 0, until: 5 }));
    store_checkpoint(&mut broker, 0);
    assert_eq!(new_replay().restore(broker.disk().checkpoint.as_ref().unwrap()), Ok(5));
}

#[test]
fn a_queue_that_takes_the_index_over_during_or_after_a_load_needs_another() {
    for is_loaded in [false, true] {
        let mut broker = Broker::open(of_host_with_own_index());
        if is_loaded {
            broker.work();
        }
        broker.partition.queue = core::mem::take(broker.queue()).with_transaction_index();
        broker.disk().own_index = None;
        assert!(broker.queue().needs_load());
        broker.drive();
        broker.work();
        assert_eq!(read(&broker, 0), [0, 3, 5]);
    }
}

#[test]
fn a_fetch_without_the_index_fails_and_names_the_missing_call() {
    let mut broker = Broker::leading(of_host_with_own_index());
    let (begun, calls) = host_mistakes(|| broker.queue().begin_fetch(0).err());
    assert_eq!(begun, Some(ErrorCode::UnknownServerError));
    assert_eq!(calls, ["ProducerQueue::with_transaction_index"]);
}

#[test]
fn no_damage_of_a_checkpoint_is_loaded_and_the_other_types_keep_the_file() {
    let file = abort_and_commit(Disk::default()).disk().checkpoint.take().unwrap();
    for bit in 0..8 * file.len() {
        let mut bytes = file.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(new_replay().restore(&bytes).is_err(), "bit {bit}");
        assert!(new_replay().restore(&file[..bit / 8]).is_err());
    }
    let (producers, index) = file[8..].split_at(file.len() - 16 - ENTRY_BYTES);
    let (start, entry) = index.split_at(8);
    let late_marker = [&entry[..18], &6_i64.to_be_bytes(), &entry[26..]].concat();
    for (name, index, is_valid) in [
        ("intact", [start, entry, &[]], true),
        ("repeated", [start, entry, entry], false),
        ("cut", [start, &entry[1..], &[]], false),
        ("unknown version", [start, &[1], &entry[1..]], false),
        ("marker beyond the end", [start, &late_marker, &[]], false),
        ("start beyond the end", [&7_i64.to_be_bytes(), &[], &[]], false),
    ] {
        let body = [producers, &index.concat()].concat();
        let bytes = [b"KPC2", &crc32c::crc32c(&body).to_be_bytes(), &body[..]].concat();
        assert_eq!(new_replay().restore(&bytes).is_ok(), is_valid, "{name}");
    }
    assert!(new_replay().restore(&[b"KPC1", &file[4..]].concat()).is_err());
    let mut replay = PartitionProducers::default().begin_load(0, TODAY).unwrap();
    assert_eq!(replay.restore(&file), Err(PartitionProducersError::LaterFormat));
}

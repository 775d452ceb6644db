//! States that commit `5678956` stored, with `serde` or as bytes, are read whole. So are the producer
//! checkpoint and the producer snapshot of version 0.2.0, and the checkpoints of a queue of 0.4.0 and of 0.4.1.

use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, CachedBatch, ExpiryTime, ProducerConfig, ProducerEntry, ProducerEvent,
    ProducerQueue, ProducerStates, Snapshot,
};

#[cfg(feature = "serde")]
#[test]
fn every_field_of_a_stored_state_is_read() {
    use kafka_coordination::{fetch, producer, topic_hash, topology, transaction};
    use serde_json::Value;

    fn check<T: serde::Serialize + serde::de::DeserializeOwned>(stored: &str) {
        let state: T = serde_json::from_str(stored).unwrap();
        let stored: Value = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_value(state).unwrap(), stored);
    }
    check::<fetch::CacheState>(include_str!("states/fetch.json"));
    check::<topic_hash::GroupMetadataState>(include_str!("states/group_metadata.json"));
    check::<Vec<topic_hash::GroupSubscription>>(include_str!("states/group_subscriptions.json"));
    check::<producer::ExportedProducers>(include_str!("states/producer.json"));
    check::<topology::TopologyState>(include_str!("states/topology.json"));
    check::<Vec<topology::Operation>>(include_str!("states/topology_operations.json"));
    check::<transaction::TransactionEntry>(include_str!("states/transaction.json"));
}

#[test]
fn the_bytes_of_a_producer_entry_are_read() {
    let batch = |last_sequence, last_offset, offset_delta, timestamp| CachedBatch {
        last_sequence,
        last_offset,
        offset_delta,
        timestamp: Timestamp::from_millis(timestamp),
    };
    let entry = ProducerEntry::from_bytes(include_bytes!("states/producer_entry.bin")).unwrap();
    assert_eq!((entry.epoch(), entry.coordinator_epoch()), (7, 3));
    assert_eq!(entry.last_timestamp(), Timestamp::from_millis(1_700_000_000_100));
    assert_eq!(entry.current_transaction(), Some(5_000_000_010));
    let batches = [
        batch(i32::MAX, 5_000_000_009, 9, 1_700_000_000_000),
        batch(9, 5_000_000_019, 9, 1_700_000_000_250),
        batch(10, 5_000_000_900, 0, 1_700_000_000_100),
        batch(-1, i64::MAX, i32::MAX, i64::MIN),
        batch(0, 0, 0, -1),
    ];
    assert_eq!(entry.window().iter().collect::<Vec<_>>(), batches);
}

/// The id, the epoch and the last offsets of the cached batches of each producer.
fn windows(states: &ProducerStates) -> Vec<(i64, i16, Vec<i64>)> {
    let offsets = |entry: &ProducerEntry| entry.window().iter().map(|it| it.last_offset).collect();
    states.producers().map(|(id, entry)| (id, entry.epoch(), offsets(entry))).collect()
}

#[test]
fn a_producer_checkpoint_is_read() {
    let written = Timestamp::from_millis(1_700_000_000_000);
    let last = BatchHeader {
        base_offset: 10,
        last_offset_delta: 1,
        partition_leader_epoch: 3,
        producer_id: 8,
        producer_epoch: 2,
        base_sequence: 0,
        ..BatchHeader::new(written)
    };
    let bytes = include_bytes!("states/producer.checkpoint");
    let mut states =
        ProducerStates::new(ProducerConfig::default().with_expiry_time(ExpiryTime::Append));
    let now = written.saturating_add(60_000);
    assert_eq!(states.rebuild(Some(bytes), 0..12, |_| Some(last), now), Ok(12));
    assert_eq!(windows(&states), [(7, 0, vec![5, 6, 7, 8, 9]), (8, 2, vec![11])]);
    assert_eq!(states.first_undecided_offset(), Some(10));
    assert_eq!(states.export().producers[0].heard_of, written);
}

#[test]
fn a_producer_snapshot_with_earlier_batches_is_read() {
    let snapshot = Snapshot::parse(include_bytes!("states/producer.snapshot")).unwrap();
    let mut states = ProducerStates::new(ProducerConfig::default());
    assert_eq!(states.load_snapshot(12, snapshot.iter(), Timestamp::from_millis(3_000)), Ok(0));
    assert_eq!(
        windows(&states),
        [(1, 0, vec![1, 2, 3, 4, 5]), (2, 0, vec![6, 7, 8]), (3, 1, vec![]), (4, 0, vec![10, 11])]
    );
    assert_eq!(states.first_undecided_offset(), Some(6));
}

/// Producer 8 has written at 0 and 5. Producer 7 has aborted at 1 and 2, and committed at 3 and 4. Producer 9 has
/// begun a transaction at 6.
#[test]
fn a_queues_checkpoint_is_read_with_and_without_the_transaction_index() {
    let (log, now) =
        (include_bytes!("states/queue.log"), Timestamp::from_millis(1_700_000_000_000));
    let of_0_4_0 = &include_bytes!("states/queue.checkpoint")[..];
    let with_index = &include_bytes!("states/queue_with_index.checkpoint")[..];
    // Only a switch reads the whole log, and only then does a host get its index from the load.
    for (checkpoint, keeps_index, read_from, markers) in [
        (of_0_4_0, false, 6, &[][..]),
        (of_0_4_0, true, 0, &[2]),
        (with_index, true, 6, &[2]),
        (with_index, false, 0, &[2]),
    ] {
        let mut queue = ProducerQueue::<()>::new(1);
        if keeps_index {
            queue = queue.with_transaction_index();
        }
        let mut replay = queue.begin_load(0, now).unwrap();
        assert_eq!(replay.restore(checkpoint), Ok(read_from));
        replay.push(log).unwrap();
        queue.finish_load(replay, 7).unwrap();
        queue.set_high_watermark(7);
        let mut aborted = Vec::new();
        while let Some(ProducerEvent::Aborted(entry)) = queue.next_event() {
            aborted.push(entry);
        }
        if keeps_index {
            aborted = queue.finish_fetch(queue.begin_fetch(0).unwrap(), log).unwrap().1;
        }
        assert!(aborted.iter().map(|it| &it.last_offset).eq(markers));
        let producers =
            queue.producers().unwrap().map(|(id, it)| (id, it.epoch(), it.window().len()));
        assert_eq!(producers.collect::<Vec<_>>(), [(7, 2, 0), (8, 0, 2), (9, 0, 1)]);
        assert_eq!(queue.last_stable_offset(0), Ok(6));
    }
}

//! The replay of a log without snapshots, and the recommended config.

use crate::log::{AppendOutcome, Log, data_batch, marker, transactional, with_timestamp};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    Content, MAX_SEQUENCE, MarkerKind, ProducerAppendError, ProducerBatch, ProducerConfig,
    ProducerStates, increment,
};

const DAY_MS: i64 = 86_400_000;
const NOW: Timestamp = Timestamp::from_millis(100 * DAY_MS);

#[test]
fn a_replay_gives_the_state_and_the_transaction_index_of_the_leader() {
    let batches = [
        transactional(data_batch(1, 0, 0, 1, 0)),
        transactional(data_batch(2, 0, 0, 0, 2)),
        marker(2, 0, MarkerKind::Abort, 0, 3),
        data_batch(-1, -1, -1, -1, 4),
        marker(1, 0, MarkerKind::Commit, 0, 7),
        transactional(data_batch(1, 0, 2, 2, 8)),
    ];
    let mut leader = Log::without_verification();
    let mut states = ProducerStates::new(leader.states.config().clone());
    for batch in batches {
        assert_eq!(leader.append_as_follower(&batch), AppendOutcome::Accepted);
        let completed = leader.complete_transactions().pop();
        assert_eq!(completed.is_some(), matches!(batch.content, Content::Marker(_)));
        assert_eq!(states.replay(&batch, NOW), Ok(completed));
        assert_eq!(states.export(), leader.states.export());
    }
}

#[test]
fn a_batch_that_the_state_covers_is_not_replayed() {
    let mut states = ProducerStates::new(ProducerConfig::recommended());
    states.replay(&data_batch(1, 0, 0, 9, 0), NOW).unwrap();
    let before = states.export();
    let error = ProducerAppendError::Offsets { base_offset: 9, last_offset: 18 };
    assert_eq!(states.replay(&data_batch(1, 0, 10, 19, 9), NOW), Err(error));
    assert_eq!(states.export(), before);
}

#[test]
fn a_replayed_producer_is_kept_for_half_of_the_expiration_to_all_of_it() {
    let now = NOW.as_millis();
    for (timestamp, kept_ms) in [(-1, DAY_MS / 2), (now - 5, DAY_MS - 5), (i64::MAX, DAY_MS)] {
        let mut states = ProducerStates::new(ProducerConfig::recommended());
        states.replay(&with_timestamp(data_batch(1, 0, 0, 0, 0), timestamp), NOW).unwrap();
        let expired = [kept_ms - 1, kept_ms].map(|it| states.expire(NOW.saturating_add(it)));
        assert_eq!(expired, [0, 1], "{timestamp}");
    }
}

#[test]
fn a_replayed_window_spans_the_wrap_of_the_sequences() {
    for first_sequence in MAX_SEQUENCE - 15..=MAX_SEQUENCE {
        let batch = |index: i32, offset: i64| {
            let base_sequence = increment(first_sequence, 3 * index);
            let batch = data_batch(1, i16::MAX, base_sequence, base_sequence, offset);
            ProducerBatch { last_offset: offset + 2, ..batch }
        };
        let mut log = Log::new(ProducerConfig::recommended());
        for index in 0..5 {
            log.states.replay(&batch(index, (3 * index).into()), NOW).unwrap();
        }
        for index in 0..5 {
            let offset = i64::from(3 * index);
            let original = AppendOutcome::Duplicate(offset, offset + 2);
            assert_eq!(log.append_from_client(&batch(index, 15)), original);
        }
        assert_eq!(log.append_from_client(&batch(5, 15)), AppendOutcome::Accepted);
    }
}

#[test]
fn the_recommended_config_bounds_the_producers_and_their_memory() {
    let mut states = ProducerStates::new(ProducerConfig::recommended());
    assert_eq!(states.config().validate(), Ok(()));
    for id in 0..100_000 {
        states.replay(&data_batch(id, 0, 0, 0, id), NOW).unwrap();
    }
    let full = states.stats();
    assert_eq!(full.producers, 100_000);
    assert!((15_000_000..25_000_000).contains(&full.bytes), "{full:?}");
    states.replay(&data_batch(100_000, 0, 0, 0, 100_000), NOW).unwrap();
    assert!(states.producer_count() <= 100_000 && states.producer(100_000).is_some());
}

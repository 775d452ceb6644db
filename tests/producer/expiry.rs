//! Expiration and eviction of producers.

use crate::log::{
    AppendOutcome, Log, data_batch, kafka_config, marker, transactional, truncate_fully,
    with_timestamp,
};
use core::time::Duration;
use kafka_coordination::producer::{
    ExpiryTime, MarkerKind, Origin, ProducerAppendError, ProducerConfig, ProducerVerdict,
    SnapshotEntry, TransactionVersion,
};
use kafka_coordination::{ErrorCode, Timestamp};

const ACCEPTED: AppendOutcome = AppendOutcome::Accepted;

fn expiring_after(expiration_ms: i32) -> ProducerConfig {
    kafka_config().with_expiration(Duration::from_millis(expiration_ms.try_into().unwrap()))
}

#[test]
fn at_the_limit_the_producers_with_the_oldest_batches_are_evicted_whatever_their_timestamps() {
    let mut log = Log::with_max_producers(32);
    for producer in 0..32 {
        let timestamp = 1_000 - producer;
        assert_eq!(
            log.append_from_client(&with_timestamp(
                data_batch(producer, 0, 0, 0, producer),
                timestamp
            )),
            ACCEPTED
        );
    }
    assert_eq!(log.append_from_client(&with_timestamp(data_batch(100, 0, 0, 0, 40), 0)), ACCEPTED);
    let expected: Vec<_> = (2..32).chain([100]).collect();
    assert_eq!(
        log.producer_ids(),
        expected,
        "a sixteenth of the 32 producers is evicted: the two oldest"
    );
}

#[test]
fn with_equal_timestamps_the_lower_producer_ids_are_evicted() {
    let mut log = Log::with_max_producers(4);
    for producer in [3, 1, 2, 4, 5, 6] {
        assert_eq!(
            log.append_from_client(&data_batch(producer, 0, 0, 0, producer * 10)),
            ACCEPTED,
            "{producer}"
        );
        log.states.set_map_end_offset(0);
    }
    assert_eq!(log.producer_ids(), [3, 4, 5, 6]);
}

#[test]
fn a_producer_with_an_open_transaction_is_never_evicted() {
    let mut log = Log::with_max_producers(2);
    assert_eq!(log.append_from_client(&transactional(data_batch(1, 0, 0, 0, 0))), ACCEPTED);
    assert_eq!(log.append_from_client(&data_batch(2, 0, 0, 0, 1)), ACCEPTED);
    assert_eq!(log.append_from_client(&transactional(data_batch(3, 0, 0, 0, 2))), ACCEPTED);
    assert_eq!(log.producer_ids(), [1, 3]);
    let rejected = AppendOutcome::Rejected(ErrorCode::NotEnoughReplicas);
    assert_eq!(log.append_from_client(&data_batch(4, 0, 0, 0, 3)), rejected);
    assert_eq!(
        log.append_as_follower(&data_batch(4, 0, 0, 0, 3)),
        ACCEPTED,
        "replication ignores the limit"
    );
    assert_eq!(log.producer_ids(), [1, 3, 4]);
    let commit_marker = marker(1, 0, MarkerKind::Commit, 0, 4);
    assert_eq!(log.append_marker(TransactionVersion::V0, &commit_marker), ACCEPTED);
    log.complete_transactions();
    assert_eq!(log.append_from_client(&data_batch(5, 0, 0, 0, 5)), ACCEPTED);
    assert_eq!(log.producer_ids(), [3, 5], "1 and 4 are evicted");
}

#[test]
fn an_append_of_several_batches_respects_the_producer_limit() {
    let mut log = Log::with_max_producers(2);
    assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
    assert_eq!(log.append_from_client(&data_batch(2, 0, 0, 0, 1)), ACCEPTED);
    let append = log.states.begin(Origin::Coordinator);
    let mut append = append.with_transaction_version(TransactionVersion::V0);
    let transactional_batch =
        |producer, offset| transactional(data_batch(producer, 0, 1, 1, offset));
    assert_eq!(log.states.push(&mut append, &transactional_batch(1, 2)), Ok(ProducerVerdict::New));
    assert_eq!(log.states.push(&mut append, &transactional_batch(2, 3)), Ok(ProducerVerdict::New));
    let limit_error = Err(ProducerAppendError::TooManyProducers { producers: 2, max: 2 });
    assert_eq!(log.states.push(&mut append, &data_batch(3, 0, 0, 0, 4)), limit_error);
    let commit_marker = marker(2, 0, MarkerKind::Commit, 0, 4);
    assert_eq!(log.states.push(&mut append, &commit_marker), Ok(ProducerVerdict::New));
    assert_eq!(log.states.push(&mut append, &data_batch(3, 0, 0, 0, 5)), Ok(ProducerVerdict::New));
    log.states.commit(append, Timestamp::from_millis(0)).unwrap();
    assert_eq!(log.producer_ids(), [1, 3], "2 is evicted, and 1 has an open transaction");
}

#[test]
fn a_producer_limit_of_zero_and_a_negative_timeout_are_rejected() {
    assert!(ProducerConfig::default().with_producers_max(0).is_err());
    assert!(ProducerConfig::default().with_transaction_timeout_max_ms(-1).is_err());
}

/// Clients may omit timestamps, or set them far in the past or in the future.
#[test]
fn expiration_uses_the_record_timestamp_or_the_append_time() {
    for (timestamp, is_kept) in
        [(-1, false), (10, false), (9_000_000_000_000, true), (i64::MAX, true), (0, false)]
    {
        let mut log = Log::new(expiring_after(1000));
        log.now = 50_000;
        assert_eq!(
            log.append_from_client(&with_timestamp(data_batch(1, 0, 0, 0, 0), timestamp)),
            ACCEPTED
        );
        assert_eq!(log.expire(50_000) == 0, is_kept, "timestamp {timestamp}");

        let mut log = Log::new(expiring_after(1000).with_expiry_time(ExpiryTime::Append));
        log.now = 50_000;
        assert_eq!(
            log.append_from_client(&with_timestamp(data_batch(1, 0, 0, 0, 0), timestamp)),
            ACCEPTED
        );
        assert_eq!(log.expire(50_999), 0, "timestamp {timestamp}");
        assert_eq!(log.expire(51_000), 1, "timestamp {timestamp}");
    }
}

#[test]
fn by_append_time_a_loaded_producer_stays_for_at_least_half_of_a_short_expiration() {
    let config = expiring_after(1000).with_expiry_time(ExpiryTime::Append);
    for (timestamp, expires_at) in
        [(-1, 50_500), (10, 50_500), (49_800, 50_800), (i64::MAX, 51_000)]
    {
        let mut log = Log::new(config.clone());
        let batch = with_timestamp(data_batch(1, 0, 0, 0, 0), timestamp);
        assert_eq!(log.append_from_client(&batch), ACCEPTED);
        let entry = SnapshotEntry::new(1, log.states.producer(1).unwrap());
        assert_eq!(log.states.load_snapshot(1, [entry], Timestamp::from_millis(50_000)), Ok(0));
        assert_eq!((log.expire(expires_at - 1), log.expire(expires_at)), (0, 1), "{timestamp}");
    }
}

#[test]
fn a_load_gives_a_producer_of_old_records_an_hour_or_half_of_the_expiration() {
    const HOUR: i32 = 3_600_000;
    for (expiration_ms, left_ms) in
        [(1, 1), (2 * HOUR - 2, HOUR - 1), (2 * HOUR + 2, HOUR), (i32::MAX, HOUR)]
    {
        let mut log = Log::new(expiring_after(expiration_ms).with_expiry_time(ExpiryTime::Append));
        assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
        let entry = SnapshotEntry::new(1, log.states.producer(1).unwrap());
        let now = Timestamp::from_millis(1 << 40);
        assert_eq!(log.states.load_snapshot(1, [entry], now), Ok(0));
        let end = now.as_millis() + i64::from(left_ms);
        assert_eq!((log.expire(end - 1), log.expire(end)), (0, 1), "{expiration_ms}");
    }
}

#[test]
fn producers_may_be_kept_for_longer_than_kafkas_config_allows() {
    const DAY: i64 = 86_400_000;
    let days = |days: u64| Duration::from_secs(days * 86_400);
    for (expiration, expiry_ms) in [(days(60), 60 * DAY), (Duration::ZERO, 0)] {
        let mut log = Log::new(kafka_config().with_expiration(expiration));
        assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
        assert_eq!((log.expire(expiry_ms - 1), log.expire(expiry_ms)), (0, 1), "{expiration:?}");
    }
    let mut log = Log::new(kafka_config().with_expiration(Duration::MAX));
    assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
    assert_eq!(log.expire(i64::MAX - 1), 0);
}

fn removed_ids(log: &mut Log) -> Vec<i64> {
    let mut ids: Vec<_> = core::iter::from_fn(|| log.states.next_forgotten()).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn removed_producers_are_reported_whatever_removed_them() {
    let config = expiring_after(1_000).with_producers_max(3).unwrap().with_forgotten_named(true);
    let mut log = Log::new(config);
    for producer in 0..3 {
        let batch = with_timestamp(data_batch(producer, 0, 0, 0, producer), producer);
        assert_eq!(log.append_from_client(&batch), ACCEPTED);
    }
    assert!(removed_ids(&mut log).is_empty());
    assert_eq!(log.append_from_client(&with_timestamp(data_batch(3, 0, 0, 0, 3), 3)), ACCEPTED);
    assert_eq!(removed_ids(&mut log), [0], "evicted at the limit");
    assert_eq!(log.expire(1_001), 1);
    assert_eq!(log.expire(1_002), 1);
    assert_eq!(log.append_from_client(&with_timestamp(data_batch(1, 0, 5, 5, 4), 5_000)), ACCEPTED);
    assert_eq!(removed_ids(&mut log), [2], "producer 2 expired; producer 1 has written again");

    let existing = SnapshotEntry::new(3, log.states.producer(3).unwrap());
    let expired = SnapshotEntry { producer_id: 8, ..existing };
    let unexpired = SnapshotEntry { producer_id: 3, timestamp: 5_000, ..existing };
    let now = Timestamp::from_millis(5_000);
    assert_eq!(log.states.load_snapshot(5, [unexpired, expired], now), Ok(1));
    assert_eq!(removed_ids(&mut log), [1, 8], "the snapshot lacks producer 1, and 8 has expired");
    truncate_fully(&mut log.states, 0);
    assert_eq!(removed_ids(&mut log), [3], "truncation");

    let mut log = Log::new(expiring_after(0));
    assert_eq!(log.append_from_client(&data_batch(1, 0, 0, 0, 0)), ACCEPTED);
    assert_eq!((log.expire(0), removed_ids(&mut log)), (1, vec![]), "not reported by default");
}

#[test]
fn a_producer_can_be_evicted_as_soon_as_its_marker_is_appended() {
    let mut log = Log::with_max_producers(1);
    assert_eq!(log.append_from_client(&transactional(data_batch(1, 0, 0, 0, 0))), ACCEPTED);
    assert_eq!(log.append_as_follower(&marker(1, 0, MarkerKind::Commit, 0, 1)), ACCEPTED);
    assert_eq!(log.append_from_client(&data_batch(2, 0, 0, 0, 2)), ACCEPTED);
    assert_eq!(log.producer_ids(), [2]);
    assert_eq!(log.complete_transactions().len(), 1);
}

#[test]
fn batches_of_known_producers_evict_none_however_they_are_split_into_appends() {
    let mut log = Log::without_verification();
    log.replicate(&[data_batch(1, 0, 0, 0, 0), data_batch(2, 0, 0, 0, 1)]);
    log.states.reconfigure(ProducerConfig::default().with_producers_max(1).unwrap());
    log.replicate(&[data_batch(1, 0, 1, 1, 2)]);
    log.replicate(&[data_batch(1, 0, 2, 2, 3), data_batch(2, 0, 1, 1, 4)]);
    assert_eq!(log.producer_ids(), [1, 2]);
}

#[test]
fn a_producer_with_an_open_transaction_does_not_expire_at_the_end_of_time() {
    let mut log = Log::new(expiring_after(0));
    let latest = with_timestamp(data_batch(2, 0, 0, 0, 1), i64::MAX);
    log.replicate(&[transactional(data_batch(1, 0, 0, 0, 0)), latest]);
    assert_eq!((log.expire(i64::MAX), log.producer_ids()), (1, vec![1]));
}

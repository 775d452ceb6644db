//! Sessions that have had no request for over an hour.

use crate::host::{
    Broker, FOO, TRACKING_MODES, at_hwm, fetch, one_shard, response_with, session_not_found,
    superseded,
};
use kafka_coordination::fetch::CacheConfig;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

fn open(broker: &mut Broker) -> i32 {
    broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3))
}

/// Serves a client that uses no session. Returns the number of sessions afterwards.
fn sessions_at(broker: &mut Broker, now: i64) -> u64 {
    broker.at_time(now).serve(&fetch(0, -1), |_| at_hwm(10));
    broker.cache.stats().sessions
}

#[test]
fn a_session_that_is_idle_for_over_an_hour_is_removed_by_another_request() {
    for tracking in TRACKING_MODES {
        for last_used in [0, 1, MINUTE_MS - 1, -1, -MINUTE_MS] {
            let mut broker = Broker::new(CacheConfig::default().with_change_tracking(tracking));
            let id = open(broker.at_time(last_used));
            assert_eq!(sessions_at(&mut broker, last_used + HOUR_MS), 1);
            assert_eq!(sessions_at(&mut broker, last_used + HOUR_MS + MINUTE_MS), 0);
            let stats = broker.cache.stats();
            assert_eq!((stats.bytes, stats.partitions, stats.evicted_stale), (0, 0, 1));
            assert_eq!(broker.serve(&fetch(id, 1), |_| at_hwm(10)), session_not_found());
        }
    }
}

#[test]
fn a_request_keeps_its_own_session_and_a_rejected_one_removes_none() {
    let mut broker = Broker::new(CacheConfig::default());
    let [own, other] = [open(&mut broker), open(&mut broker)];
    broker.at_time(7 * 24 * HOUR_MS);
    for rejected in [fetch(own, 2), fetch(-5, 1), fetch(own, 1).without_topic_ids()] {
        assert!(!broker.serve(&rejected, |_| at_hwm(10)).error.is_none());
        assert_eq!(broker.session_ids(), [own, other]);
    }
    assert_eq!(broker.serve(&fetch(own, 1), |_| at_hwm(10)), response_with(own, &[]));
    assert_eq!(broker.session_ids(), [own]);
}

#[test]
fn a_session_stays_for_an_eviction_threshold_of_over_an_hour() {
    let threshold_ms = 3 * HOUR_MS + 1;
    let mut broker = Broker::with_one_shard(10, threshold_ms);
    open(broker.at_time(MINUTE_MS - 1));
    assert_eq!(sessions_at(&mut broker, MINUTE_MS - 1 + threshold_ms), 1);
    assert_eq!(sessions_at(&mut broker, 2 * MINUTE_MS + threshold_ms), 0);

    let mut broker = Broker::new(one_shard(10, i64::MAX));
    open(&mut broker);
    assert_eq!(sessions_at(&mut broker, i64::MAX), 1);
}

#[test]
fn a_clock_that_has_gone_back_does_not_delay_the_removal() {
    let mut broker = Broker::new(CacheConfig::default());
    assert_eq!(sessions_at(&mut broker, i64::MAX), 0);
    open(broker.at_time(i64::MIN));
    assert_eq!(sessions_at(&mut broker, i64::MIN + 2 * HOUR_MS), 0);
}

#[test]
fn a_fetch_that_waits_in_an_abandoned_session_gets_an_error() {
    let mut broker = Broker::new(CacheConfig::default());
    let id = open(&mut broker);
    let waiting = broker.begin(&fetch(id, 1));
    assert_eq!(sessions_at(&mut broker, 2 * HOUR_MS), 0);
    assert_eq!(broker.respond(waiting, |_| at_hwm(20)), superseded(id));
}

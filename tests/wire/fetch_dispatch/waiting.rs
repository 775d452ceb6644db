//! When a fetch waits, and what wakes it.

use super::host::{
    Host, LED, MISSING, ORDERS, SECRET, batch, errors, from, hosts, of_follower, offsets, request,
    tracking, waiting,
};
use super::{NO_BATCHES, VERSIONS};
use kafka_coordination::RequestId;
use kafka_coordination::fetch::{CacheConfig, Change, FetchParams};
use kafka_coordination::metadata::record::RemoveTopicRecord;
use kafka_protocol::messages::FetchRequest;

#[test]
fn a_fetch_waits_for_min_bytes_until_its_deadline() {
    for version in VERSIONS {
        for mut host in hosts() {
            host.fill(ORDERS, 0, 1, 200);
            let wanted = request(version, &[from(ORDERS, 0, 0), from(ORDERS, 1, 0)]);
            let mut fetch = host.begin_waiting(version, waiting(wanted, 400));
            assert_eq!(fetch.deadline().as_millis(), 500);
            assert!(!fetch.is_ready(host.now.saturating_add(499)));
            assert!(fetch.is_ready(host.now.saturating_add(500)));
            assert!(!host.is_ready_after_pass(&mut fetch), "a pass counts its own bytes only");
            host.fill(ORDERS, 1, 1, 200);
            assert!(host.is_ready_after_pass(&mut fetch));
            assert_eq!(offsets(&host.finish(fetch)), [[0], [0]]);
        }
    }
}

#[test]
fn a_fetch_does_not_wait_for_bytes_that_a_limit_keeps_out() {
    for mut host in hosts() {
        host.fill(ORDERS, 0, 3, 200);
        let limited = |offset, max_bytes| {
            waiting(request(18, &[(ORDERS, 0, FetchParams::new(offset, max_bytes))]), 9_999)
        };
        assert_eq!(offsets(&host.serve(18, limited(0, 500))), [[0, 1]]);
        assert_eq!(offsets(&host.serve(18, limited(2, 100))), [[2]]);
        assert_eq!(offsets(&host.serve(18, limited(0, 9_999).with_max_bytes(500))), [[0, 1]]);
        drop(host.begin_waiting(18, limited(1, 500)));
        drop(host.begin_waiting(18, limited(3, 0)));
    }
}

#[test]
fn a_fetch_waits_at_a_gap_that_reaches_the_end_of_its_range() {
    let mut host = Host::cluster();
    host.append(LED, 0, batch(0, 200));
    host.append(LED, 0, batch(9, 200));
    host.serve(18, of_follower(18, request(18, &[from(LED, 0, 5)])));
    drop(host.begin_waiting(18, waiting(request(18, &[from(LED, 0, 0)]), 999)));
    let mut fetch = host.begin(18, waiting(request(18, &[from(LED, 0, 1)]), 1));
    host.pass_with(&mut fetch, |_, read| {
        assert_eq!(read.offsets, 1..5);
        Vec::new()
    });
    assert!(!fetch.is_ready(host.now));
}

#[test]
fn only_a_partition_that_goes_missing_during_the_wait_ends_it() {
    for mut host in hosts() {
        assert_eq!(errors(&host.serve(12, waiting(request(12, &[from(MISSING, 0, 0)]), 1))), [3]);
        assert_eq!(host.serve(12, waiting(request(12, &[]), 1)).responses, []);
        let out_of_range = request(12, &[from(ORDERS, 0, 0), from(ORDERS, 1, 9)]);
        assert_eq!(errors(&host.serve(12, waiting(out_of_range, 1))), [0, 1]);

        let wanted = [from(MISSING, 0, 0), from(SECRET, 0, 0), from(ORDERS, 0, 0)];
        let mut fetch = host.begin_waiting(12, waiting(request(12, &wanted), 1));
        assert!(!host.is_ready_after_pass(&mut fetch));
        host.apply(vec![RemoveTopicRecord { topic_id: SECRET.0 }.into()]);
        assert!(host.is_ready_after_pass(&mut fetch));
        assert_eq!(errors(&host.finish(fetch)), [0, 3, 3]);
    }
}

#[test]
fn a_change_wakes_the_fetches_of_its_partition() {
    for (is_replicated, cache) in
        [false, true].into_iter().flat_map(|it| [(it, tracking()), (it, CacheConfig::default())])
    {
        let mut host = Host::new(is_replicated, cache);
        let mut session = host.open_session(18, &[from(ORDERS, 0, 0), from(ORDERS, 1, 0)]);
        let requests = [
            session.next(),
            request(18, &[from(ORDERS, 0, 0)]),
            request(18, &[from(ORDERS, 1, 0)]).with_session_epoch(0),
        ];
        for (id, request) in (1..).zip(requests) {
            let fetch = host.begin_waiting(18, waiting(request, 999));
            host.sessions.watch(RequestId(id), &fetch);
        }
        assert_eq!(host.woken(), [1, 2, 3]);
        let cases: [(i32, &[u64]); 4] = [(2, &[]), (0, &[1, 2]), (1, &[1, 3]), (0, &[1, 2])];
        for (partition, woken) in cases {
            host.fill(ORDERS, partition, 2, 200);
            assert_eq!(host.woken(), woken);
        }
        host.fill(ORDERS, 0, 1, 200);
        host.sessions.unwatch(RequestId(1));
        host.sessions.unwatch(RequestId(2));
        host.fill(ORDERS, 0, 1, 200);
        assert_eq!(host.woken(), [0; 0]);
    }
}

#[test]
fn an_append_wakes_followers_and_its_commit_wakes_consumers() {
    let mut host = Host::cluster();
    let consumer = waiting(request(18, &[from(LED, 0, 0)]), 1);
    for (id, request) in (1..).zip([consumer.clone(), of_follower(18, consumer)]) {
        let fetch = host.begin_waiting(18, request);
        host.sessions.watch(RequestId(id), &fetch);
    }
    host.woken();
    host.fill(LED, 0, 1, 200);
    assert_eq!(host.woken(), [2]);
    host.serve(18, of_follower(18, request(18, &[from(LED, 0, 1)])));
    assert_eq!(host.woken(), [1, 2]);
}

#[test]
fn a_change_between_the_read_and_the_watch_is_not_missed() {
    for mut host in hosts() {
        let mut session = host.open_session(18, &[from(ORDERS, 0, 0)]);
        for request in [session.next(), request(18, &[from(ORDERS, 0, 0)])] {
            let fetch = host.begin_waiting(18, waiting(request, 1));
            host.sessions.mark(ORDERS.0, &ORDERS.1.into(), 0, Change::HighWatermark);
            assert_eq!(host.woken(), [0; 0]);
            host.sessions.watch(RequestId(1), &fetch);
            assert_eq!(host.woken(), [1]);
            host.sessions.watch(RequestId(1), &fetch);
            assert_eq!(host.woken(), [0; 0]);
            host.sessions.unwatch(RequestId(1));
        }
    }
}

#[test]
fn the_fetch_of_a_session_that_is_closed_evicted_or_superseded_ends() {
    for (case, is_watched_first) in (0..3).flat_map(|it| [(it, true), (it, false)]) {
        let mut host = Host::new(true, tracking().with_shards(1).unwrap().with_slots(1).unwrap());
        let mut session = host.open_session(18, &[from(ORDERS, 0, 0)]);
        let mut fetch = host.begin_waiting(18, waiting(session.next(), 1));
        if is_watched_first {
            host.sessions.watch(RequestId(1), &fetch);
            host.woken();
        }
        let (other, error) = match case {
            0 => (FetchRequest::default().with_session_id(session.id), 0),
            1 => (of_follower(18, request(18, &[from(LED, 0, 0)]).with_session_epoch(0)), 0),
            _ => (session.next(), 71),
        };
        host.serve(18, other);
        host.sessions.watch(RequestId(1), &fetch);
        assert_eq!(host.woken(), [1]);
        assert!(host.is_ready_after_pass(&mut fetch));
        assert_eq!(host.finish(fetch).error_code, error);
    }
}

#[test]
fn released_records_are_read_again() {
    for mut host in hosts() {
        let mut session = host.open_session(18, &[from(ORDERS, 0, 0)]);
        host.fill(ORDERS, 0, 1, 200);
        let mut fetch = host.begin_waiting(18, waiting(session.next(), 999));
        fetch.release_records();
        assert!(host.log(ORDERS, 0).batches[&0].is_unique());
        assert_eq!(offsets(&host.finish(fetch)), [NO_BATCHES]);
        assert_eq!(offsets(&host.serve(18, session.next())), [[0]]);
    }
}

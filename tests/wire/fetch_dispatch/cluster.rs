//! Followers, and what else only a member of a cluster serves.

use super::host::{
    Host, LEADER_EPOCH, LED, ORDERS, REMOTE, abort, aborted, batch, errors, from, hosts,
    of_follower, offsets, only, partitions, request, transactional, waiting,
};
use super::{NO_BATCHES, VERSIONS};
use kafka_coordination::TopicId;
use kafka_coordination::broker::ReplicationEffect;
use kafka_coordination::fetch::FetchParams;
use kafka_coordination::metadata::record::RemoveTopicRecord;
use kafka_protocol::messages::FetchResponse;

fn follow(host: &mut Host, version: i16, offset: i64) -> FetchResponse {
    host.serve(version, of_follower(version, request(version, &[from(LED, 0, offset)])))
}

#[test]
fn a_follower_reads_beyond_the_high_watermark_and_advances_it() {
    for version in VERSIONS {
        let mut host = Host::cluster();
        host.append(LED, 0, transactional(0, 7));
        host.append(LED, 0, abort(1, 7));
        let consume = |host: &mut Host| host.serve(version, request(version, &[from(LED, 0, 0)]));
        assert_eq!(offsets(&consume(&mut host)), [NO_BATCHES]);
        let committed = request(version, &[from(LED, 0, 0)]).with_isolation_level(1);
        let response = host.serve(version, of_follower(version, committed));
        assert_eq!((offsets(&response), aborted(&only(&response))), (vec![vec![0, 1]], None));
        // The response has the high watermark from before the fetch.
        assert_eq!(only(&follow(&mut host, version, 1)).high_watermark, 0);
        assert_eq!(offsets(&consume(&mut host)), [[0]]);
    }
}

#[test]
fn a_follower_gets_no_more_than_one_of_its_segments_holds() {
    const FAR: i64 = 9_000_000_000;
    const LAST: i64 = FAR + i32::MAX as i64;
    let mut host = Host::cluster();
    for offset in [0, FAR, LAST, LAST + 1] {
        host.append(LED, 0, batch(offset, 200));
    }
    assert_eq!(offsets(&follow(&mut host, 18, 0)), [[0]]);
    // The limit counts from the first batch, not from the fetch offset.
    assert_eq!(offsets(&follow(&mut host, 18, 1)), [[FAR, LAST]]);

    // `segment.bytes` is 1 MiB.
    host.fill(LED, 0, 3, 1 << 19);
    assert_eq!(offsets(&follow(&mut host, 18, LAST + 2)), [[LAST + 2, LAST + 3]]);
    assert_eq!(offsets(&follow(&mut host, 18, LAST + 5)), [NO_BATCHES]);
    assert_eq!(offsets(&host.serve(18, request(18, &[from(LED, 0, 0)])))[0].len(), 7);
}

#[test]
fn a_fetch_neither_reads_nor_acknowledges_a_new_topic_of_the_same_name() {
    for (version, error) in [(12, 6), (18, 103)] {
        let mut host = Host::cluster();
        host.fill(LED, 0, 1, 200);
        let wanted = of_follower(version, request(version, &[from(LED, 0, 1)]));
        let mut fetch = host.begin(version, wanted);
        host.apply(vec![RemoveTopicRecord { topic_id: LED.0 }.into()]);
        let new = (TopicId::from_u128(5), LED.1);
        host.create(new, &[&[1, 2]]);
        host.fill(new, 0, 2, 200);
        host.pass(&mut fetch);
        let response = host.finish(fetch);
        let high_watermark =
            only(&host.serve(version, request(version, &[from(new, 0, 0)]))).high_watermark;
        let result = (errors(&response), offsets(&response), high_watermark);
        assert_eq!(result, (vec![error], vec![NO_BATCHES], 0));
    }
}

#[test]
fn a_diverging_epoch_is_reported_at_once() {
    let mut host = Host::cluster();
    host.fill(LED, 0, 2, 200);
    let params = FetchParams { last_fetched_epoch: Some(LEADER_EPOCH), ..FetchParams::new(5, 999) };
    for version in 12..=18 {
        let ahead = of_follower(version, request(version, &[(LED, 0, params)]));
        let it = only(&host.serve(version, waiting(ahead, 1)));
        assert_eq!((it.diverging_epoch.epoch, it.diverging_epoch.end_offset), (LEADER_EPOCH, 2));
        assert_eq!((it.error_code, it.high_watermark, it.last_stable_offset), (0, 0, 0));
        assert_eq!(it.records.as_deref(), Some(&[][..]));
    }
}

#[test]
fn a_consumer_is_sent_to_the_replica_in_its_rack() {
    let mut host = Host::cluster();
    host.fill(LED, 0, 1, 200);
    follow(&mut host, 18, 1);
    for version in 11..=18 {
        let in_rack = |rack: &'static str| {
            waiting(request(version, &[from(LED, 0, 0)]), 1).with_rack_id(rack.into())
        };
        let response = host.serve(version, in_rack("two"));
        assert_eq!(offsets(&response), [NO_BATCHES]);
        let it = only(&response);
        assert_eq!((*it.preferred_read_replica, it.high_watermark), (2, 1));
        let response = host.serve(version, in_rack("one"));
        assert_eq!(offsets(&response), [[0]]);
        assert_eq!(*only(&response).preferred_read_replica, -1);
    }
}

#[test]
fn a_follower_serves_consumers_from_version_11_on() {
    let mut host = Host::cluster();
    for version in VERSIONS {
        let response = host.serve(version, request(version, &[from(REMOTE, 0, 0)]));
        assert_eq!(errors(&response), [if version < 11 { 6 } else { 0 }]);
    }
}

#[test]
fn leader_hints_and_records_share_a_response() {
    let stale = FetchParams { leader_epoch: Some(0), ..FetchParams::new(0, 999) };
    let wanted = [from(REMOTE, 1, 0), from(ORDERS, 0, 0), (ORDERS, 1, stale)];
    for mut host in hosts() {
        host.fill(ORDERS, 0, 2, 200);
        for version in 9..=18 {
            let response = host.serve(version, request(version, &wanted));
            assert_eq!(errors(&response), [6, 0, 74]);
            assert_eq!(offsets(&response), [vec![], vec![0, 1], vec![]]);
            let hints = partitions(&response).into_iter().map(|it| it.current_leader);
            let hints: Vec<_> = hints.map(|it| (*it.leader_id, it.leader_epoch)).collect();
            let endpoints = response.node_endpoints.iter();
            let endpoints: Vec<_> =
                endpoints.map(|it| (*it.node_id, &*it.host, it.port, it.rack.as_deref())).collect();
            if version < 16 {
                assert_eq!((hints, endpoints), (vec![(-1, -1); 3], vec![]));
            } else {
                assert_eq!(hints, [(2, LEADER_EPOCH), (-1, -1), (1, LEADER_EPOCH)]);
                assert_eq!(
                    endpoints,
                    [(1, "one", 9092, Some("one")), (2, "two", 9092, Some("two"))]
                );
            }
        }
        // Kafka sends a follower the leader, but no endpoint.
        let response = host.serve(18, of_follower(18, request(18, &[from(REMOTE, 1, 0)])));
        assert_eq!(
            (*only(&response).current_leader.leader_id, response.node_endpoints),
            (2, vec![])
        );
    }
}

#[test]
fn a_broker_that_is_no_replica_reads_nothing() {
    let current = FetchParams { leader_epoch: Some(LEADER_EPOCH), ..FetchParams::new(0, 999) };
    for mut host in hosts() {
        let wanted = request(18, &[from(ORDERS, 0, 0), (ORDERS, 1, current)]);
        assert_eq!(errors(&host.serve(18, of_follower(18, wanted))), [6, 75]);
    }
}

#[test]
fn an_idle_session_keeps_its_follower_in_the_isr_but_a_later_pass_does_not() {
    for is_new_request in [true, false] {
        let mut host = Host::cluster();
        let mut session = host.open_session(18, &[from(LED, 0, 0)]);
        host.serve(18, of_follower(18, session.next()));
        let mut fetch = host.begin_waiting(18, waiting(of_follower(18, session.next()), 1));
        host.now = host.now.saturating_add(100_000);
        if is_new_request {
            fetch = host.begin(18, of_follower(18, session.next()));
        } else {
            host.read_again(&mut fetch);
        }
        assert_eq!(host.pass(&mut fetch), 0);
        host.fill(LED, 0, 1, 200);
        let replication = host.replication.as_mut().unwrap();
        replication.handle_timeout(host.now.saturating_add(20_000));
        let mut effects = core::iter::from_fn(|| replication.poll_effect());
        let is_removed = effects.any(|it| matches!(it, ReplicationEffect::AlterPartition(_)));
        assert_eq!(is_removed, !is_new_request);
    }
}

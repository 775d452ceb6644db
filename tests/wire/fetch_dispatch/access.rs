//! Fetches of clients that the authorizer denies.

use super::host::{
    Host, LED, MISSING, ORDERS, REMOTE, SECRET, errors, from, hosts, of_follower, offsets, only,
    partitions, request, tracking, waiting,
};
use super::{NO_BATCHES, SESSION_VERSIONS, VERSIONS};
use crate::events::events;

#[test]
fn a_denied_topic_reveals_neither_its_records_nor_its_leader_nor_that_it_exists() {
    let wanted = [from(SECRET, 0, 0), from(SECRET, 5, 0), from(REMOTE, 1, 0), from(MISSING, 0, 0)];
    for mut host in hosts() {
        host.fill(SECRET, 0, 1, 200);
        host.denied = vec!["secret", "remote", "missing"];
        for version in VERSIONS {
            let mut fetch = host.begin(version, waiting(request(version, &wanted), 1));
            assert_eq!((host.pass(&mut fetch), fetch.is_ready(host.now)), (0, true));
            let response = host.finish(fetch);
            assert_eq!(errors(&response), [if version < 13 { 29 } else { 100 }, 29, 29, 29]);
            assert_eq!((response.error_code, response.node_endpoints.len()), (0, 0));
            assert_eq!(offsets(&response), [NO_BATCHES; 4]);
            for it in partitions(&response) {
                assert_eq!((it.high_watermark, *it.current_leader.leader_id), (-1, -1));
                assert_eq!(it.aborted_transactions, Some(Vec::new()));
            }
        }
    }
}

#[test]
fn a_removed_acl_takes_effect_for_an_idle_partition_of_an_open_session() {
    for version in SESSION_VERSIONS {
        for mut host in hosts() {
            let mut session = host.open_session(version, &[from(SECRET, 0, 0), from(ORDERS, 1, 0)]);
            host.denied = vec!["secret"];
            let response = host.serve(version, session.next());
            let it = only(&response);
            assert_eq!((it.partition_index, it.error_code, response.session_id), (0, 29, 0));
            assert_eq!(host.serve(version, session.next()).error_code, 70, "the session has ended");

            let full =
                request(version, &[from(SECRET, 0, 0), from(ORDERS, 1, 0)]).with_session_epoch(0);
            let response = host.serve(version, full.clone());
            assert_eq!((errors(&response), response.session_id), (vec![0, 29], 0));
            host.denied.clear();
            let response = host.serve(version, full);
            assert!(errors(&response) == [0, 0] && response.session_id != 0);
        }
    }
}

#[test]
fn records_that_arrive_after_an_acl_is_removed_do_not_reach_a_waiting_fetch() {
    for mut host in hosts() {
        let mut session = host.open_session(18, &[from(SECRET, 0, 0), from(ORDERS, 0, 0)]);
        let mut fetch = host.begin_waiting(18, waiting(session.next(), 1));
        host.denied = vec!["secret"];
        host.fill(SECRET, 0, 1, 200);
        assert!(host.is_ready_after_pass(&mut fetch));
        let response = host.finish(fetch);
        assert_eq!((errors(&response), offsets(&response)), (vec![29], vec![NO_BATCHES]));
    }
}

#[test]
fn a_follower_needs_cluster_action_and_nothing_on_topics() {
    for version in VERSIONS {
        let mut host = Host::cluster();
        host.fill(LED, 0, 1, 200);
        let wanted = [from(LED, 0, 1), from(MISSING, 0, 0)];
        let high_watermark = |host: &mut Host| {
            host.denied.clear();
            only(&host.serve(version, request(version, &[from(LED, 0, 0)]))).high_watermark
        };
        host.denied = vec!["cluster"];
        let response = host.serve(version, of_follower(version, request(version, &wanted)));
        assert_eq!(errors(&response), [29, 29]);
        assert_eq!(high_watermark(&mut host), 0, "a denied fetch acknowledges nothing");

        host.denied = vec!["led", "missing"];
        let response = host.serve(version, of_follower(version, request(version, &wanted)));
        assert_eq!(errors(&response), [0, if version < 13 { 3 } else { 100 }]);
        assert_eq!(high_watermark(&mut host), 1);
    }
}

#[test]
fn a_follower_that_loses_its_acl_is_denied_its_idle_partitions() {
    let mut host = Host::cluster();
    let mut session = host.open_session(18, &[from(LED, 0, 0)]);
    assert_eq!(host.serve(18, of_follower(18, session.next())).responses, []);
    host.denied = vec!["cluster"];
    assert_eq!(errors(&host.serve(18, of_follower(18, session.next()))), [29]);
}

#[test]
fn a_denied_follower_evicts_no_session_and_is_throttled() {
    for (denied, is_follower) in [(vec!["cluster"], false), (vec![], true)] {
        let mut host = Host::new(true, tracking().with_shards(1).unwrap().with_slots(1).unwrap());
        host.open_session(18, &[from(ORDERS, 0, 0)]);
        host.denied = denied;
        let full = of_follower(18, request(18, &[from(LED, 0, 0)]).with_session_epoch(0));
        assert_eq!(host.serve(18, full).session_id != 0, is_follower);

        let mut fetch = host.begin(18, of_follower(18, request(18, &[from(LED, 0, 0)])));
        assert_eq!(fetch.is_from_follower(), is_follower);
        host.pass(&mut fetch);
        let response = host.throttle(fetch, 250);
        let expected = if is_follower { (0, 1) } else { (250, 0) };
        assert_eq!((response.throttle_time_ms, response.responses.len()), expected);
    }
}

#[test]
fn a_later_pass_that_lacks_the_authorizer_denies() {
    for mut host in hosts() {
        let mut fetch = host.begin_waiting(18, waiting(request(18, &[from(SECRET, 0, 0)]), 1));
        host.fill(SECRET, 0, 1, 200);
        let events = events(|| host.read_again_without_authorizer(&mut fetch));
        assert_eq!(events.iter().filter(|it| it.starts_with("ERROR")).count(), 1, "{events:?}");
        host.pass(&mut fetch);
        let response = host.finish(fetch);
        assert_eq!((errors(&response), offsets(&response)), (vec![29], vec![NO_BATCHES]));
    }
}

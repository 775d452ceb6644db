//! The sessions of requests whose partitions are denied, unknown or missing.

use crate::host::{
    BAR, Broker, FOO, TRACKING_MODES, Topic, at_hwm, broker, failed, fetch, response_with,
    session_not_found,
};
use kafka_coordination::ErrorCode::{
    NotLeaderOrFollower, TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition,
};

const UNRESOLVED: Topic = Topic { id: 9, name: "new" };

/// A cache whose only slot has the session 1, which a larger session may evict.
fn full_cache() -> Broker {
    let mut broker = Broker::with_one_shard(1, 1000);
    broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let _ = broker.at_time(1001).serve(&fetch(1, 1), |_| at_hwm(10));
    broker
}

#[test]
fn a_request_without_partitions_opens_no_session() {
    let mut broker = Broker::with_one_shard(1, 1000);
    for request in [fetch(0, 0), fetch(0, 0).follower()] {
        assert_eq!(broker.serve(&request, |_| at_hwm(10)), response_with(0, &[]));
    }
    assert_eq!(broker.cache.stats(), <_>::default());
}

#[test]
fn a_request_with_a_denied_partition_is_served_without_a_session() {
    let request = fetch(0, 0).with_partition(FOO, 0).with_partition(BAR, 0);
    let read = |it: &str| if it == "bar-0" { failed(TopicAuthorizationFailed) } else { at_hwm(10) };
    for request in [request.clone(), request.follower()] {
        for mut broker in [Broker::with_one_shard(1, 1000), full_cache()] {
            let sessions = broker.session_ids();
            assert_eq!(broker.serve(&request, read), response_with(0, &["foo-0", "bar-0"]));
            assert_eq!(broker.session_ids(), sessions);
        }
    }
}

#[test]
fn a_denied_partition_ends_its_session_and_other_errors_do_not() {
    for tracking in TRACKING_MODES {
        let mut broker = broker(1, tracking);
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let mut serve = |epoch, error| {
            let read = |it: &str| if it == "bar-0" { failed(error) } else { at_hwm(10) };
            broker.serve(&fetch(id, epoch).with_partition(BAR, 0), read)
        };
        let errors = [UnknownTopicId, UnknownTopicOrPartition, NotLeaderOrFollower];
        for (epoch, error) in (1..).zip(errors) {
            assert_eq!(serve(epoch, error), response_with(id, &["bar-0"]));
        }
        assert_eq!(serve(4, TopicAuthorizationFailed), response_with(0, &["bar-0"]));
        assert_eq!(serve(5, TopicAuthorizationFailed), session_not_found());
        assert_eq!((broker.cache.stats().sessions, broker.cache.stats().closed), (0, 1));
    }
}

#[test]
fn a_consumer_that_can_read_no_partition_takes_only_a_free_slot() {
    let request = fetch(0, 0).with_first_partitions(UNRESOLVED, 2);
    let serve = |mut broker: Broker, request| {
        let response = broker.serve(&request, |_| at_hwm(10));
        (response.session_id != 0, response.evicted)
    };
    assert_eq!(serve(Broker::with_one_shard(1, 1000), request.clone()), (true, None));
    assert_eq!(serve(full_cache(), request.clone()), (false, None));
    assert_eq!(serve(full_cache(), request.clone().with_partition(BAR, 0)), (true, Some(1)));
    // A follower can learn of a topic before its leader does.
    assert_eq!(serve(full_cache(), request.follower()), (true, Some(1)));
}

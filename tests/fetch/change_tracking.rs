//! Change tracking. The broker marks the partitions that change, and a fetch visits (reads) only
//! those. These tests check which partitions are visited, and which sessions a mark affects.
//!
//! A partition's last skip time (`quiet_at`) is the time of the last fetch that skipped it as
//! unchanged. A `Profile` holds the request-level settings that affect reads, such as the isolation
//! level.

use crate::host::{
    BAR, Broker, FOO, Request, ZAR, at_hwm, broker, failed, fetch, fetch_until_idle, mark_changed,
    response_with, superseded,
};
use kafka_coordination::fetch::{Change, ChangeTracking, FetchContext, FetcherKind, Profile};
use kafka_coordination::{ErrorCode, Monotonic, TopicId};

#[test]
fn an_idle_fetch_visits_nothing_until_a_partition_is_marked() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 500));
    let epoch = fetch_until_idle(&mut broker, id);
    let context = broker.begin(&fetch(id, epoch));
    assert!(broker.partitions_to_read(&context).is_empty());
    assert_eq!(context.partition_count(), 500);
    assert_eq!(mark_changed(&mut broker, FOO, 123, Change::HighWatermark), [id]);
    assert_eq!(broker.partitions_to_read(&context), ["foo-123"]);
    assert_eq!(broker.respond(context, |_| at_hwm(11)), response_with(id, &["foo-123"]));
}

#[test]
fn a_mark_between_the_visit_and_the_response_is_not_lost() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
    let epoch = fetch_until_idle(&mut broker, id);
    mark_changed(&mut broker, FOO, 0, Change::HighWatermark);
    let context = broker.begin(&fetch(id, epoch));
    let reads = broker.read(&context, |_| at_hwm(11));
    mark_changed(&mut broker, FOO, 0, Change::HighWatermark);
    mark_changed(&mut broker, FOO, 2, Change::HighWatermark);
    assert_eq!(broker.finish(context, reads), response_with(id, &["foo-0"]));
    let context = broker.begin(&fetch(id, epoch + 1));
    assert_eq!(broker.partitions_to_read(&context), ["foo-0", "foo-2"]);
    assert_eq!(broker.respond(context, |_| at_hwm(12)), response_with(id, &["foo-0", "foo-2"]));
    let context = broker.begin(&fetch(id, epoch + 2));
    assert!(broker.partitions_to_read(&context).is_empty());
}

#[test]
fn a_mark_before_the_last_visit_of_a_fetch_is_cleared_by_its_response() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
    let epoch = fetch_until_idle(&mut broker, id);
    let context = broker.begin(&fetch(id, epoch));
    for partition in [2, 0] {
        mark_changed(&mut broker, FOO, partition, Change::HighWatermark);
    }
    assert_eq!(
        broker.partitions_to_read(&context),
        ["foo-0", "foo-2"],
        "in the order of the session"
    );
    mark_changed(&mut broker, FOO, 0, Change::HighWatermark);
    assert_eq!(broker.respond(context, |_| at_hwm(11)), response_with(id, &["foo-0", "foo-2"]));
    let context = broker.begin(&fetch(id, epoch + 1));
    assert!(broker.partitions_to_read(&context).is_empty());
}

#[test]
fn an_unreported_partition_stays_marked() {
    type EndFetch = fn(&mut Broker, FetchContext);
    let fetch_endings: [(&str, EndFetch); 3] = [
        ("throttled", |broker, context| drop(broker.throttle(context, 5))),
        ("dropped", |_, context| drop(context)),
        ("superseded", |broker, context| {
            let reads = broker.read(&context, |_| at_hwm(11));
            let (id, epoch) = (context.session_id(), broker.session(context.session_id()).epoch);
            drop(broker.begin(&fetch(id, epoch)));
            assert_eq!(broker.finish(context, reads), superseded(id));
        }),
    ];
    for (case, end_fetch) in fetch_endings {
        let mut broker = broker(10, ChangeTracking::On);
        let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
        let epoch = fetch_until_idle(&mut broker, id);
        mark_changed(&mut broker, FOO, 1, Change::LogStartOffset);
        let context = broker.begin(&fetch(id, epoch));
        assert_eq!(broker.partitions_to_read(&context), ["foo-1"]);
        end_fetch(&mut broker, context);
        let epoch = broker.session(id).epoch;
        let response = broker.serve(&fetch(id, epoch), |_| at_hwm(11));
        assert_eq!(response, response_with(id, &["foo-1"]), "{case}");
    }
}

#[test]
fn a_partition_with_more_to_report_is_visited_again_without_a_mark() {
    let cases = [
        ("records", at_hwm(10).records(1), true),
        ("withheld data", at_hwm(10).with_revisit(), true),
        ("an error", failed(ErrorCode::NotLeaderOrFollower), true),
        ("a preferred replica", at_hwm(10).with_preferred_replica(), true),
        ("a diverging epoch", at_hwm(10).with_diverging_epoch(), true),
        ("a high watermark", at_hwm(11), false),
        ("a log start", at_hwm(10).log_start(1), false),
        ("nothing", at_hwm(10), false),
    ];
    for (case, result, is_visited) in cases {
        let mut broker = broker(10, ChangeTracking::On);
        let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 2));
        let epoch = fetch_until_idle(&mut broker, id);
        mark_changed(&mut broker, FOO, 0, Change::Unspecified);
        let _ = broker.serve(&fetch(id, epoch), |_| result);
        let context = broker.begin(&fetch(id, epoch + 1));
        let visited = broker.partitions_to_read(&context);
        assert_eq!(visited.is_empty(), !is_visited, "{case}: {visited:?}");
    }
}

#[test]
fn a_request_that_lists_a_partition_visits_it() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
    let epoch = fetch_until_idle(&mut broker, id);
    let context = broker.begin(
        &fetch(id, epoch)
            .with_partition(FOO, 2)
            .with_partition(BAR, 0)
            .with_partition(FOO, 0)
            .with_forgotten(FOO, 0),
    );
    assert_eq!(broker.partitions_to_read(&context), ["foo-2", "bar-0"]);
}

#[test]
fn a_change_of_profile_visits_all_partitions() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 2));
    let epoch = fetch_until_idle(&mut broker, id);
    let other = Profile { host: 7, ..Profile::default() };
    let context = broker.begin(&fetch(id, epoch).profile(other));
    assert_eq!(broker.partitions_to_read(&context).len(), 2);
    let _ = broker.respond(context, |_| at_hwm(10));
    let context = broker.begin(&fetch(id, epoch + 1).profile(other));
    assert!(broker.partitions_to_read(&context).is_empty());
    let _ = broker.respond(context, |_| at_hwm(10));
    let context = broker.begin(&fetch(id, epoch + 2));
    assert_eq!(broker.partitions_to_read(&context).len(), 2, "the first profile is a change again");
}

#[test]
fn a_mark_reaches_the_sessions_that_it_affects() {
    let mut broker = broker(10, ChangeTracking::On);
    let read_committed_profile = Profile { read_committed: true, host: 0 };
    let consumer = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let read_committed_consumer =
        broker.open_session(&fetch(0, 0).profile(read_committed_profile).with_partition(FOO, 0));
    let by_name = broker.open_session(&fetch(0, 0).without_topic_ids().with_partition(FOO, 0));
    let follower = broker.open_session(&fetch(0, 0).follower().with_partition(FOO, 0));
    broker.open_session(&fetch(0, 0).with_partition(FOO, 64).with_partition(BAR, 0));
    let all = [consumer, read_committed_consumer, by_name, follower];
    let consumers = [consumer, read_committed_consumer, by_name];
    for (change, expected) in [
        (Change::Appended, &[follower][..]),
        (Change::HighWatermark, &all),
        (Change::LastStableOffset, &[read_committed_consumer]),
        (Change::LogStartOffset, &all),
        (Change::Truncated, &all),
        (Change::Leadership, &all),
        (Change::Metadata, &all),
        (Change::ReplicaSelection, &consumers),
        (Change::FollowerState, &[follower]),
        (Change::Unspecified, &all),
    ] {
        let mut affected = mark_changed(&mut broker, FOO, 0, change);
        affected.sort_unstable();
        assert_eq!(affected, expected, "{change:?}");
    }
    assert!(mark_changed(&mut broker, FOO, 1, Change::Unspecified).is_empty());
    assert!(mark_changed(&mut broker, ZAR, 0, Change::Unspecified).is_empty());
}

#[test]
fn a_mark_reports_delayed_fetches_and_when_the_partition_was_last_skipped() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).follower().with_first_partitions(FOO, 2));
    fetch_until_idle(broker.at_time(50), id);
    let mark_appended = |broker: &mut Broker, partition| {
        let mut affected = None;
        let foo = TopicId::from_u128(FOO.id);
        broker.cache.mark(foo, "foo", partition, Change::Appended, |it| affected = Some(it));
        affected.expect("the session has the partition")
    };
    let first = mark_appended(&mut broker, 0);
    assert_eq!((first.session_id, first.fetcher), (id, FetcherKind::Follower));
    assert!(!first.is_waiting);
    assert_eq!(first.quiet_at, Some(Monotonic::from_millis(50)));
    assert_eq!(mark_appended(&mut broker, 0).quiet_at, None, "the partition was already marked");
    let context = broker.at_time(70).begin(&fetch(id, 3).follower());
    assert_eq!(broker.partitions_to_read(&context), ["foo-0"]);
    let second = mark_appended(&mut broker, 1);
    assert!(second.is_waiting);
    assert_eq!(second.quiet_at, Some(Monotonic::from_millis(70)), "as of the last visit");
    let _ = broker.respond(context, |_| at_hwm(10));
    assert!(!mark_appended(&mut broker, 1).is_waiting);
}

#[test]
fn a_session_with_a_partly_resolved_topic_is_marked_once() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    broker.names.clear();
    // Partition 64 is unresolved, and shares a `WatchIndex` Bloom filter bit with partition 0.
    let _ = broker.serve(&fetch(id, 1).with_partition(FOO, 64), |_| at_hwm(10));
    assert_eq!(mark_changed(&mut broker, FOO, 0, Change::HighWatermark), [id]);
    assert_eq!(mark_changed(&mut broker, FOO, 64, Change::HighWatermark), [id]);
}

/// Opens a session with topic ids in which foo's name is resolved for one partition and unresolved
/// for the other.
fn open_partly_resolved_session(broker: &mut Broker) -> i32 {
    broker.add_topic(FOO);
    let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    broker.names.remove(&FOO.id);
    let _ = broker.serve(&fetch(id, 1).with_partition(FOO, 1), |_| at_hwm(10));
    broker.add_topic(FOO);
    id
}

#[test]
fn removing_a_session_with_a_partly_resolved_topic_keeps_the_watch_index_intact() {
    let mut broker = broker(10, ChangeTracking::On);
    let other = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let first = open_partly_resolved_session(&mut broker);
    let _ = broker.serve(&fetch(first, -1), |_| at_hwm(10));
    // This session replaces the first, and has other topics at the same indexes.
    let id = broker.open_session(&fetch(0, 0).with_partition(BAR, 0).with_partition(ZAR, 0));
    let _ = broker.serve(&fetch(other, -1), |_| at_hwm(10));
    fetch_until_idle(&mut broker, id);
    let epoch = broker.session(id).epoch;
    let _ = broker
        .serve(&fetch(id, epoch).with_partition(ZAR, 5).with_partition(BAR, 5), |_| at_hwm(10));
    let _ = broker.serve(&fetch(id, epoch + 1), |_| at_hwm(10));
    for (topic, partition, label) in [(ZAR, 5, "zar-5"), (BAR, 5, "bar-5"), (ZAR, 0, "zar-0")] {
        assert_eq!(
            mark_changed(&mut broker, topic, partition, Change::HighWatermark),
            [id],
            "{label}"
        );
        let epoch = broker.session(id).epoch;
        let context = broker.begin(&fetch(id, epoch));
        assert_eq!(broker.partitions_to_read(&context), [label]);
        let _ = broker.respond(context, |_| at_hwm(10));
    }
}

#[test]
fn marks_find_exactly_the_live_sessions_under_session_churn() {
    // Many sessions share a few topics. Some hold a topic both resolved and unresolved.
    let mut broker = broker(1000, ChangeTracking::On);
    let mut live: Vec<(i32, Request)> = Vec::new();
    for round in 0..300_i32 {
        broker.add_topic(FOO);
        broker.add_topic(BAR);
        let mut request = fetch(0, 0).with_partition(FOO, round % 5).with_partition(BAR, round % 3);
        if round % 4 == 0 {
            request = request.without_topic_ids();
        }
        let id = broker.open_session(&request);
        if round % 4 != 0 && round % 3 == 0 {
            broker.names.clear();
            let _ = broker
                .serve(&fetch(id, 1).with_partition(FOO, 7).with_partition(BAR, 7), |_| at_hwm(10));
        }
        if round % 4 != 0 && round % 5 == 0 {
            let epoch = broker.session(id).epoch;
            let _ = broker.serve(&fetch(id, epoch).with_forgotten(FOO, round % 5), |_| at_hwm(10));
        }
        live.push((id, request));
        if round % 3 != 1 {
            let (id, _) = live.remove((round as usize * 7) % live.len());
            let _ = broker.serve(&fetch(id, -1), |_| at_hwm(10));
        }
        for (topic, partition) in [(FOO, round % 5), (BAR, 7)] {
            let mut affected = mark_changed(&mut broker, topic, partition, Change::Unspecified);
            affected.sort_unstable();
            let state = broker.cache.export();
            let sessions_with_partition = state.sessions.iter().filter(|session| {
                session.partitions.iter().any(|it| {
                    let is_match = if session.uses_topic_ids {
                        it.topic_id.as_u128() == topic.id
                    } else {
                        it.topic.as_deref() == Some(topic.name)
                    };
                    is_match && it.partition == partition
                })
            });
            let sessions_with_partition: Vec<i32> =
                sessions_with_partition.map(|it| it.id).collect();
            assert_eq!(
                affected, sessions_with_partition,
                "round {round}, {}-{partition}",
                topic.name
            );
        }
    }
}

#[test]
fn mark_all_during_a_fetch_makes_the_next_fetch_visit_all_partitions() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
    let epoch = fetch_until_idle(&mut broker, id);
    let context = broker.begin(&fetch(id, epoch));
    let reads = broker.read(&context, |_| at_hwm(11));
    assert!(reads.is_empty());
    broker.cache.mark_all();
    assert_eq!(broker.finish(context, reads), response_with(id, &[]));
    let context = broker.begin(&fetch(id, epoch + 1));
    assert_eq!(broker.partitions_to_read(&context).len(), 3);
    let reads = broker.read(&context, |_| at_hwm(11));
    broker.cache.mark_all();
    assert_eq!(broker.finish(context, reads).partitions.len(), 3);
    let context = broker.begin(&fetch(id, epoch + 2));
    assert_eq!(broker.partitions_to_read(&context).len(), 3);
    let _ = broker.respond(context, |_| at_hwm(11));
    let context = broker.begin(&fetch(id, epoch + 3));
    assert!(broker.partitions_to_read(&context).is_empty());
}

#[test]
fn a_partition_that_still_has_to_be_read_has_no_last_skip_time() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).follower().with_first_partitions(FOO, 2));
    fetch_until_idle(broker.at_time(50), id);
    // From here on partition 0 has records that the follower has not fetched past.
    mark_changed(&mut broker, FOO, 0, Change::Appended);
    let _ = broker.at_time(60).serve(&fetch(id, 3).follower(), |_| at_hwm(10).records(1));
    broker.cache.mark_all();
    let context = broker.at_time(70).begin(&fetch(id, 4).follower());
    let reads = broker.read(&context, |_| at_hwm(10));
    broker.cache.mark_all();
    let _ = broker.finish(context, reads);
    let foo = TopicId::from_u128(FOO.id);
    let last_skip_times = [0, 1].map(|partition| {
        let mut marked = None;
        broker.cache.mark(foo, "foo", partition, Change::Appended, |it| marked = Some(it));
        marked.expect("the session has the partition").quiet_at
    });
    assert_eq!(
        last_skip_times,
        [None, Some(Monotonic::from_millis(60))],
        "only partition 0 had records at 60 ms"
    );
}

#[test]
fn a_partition_read_without_a_visit_is_tracked_like_a_visited_one() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 2));
    let epoch = fetch_until_idle(&mut broker, id);
    let context = broker.begin(&fetch(id, epoch));
    assert!(broker.partitions_to_read(&context).is_empty());
    let foo = TopicId::from_u128(FOO.id);
    let slot =
        broker.cache.slots(&context).find(foo, "", 1).expect("the session has the partition");
    // The partition is even read twice, with a leader change in between.
    let reads = [at_hwm(10), failed(ErrorCode::NotLeaderOrFollower)];
    let reads = reads.map(|result| (String::from("foo-1"), result.to_read(slot)));
    assert_eq!(broker.finish(context, reads.into()), response_with(id, &["foo-1"]));
    // An error is repeated until it clears.
    let context = broker.begin(&fetch(id, epoch + 1));
    assert_eq!(broker.partitions_to_read(&context), ["foo-1"]);
    let response = broker.respond(context, |_| at_hwm(10));
    assert_eq!(response, response_with(id, &["foo-1"]));
    let context = broker.begin(&fetch(id, epoch + 2));
    assert!(broker.partitions_to_read(&context).is_empty());
}

#[test]
fn the_last_of_two_reads_of_a_dirty_partition_decides_whether_it_stays_dirty() {
    let (idle, withheld) = (at_hwm(10), at_hwm(10).with_revisit());
    for (results, stays_dirty) in [([idle, withheld], true), ([withheld, idle], false)] {
        let mut broker = broker(10, ChangeTracking::On);
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let epoch = fetch_until_idle(&mut broker, id);
        let context = broker.begin(&fetch(id, epoch).with_partition(FOO, 0));
        let reads = results.map(|result| broker.read(&context, |_| result)).concat();
        assert_eq!(broker.finish(context, reads), response_with(id, &[]));
        let context = broker.begin(&fetch(id, epoch + 1));
        assert_eq!(broker.partitions_to_read(&context).len(), usize::from(stays_dirty));
    }
}

#[test]
fn a_throttled_fetch_no_longer_waits_for_a_mark() {
    let mut broker = broker(10, ChangeTracking::On);
    let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let context = broker.begin(&fetch(id, 1));
    broker.throttle(context, 5);
    let mut is_waiting = None;
    broker.cache.mark(TopicId::from_u128(FOO.id), FOO.name, 0, Change::HighWatermark, |it| {
        is_waiting = Some(it.is_waiting);
    });
    assert_eq!(is_waiting, Some(false));
}

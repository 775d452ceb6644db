//! Delayed fetches that are dropped, late, or superseded by a later fetch of their session, or
//! whose session is removed. A removed session that the cache keeps to finish a delayed fetch is
//! called detached.

use crate::host::{
    BAR, Broker, FOO, TOPIC_NAME_VERSION, TRACKING_MODES, ZAR, at_hwm, broker, fetch,
    fetch_until_idle, mark_changed, one_shard, response_with, session_not_found, superseded,
    throttled,
};
use kafka_coordination::fetch::{Change, FetchCache, FetchContext, PartitionRead};
use kafka_coordination::{Monotonic, TopicId};

#[test]
fn contexts_caches_and_reads_are_send_and_sync() {
    fn is_send<T: Send + Sync + 'static>() {}
    is_send::<FetchContext>();
    is_send::<FetchCache>();
    is_send::<PartitionRead>();
}

#[test]
fn a_dropped_context_keeps_the_changes_of_its_request_and_reports_nothing() {
    for tracking in TRACKING_MODES {
        let mut broker = broker(10, tracking);
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        fetch_until_idle(&mut broker, id);
        let before = broker.session(id);
        mark_changed(&mut broker, FOO, 0, Change::HighWatermark);
        let context = broker.begin(&fetch(id, 3).with_partition(BAR, 0));
        let _reads = broker.read(&context, |_| at_hwm(20).records(5));
        drop(context);
        let after = broker.session(id);
        assert_eq!(after.epoch, before.epoch + 1);
        assert_eq!(broker.partition_order(id), ["foo-0", "bar-0"]);
        assert_eq!(broker.reported_offsets(id, "foo-0"), (10, 0));
        assert_eq!(broker.reported_offsets(id, "bar-0"), (-1, -1));
        // Nothing is lost: the next response includes both partitions.
        let response = broker.serve(&fetch(id, 4), |_| at_hwm(20));
        assert_eq!(response, response_with(id, &["foo-0", "bar-0"]), "{tracking:?}");
    }
}

#[test]
fn a_dropped_full_context_creates_no_session() {
    let mut broker = Broker::with_one_shard(10, 1000);
    let before = broker.cache.export();
    drop(broker.begin(&fetch(0, 0).with_partition(FOO, 0)));
    assert_eq!(broker.cache.export(), before);
    assert_eq!(broker.cache.stats(), Broker::with_one_shard(10, 1000).cache.stats());
}

#[test]
fn a_long_delay_does_not_change_the_response() {
    let mut broker = Broker::with_one_shard(10, 1000);
    let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let context = broker.begin(&fetch(id, 1));
    broker.at_time(1_000_000);
    assert_eq!(broker.respond(context, |_| at_hwm(20)), response_with(id, &["foo-0"]));
    assert_eq!(broker.session(id).last_used, Monotonic::from_millis(0), "the time of the request");
}

/// Removes the session with the given id.
type Removal = fn(&mut Broker, i32);

/// The ways in which a session can be removed while its fetch is delayed.
fn removals() -> Vec<(&'static str, Removal)> {
    vec![
        ("evicted", |broker, _| {
            while broker.cache.stats().evictions() == 0 {
                let _ =
                    broker.serve(&fetch(0, 0).follower().with_partition(ZAR, 0), |_| at_hwm(10));
            }
        }),
        ("closed", |broker, id| drop(broker.serve(&fetch(id, -1), |_| at_hwm(10)))),
        ("replaced", |broker, id| {
            drop(broker.serve(&fetch(id, 0).with_partition(ZAR, 0), |_| at_hwm(10)));
        }),
        ("closed without topic ids", |broker, id| {
            drop(broker.serve(&fetch(id, -1).version(TOPIC_NAME_VERSION), |_| at_hwm(10)));
        }),
    ]
}

#[test]
fn a_fetch_whose_session_was_removed_gets_its_normal_response() {
    for tracking in TRACKING_MODES {
        for (removal_kind, remove) in removals() {
            let mut broker = broker(3, tracking);
            let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
            let context = broker.begin(&fetch(id, 1).with_partition(BAR, 0));
            let read_result = |label: &str| if label == "foo-1" { at_hwm(20) } else { at_hwm(10) };
            let reads = broker.read(&context, read_result);
            let unlabeled_reads: Vec<_> = reads.iter().map(|(_, read)| *read).collect();
            let size = broker.cache.response_size(&context, &unlabeled_reads);
            remove(&mut broker, id);
            assert!(!broker.session_ids().contains(&id), "{removal_kind}");
            let (labels, size_after_removal) = (
                broker.partitions_to_read(&context),
                broker.cache.response_size(&context, &unlabeled_reads),
            );
            assert_eq!(labels, ["foo-0", "foo-1", "foo-2", "bar-0"], "{removal_kind}");
            assert_eq!(size_after_removal, size, "{removal_kind}");
            let bar = TopicId::from_u128(BAR.id);
            let found = broker.cache.slots(&context).find(bar, "", 0);
            assert_eq!(found, Some(unlabeled_reads[3].slot()), "{removal_kind}");
            let before = (broker.cache.export(), broker.cache.stats());
            let response = broker.finish(context, reads);
            assert_eq!(response, response_with(id, &["foo-1", "bar-0"]), "{removal_kind}");
            assert_eq!((broker.cache.export(), broker.cache.stats()), before, "{removal_kind}");
            assert_eq!(
                broker.serve(&fetch(id, 2), |_| at_hwm(10)),
                session_not_found(),
                "{removal_kind}"
            );
        }
    }
}

#[test]
fn a_fetch_whose_session_is_gone_may_be_throttled() {
    for (removal_kind, remove) in removals() {
        let mut broker = Broker::with_one_shard(3, 1000);
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let context = broker.begin(&fetch(id, 1));
        remove(&mut broker, id);
        assert_eq!(broker.throttle(context, 9), throttled(id, 9), "{removal_kind}");
    }
}

#[test]
fn a_superseded_fetch_is_stale_even_if_its_session_is_gone() {
    for (removal_kind, remove) in removals() {
        let mut broker = Broker::with_one_shard(3, 1000);
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let first = broker.begin(&fetch(id, 1));
        let reads = broker.read(&first, |_| at_hwm(20));
        let second = broker.begin(&fetch(id, 2));
        remove(&mut broker, id);
        assert!(broker.partitions_to_read(&first).is_empty(), "{removal_kind}");
        assert_eq!(broker.finish(first, reads), superseded(id), "{removal_kind}");
        assert_eq!(
            broker.respond(second, |_| at_hwm(20)),
            response_with(id, &["foo-0"]),
            "{removal_kind}"
        );
    }
}

#[test]
fn a_fetch_whose_session_was_emptied_reports_nothing() {
    for tracking in TRACKING_MODES {
        let mut broker = broker(10, tracking);
        let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 2));
        let context = broker.begin(&fetch(id, 1));
        let reads = broker.read(&context, |_| at_hwm(20));
        let emptied = broker
            .serve(&fetch(id, 2).with_forgotten(FOO, 0).with_forgotten(FOO, 1), |_| at_hwm(10));
        assert_eq!(emptied, response_with(0, &[]));
        assert!(broker.partitions_to_read(&context).is_empty());
        assert_eq!(broker.finish(context, reads), response_with(id, &[]));
    }
}

#[test]
fn a_partition_forgotten_by_a_later_request_is_not_reported_by_an_earlier_one() {
    let mut broker = Broker::with_one_shard(10, 1000);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 2));
    let first = broker.begin(&fetch(id, 1));
    let reads = broker.read(&first, |_| at_hwm(20));
    let second = broker.begin(&fetch(id, 2).with_forgotten(FOO, 0).with_partition(BAR, 0));
    assert_eq!(broker.finish(first, reads), superseded(id));
    assert_eq!(broker.respond(second, |_| at_hwm(10)), response_with(id, &["bar-0"]));
}

#[test]
fn beyond_the_limit_the_oldest_detached_sessions_are_dropped() {
    let config = one_shard(100, 1000).with_detached_max(3, 1000);
    let mut broker = Broker::new(config);
    let mut delayed_fetches = Vec::new();
    for _ in 0..5 {
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let context = broker.begin(&fetch(id, 1));
        let reads = broker.read(&context, |_| at_hwm(20));
        let _ = broker.serve(&fetch(id, -1), |_| at_hwm(10));
        delayed_fetches.push((id, context, reads));
    }
    for (index, (id, context, reads)) in delayed_fetches.into_iter().enumerate() {
        let expected = if index < 2 { superseded(id) } else { response_with(id, &["foo-0"]) };
        assert_eq!(broker.finish(context, reads), expected, "{index}");
    }
}

/// Begins a fetch in a new session with `partitions` partitions, and then closes the session.
fn detach_session(broker: &mut Broker, partitions: i32) -> FetchContext {
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, partitions));
    let context = broker.begin(&fetch(id, 1));
    let _ = broker.serve(&fetch(id, -1), |_| at_hwm(10));
    context
}

#[test]
fn the_limit_on_detached_sessions_counts_partitions_too() {
    let config = one_shard(100, 1000).with_detached_max(100, 5);
    let mut broker = Broker::new(config);
    let mut detach_session = |partitions| detach_session(&mut broker, partitions);
    let delayed_fetches = [detach_session(3), detach_session(2), detach_session(1)];
    let partition_counts =
        delayed_fetches.each_ref().map(|context| broker.partitions_to_read(context).len());
    assert_eq!(partition_counts, [0, 2, 1], "the oldest session is dropped first");
}

#[test]
fn the_newest_detached_sessions_that_fit_the_limit_are_kept_whatever_their_sizes() {
    const PARTITIONS_MAX: u32 = 5;
    // Each two bits of `sizes` are the size of a session, from 1 to 4.
    for sizes in 0..=u8::MAX {
        let sizes = [0, 2, 4, 6].map(|shift| 1 + (sizes >> shift) % 4);
        let mut broker = Broker::new(one_shard(100, 1000).with_detached_max(100, PARTITIONS_MAX));
        let delayed_fetches = sizes.map(|size| detach_session(&mut broker, size.into()));
        for (index, context) in delayed_fetches.iter().enumerate() {
            let with_newer: u32 = sizes[index..].iter().copied().map(u32::from).sum();
            let expected = if with_newer <= PARTITIONS_MAX { sizes[index] } else { 0 };
            assert_eq!(
                broker.partitions_to_read(context).len(),
                usize::from(expected),
                "{sizes:?}"
            );
        }
    }
}

#[test]
fn a_detached_session_that_alone_exceeds_the_limit_evicts_no_other() {
    let config = one_shard(100, 1000).with_detached_max(100, 5);
    let mut broker = Broker::new(config);
    let mut detach_session = |partitions| detach_session(&mut broker, partitions);
    let delayed_fetches = [detach_session(2), detach_session(6), detach_session(3)];
    let partition_counts =
        delayed_fetches.each_ref().map(|context| broker.partitions_to_read(context).len());
    assert_eq!(partition_counts, [2, 0, 3]);
}

#[test]
fn finishing_a_fetch_releases_its_detached_session() {
    let config = one_shard(100, 1000).with_detached_max(1, 1);
    let mut broker = Broker::new(config);
    for _ in 0..50 {
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let context = broker.begin(&fetch(id, 1));
        let _ = broker.serve(&fetch(id, -1), |_| at_hwm(10));
        assert_eq!(broker.respond(context, |_| at_hwm(20)), response_with(id, &["foo-0"]));
    }
}

#[test]
fn a_reused_session_id_is_not_confused_with_the_old_session() {
    for tracking in TRACKING_MODES {
        let mut broker = broker(10, tracking);
        broker.random.scripted = [41, 41].into();
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
        let old = broker.begin(&fetch(id, 1));
        let old_reads = broker.read(&old, |_| at_hwm(50).records(3));
        let _ = broker.serve(&fetch(id, -1), |_| at_hwm(10));
        let reused_id =
            broker.open_session(&fetch(0, 0).with_partition(BAR, 7).with_partition(BAR, 8));
        assert_eq!((reused_id, id), (42, 42));
        // Both delayed fetches have the same session id and epoch, and the same cache slot.
        let new = broker.begin(&fetch(id, 1));
        let new_reads = broker.read(&new, |_| at_hwm(20));
        assert_eq!(broker.partitions_to_read(&old), ["foo-0"]);
        assert_eq!(broker.partitions_to_read(&new), ["bar-7", "bar-8"]);
        let before = broker.session(id);
        assert_eq!(broker.finish(old, old_reads), response_with(id, &["foo-0"]));
        assert_eq!(broker.session(id), before, "the old fetch leaves the new session unchanged");
        assert_eq!(broker.finish(new, new_reads), response_with(id, &["bar-7", "bar-8"]));
    }
}

#[test]
fn delayed_fetches_of_sessions_that_reuse_one_cache_slot_get_their_own_responses() {
    let mut broker = Broker::with_one_shard(1, 1000);
    let mut delayed_fetches = Vec::new();
    for partition in 0..20 {
        let id = broker.open_session(&fetch(0, 0).with_partition(FOO, partition));
        delayed_fetches.push((id, broker.begin(&fetch(id, 1))));
        let _ = broker.serve(&fetch(id, -1), |_| at_hwm(10));
    }
    for (partition, (id, context)) in delayed_fetches.into_iter().enumerate() {
        let label = format!("foo-{partition}");
        assert_eq!(broker.respond(context, |_| at_hwm(20)), response_with(id, &[&*label]));
    }
}

#[test]
fn reads_with_slots_outside_the_request_are_ignored() {
    for tracking in TRACKING_MODES {
        let mut broker = broker(10, tracking);
        let other_context = broker.begin(&fetch(0, -1).with_first_partitions(ZAR, 40));
        let other_reads: Vec<_> = broker
            .cache
            .visit(&other_context)
            .map(|it| at_hwm(99).records(1).to_read(it.slot))
            .collect();
        let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
        let epoch = fetch_until_idle(&mut broker, id);
        let _ = broker.serve(&fetch(id, epoch).with_forgotten(FOO, 1), |_| at_hwm(10));
        for request in [
            fetch(id, epoch + 1),
            fetch(0, -1).with_partition(BAR, 0),
            fetch(9, 9),
            fetch(0, 0).with_partition(BAR, 0),
        ] {
            let context = broker.begin(&request);
            let expected = context.partition_count();
            let mut reads = other_reads.clone();
            let _ = broker.cache.response_size(&context, &reads);
            let now = Monotonic::from_millis(0);
            let _ = broker.cache.finish(context, &mut reads, &mut broker.random, now);
            let included_count = reads.iter().filter(|read| read.is_included()).count();
            assert_eq!(
                included_count, expected,
                "only the reads whose slots belong to the request"
            );
        }
        let state = broker.cache.export();
        assert!(state.sessions.iter().all(|it| it.partitions.len() <= 2));
    }
}

#[test]
fn a_full_fetch_caches_only_the_partitions_that_were_read_without_duplicates() {
    let mut broker = Broker::with_one_shard(10, 1000);
    let context = broker.begin(&fetch(0, 0).with_first_partitions(FOO, 4).with_partition(BAR, 0));
    let mut reads = broker.read(&context, |_| at_hwm(10));
    let repeated = (reads[1].0.clone(), at_hwm(77).to_read(reads[1].1.slot()));
    reads.truncate(3);
    reads.swap(0, 2);
    reads.push(repeated);
    let id = broker.finish(context, reads).session_id;
    assert_eq!(broker.partition_order(id), ["foo-2", "foo-1", "foo-0"]);
    assert_eq!(broker.reported_offsets(id, "foo-1"), (77, 0));
    assert_eq!(broker.cache.stats().partitions, 3);
    let context = broker.begin(&fetch(id, 1).with_partition(BAR, 0).with_partition(FOO, 3));
    assert_eq!(broker.partitions_to_read(&context), ["foo-2", "foo-1", "foo-0", "bar-0", "foo-3"]);
}

#[test]
fn a_context_is_stale_after_an_export_and_import() {
    for tracking in TRACKING_MODES {
        let config = one_shard(10, 1000).with_change_tracking(tracking);
        let mut broker = Broker::new(config.clone());
        let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 3));
        // Forgetting partition 0 makes the partitions' slots differ after the import.
        let _ = broker.serve(&fetch(id, 1).with_forgotten(FOO, 0), |_| at_hwm(10));
        broker.cache.mark_all();
        let context = broker.begin(&fetch(id, 2));
        let reads = broker.read(&context, |_| at_hwm(20).records(1));
        let state = broker.cache.export();
        broker.cache = FetchCache::import(config, &state).expect("an exported state is valid");
        assert!(broker.partitions_to_read(&context).is_empty());
        assert_eq!(broker.finish(context, reads), superseded(id));
        assert_eq!(broker.cache.export(), state);
        let response = broker.serve(&fetch(id, 3), |_| at_hwm(20));
        assert_eq!(response, response_with(id, &["foo-1", "foo-2"]));
    }
}

//! Session eviction, and single-shard caches.

use crate::host::{BAR, Broker, FOO, at_hwm, fetch, response_with};
use kafka_coordination::fetch::{CacheConfig, EvictionReason, FetchCache, ShardRouter, StateError};
use kafka_coordination::{ErrorCode, Monotonic};

/// sarama issue 1644: a client that opened a session on every poll churned the sessions of all
/// other clients.
#[test]
fn a_client_that_opens_a_session_on_every_poll_evicts_no_active_session() {
    let mut broker = Broker::with_one_shard(2, 120_000);
    let active_id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 10));
    assert_eq!(active_id, 1);
    let mut epoch = 0;
    let mut fetch_in_active_session = |broker: &mut Broker, now| {
        epoch += 1;
        assert_eq!(
            broker.at_time(now).serve(&fetch(active_id, epoch), |_| at_hwm(10)),
            response_with(active_id, &[])
        );
    };
    let open_new_session = |broker: &mut Broker, now| {
        let response =
            broker.at_time(now).serve(&fetch(0, 0).with_partition(BAR, 0), |_| at_hwm(10));
        assert_eq!(response.error, ErrorCode::None);
        assert_eq!(response.partitions, ["bar-0"], "the data is complete");
        response.session_id
    };
    fetch_in_active_session(&mut broker, 1000);
    assert_eq!(open_new_session(&mut broker, 1000), 2);
    for now in 2..=120 {
        fetch_in_active_session(&mut broker, now * 1000);
        assert_eq!(open_new_session(&mut broker, now * 1000), 0);
    }
    fetch_in_active_session(&mut broker, 120_500);
    assert_eq!(
        open_new_session(&mut broker, 121_000),
        0,
        "session 2 is idle for exactly 120,000 ms"
    );
    assert_eq!(open_new_session(&mut broker, 121_001), 3);
    assert_eq!(broker.session_ids(), [active_id, 3]);
    assert_eq!(broker.cache.stats().evictions(), 1);
    fetch_in_active_session(&mut broker, 121_002);
}

/// A cache that was full maintains its eviction order until it is half empty, and rebuilds the
/// order when it is full again.
#[test]
fn a_cache_that_fills_up_again_evicts_the_stalest_session() {
    let mut broker = Broker::with_one_shard(6, 100);
    let mut open = |now| broker.at_time(now).open_session(&fetch(0, 0).with_partition(FOO, 0));
    let first_ids: Vec<i32> = (0..6).map(&mut open).collect();
    let seventh = open(101);
    assert!(!broker.session_ids().contains(&first_ids[0]));
    for &id in &first_ids[1..5] {
        broker.cache.close(id);
    }
    let mut open = |now| broker.at_time(now).open_session(&fetch(0, 0).with_partition(FOO, 0));
    let later_ids: Vec<i32> = (110..114).map(&mut open).collect();
    let _ = open(150);
    let live = broker.session_ids();
    assert!(!live.contains(&first_ids[5]), "the least recently used session");
    assert!(live.contains(&seventh) && later_ids.iter().all(|id| live.contains(id)));
}

/// Building the order costs O(sessions), which the sessions that were created must amortise.
#[test]
fn the_eviction_order_is_rebuilt_only_if_the_cache_was_less_than_half_full() {
    for (sessions_left, is_rebuilt) in [(6, false), (5, false), (4, true)] {
        let mut broker = Broker::with_one_shard(10, 100);
        let request = fetch(0, 0).with_partition(FOO, 0);
        let fill = |broker: &mut Broker| {
            while broker.cache.stats().sessions < 10 {
                broker.open_session(&request);
            }
        };
        let allocations_of_refusal = |broker: &mut Broker| {
            let refuse = || assert_eq!(broker.serve(&request, |_| at_hwm(10)).session_id, 0);
            allocation_counter::measure(refuse).count_total
        };
        fill(&mut broker);
        allocations_of_refusal(&mut broker);
        for id in &broker.session_ids()[sessions_left..] {
            broker.cache.close(*id);
        }
        fill(&mut broker);
        let [first, second] = [(); 2].map(|()| allocations_of_refusal(&mut broker));
        assert_eq!(first > second, is_rebuilt, "{sessions_left} sessions left");
    }
}

#[test]
fn a_router_finds_a_shard_only_for_the_ids_that_it_issues() {
    const IDS_PER_SHARD: i32 = i32::MAX / 8;
    let router = ShardRouter::of_config(&CacheConfig::default());
    for (id, shard) in [
        (i32::MIN, None),
        (-1, None),
        (0, None),
        (1, Some(0)),
        (IDS_PER_SHARD - 1, Some(0)),
        (IDS_PER_SHARD, Some(1)),
        (8 * IDS_PER_SHARD - 1, Some(7)),
        (8 * IDS_PER_SHARD, None),
    ] {
        assert_eq!(router.shard_of(id), shard, "{id}");
    }
}

#[test]
fn single_shard_caches_with_a_router_equal_one_sharded_cache() {
    let config = CacheConfig::default().with_slots(16).unwrap().with_first_shard(5);
    let mut sharded_broker = Broker::new(config.clone());
    let mut router = ShardRouter::of_config(&config);
    let mut shards: Vec<Broker> = (0..8)
        .map(|shard| {
            let mut broker = Broker::new(config.clone());
            broker.cache =
                FetchCache::of_shard(config.clone(), shard).expect("a valid shard index");
            broker
        })
        .collect();
    assert!(FetchCache::of_shard(config, 8).is_none());
    let mut ids = Vec::new();
    for round in 0..30 {
        // A new session, whose request may close an old one. All brokers get the same random value.
        let old_id = ids.get(round / 2).copied().unwrap_or(0);
        for broker in shards.iter_mut().chain([&mut sharded_broker]) {
            broker.random.scripted = [7 + u32::try_from(round).unwrap()].into();
        }
        let request = fetch(old_id, 0).with_partition(FOO, 0);
        let expected = sharded_broker.serve(&request, |_| at_hwm(10));
        if let Some(shard) = router.shard_of(old_id) {
            shards[shard].cache.close(old_id);
        }
        let next = router.next_shard();
        assert_eq!(shards[next].serve(&request, |_| at_hwm(10)), expected, "{round}");
        ids.push(expected.session_id);
        // Then an incremental request for one of the sessions.
        let id = ids[round * 5 % ids.len()];
        let request = fetch(id, 1).with_partition(BAR, 0);
        let expected = sharded_broker.serve(&request, |_| at_hwm(10));
        let shard = router.shard_of(id).unwrap_or(0);
        assert_eq!(shards[shard].serve(&request, |_| at_hwm(10)), expected, "{round}");
    }
    let live: Vec<i32> = shards.iter().flat_map(Broker::session_ids).collect();
    assert_eq!(live, sharded_broker.session_ids());
    assert!(!live.is_empty());
}

#[test]
fn the_state_of_a_shard_is_imported_only_into_that_shard() {
    let config = CacheConfig::default().with_first_shard(3);
    let mut broker = Broker::new(config.clone());
    broker.cache = FetchCache::of_shard(config.clone(), 3).expect("a valid shard index");
    let session_id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let state = broker.cache.export();
    let imported =
        FetchCache::import_shard(config.clone(), 3, &state).expect("the shard's own state");
    assert_eq!(imported.export(), state);
    for other in [2, 4] {
        let error = FetchCache::import_shard(config.clone(), other, &state).unwrap_err();
        assert_eq!(error, StateError::SessionId { session_id }, "{other}");
    }
    let error = FetchCache::import_shard(config.clone(), 8, &state).unwrap_err();
    assert_eq!(error, StateError::NoShard { shard: 8, shards: 8 });
    let config = config.with_slots(7).unwrap();
    let error = FetchCache::import_shard(config, 3, &state).unwrap_err();
    assert_eq!(error, StateError::ShardFull { shard: 3, capacity: 0, sessions: 1 });
}

#[test]
fn the_host_gets_the_evicted_session_and_the_reason() {
    let mut broker = Broker::with_one_shard(1, 1000);
    let first = broker.open_session(&fetch(0, 0).principal(7).with_partition(FOO, 0));
    let mut open_session = |now: i64, request| {
        let context = broker.at_time(now).begin(&request);
        let mut reads: Vec<_> =
            broker.read(&context, |_| at_hwm(10)).into_iter().map(|it| it.1).collect();
        let now = Monotonic::from_millis(now);
        let (cache, random) = (&mut broker.cache, &mut broker.random);
        cache.finish(context, &mut reads, random, now)
    };
    let response = open_session(1001, fetch(0, 0).principal(8).with_partition(FOO, 0));
    let evicted = response.evicted.expect("the cache has only one slot");
    assert_eq!((evicted.session_id, evicted.principal), (first, 7));
    assert_eq!(evicted.reason, EvictionReason::Stale);
    let response = open_session(1002, fetch(0, 0).follower().with_partition(FOO, 0));
    let evicted = response.evicted.expect("a follower evicts a consumer's session");
    assert_eq!(evicted.principal, 8);
    assert_eq!(evicted.reason, EvictionReason::Unprivileged);
    let response = open_session(1003, fetch(0, 0).with_partition(BAR, 0));
    assert_eq!((response.session_id, response.evicted), (0, None));
    assert_eq!(response.error, ErrorCode::None);
    let stats = broker.cache.stats();
    assert_eq!((stats.evicted_stale, stats.evicted_unprivileged), (1, 1));
}

//! Export and import of a cache's state, and the states that are rejected.

use crate::host::{
    BAR, Broker, FOO, ReadResult, Request, ZAR, at_hwm, failed, fetch, one_shard, response_with,
};
use crate::seed::seeds;
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    CacheConfig, CacheState, Change, ChangeTracking, FetchCache, StateError,
};
#[cfg(feature = "serde")]
use kafka_coordination::{Monotonic, fetch::FetcherKind};
use kafka_coordination::{TopicId, TopicName};
use rand_core::Rng;
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

/// A state with session 1 (topic ids) and session 2 (topic names), of two partitions each.
fn valid_state() -> (CacheConfig, CacheState) {
    let config = one_shard(2, 1000);
    let mut broker = Broker::new(config.clone());
    broker.open_session(&fetch(0, 0).principal(7).with_first_partitions(FOO, 2));
    broker
        .open_session(&fetch(0, 0).principal(7).without_topic_ids().with_first_partitions(BAR, 2));
    (config, broker.cache.export())
}

/// Applies `corrupt` to the valid state and its config, and returns the error of the import.
fn import_error(corrupt: impl FnOnce(CacheConfig, &mut CacheState) -> CacheConfig) -> StateError {
    let (config, mut state) = valid_state();
    assert!(FetchCache::import(config.clone(), &state).is_ok());
    let config = corrupt(config, &mut state);
    let error = FetchCache::import(config, &state).expect_err("the state is invalid");
    assert!(!error.to_string().is_empty());
    error
}

#[test]
fn an_id_that_no_shard_issues_is_rejected() {
    for id in [0, -1, i32::MIN, i32::MAX] {
        let error = import_error(|config, state| {
            state.sessions[0].id = id;
            config
        });
        assert_eq!(error, StateError::SessionId { session_id: id });
    }
}

#[test]
fn a_duplicate_session_is_rejected() {
    let error = import_error(|config, state| {
        state.sessions[1].id = 1;
        config
    });
    assert_eq!(error, StateError::DuplicateSession { session_id: 1 });
}

#[test]
fn a_session_epoch_below_one_is_rejected() {
    for epoch in [0, -1, i32::MIN] {
        let error = import_error(|config, state| {
            state.sessions[1].epoch = epoch;
            config
        });
        assert_eq!(error, StateError::Epoch { session_id: 2, epoch });
    }
}

#[test]
fn a_session_without_topic_ids_rejects_a_partition_with_an_id_or_without_a_name() {
    let expected = StateError::NotByName { session_id: 2, partition: 1 };
    let error = import_error(|config, state| {
        state.sessions[1].partitions[1].topic = None;
        config
    });
    assert_eq!(error, expected);
    let error = import_error(|config, state| {
        state.sessions[1].partitions[1].topic_id = TopicId::from_u128(2);
        config
    });
    assert_eq!(error, expected);
}

#[test]
fn a_duplicate_partition_is_rejected() {
    for session in [0, 1] {
        let error = import_error(|config, state| {
            let partitions = &mut state.sessions[session].partitions;
            partitions[1].partition = 0;
            config
        });
        let session_id = session as i32 + 1;
        assert_eq!(error, StateError::DuplicatePartition { session_id, partition: 0 });
    }
    // With topic ids, a different name does not make it a different partition.
    let error = import_error(|config, state| {
        let partitions = &mut state.sessions[0].partitions;
        partitions[1].partition = 0;
        partitions[1].topic = Some(TopicName::from("other"));
        config
    });
    assert_eq!(error, StateError::DuplicatePartition { session_id: 1, partition: 0 });
}

#[test]
fn a_state_beyond_the_limit_is_rejected() {
    let error = import_error(|config, _| config.with_slots(1).unwrap());
    let full = StateError::ShardFull { shard: 0, capacity: 1, sessions: 2 };
    assert_eq!(error, full);
    let error = import_error(|config, _| config.with_session_partitions_max(1).unwrap());
    let big = StateError::SessionPartitions { session_id: 1, partitions: 2, max: 1 };
    assert_eq!(error, big);
    let error = import_error(|config, _| config.with_cached_partitions_max(3));
    assert_eq!(error, StateError::CachedPartitions { partitions: 4, max: 3 });
    let error = import_error(|config, _| config.with_principal_sessions_max(1));
    let many = StateError::PrincipalSessions { principal: 7, sessions: 2, max: 1 };
    assert_eq!(error, many);
}

#[test]
fn a_state_at_the_limit_is_imported() {
    let (config, state) = valid_state();
    let config = config
        .with_slots(2)
        .and_then(|it| it.with_session_partitions_max(2))
        .unwrap()
        .with_cached_partitions_max(4)
        .with_principal_sessions_max(2);
    let cache = FetchCache::import(config, &state).expect("the state is within the limits");
    assert_eq!(cache.export(), state);
    assert_eq!(cache.stats().partitions, 4);
}

#[test]
fn imported_sessions_count_against_the_limits() {
    let (config, state) = valid_state();
    let config = config.with_slots(9).unwrap().with_principal_sessions_max(2);
    let mut broker = Broker::new(config.clone());
    broker.cache = FetchCache::import(config, &state).expect("the state is within the limits");
    let one_more = fetch(0, 0).principal(7).with_partition(FOO, 0);
    assert_eq!(broker.serve(&one_more, |_| at_hwm(10)).session_id, 0);
    let close = fetch(1, -1);
    let _ = broker.serve(&close, |_| at_hwm(10));
    assert_ne!(broker.serve(&one_more, |_| at_hwm(10)).session_id, 0);
}

/// Replaces the cache by an import of its own export.
fn export_and_import(broker: &mut Broker, config: &CacheConfig) {
    let state = broker.cache.export();
    broker.cache = FetchCache::import(config.clone(), &state).expect("an exported state is valid");
    assert_eq!(broker.cache.export(), state);
}

/// A random request, valid or invalid, for one of a few sessions.
fn any_request(random: &mut Pcg32, broker: &Broker) -> Request {
    let mut random_below = |bound: u32| random.next_u32() % bound;
    let id = random_below(5) as i32;
    let epochs: Vec<i32> =
        broker.cache.export().sessions.iter().filter(|it| it.id == id).map(|it| it.epoch).collect();
    let epoch = match random_below(8) {
        0 => -1,
        1 | 2 => 0,
        3 => 9,
        _ => epochs.first().copied().unwrap_or(1),
    };
    let mut request = fetch(id, epoch);
    if random_below(3) == 0 {
        request = request.without_topic_ids();
    }
    if random_below(3) == 0 {
        request = request.follower();
    }
    for _ in 0..random_below(4) {
        let topic = [FOO, BAR, ZAR][random_below(3) as usize];
        let partition = random_below(3) as i32;
        request = match random_below(3) {
            0 => request.with_forgotten(topic, partition),
            _ => request.with_partition(topic, partition),
        };
    }
    request
}

fn read_result(change_counts: &ChangeCounts, label: &str) -> ReadResult {
    let (topic, partition) = label.rsplit_once('-').expect("a label");
    let partition: i32 = partition.parse().expect("a number");
    let is_match = |&(&key, _): &(&(&str, i32), &u32)| key == (topic, partition);
    let change_count =
        change_counts.iter().find(is_match).map_or(0, |(_, &change_count)| change_count);
    match change_count % 5 {
        1 => at_hwm(10).records(5),
        3 => failed(ErrorCode::NotLeaderOrFollower),
        _ => at_hwm(10 + i64::from(change_count)),
    }
}

/// How often each partition has changed: its reads depend on nothing else.
type ChangeCounts = BTreeMap<(&'static str, i32), u32>;

#[test]
fn an_export_and_import_in_the_middle_changes_no_response() {
    for seed in seeds(40) {
        for tracking in [ChangeTracking::Off, ChangeTracking::On] {
            let config = one_shard(3, 50).with_change_tracking(tracking);
            let mut random = Pcg32::new(seed, 1);
            let mut brokers = [Broker::new(config.clone()), Broker::new(config.clone())];
            let mut change_counts = ChangeCounts::new();
            for step in 0..60 {
                let request = any_request(&mut random, &brokers[0]);
                let elapsed_ms = i64::from(random.next_u32() % 40);
                let is_bar_in_metadata = !random.next_u32().is_multiple_of(4);
                let is_throttled = random.next_u32().is_multiple_of(8);
                let changed = [FOO, BAR, ZAR][random.next_u32() as usize % 3];
                let partition = random.next_u32() as i32 % 3;
                *change_counts.entry((changed.name, partition)).or_default() += 1;
                export_and_import(&mut brokers[1], &config);
                let responses = brokers.each_mut().map(|broker| {
                    broker.now += elapsed_ms;
                    broker.names.remove(&BAR.id);
                    if is_bar_in_metadata {
                        broker.add_topic(BAR);
                    }
                    let id = TopicId::from_u128(changed.id);
                    let change = Change::Unspecified;
                    broker.cache.mark(id, changed.name, partition, change, |_| {});
                    let context = broker.begin(&request);
                    if is_throttled {
                        return broker.throttle(context, 10);
                    }
                    broker.respond(context, |label| read_result(&change_counts, label))
                });
                assert_eq!(responses[0], responses[1], "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn a_state_moves_between_caches_with_and_without_change_tracking() {
    let mut broker = Broker::with_one_shard(2, 1000);
    let id = broker.open_session(&fetch(0, 0).with_first_partitions(FOO, 2));
    let tracking = one_shard(2, 1000).with_change_tracking(ChangeTracking::On);
    export_and_import(&mut broker, &tracking);
    // The cache does not know of changes before the import, so it visits all partitions.
    let response = broker.serve(&fetch(id, 1), |_| at_hwm(20));
    assert_eq!(response, response_with(id, &["foo-0", "foo-1"]));
    let context = broker.begin(&fetch(id, 2));
    assert!(broker.partitions_to_read(&context).is_empty());
    let state = broker.cache.export();
    broker.cache =
        FetchCache::import(one_shard(2, 1000), &state).expect("an exported state is valid");
    let response = broker.serve(&fetch(id, 3), |_| at_hwm(30));
    assert_eq!(response, response_with(id, &["foo-0", "foo-1"]));
}

#[cfg(feature = "serde")]
#[test]
fn the_serde_format_of_the_exported_state_is_stable() {
    let (config, mut state) = valid_state();
    let [by_id, by_name] = &mut state.sessions[..] else { panic!("two sessions") };
    (by_id.asked_by, by_id.quiet_at) = (FetcherKind::Follower, Some(Monotonic::from_millis(-5)));
    by_id.partitions[1].topic = None;
    by_name.partitions[0].params.leader_epoch = Some(4);
    crate::serde_check::assert_serde_format(&state, include_str!("exported.json"));

    let invalid_state = include_str!("exported.json").replacen("\"epoch\": 1", "\"epoch\": 0", 1);
    let invalid_state: CacheState = serde_json::from_str(&invalid_state).unwrap();
    let error = FetchCache::import(config, &invalid_state).expect_err("epoch 0 is invalid");
    assert_eq!(error, StateError::Epoch { session_id: 1, epoch: 0 });
}

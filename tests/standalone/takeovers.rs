//! A second broker on a store, and a storage that fails.

use crate::client::{PRODUCE, batch, metadata, produce, produced};
use crate::events::events;
use crate::host::{Host, START_MS, Store, config, execute};
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, BrokerError, StorageRequest, StorageResponse,
};
use kafka_coordination::{ManualClock, SeededRandom, Timestamp};
use std::collections::BTreeSet;

#[test]
fn a_former_broker_acknowledges_nothing_however_long_it_was_paused() {
    let mut config = config();
    config.checkpoint_writes = 1;
    let mut old = Host::with_orders(config.clone());
    old.produce("orders", 0, batch(&["a"])).unwrap();
    let mut new = Host::open(config, old.store.clone()).unwrap();
    assert!(new.broker.stats().leader_epoch > old.broker.stats().leader_epoch);
    let [old_id, new_id] = [&mut old, &mut new].map(|it| it.start_producer(None).id);
    assert_ne!(old_id, new_id);
    let [old_id, new_id] =
        [&mut old, &mut new].map(|it| it.request(12, metadata("orders")).cluster_id);
    assert_eq!(old_id, new_id);
    // The new broker deletes all that it can.
    new.remove_topic("orders");
    new.advance(3_600_000);

    old.store = new.store.clone();
    let client = old.connect();
    old.receive(client, PRODUCE, produce("orders", 0, batch(&["b"])));
    assert_eq!(old.try_poll(), Err(BrokerError::Fenced));
    assert_eq!(old.try_poll(), Err(BrokerError::Fenced));
    assert!(!old.has_response(client));
    assert_eq!((old.broker.next_deadline(), &old.store), (None, &new.store));
}

#[test]
fn a_load_that_loses_the_race_for_its_fence_has_the_winning_write() {
    let mut old = Host::with_orders(config());
    let mut new = Host::unloaded(config(), old.store.clone());
    new.hold_writes();
    new.poll();
    assert_eq!(old.produce("orders", 0, batch(&["a"])), Ok(0));
    new.store = old.store;
    new.release();
    assert_eq!(new.fetch("orders", 0, 0).unwrap(), ["a"]);
}

#[test]
fn a_load_starts_again_if_the_running_broker_has_deleted_the_name_of_its_fence() {
    let mut config = config();
    config.checkpoint_writes = 1;
    let mut old = Host::with_orders(config.clone());
    let mut new = Host::unloaded(config, old.store.clone());
    new.hold_writes();
    new.poll();
    for offset in 0..50 {
        old.store_offset("g", "orders", offset);
    }
    assert!(!old.store.contains_key(new.created("journal/")[0]));
    new.store = old.store;
    assert_eq!(new.broker.stats().load_restarts, 0);
    new.release_one(0);
    assert_eq!(new.broker.stats().load_restarts, 1);
    new.release();
    assert_eq!(new.stored_offset("g", "orders", 0), 49);
}

/// A few writes after a fence look like those of a fenced broker. Only the checkpoints show that they count.
#[test]
fn a_load_has_all_writes_however_few_have_followed_the_name_of_its_fence() {
    let value = "a".repeat(3_000);
    for checkpoint_writes in [1, 2] {
        for records in 0..20 {
            let mut config = config();
            config.checkpoint_writes = checkpoint_writes;
            let mut old = Host::with_orders(config.clone());
            let mut new = Host::unloaded(config, old.store.clone());
            new.hold_writes();
            new.poll();
            old.store_offset("g", "orders", 7);
            for _ in 0..records {
                old.produce("orders", 0, batch(&[&value])).unwrap();
            }
            assert!(records < 2 || !old.store.contains_key(new.created("journal/")[0]));
            new.store = old.store;
            new.release();
            let loaded = (new.stored_offset("g", "orders", 0), new.log_range("orders", 0));
            assert_eq!(loaded, (7, 0..records), "{checkpoint_writes}");
        }
    }
}

#[test]
fn two_brokers_with_one_seed_and_one_clock_get_different_epochs() {
    let store = Host::with_orders(config()).store;
    let [mut first, mut second] = [(); 2].map(|()| Host::unloaded(config(), store.clone()));
    for host in [&mut first, &mut second] {
        host.hold_writes();
        host.poll();
    }
    assert_eq!(first.held[0].1, second.held[0].1, "the fences differ");
    first.release();
    second.store = first.store.clone();
    second.release();
    assert_ne!(first.start_producer(None).id, second.start_producer(None).id);
    first.store = second.store;
    let client = first.connect();
    first.receive(client, PRODUCE, produce("orders", 0, batch(&["a"])));
    assert_eq!(first.try_poll(), Err(BrokerError::Fenced));
}

#[test]
fn fences_differ_by_the_seed_and_by_either_clock() {
    let store = Host::with_orders(config()).store;
    let mut fences = BTreeSet::new();
    let starts = (1..=16).flat_map(|it| [(it, 0, 0), (0, it, 0), (0, 0, it)]);
    for (seed, wall_ms, monotonic_ms) in starts {
        let mut host = Host::unloaded(config(), store.clone());
        host.broker =
            Broker::new(config(), SeededRandom::new(u64::try_from(seed).unwrap())).unwrap();
        host.clock = ManualClock::new(Timestamp::from_millis(START_MS + wall_ms - monotonic_ms));
        host.clock.advance(monotonic_ms);
        host.poll();
        let fence = host.store[host.created("journal/")[0]].clone();
        assert!(fences.insert(fence), "{seed} {wall_ms} {monotonic_ms}");
    }
}

#[test]
fn a_load_ends_on_a_storage_that_reports_a_conflict_with_each_of_its_own_retries() {
    let mut host = Host::unloaded(config(), Store::new());
    host.hold_writes();
    host.poll();
    for _ in 0..5 {
        let Some((id, request)) = host.held.pop_front() else { break };
        execute(&mut host.store, &request);
        host.broker.complete(id, StorageResponse::AlreadyExists).unwrap();
        host.poll();
    }
    assert!(host.is_ready);
}

#[test]
fn a_load_goes_on_after_a_conflict_with_an_attempt_that_has_failed() {
    let mut host = Host::unloaded(config(), Host::with_orders(config()).store);
    host.hold_writes();
    host.poll();
    let (id, _) = host.held.pop_front().unwrap();
    host.broker.complete(id, StorageResponse::AlreadyExists).unwrap();
    host.release();
    host.poll();
    assert_eq!(host.produce("orders", 0, batch(&["a"])), Ok(0));
}

#[test]
fn a_former_broker_whose_write_hangs_stops_at_its_next_check_of_the_fence() {
    for is_stored in [false, true] {
        let mut config = config();
        config.fence_check_interval_ms = Some(5_000);
        let mut old = Host::with_orders(config.clone());
        old.hold_writes();
        let client = old.connect();
        old.send(client, PRODUCE, produce("orders", 0, batch(&["a"])));
        if is_stored {
            execute(&mut old.store, &old.held[0].1);
        }
        assert_eq!(old.try_advance(5_000), Ok(()));
        old.store = Host::open(config, old.store.clone()).unwrap().store;
        assert_eq!(old.try_advance(5_000), Err(BrokerError::Fenced));
    }
}

#[test]
fn a_former_broker_without_writes_stops_at_its_next_check_of_the_fence() {
    let mut config = config();
    config.fence_check_interval_ms = Some(5_000);
    let mut old = Host::with_orders(config.clone());
    old.advance(60_000);
    assert_eq!(old.requests.len(), 12);
    old.store = Host::open(config, old.store.clone()).unwrap().store;
    assert_eq!(old.try_advance(4_999), Ok(()));
    assert_eq!(old.try_advance(1), Err(BrokerError::Fenced));
}

#[test]
fn by_default_a_former_broker_stops_within_thirty_seconds() {
    let config = BrokerConfig::new("localhost", 9092);
    let mut old = Host::with_orders(config.clone());
    old.store = Host::open(config, old.store.clone()).unwrap().store;
    assert_eq!(old.try_advance(29_999), Ok(()));
    assert_eq!(old.try_advance(1), Err(BrokerError::Fenced));
}

#[test]
fn a_check_of_the_fence_that_fails_or_finds_the_brokers_own_write_does_not_stop_it() {
    let mut config = config();
    config.fence_check_interval_ms = Some(5_000);
    let mut host = Host::with_orders(config);
    host.holds = |it| matches!(it, StorageRequest::Read { .. });
    host.advance(5_000);
    let logged = events(|| host.fail_held().unwrap());
    assert!(logged[0].starts_with("WARN the storage cannot be read"), "{logged:?}");
    host.advance(20_000);
    assert_eq!(host.held.len(), 1);
    assert_eq!(host.produce("orders", 0, batch(&["a"])), Ok(0));
    assert!(matches!(execute(&mut host.store, &host.held[0].1), StorageResponse::Bytes(_)));
    host.release();
    assert_eq!(host.produce("orders", 0, batch(&["b"])), Ok(1));
}

#[test]
fn a_write_is_repeated_for_as_long_as_it_fails_and_is_stored_once() {
    for has_taken_effect in [false, true] {
        let mut host = Host::with_orders(config());
        host.hold_writes();
        let client = host.connect();
        let request = produce("orders", 0, batch(&["a"])).with_timeout_ms(i32::MAX);
        let pending = host.send(client, PRODUCE, request);
        if has_taken_effect {
            execute(&mut host.store, &host.held[0].1);
        }
        for _ in 0..100 {
            host.fail_held().unwrap();
            assert!(host.held.is_empty(), "a retry has no backoff");
            host.advance(3_000);
            assert!(host.held.len() == 1 && !host.has_response(client));
        }
        host.release();
        assert_eq!(produced(&host.response(pending)), Ok(0));
        host.reload();
        assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a"]);
    }
}

#[test]
fn a_load_gives_up_after_ten_failures_in_five_seconds() {
    let mut host = Host::unloaded(config(), Store::new());
    host.holds = |_| true;
    host.poll();
    let mut elapsed_ms = 0;
    while host.fail_held().is_ok() && elapsed_ms < 60_000 {
        host.advance(10);
        elapsed_ms += 10;
    }
    assert_eq!(host.try_poll(), Err(BrokerError::StorageFailed));
    assert!(host.requests.len() == 10 && elapsed_ms >= 5_000);
}

#[test]
fn a_storage_that_overwrites_or_lists_nothing_is_refused() {
    let faults: [fn(&StorageRequest, StorageResponse) -> StorageResponse; 2] = [
        |_, it| if it == StorageResponse::AlreadyExists { StorageResponse::Done } else { it },
        |request, it| match request {
            StorageRequest::List { .. } => StorageResponse::Names(Vec::new()),
            _ => it,
        },
    ];
    for fault in faults {
        let mut host = Host::unloaded(config(), Store::new());
        host.holds = |_| true;
        while host.try_poll().is_ok() {
            let (id, request) = host.held.pop_front().unwrap();
            let response = fault(&request, execute(&mut host.store, &request));
            host.broker.complete(id, response).unwrap();
        }
        assert!(matches!(host.try_poll(), Err(BrokerError::StorageUnfit { .. })));
    }
}

/// The fence takes the name of a deleted write, a slow list misses all checkpoints, and a late copy of that
/// deletion removes the fence before the probe of its create, or before that of its list.
#[test]
fn a_load_whose_stray_fence_is_deleted_starts_again_and_does_not_blame_the_storage() {
    for completed_probes in [0, 1] {
        let mut config = config();
        config.checkpoint_writes = 5;
        let mut old = Host::with_orders(config.clone());
        let mut new = Host::unloaded(config, old.store.clone());
        new.hold_writes();
        new.poll();
        (0..50).for_each(|offset| old.store_offset("g", "orders", offset));
        let fence = new.created("journal/")[0].to_owned();
        new.store = old.store;
        new.holds = |_| true;
        new.release_one(0);
        let (list, _) = new.held.pop_front().unwrap();
        new.broker.complete(list, StorageResponse::Names(Vec::new())).unwrap();
        new.poll();
        (0..completed_probes).for_each(|_| new.release_one(0));
        new.store.remove(&fence).unwrap();
        new.release();
        assert_eq!(new.stored_offset("g", "orders", 0), 49);
    }
}

/// A list need not have an object that is created or deleted while it runs. Here the running broker
/// replaces all checkpoints during the lists that follow the fence.
#[test]
fn a_load_starts_again_though_slow_lists_miss_the_newer_checkpoints() {
    for (has_checkpoint, slow_lists) in [(true, 1), (false, 1), (true, 5), (false, 5)] {
        let mut config = config();
        config.checkpoint_writes = if has_checkpoint { 1 } else { 5 };
        let mut old = Host::with_orders(config.clone());
        assert_eq!(old.store.keys().any(|it| it.starts_with("checkpoints/")), has_checkpoint);
        let mut new = Host::unloaded(config, old.store.clone());
        new.hold_writes();
        new.poll();
        let mut offset = 0;
        let mut go_on = |old: &mut Host| {
            for _ in 0..50 {
                offset += 1;
                old.store_offset("g", "orders", offset);
            }
        };
        go_on(&mut old);
        assert!(!old.store.contains_key(new.created("journal/")[0]));

        new.holds = |_| true;
        let mut lists = 0;
        while lists < slow_lists && !new.is_ready {
            let (id, request) = new.held.pop_front().unwrap();
            let mut response = execute(&mut old.store, &request);
            if let StorageResponse::Names(names) = &mut response
                && matches!(&request, StorageRequest::List { prefix, .. } if prefix == "checkpoints/")
            {
                go_on(&mut old);
                names.retain(|name| old.store.contains_key(name));
                lists += 1;
            }
            new.broker.complete(id, response).unwrap();
            new.poll();
        }
        new.store = old.store;
        new.release();
        assert_eq!(new.stored_offset("g", "orders", 0), offset, "{has_checkpoint} {slow_lists}");
    }
}

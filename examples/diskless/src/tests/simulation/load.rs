//! Idempotent producers that fill the queue of one broker.

use super::faults::keep_one_running;
use super::orders::LIBRARIES;
use super::{beside, reaches_all_states, seeds};
use crate::tests::client::{Client, Records};
use crate::tests::producer::{self, DeliveryTimeout, Reports};
use crate::tests::world::run;
use futures_util::future::join_all;
use kafka_coordination::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Six producers write to one broker with a small queue, from before their topic exists. The broker
/// keeps what it remembers of them, also while its store fails.
fn simulate_load(seed: u64) -> (Vec<Reports>, [Records; 2]) {
    run(seed, async |world| {
        world.store.behaviour().fault_rate = [0.0, 0.05, 0.2][world.below(3)];
        world.cancel_rate.set(0.5);
        world.config.borrow_mut().queued_bytes_max = world.choose(&[200, 600]);
        world.config.borrow_mut().writes_in_flight_max = world.choose(&[1, 1 + world.below(16)]);
        let mut client = Client::new(&world);
        let faults = async {
            world.pause(50).await;
            client.create_topic(2).await;
            if world.chance(0.4) {
                world.pause(300).await;
                world.store.behaviour().is_down = true;
                tokio::time::sleep(Duration::from_secs(6)).await;
                world.store.behaviour().is_down = false;
            }
        };
        let write = async |library| {
            let mut producer = producer::Producer::new(&world, library, -1).await;
            let is_impatient = world.chance(0.2);
            let timeout =
                if is_impatient { DeliveryTimeout::Short } else { DeliveryTimeout::Seconds(600) };
            producer.write(16, timeout).await;
            producer
        };
        let clients = async {
            world.owner().await;
            let writers = join_all(LIBRARIES.repeat(3).into_iter().map(write));
            let (mut producers, ()) = tokio::join!(biased; writers, faults);
            world.store.behaviour().fault_rate = 0.0;
            world.cancel_rate.set(0.0);
            // Java's default, which is the shorter one.
            let timeout = DeliveryTimeout::Seconds(120);
            join_all(producers.iter_mut().map(|it| it.write(4, timeout))).await;
            let mut reader = Client::new(&world);
            let logs = [reader.read_all(0).await, reader.read_all(1).await];
            (producers.into_iter().map(|it| it.reports).collect(), logs)
        };
        beside(keep_one_running(&world), clients).await
    })
}

#[test]
fn a_record_that_a_client_reports_as_delivered_is_stored_once_and_in_order() {
    const SEEDS: u64 = 8;
    let (mut reached, mut failed) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
    for seed in seeds(SEEDS) {
        println!("PROPTEST_RNG_SEED={seed} DISKLESS_SEEDS=1");
        let (reports, logs) = simulate_load(seed);
        for violation in reports.iter().filter_map(|it| it.check(&logs).err()) {
            println!("{violation:?}");
            failed.insert(seed);
        }
        let errors = reports.iter().flat_map(|it| &it.errors);
        let mut states: BTreeSet<_> =
            errors.map(|it| format!("{:?}", ErrorCode::from_code(*it).unwrap())).collect();
        let has_new_epoch = reports.iter().any(|it| it.model.new_epochs() > 0);
        states.extend(has_new_epoch.then(|| "NewEpoch".to_owned()));
        for state in states {
            *reached.entry(state).or_default() += 1;
        }
    }
    println!("the seeds that have reached each state: {reached:?}");
    assert!(failed.is_empty(), "{failed:?}");
    // A full queue makes a producer wait, and a write is repeated until it is stored. So both show as a
    // timeout at most.
    assert!(!reached.contains_key("NotEnoughReplicas"));
    let states = ["RequestTimedOut", "NetworkException", "NewEpoch", "UnknownTopicOrPartition"];
    assert!(!reaches_all_states(SEEDS) || states.iter().all(|it| reached.contains_key(*it)));
}

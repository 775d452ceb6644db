//! The store, the lease and the connections: producers and consumers run through faults of the store,
//! cancelled handlers, kills, pauses and takeovers. A last takeover then has all that was acknowledged, once.
//! `tests/standalone/simulation` has the rules of the broker itself.
//!
//! `DISKLESS_SEEDS` sets the number of seeds, and `PROPTEST_RNG_SEED` the first.

mod faults;
mod orders;

use super::client::Client;
use super::objects::Objects;
use super::world::{World, run};
use faults::{Faults, keep_one_running};
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use orders::{History, Orders};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}

fn seeds(default_count: u64) -> Range<u64> {
    let first = variable("PROPTEST_RNG_SEED", 0);
    first..first + variable("DISKLESS_SEEDS", default_count)
}

/// Whether a test can require that its seeds reach each state. A few fresh ones may miss one.
fn reaches_all_states(default_count: u64) -> bool {
    let seeds = seeds(default_count);
    seeds == (0..default_count) || seeds.count() >= 200
}

/// Runs `work` to its end, and `background` for as long.
fn beside<T>(
    background: impl Future<Output = Infallible>,
    work: impl Future<Output = T>,
) -> impl Future<Output = T> {
    select(Box::pin(work), Box::pin(background)).map(|Either::Left((result, _))| result)
}

fn choose_limits(world: &World) {
    world.store.behaviour().fault_rate = world.choose(&[0.02, 0.1, 0.25]);
    world.cancel_rate.set(0.3);
    world.cache_bytes.set(world.choose(&[0, 2_000]));
    let mut config = world.config.borrow_mut();
    config.queued_bytes_max = world.choose(&[200, 1 << 20]);
    config.write_bytes_max = world.choose(&[100, 400, 1 << 20]);
    config.response_bytes_max = world.choose(&[8_000, 1 << 20]);
    config.writes_in_flight_max = world.choose(&[1, 2, 1 + world.below(16), 16]);
    config.write_interval_ms = world.choose(&[0, 0, 5]);
    config.checkpoint_writes = world.choose(&[1, 1, 8]);
    config.retention_check_interval_ms = world.choose(&[1_000, 3_000]);
}

/// Ends all processes and faults, and lets the requests that are on their way arrive.
async fn calm_down(world: &World) {
    world.kill_all().await;
    world.store.behaviour().fault_rate = 0.0;
    world.store.behaviour().is_down = false;
    world.cancel_rate.set(0.0);
    sleep(Duration::from_secs(30)).await;
}

/// Returns what the clients have seen, the steps that the run has had, and the objects.
fn simulate(seed: u64) -> (History, BTreeSet<&'static str>, Objects) {
    run(seed, async |world| {
        choose_limits(&world);
        let faults = Faults::new(&world);
        let orders = Orders::new(&world, &faults);
        faults.kill_first_starts().await;
        beside(keep_one_running(&world), Client::new(&world).create_topic(2)).await;
        faults.run(orders.run(world.choose(&[2, 2, 4, 8]))).await;

        calm_down(&world).await;
        world.start().await;
        orders.check(&mut Client::new(&world)).await;
        (orders.into_history(), faults.steps(), world.store.contents())
    })
}

#[test]
fn nothing_acknowledged_is_lost_or_stored_twice() {
    const SEEDS: u64 = 20;
    let mut reached = BTreeMap::<_, u64>::new();
    let mut takeovers = 0;
    for seed in seeds(SEEDS) {
        println!("PROPTEST_RNG_SEED={seed} DISKLESS_SEEDS=1");
        let (_, steps, objects) = simulate(seed);
        for step in steps {
            *reached.entry(step).or_default() += 1;
        }
        takeovers += objects.keys().filter(|it| it.starts_with("owners")).count();
    }
    println!("{takeovers} takeovers; the seeds that have had each step: {reached:?}");
    if reaches_all_states(SEEDS) {
        assert!(takeovers > 3 * seeds(SEEDS).count());
        let steps = ["outage", "paused owner", "paused starter"];
        assert!(steps.iter().all(|it| reached.contains_key(it)));
    }
}

#[test]
fn a_seed_repeats_its_run() {
    let seed = seeds(1).start;
    assert_eq!(simulate(seed), simulate(seed));
}

/// Kills the first process at one point. Returns whether it has come that far.
async fn kill_at(world: Rc<World>, lifetime: usize) -> bool {
    let faults = Faults::new(&world);
    let orders = Orders::new(&world, &faults);
    let mut exit = world.spawn(lifetime);
    beside(keep_one_running(&world), async {
        Client::new(&world).create_topic(2).await;
        orders.run(2).await;
    })
    .await;
    let was_killed = matches!(exit.try_recv(), Ok(None));
    // After a late kill a successor may still be starting, and either of two such starts may win.
    sleep(Duration::from_secs(10)).await;
    world.start().await;
    orders.check(&mut Client::new(&world)).await;
    was_killed
}

#[test]
fn a_kill_at_any_await_loses_nothing() {
    for lifetime in 1.. {
        if !run(seeds(1).start, async |world| kill_at(world, lifetime).await) {
            assert!(lifetime > 30, "the run has only {lifetime} awaits");
            return;
        }
    }
}

//! Producers, transactions, offset commits, consumers, deletions and retention run through faults of the
//! store, cancelled handlers, kills, pauses, takeovers and upgrades. A last takeover then has all that was
//! acknowledged and not deleted, once. Without topics the store shrinks.
//!
//! `DISKLESS_SEEDS` sets the number of seeds, and `PROPTEST_RNG_SEED` the first.

mod faults;
mod load;
mod orders;
mod retention;

use super::client::{Client, KEY};
use super::objects::{Objects, is_fence, number};
use super::released;
use super::world::{World, run};
use faults::{Faults, keep_one_running};
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use orders::{History, Orders};
use retention::Expiring;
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

/// Deletes all topics. An idle broker then deletes all objects but the fences, the claims, and what a start
/// from its two newest checkpoints reads.
async fn check_shrinking(client: &mut Client, released: &Objects, damaged: Option<&str>) {
    for topic in client.describe_cluster().await.1 {
        client.delete_topic(&topic).await;
    }
    let world = &client.world;
    let interval_ms = world.config.borrow().retention_check_interval_ms.unsigned_abs();
    // Each idle interval has a checkpoint, and a deletion waits for up to four.
    sleep(Duration::from_millis(7 * interval_ms)).await;
    let checkpoints = world.store.names("checkpoints");
    let intact = checkpoints.iter().filter(|it| Some(it.as_str()) != damaged);
    let older_checkpoint = number(intact.rev().nth(1).unwrap());
    let late_puts = world.store.behaviour().late_puts.clone();
    let is_needed = |name: &str, object: &[u8]| {
        let has_records = object.windows(KEY.len() + 1).any(|it| it[0] == 6 && it[1..] == *KEY);
        match name.split_once('/').unwrap().0 {
            "owners" => true,
            "checkpoints" => number(name) >= older_checkpoint,
            // In format version 1, a checkpoint does not say which of its writes are fences.
            "journal" if released.contains_key(name) => !has_records,
            "journal" => is_fence(object) || number(name) >= older_checkpoint && !has_records,
            _ => false,
        }
    };
    let mut left = world.store.contents();
    left.retain(|name, object| !is_needed(name, object) && !late_puts.contains(name));
    assert!(left.is_empty(), "the store keeps {:?} beside {checkpoints:?}", left.keys());
}

/// Returns what the clients have seen, the steps that the run has had, and the objects.
fn simulate(seed: u64) -> (History, BTreeSet<&'static str>, Objects) {
    run(seed, async |world| {
        choose_limits(&world);
        let is_upgrade = world.chance(0.3);
        let released = if is_upgrade { released::objects() } else { Objects::new() };
        world.store.fill(&released);
        let faults = Faults::new(&world);
        let orders = Orders::new(&world, &faults, is_upgrade);
        let mut expiring = Expiring::new(&world);
        faults.kill_first_starts().await;
        let mut client = Client::new(&world);
        let cluster_id = beside(keep_one_running(&world), async {
            client.create_topic(2).await;
            client.describe_cluster().await.0
        })
        .await;
        let size = world.choose(&[2, 2, 4, 8]);
        faults.run(async { tokio::join!(biased; orders.run(size), expiring.run(&faults)) }).await;

        calm_down(&world).await;
        faults.repair_checkpoint();
        let damaged = world.chance(0.5).then(|| faults.damage_newest_checkpoint()).flatten();
        world.start().await;
        let mut client = Client::new(&world);
        orders.check(&mut client).await;
        expiring.check().await;
        assert_eq!(client.describe_cluster().await.0, cluster_id);
        assert_eq!(cluster_id == released::CLUSTER_ID, is_upgrade);
        check_shrinking(&mut client, &released, damaged.as_deref()).await;

        let mut steps = faults.steps();
        steps.extend(is_upgrade.then_some("upgrade"));
        steps.extend((!world.store.behaviour().late_puts.is_empty()).then_some("late put"));
        (orders.into_history(), steps, world.store.contents())
    })
}

#[test]
fn nothing_acknowledged_is_lost_or_stored_twice() {
    const SEEDS: u64 = 20;
    let mut outcomes = BTreeSet::new();
    let mut reached = BTreeMap::<_, u64>::new();
    let mut takeovers = 0;
    for seed in seeds(SEEDS) {
        println!("PROPTEST_RNG_SEED={seed} DISKLESS_SEEDS=1");
        let (history, steps, objects) = simulate(seed);
        outcomes.extend(history.transactions.into_values());
        for step in steps {
            *reached.entry(step).or_default() += 1;
        }
        takeovers += objects.keys().filter(|it| it.starts_with("owners")).count();
    }
    println!("{takeovers} takeovers; the seeds that have had each step: {reached:?}");
    if reaches_all_states(SEEDS) {
        assert!(outcomes.len() >= 2 && takeovers > 3 * seeds(SEEDS).count(), "{outcomes:?}");
        let steps = ["damaged checkpoint", "outage", "paused owner", "paused starter", "upgrade"];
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
    let orders = Orders::new(&world, &faults, false);
    let mut exit = world.spawn(lifetime);
    beside(keep_one_running(&world), async {
        Client::new(&world).create_topic(2).await;
        orders.run(1).await;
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

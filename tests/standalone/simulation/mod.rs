//! Clients, and results of the storage in any order, with disconnects, kills, pauses and takeovers.
//!
//! The [`ledger`] judges each response. At random requests to the storage, and at the end, the [`audit`]
//! compares it with a second broker on a copy of the store. Then [`rest`] lets compaction catch up.
//!
//! `STORAGE_SEED` repeats one run and prints its events, and `STORAGE_SEEDS` sets the number of runs.

mod audit;
mod client;
mod copies;
mod ledger;
mod link;
mod pipeline;
mod policy;
mod producers;
mod records;
mod rest;
mod store;
mod tables;
mod traffic;
mod world;

use crate::client::error;
use crate::dice::Dice;
use crate::events::{events, without_host_mistakes};
use crate::host::{Host, START_MS, Store, config};
use crate::seed::storage_seeds;
use crate::upgrades::{VERSION_1, VERSION_2};
use client::Client;
use kafka_coordination::wire::standalone::BrokerConfig;
use ledger::Ledger;
use link::Link;
use policy::Policy;
use producers::{DeliveryTimeout, PARTITIONS, Pipelined};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::catch_unwind;
use std::pin::Pin;
use std::task::{Context, Waker};
use store::FaultyStore;
use world::{Faults, World};

/// For how long a run has faults.
const FAULTY_MS: i64 = 15_000;
/// Without faults, the clients need less than a minute.
const MAX_MS: i64 = 1_000_000;
/// This many seeds miss a state that one in 20 reaches less than once in a billion runs.
const ENOUGH_SEEDS: u64 = 500;

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
/// The rare steps and states that a run has had.
type Reached = BTreeSet<String>;

/// What the clients of a run do beside the [`pipeline`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workload {
    Busy,
    /// Each write is soon almost dead, and leaves a small copy to merge.
    Merging,
    /// Also has many compacted partitions, several transactions in one, and a topic whose configs change.
    Compacting,
    /// Also has thousands of partitions.
    Wide,
    /// Has a large state, and little traffic.
    Quiet,
}

impl Workload {
    /// The seeds take turns, so that a few of them have each workload.
    fn of(seed: u64) -> Self {
        match seed % 12 {
            2 => Self::Wide,
            5 | 11 => Self::Quiet,
            0 | 3 | 6 => Self::Merging,
            1 | 4 | 7 | 10 => Self::Compacting,
            _ => Self::Busy,
        }
    }

    /// The configs of its brokers, and its faults.
    fn conditions(self, dice: &Dice) -> (fn(&Dice) -> BrokerConfig, Faults) {
        match self {
            Self::Merging => (copying_config, Faults::AtMerges),
            Self::Compacting if dice.one_in(2) => (compacting_config, Faults::AtCompactions),
            Self::Compacting => (compacting_config, Faults::All),
            Self::Busy | Self::Wide | Self::Quiet => (small_config, Faults::All),
        }
    }
}

/// The config of one start. Each limit is small enough to be reached.
fn small_config(dice: &Dice) -> BrokerConfig {
    let mut config = config();
    config.connection_idle_ms = 3_000;
    config.pipelined_requests_max = dice.pick(&[1, 3, 16]);
    config.response_bytes_max = dice.pick(&[300, 2_000, 100_000]);
    config.queued_bytes_max = dice.pick(&[1, 300, 100_000, 100_000]);
    config.write_bytes_max = dice.pick(&[1, 300, 100_000, 100_000]);
    config.writes_in_flight_max = dice.pick(&[1, 3, 16]);
    config.write_interval_ms = dice.pick(&[0, 25]);
    config.fence_check_interval_ms = dice.pick(&[None, None, Some(500)]);
    config.checkpoint_writes = dice.pick(&[1, 2, 10]);
    config.retention_check_interval_ms = dice.pick(&[100, 200, 700]);
    config.compacts_topics = !dice.one_in(8);
    config
}

/// Checks retention often and has room for large writes, so that there are many copies.
fn copying_config(dice: &Dice) -> BrokerConfig {
    let mut config = small_config(dice);
    config.response_bytes_max = 100_000;
    config.queued_bytes_max = 100_000;
    config.write_bytes_max = 100_000;
    config.write_interval_ms = 25;
    config.retention_check_interval_ms = 100;
    config.compacts_topics = true;
    config
}

/// Compacts, and has the memory to gather the batches of several copies.
fn compacting_config(dice: &Dice) -> BrokerConfig {
    let mut config = small_config(dice);
    config.response_bytes_max = dice.pick(&[2_000, 100_000]);
    config.queued_bytes_max = dice.pick(&[300, 100_000, 100_000, 100_000]);
    config.write_bytes_max = dice.pick(&[3_000, 3_000, 100_000]);
    config.compacts_topics = true;
    config
}

/// Polls the clients once in each tick, until all have ended.
fn run_clients(world: &mut World<'_>, mut tasks: Vec<Task<'_>>) {
    let context = &mut Context::from_waker(Waker::noop());
    loop {
        tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
        if tasks.is_empty() {
            return;
        }
        assert!(world.now_ms() < MAX_MS, "{} clients make no progress", tasks.len());
        world.tick();
    }
}

/// All clients, through all faults.
fn run_workload(seed: u64) -> (Reached, FaultyStore) {
    let dice = &Dice::new(seed);
    let mut ledger = Ledger::new(START_MS);
    let release = dice.one_in(4).then(|| dice.pick(&[("0.1.2", VERSION_1), ("0.1.3", VERSION_2)]));
    let workload = Workload::of(seed);
    let is_merging = workload == Workload::Merging;
    let retention_ms = if is_merging { 300 } else { dice.pick(&[300, 1_500]) };
    let objects =
        release.map_or_else(Store::new, |it| audit::adopt_released_store(&mut ledger, it.1));
    let released_topics = (0..ledger.topics.len()).collect();
    let topics = [
        ledger.add_topic("input", 2, Policy::Keep),
        ledger.add_topic("busy", 2, Policy::RetentionMs(retention_ms)),
        ledger.add_topic("trickle", 2, Policy::Keep),
        ledger.add_topic("table", 2, Policy::Compact),
        ledger.add_topic("output", 2, Policy::Keep),
    ];
    let ledger = &RefCell::new(ledger);
    let links = <[Link; 18]>::default();
    let mut clients = links.iter().map(|link| Client { link, dice, ledger });
    let mut client = || clients.next().unwrap();

    let mut producers = [0, 1].map(|number| Pipelined::new(number, dice.pick(&[1, -1])));
    let mut consumed = <[Vec<String>; PARTITIONS]>::default();
    let admin = client();
    let mut tasks: Vec<Task<'_>> = vec![
        Box::pin(async move {
            for topic in topics {
                admin.send_create(topic).await;
            }
            if workload == Workload::Quiet {
                traffic::write_rarely(admin).await;
            } else {
                traffic::administer(admin).await;
            }
        }),
        Box::pin(pipeline::process(client())),
        Box::pin(pipeline::consume(client(), &mut consumed)),
        Box::pin(traffic::sample(client())),
    ];
    if workload != Workload::Quiet {
        for partition in 0..2 {
            let value_bytes = if is_merging { 3_000 } else { dice.pick(&[300, 1_500]) };
            tasks.push(Box::pin(traffic::write_busy(client(), partition, value_bytes)));
        }
        tasks.push(Box::pin(traffic::write_trickle(client(), if is_merging { 50 } else { 300 })));
        tasks.push(Box::pin(tables::write_table(client())));
        tasks.push(Box::pin(traffic::transact(client())));
        tasks.push(Box::pin(traffic::write_until_deleted(client(), "scratch")));
    }
    for producer in &mut producers {
        let timeout = DeliveryTimeout::Seconds(MAX_MS / 1_000);
        tasks.push(Box::pin(producer.write(
            client(),
            topics[0],
            (pipeline::BATCHES, 100),
            timeout,
        )));
    }
    if workload == Workload::Wide {
        tasks.push(Box::pin(traffic::write_wide(client())));
        tasks.push(Box::pin(traffic::create_and_delete(client())));
    }
    if workload == Workload::Compacting {
        tasks.push(Box::pin(tables::write_tables(client())));
        tasks.push(Box::pin(tables::interleave(client(), "version 1", true)));
        tasks.push(Box::pin(tables::interleave(client(), "version 2", false)));
        tasks.push(Box::pin(tables::change(client())));
        tasks.push(Box::pin(traffic::write_until_deleted(client(), "changing")));
    }
    if release.is_some() {
        tasks.push(Box::pin(tables::alter_released(client(), released_topics)));
    }
    let (configs, faults) = workload.conditions(dice);
    let mut world = World::new(configs, faults, dice, &links, ledger, objects);
    run_clients(&mut world, tasks);
    let (mut reached, store) = world.finish();

    let mut host = Host::open(config(), store.objects.clone()).unwrap();
    for (partition, index) in (0..).zip(0..PARTITIONS) {
        let input = host.read_committed("input", partition);
        for producer in &producers {
            producer.check(index, &input);
        }
        assert_eq!(host.read_committed("output", partition), input);
        assert_eq!(consumed[index], input);
        let position = host.stored_offset("processor", "input", partition);
        assert_eq!(position.try_into(), Ok(pipeline::RECORDS));
    }
    audit::check_shrinking(&store, &ledger.borrow());
    rest::check_compaction(store.objects.clone(), &ledger.borrow(), dice);
    reached.extend(release.map(|(version, _)| format!("upgrade of {version}")));
    reached.extend(ledger.borrow().reached.iter().map(|it| String::from(*it)));
    reached.extend(ledger.borrow().outcomes.iter().map(|it| format!("{it:?}")));
    (reached, store)
}

/// Six producers fill the small queue of one broker, from before their topic exists. Some give batches
/// up. The broker keeps its connections, also while its store fails.
fn run_overload(seed: u64) -> Reached {
    let dice = &Dice::new(seed);
    let mut ledger = Ledger::new(START_MS);
    let topic = ledger.add_topic("input", 2, Policy::Keep);
    let ledger = &RefCell::new(ledger);
    let links = <[Link; 7]>::default();
    let mut clients = links.iter().map(|link| Client { link, dice, ledger });
    let mut producers: Vec<_> = (0..6).map(|number| Pipelined::new(number, -1)).collect();
    let admin = clients.next().unwrap();
    let mut tasks: Vec<Task<'_>> = vec![Box::pin(async move {
        admin.link.sleep(1_000).await;
        admin.send_create(topic).await;
    })];
    for (producer, client) in producers.iter_mut().zip(clients) {
        tasks.push(Box::pin(async move {
            let patient = DeliveryTimeout::Seconds(MAX_MS / 1_000);
            let timeout = if dice.one_in(5) { DeliveryTimeout::Short } else { patient };
            producer.write(client, topic, (8, 5), timeout).await;
            client.link.sleep(FAULTY_MS - client.link.now_ms.get()).await;
            // Java's default, which is the shorter one.
            producer.write(client, topic, (2, 5), DeliveryTimeout::Seconds(120)).await;
        }));
    }
    let config = |dice: &Dice| {
        let mut config = small_config(dice);
        config.queued_bytes_max = dice.pick(&[200, 600]);
        config.pipelined_requests_max = 16;
        config
    };
    let mut world = World::new(config, Faults::SpareBroker, dice, &links, ledger, Store::new());
    run_clients(&mut world, tasks);

    let mut host = Host::open(crate::host::config(), world.finish().1.objects).unwrap();
    for (partition, index) in (0..).zip(0..PARTITIONS) {
        let values = host.read_committed("input", partition);
        for producer in &producers {
            producer.check(index, &values);
        }
    }
    let errors = producers.iter().flat_map(|it| &it.errors);
    let mut reached: Reached = errors.map(|it| format!("{:?}", error(*it))).collect();
    // A full queue makes a producer wait, and a write is repeated until it is stored. So both show as a
    // timeout at most.
    assert!(!reached.contains("NotEnoughReplicas"));
    reached.extend(producers.iter().any(|it| it.model.new_epochs() > 0).then(|| "NewEpoch".into()));
    reached
}

/// Returns the states that a seed has reached. It must not make the crate report a mistake of its host.
fn run_seed(seed: u64, run: fn(u64) -> Reached, is_replay: bool) -> Reached {
    let mut result = None;
    let mut judge = || result = catch_unwind(|| without_host_mistakes(|| run(seed))).ok();
    if is_replay {
        println!("{}", events(judge).join("\n"));
    } else {
        judge();
    }
    result.unwrap_or_else(|| panic!("STORAGE_SEED={seed}"))
}

/// Runs `count` seeds by default. So few can miss an `expected` state by chance, so further seeds follow
/// until each is reached. With fewer seeds than the default, no state is expected.
fn run_seeds(count: u64, run: fn(u64) -> Reached, expected: &[&str]) {
    let seeds = storage_seeds(count);
    let least_count = seeds.end - seeds.start;
    let mut missed = if least_count < count { Vec::new() } else { expected.to_vec() };
    let mut reached = BTreeMap::<_, u64>::new();
    let mut done = 0;
    while done < least_count || !missed.is_empty() && done < ENOUGH_SEEDS {
        for state in run_seed(seeds.start + done, run, least_count == 1) {
            missed.retain(|it| *it != state);
            *reached.entry(state).or_default() += 1;
        }
        done += 1;
    }
    println!("of {done} seeds, this many have reached each state: {reached:?}");
    assert!(missed.is_empty(), "no seed has reached {missed:?}");
}

#[test]
fn what_clients_report_is_what_is_stored() {
    let expected = [
        "Aborted",
        "Committed",
        "audit",
        "audit with damage",
        "task in steps",
        "clock set ahead",
        "clock set back",
        "corrupt batch",
        "damage",
        "kill at a request",
        "kill at a compaction",
        "kill at a merge",
        "kill at a move",
        "kill at a rebuild",
        "outage",
        "pause at a compaction",
        "pause at a merge",
        "pause at a move",
        "takeover at a compaction",
        "takeover at a merge",
        "takeover at a move",
        "paused owner",
        "paused starter",
        "unreadable write",
        "unlisted offsets",
        "upgrade of 0.1.2",
        "upgrade of 0.1.3",
        "retry of a compacted batch",
    ];
    run_seeds(20, |seed| run_workload(seed).0, &expected);
}

#[test]
fn a_record_that_a_producer_under_load_reports_as_delivered_is_stored_once_and_in_order() {
    let expected = ["NetworkException", "NewEpoch", "RequestTimedOut", "UnknownTopicOrPartition"];
    run_seeds(10, run_overload, &expected);
}

#[test]
fn a_seed_repeats_its_run() {
    let seed = storage_seeds(1).start;
    assert!(run_workload(seed) == run_workload(seed), "STORAGE_SEED={seed}");
}

//! Producers, transactions, offset commits and a consumer run through faults of the store, cancelled
//! handlers, kills and takeovers. A last takeover then has all that was acknowledged, once.
//!
//! `DISKLESS_SEEDS` sets the number of seeds, and `PROPTEST_RNG_SEED` the first.

use super::client::{BY_NAME, Client, Producer, Records, TOPIC, name, produce_request, succeeded};
use super::idempotent_producer::Library;
use super::producer::{self, DeliveryTimeout, Reports};
use super::world::{Exit, Limits, World, run};
use crate::store::Error;
use futures_util::future::{join_all, select};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{
    EndTxnRequest, OffsetCommitRequest, TxnOffsetCommitRequest, offset_commit_request as plain,
    txn_offset_commit_request as transactional,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;

const PARTITIONS: [i32; 2] = [0, 1];
const LIBRARIES: [Library; 2] = [Library::Librdkafka, Library::Java];
const TRANSACTIONAL_IDS: [&str; 2] = ["first", "second"];

/// What the clients have seen.
#[derive(Debug, Default, PartialEq)]
struct History {
    producers: BTreeSet<Producer>,
    /// Of the producers without transactions.
    reports: Vec<Reports>,
    /// Whether each transaction has committed, by id and number. `None` if its client does not know.
    transactions: BTreeMap<(&'static str, i64), Option<bool>>,
    /// Each acknowledged commit has a group of its own.
    offsets: BTreeMap<String, i64>,
    consumed: Records,
}

fn issued(history: &RefCell<History>, producer: Producer) -> Producer {
    assert!(history.borrow_mut().producers.insert(producer), "{producer:?} was issued twice");
    producer
}

/// Takeovers may keep the brokers from serving for minutes.
async fn produce(world: &Rc<World>, history: &RefCell<History>, acks: i16, batches: usize) {
    let mut producer = producer::Producer::new(world, LIBRARIES[world.below(2)], acks).await;
    issued(history, (producer.reports.id, 0));
    producer.write(batches, DeliveryTimeout::Seconds(3_000)).await;
    history.borrow_mut().reports.push(producer.reports);
}

/// Writes a record to each partition and the transaction's number as an offset. Returns the next
/// epoch, or `None` after an error.
async fn transact(
    client: &mut Client,
    history: &RefCell<History>,
    producer: Producer,
    (id, number): (&'static str, i64),
) -> Option<Producer> {
    let note = |is_committed| history.borrow_mut().transactions.insert((id, number), is_committed);
    // An earlier InitProducerId of this client can arrive late, and fence it.
    let check = |code: i16| {
        let fenced =
            [ErrorCode::ProducerFenced, ErrorCode::InvalidProducerEpoch].map(ErrorCode::code);
        (!fenced.contains(&code) && succeeded(code)).then_some(())
    };
    note(Some(false));
    let request = produce_request((producer, 0), Some(id), PARTITIONS, &format!("{id} {number}"));
    let response = client.call(BY_NAME, &request, Some).await;
    response.responses[0].partition_responses.iter().try_for_each(|it| check(it.error_code))?;

    let partition =
        transactional::TxnOffsetCommitRequestPartition::default().with_committed_offset(number);
    let topic = transactional::TxnOffsetCommitRequestTopic::default().with_name(name(TOPIC));
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(name(id))
        .with_group_id(name(id))
        .with_producer_id(producer.0.into())
        .with_producer_epoch(producer.1)
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    check(client.call(5, &request, Some).await.topics[0].partitions[0].error_code)?;

    let commit = client.world.chance(0.6);
    note((!commit).then_some(false));
    let request = EndTxnRequest::default()
        .with_transactional_id(name(id))
        .with_producer_id(producer.0.into())
        .with_producer_epoch(producer.1)
        .with_committed(commit);
    let response = client.call(5, &request, Some).await;
    check(response.error_code)?;
    note(Some(commit));
    Some((response.producer_id.0, response.producer_epoch))
}

async fn run_transactions(
    mut client: Client,
    history: &RefCell<History>,
    id: &'static str,
    count: i32,
) {
    let mut next = None;
    for number in 0..count.into() {
        let producer = match next {
            Some(producer) => producer,
            None => client.init_producer(Some(id)).await,
        };
        next = transact(&mut client, history, issued(history, producer), (id, number)).await;
    }
}

async fn commit_offsets(mut client: Client, history: &RefCell<History>, count: i32) {
    for offset in 0..count.into() {
        let group = format!("group-{offset}");
        let partition =
            plain::OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = plain::OffsetCommitRequestTopic::default().with_name(name(TOPIC));
        let request = OffsetCommitRequest::default()
            .with_group_id(name(&group))
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        client
            .call(8, &request, |it| succeeded(it.topics[0].partitions[0].error_code).then_some(()))
            .await;
        history.borrow_mut().offsets.insert(group, offset);
        client.world.pause(100).await;
    }
}

async fn consume(mut client: Client, history: &RefCell<History>) -> Infallible {
    let mut offset = 0;
    loop {
        let min_bytes = if client.world.chance(0.5) { 1 } else { 400 };
        if let Some((records, _)) = client.fetch(0, &mut offset, min_bytes, 500).await {
            history.borrow_mut().consumed.extend(records);
        }
        client.world.pause(100).await;
    }
}

/// Runs the clients to their end, while `supervisor` starts brokers. `size` is each one's work.
async fn run_clients(
    world: &Rc<World>,
    size: i32,
    supervisor: impl Future<Output = Infallible>,
) -> History {
    let (history, client) = (RefCell::default(), || Client::new(world));
    let batches = 3 * usize::try_from(size).unwrap();
    let clients = async {
        client().create_topic(2).await;
        let writers = async {
            tokio::join!(
                join_all([1, -1].map(|acks| produce(world, &history, acks, batches))),
                join_all(TRANSACTIONAL_IDS.map(|id| run_transactions(
                    client(),
                    &history,
                    id,
                    size
                ))),
                commit_offsets(client(), &history, size),
            )
        };
        select(pin!(writers), pin!(consume(client(), &history))).await;
    };
    select(pin!(clients), pin!(supervisor)).await;
    history.into_inner()
}

/// A broker that is not killed stops only for a successor or for a store that keeps failing.
async fn stopped(exit: Exit) -> Option<Error> {
    let error = exit.await.unwrap();
    assert!(matches!(error, None | Some(Error::Fenced | Error::Store(_))), "{error:?}");
    error
}

/// Takes over without faults, and compares what is stored with what the clients have seen.
async fn check(world: &Rc<World>, history: &History) {
    world.store.behaviour().fault_rate = 0.0;
    world.cancel_rate.set(0.0);
    // A takeover that was delayed may still be under way.
    tokio::time::sleep(Duration::from_secs(30)).await;
    world.start().await;
    let mut client = Client::new(world);
    let mut last_committed = Vec::new();
    for id in TRANSACTIONAL_IDS {
        assert!(!history.producers.contains(&client.init_producer(Some(id)).await));
        last_committed.push(client.committed_offset(id).await);
    }
    assert!(!history.producers.contains(&client.init_producer(None).await));
    let logs = [client.read_all(0).await, client.read_all(1).await];
    assert!(
        logs[0].starts_with(&history.consumed),
        "consumed: {:?}, stored: {logs:?}",
        history.consumed
    );

    for reports in &history.reports {
        assert_eq!(reports.check(&logs), Ok(()));
    }

    let mut last_visible = BTreeMap::new();
    for (&(id, number), is_committed) in &history.transactions {
        let value = format!("{id} {number}");
        let counts = logs.each_ref().map(|log| log.iter().filter(|it| it.1 == value).count());
        let is_visible = is_committed.unwrap_or(counts[0] > 0);
        assert_eq!(counts, [usize::from(is_visible); 2], "{value}, committed: {is_committed:?}");
        last_visible.extend(is_visible.then_some((id, number)));
    }
    assert_eq!(
        last_committed,
        TRANSACTIONAL_IDS.map(|id| last_visible.get(id).copied().unwrap_or(-1))
    );
    for (group, offset) in &history.offsets {
        assert_eq!(client.committed_offset(group).await, *offset, "{group}");
    }
}

/// Returns what the clients have seen, and the objects.
fn simulate(seed: u64) -> (History, Vec<(String, u64)>) {
    run(seed, async |world| {
        world.store.behaviour().fault_rate = [0.02, 0.1, 0.25][world.below(3)];
        world.cancel_rate.set(0.3);
        world.limits.set(Limits {
            queue_bytes: [200, 1 << 20][world.below(2)],
            cache_bytes: [0, 2_000][world.below(2)],
            checkpoint_entries: [1, 8][world.below(2)],
        });
        let supervisor = async {
            loop {
                let lifetime = if world.chance(0.5) { world.below(400) } else { usize::MAX };
                // The successor starts when this broker has stopped, or while it still runs.
                let patience = Duration::from_millis(world.below(8_000) as u64);
                let _ = timeout(patience, stopped(world.spawn(lifetime))).await;
                if world.chance(0.05) {
                    world.store.behaviour().is_down = true;
                    world.pause(8_000).await;
                    world.store.behaviour().is_down = false;
                }
            }
        };
        let history = run_clients(&world, 8, supervisor).await;
        world.store.behaviour().is_down = false;
        check(&world, &history).await;
        (history, world.store.contents().await)
    })
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}

#[test]
fn nothing_acknowledged_is_lost_or_stored_twice() {
    let (first, count) = (variable("PROPTEST_RNG_SEED", 0), variable("DISKLESS_SEEDS", 40));
    let (mut outcomes, mut takeovers) = (BTreeSet::new(), 0);
    for seed in first..first + count {
        println!("PROPTEST_RNG_SEED={seed} DISKLESS_SEEDS=1");
        let (history, objects) = simulate(seed);
        outcomes.extend(history.transactions.into_values());
        takeovers += objects.iter().filter(|it| it.0.starts_with("owners")).count() as u64;
    }
    println!("{takeovers} takeovers");
    assert!(count < 40 || (outcomes.len() >= 2 && takeovers > 3 * count), "{outcomes:?}");
}

/// Six producers write to one broker with a small queue, from before their topic exists. The broker
/// keeps what it remembers of them, unless its store fails. Returns whether it did, too.
fn simulate_load(seed: u64) -> (Vec<Reports>, [Records; 2], bool) {
    run(seed, async |world| {
        world.store.behaviour().fault_rate = [0.0, 0.05, 0.2][world.below(3)];
        world.cancel_rate.set(0.5);
        world.limits.set(Limits { queue_bytes: [200, 600][world.below(2)], ..world.limits.get() });
        let mut has_store_failed = false;
        let supervisor = async {
            loop {
                let error = stopped(world.spawn(usize::MAX)).await;
                has_store_failed |= matches!(error, Some(Error::Store(_)));
            }
        };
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
            world.connect().await;
            let writers = join_all(LIBRARIES.repeat(3).into_iter().map(write));
            let (mut producers, ()) = tokio::join!(writers, faults);
            world.store.behaviour().fault_rate = 0.0;
            world.cancel_rate.set(0.0);
            // Java's default, which is the shorter one.
            let timeout = DeliveryTimeout::Seconds(120);
            join_all(producers.iter_mut().map(|it| it.write(4, timeout))).await;
            let mut reader = Client::new(&world);
            let logs = [reader.read_all(0).await, reader.read_all(1).await];
            (producers.into_iter().map(|it| it.reports).collect(), logs)
        };
        let (reports, logs) = tokio::select! {
            biased;
            result = clients => result,
            never = supervisor => never,
        };
        (reports, logs, has_store_failed)
    })
}

#[test]
fn a_record_that_a_client_reports_as_delivered_is_stored_once_and_in_order() {
    let (first, count) = (variable("PROPTEST_RNG_SEED", 0), variable("DISKLESS_SEEDS", 40));
    let (mut reached, mut failed) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
    for seed in first..first + count {
        println!("PROPTEST_RNG_SEED={seed} DISKLESS_SEEDS=1");
        let (reports, logs, has_store_failed) = simulate_load(seed);
        for violation in reports.iter().filter_map(|it| it.check(&logs).err()) {
            println!("{violation:?}");
            failed.insert(seed);
        }
        let errors = reports.iter().flat_map(|it| &it.errors);
        let mut states: BTreeSet<_> =
            errors.map(|it| format!("{:?}", ErrorCode::from_code(*it).unwrap())).collect();
        states.extend(has_store_failed.then(|| "FailedWrite".to_owned()));
        let has_new_epoch = reports.iter().any(|it| it.model.new_epochs() > 0);
        states.extend(has_new_epoch.then(|| "NewEpoch".to_owned()));
        for state in states {
            *reached.entry(state).or_default() += 1;
        }
    }
    println!("the seeds that have reached each state: {reached:?}");
    assert!(failed.is_empty(), "{failed:?}");
    let states = [
        "FailedWrite",
        "NetworkException",
        "NewEpoch",
        "NotEnoughReplicas",
        "UnknownTopicOrPartition",
    ];
    assert!(count < 40 || states.iter().all(|it| reached.contains_key(*it)));
}

#[test]
fn a_seed_repeats_its_run() {
    let seed = variable("PROPTEST_RNG_SEED", 0);
    assert_eq!(simulate(seed), simulate(seed));
}

#[test]
fn a_kill_at_any_await_loses_nothing() {
    for lifetime in 1.. {
        let was_killed = run(variable("PROPTEST_RNG_SEED", 0), async |world| {
            let mut was_killed = false;
            let supervisor = async {
                was_killed = stopped(world.spawn(lifetime)).await.is_none();
                loop {
                    stopped(world.spawn(usize::MAX)).await;
                }
            };
            let history = run_clients(&world, 1, supervisor).await;
            check(&world, &history).await;
            was_killed
        });
        if !was_killed {
            assert!(lifetime > 30, "the run has only {lifetime} awaits");
            return;
        }
    }
}

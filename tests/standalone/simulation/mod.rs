//! Clients, and results of the storage in any order, with disconnects, crashes and takeovers.
//!
//! Two idempotent producers write to `input`. A transactional processor copies that to `output`, which
//! a consumer reads. An admin creates, changes and deletes a third topic. The test judges what they report.
//!
//! `STORAGE_SEED` repeats one run, and `STORAGE_SEEDS` sets their number.

mod clients;
mod link;
mod world;

use crate::dice::Dice;
use crate::host::{Host, config};
use crate::idempotent_producer::{IdempotentProducer, Library};
use crate::seed::storage_seeds;
use clients::{PARTITIONS, RECORDS};
use kafka_coordination::wire::standalone::BrokerConfig;
use link::Link;
use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Waker};
use world::World;

const FAULTY_TICKS: usize = 1_500;
/// Without faults, the clients need a few thousand.
const MAX_TICKS: usize = 100_000;

/// Each limit is small enough to be reached.
fn small_config(dice: &Dice, clients: usize) -> BrokerConfig {
    let mut config = config();
    config.connections_max = clients;
    config.connection_idle_ms = 3_000;
    config.pipelined_requests_max = dice.pick(&[1, 3, 16]);
    config.response_bytes_max = dice.pick(&[300, 2_000, 100_000]);
    config.queued_bytes_max = dice.pick(&[1, 300, 100_000]);
    config.write_bytes_max = dice.pick(&[1, 300, 100_000]);
    config.writes_in_flight_max = dice.pick(&[1, 3, 16]);
    config.write_interval_ms = dice.pick(&[0, 25]);
    config.checkpoint_writes = dice.pick(&[1, 2, 10]);
    config.retention_check_interval_ms = 200;
    config
}

fn run(seed: u64) {
    let dice = &Dice::new(seed);
    let links = <[Link; 5]>::default();
    let producers = [Library::Librdkafka, Library::Java]
        .map(|library| RefCell::new(IdempotentProducer::new(library, PARTITIONS)));
    let consumed = RefCell::default();
    let mut clients: Vec<Pin<Box<dyn Future<Output = ()>>>> = vec![
        Box::pin(clients::produce(&links[0], dice, 0, &producers[0])),
        Box::pin(clients::produce(&links[1], dice, 1, &producers[1])),
        Box::pin(clients::process(&links[2], dice)),
        Box::pin(clients::consume(&links[3], dice, &consumed)),
        Box::pin(clients::administer(&links[4], dice)),
    ];
    let mut world = World::new(small_config(dice, links.len()), dice, &links);
    let context = &mut Context::from_waker(Waker::noop());
    for tick in 0..MAX_TICKS {
        clients.retain_mut(|client| client.as_mut().poll(context).is_pending());
        if clients.is_empty() {
            break;
        }
        world.tick(tick < FAULTY_TICKS);
    }
    assert_eq!(clients.len(), 0, "some clients make no progress");

    let mut host = Host::open(config(), world.finish()).unwrap();
    for (partition, index) in (0..).zip(0..PARTITIONS) {
        let input = host.read_committed("input", partition);
        for (number, producer) in producers.iter().enumerate() {
            let own = input.iter().filter_map(|it| it.strip_prefix(&format!("{number}: ")));
            let stored: Vec<_> = own.map(|it| it.parse().unwrap()).collect();
            producer.borrow().check(index, &stored).unwrap();
        }
        assert_eq!(host.read_committed("output", partition), input);
        assert_eq!(consumed.borrow()[index], input);
        assert_eq!(host.stored_offset("processor", "input", partition), RECORDS);
    }
    assert_eq!(host.broker.stats().partitions, 2 * PARTITIONS);
}

#[test]
fn what_clients_report_is_what_is_stored() {
    for seed in storage_seeds(10) {
        assert!(std::panic::catch_unwind(|| run(seed)).is_ok(), "STORAGE_SEED={seed}");
    }
}

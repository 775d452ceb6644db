//! The requests to the store, counted, and latencies on the virtual clock.

use super::client::{BY_NAME, Client, TOPIC, fetch_request, name, plain_batch, produce_request};
use super::world::{START, World, run};
use crate::store::MAX_READS;
use futures_util::future::{Either, join_all, select};
use kafka_coordination::wire::kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LATENCY: Duration = Duration::from_millis(50);

/// Ten clients write to all partitions for a second. Returns the puts and the longest latency.
fn write_for_a_second(partitions: i32) -> (usize, Duration) {
    run(0, async |world| {
        world.store.behaviour().latency = LATENCY;
        world.config.borrow_mut().checkpoint_writes = 200;
        world.start().await;
        Client::new(&world).create_topic(partitions).await;
        sleep(Duration::from_secs(1)).await;
        let (start, before, world) = (Instant::now(), world.store.behaviour().puts, &world);
        let latencies = join_all((0..10).map(|first| async move {
            let (mut client, mut longest) = (Client::new(world), Duration::ZERO);
            while start.elapsed() < Duration::from_secs(1) {
                world.pause(30).await;
                let sent = Instant::now();
                client.produce((first..partitions).step_by(10), "record").await;
                longest = longest.max(sent.elapsed());
            }
            longest
        }));
        let longest = latencies.await.into_iter().max().unwrap();
        (world.store.behaviour().puts - before, longest)
    })
}

#[test]
fn a_produce_takes_two_latencies_and_puts_do_not_grow_with_partitions() {
    let (few, many) = (write_for_a_second(10), write_for_a_second(1_000));
    assert!(many.0 <= few.0, "{few:?} {many:?}");
    assert!(few.1.max(many.1) <= 2 * LATENCY + Duration::from_millis(10), "{few:?} {many:?}");
}

#[test]
fn the_requests_that_a_connection_has_in_flight_share_a_put() {
    run(0, async |world| {
        world.start().await;
        let mut client = Client::new(&world);
        client.create_topic(1).await;
        sleep(Duration::from_secs(1)).await;
        let before = world.store.behaviour().puts;
        let requests = vec![produce_request(((-1, -1), -1), None, [0], "record"); 5];
        assert_eq!(client.pipeline(BY_NAME, &requests).await.len(), 5);
        assert_eq!(world.store.behaviour().puts - before, 1);
    });
}

#[test]
fn the_writes_of_250_clients_that_wait_for_a_put_share_the_next() {
    run(0, async |world| {
        world.store.behaviour().latency = LATENCY;
        world.config.borrow_mut().checkpoint_writes = 200;
        world.start().await;
        Client::new(&world).create_topic(1).await;
        sleep(Duration::from_secs(1)).await;
        let (before, world) = (world.store.behaviour().puts, &world);
        join_all((0..250).map(|_| async move {
            world.pause(30).await;
            Client::new(world).produce([0], "record").await;
        }))
        .await;
        assert_eq!(world.store.behaviour().puts - before, 2);
    });
}

#[test]
fn a_waiting_fetch_gets_each_batch_once() {
    run(0, async |world| {
        world.start().await;
        let (mut producer, mut consumer) = (Client::new(&world), Client::new(&world));
        producer.create_topic(1).await;
        let (value, offset) = ("x".repeat(1_000), &mut 0);
        let (fetched, ()) = tokio::join!(consumer.fetch(0, offset, 12_000, 10_000), async {
            for _ in 0..12 {
                producer.produce([0], &value).await;
            }
        });
        assert_eq!(fetched.unwrap().records.len(), 12);
        let behaviour = world.store.behaviour();
        assert!(behaviour.gets <= 12 && behaviour.read_bytes <= 13_200, "{behaviour:?}");
    });
}

/// Runs `reads`, while a member of a group sends heartbeats and a producer writes. Returns the longest time
/// that a heartbeat and a produce have taken together.
async fn delay_beside(world: &Rc<World>, reads: impl Future<Output = ()>) -> Duration {
    let mut client = Client::new(world);
    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(name("group"))
        .with_member_id(name("member"));
    let join = heartbeat
        .clone()
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name("other")]))
        .with_topic_partitions(Some(Vec::new()));
    let epoch = client.try_call(1, &join).await.unwrap().member_epoch;
    let heartbeat = heartbeat.with_member_epoch(epoch);
    let mut longest = Duration::ZERO;
    let mut reads = pin!(reads);
    let mut is_reading = true;
    while is_reading {
        let round = async {
            let sent = Instant::now();
            assert_eq!(client.try_call(1, &heartbeat).await.unwrap().error_code, 0);
            client.produce([0], "beside").await;
            longest = longest.max(sent.elapsed());
            sleep(Duration::from_millis(200)).await;
        };
        if let Either::Left(((), round)) = select(reads.as_mut(), pin!(round)).await {
            is_reading = false;
            round.await;
        }
    }
    longest
}

#[test]
fn a_fetch_of_many_partitions_gets_each_entry_a_few_times_and_delays_no_client() {
    const PARTITIONS: i32 = 1_000;
    const ENTRIES: usize = 32;
    run(0, async |world| {
        world.config.borrow_mut().checkpoint_writes = 200;
        world.store.behaviour().latency = LATENCY;
        world.start().await;
        let mut client = Client::new(&world);
        client.create_topic(PARTITIONS).await;
        for _ in 0..ENTRIES {
            client.produce(0..PARTITIONS, "record").await;
        }
        let batch_bytes = plain_batch(START, "record").len();
        let delay = delay_beside(&world, async {
            let request = fetch_request(TOPIC, 0..PARTITIONS, 0).with_max_bytes(50 << 20);
            let response = client.try_call(BY_NAME, &request).await.unwrap();
            let partitions = &response.responses[0].partitions;
            let sizes = partitions.iter().map(|it| it.records.as_ref().unwrap().len());
            assert_eq!(sizes.filter(|it| *it >= ENTRIES * batch_bytes).count(), 1_000);
        })
        .await;
        let gets = world.store.behaviour().range_gets;
        println!("{gets} gets for {ENTRIES} entries; a heartbeat and a produce took {delay:?}");
        assert!(gets <= 10 * ENTRIES, "{gets}");
        assert!(delay <= 2 * LATENCY, "{delay:?}");
    });
}

#[test]
fn slow_gets_of_fetches_delay_neither_the_lease_nor_writes_nor_heartbeats() {
    // Together these need three times the gets that may run at once.
    const CONSUMERS: usize = 6;
    const ENTRIES: usize = MAX_READS / 2;
    run(0, async |world| {
        world.store.behaviour().latency = LATENCY;
        world.start().await;
        let mut client = Client::new(&world);
        client.create_topic(2).await;
        for _ in 0..ENTRIES {
            client.produce([1], "record").await;
        }
        // Each takes longer than a lease.
        world.store.behaviour().range_latency = Duration::from_secs(3);
        let start = Instant::now();
        let delay = delay_beside(&world, async {
            let read = async || Client::new(&world).read_all(1).await.len();
            assert_eq!(join_all((0..CONSUMERS).map(|_| read())).await, [ENTRIES; CONSUMERS]);
        })
        .await;
        println!("the reads took {:?}; a heartbeat and a produce {delay:?}", start.elapsed());
        assert!(start.elapsed() >= Duration::from_secs(9), "the gets have not waited");
        assert!(delay <= 2 * LATENCY, "{delay:?}");
    });
}

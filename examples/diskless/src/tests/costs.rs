//! The requests to the store, counted, and latencies on the virtual clock.

use super::client::{BY_NAME, Client, produce_request};
use super::world::{Limits, run};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LATENCY: Duration = Duration::from_millis(50);

/// Ten clients write to all partitions for a second. Returns the puts and the longest latency.
fn write_for_a_second(partitions: i32) -> (usize, Duration) {
    run(0, async |world| {
        world.store.behaviour().latency = LATENCY;
        world.limits.set(Limits { checkpoint_entries: 200, ..world.limits.get() });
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
        assert_eq!(fetched.unwrap().0.len(), 12);
        let behaviour = world.store.behaviour();
        // One get is the check for conditional puts.
        assert!(behaviour.gets <= 13 && behaviour.read_bytes <= 13_200, "{behaviour:?}");
    });
}

#[test]
fn ten_times_the_history_costs_a_takeover_no_more_gets() {
    let gets = [25, 255].map(|entries| {
        run(0, async |world| {
            world.start().await;
            let mut client = Client::new(&world);
            client.create_topic(1).await;
            for _ in 0..entries {
                client.produce([0], "record").await;
            }
            let before = world.store.behaviour().gets;
            world.start().await;
            let gets = world.store.behaviour().gets - before;
            assert_eq!(Client::new(&world).read_all(0).await.len(), entries);
            gets
        })
    });
    assert!(2 * gets[1] <= 3 * gets[0], "{gets:?}");
}

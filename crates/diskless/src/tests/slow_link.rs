//! Puts that are slow, share a slow link, or hang, with the program's own config for a bucket.

use super::client::{
    BY_NAME, Client, decode_response, encode_request, plain_batch, request_with_batches,
};
use super::world::{START, World, run};
use crate::bucket::{Bucket, PUTS_IN_FLIGHT};
use futures_util::future::join_all;
use kafka_coordination::wire::kafka_protocol::messages::ProduceRequest;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

const PRODUCERS: usize = 6;
const RECORD_BYTES: usize = 1_000_000;

async fn start(world: &Rc<World>) {
    world.config.borrow_mut().writes_in_flight_max = PUTS_IN_FLIGHT.into();
    world.config.borrow_mut().write_interval_ms = 50;
    world.config.borrow_mut().checkpoint_writes = 200;
    world.start().await;
    Client::new(world).create_topic(1).await;
}

/// Sends each record in a request of its own, with librdkafka's timeout. Returns the error codes.
async fn produce(world: &World, count: usize, value_bytes: usize, in_flight: usize) -> Vec<i16> {
    let batch = plain_batch(START, &"x".repeat(value_bytes));
    let request = request_with_batches(None, [(0, batch)].into_iter()).with_timeout_ms(30_000);
    let frame = encode_request(BY_NAME, &request);
    let (mut reader, mut writer) = split(world.connect().await);
    let window = Semaphore::new(in_flight);
    let send = async {
        for _ in 0..count {
            window.acquire().await.unwrap().forget();
            world.pause(100).await;
            writer.write_all(&frame).await.unwrap();
        }
    };
    let mut codes = Vec::new();
    let receive = async {
        for _ in 0..count {
            let mut frame = vec![0; reader.read_u32().await.unwrap() as usize];
            reader.read_exact(&mut frame).await.unwrap();
            let response = decode_response::<ProduceRequest>(BY_NAME, frame.into());
            codes.push(response.responses[0].partition_responses[0].error_code);
            window.add_permits(1);
        }
    };
    tokio::join!(send, receive);
    codes
}

#[test]
fn a_backlog_crosses_a_slow_link_once_and_without_a_timeout() {
    const RECORDS: usize = 25;
    run(0, async |world| {
        start(&world).await;
        world.store.behaviour().upload_bytes_per_second = Some(2_500_000);
        let start = Instant::now();
        let producers = (0..PRODUCERS).map(|_| produce(&world, RECORDS, RECORD_BYTES, RECORDS));
        let failed = join_all(producers).await.concat().into_iter().filter(|it| *it != 0).count();
        let uploaded = world.store.behaviour().written_bytes;
        println!("{uploaded} bytes were uploaded in {:?}; {failed} errors", start.elapsed());
        assert!(uploaded <= PRODUCERS * RECORDS * RECORD_BYTES / 5 * 6 && failed == 0);
        // librdkafka gives up a request after a minute, and the link alone needs as long for all.
        assert!(start.elapsed() < Duration::from_secs(65));
    });
}

#[test]
fn producers_keep_their_rate_while_each_put_takes_three_seconds() {
    const IN_FLIGHT: usize = 5;
    const ROUNDS: u32 = 20;
    const PUT: Duration = Duration::from_secs(3);
    run(0, async |world| {
        start(&world).await;
        world.store.behaviour().put_latency = PUT;
        let start = Instant::now();
        let producer = async |index| {
            // So some put is always about to end.
            sleep(PUT * index / 6).await;
            produce(&world, IN_FLIGHT * ROUNDS as usize, 100, IN_FLIGHT).await
        };
        assert!(join_all((0..6).map(producer)).await.concat().iter().all(|it| *it == 0));
        println!("{ROUNDS} rounds took {:?}", start.elapsed());
        // A request may also wait until one of the eight writes in flight ends, which adds a fifth.
        assert!(start.elapsed() < (ROUNDS + 1) * PUT * 5 / 4);
    });
}

#[test]
fn a_large_put_that_hangs_has_the_time_for_the_puts_beside_it() {
    for (others, seconds) in [(0, 26), (3, 74)] {
        run(0, async |world| {
            let bucket = Bucket::new(Arc::new(world.store.clone()));
            let object = bytes::Bytes::from(vec![0; 16 << 20]);
            let put = async |index: usize| {
                bucket.create(format!("test/{index}"), object.clone()).await.is_ok()
            };
            assert!(put(9).await);
            world.store.behaviour().put_latency = Duration::from_secs(1_000);
            let beside = async {
                sleep(Duration::from_millis(100)).await;
                world.store.behaviour().put_latency = Duration::ZERO;
                join_all((1..=others).map(&put)).await
            };
            let start = Instant::now();
            assert_eq!(tokio::join!(put(0), beside), (false, vec![true; others]));
            assert_eq!(start.elapsed().as_secs(), seconds);
        });
    }
}

#[test]
fn the_puts_that_pass_one_that_hangs_do_not_postpone_its_timeout_for_good() {
    run(0, async |world| {
        let bucket = Bucket::new(Arc::new(world.store.clone()));
        let object = bytes::Bytes::from(vec![0; 2 << 20]);
        world.store.behaviour().put_latency = Duration::from_secs(1_000);
        let beside = async {
            for index in 1..=i32::MAX {
                sleep(Duration::from_millis(500)).await;
                world.store.behaviour().put_latency = Duration::ZERO;
                bucket.create(format!("test/{index}"), object.clone()).await.unwrap();
            }
        };
        let start = Instant::now();
        tokio::select! {
            result = bucket.create("test/0".into(), object.clone()) => assert!(result.is_err()),
            () = beside => {}
        }
        assert_eq!(start.elapsed().as_secs(), 26);
    });
}

//! A store that is slow or fails, and the order of what waits for it.

use super::client::{
    BY_NAME, Client, TOPIC, decode_response, encode_request, name, produce_request,
};
use super::idempotent_producer::Library;
use super::objects::number;
use super::producer::Producer;
use super::takeovers::with_records;
use super::world::run;
use crate::memory::RequestBytes;
use kafka_coordination::wire::kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_coordination::wire::kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ProduceRequest,
};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

#[test]
fn a_store_that_fails_for_a_minute_only_delays_the_clients() {
    for library in [Library::Librdkafka, Library::Java] {
        run(0, async |world| {
            let mut exit = world.start().await;
            let mut client = Client::new(&world);
            client.create_topic(2).await;
            let mut producer = Producer::new(&world, library, -1).await;
            let start = Instant::now();
            let outage = async {
                sleep(Duration::from_millis(50)).await;
                let before = world.store.behaviour().puts;
                world.store.behaviour().is_down = true;
                sleep(Duration::from_secs(60)).await;
                world.store.behaviour().is_down = false;
                world.store.behaviour().puts - before
            };
            // Java's default, which is the shorter one.
            let ((), puts) = tokio::join!(producer.write(20, 120), outage);
            println!("{library:?}: all delivered after {:?}; {puts} failed puts", start.elapsed());
            assert!(start.elapsed() < Duration::from_secs(70));
            assert!((1..60).contains(&puts), "the broker does not back off");
            assert!(exit.try_recv().is_err(), "the broker has ended");
            let logs = [client.read_all(0).await, client.read_all(1).await];
            assert_eq!(producer.reports.check(&logs), Ok(()));
        });
    }
}

#[test]
fn an_outage_drops_the_requests_of_a_client_that_has_left_a_full_pipeline() {
    const REQUESTS: usize = 40;
    // The end of the large requests is beyond what the broker reads ahead at first.
    for (version, value_bytes, seconds) in
        [(8, 1_000, 6), (BY_NAME, 1_000, 6), (BY_NAME, 60_000, 70)]
    {
        for (stays, last_acks, stored) in [(false, 1, 1), (false, 0, REQUESTS), (true, 1, REQUESTS)]
        {
            run(0, async |world| {
                let mut client = with_records(&world, 0).await;
                let values = (0..REQUESTS).map(|it| format!("{it:0value_bytes$}"));
                let mut stream = world.connect().await;
                world.store.behaviour().put_latency = Duration::from_secs(1_000);
                for (index, value) in values.clone().enumerate() {
                    let acks = if index + 1 == REQUESTS { last_acks } else { 1 };
                    let request = produce_request(((-1, -1), -1), None, [0], &value);
                    stream
                        .write_all(&encode_request(version, &request.with_acks(acks)))
                        .await
                        .unwrap();
                    if index == 0 {
                        sleep(Duration::from_secs(6)).await;
                    }
                }
                // The stream keeps the responses, so the broker does not learn of the end from a write.
                if !stays {
                    stream.shutdown().await.unwrap();
                }
                sleep(Duration::from_secs(seconds)).await;
                world.store.behaviour().put_latency = Duration::ZERO;
                sleep(Duration::from_secs(60)).await;
                let found = client.read_all(0).await;
                assert_eq!(found.len(), stored, "{version} {stays} {last_acks}");
                assert!(found.into_iter().map(|(_, value)| value).eq(values.take(stored)));
            });
        }
    }
}

#[test]
fn an_outage_drops_the_requests_of_a_client_that_has_left_while_it_waits_for_memory() {
    let request = |value: &str, acks| {
        encode_request(BY_NAME, &produce_request(((-1, -1), -1), None, [0], value).with_acks(acks))
    };
    // The wait begins before the first frame, or within it.
    for early_bytes in [0, 500] {
        for (stays, acks, stored) in [(false, 1, 0), (false, 0, 1), (true, 1, 1)] {
            run(0, async |world| {
                world
                    .request_bytes
                    .set(RequestBytes { produce: 1 << 20, ..RequestBytes::of(1 << 30) });
                let mut client = with_records(&world, 0).await;
                let (mut busy, mut stream) = (world.connect().await, world.connect().await);
                world.store.behaviour().put_latency = Duration::from_secs(1_000);
                busy.write_all(&request("first", 1)).await.unwrap();
                sleep(Duration::from_secs(6)).await;

                let value = "w".repeat(1_000);
                let waiting = request(&value, acks);
                stream.write_all(&waiting[..early_bytes]).await.unwrap();
                sleep(Duration::from_secs(1)).await;
                // The last waits for memory too, and leaves room to read ahead.
                for bytes in [500_000, 500_000, 100_000] {
                    busy.write_all(&request(&"b".repeat(bytes), 1)).await.unwrap();
                }
                sleep(Duration::from_secs(1)).await;
                stream.write_all(&waiting[early_bytes..]).await.unwrap();
                if !stays {
                    stream.shutdown().await.unwrap();
                }
                sleep(Duration::from_secs(6)).await;
                world.store.behaviour().put_latency = Duration::ZERO;
                sleep(Duration::from_secs(60)).await;

                let found = client.read_all(0).await;
                let copies = found.iter().filter(|(_, it)| *it == value).count();
                assert_eq!(
                    (copies, found.len()),
                    (stored, 4 + stored),
                    "{early_bytes} {stays} {acks}"
                );
            });
        }
    }
}

#[test]
fn a_checkpoint_that_takes_a_minute_to_read_is_loaded() {
    run(0, async |world| {
        let mut client = with_records(&world, 1).await;
        for offset in 0..20 {
            client.commit_offset(&format!("group-{offset}"), offset, &"x".repeat(4_000)).await;
        }
        let before = world.store.behaviour().checkpoints;
        while world.store.behaviour().checkpoints == before {
            client.produce([0], &"x".repeat(50_000)).await;
        }
        world.kill_all().await;
        let size = world.store.read(&world.store.names("checkpoints").pop().unwrap()).len();
        world.store.behaviour().bytes_per_second = Some(size / 60);
        let start = Instant::now();
        world.start().await;
        println!("a start with a checkpoint of {size} bytes took {:?}", start.elapsed());
        assert!(start.elapsed() >= Duration::from_secs(60));
        assert_eq!(Client::new(&world).committed_offset("group-19").await, 19);
    });
}

#[test]
fn a_deletion_waits_for_the_read_of_its_object() {
    run(0, async |world| {
        world.config.borrow_mut().checkpoint_writes = 1;
        world.config.borrow_mut().retention_check_interval_ms = 500;
        let mut admin = with_records(&world, 1).await;
        let name = world.store.names("journal").pop().unwrap();
        world.store.behaviour().range_latency = Duration::from_secs(8);
        let deletion = async {
            sleep(Duration::from_millis(100)).await;
            admin.delete_records(0, 1).await;
            sleep(Duration::from_secs(5)).await;
            let older_checkpoint =
                world.store.names("checkpoints").into_iter().nth_back(1).unwrap();
            assert!(number(&older_checkpoint) > number(&name), "a start needs the object");
            assert!(world.store.names("journal").contains(&name));
        };
        let mut consumer = Client::new(&world);
        let offset = &mut 0;
        let (fetched, ()) = tokio::join!(consumer.try_fetch(0, offset, 0, 0), deletion);
        assert_eq!(fetched.unwrap().records, [], "its records are deleted by now");
        sleep(Duration::from_secs(1)).await;
        assert!(!world.store.names("journal").contains(&name));
    });
}

#[test]
fn a_produce_does_not_overtake_the_request_that_adds_its_partition() {
    /// The last version in which the client adds partitions to its transaction.
    const PRODUCE_VERSION: i16 = BY_NAME - 1;
    run(0, async |world| {
        let mut client = with_records(&world, 0).await;
        let producer = client.init_producer(Some("id")).await;
        let topic = AddPartitionsToTxnTopic::default().with_name(name(TOPIC));
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(name("id"))
            .with_v3_and_below_producer_id(producer.0.into())
            .with_v3_and_below_producer_epoch(producer.1)
            .with_v3_and_below_topics(vec![topic.with_partitions(vec![0])]);
        let produce = produce_request((producer, 0), Some("id"), [0], "record");
        let requests = [encode_request(3, &add), encode_request(PRODUCE_VERSION, &produce)];
        let response = client.exchange(&requests).await.remove(1);
        let response = decode_response::<ProduceRequest>(PRODUCE_VERSION, response);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    });
}

//! No client takes the memory or the connections that others need.

use super::client::{
    BY_NAME, Client, TOPIC, encode_request, fetch_request, name, plain_batch, request_with_batches,
};
use super::world::{START, World, run};
use crate::bucket::Bucket;
use crate::memory::{RequestBytes, RequestMemory};
use kafka_coordination::wire::kafka_protocol::messages::{HeartbeatRequest, MetadataRequest};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep, timeout};

const REQUEST_BYTES: usize = 256 << 10;
/// The largest ordinary request.
const FRAME_BYTES: usize = REQUEST_BYTES / 2;
const LARGE_FRAME_BYTES: usize = 2 * REQUEST_BYTES;
/// A few requests to the store, and no timer of the broker.
const AT_ONCE: Duration = Duration::from_millis(100);

async fn start(world: &Rc<World>) -> Client {
    let bytes =
        RequestBytes { produce: REQUEST_BYTES, other: REQUEST_BYTES, large: LARGE_FRAME_BYTES };
    world.request_bytes.set(bytes);
    world.start().await;
    let mut client = Client::new(world);
    client.create_topic(1).await;
    client
}

async fn send(world: &World, bytes: &[u8]) -> DuplexStream {
    let mut stream = world.connect().await;
    stream.write_all(bytes).await.unwrap();
    sleep(Duration::from_millis(1)).await;
    stream
}

/// Sends the same bytes from `count` clients, which keep their connections.
async fn send_each(world: &World, count: usize, bytes: &[u8]) -> Vec<DuplexStream> {
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(send(world, bytes).await);
    }
    streams
}

fn produce_frame(value_bytes: usize) -> Vec<u8> {
    let batch = plain_batch(START, &"x".repeat(value_bytes));
    let request = request_with_batches(None, [(0, batch)].into_iter());
    encode_request(BY_NAME, &request.with_timeout_ms(30_000))
}

/// A fetch of an empty partition that waits for ten minutes.
fn waiting_fetch(padding_bytes: usize) -> Vec<u8> {
    let request = fetch_request(TOPIC, [0], 0).with_min_bytes(i32::MAX).with_max_wait_ms(600_000);
    encode_request(BY_NAME, &request.with_unknown_tagged_field(99, vec![0; padding_bytes].into()))
}

async fn duration(future: impl Future) -> Duration {
    let start = Instant::now();
    future.await;
    start.elapsed()
}

/// Whether the broker has closed the stream. It takes what was sent before.
async fn is_closed(stream: &mut DuplexStream) -> bool {
    timeout(AT_ONCE, stream.read_to_end(&mut Vec::new())).await.is_ok()
}

/// A request other than `Produce` that needs shared memory.
async fn large_heartbeat(client: &mut Client) {
    let padding = vec![0; FRAME_BYTES - 200].into();
    let heartbeat = HeartbeatRequest::default().with_unknown_tagged_field(99, padding);
    client.try_call(4, &heartbeat).await.unwrap();
}

#[test]
fn from_512_mib_on_a_request_may_be_as_large_as_in_kafka() {
    for (memory_mib, largest_mib) in [(256, 50), (512, 100), (1 << 10, 100)] {
        let memory = RequestMemory::new(RequestBytes::of(memory_mib << 20));
        assert_eq!(memory.frame_bytes_max(), largest_mib << 20);
    }
}

#[test]
fn large_requests_take_turns_and_hold_up_no_ordinary_one() {
    run(0, async |world| {
        let mut client = start(&world).await;
        let frame = produce_frame(LARGE_FRAME_BYTES - 200);
        let (first, rest) = frame.split_at(1_000);
        let mut streams = send_each(&world, 3, first).await;
        assert!(duration(client.produce([0], &"x".repeat(FRAME_BYTES - 200))).await < AT_ONCE);
        for stream in streams.iter_mut().rev() {
            stream.write_all(rest).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.read_all(0).await.len(), 1 + streams.len());
    });
}

#[test]
fn a_client_that_keeps_sending_is_not_closed_for_its_memory() {
    for frame_bytes in [FRAME_BYTES, LARGE_FRAME_BYTES] {
        run(0, async |world| {
            let mut client = start(&world).await;
            let frame = produce_frame(frame_bytes - 200);
            // Each takes over a minute, and some of them wait for memory meanwhile.
            let send_slowly = async || {
                let mut stream = world.connect().await;
                for part in frame.chunks(frame_bytes / 64) {
                    stream.write_all(part).await.unwrap();
                    sleep(Duration::from_secs(1)).await;
                }
                stream.read_u32().await.unwrap();
            };
            tokio::join!(send_slowly(), send_slowly(), send_slowly(), send_slowly());
            assert_eq!(client.read_all(0).await.len(), 4);
        });
    }
}

#[test]
fn a_backlog_without_acks_is_stored_whole_and_in_order_after_its_client_has_left() {
    const RECORDS: usize = 40;
    run(0, async |world| {
        world.config.borrow_mut().queued_bytes_max = 10_000;
        let mut client = start(&world).await;
        world.store.behaviour().latency = Duration::from_millis(200);
        let values = (0..RECORDS).map(|it| format!("{it:020000}"));
        let mut stream = world.connect().await;
        for value in values.clone() {
            let request = request_with_batches(None, [(0, plain_batch(START, &value))].into_iter());
            stream.write_all(&encode_request(BY_NAME, &request.with_acks(0))).await.unwrap();
        }
        drop(stream);
        sleep(Duration::from_secs(20)).await;
        let stored = client.read_all(0).await;
        assert!(stored.into_iter().map(|(_, value)| value).eq(values));
    });
}

#[test]
fn the_length_of_a_frame_reserves_no_memory() {
    run(0, async |world| {
        let mut client = start(&world).await;
        let mut stalled = send_each(&world, 32, &produce_frame(FRAME_BYTES - 200)[..10]).await;
        assert!(duration(client.produce([0], &"x".repeat(FRAME_BYTES / 2))).await < AT_ONCE);
        assert!(!is_closed(&mut stalled[0]).await);
        sleep(Duration::from_secs(30)).await;
        assert!(is_closed(&mut stalled[0]).await);
    });
}

#[test]
fn a_frame_that_is_too_large_or_too_short_closes_its_connection() {
    run(0, async |world| {
        let mut client = start(&world).await;
        for length in [0, 1, u32::try_from(LARGE_FRAME_BYTES).unwrap() + 1, u32::MAX] {
            assert!(is_closed(&mut send(&world, &length.to_be_bytes()).await).await, "{length}");
        }
        client.produce([0], "record").await;
    });
}

#[test]
fn senders_that_stall_or_trickle_give_up_their_memory() {
    run(0, async |world| {
        let mut client = start(&world).await;
        let frame = produce_frame(FRAME_BYTES - 200);
        let mut stalled = send_each(&world, 2, &frame[..frame.len() - 100]).await;
        let trickle = async {
            while stalled[0].write_all(b"x").await.is_ok() {
                sleep(Duration::from_millis(500)).await;
            }
        };
        let value = "x".repeat(1_000);
        let (waited, ()) = tokio::join!(duration(client.produce([0], &value)), trickle);
        assert!((AT_ONCE..Duration::from_secs(4)).contains(&waited), "{waited:?}");
    });
}

#[test]
fn partly_received_frames_do_not_wait_for_each_other() {
    run(0, async |world| {
        let mut client = start(&world).await;
        let frame = produce_frame(FRAME_BYTES - 200);
        let mut streams = send_each(&world, 8, &[]).await;
        for part in frame.chunks(16 << 10) {
            for stream in &mut streams {
                stream.write_all(part).await.unwrap();
            }
            sleep(Duration::from_millis(1)).await;
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.read_all(0).await.len(), streams.len());
    });
}

#[test]
fn a_heartbeat_does_not_wait_for_the_memory_of_producers() {
    run(0, async |world| {
        let mut client = start(&world).await;
        world.store.behaviour().latency = Duration::from_millis(900);
        let _producers = send_each(&world, 4, &produce_frame(FRAME_BYTES - 200)).await;
        let heartbeat = HeartbeatRequest::default().with_group_id(name(&"x".repeat(1_000)));
        let call = async { client.try_call(4, &heartbeat).await.unwrap() };
        assert!(duration(call).await < AT_ONCE);
        assert!(duration(large_heartbeat(&mut client)).await < AT_ONCE);
    });
}

#[test]
fn a_fetch_that_waits_keeps_no_memory_from_producers() {
    run(0, async |world| {
        let mut client = start(&world).await;
        let value = "x".repeat(FRAME_BYTES - 200);
        let pipelined = [waiting_fetch(0), produce_frame(value.len())].concat();
        let _behind = send_each(&world, 2, &pipelined).await;
        assert!(duration(client.produce([0], &value)).await < AT_ONCE);

        let mut large = send_each(&world, 2, &waiting_fetch(value.len())).await;
        sleep(Duration::from_secs(10)).await;
        assert!(!is_closed(&mut large[0]).await, "no client needs its memory yet");
        assert!(duration(client.produce([0], &value)).await < AT_ONCE);
        assert!(duration(large_heartbeat(&mut client)).await < Duration::from_secs(1));
    });
}

#[test]
fn a_closed_connection_is_noticed_while_its_fetch_waits() {
    run(0, async |world| {
        let _client = start(&world).await;
        let broker = world.owner().await.broker();
        let requests = [waiting_fetch(0), encode_request(12, &MetadataRequest::default())];
        let streams = send_each(&world, 5, &requests.concat()).await;
        assert_eq!(broker.stats().connections, 6);
        drop(streams);
        sleep(AT_ONCE).await;
        assert_eq!(broker.stats().connections, 1);
    });
}

#[test]
fn a_new_connection_at_the_limit_replaces_a_silent_one() {
    run(0, async |world| {
        world.config.borrow_mut().connections_max = 2;
        let mut client = start(&world).await;
        let mut silent = send(&world, &[]).await;
        assert!(is_closed(&mut send(&world, &[]).await).await, "none is idle yet");
        sleep(Duration::from_secs(2)).await;
        Client::new(&world).produce([0], "new").await;
        assert!(is_closed(&mut silent).await);
        client.produce([0], "old").await;
    });
}

#[test]
fn a_client_that_does_not_read_is_dropped_in_the_middle_of_its_response() {
    run(0, async |world| {
        world.config.borrow_mut().connection_idle_ms = 5_000;
        let mut client = start(&world).await;
        // The stream has room for 1 MiB.
        for _ in 0..10 {
            client.produce([0], &"x".repeat(FRAME_BYTES - 200)).await;
        }
        let mut request = fetch_request(TOPIC, [0], 0);
        request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
        let mut stream = send(&world, &encode_request(BY_NAME, &request)).await;
        sleep(Duration::from_secs(6)).await;
        let length = stream.read_u32().await.unwrap() as usize;
        assert!(stream.read_to_end(&mut Vec::new()).await.unwrap() < length);
        assert_eq!(world.owner().await.broker().stats().response_bytes, 0);
    });
}

#[test]
fn the_cache_serves_the_newest_writes_and_holds_no_memory_of_requests() {
    run(0, async |world| {
        world.cache_bytes.set(2 * REQUEST_BYTES);
        let mut client = start(&world).await;
        for _ in 0..6 {
            client.produce([0], &"x".repeat(FRAME_BYTES - 1_000)).await;
        }
        assert_eq!(client.read_all(0).await.len(), 6);
        assert_eq!(world.store.behaviour().range_gets, 2);
    });
}

#[test]
fn a_store_that_is_slower_than_the_lease_only_delays_requests() {
    run(0, async |world| {
        let mut client = start(&world).await;
        world.store.behaviour().latency = Duration::from_secs(5);
        sleep(Duration::from_secs(10)).await;
        let call = async { client.try_call(12, &MetadataRequest::default()).await.unwrap() };
        assert!(duration(call).await < Duration::from_secs(5));
    });
}

#[test]
fn a_put_gets_more_time_after_each_timeout() {
    run(0, async |world| {
        let bucket = Bucket::new(Arc::new(world.store.clone()));
        world.store.behaviour().latency = Duration::from_secs(25);
        let put = async || bucket.create("test/1".into(), "object".into()).await.is_ok();
        assert_eq!([put().await, put().await, put().await], [false, false, true]);
    });
}

#[test]
fn a_put_that_hangs_gets_a_second_attempt_unless_all_are_slow() {
    run(0, async |world| {
        let bucket = Bucket::new(Arc::new(world.store.clone()));
        let put = async |name: &str| bucket.create(name.into(), "object".into()).await.unwrap();
        world.store.behaviour().latency = Duration::from_secs(100);
        let recovery = async {
            sleep(AT_ONCE).await;
            world.store.behaviour().latency = Duration::from_millis(10);
        };
        let (waited, ()) = tokio::join!(duration(put("test/1")), recovery);
        assert!(waited < Duration::from_secs(2), "{waited:?}");
        assert_eq!(world.store.read("test/1"), "object");

        world.store.behaviour().latency = Duration::from_secs(3);
        assert!(put("test/2").await);
        let before = world.store.behaviour().puts;
        assert!(put("test/3").await);
        assert_eq!(world.store.behaviour().puts, before + 1);
    });
}

#[test]
fn a_conflict_of_the_second_attempt_does_not_end_the_first() {
    run(0, async |world| {
        let bucket = Bucket::new(Arc::new(world.store.clone()));
        world.store.behaviour().latency = Duration::from_secs(8);
        let conflict = async {
            sleep(AT_ONCE).await;
            world.store.behaviour().latency = Duration::from_millis(10);
            world.store.behaviour().reports_conflicts = true;
        };
        let (created, ()) = tokio::join!(bucket.create("test/1".into(), "object".into()), conflict);
        assert!(created.unwrap());
        assert_eq!(world.store.behaviour().puts, 2);
    });
}

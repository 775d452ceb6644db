//! Group commit on a single node: what shares an fsync, what waits for it, and how each wait ends.

use super::TestBroker;
use super::client::{Client, TestTopic, batch, encode, produce};
use super::crash::Directory;
use super::disk::offsets_after;
use super::groups::persistence::fetch_offset;
use super::producers::{new_producer, nth_batch};
use super::replication::cluster::wait_until;
use super::share_state::start;
use super::transactional::TransactionalProducer;
use super::transactions::{fetch_committed, read_committed_summary};
use crate::storage::disk::injection::{self, AFTER_FSYNC, Fault, Loss};
use crate::tasks::runtime_builder;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    InitProducerIdRequest, ListOffsetsRequest, OffsetCommitRequest, ProduceRequest, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TIMED_OUT: i16 = ErrorCode::RequestTimedOut.code();
/// A version that `Produce`, `ListOffsets` and `OffsetCommit` all have.
const VERSION: i16 = 8;

/// Runs a test on two workers. `on_sync` runs within each fsync of a segment.
fn with_disk(
    on_sync: impl Fn(&Path) + Clone + Send + Sync + 'static,
    test: impl Future<Output = ()>,
) {
    let install = move || {
        let on_sync = on_sync.clone();
        AFTER_FSYNC.set(Some(Box::new(move |path| {
            if path.extension().is_some_and(|it| it == "log") {
                on_sync(path);
            }
        })));
    };
    runtime_builder().worker_threads(2).on_thread_start(install).build().unwrap().block_on(test);
}

/// Runs a test whose fsyncs take this long, and passes it their count.
fn with_slow_disk(ms: u64, test: impl AsyncFnOnce(&AtomicUsize)) {
    let syncs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&syncs);
    let on_sync = move |_: &Path| {
        counted.fetch_add(1, SeqCst);
        thread::sleep(Duration::from_millis(ms));
    };
    with_disk(on_sync, test(&syncs));
}

fn record() -> Bytes {
    batch(&[1], 10).unwrap()
}

/// A single node with the topic `t`, which has one record.
async fn node(directory: &Directory, options: &str) -> (TestBroker, Client, TestTopic) {
    let (test_broker, mut client) = start(directory, options).await;
    let topic = client.create("t", 1).await.unwrap();
    assert_eq!(client.produce(&topic, 0, record()).await.unwrap(), (0, 0));
    (test_broker, client, topic)
}

async fn send<R: Request>(client: &mut Client, request: &R) {
    client.send(&encode(VERSION, 0, request).unwrap()).await.unwrap();
}

async fn receive<R: Request>(client: &mut Client) -> R::Response {
    let received = timeout(Duration::from_secs(60), client.receive()).await;
    let mut bytes = received.unwrap().unwrap().unwrap();
    ResponseHeader::decode(&mut bytes, R::Response::header_version(VERSION)).unwrap();
    R::Response::decode(&mut bytes, VERSION).unwrap()
}

/// The error code and the base offset in the next response.
async fn produced(client: &mut Client) -> (i16, i64) {
    let response = receive::<ProduceRequest>(client).await;
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code, partition.base_offset)
}

async fn assert_waits(client: &mut Client) {
    let received = timeout(Duration::from_millis(100), client.receive()).await;
    assert!(received.is_err(), "{received:?}");
}

/// The high watermark and the log end offset.
fn offsets(test_broker: &TestBroker, topic: &str) -> (i64, i64) {
    let topics = test_broker.broker.topics();
    topics.partition(topic, 0).unwrap().with_log(|it| (it.high_watermark(), it.end_offset()))
}

async fn await_end(test_broker: &TestBroker, topic: &str, end: i64) {
    wait_until("the appends", || offsets(test_broker, topic).1 == end).await;
}

fn latest_offset(topic: &TestTopic) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition::default().with_timestamp(-1)];
    let topic = ListOffsetsTopic::default().with_name(topic.name.clone().into());
    let topics = vec![topic.with_partitions(partitions)];
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics)
}

fn commit(topic: &TestTopic, offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition::default().with_committed_offset(offset)];
    let topic = OffsetCommitRequestTopic::default().with_name(topic.name.clone().into());
    let request =
        OffsetCommitRequest::default().with_topics(vec![topic.with_partitions(partitions)]);
    request.with_group_id(StrBytes::from_static_str("group").into())
}

async fn committed(client: &mut Client) -> i16 {
    receive::<OffsetCommitRequest>(client).await.topics[0].partitions[0].error_code
}

#[test]
fn the_requests_that_wait_on_one_connection_share_their_fsyncs() {
    with_slow_disk(100, async |syncs| {
        let directory = Directory::new("shared-pipeline").unwrap();
        let (_test_broker, mut client, topic) = node(&directory, "").await;
        syncs.store(0, SeqCst);
        for _ in 0..200 {
            send(&mut client, &produce(&topic, 0, record())).await;
        }
        for offset in 1..=200 {
            assert_eq!(produced(&mut client).await, (0, offset));
        }
        assert!((1..=20).contains(&syncs.load(SeqCst)), "{syncs:?}");
    });
}

/// Eight clients call `write` ten times each, and take at most half an fsync for each call.
async fn assert_shared<F: Future<Output = ()> + Send>(
    test_broker: &TestBroker,
    syncs: &AtomicUsize,
    write: impl Fn(Client, usize) -> F + Clone + Send + Sync + 'static,
) {
    syncs.store(0, SeqCst);
    let (address, mut clients) = (test_broker.address, JoinSet::new());
    for index in 0..8 {
        let write = write.clone();
        clients.spawn(async move {
            for _ in 0..10 {
                write(Client::connect(address).await.unwrap(), index).await;
            }
        });
    }
    clients.join_all().await;
    assert!((10..=40).contains(&syncs.load(SeqCst)), "{syncs:?}");
}

#[test]
fn producers_that_wait_for_each_record_share_their_fsyncs() {
    with_slow_disk(50, async |syncs| {
        let directory = Directory::new("shared-producers").unwrap();
        let (test_broker, _, topic) = node(&directory, "").await;
        let write = move |mut client: Client, _| {
            let topic = topic.clone();
            async move { assert_eq!(client.produce(&topic, 0, record()).await.unwrap().0, 0) }
        };
        assert_shared(&test_broker, syncs, write).await;
    });
}

#[test]
fn offset_commits_and_the_states_of_transactions_share_their_fsyncs() {
    with_slow_disk(50, async |syncs| {
        let directory = Directory::new("shared-coordinators").unwrap();
        let (test_broker, client, topic) = node(&directory, "").await;
        let write = move |mut client: Client, _| {
            let request = commit(&topic, 1);
            async move {
                send(&mut client, &request).await;
                assert_eq!(committed(&mut client).await, 0);
            }
        };
        // The first commit creates the coordinator's topic. As in Kafka, another one that comes
        // meanwhile can get `COORDINATOR_LOAD_IN_PROGRESS`, which these clients do not retry.
        write(client, 0).await;
        assert_shared(&test_broker, syncs, write).await;

        TransactionalProducer::init(test_broker.address, "first", 60_000).await.unwrap();
        let write = |mut client: Client, index: usize| async move {
            let id = StrBytes::from_string(index.to_string());
            let request = InitProducerIdRequest::default().with_transactional_id(Some(id.into()));
            let response = client.call(4, &request.with_transaction_timeout_ms(60_000)).await;
            assert_eq!(response.unwrap().error_code, 0);
        };
        assert_shared(&test_broker, syncs, write).await;
    });
}

#[test]
fn a_log_takes_appends_and_serves_reads_during_its_fsync_and_delays_no_other() {
    let gate = Arc::new(RwLock::new(()));
    let passed = Arc::clone(&gate);
    let on_sync = move |path: &Path| {
        if path.parent().unwrap().ends_with("t-0") {
            drop(passed.read());
        }
    };
    #[allow(clippy::await_holding_lock, reason = "it holds the fsyncs of other threads")]
    with_disk(on_sync, async {
        let directory = Directory::new("shared-logs").unwrap();
        let (test_broker, mut client, slow) = node(&directory, "").await;
        let other = client.create("other", 1).await.unwrap();
        let held = gate.write();
        for topic in [&slow, &other, &slow] {
            send(&mut client, &produce(topic, 0, record())).await;
        }
        await_end(&test_broker, "t", 3).await;
        wait_until("the other fsync", || offsets(&test_broker, "other") == (1, 1)).await;
        let fetched = read_committed_summary(&fetch_committed(&test_broker, &slow).await.unwrap());
        assert!(matches!(fetched, Some((1, true, _))), "{fetched:?}");
        assert_waits(&mut client).await;
        drop(held);
        for offset in [1, 0, 2] {
            assert_eq!(produced(&mut client).await, (0, offset));
        }
    });
}

#[tokio::test]
async fn no_response_duplicate_or_later_request_passes_the_fsync_and_none_times_out() {
    for acks in [-1, 0, 1] {
        let directory = Directory::new("shared-waits").unwrap();
        let (test_broker, mut client, topic) = node(&directory, "").await;
        let mut retrying = Client::connect(test_broker.address).await.unwrap();
        let id = new_producer(&mut client).await.unwrap();
        let request = produce(&topic, 0, nth_batch(id, 0, 0).unwrap());
        let request = request.with_acks(acks).with_timeout_ms(1);

        let paused = test_broker.broker.replicas.pause_syncs().await;
        for client in [&mut client, &mut retrying] {
            send(client, &request).await;
            send(client, &latest_offset(&topic)).await;
            await_end(&test_broker, "t", 4).await;
            assert_waits(client).await;
        }
        assert_eq!(offsets(&test_broker, "t"), (1, 4));
        drop(paused);
        for client in [&mut client, &mut retrying] {
            if acks != 0 {
                assert_eq!(produced(client).await, (0, 1));
            }
            let listed = receive::<ListOffsetsRequest>(client).await;
            assert_eq!(listed.topics[0].partitions[0].offset, 4);
        }
    }
}

/// A client that gives up sends its requests again, so each one that is stored is stored twice.
#[tokio::test]
async fn behind_an_overdue_fsync_only_the_requests_of_a_client_that_has_left_are_dropped() {
    const LATER: i64 = 100;
    let directory = Directory::new("shared-overdue").unwrap();
    let (test_broker, mut client, _) = node(&directory, "").await;
    let mut producers = Vec::new();
    for (name, acks) in [("leaves", -1), ("stays", -1), ("no-acks", 0)] {
        let request = produce(&client.create(name, 1).await.unwrap(), 0, record()).with_acks(acks);
        producers.push((name, Client::connect(test_broker.address).await.unwrap(), request));
    }
    let paused = test_broker.broker.replicas.pause_syncs().await;
    for (name, client, request) in &mut producers {
        send(client, request).await;
        await_end(&test_broker, name, 1).await;
    }
    sleep(Duration::from_millis(5_500)).await;
    // The first one also tries a new connection.
    let retry = producers[0].2.clone();
    producers.push(("leaves", Client::connect(test_broker.address).await.unwrap(), retry));
    for (name, client, request) in &mut producers {
        for _ in 0..LATER {
            send(client, request).await;
        }
        // The broker cannot tell this from a close.
        if *name != "stays" {
            client.shut_down().await.unwrap();
        }
    }
    wait_until("the retry", || offsets(&test_broker, "leaves").1 >= 2).await;
    assert_waits(&mut producers[1].1).await;
    drop(paused);

    for offset in 0..=LATER {
        assert_eq!(produced(&mut producers[1].1).await, (0, offset));
    }
    for (_, client, _) in producers.iter_mut().filter(|it| it.0 != "stays") {
        let ended = async { while client.receive().await.unwrap().is_some() {} };
        timeout(Duration::from_secs(60), ended).await.unwrap();
    }
    let ends = ["leaves", "stays", "no-acks"].map(|name| offsets(&test_broker, name).1);
    assert_eq!(ends, [2, LATER + 1, LATER + 1]);
}

#[tokio::test]
async fn with_a_raised_flush_messages_only_the_batch_that_reaches_it_begins_a_wait() {
    let directory = Directory::new("shared-raised").unwrap();
    injection::track_flushes(directory.path());
    let options = "--config log.flush.interval.messages=3";
    let (test_broker, mut client, topic) = node(&directory, options).await;
    let paused = test_broker.broker.replicas.pause_syncs().await;
    for _ in 0..3 {
        send(&mut client, &produce(&topic, 0, record())).await;
    }
    assert_eq!(produced(&mut client).await, (0, 1));
    await_end(&test_broker, "t", 4).await;
    assert_waits(&mut client).await;
    drop(paused);
    for offset in [2, 3] {
        assert_eq!(produced(&mut client).await, (0, offset));
    }
    assert_eq!(client.produce(&topic, 0, record()).await.unwrap(), (0, 4));
    assert_eq!(offsets_after(Loss::DataAndNames, &directory), (0, 4));
}

#[tokio::test]
async fn the_largest_timestamp_is_found_while_its_batch_awaits_an_fsync() {
    let directory = Directory::new("shared-timestamp").unwrap();
    let (test_broker, mut client, topic) = node(&directory, "").await;
    let _paused = test_broker.broker.replicas.pause_syncs().await;
    send(&mut client, &produce(&topic, 0, batch(&[2], 10).unwrap())).await;
    await_end(&test_broker, "t", 2).await;
    let mut request = latest_offset(&topic);
    request.topics[0].partitions[0].timestamp = -3;
    let listed = Client::connect(test_broker.address).await.unwrap().call(VERSION, &request).await;
    assert_eq!(listed.unwrap().topics[0].partitions[0].offset, 1);
    assert_eq!(offsets(&test_broker, "t"), (2, 2));
}

#[tokio::test]
async fn a_slow_fsync_times_no_offset_commit_out() {
    let directory = Directory::new("shared-commit").unwrap();
    let options = "--config offsets.commit.timeout.ms=10";
    let (test_broker, mut client, topic) = node(&directory, options).await;
    send(&mut client, &commit(&topic, 1)).await;
    assert_eq!(committed(&mut client).await, 0);
    let paused = test_broker.broker.replicas.pause_syncs().await;
    send(&mut client, &commit(&topic, 2)).await;
    assert_waits(&mut client).await;
    let mut other = Client::connect(test_broker.address).await.unwrap();
    assert_eq!(fetch_offset(&mut other, "group", &topic, false).await.unwrap(), (1, 0));
    drop(paused);
    assert_eq!(committed(&mut client).await, 0);
}

#[tokio::test]
async fn an_offset_commit_whose_fsync_fails_gets_a_retriable_error() {
    let directory = Directory::new("shared-failed-commit").unwrap();
    let options = "--config offsets.commit.timeout.ms=10";
    let (_test_broker, mut client, topic) = node(&directory, options).await;
    send(&mut client, &commit(&topic, 1)).await;
    assert_eq!(committed(&mut client).await, 0);
    injection::schedule(Fault::FsyncIo, 0, 1);
    send(&mut client, &commit(&topic, 2)).await;
    assert_eq!(committed(&mut client).await, ErrorCode::CoordinatorNotAvailable.code());
    assert_eq!(fetch_offset(&mut client, "group", &topic, false).await.unwrap(), (1, 0));
    injection::clear();
}

#[test]
fn a_transaction_is_stable_and_complete_when_its_end_is_acknowledged() {
    with_slow_disk(5, async |_| {
        let directory = Directory::new("shared-transactions").unwrap();
        let (test_broker, _, topic) = node(&directory, "").await;
        let producer = TransactionalProducer::init(test_broker.address, "t", 60_000).await;
        let mut producer = producer.unwrap();
        for _ in 0..3 {
            assert_eq!(producer.write(&topic, 0).await.unwrap().0, 0);
            assert_eq!(producer.end(true).await.unwrap(), 0);
            assert_eq!(test_broker.broker.coordinators.transaction_counts(), (1, 0));
            let fetched = fetch_committed(&test_broker, &topic).await.unwrap();
            assert_eq!(read_committed_summary(&fetched).unwrap().0, offsets(&test_broker, "t").1);
        }
    });
}

#[tokio::test]
async fn after_a_failed_fsync_all_that_waited_is_doubtful_and_its_retry_is_stored() {
    let directory = Directory::new("shared-failure").unwrap();
    let (test_broker, mut client, topic) = node(&directory, "").await;
    let id = new_producer(&mut client).await.unwrap();
    let nth = |index| produce(&topic, 0, nth_batch(id, 0, index).unwrap());
    let paused = test_broker.broker.replicas.pause_syncs().await;
    for request in [nth(0), nth(1).with_acks(1), produce(&topic, 0, record())] {
        send(&mut client, &request).await;
    }
    await_end(&test_broker, "t", 8).await;
    injection::schedule(Fault::FsyncIo, 0, 1);
    drop(paused);
    for _ in 0..3 {
        assert_eq!(produced(&mut client).await.0, TIMED_OUT);
    }
    // Neither the duplicates nor a new batch may tell the producer to use the sequences again.
    for index in 0..3 {
        send(&mut client, &nth(index)).await;
        assert_eq!(produced(&mut client).await.0, TIMED_OUT);
    }
    assert_eq!(offsets(&test_broker, "t").0, 1);
    test_broker.broker.metadata_source.local().unwrap().close().unwrap_err();
    injection::clear();

    let copy = directory.copy_as_if_crashed("shared-failure-copy").unwrap();
    let (restarted, mut client) = start(&copy, "").await;
    assert_eq!(offsets(&restarted, "t"), (1, 1));
    send(&mut client, &nth(0)).await;
    assert_eq!((produced(&mut client).await, offsets(&restarted, "t")), ((0, 1), (4, 4)));
}

/// After a kill, a start commits all that the page cache has, and fsyncs only the active segment.
#[tokio::test]
async fn a_segment_is_not_sealed_before_the_batches_that_await_an_fsync_have_had_one() {
    let directory = Directory::new("shared-roll").unwrap();
    injection::track_flushes(directory.path());
    let (test_broker, mut client, topic) = node(&directory, "--segment-bytes 250").await;
    let _paused = test_broker.broker.replicas.pause_syncs().await;
    for _ in 0..3 {
        send(&mut client, &produce(&topic, 0, record())).await;
    }
    await_end(&test_broker, "t", 4).await;
    assert_eq!(directory.files("log").unwrap().len(), 2);
    assert_eq!(offsets_after(Loss::DataAndNames, &directory), (0, 3));
}

#[tokio::test]
async fn a_shutdown_acknowledges_the_batches_that_wait() {
    let directory = Directory::new("shared-shutdown").unwrap();
    let (test_broker, mut client, topic) = node(&directory, "").await;
    let _paused = test_broker.broker.replicas.pause_syncs().await;
    send(&mut client, &produce(&topic, 0, record())).await;
    await_end(&test_broker, "t", 2).await;
    test_broker.broker.metadata_source.local().unwrap().close().unwrap();
    assert_eq!(produced(&mut client).await, (0, 1));
}

#[tokio::test]
async fn the_deletion_of_a_topic_ends_the_waits_for_its_fsync() {
    let directory = Directory::new("shared-deletion").unwrap();
    let (test_broker, mut client, topic) = node(&directory, "").await;
    let paused = test_broker.broker.replicas.pause_syncs().await;
    send(&mut client, &produce(&topic, 0, record()).with_acks(1)).await;
    await_end(&test_broker, "t", 2).await;
    let partition = Arc::downgrade(test_broker.broker.topics().partition("t", 0).unwrap());
    test_broker.broker.metadata_source.local().unwrap().delete_topic(topic.id).unwrap();
    assert_eq!(produced(&mut client).await.0, ErrorCode::UnknownTopicOrPartition.code());
    drop(paused);
    wait_until("the task ends", || partition.strong_count() == 0).await;
}

#[tokio::test]
async fn the_end_of_a_connection_takes_no_earlier_response() {
    let oversized = [0x7f, 0, 0, 0, 0, 0];
    for last in [&[][..], &[0, 0], &oversized, &[0, 0, 0, 2, 0, 0], &[0, 0, 0, 0, 0, 0]] {
        let directory = Directory::new("shared-ends").unwrap();
        let (test_broker, mut client, topic) = node(&directory, "").await;
        let paused = test_broker.broker.replicas.pause_syncs().await;
        for partition in [0, 7, 0] {
            send(&mut client, &produce(&topic, partition, record())).await;
        }
        client.send_raw(last).await.unwrap();
        client.shut_down().await.unwrap();
        await_end(&test_broker, "t", 3).await;
        assert_waits(&mut client).await;
        drop(paused);
        for expected in [(0, 1), (ErrorCode::UnknownTopicOrPartition.code(), -1), (0, 2)] {
            assert_eq!(produced(&mut client).await, expected, "{last:?}");
        }
        assert_eq!(client.receive().await.unwrap(), None);
    }
}

/// With 1 MiB the memory ends the reading, and with 1 GiB the limit of one connection.
#[tokio::test]
async fn what_is_read_ahead_is_limited_and_leaves_memory_to_other_requests() {
    const REQUESTS: i64 = 4_200;
    for memory in ["1M", "1G"] {
        let directory = Directory::new("shared-memory").unwrap();
        let options = format!("--memory-bytes {memory}");
        let (test_broker, mut client, topic) = node(&directory, &options).await;
        let (broker, request) = (&test_broker.broker, produce(&topic, 0, record()));
        let paused = broker.replicas.pause_syncs().await;
        let sent = tokio::spawn(async move {
            for _ in 0..REQUESTS {
                send(&mut client, &request).await;
            }
            for offset in 1..=REQUESTS {
                assert_eq!(produced(&mut client).await, (0, offset));
            }
        });
        let mut end = 0;
        while end < 100 || end < offsets(&test_broker, "t").1 {
            end = offsets(&test_broker, "t").1;
            sleep(Duration::from_millis(200)).await;
        }
        let used = broker.network.pipelined.used();
        assert!(end < REQUESTS && used >= 1_000 * usize::try_from(end).unwrap(), "{end}, {used}");
        assert!(used <= broker.limits.pool_bytes + broker.limits.small_reservations, "{used}");
        let mut other = Client::connect(test_broker.address).await.unwrap();
        other.create("other", 1).await.unwrap();
        drop(paused);
        sent.await.unwrap();
        wait_until("the memory is free", || broker.network.pipelined.used() == 0).await;
    }
}

//! What a leader's `Fetch` response contains, and when it is sent. Kafka's follower appends the
//! records of a partition to one segment, and stops fetching if they do not fit.

use super::cluster::{
    Cluster, Node, log_bytes, orders_topic, partition_change, topic_records, wait_until,
};
use super::coordinators::PAYMENTS;
use super::{BOTH_REPLICAS, MINUTE_MS, TWO_BROKERS, record, send};
use crate::log::DISK_PERMITS;
use crate::records::batch_fields;
use crate::self_test::client::{TestTopic, batch};
use crate::storage::disk::injection::{self, PAGE_CACHE, PageCache};
use bytes::Bytes;
use kafka_coordination::metadata::record::{ConfigRecord, MetadataRecord, Secret};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::{ErrorCode, Timestamp};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::StrBytes;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

const MIB: i32 = 1 << 20;
const MAX_OFFSET_DELTA: i64 = i32::MAX as i64;
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");

/// A consumer's request of version 12 for partition 0 of each topic.
fn request(topics: &[&TestTopic], offset: i64, partition_max_bytes: i32) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_fetch_offset(offset)
        .with_partition_max_bytes(partition_max_bytes);
    let topics = topics.iter().map(|topic| {
        FetchTopic::default()
            .with_topic(topic.name.clone().into())
            .with_topic_id(topic.id.into())
            .with_partitions(vec![partition.clone()])
    });
    FetchRequest::default().with_topics(topics.collect())
}

fn follower_request(topic: &TestTopic, offset: i64) -> FetchRequest {
    request(&[topic], offset, 10 * MIB).with_replica_id(1.into())
}

/// The base offsets of the batches in the response to `request`.
async fn fetch(node: &Node, request: &FetchRequest) -> Vec<i64> {
    let mut client = node.client().await;
    let response = timeout(Duration::from_secs(30), client.call(12, request)).await;
    let mut offsets = Vec::new();
    for topic in response.expect("the fetch waits").unwrap().responses {
        assert_eq!(topic.partitions[0].error_code, 0);
        let mut rest = topic.partitions[0].records.as_deref().unwrap();
        while !rest.is_empty() {
            let (batch, after) = RecordBatch::read_first(rest).unwrap();
            offsets.push(batch.header().base_offset);
            rest = after;
        }
    }
    offsets
}

/// Makes a fetch wait for more bytes than any test writes, for longer than any test runs.
fn waiting(request: FetchRequest) -> FetchRequest {
    request.with_min_bytes(50 * MIB).with_max_wait_ms(i32::MAX)
}

/// Appends batches with these offsets to a leader's log, as compaction leaves them.
fn import(node: &Node, batches: &[Range<i64>]) {
    let (replica, now) = (node.replica(), Timestamp::from_millis(1));
    for offsets in batches {
        let header = BatchHeader {
            base_offset: offsets.start,
            partition_leader_epoch: 0,
            ..BatchHeader::new(now)
        };
        let records = offsets.clone().map(|_| (&b"key"[..], None));
        replica.log().import(&encode_records(header, records).unwrap(), now).unwrap();
    }
    replica.with_log(|_| ());
}

async fn produce_batches(node: &Node, topic: &TestTopic, count: usize, size: usize) {
    let mut client = node.client().await;
    for _ in 0..count {
        assert_eq!(send(&mut client, topic, batch(&[1], size).unwrap(), None).await.0, 0);
    }
}

fn config<'a>(resource: (i8, &'a str), name: &'a str, value: &'a str) -> MetadataRecord<'a> {
    let (resource_type, resource_name) = (resource.0, resource.1.into());
    let (name, value) = (name.into(), Secret(Some(value.into())));
    ConfigRecord { resource_type, resource_name, name, value }.into()
}

#[tokio::test]
async fn a_response_has_both_records_and_the_endpoint_of_another_leader() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let local = cluster.create(&[0], &[]);
    let remote = TestTopic { name: StrBytes::from_static_str("remote"), ..orders_topic(8) };
    cluster.commit_metadata(&topic_records(&remote, &[1], &[]));
    produce_batches(&cluster.nodes[0], &local, 2, 900).await;
    let records = Bytes::from(log_bytes(&cluster.nodes[0].replica()));
    let mut client = cluster.nodes[0].client().await;
    for (version, topics) in [(16, [&local, &remote]), (18, [&remote, &local])] {
        let response = client.call(version, &request(&topics, 0, MIB)).await.unwrap();
        let partition = |topic: &TestTopic| {
            let found =
                response.responses.iter().find(|it| it.topic_id.as_u128() == topic.id.as_u128());
            found.unwrap().partitions[0].clone()
        };
        assert_eq!(partition(&local).records, Some(records.clone()));
        let moved = partition(&remote);
        assert_eq!(
            (moved.error_code, *moved.current_leader.leader_id),
            (ErrorCode::NotLeaderOrFollower.code(), 1)
        );
        let endpoints = response.node_endpoints.iter().map(|it| (*it.node_id, it.port));
        assert!(endpoints.eq([(1, cluster.nodes[1].address.port().into())]));
    }
}

#[tokio::test]
async fn a_follower_gets_no_more_offsets_than_a_segment_holds() {
    const FAR: i64 = 9_000_000_000;
    const LAST: i64 = FAR + MAX_OFFSET_DELTA;
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    let leader = &cluster.nodes[0];
    import(leader, &[0..1, FAR..FAR + 3, LAST..LAST + 1, LAST + 1..LAST + 2]);
    // The limit counts from the first batch, which may start above or below the fetch offset.
    let cases: [(i64, &[i64]); 3] = [(0, &[0]), (1, &[FAR, LAST]), (FAR + 2, &[FAR, LAST])];
    for (offset, expected) in cases {
        assert_eq!(fetch(leader, &follower_request(&topic, offset)).await, expected);
        assert_eq!(fetch(leader, &waiting(follower_request(&topic, offset))).await, expected);
    }
    assert_eq!(fetch(leader, &follower_request(&topic, FAR + 3)).await, [LAST]);

    cluster.nodes[1].start_fetching();
    cluster.await_convergence([0, 1], LAST + 2).await;
    for (offset, expected) in cases.into_iter().chain([(LAST + 1, &[LAST + 1][..])]) {
        assert_eq!(fetch(&cluster.nodes[0], &request(&[&topic], offset, MIB)).await, expected);
    }
}

#[tokio::test]
async fn a_segment_is_rolled_before_its_offsets_overflow() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    cluster.create(BOTH_REPLICAS, &[]);
    let last = MAX_OFFSET_DELTA;
    import(&cluster.nodes[0], &[0..1, last..last + 1, last + 1..last + 2]);
    cluster.nodes[1].start_fetching();
    cluster.await_convergence([0, 1], last + 2).await;
    let segments = cluster.nodes[1].directory.files("log").unwrap();
    let names: Vec<_> = segments.iter().map(|path| path.file_name().unwrap()).collect();
    assert_eq!(names, ["00000000000000000000.log", "00000000002147483648.log"]);
    let (reopened, _directory) = cluster.reopen(1, &[]);
    assert_eq!(reopened.topics().partition("orders", 0).unwrap().log().end(), last + 2);
}

#[tokio::test]
async fn a_log_that_has_used_the_last_offset_is_replicated_and_refuses_writes() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    import(&cluster.nodes[0], &[0..1, i64::MAX - 1..i64::MAX]);
    cluster.nodes[1].start_fetching();
    cluster.await_convergence([0, 1], i64::MAX).await;
    let mut client = cluster.nodes[0].client().await;
    let (error, offset) = send(&mut client, &topic, record(), Some(MINUTE_MS)).await;
    assert!(error != 0 && offset == -1, "{error} {offset}");
    cluster.await_convergence([0, 1], i64::MAX).await;
}

#[tokio::test]
async fn a_follower_gets_no_more_bytes_than_a_segment_holds() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[("max.message.bytes", "5000000")]);
    produce_batches(&cluster.nodes[0], &topic, 4, 500_000).await;
    produce_batches(&cluster.nodes[0], &topic, 2, 1_100_000).await;
    let from = |offset| follower_request(&topic, offset);
    // The size of this broker's own segments is no limit.
    assert_eq!(fetch(&cluster.nodes[0], &from(0)).await, [0, 1, 2, 3, 4, 5]);

    let changes: [(_, &[i64]); 3] = [
        (config((4, ""), "log.segment.bytes", "1048576"), &[0, 1]),
        (config((4, "0"), "log.segment.bytes", "1600000"), &[0, 1, 2]),
        (config((2, "orders"), "segment.bytes", "1048576"), &[0, 1]),
    ];
    for (change, expected) in changes {
        cluster.commit_metadata(&[change]);
        assert_eq!(fetch(&cluster.nodes[0], &from(0)).await, expected);
        assert_eq!(fetch(&cluster.nodes[0], &waiting(from(0))).await, expected);
    }
    // A batch from before the change is still replicated, by itself.
    assert_eq!(fetch(&cluster.nodes[0], &from(4)).await, [4]);
    cluster.nodes[1].start_fetching();
    cluster.await_convergence([0, 1], 6).await;
    assert_eq!(fetch(&cluster.nodes[0], &request(&[&topic], 0, 10 * MIB)).await.len(), 6);
}

#[tokio::test]
async fn a_batch_larger_than_a_segment_is_refused() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[("max.message.bytes", "5000000"), SMALL_SEGMENTS]);
    let mut client = cluster.nodes[0].client().await;
    let overhead = batch(&[1], 1 << 19).unwrap().len() - (1 << 19);
    let sized = |size: usize| batch(&[1], size - overhead).unwrap();
    assert_eq!(sized((1 << 20) + 1).len(), (1 << 20) + 1);
    let refused = send(&mut client, &topic, sized((1 << 20) + 1), None).await;
    assert_eq!(refused, (ErrorCode::RecordListTooLarge.code(), -1));
    assert_eq!(send(&mut client, &topic, sized(1 << 20), None).await, (0, 0));
}

#[tokio::test]
async fn log_segment_bytes_limits_a_batch_but_the_size_of_the_brokers_own_segments_does_not() {
    for (arguments, expected) in [
        (["--config", "log.segment.bytes=1048576"], ErrorCode::RecordListTooLarge),
        (["--segment-bytes", "1M"], ErrorCode::None),
    ] {
        let mut cluster = Cluster::start(&[&arguments]).await;
        let topic = cluster.create(&[0], &[("max.message.bytes", "5000000")]);
        let mut client = cluster.nodes[0].client().await;
        let (error, _) = send(&mut client, &topic, batch(&[1], 1 << 20).unwrap(), None).await;
        assert_eq!(error, expected.code());
    }
}

#[tokio::test]
async fn a_fetch_does_not_wait_for_bytes_that_its_limits_keep_out() {
    let mut cluster = Cluster::start(&[&[]]).await;
    let topic = cluster.create(&[0], &[]);
    let small = TestTopic { name: StrBytes::from_static_str("small"), ..orders_topic(8) };
    cluster.commit_metadata(&topic_records(&small, &[0], &[]));
    let node = &cluster.nodes[0];
    produce_batches(node, &topic, 4, 1_000).await;
    produce_batches(node, &small, 1, 10).await;
    let from = |offset, max_bytes| waiting(request(&[&topic], offset, max_bytes));
    assert_eq!(fetch(node, &from(0, 2_500)).await, [0, 1]);
    assert_eq!(fetch(node, &from(0, MIB).with_max_bytes(2_500)).await, [0, 1]);
    // The last batch exceeds the limit, so no later batch could be added.
    assert_eq!(fetch(node, &from(3, 500)).await, [3]);
    // No batch of the second partition fits.
    let both = waiting(request(&[&small, &topic], 0, MIB)).with_max_bytes(500);
    assert_eq!(fetch(node, &both).await, [0]);

    // Below its limits a fetch waits for `min_bytes`.
    let below_limits = from(3, MIB).with_min_bytes(2_000);
    let (offsets, ()) = tokio::join!(fetch(node, &below_limits), async {
        let reads = || node.broker.stats.partitions_read.value();
        let before = reads();
        wait_until("the fetch has read", || reads() > before).await;
        produce_batches(node, &topic, 1, 1_000).await;
    });
    assert_eq!(offsets, [3, 4]);
}

/// Produces `records` to a compacted topic with segments of 1 MiB, and compacts their segment.
/// Returns the result, and the batch that a follower then gets.
async fn compacted(records: Vec<u8>) -> (io::Result<()>, Bytes) {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "1"), SMALL_SEGMENTS];
    let topic = cluster.create(&[0], &configs);
    let mut client = cluster.nodes[0].client().await;
    let later = BatchHeader::new(Timestamp::from_millis(1_000));
    for records in [records, encode_records(later, [(&b"next"[..], None)]).unwrap()] {
        assert_eq!(send(&mut client, &topic, records.into(), None).await.0, 0);
    }
    let replica = cluster.nodes[0].replica();
    let result = replica.compact().map(drop);
    let mut bytes = log_bytes(&replica);
    bytes.truncate(bytes.len() - RecordBatch::read_first(&bytes).unwrap().1.len());
    (result, bytes.into())
}

/// A delete horizon makes the timestamp of each record longer.
#[tokio::test]
async fn compaction_sets_no_delete_horizon_that_makes_a_batch_larger_than_a_segment() {
    let keys: Vec<_> = (0..1_001).map(|index| format!("{:01036}", index % 1_000)).collect();
    let tombstones = keys.iter().map(|key| (key.as_bytes(), None));
    let header = BatchHeader::new(Timestamp::from_millis(1));
    let (result, batch) = compacted(encode_records(header, tombstones).unwrap()).await;
    result.unwrap();
    assert!(batch.len() <= 1 << 20, "{}", batch.len());
    assert_eq!(RecordBatch::read(&batch).unwrap().header().count, 1_000);
}

/// The producer's compressor has found repetitions that are too far apart for the broker's.
#[tokio::test]
async fn compaction_keeps_a_batch_that_it_would_compress_to_more_than_a_segment() {
    const PERIOD: u16 = 40_000;
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let noise: Vec<_> = (0..PERIOD).map(|index| hasher.hash_one(index).to_be_bytes()[0]).collect();
    let value = noise.repeat(33);
    let records = [&[][..], &value].map(|value| (&b"key"[..], Some(value)));
    let plain = encode_records(BatchHeader::new(Timestamp::from_millis(1)), records).unwrap();
    let (header, records) = plain.split_at(batch_fields::HEADER_BYTES);

    // One block of Snappy: its length, a literal, copies of 64 bytes, and the last byte.
    let (literal, rest) = records.split_at(records.len() - 32 * noise.len() - 1);
    let length = |shift: u32| u8::try_from(records.len() >> shift & 0x7f).unwrap();
    let mut batch = [header, &[length(0) | 0x80, length(7) | 0x80, length(14), 61 << 2]].concat();
    batch.extend(u16::try_from(literal.len() - 1).unwrap().to_le_bytes());
    batch.extend(literal);
    batch.extend([&[63 << 2 | 2][..], &PERIOD.to_le_bytes()].concat().repeat(rest.len() / 64));
    batch.extend([0, 0]);
    batch_fields::set_attributes(&mut batch, batch_fields::COMPRESSION_MASK, 2);
    batch_fields::set_length_and_crc(&mut batch);

    let produced_size = batch.len();
    let (result, stored) = compacted(batch).await;
    assert_eq!(stored.len(), produced_size);
    // A failure would end the compaction of the partition, where Kafka's goes on.
    result.unwrap();
}

#[tokio::test]
async fn a_throttle_holds_back_only_a_follower_outside_the_isr() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let topic = cluster.create(BOTH_REPLICAS, &[("leader.replication.throttled.replicas", "0:0")]);
    import(&cluster.nodes[0], &[0..1, 1..2]);
    let (rate, request) = ("leader.replication.throttled.rate", follower_request(&topic, 0));
    cluster.commit_metadata(&[config((4, "0"), rate, "1")]);
    for _ in 0..2 {
        assert_eq!(fetch(&cluster.nodes[0], &request).await, [0, 1]);
    }
    cluster.commit_metadata(&partition_change(&topic, None, BOTH_REPLICAS, &[0]));
    assert_eq!(fetch(&cluster.nodes[0], &request).await, [0; 0]);
    cluster.commit_metadata(&[config((4, "0"), rate, "1000000")]);
    assert_eq!(fetch(&cluster.nodes[0], &request).await, [0, 1]);
}

#[tokio::test]
async fn a_throttle_counts_the_records_that_have_waited_for_a_disk_permit() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let cold = cluster.create(BOTH_REPLICAS, &[("leader.replication.throttled.replicas", "0:0")]);
    cluster.commit_metadata(&topic_records(&PAYMENTS, BOTH_REPLICAS, &[]));
    cluster.commit_metadata(&partition_change(&cold, None, BOTH_REPLICAS, &[0]));
    cluster.commit_metadata(&[config((4, "0"), "leader.replication.throttled.rate", "1")]);
    let leader = &cluster.nodes[0];
    for topic in [&PAYMENTS, &cold] {
        assert_eq!(send(&mut leader.client().await, topic, record(), None).await, (0, 0));
    }
    // Only a log whose file is open counts as cached.
    PAGE_CACHE.set(PageCache::Opaque);
    (0..2).try_for_each(|_| leader.replica().log().release_if_idle()).unwrap();

    let permits = &leader.broker.network.disk_permits;
    let others = permits.try_acquire_many(DISK_PERMITS.try_into().unwrap()).unwrap();
    let request = request(&[&PAYMENTS, &cold], 0, MIB).with_replica_id(1.into());
    let release = async {
        wait_until("the first pass", || leader.broker.stats.partitions_read.value() > 0).await;
        drop(others);
    };
    assert_eq!(tokio::join!(fetch(leader, &request), release).0, [0, 0]);
    assert_eq!(fetch(leader, &follower_request(&cold, 0)).await, [0; 0]);
    injection::clear();
}

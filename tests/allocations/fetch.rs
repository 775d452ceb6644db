//! The cost of a `Fetch` that `wire::dispatch` serves, from the decoded request to the buffers of
//! its response.

use crate::allocations;
use allocation_counter::measure;
use bytes::Bytes;
use core::sync::atomic::{AtomicU64, Ordering};
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::fetch::{
    CacheConfig, ChangeTracking, FetchCache, FetchMetadata, FetchParams, PartitionRequest,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{BatchHeader, ProducerConfig, RecordBatch, encode_records};
use kafka_coordination::wire::dispatch::{
    Context, FetchExchange, FetchSessions, Operation, Resource,
};
use kafka_coordination::wire::fetch::RequestBuilder;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId, TopicPartition};
use kafka_protocol::messages::{FetchRequest, RequestHeader};

const ORDERS: TopicId = TopicId::from_u128(7);
const NOW: Monotonic = Monotonic::from_millis(0);

/// A broker with one topic. Each partition has one batch.
struct Broker {
    version: i16,
    image: ClusterImage,
    logs: Vec<PartitionLog>,
    batch: Bytes,
    sessions: FetchSessions,
    session: FetchMetadata,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cost {
    allocations: u64,
    reads: u64,
    authorizations: u64,
}

impl Broker {
    fn new(version: i16, partitions: i32) -> Self {
        let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
        delta.create_topic(ORDERS, "orders");
        let time = Timestamp::from_millis(1);
        let batch = encode_records(BatchHeader::new(time), [(&b"key"[..], None)]).unwrap();
        let logs = (0..partitions).map(|index| {
            delta.add_partition(ORDERS, index, &[1]);
            let partition = TopicPartition::new("orders", index);
            let mut log = PartitionLog::new(partition, ProducerConfig::default());
            log.replay(&RecordBatch::read(&batch).unwrap(), time).unwrap();
            log.set_leader_epoch(Some(0));
            log.advance_high_watermark(1);
            log
        });
        let logs = logs.collect();
        image.apply(&delta).unwrap();
        let cache =
            FetchCache::new(CacheConfig::default().with_change_tracking(ChangeTracking::On));
        let (sessions, session) = (FetchSessions::new(cache), FetchMetadata::LEGACY);
        Self { version, image, logs, batch: batch.into(), sessions, session }
    }

    /// Opens a session of all partitions, at their end.
    fn open_session(&mut self) {
        self.session = FetchMetadata::INITIAL;
        self.fetch(self.logs.len(), 1, 0);
    }

    /// Serves a request that lists the first `listed` partitions. One that is not ready is watched,
    /// and finishes after another pass.
    fn fetch(&mut self, listed: usize, offset: i64, min_bytes: i32) -> Cost {
        let Self { version, image, logs, batch, sessions, session } = self;
        let message = FetchRequest::default().with_min_bytes(min_bytes).with_max_wait_ms(500);
        let mut request = RequestBuilder::new(*version, *session, message);
        if listed > 0 {
            let params = FetchParams::new(offset, 1 << 20);
            let partitions =
                (0..).take(listed).map(|partition| PartitionRequest { partition, params });
            request.fetch(ORDERS, "orders", partitions);
        }
        let (request, authorizations) = (request.finish(), AtomicU64::new(0));
        let header = RequestHeader::default().with_request_api_key(1);
        let header = header.with_request_api_version(*version);
        let authorizer = |_: Operation, _: Resource<'_>| {
            authorizations.fetch_add(1, Ordering::Relaxed);
            true
        };
        let context = &Context::new(&header, [127, 0, 0, 1].into(), image, 1, 1)
            .with_authorizer(&authorizer)
            .with_leader_hints(image, "");
        let mut reads = 0;
        let mut pass = |fetch: &mut FetchExchange| {
            while let Some(call) = fetch.next_call() {
                let log = logs.get(call.partition().partition.unsigned_abs() as usize).unwrap();
                reads += 1;
                if fetch.start(&call, log).is_some() {
                    fetch.complete(&call, log, [batch.clone()]);
                }
            }
        };
        let allocations = allocations(|| {
            let mut fetch = FetchExchange::new(&request, 0, context, sessions, NOW);
            pass(&mut fetch);
            if !fetch.is_ready(NOW) {
                sessions.watch(RequestId(1), &fetch);
                assert_eq!(sessions.poll_woken(), Some(RequestId(1)));
                fetch.read_again(context, sessions);
                pass(&mut fetch);
                sessions.unwatch(RequestId(1));
            }
            let outcome = fetch.finish(context, sessions, &mut SeededRandom::new(1), 0, NOW);
            let response = outcome.without_records();
            assert_eq!(response.error_code, 0);
            if response.session_id != 0 {
                *session = FetchMetadata { session_id: response.session_id, ..*session };
                *session = session.next_incremental();
            }
            let size: usize = outcome.encode().unwrap().iter().map(Bytes::len).sum();
            assert!(offset > 0 || size > listed * batch.len());
        });
        Cost { allocations, reads, authorizations: authorizations.into_inner() }
    }

    /// The cost of a request that has been served before.
    fn steady_fetch(&mut self, listed: usize, offset: i64, min_bytes: i32) -> Cost {
        self.fetch(listed, offset, min_bytes);
        self.fetch(listed, offset, min_bytes)
    }
}

#[test]
fn an_idle_fetch_costs_the_same_for_10_and_for_10_000_partitions() {
    for (version, min_bytes) in [(12, 0), (18, 1)] {
        let [few, many] = [10, 10_000].map(|partitions| {
            let mut broker = Broker::new(version, partitions);
            broker.open_session();
            broker.steady_fetch(0, 1, min_bytes)
        });
        assert_eq!(few, many);
        assert_eq!((many.reads, many.authorizations), (0, 1));
    }
}

#[test]
fn a_fetch_allocates_a_few_times_and_not_for_each_partition() {
    // Whether there is a session, the listed partitions, their offset, and the allocations at versions
    // 12 and 18.
    let cases = [
        (false, 1, 0, [11, 9]),
        (false, 10, 0, [16, 14]),
        (false, 10, 1, [13, 11]),
        (true, 0, 1, [3, 3]),
        (true, 1, 0, [10, 9]),
        (true, 10, 0, [15, 14]),
    ];
    let counted = cases.map(|(has_session, listed, offset, _)| {
        let allocations = [12, 18].map(|version| {
            let mut broker = Broker::new(version, 10);
            if has_session {
                broker.open_session();
            }
            let cost = broker.steady_fetch(listed, offset, 0);
            assert_eq!(cost.reads, listed as u64);
            cost.allocations
        });
        (has_session, listed, offset, allocations)
    });
    assert_eq!(counted, cases);
}

#[test]
fn a_large_fetch_without_a_session_leaves_no_memory_behind() {
    let mut broker = Broker::new(18, 1_000);
    // The first clone of a buffer allocates.
    drop(broker.batch.clone());
    assert_eq!(measure(|| _ = broker.fetch(1_000, 0, 0)).bytes_current, 0);
}

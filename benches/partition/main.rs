//! Replication on a broker with 100,000 partitions of three replicas, on the leader and on a
//! follower.
//!
//! `cargo bench --features cluster,wire --bench partition`

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a benchmark, and fails by panicking"
)]

#[path = "../../tests/support/metadata_log.rs"]
#[allow(dead_code, reason = "no snapshot is loaded here")]
mod metadata_log;
#[path = "../../tests/support/replicating_broker.rs"]
#[allow(dead_code, reason = "requests are built for `wire` here")]
mod replicating_broker;
#[path = "../support/timing.rs"]
mod timing;

use core::hint::black_box;
use criterion::Criterion;
use kafka_coordination::fetch::{
    AnsweredTopic, CacheConfig, ChangeTracking, FetchCache, FetchParams, FetcherSession,
    ResponseHead, SessionPartition,
};
use kafka_coordination::partition::{
    Acks, FetchedBatch, FetchedPartition, FollowerFetch, LogState, PartitionKey, Registration,
    ReplicaManager, ReplicationConfig,
};
use kafka_coordination::wire::dispatch::{Context, FetchExchange, FetchSessions};
use kafka_coordination::{ErrorCode, RequestId, SeededRandom, TopicIdPartition, TopicName};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::{FetchRequest, RequestHeader};
use replicating_broker::{BROKER_EPOCH, Broker, NOW, TOPIC};

const PARTITIONS: i32 = 100_000;

fn main() {
    let mut criterion = timing::criterion();
    for size in [10_000, PARTITIONS] {
        high_watermark(&mut criterion, size);
        idle(&mut criterion, size);
    }
    leader(&mut criterion);
    follower(&mut criterion);
    criterion.final_summary();
}

/// Benchmarks high watermark updates. Each fetch is for a different partition.
fn high_watermark(criterion: &mut Criterion, size: i32) {
    const LOG_END_OFFSET: i64 = 1 << 40;
    let (mut manager, keys) = broker(1, size);
    for key in &keys {
        let append = manager.begin_append(*key, Acks::Leader, None).unwrap();
        manager.appended(append, LOG_END_OFFSET - 1, NOW).unwrap();
        fetch(&mut manager, *key, 3, LOG_END_OFFSET);
    }
    let mut keys = keys.iter().cycle().zip(1..);
    timing::measure(criterion, &format!("leader/high watermark/{size}"), || {
        let (key, offset) = keys.next().unwrap();
        fetch(&mut manager, *key, 2, offset);
        drain_effects(&mut manager);
    });
}

/// Benchmarks an idle follower fetch and the check for lagging followers, through the `broker`
/// layer and a fetch session cache.
fn idle(criterion: &mut Criterion, size: i32) {
    let mut broker = Broker::new("orders", size, 1);
    let cache = FetchCache::new(CacheConfig::default().with_change_tracking(ChangeTracking::On));
    let mut sessions = FetchSessions::new(cache);
    let partitions = (0..size).map(|index| {
        FetchPartition::default().with_partition(index).with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default().with_topic_id(TOPIC.into());
    let topics = vec![topic.with_partitions(partitions.collect())];
    let mut request = FetchRequest::default().with_session_epoch(0).with_topics(topics);
    for replica_id in [3, 2] {
        let replica = ReplicaState::default().with_replica_id(replica_id.into());
        request.replica_state = replica.with_replica_epoch(BROKER_EPOCH);
        request.session_id = 0;
        request.session_id = serve(&mut broker, &mut sessions, &request).0;
    }
    request.topics.clear();
    let mut next_fetch = || {
        request.session_epoch += 1;
        serve(&mut broker, &mut sessions, &request).1
    };
    next_fetch();
    timing::measure(criterion, &format!("leader/idle fetch/{size}"), || {
        assert_eq!(next_fetch(), 0);
    });
    let later = NOW.saturating_add(60_000);
    timing::measure(criterion, &format!("leader/lag check/{size}"), || {
        broker.replication.handle_timeout(black_box(later));
    });
}

/// Serves a follower's fetch of empty logs. Returns the session id and the count of partitions read.
fn serve(
    broker: &mut Broker,
    sessions: &mut FetchSessions,
    request: &FetchRequest,
) -> (i32, usize) {
    let header = RequestHeader::default().with_request_api_key(1).with_request_api_version(18);
    let context = Context::new(&header, [127, 0, 0, 1].into(), broker.loader.image(), 1, 1);
    let mut fetch = FetchExchange::new(request, 0, &context, sessions, NOW);
    let mut reads = 0;
    while let Some(call) = fetch.next_call() {
        let log = &mut broker.logs[call.partition().partition.unsigned_abs() as usize];
        assert!(fetch.start_replicated(&call, &mut broker.replication, log, NOW).is_none());
        reads += 1;
    }
    fetch.end_pass_replicated(&mut broker.replication, NOW);
    let outcome = fetch.finish(&context, sessions, &mut SeededRandom::new(1), 0, NOW);
    assert_eq!(outcome.without_records().error_code, 0);
    (outcome.without_records().session_id, reads)
}

fn leader(criterion: &mut Criterion) {
    let (mut manager, keys) = broker(1, PARTITIONS);
    let mut keys = keys.iter().copied().cycle();
    let acks_all = Acks::All { request: RequestId(1), timeout_ms: 30_000 };
    for (name, acks) in [("acks=1", Acks::Leader), ("acks=all", acks_all)] {
        // The second fetch advances the high watermark. Each write goes to a different partition.
        criterion.bench_function(&format!("leader/append and two fetches, {name}"), |bencher| {
            bencher.iter(|| {
                let key = keys.next().unwrap();
                let append = manager.begin_append(key, acks, None).unwrap();
                let offset = append.base_offset();
                manager.appended(append, offset, NOW).unwrap();
                for replica_id in [2, 3] {
                    fetch(&mut manager, key, replica_id, offset + 1);
                }
                drain_effects(&mut manager);
            });
        });
    }
}

fn follower(criterion: &mut Criterion) {
    let (mut manager, keys) = broker(2, PARTITIONS);
    let key = *keys.first().unwrap();
    let mut session = FetcherSession::new(1);
    let mut fetch_once = |has_records: bool| {
        let (fetch, partitions) = manager.begin_fetch(2, NOW).unwrap();
        let changed = partitions.changed().map(|it| SessionPartition {
            id: it.id.topic_id,
            topic: it.topic,
            partition: it.id.partition,
            params: FetchParams::new(it.fetch_offset, 1 << 20),
        });
        let is_full = session.update(partitions.removed(), changed).metadata().is_full();
        let error = ErrorCode::None;
        let head = ResponseHead { version: 18, error, session_id: 5, throttle_time_ms: 0 };
        let partitions = 0..if is_full { PARTITIONS } else { i32::from(has_records) };
        let topic = AnsweredTopic { id: TOPIC, name: "", partitions };
        assert!(session.handle_response(head, [topic]).is_processable());
        if has_records {
            let end = manager.partition(key).unwrap().log().end_offset();
            let response = FetchedPartition {
                error,
                high_watermark: end,
                log_start_offset: 0,
                diverging_epoch: None,
            };
            let batch = FetchedBatch {
                base_offset: end,
                last_offset: end,
                leader_epoch: 0,
                is_valid: true,
            };
            let update = manager.handle_fetch_response(&fetch, key, &response, [batch], NOW);
            manager.log_updated(update.unwrap()).unwrap();
        }
        manager.finish_fetch(fetch, error, NOW);
        drain_effects(&mut manager);
    };
    fetch_once(false);
    criterion.bench_function("follower/idle fetch", |bencher| bencher.iter(|| fetch_once(false)));
    criterion
        .bench_function("follower/fetch of one batch", |bencher| bencher.iter(|| fetch_once(true)));
}

/// Returns the replica manager of broker 1, with partitions that are all led by `leader_id`.
fn broker(leader_id: i32, partitions: i32) -> (ReplicaManager, Vec<PartitionKey>) {
    let mut manager = ReplicaManager::new(ReplicationConfig::default(), 1, NOW).unwrap();
    let (topic, replicas) = (TopicName::from("orders"), &[1, 2, 3]);
    let leader_id = Some(leader_id);
    let registration =
        Registration { leader_id, leader_epoch: 0, partition_epoch: 0, replicas, isr: replicas };
    let open = |index| {
        let id = TopicIdPartition::new(TOPIC, index);
        let key = manager.open(id, topic.clone(), LogState::default(), 2).unwrap();
        let _ = manager.apply_registration(key, &registration, NOW).unwrap();
        drain_effects(&mut manager);
        key
    };
    let keys = (0..partitions).map(open).collect();
    (manager, keys)
}

fn fetch(manager: &mut ReplicaManager, key: PartitionKey, replica_id: i32, fetch_offset: i64) {
    let fetch = FollowerFetch {
        replica_id,
        broker_epoch: 1,
        fetch_offset,
        log_start_offset: 0,
        current_leader_epoch: Some(0),
        last_fetched_epoch: Some(0),
    };
    black_box(manager.follower_fetch(key, &fetch, NOW).unwrap());
}

fn drain_effects(manager: &mut ReplicaManager) {
    while black_box(manager.poll_effect()).is_some() {}
}

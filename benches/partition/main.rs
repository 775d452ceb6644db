//! Replication on a broker with 100,000 partitions of three replicas, on the leader and on a
//! follower.
//!
//! `cargo bench --features cluster --bench partition`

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
mod replicating_broker;
#[path = "../support/timing.rs"]
mod timing;

use core::hint::black_box;
use criterion::Criterion;
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetcherSession, ResponseHead, SessionPartition,
};
use kafka_coordination::partition::{
    Acks, FetchedBatch, FetchedPartition, FollowerFetch, LogState, PartitionKey, Registration,
    ReplicaManager, ReplicationConfig,
};
use kafka_coordination::{ErrorCode, RequestId, TopicIdPartition, TopicName};
use replicating_broker::{Broker, NOW, TOPIC};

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
    broker.start_followers();
    broker.serve(&[]);
    timing::measure(criterion, &format!("leader/idle fetch/{size}"), || {
        assert_eq!(broker.serve(&[]), 0);
    });
    let later = NOW.saturating_add(60_000);
    timing::measure(criterion, &format!("leader/lag check/{size}"), || {
        broker.replication.handle_timeout(black_box(later));
    });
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

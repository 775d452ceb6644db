//! Replication on a broker with 100,000 partitions of three replicas, on the leader and on a
//! follower.
//!
//! `cargo bench --features cluster --bench partition`

#![allow(clippy::unwrap_used, reason = "a program that measures, and fails by panicking")]

use core::hint::black_box;
use criterion::Criterion;
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetcherSession, ResponseHead, SessionPartition,
};
use kafka_coordination::partition::{
    Acks, FetchedBatch, FetchedPartition, FollowerFetch, LogState, PartitionKey, Registration,
    ReplicaManager, ReplicationConfig,
};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicId, TopicIdPartition, TopicName};

const PARTITIONS: i32 = 100_000;
const TOPIC: TopicId = TopicId::from_u128(7);
const NOW: Monotonic = Monotonic::from_millis(0);

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    leader(&mut criterion);
    follower(&mut criterion);
    criterion.final_summary();
}

fn leader(criterion: &mut Criterion) {
    let (mut manager, keys) = broker(1);
    let mut keys = keys.iter().copied().cycle();
    let acks_all = Acks::All { request: RequestId(1), timeout_ms: 30_000 };
    for (name, acks) in [("acks=1", Acks::Leader), ("acks=all", acks_all)] {
        // The second fetch moves the high watermark. Each write goes to another partition.
        criterion.bench_function(&format!("leader/append and two fetches, {name}"), |bencher| {
            bencher.iter(|| {
                let key = keys.next().unwrap();
                let append = manager.begin_append(key, acks, None).unwrap();
                let offset = append.base_offset();
                manager.appended(append, offset, NOW).unwrap();
                for replica_id in [2, 3] {
                    let fetch = FollowerFetch {
                        replica_id,
                        broker_epoch: 1,
                        fetch_offset: offset + 1,
                        log_start_offset: 0,
                        current_leader_epoch: Some(0),
                        last_fetched_epoch: Some(0),
                    };
                    black_box(manager.follower_fetch(key, &fetch, NOW).unwrap());
                }
                drain(&mut manager);
            });
        });
    }
    criterion.bench_function("leader/idle fetch", |bencher| {
        bencher.iter(|| manager.record_fetch_request(black_box(2), 1, NOW));
    });
}

fn follower(criterion: &mut Criterion) {
    let (mut manager, keys) = broker(2);
    let key = *keys.first().unwrap();
    let mut session = FetcherSession::new(1);
    let mut round = |has_records: bool| {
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
        drain(&mut manager);
    };
    round(false);
    criterion.bench_function("follower/idle fetch", |bencher| bencher.iter(|| round(false)));
    criterion.bench_function("follower/fetch of one batch", |bencher| bencher.iter(|| round(true)));
}

/// Broker 1, all of whose partitions have this leader.
fn broker(leader_id: i32) -> (ReplicaManager, Vec<PartitionKey>) {
    let mut manager = ReplicaManager::new(ReplicationConfig::default(), 1, NOW).unwrap();
    let (topic, replicas) = (TopicName::from("orders"), &[1, 2, 3]);
    let leader_id = Some(leader_id);
    let registration =
        Registration { leader_id, leader_epoch: 0, partition_epoch: 0, replicas, isr: replicas };
    let open = |index| {
        let id = TopicIdPartition::new(TOPIC, index);
        let key = manager.open(id, topic.clone(), LogState::default(), 2).unwrap();
        let _ = manager.apply_registration(key, &registration, NOW).unwrap();
        drain(&mut manager);
        key
    };
    let keys = (0..PARTITIONS).map(open).collect();
    (manager, keys)
}

fn drain(manager: &mut ReplicaManager) {
    while black_box(manager.poll_effect()).is_some() {}
}

//! Work per operation, allocations and memory use.

use crate::host::{ACKS_ALL, Host, ID, batch, fetch, registration, response};
use allocation_counter::measure;
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetcherSession, ResponseHead, SessionPartition,
};
use kafka_coordination::partition::{Acks, LogState, PartitionKey, ReplicaManager};
use kafka_coordination::{ErrorCode, RequestId, TopicIdPartition, TopicName};

const PARTITIONS: i32 = 10_000;

/// Opens `PARTITIONS` more partitions, with three replicas in sync. If broker 1 is the leader, both
/// followers fetch each partition once.
fn add_partitions(host: &mut Host, leader: i32, mut on_open: impl FnMut(PartitionKey)) {
    let (manager, topic) = (&mut host.manager, TopicName::from("orders"));
    for index in 1..=PARTITIONS {
        let id = TopicIdPartition::new(ID.topic_id, index);
        let key = manager.open(id, topic.clone(), LogState::default(), 2).unwrap();
        let registration = registration(leader, (0, 0), &[1, 2, 3]);
        let _ = manager.apply_registration(key, &registration, host.now).unwrap();
        for follower in [2, 3] {
            let read = manager.follower_fetch(key, &fetch(follower, 0), host.now);
            assert_eq!(read.is_ok(), leader == 1);
        }
        drain_effects(manager);
        on_open(key);
    }
}

fn drain_effects(manager: &mut ReplicaManager) -> usize {
    std::iter::from_fn(|| manager.poll_effect()).count()
}

#[test]
fn a_partition_with_three_replicas_takes_at_most_400_bytes() {
    for leader in [1, 2] {
        let mut host = Host::new(2);
        let bytes = measure(|| add_partitions(&mut host, leader, drop)).bytes_current;
        let bytes_per_partition = bytes / i64::from(PARTITIONS);
        println!("leader {leader}: {bytes_per_partition} bytes for a partition");
        assert!(bytes_per_partition <= 400, "{bytes_per_partition} bytes");
    }
}

#[test]
fn an_idle_leader_has_no_deadline_and_a_lag_check_visits_only_partitions_with_writes() {
    let (mut host, mut keys) = (Host::new(2), Vec::new());
    add_partitions(&mut host, 1, |key| keys.push(key));
    host.advance(15_000);
    assert_eq!((host.manager.next_deadline(), host.manager.stats().watched_partitions), (None, 0));
    assert!(host.manager.take_checkpoint_due());

    // For an hour the followers send incremental fetches that read no partition.
    for _ in 0..7_200 {
        host.advance(500);
        host.manager.record_fetch_request(2, 200, host.now);
        host.manager.record_fetch_request(3, 300, host.now);
    }
    assert_eq!(drain_effects(&mut host.manager), 0);
    assert!(!host.manager.take_checkpoint_due());

    host.key = keys[77];
    host.append(1, Acks::Leader);
    assert_eq!(host.manager.stats().watched_partitions, 1);
    host.advance(15_000);
    assert_eq!(host.take_alter_partition(), None, "the followers were caught up until the write");
}

#[test]
fn a_fetch_session_rereads_a_partition_only_outside_the_isr_or_until_its_records_are_committed() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1, 2]);
    assert!(host.fetch(3, 0).revisit);
    host.respond_to_alter_partition(Err(ErrorCode::IneligibleReplica));
    host.append(1, ACKS_ALL);
    assert!(host.fetch(2, 1).revisit, "the write still waits for follower 3");

    host.now = host.now.saturating_add(30_001);
    host.fetch(2, 1);
    assert_eq!(host.responses(), [ErrorCode::None]);
    assert!(!host.fetch(2, 1).revisit);
}

#[test]
fn a_replicated_write_allocates_nothing_on_the_leader() {
    let mut host = Host::new(2);
    host.apply_registration(1, (0, 0), &[1, 2, 3]);
    // This request's deadline stays the earliest, so the timers of the writes queue up after it.
    host.manager.delete_records(RequestId(9), host.key, 0, 1, host.now).unwrap();
    let mut write = || {
        host.append(1, ACKS_ALL);
        let end_offset = host.partition().log().end_offset();
        for follower in [2, 3] {
            let mut fetch = fetch(follower, end_offset);
            fetch.log_start_offset = -1;
            host.manager.follower_fetch(host.key, &fetch, host.now).unwrap();
        }
        assert_eq!(host.partition().log().high_watermark(), end_offset);
        drain_effects(&mut host.manager);
    };
    (0..10).for_each(|_| write());
    assert_eq!(measure(|| (0..1_000).for_each(|_| write())).count_total, 0);
    assert_eq!(host.manager.stats().delayed_operations, 1);
}

#[test]
fn a_followers_request_touches_only_the_partitions_that_changed_and_allocates_nothing() {
    let (mut host, mut keys) = (Host::new(2), Vec::new());
    add_partitions(&mut host, 2, |key| keys.push(key));
    let (manager, now, mut session) = (&mut host.manager, host.now, FetcherSession::new(1));
    let mut end_offset = 0;
    // Runs one fetch. Returns the count of changed partitions that the replica manager lists, and
    // the count that the fetch session sends.
    let mut run_fetch = |has_records: bool| {
        let (fetch, partitions) = manager.begin_fetch(2, now).unwrap();
        let changed = partitions.changed().map(|it| SessionPartition {
            id: it.id.topic_id,
            topic: it.topic,
            partition: it.id.partition,
            params: FetchParams::new(it.fetch_offset, 1 << 20),
        });
        let plan = session.update(partitions.removed(), changed);
        let counts = (partitions.changed().count(), plan.to_send().len());
        let returned = if plan.metadata().is_full() { PARTITIONS } else { 1 };
        let error = ErrorCode::None;
        let head = ResponseHead { version: 18, error, session_id: 5, throttle_time_ms: 0 };
        let topic = AnsweredTopic { id: ID.topic_id, name: "", partitions: 1..=returned };
        assert!(session.handle_response(head, [topic]).is_processable());

        let batches = has_records.then(|| batch(end_offset, end_offset, 0));
        let response = response(0, end_offset);
        if let Some(update) =
            manager.handle_fetch_response(&fetch, keys[0], &response, batches, now)
        {
            manager.log_updated(update).unwrap();
            end_offset += 1;
        }
        manager.finish_fetch(fetch, error, now);
        drain_effects(manager);
        counts
    };
    assert_eq!(run_fetch(true), (10_000, 10_000));
    assert_eq!([true; 3].map(&mut run_fetch), [(1, 1); 3]);
    let allocations = measure(|| {
        assert_eq!(
            [true, false, false, true].map(&mut run_fetch),
            [(1, 1), (1, 1), (0, 0), (0, 0)]
        );
    });
    assert_eq!(allocations.count_total, 0);
}

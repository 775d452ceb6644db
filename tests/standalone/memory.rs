//! The memory that the broker keeps for what it stores, and for a connection. `crates/diskless/README.md` has these bounds.
//!
//! They have some room, since the sizes of types depend on the compiler and the features.

use crate::client::{FETCH, PRODUCE, batch, fetch, produced};
use crate::compaction::{keyed, read_from};
use crate::coordinator_client::{
    Producer, TRANSACTIONS, consumer_join, init_producer_id, join_group,
};
use crate::copies::{CHECK_INTERVAL_MS, produce_all, quick_config};
use crate::host::{Host, config};
use allocation_counter::measure;

/// Collections double their size, so the count decides how much of that they waste.
const COUNTS: [i32; 3] = [300, 400, 520];

/// What the broker frees when it is dropped.
fn bytes_of(host: Host) -> i64 {
    let Host { broker, store: _kept, .. } = host;
    -measure(|| drop(broker)).bytes_current
}

/// Checks the bytes that each of many things adds to a broker.
#[track_caller]
fn assert_bytes_of_each(limit: i64, host_with: impl Fn(i32) -> Host) {
    let bytes = |count| bytes_of(host_with(count));
    let base = bytes(1);
    let each = COUNTS.map(|count| (bytes(count + 1) - base) / i64::from(count));
    println!("bytes of each: {each:?}");
    assert!(each.iter().all(|it| (limit / 4..=limit).contains(it)), "{each:?}");
}

fn with_partitions(count: i32) -> Host {
    let mut host = Host::new(config());
    host.add_topic("orders", count, &[]);
    host
}

#[test]
fn an_empty_partition_takes_at_most_its_bytes() {
    assert_bytes_of_each(1_500, with_partitions);
}

#[test]
fn a_partition_with_a_batch_and_its_producer_takes_at_most_its_bytes() {
    assert_bytes_of_each(3_300, |count| {
        let mut host = with_partitions(count);
        let producer = host.start_producer(None);
        let batches = (0..count).map(|index| ("orders", index, producer.batch(0, &["value"])));
        let response = host.request(PRODUCE, produce_all(batches));
        assert_eq!(produced(&response), Ok(0));
        host
    });
}

#[test]
fn a_batch_with_a_put_of_its_own_takes_at_most_its_bytes() {
    assert_bytes_of_each(350, |count| {
        let mut host = with_partitions(1);
        for offset in 0..count {
            assert_eq!(host.produce("orders", 0, batch(&["value"])), Ok(offset.into()));
        }
        host
    });
}

#[test]
fn a_compacted_transaction_takes_at_most_its_bytes() {
    assert_bytes_of_each(250, |count| {
        let mut config = quick_config();
        config.checkpoint_writes = 64;
        let mut host = Host::new(config);
        host.add_topic("orders", 1, &[("cleanup.policy", "compact"), ("segment.ms", "1")]);
        let mut producer = host.start_producer(Some("counter"));
        for _ in 0..count {
            let mut request = producer.produce("orders", 0, 0, "");
            request.topic_data[0].partition_data[0].records =
                Some(keyed(producer.header(0), &["key=value"]));
            produced(&host.request(PRODUCE, request)).unwrap();
            host.end_transaction(&mut producer, true);
        }
        (0..10).for_each(|_| host.advance(CHECK_INTERVAL_MS));
        assert_eq!(read_from(&mut host, 0).unwrap().len(), 1);
        host
    });
}

#[test]
fn a_connection_with_many_healthy_partitions_stays_open_and_keeps_little_when_idle() {
    const PARTITIONS: i32 = 3_000;
    for (per_request, limit) in [(1, 200_000), (PARTITIONS, 20_000)] {
        let mut host = with_partitions(PARTITIONS);
        let (producer, client) = (host.start_producer(None), host.connect());
        for sequence in 0..2 {
            let records = producer.batch(sequence, &["value"]);
            for first in (0..PARTITIONS).step_by(usize::try_from(per_request).unwrap()) {
                let batches =
                    (first..first + per_request).map(|it| ("orders", it, records.clone()));
                let response = host.call(client, PRODUCE, produce_all(batches));
                let partitions = response.responses.iter().flat_map(|it| &it.partition_responses);
                assert_eq!(
                    partitions.filter(|it| it.error_code == 0).count(),
                    usize::try_from(per_request).unwrap()
                );
            }
        }
        let bytes = -measure(|| host.disconnect(client)).bytes_current;
        println!("bytes with {per_request} in a request: {bytes}");
        assert!((1..=limit).contains(&bytes), "{bytes}");
    }
}

/// New clients use `orders` and a new topic, which is then deleted. They leave without a word.
fn come_and_go(host: &mut Host, number: i32, mut copier: Producer) {
    let name = &format!("churn-{number}");
    let policy = if number % 2 == 0 { "compact" } else { "delete" };
    host.add_topic(name, 3, &[("cleanup.policy", policy), ("segment.ms", "1")]);
    let idempotent = host.start_producer(None);
    for topic in [name, "orders"] {
        for producer in [idempotent, copier] {
            let mut request = producer.produce(topic, 0, 0, "");
            request.topic_data[0].partition_data[0].records =
                Some(keyed(producer.header(0), &["key=value"]));
            produced(&host.request(PRODUCE, request)).unwrap();
        }
        let response = host.request(TRANSACTIONS, copier.commit_offset(name, topic, 0, 2));
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
    let response = host.request(FETCH, fetch(name, &[(0, 0)]).with_session_epoch(0));
    assert_ne!(response.session_id, 0);
    // The third transaction times out.
    if number % 3 < 2 {
        host.end_transaction(&mut copier, number % 3 == 0);
    }
    assert_eq!(host.request(3, join_group(&format!("classic-{number}"))).error_code, 0);
    assert_eq!(host.request(1, consumer_join(name, &[name, "orders"])).error_code, 0);
    host.advance(host.config.retention_check_interval_ms);
    host.remove_topic(name);
}

#[test]
fn the_topics_producers_and_groups_of_clients_that_have_left_take_no_memory_after_eight_days() {
    const CLIENTS: i32 = 60;
    let [early, late] = [2, 6].map(|waves| {
        let mut config = config();
        // Only a new session replaces an old one.
        config.fetch_sessions =
            config.fetch_sessions.with_shards(1).unwrap().with_slots(2).unwrap();
        config.connection_idle_ms = i64::MAX;
        let mut host = Host::new(config);
        host.add_topic("orders", 1, &[("retention.ms", "60000")]);
        // `RequestOrder` forgets by count, not by age. So each wave has the same senders and connection.
        let connection = host.connect();
        for wave in 0..waves {
            for index in 0..CLIENTS {
                let transactional_id = Some(&*format!("copier-{index}").leak());
                let started =
                    host.call(connection, TRANSACTIONS, init_producer_id(transactional_id));
                let (id, epoch) = (started.producer_id.0, started.producer_epoch);
                let copier = Producer { transactional_id, id, epoch };
                come_and_go(&mut host, wave * CLIENTS + index, copier);
            }
            host.advance(8 * 86_400_000);
            assert_eq!(host.broker.stats().transactions.bytes, 0);
        }
        bytes_of(host)
    });
    println!("{early} bytes, then {late}");
    // That is less than a pointer for each further client.
    assert!(late - early < 4 * i64::from(CLIENTS) * 8, "{early} bytes, then {late}");
}

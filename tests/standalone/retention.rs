//! Retention by time and by size, and the deletion of objects.

use crate::client::{FETCH, batch, fetch, fetched};
use crate::copies::is_get;
use crate::host::{Host, START_MS, config};
use crate::lookups::timed_batch;
use crate::topic_client::describe_producers;
use crate::upgrades::{VERSION_1, released_store};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::StorageRequest;
use kafka_coordination::{ErrorCode, Timestamp};

const CHECK_INTERVAL_MS: i64 = 1_000;
/// Within this time the expiration of producers visits each partition, whatever its config.
const ALL_VISITED_MS: i64 = 600_000;

/// A broker with the topic `orders`, of one partition.
fn start(configs: &[(&str, &str)]) -> Host {
    let mut config = config();
    config.retention_check_interval_ms = CHECK_INTERVAL_MS;
    let mut host = Host::new(config);
    host.add_topic("orders", 1, configs);
    host
}

fn produce_at(host: &mut Host, timestamps: &[i64]) {
    for timestamp in timestamps {
        host.produce("orders", 0, timed_batch(&[*timestamp], false)).unwrap();
    }
}

fn is_stored(host: &Host, value: &str) -> bool {
    host.store.values().any(|object| object.windows(value.len()).any(|it| it == value.as_bytes()))
}

#[test]
fn by_default_nothing_expires() {
    let mut host = Host::with_orders(config());
    produce_at(&mut host, &[0, START_MS]);
    host.requests.clear();
    host.advance(8 * 24 * 3_600_000);
    assert_eq!(host.log_range("orders", 0), 0..2);
    assert_eq!(host.requests, [], "an idle broker costs nothing");
}

#[test]
fn batches_expire_by_time_and_the_offsets_go_on() {
    let mut host = start(&[("retention.ms", "10000")]);
    produce_at(&mut host, &[START_MS, START_MS + 5_000]);
    host.advance(10_000);
    assert_eq!(host.log_range("orders", 0), 0..2);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 1..2);
    assert_eq!(host.fetch("orders", 0, 0), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(host.fetch("orders", 0, 1).unwrap().len(), 1);
    host.advance(5_000);
    assert_eq!(host.broker.stats().indexed_batches, 0);
    host.reload();
    assert_eq!(host.log_range("orders", 0), 2..2);
    assert_eq!(host.produce("orders", 0, batch(&["a"])), Ok(2));
}

#[test]
fn retention_stops_at_the_first_batch_that_stays() {
    let mut host = start(&[("retention.ms", "10000")]);
    produce_at(&mut host, &[START_MS, START_MS + 60_000, START_MS]);
    host.advance(10_000 + CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 1..3);
}

/// A load finds the time of a write in the journal, in a checkpoint, or in an object of the index.
#[test]
fn a_batch_expires_once_its_timestamp_and_its_write_are_old_enough() {
    for timestamp in [START_MS - 60_000, -1, -60_000] {
        for (checkpoint_writes, batches) in [(1_000, 1), (1, 7), (1, 40)] {
            let mut host = start(&[("retention.ms", "10000")]);
            host.config.checkpoint_writes = checkpoint_writes;
            host.reload();
            produce_at(&mut host, &vec![timestamp; batches]);
            host.advance(5_000);
            produce_at(&mut host, &[timestamp]);
            host.reload();
            host.advance(5_000);
            assert_eq!(host.log_range("orders", 0).start, 0, "{timestamp}");
            host.advance(CHECK_INTERVAL_MS);
            assert_eq!(host.log_range("orders", 0).count(), 1, "{timestamp}");
            host.advance(5_000);
            assert_eq!(host.log_range("orders", 0).count(), 0, "{timestamp}");
        }
    }
}

#[test]
fn a_write_time_in_the_future_counts_from_when_it_is_first_seen() {
    let mut host = start(&[("retention.ms", "10000")]);
    host.clock.set_timestamp(Timestamp::from_millis(2 * START_MS));
    produce_at(&mut host, &[-1, START_MS]);
    host.clock.set_timestamp(Timestamp::from_millis(START_MS));
    produce_at(&mut host, &[START_MS]);
    host.advance(10_000 + CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 0..3);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 3..3);
}

#[test]
fn a_start_does_not_count_anew_from_a_write_time_in_the_future() {
    // The rows are in the journal, or in objects of the index.
    for checkpoint_writes in [1_000, 1] {
        let mut host = start(&[("retention.ms", "10000")]);
        host.config.checkpoint_writes = checkpoint_writes;
        host.reload();
        host.clock.set_timestamp(Timestamp::from_millis(2 * START_MS));
        produce_at(&mut host, &[START_MS; 40]);
        host.clock.set_timestamp(Timestamp::from_millis(START_MS));
        for _ in 0..3 {
            host.reload();
            host.advance(4_000);
        }
        assert_eq!(host.log_range("orders", 0), 40..40);
    }
}

#[test]
fn a_write_time_in_the_future_costs_nothing_while_no_limit_counts_from_it() {
    for policy in ["compact", "delete"] {
        // A store of an earlier release compacts no topic.
        let mut host = start(&[("cleanup.policy", policy)]);
        host.store.values_mut().for_each(|object| *object = as_version_2(object));
        host.reload();
        host.clock.set_timestamp(Timestamp::from_millis(2 * START_MS));
        produce_at(&mut host, &[START_MS]);
        host.clock.set_timestamp(Timestamp::from_millis(START_MS));
        host.requests.clear();
        host.advance(ALL_VISITED_MS);
        assert_eq!(host.requests, [], "{policy}");
    }
}

#[test]
fn without_a_retention_by_time_no_batch_of_0_1_2_is_read_for_its_time() {
    let mut host = Host::open(config(), released_store(VERSION_1)).unwrap();
    host.requests.clear();
    host.advance(ALL_VISITED_MS);
    assert!(!host.requests.iter().any(is_get));
}

#[test]
fn the_batches_of_0_1_2_are_read_for_their_times_up_to_the_first_that_stays() {
    for (retention_ms, has_expired) in [(1, true), (2 * START_MS, false)] {
        let mut config = config();
        config.topic_defaults.insert("retention.ms".into(), retention_ms.to_string());
        // So they are read one at a time.
        config.response_bytes_max = 400;
        let mut host = Host::unloaded(config, released_store(VERSION_1));
        host.clock.set_timestamp(Timestamp::from_millis(2 * START_MS));
        host.poll();
        let before = host.broker.stats();
        host.advance(host.config.retention_check_interval_ms);
        if has_expired {
            assert_eq!(host.broker.stats().indexed_batches, 0);
        } else {
            assert_eq!(host.broker.stats().indexed_batches, before.indexed_batches);
            let gets = host.requests.iter().filter(|it| is_get(it)).count();
            assert!((1..=before.partitions).contains(&gets), "{gets}");
        }
    }
}

#[test]
fn a_batch_of_0_1_2_that_the_load_has_replayed_is_not_read_for_its_time() {
    let store = released_store(VERSION_1);
    let checkpoint = store.keys().find(|it| it.starts_with("checkpoints/")).unwrap();
    let first_replayed = checkpoint.replace("checkpoints/", "journal/");
    let mut config = config();
    config.topic_defaults.insert("retention.ms".into(), "1".into());
    let host = Host::open(config, store).unwrap();
    let names = host.requests.iter().filter_map(|request| match request {
        StorageRequest::ReadRange { name, .. } => Some(name),
        _ => None,
    });
    assert!(*names.max().unwrap() < first_replayed);
}

/// A write as 0.1.3 has stored it, whose header does not end with a time, nor with whether it compacts.
fn as_version_2(object: &[u8]) -> Bytes {
    const TIME_BYTES: usize = 6;
    const FENCE: u8 = 1;
    let length = u32::from_be_bytes(object[10..14].try_into().unwrap()) as usize;
    let (header, body) = object[14..].split_at(length);
    // The kind, the number, the epoch and the first write that was not stored come before the type.
    let is_fence = header.split_inclusive(|byte| *byte < 0x80).nth(4) == Some(&[FENCE]);
    let header = &header[..length - TIME_BYTES - usize::from(is_fence)];
    let checked = [&u32::try_from(header.len()).unwrap().to_be_bytes(), header].concat();
    [&b"KCDL\0\x02"[..], &crc32c::crc32c(&checked).to_be_bytes(), &checked, body].concat().into()
}

#[test]
fn a_batch_of_an_earlier_release_goes_by_its_timestamp_or_else_by_the_upgrade() {
    let mut host = start(&[("retention.ms", "10000")]);
    produce_at(&mut host, &[START_MS - 60_000, -1]);
    for object in host.store.values_mut() {
        *object = as_version_2(object);
    }
    host.clock.advance(5_000);
    for _ in 0..2 {
        host.reload();
        host.advance(5_000);
        assert_eq!(host.log_range("orders", 0), 1..2);
    }
    assert!(!host.created("checkpoints/").is_empty());
    host.reload();
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 2..2);
}

#[test]
fn retention_bytes_is_the_least_that_stays() {
    let size = timed_batch(&[START_MS], false).len();
    for (bytes, start_offset) in [(2 * size, 3), (2 * size + 1, 2), (5 * size, 0), (0, 5)] {
        let mut host = start(&[("retention.bytes", &bytes.to_string())]);
        produce_at(&mut host, &[START_MS; 5]);
        host.advance(CHECK_INTERVAL_MS);
        assert_eq!(host.log_range("orders", 0), start_offset..5, "{bytes}");
    }
}

#[test]
fn a_topic_that_is_only_compacted_keeps_all_records() {
    for (policy, start_offset) in [("compact", 0), ("compact,delete", 2)] {
        let limits = [("retention.ms", "1"), ("retention.bytes", "1")];
        let mut host = start(&[("cleanup.policy", policy), limits[0], limits[1]]);
        produce_at(&mut host, &[0, 0]);
        host.advance(CHECK_INTERVAL_MS);
        host.reload();
        assert_eq!(host.log_range("orders", 0), start_offset..2, "{policy}");
    }
}

#[test]
fn the_hosts_default_applies_to_existing_topics_without_a_value() {
    let mut host = start(&[]);
    host.add_topic("kept", 1, &[("retention.ms", "-1")]);
    for topic in ["orders", "kept"] {
        host.produce(topic, 0, timed_batch(&[0], false)).unwrap();
    }
    host.config.topic_defaults.insert("retention.ms".into(), "1000".into());
    host.reload();
    host.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!(["orders", "kept"].map(|it| host.log_range(it, 0).start), [1, 0]);
}

#[test]
fn a_start_offset_is_written_once_and_shows_only_when_it_is_stored() {
    let mut host = start(&[("retention.ms", "1")]);
    produce_at(&mut host, &[0]);
    host.requests.clear();
    host.hold_writes();
    host.advance(10 * CHECK_INTERVAL_MS);
    assert_eq!(host.log_range("orders", 0), 0..1);
    host.release();
    assert_eq!(host.log_range("orders", 0), 1..1);
    assert_eq!(host.created("journal/").len(), 1);
}

#[test]
fn one_check_reaches_each_of_thousands_of_partitions() {
    let mut host = start(&[]);
    let partitions = [("a", 0), ("a", 1_023), ("a", 1_024), ("a", 1_099), ("b", 0), ("b", 1_099)];
    for topic in ["a", "b"] {
        host.add_topic(topic, 1_100, &[("retention.ms", "1")]);
    }
    for (topic, partition) in partitions {
        host.produce(topic, partition, timed_batch(&[0], false)).unwrap();
    }
    assert_eq!(host.broker.stats().indexed_batches, partitions.len());
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.broker.stats().indexed_batches, 0);
}

#[test]
fn an_idle_broker_deletes_the_objects_of_deleted_records() {
    let removals: [fn(&mut Host); 2] =
        [|host| host.remove_records("orders", 0, 1), |host| host.remove_topic("orders")];
    for (remove, reloads) in removals.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut host = start(&[]);
        host.add_topic("kept", 1, &[]);
        host.produce("orders", 0, batch(&["a secret"])).unwrap();
        host.produce("kept", 0, batch(&["a fact"])).unwrap();
        remove(&mut host);
        assert!(is_stored(&host, "a secret"));
        if reloads {
            host.reload();
        }
        host.advance(10 * CHECK_INTERVAL_MS);
        assert!(!is_stored(&host, "a secret"));
        host.requests.clear();
        host.advance(10 * CHECK_INTERVAL_MS);
        assert_eq!(host.requests, []);
        host.reload();
        assert_eq!(host.fetch("kept", 0, 0).unwrap(), ["a fact"]);
    }
}

#[test]
fn an_object_stays_while_it_is_being_read() {
    let mut host = start(&[]);
    host.produce("orders", 0, batch(&["a secret"])).unwrap();
    host.holds = |request| matches!(request, StorageRequest::ReadRange { .. });
    let client = host.connect();
    let pending = host.send(client, FETCH, fetch("orders", &[(0, 0)]));
    host.remove_records("orders", 0, 1);
    host.advance(10 * CHECK_INTERVAL_MS);
    assert!(is_stored(&host, "a secret"));
    host.release();
    assert!(!is_stored(&host, "a secret"));
    assert!(fetched(&host.response(pending)).unwrap().is_empty());
}

#[test]
fn a_broker_with_new_records_takes_no_checkpoints_for_deleted_ones() {
    let mut host = start(&[("retention.ms", "1")]);
    for _ in 0..10 {
        produce_at(&mut host, &[START_MS]);
        host.advance(CHECK_INTERVAL_MS);
    }
    assert_eq!(host.log_range("orders", 0), 10..10);
    assert_eq!(host.created("checkpoints/"), [""; 0]);
}

#[test]
fn a_producer_expires_after_a_day_however_seldom_retention_is_checked() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let mut config = config();
    config.retention_check_interval_ms = 7 * DAY_MS;
    let mut host = Host::with_orders(config);
    let producer = host.start_producer(None);
    host.produce_as(producer, 0, "a").unwrap();
    for (ms, count) in [(DAY_MS - 1, 1), (ALL_VISITED_MS + 1, 0)] {
        host.advance(ms);
        let response = host.request(0, describe_producers("orders", &[0]));
        assert_eq!(response.topics[0].partitions[0].active_producers.len(), count);
    }
}

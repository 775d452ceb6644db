//! What the compaction of many partitions costs, and what happens when it cannot keep up.

use crate::client::{PRODUCE, batch, produced};
use crate::compaction::{EAGER, keyed, read_from};
use crate::copies::{
    CHECK_INTERVAL_MS, REST_MS, damage_value, is_get, objects_with, produce_all, quick_config,
    stores_during,
};
use crate::events::events;
use crate::growth::read_cost;
use crate::host::{Host, config};
use crate::slow_gets::SlowGets;
use crate::stored_log::encode_batch;
use crate::topic_client::{ALTER_CONFIGS, set_configs};
use kafka_coordination::producer::{BatchHeader, Compression};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{BrokerConfig, Import, StorageRequest};
use kafka_coordination::{Clock as _, ErrorCode, Timestamp, TopicId, TopicPartition};
use std::ops::Range;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// 64 partitions get a record of 1 kB each 100 ms, half of them in each write, over `keys(partition)` keys.
/// The broker has the config of `diskless`. `COMPACTION_SCALE` divides the keys, the sizes and the
/// intervals, by 10 unless it is set. The rate of the batches and the time of a get stay.
fn check_keeping_up(keys: fn(usize) -> usize) {
    const PARTITIONS: usize = 64;
    const WRITE_INTERVAL_MS: i64 = 50;
    let scale: u8 = std::env::var("COMPACTION_SCALE").map_or(10, |it| it.parse().unwrap());
    let mut config = config();
    config.retention_check_interval_ms = 10_000 / i64::from(scale);
    config.checkpoint_writes /= u64::from(scale);
    config.queued_bytes_max /= usize::from(scale);
    config.write_bytes_max = (4 << 20) / usize::from(scale);
    let mut host = Host::new(config);
    let segment_ms = (MINUTE_MS / i64::from(scale)).to_string();
    host.add_topic(
        "orders",
        PARTITIONS.try_into().unwrap(),
        &[EAGER[0], ("segment.ms", &segment_ms)],
    );
    let producer = host.connect();
    let mut storage = SlowGets::new(&mut host, (64 << 20) / usize::from(scale));

    let keys = |partition| keys(partition) / usize::from(scale);
    let value = "v".repeat(1_000);
    let update = |host: &Host, key: usize| {
        keyed(BatchHeader::new(host.clock.timestamp()), &[&format!("{key:04}={value}")])
    };
    let batch_bytes = update(&host, 0).len();
    let table_bytes = (0..PARTITIONS).map(keys).sum::<usize>() * batch_bytes;
    let interval_writes = usize::try_from(host.config.checkpoint_writes).unwrap();
    let limit = 3 * table_bytes + 4 * interval_writes * PARTITIONS / 2 * batch_bytes;
    // A quarter of an hour.
    let writes = 18_000 / usize::from(scale);
    let mut peak = 0;
    for write in 0..writes {
        let batches = (write % 2..PARTITIONS).step_by(2).map(|partition| {
            ("orders", partition.try_into().unwrap(), update(&host, write / 2 % keys(partition)))
        });
        let request = produce_all(batches);
        produced(&host.call(producer, PRODUCE, request)).unwrap();
        storage.advance(&mut host, WRITE_INTERVAL_MS);
        peak = peak.max(host.store.values().map(Bytes::len).sum());
    }
    let costs = storage.costs;
    let produced_bytes = writes * PARTITIONS / 2 * batch_bytes;
    println!(
        "a table of {table_bytes} bytes, a store of up to {peak}, and {writes} writes with {produced_bytes}: {costs:?}"
    );
    assert!(peak <= limit, "{peak} bytes for a table of {table_bytes}");
    // A round that reads its batches where they were written takes 64 gets for each write, less those of the cache.
    assert!(2 * costs.gets <= 5 * writes, "{costs:?}");
    // Each batch is written, gathered and compacted.
    assert!(2 * costs.written_bytes <= 7 * produced_bytes, "{costs:?}");
}

mod compaction_keeps_up_with_slow_gets {
    use super::check_keeping_up;

    #[test]
    fn if_all_partitions_are_due_together() {
        check_keeping_up(|_| 2_000);
    }

    #[test]
    fn if_they_are_due_one_after_the_other() {
        check_keeping_up(|partition| 1_370 + 20 * partition);
    }
}

const PARTITIONS: i32 = 3;
const WRITES: usize = 40;

/// Each write has a batch of `kept`, and one for each partition of `orders`, which has four keys.
fn with_shared_writes(config: BrokerConfig, configs: &[(&str, &str)], padding: usize) -> Host {
    let mut host = Host::new(config);
    host.add_topic("orders", PARTITIONS, configs);
    host.add_topic("kept", 1, &[]);
    write_shared(&mut host, 0..WRITES, padding);
    host.requests.clear();
    host
}

fn write_shared(host: &mut Host, offsets: Range<usize>, padding: usize) {
    let header = BatchHeader::new(host.clock.timestamp());
    for offset in offsets {
        let updates = (0..PARTITIONS).map(|partition| {
            let update = format!("{}={partition} {offset:02}{}", offset % 4, ".".repeat(padding));
            ("orders", partition, keyed(header, &[&update]))
        });
        // This keeps the write live.
        let kept = batch(&[&format!("kept {offset:02}{}", ".".repeat(1_000 + padding))]);
        host.request(PRODUCE, produce_all(updates.chain([("kept", 0, kept)])));
    }
}

/// The last four values of each partition are those before `end_offset`. Returns how many values there are.
fn check_tables(host: &mut Host, end_offset: usize) -> usize {
    let counts = (0..PARTITIONS).map(|partition| {
        let values = host.fetch("orders", partition, 0).unwrap();
        let last = (end_offset - 4..end_offset).map(|offset| format!("{partition} {offset:02}"));
        assert!(values.ends_with(&last.collect::<Vec<_>>()), "{values:?}");
        values.len()
    });
    counts.sum()
}

fn gets(host: &Host) -> usize {
    read_cost(host, &host.store).0
}

#[test]
fn each_write_is_read_once_for_all_partitions_and_only_their_small_new_batches_are_gathered() {
    let mut host = with_shared_writes(quick_config(), &EAGER, 0);
    for end_offset in [WRITES, 2 * WRITES] {
        host.advance(CHECK_INTERVAL_MS);
        // Each round reads its new batches twice, and the earlier ones once.
        assert_eq!(gets(&host), WRITES + if end_offset == WRITES { 2 * 3 } else { 3 * 3 });
        assert_eq!(check_tables(&mut host, end_offset), 12);
        assert_eq!(objects_with(&host.store, "kept 39").len(), 1);
        // A new broker does not know which writes are copies.
        host.reload();
        write_shared(&mut host, end_offset..end_offset + WRITES, 0);
        host.requests.clear();
    }

    let mut host = with_shared_writes(quick_config(), &EAGER, 64 << 10);
    host.advance(CHECK_INTERVAL_MS);
    assert!(gets(&host) >= 2 * 3 * WRITES, "large batches are written once more");
}

#[test]
fn batches_are_gathered_only_for_a_round_and_only_once() {
    let mut host = with_shared_writes(quick_config(), &EAGER[..1], 0);
    host.add_topic("eager", 1, &EAGER);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(gets(&host), 0);
    for start in [WRITES, 2 * WRITES] {
        write_shared(&mut host, start..start + WRITES, 0);
        host.produce("eager", 0, batch(&["due"])).unwrap();
        host.requests.clear();
        host.advance(CHECK_INTERVAL_MS);
        let writes = if start == WRITES { 2 * WRITES } else { WRITES };
        assert!((writes..writes + 5).contains(&gets(&host)), "{}", gets(&host));
        assert_eq!(objects_with(&host.store, "2 39").len(), 2);
    }
}

fn gatherings_of_next_check(host: &mut Host) -> usize {
    let events = events(|| host.advance(CHECK_INTERVAL_MS));
    events.iter().filter(|it| it.starts_with("DEBUG new batches are gathered")).count()
}

#[test]
fn writes_with_only_one_partition_are_not_gathered() {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &EAGER);
    let header = BatchHeader::new(host.clock.timestamp());
    for _ in 0..WRITES {
        host.produce("orders", 0, keyed(header, &["key=value"])).unwrap();
    }
    assert_eq!(gatherings_of_next_check(&mut host), 0);
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["value"]);
}

#[test]
fn a_gathering_holds_only_as_many_batches_as_the_queue() {
    // The batches of `orders` have about 1.2 MB.
    for (queued_bytes_max, gatherings) in [(2_000_000, 1), (700_000, 2)] {
        let mut config = quick_config();
        config.queued_bytes_max = queued_bytes_max;
        let mut host = with_shared_writes(config, &EAGER, 10_000);
        assert_eq!(gatherings_of_next_check(&mut host), gatherings);
    }
}

#[test]
fn the_batches_of_a_topic_that_gets_the_policy_later_are_gathered_too() {
    let mut host = with_shared_writes(quick_config(), &[], 0);
    host.add_topic("eager", 1, &EAGER);
    host.produce("eager", 0, batch(&["due"])).unwrap();
    host.advance(CHECK_INTERVAL_MS);
    host.request(ALTER_CONFIGS, set_configs("orders", &EAGER));
    host.requests.clear();
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(gets(&host), WRITES + 2 * 3);
}

#[test]
fn a_crash_at_any_request_of_a_gathering_with_several_copies_loses_nothing() {
    let mut config = quick_config();
    config.write_bytes_max = 4_000;
    let mut host = with_shared_writes(config, &EAGER, 0);
    let stores = stores_during(&mut host, REST_MS);
    assert!(gets(&host) < 2 * WRITES);
    for request in &host.requests {
        if let StorageRequest::Create { name, buffers, .. } = request {
            let bytes: usize = buffers.iter().map(Bytes::len).sum();
            assert!(bytes <= 4_000 || !name.starts_with("journal/"), "{name} has {bytes} bytes");
        }
    }
    for store in stores {
        let mut next = Host::unloaded(quick_config(), store);
        next.clock.set_timestamp(host.clock.timestamp());
        next.poll();
        check_tables(&mut next, WRITES);
        assert_eq!(next.fetch("kept", 0, 0).unwrap().len(), WRITES);
        next.config = host.config.clone();
        next.reload();
        next.advance(CHECK_INTERVAL_MS);
        assert_eq!(check_tables(&mut next, WRITES), 12);
    }
}

#[test]
fn a_gathering_goes_on_after_a_failure_of_the_storage() {
    let mut host = with_shared_writes(quick_config(), &EAGER, 0);
    host.holds = is_get;
    host.advance(CHECK_INTERVAL_MS);
    // The first 16 writes fail for good before the next check, and are then set aside.
    for _ in 0..9 {
        host.fail_held().unwrap();
        host.advance(CHECK_INTERVAL_MS / 10);
    }
    host.release();
    host.requests.clear();
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(gets(&host), WRITES - 16 + 2 * 3 * (16 + 1));
    assert_eq!(check_tables(&mut host, WRITES), 12);
}

#[test]
fn a_round_leaves_the_batches_after_its_check_to_the_next() {
    let mut host = with_shared_writes(quick_config(), &EAGER, 0);
    host.holds = is_get;
    host.advance(CHECK_INTERVAL_MS);
    write_shared(&mut host, WRITES..WRITES + 4, 0);
    host.release();
    assert_eq!(check_tables(&mut host, WRITES + 4), 24);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(check_tables(&mut host, WRITES + 4), 12);
}

fn warnings_of_backlog(work: impl FnOnce()) -> usize {
    events(work).iter().filter(|it| it.starts_with("WARN compaction is behind")).count()
}

#[test]
fn the_broker_warns_each_ten_minutes_for_as_long_as_compaction_is_that_far_behind() {
    let mut config = quick_config();
    config.retention_check_interval_ms = MINUTE_MS;
    // The round of the first partition hangs, or the gathering for all.
    for writes in [2, WRITES] {
        let mut host = Host::new(config.clone());
        host.add_topic("orders", PARTITIONS, &EAGER);
        host.add_topic("kept", 1, &[]);
        write_shared(&mut host, 0..writes, 0);
        host.holds = is_get;
        host.advance(MINUTE_MS);
        for (minutes, warnings) in [(9, 0), (1, 1), (9, 0), (1, 1)] {
            assert_eq!(warnings_of_backlog(|| host.advance(minutes * MINUTE_MS)), warnings);
        }
        host.release();
        // These partitions are due at each check, and each round catches up.
        let steady = || {
            for offset in writes..writes + 30 {
                write_shared(&mut host, offset..offset + 1, 0);
                host.advance(MINUTE_MS);
            }
        };
        assert_eq!(warnings_of_backlog(steady), 0);
    }
}

#[test]
fn compaction_that_catches_up_at_each_of_its_rare_checks_is_not_behind() {
    let mut config = quick_config();
    config.retention_check_interval_ms = 10 * MINUTE_MS;
    let mut host = with_shared_writes(config, &EAGER, 0);
    for offset in WRITES..WRITES + 3 {
        write_shared(&mut host, offset..offset + 1, 0);
        assert_eq!(warnings_of_backlog(|| host.advance(10 * MINUTE_MS)), 0);
    }
}

/// A partition that needs about twenty rounds, one each minute.
fn with_short_rounds() -> Host {
    let mut config = quick_config();
    config.retention_check_interval_ms = MINUTE_MS;
    // A round maps about 20 keys.
    config.queued_bytes_max = 1;
    let mut host = Host::new(config);
    host.add_topic("orders", 1, &EAGER);
    let records: Vec<_> = (0..400).map(|key| format!("{key}=value")).collect();
    let records: Vec<_> = records.iter().map(String::as_str).collect();
    host.produce("orders", 0, keyed(BatchHeader::new(host.clock.timestamp()), &records)).unwrap();
    host.produce("orders", 0, batch(&["last"])).unwrap();
    host
}

#[test]
fn the_broker_warns_if_short_rounds_each_leave_more_batches_behind() {
    let mut host = with_short_rounds();
    assert_eq!(warnings_of_backlog(|| host.advance(11 * MINUTE_MS)), 1);
}

/// An operator would delete the records up to the offset that a warning names.
#[test]
fn the_warning_names_a_failed_batch_only_until_it_can_be_read() {
    let mut host = with_short_rounds();
    let (name, intact) = damage_value(&mut host.store, "value");
    host.advance(5 * MINUTE_MS);
    host.store.insert(name, intact);
    let events = events(|| host.advance(17 * MINUTE_MS));
    let warnings = events.iter().filter(|it| it.starts_with("WARN compaction is behind"));
    let names_batch: Vec<_> = warnings.map(|it| it.contains("failed_offset")).collect();
    assert_eq!(names_batch, [true, false]);
}

/// A compacted partition of many groups, whose last batch is damaged. Also returns that write as it was.
fn with_damaged_table() -> (Host, (String, Bytes)) {
    let mut config = quick_config();
    config.write_bytes_max = 300;
    config.retention_check_interval_ms = 10_000;
    let mut host = Host::new(config);
    host.add_topic("orders", 1, &[("cleanup.policy", "compact,delete"), EAGER[1], EAGER[2]]);
    let write = |host: &mut Host, value: &str, keys: Range<usize>| {
        for key in keys {
            let record = format!("{key}={value} {key:02}");
            let header = BatchHeader::new(host.clock.timestamp());
            host.produce("orders", 0, keyed(header, &[&record])).unwrap();
        }
    };
    write(&mut host, "old", 0..30);
    host.advance(HOUR_MS);
    let intact = damage_value(&mut host.store, "old 29");
    write(&mut host, "new", 25..55);
    host.advance(HOUR_MS);
    (host, intact)
}

#[test]
fn beside_a_damaged_batch_each_attempt_of_an_idle_broker_costs_one_get() {
    let (mut host, (name, intact)) = with_damaged_table();
    host.requests.clear();
    let warnings = warnings_of_backlog(|| host.advance(HOUR_MS));
    assert!(host.requests.iter().all(is_get), "{} puts", host.created("").len());
    // A move tries the write too, once the round has replaced its other batches.
    assert!((5..=12).contains(&gets(&host)), "{} gets", gets(&host));
    assert_eq!(warnings, 6);
    assert_eq!(read_from(&mut host, 0), Err(ErrorCode::CorruptMessage));

    host.store.insert(name, intact);
    host.advance(11 * MINUTE_MS);
    assert_eq!(read_from(&mut host, 0).unwrap().len(), 55);
}

#[test]
fn compaction_goes_on_at_once_when_a_damaged_batch_is_deleted() {
    let (mut host, _) = with_damaged_table();
    host.produce("orders", 0, keyed(BatchHeader::new(host.clock.timestamp()), &["25=newest"]))
        .unwrap();
    host.requests.clear();
    while !host.requests.iter().any(is_get) {
        host.advance(10_000);
    }
    host.remove_records("orders", 0, 30);
    host.advance(10_000);
    assert_eq!(read_from(&mut host, 30).unwrap().len(), 30);
}

#[test]
fn a_batch_that_the_cleaner_cannot_decode_is_tried_once_a_day() {
    let header = BatchHeader {
        compression: Compression::Gzip,
        count: 1,
        ..BatchHeader::new(Timestamp::from_millis(0))
    };
    let garbage = encode_batch(&header, &[0xff; 40]);
    let mut import = Import::new("cluster", 0, Timestamp::from_millis(0));
    import.add_topic("orders", TopicId::from_u128(7), 1, EAGER).unwrap();
    import.add_batches(&TopicPartition::new("orders", 0), &garbage).unwrap();
    let mut host = Host::open(config(), import.finish().unwrap().into_iter().collect()).unwrap();
    let events = events(|| host.advance(HOUR_MS));
    assert!(events.iter().any(|it| it.contains("failed_offset=0 ")), "{events:?}");
    for (hours, is_tried) in [(22, false), (2, true)] {
        host.requests.clear();
        host.advance(hours * HOUR_MS);
        assert_eq!(gets(&host) > 0, is_tried);
    }
}

//! Compaction. The tests of `log` check the cleaner's own rules.

use crate::client::{
    FETCH, PRODUCE, batch, committed_batches, error, fetch, metadata, next_offset,
};
use crate::copies::{
    CHECK_INTERVAL_MS, REST_MS, damage_value, is_get, objects_with, produce_all, quick_config,
    stores_during, write_mixed,
};
use crate::events::events;
use crate::growth::read_cost;
use crate::host::{Host, START_MS};
use crate::rebuilds::without_index;
use crate::stored_log::{self, OwnedRecord, encode_batch, header_for};
use crate::topic_client::set_configs;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::fetch_response::PartitionData;
use kafka_coordination::wire::standalone::BrokerConfig;
use kafka_coordination::{Clock as _, ErrorCode, Timestamp};
use std::collections::BTreeMap;

/// With these, each check compacts all that is new.
pub(crate) const EAGER: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "1"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "5000"),
];

fn start(config: BrokerConfig, configs: &[(&str, &str)]) -> Host {
    let mut host = Host::new(config);
    host.add_topic("orders", 1, configs);
    host
}

/// A batch with records such as `key=value`. Without `=` a record is a tombstone.
pub(crate) fn keyed(header: BatchHeader, records: &[&str]) -> Bytes {
    let records = records.iter().map(|it| match it.split_once('=') {
        Some((key, value)) => (key.as_bytes(), Some(value.as_bytes())),
        None => (it.as_bytes(), None),
    });
    encode_records(header, records).unwrap().into()
}

/// Writes a batch for each record.
pub(crate) fn update(host: &mut Host, records: &[&str]) {
    for record in records {
        let header = BatchHeader::new(host.clock.timestamp());
        host.produce("orders", 0, keyed(header, &[record])).unwrap();
    }
}

fn visible(data: &PartitionData) -> Vec<(i64, String)> {
    let mut found = Vec::new();
    for batch in committed_batches(data) {
        for record in batch.records().unwrap().map(Result::unwrap) {
            let parts: Vec<_> =
                record.key.into_iter().chain(record.value).map(String::from_utf8_lossy).collect();
            found.push((
                batch.header().base_offset + i64::from(record.offset_delta),
                parts.join("="),
            ));
        }
    }
    found
}

fn fetch_committed(host: &mut Host, offset: i64) -> PartitionData {
    let request = fetch("orders", &[(0, offset)]).with_isolation_level(1);
    host.request(FETCH, request).responses.remove(0).partitions.remove(0)
}

/// What a consumer with `read_committed` gets from `offset` on, each record as `offset key=value`.
pub(crate) fn read_from(host: &mut Host, offset: i64) -> Result<Vec<String>, ErrorCode> {
    let mut records = Vec::new();
    let mut position = Some(offset);
    while let Some(offset) = position {
        let data = fetch_committed(host, offset);
        if data.error_code != 0 {
            return Err(error(data.error_code));
        }
        records.extend(visible(&data).into_iter().map(|(at, record)| format!("{at} {record}")));
        position = next_offset(&data);
    }
    Ok(records)
}

pub(crate) fn read(host: &mut Host) -> Vec<String> {
    read_from(host, 0).unwrap()
}

/// The table that a consumer restores.
fn restore(host: &mut Host) -> BTreeMap<String, String> {
    let mut table = BTreeMap::new();
    for line in read(host) {
        let (_, record) = line.split_once(' ').unwrap();
        match record.split_once('=') {
            Some((key, value)) => table.insert(key.to_owned(), value.to_owned()),
            None => table.remove(record),
        };
    }
    table
}

#[test]
fn only_topics_with_the_policy_are_compacted() {
    for (configs, count) in [(&EAGER[1..], 2), (&EAGER, 1)] {
        let mut host = start(quick_config(), configs);
        update(&mut host, &["a=1", "a=2"]);
        host.advance(REST_MS);
        assert_eq!(read(&mut host).len(), count);
    }
}

#[test]
fn the_last_record_of_each_key_stays_at_its_offset() {
    let mut host = start(quick_config(), &EAGER);
    update(&mut host, &["a=secret", "b=1", "a=2", "c=1", "c=2"]);
    host.clock.advance(10);
    let header = BatchHeader::new(host.clock.timestamp());
    host.produce("orders", 0, keyed(header, &["a=3", "c=3", "a=4"])).unwrap();
    host.advance(CHECK_INTERVAL_MS);
    // The second load replays the copy, and the third finds its rows in a checkpoint.
    for rest_ms in [0, REST_MS, 0] {
        assert_eq!(read(&mut host), ["1 b=1", "6 c=3", "7 a=4"]);
        assert_eq!(read_from(&mut host, 3).unwrap(), ["6 c=3", "7 a=4"]);
        assert_eq!(host.log_range("orders", 0), 0..8);
        assert_eq!(host.broker.stats().indexed_batches, 2);
        assert_eq!([START_MS, START_MS + 1].map(|time| host.look_up("orders", 0, time).0), [1, 6]);
        host.advance(rest_ms);
        host.reload();
    }
    assert_eq!(objects_with(&host.store, "secret"), [""; 0]);
    host.requests.clear();
    host.advance(REST_MS);
    assert!(!host.requests.iter().any(is_get), "a start does not compact again");
}

#[test]
fn with_five_keys_a_restore_reads_no_more_after_ten_times_the_history() {
    let [short, long] = [300, 3_000].map(|records| {
        let mut config = quick_config();
        config.checkpoint_writes = 200;
        config.retention_check_interval_ms = 60_000;
        let mut host = start(config, &EAGER[..1]);
        for index in 0..records {
            update(&mut host, &[&format!("key {}={index:04}", index % 5)]);
            host.advance(host.config.retention_check_interval_ms / 100);
        }
        host.reload();
        host.requests.clear();
        assert_eq!(restore(&mut host)["key 4"], format!("{:04}", records - 1));
        read_cost(&host, &host.store)
    });
    println!("the gets and bytes of a restore: {short:?}, then {long:?}");
    assert!(long.0 <= short.0 && long.1 <= short.1, "{short:?} {long:?}");
}

#[test]
fn a_few_new_batches_wait_for_more_or_for_segment_ms() {
    let mut host = start(quick_config(), &[EAGER[0], ("segment.ms", "120000")]);
    update(&mut host, &["a=1"; 63]);
    host.advance(60_000);
    assert_eq!(read(&mut host).len(), 63);
    update(&mut host, &["a=2"]);
    host.advance(CHECK_INTERVAL_MS);
    update(&mut host, &["a=3", "a=4"]);
    host.advance(120_000);
    assert_eq!(read(&mut host), ["63 a=2", "64 a=3", "65 a=4"]);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(read(&mut host), ["65 a=4"]);
}

#[test]
fn many_new_batches_wait_for_a_minute_from_their_write_whatever_their_timestamps() {
    let large = format!("a={}", "v".repeat(600_000));
    for records in [&["a=1"; 64][..], &[large.as_str(); 2]] {
        for skew_ms in [-3_000_000, 0, 3_000_000] {
            let mut host = start(quick_config(), &EAGER[..1]);
            let header = BatchHeader::new(host.clock.timestamp().saturating_add(skew_ms));
            for record in records {
                host.produce("orders", 0, keyed(header, &[record])).unwrap();
            }
            host.advance(60_000 - CHECK_INTERVAL_MS);
            assert_eq!(host.broker.stats().indexed_batches, records.len());
            host.advance(CHECK_INTERVAL_MS);
            assert_eq!(host.broker.stats().indexed_batches, 1);
        }
    }
}

#[test]
fn batches_that_fill_segment_bytes_do_not_wait() {
    let mut host = start(quick_config(), &[EAGER[0], ("segment.bytes", "1048576")]);
    update(&mut host, &[format!("a={}", "v".repeat(600_000)).as_str(); 2]);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.broker.stats().indexed_batches, 1);
}

#[test]
fn a_batch_whose_timestamps_are_far_apart_is_compacted() {
    let record = |(offset, (key, timestamp)): (i64, (&str, i64))| OwnedRecord {
        offset,
        timestamp,
        key: Some(key.into()),
        value: Some("1".into()),
        headers: Vec::new(),
    };
    let records = (0..).zip([("a", 0), ("b", i64::MIN + 1), ("c", START_MS)]).map(record);
    let records: Vec<_> = records.collect();
    let header = header_for(&records);
    let mut host = start(quick_config(), &EAGER);
    let batch = encode_batch(&header, &stored_log::encode_records(&header, &records));
    host.produce("orders", 0, batch.into()).unwrap();
    update(&mut host, &["a", "d=1", "d=2"]);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(read(&mut host), ["1 b=1", "2 c=1", "3 a", "5 d=2"]);
}

#[test]
fn the_lag_of_a_write_time_in_the_future_counts_from_when_it_is_first_seen() {
    let mut host =
        start(quick_config(), &[&EAGER[..], &[("min.compaction.lag.ms", "10000")]].concat());
    let now = host.clock.timestamp();
    host.clock.set_timestamp(Timestamp::from_millis(2 * START_MS));
    host.produce("orders", 0, keyed(BatchHeader::new(now), &["a=1", "a=2"])).unwrap();
    host.clock.set_timestamp(now);
    host.advance(10_000);
    assert_eq!(read(&mut host).len(), 2);
    host.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!(read(&mut host), ["1 a=2"]);
}

#[test]
fn a_record_stays_for_min_compaction_lag_ms() {
    let mut host =
        start(quick_config(), &[&EAGER[..], &[("min.compaction.lag.ms", "10000")]].concat());
    update(&mut host, &["a=1", "a=2"]);
    host.advance(9_000);
    update(&mut host, &["a=3", "a=4"]);
    assert_eq!(read(&mut host).len(), 4);
    host.advance(9_000);
    assert_eq!(read(&mut host), ["1 a=2", "2 a=3", "3 a=4"]);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(read(&mut host), ["3 a=4"]);
}

#[test]
fn a_tombstone_stays_for_delete_retention_ms() {
    let mut host = start(quick_config(), &EAGER);
    update(&mut host, &["a=1", "a"]);
    for second in 1..=6 {
        update(&mut host, &["b=1"]);
        host.advance(CHECK_INTERVAL_MS);
        assert_eq!(read(&mut host)[0] == "1 a", second < 6, "{second}");
        host.reload();
    }
    assert_eq!(read(&mut host), ["7 b=1"]);
}

/// Writes `a=committed`, an aborted `a=aborted`, and `b=1`.
pub(crate) fn abort_an_update(host: &mut Host) {
    update(host, &["a=committed"]);
    let mut producer = host.start_producer(Some("writer"));
    let mut request = producer.produce("orders", 0, 0, "");
    request.topic_data[0].partition_data[0].records =
        Some(keyed(producer.header(0), &["a=aborted"]));
    host.request(PRODUCE, request);
    host.end_transaction(&mut producer, false);
    update(host, &["b=1"]);
}

#[test]
fn aborted_records_go_and_an_open_transaction_hides_nothing() {
    let mut host = start(quick_config(), &EAGER);
    abort_an_update(&mut host);
    update(&mut host, &["key=old"]);
    let mut producer = host.start_producer(Some("open"));
    host.produce_as(producer, 0, "new").unwrap();
    host.advance(CHECK_INTERVAL_MS);
    host.reload();
    assert_eq!(read(&mut host), ["0 a=committed", "3 b=1", "4 key=old"]);
    host.end_transaction(&mut producer, true);
    host.advance(REST_MS);
    for _ in 0..2 {
        assert_eq!(read(&mut host), ["0 a=committed", "3 b=1", "5 key=new"]);
        assert_eq!(fetch_committed(&mut host, 0).aborted_transactions, Some(Vec::new()));
        host.reload();
    }
    assert_eq!(objects_with(&host.store, "aborted"), [""; 0]);
}

#[test]
fn a_fetch_does_not_get_old_batches_with_new_aborted_transactions() {
    for rounds in 1..=2 {
        let mut host = start(quick_config(), &EAGER);
        abort_an_update(&mut host);
        let client = host.connect();
        host.holds = is_get;
        let pending = host.send(client, FETCH, fetch("orders", &[(0, 0)]).with_isolation_level(1));
        host.holds = |_| false;
        // The first round removes the record, and the second its entry in the transaction index.
        for _ in 0..rounds {
            update(&mut host, &["b=2"]);
            host.advance(CHECK_INTERVAL_MS);
        }
        host.release();
        let data = host.response(pending).responses.remove(0).partitions.remove(0);
        let records: Vec<_> = visible(&data).into_iter().map(|(_, record)| record).collect();
        let expected: &[_] = if rounds == 1 { &["a=committed", "b=1"] } else { &[] };
        assert_eq!(
            (data.error_code, records),
            (0, expected.iter().map(|it| (*it).to_owned()).collect())
        );
    }
}

#[test]
fn a_retry_is_detected_after_its_records_are_compacted() {
    let mut host = start(quick_config(), &EAGER);
    let producer = host.start_producer(None);
    for sequence in 0..8 {
        host.produce_as(producer, sequence, "v").unwrap();
    }
    host.advance(REST_MS);
    host.reload();
    assert_eq!(read(&mut host), ["7 key=v"]);
    assert_eq!(host.broker.stats().indexed_batches, 5);
    assert_eq!(host.produce_as(producer, 3, "v"), Ok(3));
}

/// A partition whose round takes many steps. `gone` is deleted, and its tombstone has expired.
fn with_long_round() -> Host {
    let mut config = quick_config();
    config.write_bytes_max = 300;
    let configs =
        [("cleanup.policy", "compact,delete"), EAGER[1], EAGER[2], ("delete.retention.ms", "0")];
    let mut host = start(config, &configs);
    update(&mut host, &["gone=first value"]);
    abort_an_update(&mut host);
    for index in 0..20 {
        update(&mut host, &[&format!("key {}=value {index:02}", index % 7)]);
    }
    update(&mut host, &["gone", "last=1"]);
    host
}

#[test]
fn a_crash_at_any_request_of_a_round_leaves_the_same_table() {
    let mut host = with_long_round();
    let table = restore(&mut host);
    let mut stores = stores_during(&mut host, CHECK_INTERVAL_MS);
    update(&mut host, &["last=1"]);
    stores.extend(stores_during(&mut host, REST_MS));
    assert!(stores.len() > 30);
    for store in stores {
        let mut next = Host::unloaded(quick_config(), store);
        next.clock.set_timestamp(host.clock.timestamp());
        next.poll();
        assert_eq!(restore(&mut next), table);
        next.config = host.config.clone();
        next.reload();
        for _ in 0..2 {
            update(&mut next, &["last=1"]);
            next.advance(CHECK_INTERVAL_MS);
        }
        assert_eq!(restore(&mut next), table);
        assert_eq!(read(&mut next).len(), table.len());
    }
}

#[test]
fn a_damaged_batch_ends_the_round_so_no_deleted_key_returns() {
    let mut host = with_long_round();
    let table = restore(&mut host);
    let (name, intact) = damage_value(&mut host.store, "first value");
    let events = events(|| {
        for _ in 0..5 {
            update(&mut host, &["last=1"]);
            host.advance(CHECK_INTERVAL_MS);
        }
    });
    assert_eq!(
        events.iter().filter(|it| it.contains("cannot be compacted")).count(),
        1,
        "{events:?}"
    );
    assert!(read_from(&mut host, 1).unwrap().contains(&"25 gone".into()));
    host.store.insert(name, intact);
    host.advance(10 * REST_MS);
    assert_eq!(restore(&mut host), table);
    assert_eq!(objects_with(&host.store, "first value"), [""; 0]);
}

#[test]
fn after_half_a_round_a_compacted_batch_does_not_return_for_its_lost_replacement() {
    let mut config = quick_config();
    config.write_bytes_max = 3_000;
    let mut host = start(config, &EAGER);
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    // This batch is a group of its own.
    update(&mut host, &[&format!("first={}", "v".repeat(3_000))]);
    // The other topic keeps this write.
    let old = keyed(BatchHeader::new(host.clock.timestamp()), &["a=deleted", "b=replacement"]);
    let other = batch(&[&"k".repeat(1_000)]);
    host.request(PRODUCE, produce_all([("orders", 0, old), ("kept", 0, other)]));
    update(&mut host, &["a"]);
    host.advance(CHECK_INTERVAL_MS);
    let [source, copy] = objects_with(&host.store, "replacement").try_into().unwrap();
    host.store.remove(&copy);

    // The next round replaces the first group, and fails at the second.
    update(&mut host, &["c=1"]);
    host.advance(CHECK_INTERVAL_MS);
    write_mixed(&mut host, 0..60);
    assert!(host.store.contains_key(&source));
    let mut host = Host::open(quick_config(), without_index(&host.store)).unwrap();
    assert_eq!(host.fetch("orders", 0, 1), Err(ErrorCode::CorruptMessage));
}

#[test]
fn records_that_are_deleted_during_a_round_do_not_return() {
    for gets in 0.. {
        let mut host = with_long_round();
        host.holds = is_get;
        host.advance(CHECK_INTERVAL_MS);
        for _ in 0..gets {
            host.release_one(0);
        }
        if host.held.is_empty() {
            assert!(gets > 40);
            return;
        }
        host.remove_records("orders", 0, 20);
        host.release();
        update(&mut host, &["last=1"]);
        host.advance(CHECK_INTERVAL_MS);
        host.reload();
        assert_eq!(host.log_range("orders", 0), 20..28);
        let records = read_from(&mut host, 20).unwrap();
        assert_eq!([&records[0], &records[4]], ["20 key 1=value 15", "24 key 5=value 19"]);
        assert!(!records.contains(&"26 last=1".into()));
    }
}

#[test]
fn a_round_ends_with_the_policy_of_its_topic() {
    let mut host = with_long_round();
    let records = read(&mut host);
    host.holds = is_get;
    host.advance(CHECK_INTERVAL_MS);
    assert!(!host.held.is_empty());
    let request = set_configs("orders", &[("cleanup.policy", "delete")]);
    assert_eq!(host.request(1, request).responses[0].error_code, 0);
    host.release();
    host.advance(REST_MS);
    assert_eq!(read(&mut host), records);
}

#[test]
fn retention_applies_beside_compaction() {
    let configs =
        [("cleanup.policy", "compact,delete"), EAGER[1], EAGER[2], ("retention.ms", "10000")];
    let mut host = start(quick_config(), &configs);
    update(&mut host, &["a=1", "b=1", "c=1"]);
    host.advance(5_000);
    update(&mut host, &["a=2", "c=2"]);
    host.advance(5_000);
    assert_eq!(read(&mut host), ["1 b=1", "3 a=2", "4 c=2"]);
    host.advance(CHECK_INTERVAL_MS);
    host.reload();
    assert_eq!(host.log_range("orders", 0), 2..5);
    assert_eq!(read_from(&mut host, 2).unwrap(), ["3 a=2", "4 c=2"]);
    host.advance(5_000);
    assert_eq!(host.log_range("orders", 0), 5..5);
}

#[test]
fn steady_retention_does_not_end_each_round_that_outlasts_a_check() {
    let configs =
        [("cleanup.policy", "compact,delete"), EAGER[1], EAGER[2], ("retention.ms", "3000")];
    let mut host = start(quick_config(), &configs);
    host.holds = is_get;
    let mut has_compacted = false;
    for second in 0..20 {
        update(&mut host, &[&format!("key {second}=1"), "a=1", "a=2"]);
        host.advance(CHECK_INTERVAL_MS);
        // Each pass of a round over its batches takes until the next check.
        for _ in 0..host.held.len() {
            host.release_one(0);
        }
        let offsets = host.log_range("orders", 0);
        has_compacted |=
            offsets.start > 30 && host.broker.stats().indexed_batches < offsets.count();
    }
    assert!(has_compacted);
}

#[test]
fn a_round_reads_each_batch_twice_and_none_of_an_open_transaction() {
    let mut host = start(quick_config(), &EAGER);
    // The last of these directly precedes the transaction, and so waits for its end.
    update(&mut host, &["a=1", "a=2", "b=1", "c=1"]);
    let producer = host.start_producer(Some("open"));
    host.produce_as(producer, 0, "new").unwrap();
    host.requests.clear();
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(read_cost(&host, &host.store).0, 2 * 3);
}

#[test]
fn removed_batches_take_no_room_in_the_store() {
    let [short, long] = [10, 200].map(|records| {
        let mut host = start(quick_config(), &EAGER);
        update(&mut host, &vec!["a=old"; records]);
        update(&mut host, &["a=latest"]);
        host.advance(REST_MS);
        let [copy] = objects_with(&host.store, "latest").try_into().unwrap();
        host.store[&copy].len()
    });
    // Larger offsets take more bytes.
    assert!(long <= short + 20, "{short} {long}");
}

#[test]
fn later_checkpoints_have_nothing_of_a_compacted_topic_that_is_deleted() {
    let mut host = start(quick_config(), &EAGER);
    let id = host.request(12, metadata("orders")).topics[0].topic_id;
    let has_topic = |host: &Host| {
        let mut checkpoints = host.store.iter().filter(|it| it.0.starts_with("checkpoints/"));
        checkpoints.any(|it| it.1.windows(16).any(|bytes| bytes == id.as_bytes()))
    };
    update(&mut host, &["a=1", "a=2"]);
    host.advance(REST_MS);
    assert!(has_topic(&host));
    host.remove_topic("orders");
    // These writes cause further checkpoints.
    host.add_topic("other", 1, &[]);
    for _ in 0..10 {
        host.produce("other", 0, batch(&[&"v".repeat(5_000)])).unwrap();
    }
    assert!(!has_topic(&host));
}

#[cfg(feature = "codecs")]
#[test]
fn a_compressed_batch_is_compressed_anew() {
    use kafka_coordination::producer::Compression;
    let mut host = start(quick_config(), &EAGER);
    for _ in 0..2 {
        host.produce("orders", 0, crate::lookups::timed_batch(&[START_MS; 3], true)).unwrap();
    }
    host.advance(CHECK_INTERVAL_MS);
    let records = fetch_committed(&mut host, 0).records.unwrap();
    let headers = crate::client::batches(&records).map(|it| *it.header());
    let found: Vec<_> = headers.map(|it| (it.last_offset(), it.count, it.compression)).collect();
    assert_eq!(found, [(5, 1, Compression::Gzip)]);
}

#[cfg(feature = "codecs")]
#[test]
fn a_round_that_needs_several_turns_at_the_codec_does_not_wait_between_them() {
    let configs = [("compression.type", "gzip"), ("max.message.bytes", "20000000")];
    let mut host = start(quick_config(), &[&EAGER[..], &configs].concat());
    // Two of these take a turn.
    let large = format!("a={}", "v".repeat(16 << 20));
    update(&mut host, &[&large, &large, "a=1"]);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.broker.stats().indexed_batches, 1);
}

#[cfg(feature = "codecs")]
#[test]
fn a_record_above_128_mib_is_refused_with_the_policy_and_compacted_if_it_is_stored_already() {
    use kafka_coordination::broker::RecordCodec as _;
    use kafka_coordination::codecs::Codecs;
    use kafka_coordination::producer::{Compression, RecordBatch};
    let mut host = start(quick_config(), &[]);
    let records = [(&b"a"[..], Some(&vec![0; 128 << 20][..])), (b"b", Some(b"1"))];
    let plain = encode_records(BatchHeader::new(host.clock.timestamp()), records).unwrap();
    let plain = RecordBatch::read(&plain).unwrap();
    let compressed = Codecs::new(1 << 30).encode(&plain, Compression::Gzip).unwrap();
    let header = BatchHeader { compression: Compression::Gzip, ..*plain.header() };
    let large = Bytes::from(encode_batch(&header, &compressed));
    host.produce("orders", 0, large.clone()).unwrap();

    host.request(crate::topic_client::ALTER_CONFIGS, set_configs("orders", &EAGER));
    update(&mut host, &["a", "b=2"]);
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(host.broker.stats().indexed_batches, 2);
    assert_eq!(read(&mut host), ["2 a", "3 b=2"]);
    assert_eq!(host.produce("orders", 0, large), Err(ErrorCode::MessageTooLarge));
}

//! The store that `crates/diskless` of 0.1.2 wrote. The index in its checkpoint has no times.

use crate::host::{Host, config};
use crate::lookups::Model;
use crate::upgrades::{VERSION_1, released_store};
use kafka_coordination::Timestamp;
use kafka_coordination::wire::kafka_protocol::messages::MetadataRequest;
use kafka_coordination::wire::standalone::BrokerConfig;

const DAY_MS: i64 = 24 * 3_600_000;
/// Twice a plain record and two transactions with their markers, and one record of an open transaction.
const RECORDS: i64 = 2 * 5 + 1;

/// Also returns the name of its topic.
fn open(config: BrokerConfig) -> (Host, String) {
    let mut host = Host::open(config, released_store(VERSION_1)).unwrap();
    let topics = host.request(12, MetadataRequest::default().with_topics(None)).topics;
    (host, topics[0].name.as_ref().unwrap().to_string())
}

fn with_default(name: &str, value: &str) -> BrokerConfig {
    let mut config = config();
    config.topic_defaults.insert(name.into(), value.into());
    config
}

#[test]
fn a_lookup_by_time_reads_the_batches_without_a_time() {
    let (mut host, topic) = open(config());
    let model = Model::fetch(&mut host, &topic);
    assert_eq!(host.log_range(&topic, 0), 0..RECORDS);
    model.check(&mut host, &topic, 1);
    host.reload();
    model.check(&mut host, &topic, 1);
}

/// The same, with a retention of one day, at a time after its oldest record.
fn open_after(age_ms: i64) -> (Host, String) {
    let (mut host, topic) = open(config());
    let oldest = Model::fetch(&mut host, &topic).timestamps.into_iter().min().unwrap();
    host.clock.set_timestamp(Timestamp::from_millis(oldest + age_ms));
    host.config = with_default("retention.ms", &DAY_MS.to_string());
    host.reload();
    (host, topic)
}

#[test]
fn retention_reads_the_times_that_the_index_lacks() {
    for (age_ms, start_offset) in [(DAY_MS / 2, 0), (100 * 365 * DAY_MS, RECORDS)] {
        let (mut host, topic) = open_after(age_ms);
        host.advance(2 * host.config.retention_check_interval_ms);
        assert_eq!(host.log_range(&topic, 0).start, start_offset);
    }
}

#[test]
fn a_batch_whose_time_cannot_be_read_is_not_old() {
    let (mut host, topic) = open_after(100 * 365 * DAY_MS);
    // It has the first record.
    host.store.remove(&format!("journal/{:020}", 3)).unwrap();
    host.reload();
    host.advance(2 * host.config.retention_check_interval_ms);
    assert_eq!(host.log_range(&topic, 0).start, 0);
    host.requests.clear();
    host.advance(host.config.retention_check_interval_ms);
    assert_eq!(host.requests.len(), 1, "a check does not read the batches after it");
}

#[test]
fn a_batch_without_a_time_expires_by_size() {
    let (mut host, topic) = open(with_default("retention.bytes", "1"));
    host.advance(host.config.retention_check_interval_ms);
    host.reload();
    assert_eq!(host.log_range(&topic, 0).count(), 1);
}

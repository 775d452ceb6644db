//! What a broker without clients and faults makes of a run's last store, and what that costs.

use super::audit::{audit, end_transactions, fetch_committed, open};
use super::ledger::{Ledger, TopicState};
use super::policy::Policy;
use super::records::records;
use crate::client::{batch, batches, committed_batches};
use crate::copies::is_get;
use crate::dice::Dice;
use crate::host::{Host, Store, config};
use crate::slow_gets::SlowGets;
use crate::topic_client::{ALTER_CONFIGS, set_configs};
use kafka_coordination::Clock as _;
use kafka_coordination::wire::bytes::Bytes;
use std::collections::BTreeSet;

/// A round takes three gets after each other, or two more for each 16 writes that it reads.
const CATCH_UP_MS: i64 = 20_000;
const HOUR_MS: i64 = 3_600_000;

/// Compaction catches up while gets take time, and an idle broker then spends little on lasting damage.
pub(super) fn check_compaction(store: Store, ledger: &Ledger, dice: &Dice) {
    let mut ledger = ledger.clone();
    // No timestamp of a compacted topic is in the future then.
    ledger.set_time(ledger.latest_time() + 1_000);
    let mut first = open(store, ledger.time).unwrap();
    end_transactions(&mut first, &mut ledger);
    let mut tables = ledger.topics.clone();
    tables.retain(|it| it.policy == Policy::Compact && it.state == TopicState::Live);
    for table in &tables {
        let request = set_configs(table.name, &[("min.cleanable.dirty.ratio", "0")]);
        assert_eq!(first.request(ALTER_CONFIGS, request).responses[0].error_code, 0);
    }
    let batch_count = first.broker.stats().indexed_batches;
    let stored_bytes: usize = first.store.values().map(Bytes::len).sum();

    let mut config = config();
    config.compacts_topics = true;
    let mut host = Host::unloaded(config, first.store);
    // The markers above are then older than `segment.ms`.
    host.clock.set_timestamp(first.clock.timestamp().saturating_add(1_000));
    let mut storage = SlowGets::new(&mut host, 0);
    host.poll();
    storage.advance(&mut host, CATCH_UP_MS);
    host.release();
    let costs = storage.costs;
    // A batch may be moved, gathered, and then read twice and written by its round.
    assert!(costs.gets <= 4 * batch_count, "{costs:?} for {batch_count} batches");
    assert!(costs.written_bytes <= 3 * stored_bytes, "{costs:?} for {stored_bytes} bytes");
    // A get also has the bytes between its batches, so each round may read all of them twice.
    let rounds = tables.iter().map(|it| it.partitions.unsigned_abs() as usize).sum::<usize>() + 1;
    assert!(
        costs.read_bytes <= 2 * (1 + rounds) * stored_bytes,
        "{costs:?} for {stored_bytes} bytes"
    );
    for table in &tables {
        for partition in 0..table.partitions {
            check_compacted(&mut host, table.name, partition);
        }
    }
    ledger.set_time(host.clock.timestamp().as_millis());
    audit(host.store.clone(), &ledger, dice);
    check_lasting_damage(&mut host, dice);
}

/// The partition has no aborted record, and no key twice.
fn check_compacted(host: &mut Host, topic: &str, partition: i32) {
    let data = fetch_committed(host, topic, partition, 0);
    assert_eq!(data.error_code, 0);
    let all = batches(data.records.as_deref().unwrap_or_default());
    let count: i32 = all.filter(|it| !it.header().is_control).map(|it| it.header().count).sum();
    let committed = committed_batches(&data);
    let keys: BTreeSet<_> = committed.iter().flat_map(records).map(|(_, it)| it.key).collect();
    assert_eq!(count.try_into(), Ok(keys.len()), "{topic} {partition} is not compacted");
}

/// Flips a bit in a batch of `table`, and makes that partition due.
fn check_lasting_damage(host: &mut Host, dice: &Dice) {
    let fetched = fetch_committed(host, "table", 0, 0).records.unwrap_or_default();
    // Another partition can have a marker or an empty batch with the same bytes.
    let unique = batches(&fetched).filter(|it| it.header().count > 0 && !it.header().is_control);
    let stored: Vec<_> = unique.map(|it| it.bytes()).collect();
    if stored.is_empty() {
        return;
    }
    let target = dice.pick(&stored);
    for object in host.store.values_mut() {
        if let Some(at) = object.windows(target.len()).position(|it| it == target) {
            let mut bytes = object.to_vec();
            bytes[at + target.len() - 1] ^= 1;
            *object = bytes.into();
        }
    }
    host.produce("table", 0, batch(&["due"])).unwrap();
    // Retention, moves and the checkpoints for their deletions come to an end.
    host.advance(2 * HOUR_MS);
    host.requests.clear();
    host.advance(HOUR_MS);
    // Each ten minutes a round tries that batch, and a move may try its write.
    let requests = &host.requests;
    assert!(requests.iter().all(is_get) && (6..=12).contains(&requests.len()), "{requests:?}");
}

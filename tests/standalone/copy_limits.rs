//! Which batches are worth a copy or a merge, and how many one copy takes.

use crate::client::{PRODUCE, batch, produce};
use crate::compaction::{EAGER, keyed, read_from};
use crate::copies::{CHECK_INTERVAL_MS, kept, objects_with, produce_all, quick_config};
use crate::host::Host;
use crate::merges::{delete_later_batch, gets_of_fetch};
use kafka_coordination::Clock as _;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::standalone::BrokerConfig;

/// What a batch counts as, beside its bytes.
const ROW_BYTES: usize = 200;
/// How many batches a merge takes at least.
const RUN: usize = 16;
const LIVE_BYTES: usize = 500;

fn start(config: BrokerConfig) -> Host {
    let mut host = Host::new(config);
    host.add_topic("busy", 1, &[]);
    host.add_topic("kept", 2, &[]);
    host
}

/// Writes a batch of `kept` with `LIVE_BYTES` and this value, and one of `busy`. Returns the write's name.
fn write_padded(host: &mut Host, value: &str, padding: usize) -> String {
    let live = batch(&[&format!("{value:.<width$}", width = LIVE_BYTES - 73)]);
    assert_eq!(live.len(), LIVE_BYTES);
    let dead = batch(&[&"d".repeat(padding)]);
    host.request(PRODUCE, produce_all([("busy", 0, dead), ("kept", 0, live)]));
    objects_with(&host.store, value).remove(0)
}

/// Whether a check copies a write of this size, of which `LIVE_BYTES` are live. It follows those of `earlier`.
fn is_copied(size: usize, earlier: fn(&mut Host)) -> bool {
    let with_padding = |padding| {
        let mut host = start(quick_config());
        earlier(&mut host);
        let name = write_padded(&mut host, "newest", padding);
        (host.store[&name].len(), name, host)
    };
    let other_bytes = with_padding(1_000).0 - 1_000;
    let (actual, name, mut host) = with_padding(size - other_bytes);
    assert_eq!(actual, size);
    host.remove_topic("busy");
    host.advance(CHECK_INTERVAL_MS);
    objects_with(&host.store, "newest") != [name]
}

#[test]
fn in_a_store_that_is_mostly_live_a_write_is_copied_if_less_than_a_twelfth_of_it_is() {
    let live = |host: &mut Host| {
        host.produce("kept", 1, batch(&[&"v".repeat(10 * LIVE_BYTES)])).unwrap();
    };
    assert!(!is_copied(12 * LIVE_BYTES, live));
    assert!(is_copied(12 * LIVE_BYTES + 1, live));
}

#[test]
fn in_a_store_that_is_mostly_dead_a_write_is_copied_if_less_than_half_of_it_is_live() {
    let dead = |host: &mut Host| {
        write_padded(host, "older", 4 * LIVE_BYTES);
    };
    assert!(!is_copied(2 * LIVE_BYTES, dead));
    assert!(is_copied(2 * LIVE_BYTES + 1, dead));
}

/// Deletes a batch that is newer than all others, and waits for the merges of the next check.
fn merge(host: &mut Host) {
    delete_later_batch(host);
    host.advance(host.config.retention_check_interval_ms);
}

#[test]
fn a_run_is_merged_if_it_is_in_more_than_two_writes_and_fits_into_a_copy() {
    let cost = RUN * (ROW_BYTES + batch(&["kept 000"]).len());
    for (writes, write_bytes_max, gets) in [(2, cost, 2), (3, cost, 1), (3, cost - 1, 3)] {
        let mut config = quick_config();
        config.write_bytes_max = write_bytes_max;
        let mut host = start(config);
        for values in kept(0..RUN).chunks(RUN.div_ceil(writes)) {
            let client = host.connect();
            for value in values {
                host.receive(client, PRODUCE, produce("kept", 0, batch(&[value])));
            }
            host.poll();
        }
        assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), writes);
        merge(&mut host);
        assert_eq!(gets_of_fetch(&mut host, "kept", 0, 0), gets, "{writes} {write_bytes_max}");
    }
}

#[test]
fn the_smallest_batches_are_merged_first_however_many_they_are() {
    let mut config = quick_config();
    // That allows 500 bytes, so a pass ends after its first run.
    config.retention_check_interval_ms = 1;
    let mut host = start(config);
    for (partition, count, bytes) in [(0, RUN, 100), (1, 4 * RUN, 1)] {
        for _ in 0..count {
            host.produce("kept", partition, batch(&[&"v".repeat(bytes)])).unwrap();
        }
    }
    merge(&mut host);
    assert_eq!(
        [0, 1].map(|partition| gets_of_fetch(&mut host, "kept", partition, 0)),
        [RUN, 3 * RUN + 1]
    );
}

#[test]
fn small_partitions_share_the_copies_of_their_compaction_up_to_the_size_of_a_write() {
    let mut config = quick_config();
    // That is room for three of the batches.
    config.write_bytes_max = 4_000;
    let mut host = Host::new(config);
    host.add_topic("orders", 12, &EAGER);
    for partition in 0..12 {
        host.produce("orders", partition, batch(&["old", &"v".repeat(1_000)])).unwrap();
    }
    host.advance(CHECK_INTERVAL_MS);
    let sources = objects_with(&host.store, "old");
    let copies = objects_with(&host.store, "vvvvvvvv").into_iter();
    let copies = copies.filter(|name| !sources.contains(name));
    let batches: Vec<_> = copies.map(|name| host.store[&name].len() / 1_000).collect();
    assert_eq!(batches, [3; 4]);
}

#[test]
fn the_size_of_a_large_batch_does_not_count_as_growth_of_its_compaction() {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &[&EAGER[..], &[("max.message.bytes", "100000000")]].concat());
    // That is more than half of what a copy may grow by.
    let large = format!("large={}", "v".repeat(64 << 20));
    for record in [&large, "a=1", "a=2"] {
        let header = BatchHeader::new(host.clock.timestamp());
        host.produce("orders", 0, keyed(header, &[record])).unwrap();
    }
    host.advance(CHECK_INTERVAL_MS);
    assert_eq!(read_from(&mut host, 1).unwrap(), ["2 a=2"]);
}

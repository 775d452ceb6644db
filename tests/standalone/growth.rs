//! What a store costs as it grows older, for a busy topic with a short retention beside a trickle that is kept.

use crate::client::{EARLIEST, FETCH, PRODUCE, batch_with, fetch, next_offset, text};
use crate::coordinator_client::{OFFSET_COMMIT, offset_commit};
use crate::copies::produce_all;
use crate::host::{Host, Store, config};
use kafka_coordination::Clock as _;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{ConnectionId, StorageRequest};
use std::collections::BTreeMap;
use std::ops::Range;

const WRITE_INTERVAL_MS: i64 = 50;
const CHECK_INTERVAL_MS: i64 = 5_000;
const BUSY_BYTES: usize = 1_000;
const PARTITIONS: i32 = 4;
const TRICKLES: i32 = 10;
const TRICKLE: (&str, i32, usize) = ("trickle", 0, 10);
/// A prime, so that the store is checked in each phase of retention and of the checkpoints.
const STORE_CHECK_WRITES: usize = 73;
const SHORT: Retention = ("retention.ms", "2000");
const UNLIMITED: Retention = ("retention.ms", "-1");

type Retention = (&'static str, &'static str);
/// For each batch of a write: its topic, its partition and the size of its value.
type Write = Vec<(&'static str, i32, usize)>;

struct Traffic {
    host: Host,
    producer: ConnectionId,
    consumer: ConnectionId,
    /// The size of the writes with the clients' batches, and that of all others in the journal.
    produced_bytes: usize,
    copied_bytes: usize,
    /// The size of each batch of a partition, by offset.
    sizes: BTreeMap<(&'static str, i32), Vec<usize>>,
}

impl Traffic {
    fn new(busy: Retention, others: Retention) -> Self {
        let mut config = config();
        config.retention_check_interval_ms = CHECK_INTERVAL_MS;
        let mut host = Host::new(config);
        host.add_topic("busy", PARTITIONS, &[busy]);
        host.add_topic("large", 1, &[others]);
        host.add_topic("trickle", TRICKLES, &[others]);
        let (producer, consumer) = (host.connect(), host.connect());
        Self { host, producer, consumer, produced_bytes: 0, copied_bytes: 0, sizes: [].into() }
    }

    fn take_written_bytes(&mut self) -> usize {
        let sizes = self.host.requests.drain(..).map(|request| match request {
            StorageRequest::Create { name, buffers, .. } if name.starts_with("journal/") => {
                buffers.iter().map(Bytes::len).sum()
            }
            _ => 0,
        });
        sizes.sum()
    }

    /// One write, and the pause after it.
    fn write(&mut self, write: &[(&'static str, i32, usize)]) {
        let header = BatchHeader::new(self.host.clock.timestamp());
        let batches = write.iter().map(|&(topic, index, bytes)| {
            let batch = batch_with(header, &[&"v".repeat(bytes)]);
            self.sizes.entry((topic, index)).or_default().push(batch.len());
            (topic, index, batch)
        });
        let request = produce_all(batches);
        self.host.call(self.producer, PRODUCE, request);
        self.produced_bytes += self.take_written_bytes();
        self.host.advance(WRITE_INTERVAL_MS);
        self.copied_bytes += self.take_written_bytes();
    }

    /// The same, with the commit of an offset whose metadata has this size.
    fn write_with_commit(&mut self, write: &[(&'static str, i32, usize)], bytes: usize) {
        let mut request = offset_commit("group", "trickle", 0, 0);
        request.topics[0].partitions[0].committed_metadata = Some(text(&"m".repeat(bytes)));
        let pending = self.host.receive(self.consumer, OFFSET_COMMIT, request);
        self.write(write);
        assert_eq!(self.host.response(pending).topics[0].partitions[0].error_code, 0);
    }

    fn stored_bytes(&self) -> usize {
        self.host.store.values().map(Bytes::len).sum()
    }

    /// Checks the store against three times the live bytes, plus the journal of four checkpoint intervals.
    fn check_store(&mut self, writes: usize) {
        let mut live = 0;
        for (&(topic, index), sizes) in &self.sizes {
            let start = usize::try_from(self.host.look_up(topic, index, EARLIEST).0).unwrap();
            live += sizes[start..].iter().sum::<usize>();
        }
        let interval = usize::try_from(self.host.config.checkpoint_writes).unwrap();
        let journal = 4 * interval * self.produced_bytes / writes;
        let stored = self.stored_bytes();
        assert!(stored <= 3 * live + journal, "{stored} bytes for {live}, after {writes} writes");
    }

    /// The gets of a new broker for the records of `trickle` in these partitions, each read by itself.
    fn cold_read(&mut self, partitions: Range<i32>) -> usize {
        self.host.reload();
        self.host.requests.clear();
        for index in partitions {
            let mut offset = 0;
            while offset < self.sizes[&("trickle", index)].len().try_into().unwrap() {
                let mut request = fetch("trickle", &[(index, offset)]);
                request.topics[0].partitions[0].partition_max_bytes = 1 << 20;
                let response = self.host.request(FETCH, request);
                offset = next_offset(&response.responses[0].partitions[0]).unwrap();
            }
        }
        read_cost(&self.host, &self.host.store).0
    }
}

/// The gets and the bytes of the reads since the requests were cleared.
pub(crate) fn read_cost(host: &Host, store: &Store) -> (usize, usize) {
    let sizes = host.requests.iter().filter_map(|request| match request {
        StorageRequest::Read { name, .. } => Some(store.get(name).map_or(0, Bytes::len)),
        StorageRequest::ReadRange { range, .. } => Some(range.len()),
        _ => None,
    });
    (sizes.clone().count(), sizes.sum())
}

/// Checks the store, the copies and a cold read of the trickle's first `partitions`. `writes` has the writes
/// up to and with the next record of these. `GROWTH_RECORDS` sets the number of records.
fn check_trickle(busy: Retention, partitions: i32, writes: fn(i32) -> Vec<Write>) {
    /// The bytes of copies level off once each partition has had its first long run, of 512 batches.
    const EARLY_RECORDS: i32 = 2_000;
    let records = std::env::var("GROWTH_RECORDS").map_or(4_000, |it| it.parse().unwrap());
    let mut traffic = Traffic::new(busy, UNLIMITED);
    let mut early = (0, 0);
    let mut count = 0;
    for record in 1..=records {
        for write in writes(record) {
            traffic.write(&write);
            count += 1;
            if count % STORE_CHECK_WRITES == 0 {
                traffic.check_store(count);
            }
        }
        if record == EARLY_RECORDS {
            early = (traffic.copied_bytes, traffic.produced_bytes);
        }
    }
    let late = (traffic.copied_bytes, traffic.produced_bytes);
    let stored = traffic.stored_bytes();
    let gets = traffic.cold_read(0..partitions);
    println!("{stored} bytes are stored; {gets} gets; copied and produced: {early:?}, {late:?}");
    // That is 200 for 20,000 records. The newest records take gets however few the others are.
    assert!(gets <= 100 + usize::try_from(records).unwrap() / 200, "{gets}");
    assert!(2 * late.0 * early.1 <= 3 * early.0 * late.1, "{early:?} {late:?}");
    let of_trickle = traffic.sizes.iter().filter(|it| it.0.0 == "trickle").flat_map(|it| it.1);
    assert!(late.0 <= 3 * of_trickle.sum::<usize>(), "other topics are copied too: {late:?}");
}

mod a_trickle_stays_cheap {
    use super::{BUSY_BYTES, SHORT, TRICKLE, TRICKLES, check_trickle};

    const BUSY: (&str, i32, usize) = ("busy", 0, BUSY_BYTES);
    const LARGE: (&str, i32, usize) = ("large", 0, 5_000);

    #[test]
    fn beside_busy_batches() {
        check_trickle(SHORT, 1, |_| vec![vec![BUSY, TRICKLE]]);
    }

    #[test]
    fn in_writes_of_its_own() {
        check_trickle(SHORT, 1, |record| match record % 4 {
            0 => vec![vec![BUSY], vec![TRICKLE]],
            _ => vec![vec![TRICKLE]],
        });
    }

    #[test]
    fn in_some_writes_of_its_own_beside_a_retention_by_size() {
        check_trickle(("retention.bytes", "20000"), 1, |record| match record % 2 {
            0 => vec![vec![BUSY, TRICKLE]],
            _ => vec![vec![TRICKLE]],
        });
    }

    #[test]
    fn beside_small_busy_batches() {
        check_trickle(SHORT, 1, |_| vec![vec![("busy", 0, 100), TRICKLE]]);
    }

    #[test]
    fn beside_busy_batches_of_very_different_sizes() {
        check_trickle(SHORT, 1, |record| {
            vec![vec![("busy", 0, if record % 8 == 0 { 50_000 } else { 500 }), TRICKLE]]
        });
    }

    #[test]
    fn beside_a_large_kept_topic_in_other_writes() {
        check_trickle(SHORT, 1, |record| match record % 10 {
            0 => vec![vec![LARGE; 4], vec![("busy", 0, 500), TRICKLE]],
            _ => vec![vec![("busy", 0, 500), TRICKLE]],
        });
    }

    #[test]
    fn beside_a_large_kept_topic_in_the_same_writes() {
        check_trickle(SHORT, 1, |_| vec![vec![BUSY, TRICKLE, LARGE]]);
    }

    #[test]
    fn with_three_partitions() {
        check_trickle(SHORT, 3, |record| vec![vec![("busy", 0, 300), ("trickle", record % 3, 10)]]);
    }

    #[test]
    fn beside_other_trickles() {
        check_trickle(SHORT, 1, |record| {
            let others = (1..TRICKLES).filter(|index| (record + index) % 3 == 0);
            vec![others.map(|index| ("trickle", index, 10)).chain([BUSY, TRICKLE]).collect()]
        });
    }
}

#[test]
fn a_start_reads_no_more_after_ten_times_as_many_batches_have_expired() {
    let [short, long] = [1, 10].map(|writes_per_record| {
        let mut traffic = Traffic::new(SHORT, UNLIMITED);
        let busy: Vec<_> = (0..PARTITIONS).map(|index| ("busy", index, BUSY_BYTES / 4)).collect();
        for _ in 0..500 {
            traffic.write(&[&busy[..], &[TRICKLE]].concat());
            for _ in 1..writes_per_record {
                traffic.write(&busy);
            }
        }
        let mut host = traffic.host;
        host.advance(10 * CHECK_INTERVAL_MS);
        let store = host.store.clone();
        host.requests.clear();
        host.reload();
        assert_eq!(host.broker.stats().indexed_batches, 500);
        read_cost(&host, &store)
    });
    println!("the gets and bytes of a start: {short:?}, then {long:?}");
    // The numbers of later writes take more bytes.
    assert!(long.0 <= short.0 + 2 && 4 * long.1 <= 5 * short.1, "{short:?} {long:?}");
}

#[test]
fn a_busy_topic_is_not_merged_because_others_differ_from_it() {
    for (retention, is_purged) in
        [(("retention.bytes", "100000"), false), (("retention.ms", "20000"), true)]
    {
        let mut traffic = Traffic::new(retention, UNLIMITED);
        for count in 0..1_500 {
            traffic.write(&[("busy", count % PARTITIONS, BUSY_BYTES)]);
            // Until its first batches expire, it looks like a topic that is kept.
            if count == 600 {
                traffic.produced_bytes = 0;
                traffic.copied_bytes = 0;
            }
            // Kafka Streams does this to its repartition topics.
            if is_purged && count % 100 == 0 {
                traffic.write(&[TRICKLE]);
                traffic.host.remove_records("trickle", 0, -1);
            }
        }
        let Traffic { produced_bytes, copied_bytes, .. } = traffic;
        assert!(10 * copied_bytes <= produced_bytes, "{copied_bytes} for {produced_bytes}");
    }
}

/// Checks the store, and that copies add at most one in `parts` bytes to the journal.
fn check_one_retention(retention: Retention, parts: usize, write: impl Fn(&mut Traffic)) {
    let mut traffic = Traffic::new(retention, retention);
    for count in 1..=2_000 {
        write(&mut traffic);
        if count % STORE_CHECK_WRITES == 0 {
            traffic.check_store(count);
        }
    }
    let Traffic { produced_bytes, copied_bytes, .. } = traffic;
    println!("{retention:?}: {copied_bytes} bytes are copied for {produced_bytes}");
    assert!(parts * copied_bytes <= produced_bytes, "{copied_bytes} for {produced_bytes}");
}

mod with_one_retention_copies_add {
    use super::{BUSY_BYTES, PARTITIONS, Retention, TRICKLE, UNLIMITED, check_one_retention};
    use crate::dice::Dice;
    use crate::seed::seed;

    const BY_TIME: Retention = ("retention.ms", "20000");
    const BY_SIZE: Retention = ("retention.bytes", "150000");

    #[test]
    fn a_tenth_for_partitions_of_one_rate() {
        let dice = Dice::new(seed());
        for retention in [BY_TIME, BY_SIZE, UNLIMITED] {
            check_one_retention(retention, 10, |traffic| {
                let all = (0..PARTITIONS).map(|index| ("busy", index)).chain([("trickle", 0)]);
                let some = all.filter(|_| !dice.one_in(4));
                let sized = some.map(|(topic, index)| (topic, index, dice.index(BUSY_BYTES)));
                traffic.write(&sized.collect::<Vec<_>>());
            });
        }
    }

    #[test]
    fn a_tenth_for_partitions_of_different_rates() {
        for bytes in [1_000, 450] {
            check_one_retention(("retention.bytes", "50000"), 10, |traffic| {
                traffic.write(&[("busy", 0, bytes), TRICKLE]);
            });
        }
    }

    #[test]
    fn a_tenth_where_offset_commits_fill_nearly_all_of_each_write() {
        check_one_retention(UNLIMITED, 10, |traffic| traffic.write_with_commit(&[TRICKLE], 800));
    }

    /// No rule can keep this to a tenth. If 18% of each write is live, 56% of the writes have to be copied
    /// for a store of three times the live bytes. That adds 10.1%, without any header or index.
    #[test]
    fn a_sixth_where_offset_commits_fill_most_of_each_write() {
        check_one_retention(BY_TIME, 6, |traffic| traffic.write_with_commit(&[TRICKLE], 100));
    }
}

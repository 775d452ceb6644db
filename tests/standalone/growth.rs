//! What a store costs as it grows older, for a busy topic with a short retention beside a trickle that is kept.

use crate::client::{FETCH, PRODUCE, batch_with, fetch, next_offset};
use crate::copies::produce_all;
use crate::dice::Dice;
use crate::host::{Host, Store, config};
use crate::seed::seed;
use kafka_coordination::Clock as _;
use kafka_coordination::producer::BatchHeader;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{ConnectionId, StorageRequest};

const WRITE_INTERVAL_MS: i64 = 50;
const CHECK_INTERVAL_MS: i64 = 5_000;
const BUSY_BYTES: usize = 1_000;
const PARTITIONS: i32 = 4;

struct Traffic {
    host: Host,
    producer: ConnectionId,
    /// The size of the writes with produced batches, and that of all others in the journal.
    produced_bytes: usize,
    copied_bytes: usize,
}

impl Traffic {
    fn new(busy: (&str, &str), trickle: (&str, &str)) -> Self {
        let mut config = config();
        config.retention_check_interval_ms = CHECK_INTERVAL_MS;
        let mut host = Host::new(config);
        host.add_topic("busy", PARTITIONS, &[busy]);
        host.add_topic("trickle", 1, &[trickle]);
        Self { producer: host.connect(), host, produced_bytes: 0, copied_bytes: 0 }
    }

    fn beside_trickle() -> Self {
        Self::new(("retention.ms", "2000"), ("retention.ms", "-1"))
    }

    fn batch(&self, bytes: usize) -> Bytes {
        batch_with(BatchHeader::new(self.host.clock.timestamp()), &[&"v".repeat(bytes)])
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

    /// One write, with a value of some size for each of these partitions, and the pause after it.
    fn write(&mut self, partitions: &[(&str, i32, usize)]) {
        let batches =
            partitions.iter().map(|&(topic, index, bytes)| (topic, index, self.batch(bytes)));
        self.host.call(self.producer, PRODUCE, produce_all(batches));
        self.produced_bytes += self.take_written_bytes();
        self.host.advance(WRITE_INTERVAL_MS);
        self.copied_bytes += self.take_written_bytes();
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

#[test]
fn the_store_a_cold_read_and_the_copies_stay_bounded_beside_a_trickle() {
    const RECORDS: usize = 20_000;
    let mut traffic = Traffic::beside_trickle();
    let mut early = (0, 0);
    for count in 1..=RECORDS {
        traffic.write(&[("busy", 0, BUSY_BYTES), ("trickle", 0, 10)]);
        if count == RECORDS / 10 {
            early = (traffic.copied_bytes, traffic.produced_bytes);
        }
        // This meets each phase of the checks and of the checkpoints.
        if count % 37 == 0 {
            let busy = traffic.host.log_range("busy", 0).count();
            let live = busy * traffic.batch(BUSY_BYTES).len() + count * traffic.batch(10).len();
            let writes = usize::try_from(traffic.host.config.checkpoint_writes).unwrap();
            let interval = writes * traffic.produced_bytes / count;
            let stored: usize = traffic.host.store.values().map(Bytes::len).sum();
            assert!(stored <= 3 * live + 4 * interval, "{stored} bytes for {live}, after {count}");
        }
    }
    let late = (traffic.copied_bytes, traffic.produced_bytes);
    assert!(2 * late.0 * early.1 <= 3 * early.0 * late.1, "{early:?} {late:?}");

    let mut host = traffic.host;
    host.reload();
    host.requests.clear();
    let mut offset = 0;
    while offset < RECORDS.try_into().unwrap() {
        let mut request = fetch("trickle", &[(0, offset)]);
        request.topics[0].partitions[0].partition_max_bytes = 1 << 20;
        offset = next_offset(&host.request(FETCH, request).responses[0].partitions[0]).unwrap();
    }
    let (gets, _) = read_cost(&host, &host.store);
    let stored: usize = host.store.values().map(Bytes::len).sum();
    println!(
        "{stored} bytes are stored; {gets} gets; copied and produced: {early:?}, then {late:?}"
    );
    assert!(gets <= 200, "{gets}");
}

#[test]
fn a_start_reads_no_more_after_ten_times_as_many_batches_have_expired() {
    let [short, long] = [1, 10].map(|writes_per_record| {
        let mut traffic = Traffic::beside_trickle();
        let busy: Vec<_> = (0..PARTITIONS).map(|index| ("busy", index, BUSY_BYTES / 4)).collect();
        for _ in 0..500 {
            traffic.write(&[&busy[..], &[("trickle", 0, 10)]].concat());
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
fn with_one_retention_for_all_topics_copies_add_at_most_a_tenth() {
    let dice = Dice::new(seed());
    for retention in
        [("retention.ms", "20000"), ("retention.bytes", "150000"), ("retention.ms", "-1")]
    {
        let mut traffic = Traffic::new(retention, retention);
        for _ in 0..2_000 {
            let all = (0..PARTITIONS).map(|index| ("busy", index)).chain([("trickle", 0)]);
            let some = all.filter(|_| !dice.one_in(4));
            let sized = some.map(|(topic, index)| (topic, index, dice.index(BUSY_BYTES)));
            traffic.write(&sized.collect::<Vec<_>>());
        }
        let Traffic { produced_bytes, copied_bytes, .. } = traffic;
        println!("{retention:?}: {copied_bytes} bytes are copied for {produced_bytes}");
        assert!(
            10 * copied_bytes <= produced_bytes,
            "{retention:?}: {copied_bytes} for {produced_bytes}"
        );
    }
}

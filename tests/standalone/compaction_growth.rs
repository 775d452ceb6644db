//! Batches that grow when compaction compresses them anew.

use crate::client::{FETCH, batches, fetch};
use crate::compaction::{EAGER, read_from, update};
use crate::copies::{CHECK_INTERVAL_MS, quick_config};
use crate::events::warnings;
use crate::host::Host;
use crate::stored_log::encode_batch;
use kafka_coordination::broker::RecordCodec as _;
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch, encode_records};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::{Clock as _, Random as _, SeededRandom};

const PAIRS: i32 = 1_700;
const HOUR_MS: i64 = 3_600_000;

/// A small batch that takes about 48 MB without its records of the key `link`. Only they keep the other
/// records' noise within the window of gzip.
fn growing_batch(host: &Host, number: u8) -> Bytes {
    let mut random = SeededRandom::new(1);
    let byte = |_| u8::try_from(random.below(256.try_into().unwrap())).unwrap();
    let noise: Vec<_> = (0..28_000).map(byte).collect();
    let padded = [&[0; 3_000][..], &noise, &[0; 3_000]].concat();
    let keys: Vec<_> = (0..PAIRS).map(|index| format!("{number} {index}")).collect();
    let pairs =
        keys.iter().map(|key| [(&b"link"[..], Some(&*noise)), (key.as_bytes(), Some(&padded))]);
    let header = BatchHeader::new(host.clock.timestamp());
    let plain = encode_records(header, pairs.flatten().collect::<Vec<_>>()).unwrap();
    let plain = RecordBatch::read(&plain).unwrap();
    let compressed = Codecs::new(1 << 30).encode(&plain, Compression::Gzip).unwrap();
    let header = BatchHeader { compression: Compression::Gzip, ..*plain.header() };
    encode_batch(&header, &compressed).into()
}

fn record_count(host: &mut Host, offset: i64) -> i32 {
    let mut response = host.request(FETCH, fetch("orders", &[(0, offset)]));
    let records = response.responses.remove(0).partitions.remove(0).records.unwrap();
    batches(&records).next().unwrap().header().count
}

#[test]
fn batches_that_outgrow_one_copy_are_compacted_in_two_rounds_with_a_pause_between_them() {
    let mut host = Host::new(quick_config());
    host.add_topic("orders", 1, &[&EAGER[..], &[("max.message.bytes", "2000000")]].concat());
    let offsets = [0, 1, 2].map(|number| {
        let batch = growing_batch(&host, number);
        host.produce("orders", 0, batch).unwrap();
        i64::from(2 * PAIRS) * i64::from(number)
    });
    let (last, end) = (offsets[2], i64::from(6 * PAIRS));
    update(&mut host, &["link", "other=1", "other=2"]);

    let ((), logged) = warnings(|| (0..20).for_each(|_| host.advance(CHECK_INTERVAL_MS)));
    assert!(
        matches!(&logged[..], [it] if it.contains("partition=orders-0") && it.contains("no room")),
        "{logged:?}"
    );
    assert_eq!(offsets.map(|it| record_count(&mut host, it)), [PAIRS, PAIRS, 2 * PAIRS]);
    let rest = [format!("{end} link"), format!("{} other=2", end + 2)];
    assert_eq!(read_from(&mut host, end).unwrap(), rest);

    // The tombstone has outlasted `delete.retention.ms`, and still removes its values.
    host.advance(HOUR_MS);
    assert_eq!(record_count(&mut host, last), PAIRS);
    assert_eq!(read_from(&mut host, end).unwrap(), rest);
}

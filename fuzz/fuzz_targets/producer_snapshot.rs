//! Arbitrary bytes as producer snapshots: parsing neither panics nor allocates, a parsed snapshot
//! re-encodes to the same bytes, and a loaded state survives a round trip.
#![no_main]

use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    ProducerConfig, ProducerEntry, ProducerStates, Snapshot, SnapshotEntry, encode_snapshot,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    check(input);
    // Prepend a valid header, so that parsing reaches the entries, of 46 bytes each.
    let entries = input.len() / 46;
    let mut bytes = vec![0, 1, 0, 0, 0, 0];
    bytes.extend_from_slice(&u32::try_from(entries).unwrap().to_be_bytes());
    bytes.extend_from_slice(&input[..entries * 46]);
    let checksum = crc32c::crc32c(&bytes[6..]);
    bytes[2..6].copy_from_slice(&checksum.to_be_bytes());
    check(&bytes);
});

fn check(bytes: &[u8]) {
    let mut parsed = None;
    let allocations = allocation_counter::measure(|| parsed = Snapshot::parse(bytes).ok());
    assert_eq!(allocations.count_total, 0);
    let Some(snapshot) = parsed else {
        return;
    };
    let mut reencoded = Vec::new();
    encode_snapshot(snapshot.iter(), &mut reencoded);
    // An entry with a negative last offset has no batch. Re-encoding keeps its other batch fields,
    // but `ProducerStates` drops them.
    assert_eq!(reencoded, bytes);

    let mut states = ProducerStates::new(ProducerConfig::default());
    let now = Timestamp::from_millis(i64::MIN);
    if states.load_snapshot(1 << 40, snapshot.iter(), now).is_ok() {
        let entries: Vec<_> = snapshot.iter().collect();
        let producers = entries.chunk_by(|one, next| one.producer_id == next.producer_id);
        assert_eq!(states.producer_count(), producers.count());
        let mut encoded = Vec::new();
        states.encode_snapshot(&mut encoded);
        let mut reloaded = ProducerStates::new(ProducerConfig::default());
        let encoded = Snapshot::parse(&encoded).unwrap();
        reloaded.load_snapshot(1 << 40, encoded.iter(), now).unwrap();
        // The first encoding has lowered the timestamps of batches that were younger than the last.
        let mut again = Vec::new();
        reloaded.encode_snapshot(&mut again);
        assert!(Snapshot::parse(&again).unwrap().iter().eq(encoded.iter()));
        let batches = |(id, entry): (i64, &ProducerEntry)| {
            let window = entry.window().iter().map(|it| (it.last_sequence, it.last_offset));
            (SnapshotEntry::new(id, entry), window.collect::<Vec<_>>())
        };
        assert!(states.producers().map(batches).eq(reloaded.producers().map(batches)));
        assert!(states.ongoing_transactions().eq(reloaded.ongoing_transactions()));
        let exported = states.export();
        let imported = ProducerStates::import(ProducerConfig::default(), &exported).unwrap();
        assert_eq!(imported.export(), exported);
    }
}

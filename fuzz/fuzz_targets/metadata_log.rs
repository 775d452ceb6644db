//! Arbitrary bytes as records, batches and snapshots of the metadata log: decoding does not panic
//! and takes bounded memory, an error changes nothing, and a decoded record survives a round trip.
//! An image loads from its own snapshot.
#![no_main]

#[path = "../../tests/support/metadata_log.rs"]
mod metadata_log;

use kafka_coordination::metadata::record::MetadataRecord;
use kafka_coordination::metadata::{Fault, LoadError, MetadataLoader};
use libfuzzer_sys::fuzz_target;
use metadata_log::{batch, snapshot};

/// The bound on allocated bytes per input byte, in addition to the fixed `FIXED_ALLOWANCE`.
const MAX_ALLOCATED_PER_BYTE: u64 = 64;
const FIXED_ALLOWANCE: u64 = 16_384;

fuzz_target!(|input: &[u8]| {
    round_trip_record(input);
    load(input, MetadataLoader::load_batches);
    load(input, |loader, bytes| loader.load_snapshot(1, 1, bytes));
    // Split the input into length-prefixed values and wrap them in valid batches, so that decoding
    // reaches the records.
    let (mut rest, mut values) = (input, Vec::new());
    while let Some((&length, after)) = rest.split_first() {
        let (value, after) = after.split_at(after.len().min(length.into()));
        values.push([&[1], value].concat());
        rest = after;
    }
    if !values.is_empty() {
        load(&batch(0, 1, &values), MetadataLoader::load_batches);
        load(&snapshot(&values), |loader, bytes| loader.load_snapshot(1, 1, bytes));
    }
});

fn round_trip_record(value: &[u8]) {
    if let Ok((record, version)) = MetadataRecord::decode(value)
        && let Ok(encoded) = record.to_bytes(version)
    {
        let (decoded, _) = MetadataRecord::decode(&encoded).unwrap();
        assert_eq!(decoded.to_bytes(version), Ok(encoded.clone()));
    }
}

fn load(bytes: &[u8], load: fn(&mut MetadataLoader, &[u8]) -> Result<Vec<Fault>, LoadError>) {
    let (mut loader, mut is_loaded) = (MetadataLoader::new(), false);
    let memory = allocation_counter::measure(|| is_loaded = load(&mut loader, bytes).is_ok());
    assert!(
        memory.bytes_max <= MAX_ALLOCATED_PER_BYTE * bytes.len() as u64 + FIXED_ALLOWANCE,
        "{memory:?}"
    );
    let Some(update) = loader.publish() else { return };
    assert!(is_loaded, "an error has changed the image");
    let _ = (update.topics(), update.local(0), update.access_records().count());
    if let Ok(values) = update.image().snapshot_records().collect::<Result<Vec<_>, _>>() {
        assert_eq!(MetadataLoader::new().load_snapshot(1, 1, &snapshot(&values)), Ok(Vec::new()));
    }
}

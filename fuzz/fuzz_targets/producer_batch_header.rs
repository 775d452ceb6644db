//! Arbitrary bytes as record batches: parsing neither panics nor allocates, the result stays within
//! the input, and the producer state accepts or rejects each batch.
#![no_main]

use kafka_coordination::Timestamp;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::producer::{Origin, ProducerConfig, ProducerStates};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    check(input);
    // Fix up the length, magic and checksum, so that parsing reaches the records.
    if input.len() < 61 {
        return;
    }
    let mut bytes = input.to_vec();
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    check(&bytes);
});

fn check(bytes: &[u8]) {
    let mut rest = bytes;
    let mut batches = Vec::with_capacity(bytes.len() / 61);
    let memory = allocation_counter::measure(|| {
        while let Ok((batch, after)) = RecordBatch::read_first(rest) {
            assert_eq!(batch.bytes().len() + after.len(), rest.len());
            if batch.check_checksum().is_ok()
                && let Ok(records) = batch.records()
            {
                let records = records.map_while(Result::ok);
                let count = records
                    .inspect(|it| assert!(it.key.is_none_or(|key| key.len() < bytes.len())))
                    .count();
                assert!(count <= usize::try_from(batch.header().count).unwrap());
            }
            if let Ok(producer_batch) = batch.producer_batch() {
                batches.push(producer_batch);
            }
            rest = after;
        }
    });
    assert_eq!(memory.count_total, 0);
    let now = Timestamp::from_millis(0);
    let mut states = ProducerStates::new(ProducerConfig::default());
    for batch in batches {
        assert!(0 <= batch.base_offset && batch.base_offset <= batch.last_offset);
        let mut append = states.begin(Origin::Replication);
        if states.push(&mut append, &batch).is_ok() {
            states.commit(append, now).unwrap();
        }
    }
}

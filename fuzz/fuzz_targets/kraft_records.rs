//! Arbitrary bytes as control records, batches and snapshots: decoding does not panic and takes
//! bounded memory, a decoded control record survives a round trip, and a `ControlLog` that rejects
//! a batch or snapshot is unchanged.
#![no_main]

use kafka_coordination::kraft::log::{
    ControlLog, ControlMessage, ControlRecord, ControlRecordType, LeaderChangeMessage,
    MetadataBatches, SnapshotReader, VotersRecord,
};
use kafka_coordination::kraft::voters::VoterSet;
use libfuzzer_sys::fuzz_target;

/// The bound on allocated bytes per input byte, in addition to the fixed `FIXED_ALLOWANCE`.
const MAX_ALLOCATED_PER_BYTE: u64 = 64;
const FIXED_ALLOWANCE: u64 = 4_096;

fuzz_target!(|input: &[u8]| {
    let memory = allocation_counter::measure(|| check(input));
    let bound = MAX_ALLOCATED_PER_BYTE * input.len() as u64 + FIXED_ALLOWANCE;
    assert!(memory.bytes_max <= bound, "{} of {bound}", memory.bytes_max);
});

fn check(input: &[u8]) {
    check_record_values(input);
    check_batches(input);
    // Fix up the length, magic and checksum, so that decoding reaches the records.
    if let Some(mut batch) = input.get(..61).map(|_| input.to_vec()) {
        let length = u32::try_from(batch.len() - 12).unwrap();
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[16] = 2;
        let checksum = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&checksum.to_be_bytes());
        check_batches(&batch);
    }
}

fn check_record_values(input: &[u8]) {
    for type_id in 2..=6 {
        let key = ControlRecordType::from_id(type_id).unwrap().key();
        if let Ok(message) = ControlMessage::decode(&key, input)
            && let Ok(record) = message.to_record()
        {
            let mut value = Vec::new();
            record.encode_value(&mut value).unwrap();
            let decoded = ControlMessage::decode(&key, &value).unwrap();
            assert_eq!(decoded.to_record(), Ok(record));
        }
    }
    let record = VotersRecord::decode(&mut &*input).ok();
    let set = record.and_then(|record| record.to_voter_set().ok());
    assert_eq!(VoterSet::decode(&mut &*input).ok(), set);
    if let Ok(message) = LeaderChangeMessage::decode(1, &mut &*input) {
        let mut value = Vec::new();
        message.encode(1, &mut value).unwrap();
        assert_eq!(LeaderChangeMessage::decode(1, &mut &*value), Ok(message));
    }
}

fn check_batches(input: &[u8]) {
    let mut log = ControlLog::new(VoterSet::empty());
    for batch in MetadataBatches::new(input) {
        let Ok(batch) = batch else { break };
        assert!(batch.base_offset <= batch.last_offset);
        let before = log.clone();
        if log.on_batch(&batch).is_err() {
            assert_eq!(log, before);
        }
    }
    if let Ok(snapshot) = SnapshotReader::open(input)
        && let Ok(records) = snapshot.control_records()
    {
        assert!(matches!(records.first(), Some(ControlRecord::SnapshotHeader { .. })));
        assert_eq!(records.last(), Some(&ControlRecord::SnapshotFooter));
        let before = log.clone();
        if log.load_snapshot(10, records).is_err() {
            assert_eq!(log, before);
        }
    }
}

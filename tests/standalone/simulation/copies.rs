//! Tells the kinds of copies apart by their bytes, so that faults can aim at them. No check depends on this.

use kafka_coordination::wire::standalone::StorageRequest;
use std::collections::BTreeMap;

/// The frame of an object, and its kind.
const FRAME_BYTES: usize = 15;
/// A merge takes whole runs of this many rows from each partition. A move seldom does.
const RUN_ROWS: usize = 16;

fn unsigned(bytes: &mut &[u8]) -> u64 {
    let len = bytes.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let digits = bytes.split_off(..len).unwrap();
    digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
}

fn signed(bytes: &mut &[u8]) -> i64 {
    let number = unsigned(bytes);
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

/// What the request stores, if it is a copy.
pub(super) fn kind_of(request: &StorageRequest) -> Option<&'static str> {
    let StorageRequest::Create { name, buffers, .. } = request else { return None };
    let header = &mut &buffers.first().filter(|_| name.starts_with("journal/"))?[FRAME_BYTES..];
    let [_number, _epoch, _first_unstored, 2] = [(); 4].map(|()| unsigned(header)) else {
        return None;
    };
    let rows = unsigned(header) - 1;
    let mut topic = &[][..];
    let mut fields = [0_i64; 7];
    let mut counts = BTreeMap::<_, usize>::new();
    for _ in 0..rows {
        if unsigned(header) == 1 {
            topic = header.split_off(..16).unwrap();
        }
        fields = fields.map(|field| field.wrapping_add(signed(header)));
        *counts.entry((topic, fields[0])).or_default() += 1;
    }
    for _write_time in 0..rows {
        signed(header);
    }
    Some(match unsigned(header) - 1 {
        0 if counts.values().all(|count| count % RUN_ROWS == 0) => "merge",
        0 => "move",
        _ranges => "compaction",
    })
}

//! Tells the kinds of copies apart by their bytes, so that faults can aim at them. No check depends on this.

use kafka_coordination::wire::standalone::StorageRequest;
use std::collections::{BTreeMap, BTreeSet};

/// The frame of an object, and its kind.
const FRAME_BYTES: usize = 15;
const MERGED_COPIES: usize = 16;

#[derive(Default)]
pub(super) struct Copies {
    /// The last copy that had each topic id, partition and offset.
    names: BTreeMap<(Vec<u8>, i64, i64), String>,
}

fn unsigned(bytes: &mut &[u8]) -> u64 {
    let len = bytes.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let digits = bytes.split_off(..len).unwrap();
    digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
}

fn signed(bytes: &mut &[u8]) -> i64 {
    let number = unsigned(bytes);
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

impl Copies {
    /// What the request stores, if it is a copy.
    pub(super) fn kind_of(&mut self, request: &StorageRequest) -> Option<&'static str> {
        let StorageRequest::Create { name, buffers, .. } = request else { return None };
        let header = &mut &buffers.first().filter(|_| name.starts_with("journal/"))?[FRAME_BYTES..];
        let [_number, _epoch, _first_unstored, 2] = [(); 4].map(|()| unsigned(header)) else {
            return None;
        };
        let rows = unsigned(header) - 1;
        let mut topic = Vec::new();
        let mut fields = [0_i64; 7];
        let mut sources = BTreeSet::new();
        for _ in 0..rows {
            if unsigned(header) == 1 {
                topic = header.split_off(..16).unwrap().to_vec();
            }
            fields = fields.map(|field| field.wrapping_add(signed(header)));
            sources.extend(self.names.insert((topic.clone(), fields[0], fields[4]), name.clone()));
        }
        for _write_time in 0..rows {
            signed(header);
        }
        let ranges = unsigned(header) - 1;
        Some(match (ranges, sources.len()) {
            (1.., _) => "compaction",
            (_, MERGED_COPIES..) => "merge",
            _ => "move",
        })
    }
}

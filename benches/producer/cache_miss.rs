//! One load from memory whose address depends on the previous load: the unit for the cases whose
//! tables are larger than the caches.

use crate::timing::{is_measuring, measure};
use criterion::Criterion;
use kafka_coordination::{Random, SeededRandom};
use std::num::NonZeroU32;

/// About the size of a million producers.
const MEBIBYTES: usize = 160;
const LINE_BYTES: usize = 64;
const STRIDE: usize = LINE_BYTES / size_of::<u32>();

pub(crate) fn bench(criterion: &mut Criterion) {
    let name = format!("memory/dependent cache miss/{MEBIBYTES}");
    let lines = if is_measuring(&name) { (MEBIBYTES << 20) / LINE_BYTES } else { 1_000 };
    let mut next: Vec<_> = (0..(lines * STRIDE) as u32).collect();
    let mut random = SeededRandom::new(1);
    // Sattolo's shuffle, which makes one cycle through all lines.
    for line in (1..lines).rev() {
        let other = random.below(NonZeroU32::new(line as u32).expect("from 1 on"));
        next.swap(line * STRIDE, other as usize * STRIDE);
    }
    let mut index = 0;
    measure(criterion, &name, || index = std::hint::black_box(next[index as usize]));
}

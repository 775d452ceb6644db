//! The batches in memory, compared with a linear scan.

use crate::log::batches::Batches;
use crate::memory::budget::Budget;
use bytes::Bytes;
use kafka_coordination::producer::{EndMarker, MarkerKind};
use kafka_coordination::wire::producer::{BatchHeader, RecordBatch, encode_marker};
use kafka_coordination::{Random, Timestamp};
use rand_pcg::Pcg32;
use std::num::NonZeroU32;
use std::sync::Arc;

/// A batch in the model.
#[derive(Clone, Debug)]
struct ModelBatch {
    base_offset: i64,
    end_offset: i64,
    bytes: Bytes,
}

struct Model {
    random: Pcg32,
    batches: Vec<ModelBatch>,
    end: i64,
}

impl Model {
    fn random_below(&mut self, bound: usize) -> usize {
        let bound = u32::try_from(bound).ok().and_then(NonZeroU32::new).unwrap();
        self.random.below(bound) as usize
    }

    /// Generates the next batch.
    fn next_batch(&mut self) -> (Bytes, BatchHeader) {
        let offset_delta = i32::try_from(self.random_below(5)).unwrap();
        // Mostly small batches, and occasionally one that fills a chunk.
        let size = if self.random_below(50) == 0 { 70_000 } else { 1 + self.random_below(3_000) };
        let marker = EndMarker {
            kind: MarkerKind::Commit,
            coordinator_epoch: 0,
            timestamp: Timestamp::from_millis(0),
        };
        let marker = encode_marker(self.end, 0, 1, 0, marker);
        let mut header = *RecordBatch::read(&marker).unwrap().header();
        header.last_offset_delta = offset_delta;
        let bytes: Vec<_> =
            (0..=u8::MAX).cycle().skip(self.batches.len() % 256).take(size).collect();
        let bytes = Bytes::from(bytes);
        let end_offset = self.end + i64::from(offset_delta) + 1;
        let base_offset = self.end;
        self.batches.push(ModelBatch { base_offset, end_offset, bytes: bytes.clone() });
        self.end = end_offset;
        (bytes, header)
    }

    fn size(&self) -> usize {
        self.batches.iter().map(|batch| batch.bytes.len()).sum()
    }

    /// The expected result of a read: the bytes, and the offset after them.
    fn read(&self, offset: i64, until: i64, max: usize, min_one_batch: bool) -> (Vec<u8>, i64) {
        let (mut bytes, mut end) = (Vec::new(), offset);
        for batch in
            self.batches.iter().filter(|it| it.end_offset > offset && it.end_offset <= until)
        {
            if bytes.len() + batch.bytes.len() > max && !(min_one_batch && bytes.is_empty()) {
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
            end = batch.end_offset;
        }
        (bytes, end)
    }
}

fn assert_equal(batches: &Batches, model: &mut Model) {
    assert_eq!((batches.len(), batches.size()), (model.batches.len(), model.size()));
    assert_eq!(batches.end(), model.end);
    let start = model.batches.first().map_or(model.end, |batch| batch.base_offset);
    assert_eq!(batches.start(), start);

    let offset = start
        + i64::try_from(model.random_below(usize::try_from(model.end - start).unwrap() + 1))
            .unwrap();
    let ends: Vec<_> =
        model.batches.iter().map(|batch| batch.end_offset).filter(|end| *end >= offset).collect();
    let until = if ends.is_empty() { model.end } else { ends[model.random_below(ends.len())] };
    let (max, min_one_batch) = (model.random_below(200_000), model.random_below(2) == 0);
    let slice = batches.read(offset, until, max, min_one_batch);
    let (bytes, end) = model.read(offset, until, max, min_one_batch);
    assert_eq!(slice.chunks.concat(), bytes, "from {offset} until {until}, {max} bytes");
    assert_eq!((slice.size, slice.end), (bytes.len(), end));
    assert!(slice.chunks.iter().all(|chunk| !chunk.is_empty()));

    if !model.batches.is_empty() {
        let index = model.random_below(model.batches.len());
        let batch = &model.batches[index];
        assert_eq!(batches.get(index), Some(batch.bytes.clone()));
        assert_eq!(batches.index_of(batch.base_offset), index);
    }
}

#[test]
fn reads_match_the_model() {
    for seed in super::seed::seeds(4) {
        let memory = Arc::new(Budget::new(usize::MAX));
        let mut batches = Batches::new(7, &memory);
        let mut model = Model { random: Pcg32::new(seed, 0), batches: Vec::new(), end: 7 };
        for _ in 0..600 {
            match model.random_below(20) {
                0 => batches.concatenate_tail(),
                1 => {
                    let max_bytes = model.random_below(400_000);
                    batches.advance_start_offset(batches.start_for_size(max_bytes));
                    while model.size() > max_bytes && model.batches.len() > 1 {
                        model.batches.remove(0);
                    }
                }
                2 if model.batches.len() > 3 => {
                    let kept = model.batches.len() - model.random_below(3) - 1;
                    let first_removed = model.batches.drain(kept..).next().unwrap();
                    model.end = batches.end_below(first_removed.end_offset - 1);
                    assert_eq!(model.end, first_removed.base_offset);
                    batches.truncate(model.end);
                }
                _ => {
                    let (bytes, header) = model.next_batch();
                    batches.push(bytes, &header);
                }
            }
            assert_equal(&batches, &mut model);
            assert!(memory.used() >= model.size());
        }
        drop(batches);
        assert_eq!(memory.used(), 0);
    }
}

/// A read of many small batches returns few chunks, so sending them takes few system calls.
#[test]
fn small_batches_are_concatenated_into_large_chunks() {
    let mut batches = Batches::new(0, &Arc::new(Budget::new(usize::MAX)));
    let mut model = Model { random: Pcg32::new(0, 0), batches: Vec::new(), end: 0 };
    let (_, mut header) = model.next_batch();
    let count = 10_000;
    for _ in 0..count {
        header.base_offset = batches.end();
        batches.push(Bytes::from_static(&[7; 100]), &header);
    }
    let slice = batches.read(0, batches.end(), usize::MAX, true);
    let expected = count * 100 / (64 << 10) + 1;
    // The trailing batches are too few to be concatenated.
    let large = slice.chunks.iter().filter(|chunk| chunk.len() > 100).count();
    assert!((expected - 1..=expected).contains(&large), "{large} pieces");
    assert!(slice.chunks.len() - large < (64 << 10) / 100 + 1);
}

//! Combines state batches. Kafka: `PersisterStateBatchCombiner`.

use alloc::vec::Vec;

use crate::share_state::StateBatch;

/// Whether a batch may be stored.
///
/// Deviation: Kafka stores a batch that ends before it begins, and then fails later writes. It also
/// stores negative offsets and counts, and unknown states, with which no leader can load the state.
pub(super) const fn is_valid(batch: &StateBatch) -> bool {
    is_range(batch)
        && batch.first_offset >= 0
        && batch.delivery_count >= 0
        && matches!(batch.delivery_state, 0..=4)
}

/// Whether a batch can be combined. A load asks no more, or it would lose the start offset of a record
/// that Kafka or an earlier release has stored.
pub(super) const fn is_range(batch: &StateBatch) -> bool {
    batch.first_offset <= batch.last_offset && batch.last_offset < i64::MAX
}

/// Combines valid batches that are in any order and may overlap, as [`merge`] does. O(n) if they are
/// sorted and disjoint, else O(n log n).
pub(super) fn combine(batches: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    if batches.is_sorted_by(|a, b| a.last_offset < b.first_offset) {
        return merge(batches, &[], start_offset);
    }
    let (front, back) = batches.split_at(batches.len() / 2);
    merge(&combine(front, start_offset), &combine(back, start_offset), start_offset)
}

/// Merges two lists of sorted, disjoint batches, without the offsets below `start_offset` unless
/// that is -1. Equal neighbours are joined. O(n).
///
/// Each offset takes the highest delivery count, and then the highest state. The later batch does
/// not win, so writes may be repeated and reordered.
pub(super) fn merge(a: &[StateBatch], b: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    let rank = |batch: &StateBatch| (batch.delivery_count, batch.delivery_state);
    let mut lists = [a.iter().peekable(), b.iter().peekable()];
    let mut merged = Vec::<StateBatch>::new();
    let mut next_offset = if start_offset == -1 { i64::MIN } else { start_offset };
    loop {
        let heads = lists.each_mut().map(|list| {
            while list.next_if(|it| it.last_offset < next_offset).is_some() {}
            list.peek()
                .map(|&&it| StateBatch { first_offset: it.first_offset.max(next_offset), ..it })
        });
        let run = match heads {
            [None, None] => return merged,
            [Some(only), None] | [None, Some(only)] => only,
            [Some(a), Some(b)] if a.first_offset == b.first_offset => {
                let higher = if rank(&a) < rank(&b) { b } else { a };
                StateBatch { last_offset: a.last_offset.min(b.last_offset), ..higher }
            }
            [Some(a), Some(b)] => {
                let (earlier, later) =
                    if a.first_offset < b.first_offset { (a, b) } else { (b, a) };
                StateBatch {
                    last_offset: earlier.last_offset.min(later.first_offset - 1),
                    ..earlier
                }
            }
        };
        match merged.last_mut() {
            Some(last) if run.first_offset == next_offset && rank(last) == rank(&run) => {
                last.last_offset = run.last_offset;
            }
            _ => merged.push(run),
        }
        next_offset = run.last_offset + 1;
    }
}

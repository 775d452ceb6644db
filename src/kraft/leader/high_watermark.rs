//! The leader's high watermark.

use alloc::vec::Vec;

/// Returns the largest end offset that a majority of voters has reached, given each voter's end
/// offset in `offsets`. -1 means unknown. Returns `None` if no majority has a known offset.
///
/// The leader advances its high watermark to this offset only if that commits a record of its own
/// epoch: see [`Leader::high_watermark`](super::Leader::high_watermark). Reorders `offsets`, so
/// that nothing is allocated. O(voters).
///
/// ```
/// use kafka_coordination::kraft::voter_changes::majority_end_offset;
///
/// assert_eq!(majority_end_offset(&mut [20, 15, 10]), Some(15));
/// assert_eq!(majority_end_offset(&mut [20, 15, 15, 10]), Some(15));
/// assert_eq!(majority_end_offset(&mut [20, -1]), None);
/// ```
pub fn majority_end_offset(offsets: &mut [i64]) -> Option<i64> {
    let index = offsets.len() / 2;
    if index >= offsets.len() {
        return None;
    }
    let (_, &mut end, _) = offsets.select_nth_unstable_by(index, |one, other| other.cmp(one));
    (end >= 0).then_some(end)
}

/// The high watermark, with scratch space to compute it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct HighWatermark {
    epoch_start_offset: i64,
    offset: Option<i64>,
    /// The buffer that `majority_end_offset` reorders. It is reused, so that it is allocated once.
    scratch: Vec<i64>,
}

impl HighWatermark {
    /// Creates an unknown high watermark, for an epoch that starts at `epoch_start_offset`.
    pub(super) const fn new(epoch_start_offset: i64) -> Self {
        Self { epoch_start_offset, offset: None, scratch: Vec::new() }
    }

    pub(super) const fn epoch_start_offset(&self) -> i64 {
        self.epoch_start_offset
    }

    pub(super) const fn offset(&self) -> Option<i64> {
        self.offset
    }

    /// Advances the high watermark to the offset that a majority of voters has reached, if that
    /// offset is above both the high watermark and the epoch start offset. Returns the high
    /// watermark if it moved. For `offsets`, see [`majority_end_offset`].
    pub(super) fn advance(&mut self, offsets: impl Iterator<Item = i64>) -> Option<i64> {
        self.scratch.clear();
        self.scratch.extend(offsets);
        let candidate = majority_end_offset(&mut self.scratch)?;
        self.scratch.clear();
        if candidate <= self.offset.unwrap_or(self.epoch_start_offset) {
            return None;
        }
        self.offset = Some(candidate);
        self.offset
    }
}

#[cfg(test)]
mod tests {
    use super::{HighWatermark, majority_end_offset};

    #[test]
    fn without_voters_nothing_is_committed() {
        assert_eq!(majority_end_offset(&mut []), None);
    }

    #[test]
    fn the_majority_end_offset_is_the_lower_median() {
        assert_eq!(majority_end_offset(&mut [15]), Some(15));
        assert_eq!(majority_end_offset(&mut [15, 11]), Some(11));
        assert_eq!(majority_end_offset(&mut [10, 16, 15]), Some(15));
        assert_eq!(majority_end_offset(&mut [16, 10, 16, 16]), Some(16));
        assert_eq!(majority_end_offset(&mut [0, -1, 0]), Some(0));
        assert_eq!(majority_end_offset(&mut [-1, -1, 9]), None);
    }

    #[test]
    fn the_high_watermark_advances_only_past_the_epoch_start_offset() {
        let mut high_watermark = HighWatermark::new(10);
        assert_eq!(high_watermark.advance([15, 10].into_iter()), None);
        assert_eq!(high_watermark.advance([15, 11].into_iter()), Some(11));
        assert_eq!(high_watermark.advance([15, 11].into_iter()), None);
        assert_eq!(high_watermark.advance([15, 15, 9].into_iter()), Some(15));
        assert_eq!(high_watermark.advance([15, 12, 9].into_iter()), None);
        assert_eq!(high_watermark.offset(), Some(15));
    }
}

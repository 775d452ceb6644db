//! The latest batches that a connection has had of one producer and partition, in the order of their
//! sequences. A client that retries in order sends exactly these again.

use core::mem;

use crate::codec::BatchHeader;
use crate::producer::rules::attempt::BatchSequence;

/// The sequences of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchSpan {
    pub(crate) base: BatchSequence,
    count: i32,
}

impl BatchSpan {
    /// `None` if the batch has no sequence, as without a producer.
    #[inline]
    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        Some(Self { base: BatchSequence::of(header)?, count: header.count })
    }
}

/// The latest batch that did not follow or that left out sequences, and all since, but at most five. A
/// client that retries in order has no more in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    /// The last batch. Its count includes the later batches that it [covers](Self::cover).
    last: BatchSpan,
    /// The distances between the batches, the latest first. They are no sequences, since a busy client's
    /// run outlasts the wrap.
    distances: [i32; 4],
}

impl Run {
    pub(super) const fn new(first: BatchSpan) -> Self {
        Self { last: first, distances: [0; 4] }
    }

    pub(super) const fn last(&self) -> BatchSequence {
        self.last.base
    }

    /// The number of sequences from the first batch to the last.
    #[inline]
    pub(super) fn length(&self) -> i32 {
        self.distances.into_iter().fold(0, i32::saturating_add)
    }

    /// Takes a batch that follows the last one.
    #[inline]
    pub(super) fn follow(&mut self, batch: BatchSpan) {
        let distance = batch.base.distance_from(self.last.base);
        // A client that leaves out sequences retries each batch by itself. If its new batches were held
        // behind those retries, they would become retries too, for as long as it sends.
        if batch.base.epoch == self.last.base.epoch && distance > self.last.count {
            *self = Self::new(batch);
        } else {
            let [a, b, c, _] = self.distances;
            *self = Self { last: batch, distances: [distance, a, b, c] };
        }
    }

    /// Begins anew with a batch that does not follow, while earlier ones are in flight.
    ///
    /// Java's client retries its oldest batch, and goes on behind those in flight. So if the batch belongs
    /// to the run or directly before it, the run's sequences do not count as left out.
    pub(super) fn go_back(&mut self, batch: BatchSpan) {
        let former = mem::replace(self, Self::new(batch));
        let distance = former.last.base.distance_from(batch.base);
        if distance <= former.length().saturating_add(batch.count) {
            self.cover(&former);
        }
    }

    /// Lets the sequences up to the end of a later run of this epoch not count as left out.
    pub(super) fn cover(&mut self, later: &Self) {
        if self.last.base.is_at_or_before(later.last.base) {
            let distance = later.last.base.distance_from(self.last.base);
            self.last.count = distance.saturating_add(later.last.count);
        }
    }
}

//! What a batch's connection knows of the batches before it, and when that holds the batch back.

use core::cmp::Ordering;

use super::batch::{MAX_SEQUENCE, compare, decrement, increment};
use super::entry::ProducerEntry;
use crate::codec::BatchHeader;

/// What a client's connection knows of the batches before one of its own. With it,
/// [`judge`](crate::producer::judge) keeps [the order of batches](crate::producer#the-order-of-batches).
///
/// Only [`ClientBatch::attempt`](crate::producer::ClientBatch::attempt) returns one, so a host without a
/// connection does not compile:
///
/// ```compile_fail,E0599
/// use kafka_coordination::producer::{Attempt, Origin};
///
/// let origin = Origin::Client(Attempt::default());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Attempt(pub(crate) Predecessor);

/// The earlier batch of the same connection that a batch must not overtake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Predecessor {
    /// The earlier ones have succeeded, or the client has gone back to its oldest batch.
    None,
    /// One of its producer and partition, whose success is not final. This batch begins `run` sequences
    /// after the first of its run, which `arrival::run` defines.
    Unconfirmed { run: i32 },
    /// One whose topic id was unknown, so that it may have been for another topic.
    UnknownTopic,
    /// One of an earlier epoch whose request has not ended. The new epoch would fail it for good.
    #[cfg(feature = "wire")]
    EarlierEpoch(BatchSequence),
    /// Any: the connection is closed, and its client sends its batches again on another.
    Closed,
}

impl Attempt {
    /// Kafka's rules alone, which lose records. It is for vectors, tests and benches.
    #[doc(hidden)]
    pub const WITHOUT_CONNECTION: Self = Self(Predecessor::None);

    pub(crate) const CLOSED: Self = Self(Predecessor::Closed);

    /// Whether a batch that is no duplicate has to wait for its retry. `out_of_order` has its place if
    /// Kafka would respond with `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    #[inline]
    pub(super) fn is_held(
        self,
        entry: &ProducerEntry,
        out_of_order: Option<BatchSequence>,
    ) -> bool {
        match self.0 {
            // Kafka gives an expired producer no error, and the Node clients lose records after one.
            Predecessor::None => false,
            // An unknown producer may begin at any sequence, so the log cannot see a gap. After the
            // error for a gap, librdkafka starts a new epoch, and repeats batches that may be stored.
            // But no retry of a run fills a gap before it, and each would release only one batch.
            Predecessor::Unconfirmed { run } => {
                entry.is_unknown() || out_of_order.is_some_and(|it| it.gap_in(entry) <= run)
            }
            Predecessor::UnknownTopic => entry.is_unknown(),
            #[cfg(feature = "wire")]
            Predecessor::EarlierEpoch(earlier) => !earlier.is_settled_in(entry),
            Predecessor::Closed => true,
        }
    }
}

/// The place of a batch among those of its producer in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BatchSequence {
    pub(crate) epoch: i16,
    pub(super) sequence: i32,
}

impl BatchSequence {
    /// `None` if the batch has no place, as without a producer.
    #[inline]
    pub(in crate::producer) fn of(header: &BatchHeader) -> Option<Self> {
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        (header.producer_id >= 0 && epoch >= 0 && sequence >= 0).then_some(Self { epoch, sequence })
    }

    /// Whether it is `other`, or comes before that in the same epoch.
    #[inline]
    pub(in crate::producer) fn is_at_or_before(self, other: Self) -> bool {
        self.epoch == other.epoch && compare(self.sequence, other.sequence) != Ordering::Greater
    }

    /// Whether the client may send records again that belong before this batch, if `previous` has failed
    /// directly before it on one connection. Clients retry from their oldest batch. Java's client
    /// renumbers the batches in flight for a new epoch, so only the first of that epoch has none before it.
    #[inline]
    pub(in crate::producer) fn follows(self, previous: Self) -> bool {
        match self.epoch.cmp(&previous.epoch) {
            Ordering::Less => false,
            Ordering::Equal => compare(previous.sequence, self.sequence) == Ordering::Less,
            Ordering::Greater => self.sequence > 0,
        }
    }

    /// The number of sequences from `previous`, which it follows. Those of two epochs do not compare.
    #[inline]
    pub(in crate::producer) const fn distance_from(self, previous: Self) -> i32 {
        if self.epoch == previous.epoch {
            decrement(self.sequence, previous.sequence)
        } else {
            MAX_SEQUENCE
        }
    }

    /// The number of sequences that a log with this entry lacks before the batch. With the wrap, that is
    /// nearly all of them for an old batch that has left the window.
    fn gap_in(self, entry: &ProducerEntry) -> i32 {
        let is_same_epoch = self.epoch == entry.epoch();
        let next = if is_same_epoch { increment(entry.window().last_sequence(), 1) } else { 0 };
        decrement(self.sequence, next)
    }

    /// Whether a log with this entry has the batch, or will never take it.
    #[cfg(feature = "wire")]
    fn is_settled_in(self, entry: &ProducerEntry) -> bool {
        let stored = Self { epoch: entry.epoch(), sequence: entry.window().last_sequence() };
        self.epoch < stored.epoch || self.is_at_or_before(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::MAX_SEQUENCE;
    use crate::producer::fixtures::NOW;

    #[test]
    fn a_header_has_a_sequence_only_with_a_producer() {
        let header = BatchHeader { producer_epoch: 0, base_sequence: 5, ..BatchHeader::new(NOW) };
        assert_eq!(BatchSequence::of(&header), None);
        let found = BatchSequence::of(&BatchHeader { producer_id: 7, ..header });
        assert_eq!(found, Some(BatchSequence { epoch: 0, sequence: 5 }));
    }

    #[test]
    fn a_batch_goes_back_within_its_epoch_and_follows_also_in_a_later_one() {
        let previous = BatchSequence { epoch: 1, sequence: 5 };
        for (epoch, sequence, goes_back, follows) in [
            (1, MAX_SEQUENCE, true, false),
            (1, 4, true, false),
            (1, 5, true, false),
            (1, 6, false, true),
            (2, 0, false, false),
            (2, 1, false, true),
            (0, 6, false, false),
        ] {
            let next = BatchSequence { epoch, sequence };
            let found = (next.is_at_or_before(previous), next.follows(previous));
            assert_eq!(found, (goes_back, follows), "{next:?}");
        }
    }
}

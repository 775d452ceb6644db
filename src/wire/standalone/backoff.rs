//! The backoff of fetches and lookups by time whose reads fail.
//!
//! A consumer repeats a fetch at once. Without a backoff, each would send hundreds of reads to a storage that
//! is overloaded already.

use alloc::collections::BTreeMap;

use super::reads::{MAX_SPANS, ReadFailure};
use crate::error_code::ErrorCode;
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;

const FIRST_PAUSE_MS: i64 = 100;
const MAX_PAUSE_MS: i64 = 5_000;
/// For how long the storage may fail before consumers get an error. Some pass that to their application.
const UNREPORTED_MS: i64 = 30_000;
/// After how long without a read a backoff is forgotten.
const IDLE_MS: i64 = 60_000;

/// A partition, and a fetch offset or the batch that a lookup needs. Consumers at other offsets need other objects.
pub(super) type FetchPosition = (TopicIdPartition, i64);

#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    first_failure: Monotonic,
    /// 0 if no read from this offset has failed.
    pause_ms: i64,
    pub(super) retry_at: Monotonic,
    /// The error that consumers get until then. Without one they get no records.
    pub(super) error: Option<ErrorCode>,
    /// How many objects the next fetch may read.
    objects: usize,
}

impl Backoff {
    const fn new(objects: usize, now: Monotonic) -> Self {
        Self { first_failure: now, pause_ms: 0, retry_at: now, error: None, objects }
    }

    fn is_current(&self, now: Monotonic) -> bool {
        now < self.retry_at.saturating_add(IDLE_MS)
    }
}

#[derive(Debug, Default)]
pub(super) struct Backoffs {
    by_position: BTreeMap<FetchPosition, Backoff>,
    /// When the idle ones were last removed.
    last_cleanup: Option<Monotonic>,
}

impl Backoffs {
    fn get(&self, position: FetchPosition, now: Monotonic) -> Option<Backoff> {
        self.by_position.get(&position).copied().filter(|it| it.is_current(now))
    }

    /// The backoff of a position that must not be read now.
    pub(super) fn pause(&self, position: FetchPosition, now: Monotonic) -> Option<Backoff> {
        self.get(position, now).filter(|it| now < it.retry_at)
    }

    pub(super) fn objects_max(&self, position: FetchPosition, now: Monotonic) -> usize {
        self.get(position, now).map_or(usize::MAX, |it| it.objects)
    }

    /// The batch at `position` could not be read, by a read that began at `read_start`.
    pub(super) fn failed(
        &mut self,
        position: FetchPosition,
        failure: ReadFailure,
        read_start: Monotonic,
        now: Monotonic,
    ) -> Backoff {
        let earlier = self.get(position, now).filter(|it| it.pause_ms > 0);
        let mut backoff = earlier.unwrap_or_else(|| Backoff::new(1, now));
        // The storage may have worked while no fetch read it. The time of the read itself is no such pause,
        // or reads that time out would never be reported.
        if read_start.millis_since(backoff.retry_at) > MAX_PAUSE_MS {
            backoff.first_failure = now;
        }
        backoff.pause_ms = (2 * backoff.pause_ms).clamp(FIRST_PAUSE_MS, MAX_PAUSE_MS);
        backoff.retry_at = now.saturating_add(backoff.pause_ms);
        backoff.error = match failure {
            ReadFailure::Storage if now.millis_since(backoff.first_failure) < UNREPORTED_MS => None,
            // Clients retry this. A copy or a new owner may have deleted the object during the read.
            ReadFailure::Storage | ReadFailure::Missing => Some(ErrorCode::KafkaStorageError),
            ReadFailure::Damaged => Some(ErrorCode::CorruptMessage),
        };
        if self.last_cleanup.is_none_or(|it| now.millis_since(it) >= IDLE_MS) {
            self.last_cleanup = Some(now);
            self.by_position.retain(|_, it| it.is_current(now));
        }
        self.by_position.insert(position, backoff);
        backoff
    }

    /// The batches from `position` up to `end_offset` were read. After a failure, each such fetch lets the
    /// next read twice as many objects.
    pub(super) fn succeeded(&mut self, position: FetchPosition, end_offset: i64, now: Monotonic) {
        let earlier = self.by_position.remove(&position).filter(|it| it.is_current(now));
        if let Some(objects) = earlier.map(|it| 2 * it.objects).filter(|it| *it < MAX_SPANS) {
            let next = (position.0, end_offset);
            self.by_position.entry(next).or_insert_with(|| Backoff::new(objects, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::TopicId;

    #[test]
    fn a_failure_of_the_storage_is_reported_after_exactly_30_seconds() {
        let position = (TopicIdPartition::new(TopicId::from_u128(1), 0), 0);
        let mut backoffs = Backoffs::default();
        let errors = [0, 29_999, 30_000].map(|ms| {
            let [read_start, now] = [0, ms].map(Monotonic::from_millis);
            backoffs.failed(position, ReadFailure::Storage, read_start, now).error
        });
        assert_eq!(errors, [None, None, Some(ErrorCode::KafkaStorageError)]);
    }
}

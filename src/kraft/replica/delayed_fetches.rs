//! The fetches that wait at a leader for its next append.

use crate::heap;
use crate::kraft::message::{FetchRecordsRequest, RequestHeader};
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::collections::{BTreeSet, VecDeque};

/// A delayed fetch, which waits for records or for a new high watermark.
#[derive(Clone, Debug)]
pub(super) struct DelayedFetch {
    pub(super) id: RequestId,
    pub(super) header: RequestHeader<'static>,
    pub(super) request: FetchRecordsRequest,
    pub(super) deadline: Monotonic,
}

/// The delayed fetches, in order of arrival. All of them are at the log end offset. Kafka:
/// `fetchPurgatory`.
#[derive(Clone, Debug, Default)]
pub(super) struct DelayedFetches {
    /// Sorted by sequence number. A fetch that leaves out of turn leaves `None`, until such entries
    /// are the majority.
    fetches: VecDeque<(u64, Option<DelayedFetch>)>,
    /// The deadline and sequence number of each fetch.
    deadlines: BTreeSet<(Monotonic, u64)>,
    next_sequence: u64,
}

impl DelayedFetches {
    /// The maximum number of delayed fetches. Each fetching replica has one delayed fetch.
    const MAX_FETCHES: usize = 10_000;

    pub(super) fn len(&self) -> usize {
        self.deadlines.len()
    }

    /// Delays a fetch. If the limit is exceeded, evicts and returns the fetch with the latest
    /// deadline. So fetches with a very long `max_wait_ms` cannot displace the fetches of replicas,
    /// which wait for 500 ms.
    pub(super) fn delay(&mut self, fetch: DelayedFetch) -> Option<DelayedFetch> {
        let sequence = self.next_sequence;
        self.next_sequence = sequence.wrapping_add(1);
        self.deadlines.insert((fetch.deadline, sequence));
        self.fetches.push_back((sequence, Some(fetch)));
        if self.len() <= Self::MAX_FETCHES {
            return None;
        }
        let (_, evicted_sequence) = self.deadlines.pop_last()?;
        self.remove(evicted_sequence)
    }

    /// Milliseconds until the next delayed fetch expires.
    pub(super) fn wait_ms(&self, now: Monotonic) -> Option<i64> {
        self.deadlines.first().map(|(deadline, _)| deadline.millis_since(now))
    }

    /// Removes and returns the next expired fetch, if any.
    pub(super) fn pop_expired(&mut self, now: Monotonic) -> Option<DelayedFetch> {
        self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        let (_, sequence) = self.deadlines.pop_first()?;
        self.remove(sequence)
    }

    /// Removes and returns the fetch that has arrived first, if any.
    pub(super) fn pop_oldest(&mut self) -> Option<DelayedFetch> {
        loop {
            if let (sequence, Some(fetch)) = self.fetches.pop_front()? {
                let had_deadline = self.deadlines.remove(&(fetch.deadline, sequence));
                debug_assert!(had_deadline, "each fetch has its deadline");
                heap::trim(&mut self.fetches);
                return Some(fetch);
            }
        }
    }

    /// Takes the fetch whose deadline was just removed. O(log n), amortized.
    fn remove(&mut self, sequence: u64) -> Option<DelayedFetch> {
        let index = self.fetches.binary_search_by_key(&sequence, |entry| entry.0).ok();
        let fetch = index.and_then(|index| self.fetches.get_mut(index)?.1.take());
        debug_assert!(fetch.is_some(), "each deadline has its fetch");
        if self.fetches.len() > 2 * self.len() {
            self.fetches.retain(|(_, fetch)| fetch.is_some());
            heap::trim(&mut self.fetches);
        }
        fetch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kraft::log::OffsetAndEpoch;
    use crate::kraft::message::KnownHighWatermark;
    use crate::kraft::voters::{ListenerName, ReplicaKey};

    /// A compaction visits all entries, so frequent ones would make expiry quadratic.
    #[test]
    fn compactions_visit_at_most_two_entries_for_each_expired_fetch() {
        let (mut delayed, now) = (DelayedFetches::default(), Monotonic::default());
        let header = RequestHeader {
            cluster_id: None,
            is_metadata_partition: true,
            version: 18,
            listener: ListenerName::new("CONTROLLER"),
        };
        let request = FetchRecordsRequest {
            replica: ReplicaKey::without_directory(2),
            leader_epoch: 1,
            log_end: OffsetAndEpoch::new(1, 1),
            max_wait_ms: 500,
            max_bytes: 1,
            high_watermark: KnownHighWatermark::Unknown,
        };
        let fetch = DelayedFetch { id: RequestId(0), header, request, deadline: now };
        for _ in 0..100 {
            delayed.delay(fetch.clone());
        }
        let mut lengths = BTreeSet::new();
        while delayed.pop_expired(now).is_some() {
            lengths.insert(delayed.fetches.len());
        }
        assert!((100..=200).contains(&lengths.iter().sum::<usize>()), "{lengths:?}");
    }
}

//! The preferred successors of a leader that resigns, and their election backoff.

use super::Leader;
use crate::kraft::voters::ReplicaKey;
use crate::sort::sort;
use alloc::vec::Vec;
use core::cmp::Reverse;

impl Leader {
    /// The other voters, by descending log end offset: the preferred candidates of
    /// `EndQuorumEpoch`. On a tie the lower key comes first, and voters that never fetched come
    /// last. O(voters · log voters).
    pub fn preferred_successors(&self) -> Vec<ReplicaKey> {
        let local = self.local().key;
        let others = self.voter_states().filter(|state| !state.key().matches(&local));
        let mut others: Vec<_> =
            others.map(|state| (Reverse(state.end_offset()), state.key())).collect();
        sort(&mut others);
        others.into_iter().map(|(_, key)| key).collect()
    }
}

/// How long a voter waits before it starts an election after a leader's `EndQuorumEpoch`, in
/// milliseconds.
///
/// `candidates` are the request's preferred candidates, in order, with directory ids if the request
/// has them; `backoff_max_ms` is `controller.quorum.election.backoff.max.ms`. The first candidate
/// does not wait. For the other candidates the backoff doubles with each position, up to half of
/// the maximum for the last candidate. A voter that is not listed uses the maximum backoff, or 0 if
/// the list is empty. O(candidates).
///
/// ```
/// use kafka_coordination::kraft::inside::end_quorum_backoff_ms;
/// use kafka_coordination::kraft::voters::ReplicaKey;
///
/// let candidates = [5, 3, 8].map(ReplicaKey::without_directory);
/// let wait = |id| {
///     let local = ReplicaKey::without_directory(id);
///     end_quorum_backoff_ms(local, candidates.into_iter(), 1_000)
/// };
/// assert_eq!([5, 3, 8, 4].map(wait), [0, 250, 500, 1_000]);
/// ```
#[cfg(feature = "raft")]
#[doc(alias = "endEpochElectionBackoff")]
pub fn end_quorum_backoff_ms(
    local: ReplicaKey,
    candidates: impl ExactSizeIterator<Item = ReplicaKey>,
    backoff_max_ms: u32,
) -> i64 {
    let count = candidates.len();
    if count == 0 {
        return 0;
    }
    let max_ms = u64::from(backoff_max_ms);
    let mut candidates = candidates;
    let wait = match candidates.position(|candidate| candidate.matches(&local)) {
        None => max_ms,
        Some(0) => 0,
        Some(index) => {
            // A shift of 31 is enough for a backoff of 0 ms. Java's shift wraps around at 32.
            let halved = |times: usize| max_ms >> times.min(31);
            let base = halved(count.saturating_sub(1));
            let doublings = u32::try_from(index.saturating_sub(1)).unwrap_or(u32::MAX);
            let factor = 1_u64.checked_shl(doublings).unwrap_or(u64::MAX);
            base.saturating_mul(factor).min(max_ms)
        }
    };
    i64::try_from(wait).unwrap_or(i64::MAX)
}

#[cfg(all(test, feature = "raft"))]
mod tests {
    use super::end_quorum_backoff_ms;
    use crate::kraft::voters::ReplicaKey;
    use alloc::vec::Vec;

    fn backoffs(candidates: i32, backoff_max_ms: u32) -> Vec<i64> {
        let wait = |local| {
            let candidates: Vec<_> = (0..candidates).map(ReplicaKey::without_directory).collect();
            let local = ReplicaKey::without_directory(local);
            end_quorum_backoff_ms(local, candidates.into_iter(), backoff_max_ms)
        };
        (0..candidates).map(wait).collect()
    }

    #[test]
    fn the_backoff_doubles_with_each_position() {
        assert_eq!(backoffs(1, 1_000), [0]);
        assert_eq!(backoffs(2, 1_000), [0, 500]);
        assert_eq!(backoffs(3, 1_000), [0, 250, 500]);
        assert_eq!(backoffs(4, 1_000), [0, 125, 250, 500]);
        assert_eq!(backoffs(5, 1_000), [0, 62, 124, 248, 496]);
    }

    #[test]
    fn an_empty_candidate_list_means_no_backoff() {
        let local = ReplicaKey::without_directory(1);
        assert_eq!(end_quorum_backoff_ms(local, Vec::new().into_iter(), 1_000), 0);
    }

    #[test]
    fn long_candidate_lists_keep_the_backoff_between_zero_and_the_maximum() {
        assert!(backoffs(12, 1_000).iter().all(|&wait| wait == 0));
        assert!(
            backoffs(100, u32::MAX).iter().all(|&wait| (0..=i64::from(u32::MAX)).contains(&wait))
        );
    }
}

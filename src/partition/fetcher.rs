//! The follower's requests: which partitions are fetched from which leader, and what has changed
//! since the last request. Kafka: `ReplicaFetcherManager`, `AbstractFetcherThread`.

use super::effect::{EffectQueue, QueuedEffect};
use super::manager::{Context, ReplicaManager};
use super::replica::NEVER;
use super::state::{Partition, PartitionKey, PartitionTable, Role};
use crate::error_code::ErrorCode;
use crate::events::warn;
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

/// How many times `replica.lag.time.max.ms` a follower's fetch may have taken to reach its leader.
const MAX_DELAY_IN_LAG_TIMES: i64 = 10;

/// A fetch request that is in flight.
///
/// No other request is sent to its leader until it is passed to [`ReplicaManager::finish_fetch`] or
/// [`ReplicaManager::fail_fetch`].
#[derive(Debug)]
#[must_use = "fetching from this leader stalls until it is passed to `finish_fetch` or `fail_fetch`"]
pub struct PendingFetch {
    leader_id: i32,
    manager_created: Monotonic,
    sent_at: Monotonic,
}

impl PendingFetch {
    /// The broker to which the request goes.
    pub const fn leader_id(&self) -> i32 {
        self.leader_id
    }

    pub(crate) const fn sent_at(&self) -> Monotonic {
        self.sent_at
    }
}

/// The partitions of a fetch request, both for a full fetch and as the changes since the previous
/// request to the same leader, for an incremental fetch.
///
/// Keep one `fetch::FetcherSession` for each leader. Apply [`removed`](Self::removed) and then
/// [`changed`](Self::changed) to the session, and check [`has_readded`](Self::has_readded). If
/// there is no session, or the session is new, send [`all`](Self::all).
#[derive(Clone, Copy, Debug)]
pub struct FetchPartitions<'a> {
    partitions: &'a PartitionTable,
    fetcher: &'a Fetcher,
}

/// The fetch position of a follower in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FetchPosition<'a> {
    /// The topic id and the partition index.
    pub id: TopicIdPartition,
    /// The topic name.
    pub topic: &'a TopicName,
    /// The follower's log end offset.
    pub fetch_offset: i64,
    /// The follower's log start offset.
    pub log_start_offset: i64,
    /// The partition's leader epoch.
    pub current_leader_epoch: i32,
    /// The latest epoch of the follower's log.
    pub last_fetched_epoch: Option<i32>,
}

impl<'a> FetchPartitions<'a> {
    /// All partitions of the request. O(partitions that this broker follows from the leader).
    pub fn all(self) -> impl Iterator<Item = FetchPosition<'a>> {
        self.positions(self.fetcher.partition_keys.iter())
    }

    /// The partitions that are new in this request, or whose position may have changed. O(1) each.
    pub fn changed(self) -> impl Iterator<Item = FetchPosition<'a>> {
        self.positions(self.fetcher.sent_delta.changed.iter())
    }

    /// The partitions of the previous request that are no longer fetched. A partition that is
    /// re-added in a new leader epoch is also in [`changed`](Self::changed). O(1) each.
    pub fn removed(self) -> impl Iterator<Item = (TopicIdPartition, &'a TopicName)> {
        self.fetcher.sent_delta.removed.iter().map(|(id, topic)| (*id, topic))
    }

    /// Whether a partition is in both [`removed`](Self::removed) and [`changed`](Self::changed).
    /// O(log n) for each removed partition.
    ///
    /// If so, send a full fetch request. The leader's session does not resend an unchanged high
    /// watermark, but another leader may have lowered the follower's high watermark in between.
    pub fn has_readded(self) -> bool {
        let mut removed = self.removed().filter_map(|(id, _)| self.partitions.find(id));
        removed.any(|it| it.is_ready_for_fetch() && self.fetcher.partition_keys.contains(&it.key))
    }

    fn positions(
        self,
        keys: impl Iterator<Item = &'a PartitionKey>,
    ) -> impl Iterator<Item = FetchPosition<'a>> {
        let partitions = keys.filter_map(|key| self.partitions.get(*key));
        partitions.filter(|partition| partition.is_ready_for_fetch()).map(|partition| {
            FetchPosition {
                id: partition.id,
                topic: &partition.topic,
                fetch_offset: partition.log.end_offset(),
                log_start_offset: partition.log.start_offset(),
                current_leader_epoch: partition.leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch(),
            }
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FetchState {
    /// There is no leader, or this broker is shutting down and has left the ISR.
    #[default]
    Stopped,
    /// The next request contains the partition.
    Ready,
    /// Omitted from fetch requests until this time, after an error.
    BackingOff(Monotonic),
    /// Waiting for the host to update the log, or for a `ListOffsets` response.
    AwaitingHost,
    /// Not fetched until the next leader epoch.
    Failed,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub(super) struct FollowerState {
    state: FetchState,
    /// Whether the partition is in the `changed` list of the fetcher's `next_delta`.
    has_unsent_change: bool,
    /// Whether the last request to the leader contained the partition.
    is_in_request: bool,
    /// Whether the last request contained the partition and the partition has stayed `Ready` since,
    /// so that the response applies to it.
    is_request_current: bool,
    /// The fetch offset of the last warning.
    pub(super) warned_offset: Option<i64>,
    /// The leader's high watermark in its last response that did not diverge.
    pub(super) leader_high_watermark: i64,
    /// Whether there was such a response in this leader epoch.
    pub(super) has_matched_leader: bool,
    /// Whether the partition was in each request since that response, and got no other. A session
    /// omits it only while `leader_high_watermark` holds.
    pub(super) knows_high_watermark: bool,
    /// An empty log that starts above this offset may have diverged. `None` if it is not in doubt.
    pub(super) validated_start_offset: Option<i64>,
}

impl FollowerState {
    pub(super) fn is_failed(&self) -> bool {
        self.state == FetchState::Failed
    }
}

/// The partitions that this broker follows from one leader.
#[derive(Debug, Default)]
struct Fetcher {
    partition_keys: BTreeSet<PartitionKey>,
    /// The number of partitions in the state `Ready`.
    ready_count: usize,
    next_delta: RequestDelta,
    /// The changes that the last request carried.
    sent_delta: RequestDelta,
    is_in_flight: bool,
    is_fetch_effect_queued: bool,
    /// When the last request was sent that got a response without a top-level error.
    last_answered: Option<Monotonic>,
}

#[derive(Debug, Default)]
struct RequestDelta {
    changed: Vec<PartitionKey>,
    removed: Vec<(TopicIdPartition, TopicName)>,
}

impl Fetcher {
    const fn can_fetch(&self) -> bool {
        self.ready_count > 0 && !self.is_in_flight
    }

    fn queue_fetch_effect(&mut self, leader_id: i32, effects: &mut EffectQueue) {
        if self.can_fetch() && !mem::replace(&mut self.is_fetch_effect_queued, true) {
            effects.push(QueuedEffect::Fetch { leader_id });
        }
    }

    /// Moves the unsent changes into a new request.
    fn begin_request(&mut self, leader_id: i32, partitions: &mut PartitionTable) {
        self.is_in_flight = true;
        mem::swap(&mut self.sent_delta, &mut self.next_delta);
        self.next_delta.changed.clear();
        self.next_delta.removed.clear();
        let RequestDelta { changed, removed } = &mut self.sent_delta;
        // The list may still contain partitions that have moved to another leader. A partition that
        // has moved away and back is in it twice.
        changed.retain(|key| {
            let partition = partitions.get_mut(*key).filter(|it| it.leader_id == Some(leader_id));
            let Some(Partition { role: Role::Follower(follower), id, topic, .. }) = partition
            else {
                return false;
            };
            if !mem::take(&mut follower.has_unsent_change) {
                return false;
            }
            let is_ready = follower.state == FetchState::Ready;
            if mem::replace(&mut follower.is_in_request, is_ready) && !is_ready {
                removed.push((*id, topic.clone()));
            }
            follower.is_request_current = is_ready;
            is_ready
        });
    }
}

#[derive(Debug, Default)]
pub(super) struct Fetchers {
    /// A fetcher is kept even without partitions, since the host's fetch session still has the
    /// partitions of its last request.
    by_leader: BTreeMap<i32, Fetcher>,
    /// The backoff deadlines. All backoffs have the same duration, so the queue is sorted.
    backoffs: VecDeque<(Monotonic, PartitionKey)>,
}

impl Fetchers {
    /// Marks a fetcher's queued `Fetch` effect as polled. Returns whether the fetcher can still
    /// send a request.
    pub(super) fn take_fetch_effect(&mut self, leader_id: i32) -> bool {
        self.by_leader.get_mut(&leader_id).is_some_and(|fetcher| {
            fetcher.is_fetch_effect_queued = false;
            fetcher.can_fetch()
        })
    }

    pub(super) fn deadline(&self) -> Option<Monotonic> {
        self.backoffs.front().map(|(deadline, _)| *deadline)
    }
}

impl Partition {
    /// Makes this replica a follower in the state `Stopped`, and adds it to the fetcher of the
    /// current leader, if there is one.
    pub(super) fn join_fetcher(&mut self, cx: &mut Context) {
        self.role = Role::Follower(FollowerState::default());
        if let Some(leader_id) = self.leader_id {
            cx.fetchers.by_leader.entry(leader_id).or_default().partition_keys.insert(self.key);
        }
    }

    /// Stops following the current leader, if this is a follower.
    pub(super) fn leave_fetcher(&mut self, cx: &mut Context) {
        let Some((follower, fetcher)) = self.fetcher(&mut cx.fetchers) else { return };
        let FollowerState { state, is_in_request, .. } = mem::take(follower);
        fetcher.ready_count -= usize::from(state == FetchState::Ready);
        fetcher.partition_keys.remove(&self.key);
        if is_in_request {
            fetcher.next_delta.removed.push((self.id, self.topic.clone()));
        }
    }

    /// Sets a follower's fetch state. The response to the in-flight request no longer applies to
    /// this partition.
    pub(super) fn set_fetch_state(&mut self, state: FetchState, cx: &mut Context) {
        let Some(leader_id) = self.leader_id else { return };
        let Some((follower, fetcher)) = self.fetcher(&mut cx.fetchers) else { return };
        fetcher.ready_count -= usize::from(follower.state == FetchState::Ready);
        fetcher.ready_count += usize::from(state == FetchState::Ready);
        follower.state = state;
        follower.is_request_current = false;
        follower.knows_high_watermark &=
            matches!(state, FetchState::Ready | FetchState::AwaitingHost);
        fetcher.queue_fetch_effect(leader_id, &mut cx.effects);
        self.include_in_next_fetch(cx);
    }

    /// Marks the partition as changed, so that the next request to the leader reports its fetch
    /// position or its removal.
    pub(super) fn include_in_next_fetch(&mut self, cx: &mut Context) {
        let key = self.key;
        if let Some((follower, fetcher)) = self.fetcher(&mut cx.fetchers)
            && !mem::replace(&mut follower.has_unsent_change, true)
        {
            fetcher.next_delta.changed.push(key);
        }
    }

    pub(super) fn back_off(&mut self, cx: &mut Context, now: Monotonic) {
        let deadline = now.saturating_add(cx.config.replica_fetch_backoff_ms);
        let backoffs = &mut cx.fetchers.backoffs;
        // Keeps the queue sorted if the clock goes back.
        let deadline = backoffs.back().map_or(deadline, |(last, _)| deadline.max(*last));
        backoffs.push_back((deadline, self.key));
        self.set_fetch_state(FetchState::BackingOff(deadline), cx);
    }

    /// Whether the response to `fetch` applies to this partition: the request contains the
    /// partition, and its fetch state has not changed since the request began.
    pub fn awaits(&self, fetch: &PendingFetch) -> bool {
        self.leader_id == Some(fetch.leader_id)
            && self.follower().is_some_and(|follower| follower.is_request_current)
    }

    /// Whether this follower is still waiting for a log update or a `ListOffsets` response that it
    /// began in `leader_epoch`.
    pub(super) fn is_awaiting_host(&self, leader_epoch: i32) -> bool {
        self.leader_epoch == leader_epoch && self.has_fetch_state(FetchState::AwaitingHost)
    }

    pub(super) fn is_ready_for_fetch(&self) -> bool {
        self.has_fetch_state(FetchState::Ready)
    }

    fn has_fetch_state(&self, state: FetchState) -> bool {
        self.follower().is_some_and(|follower| follower.state == state)
    }

    fn fetcher<'a, 'b>(
        &'a mut self,
        fetchers: &'b mut Fetchers,
    ) -> Option<(&'a mut FollowerState, &'b mut Fetcher)> {
        let Role::Follower(follower) = &mut self.role else { return None };
        Some((follower, fetchers.by_leader.get_mut(&self.leader_id?)?))
    }
}

impl ReplicaManager {
    /// Begins the next fetch request to a leader. Returns `None` if a request to it is in flight or
    /// no partition is ready; an [`Effect::Fetch`](super::Effect::Fetch) signals when that changes.
    ///
    /// Send this broker's id and epoch with the request. O(partitions that have changed since the
    /// last request), without allocation.
    #[must_use = "fetching from this leader stalls until the request is finished"]
    pub fn begin_fetch(
        &mut self,
        leader_id: i32,
        now: Monotonic,
    ) -> Option<(PendingFetch, FetchPartitions<'_>)> {
        self.expire_backoffs(now);
        let fetcher = self.cx.fetchers.by_leader.get_mut(&leader_id);
        let fetcher = fetcher.filter(|fetcher| fetcher.can_fetch())?;
        fetcher.begin_request(leader_id, &mut self.partitions);
        let partitions = FetchPartitions { partitions: &self.partitions, fetcher };
        let fetch = PendingFetch { leader_id, manager_created: self.cx.created, sent_at: now };
        Some((fetch, partitions))
    }

    /// A time at which this replica is known to have had all committed records. O(replicas).
    pub(crate) fn caught_up_at(&self, partition: &Partition) -> Option<Monotonic> {
        if let Some(follower) = partition.follower() {
            let is_caught_up = follower.knows_high_watermark
                && follower.state == FetchState::Ready
                && partition.log.end_offset() >= follower.leader_high_watermark;
            let fetcher = self.cx.fetchers.by_leader.get(&partition.leader_id?)?;
            return fetcher.last_answered.filter(|_| is_caught_up);
        }
        // A leader may be deposed without knowing it. Its successor comes from the ISR, and did not
        // lead yet when it sent its last fetch.
        let isr = partition.followers().iter().filter(|it| it.is_in_isr());
        let fetched = isr.map(|it| it.last_caught_up_time(self.cx.brokers.get(it.broker))).min()?;
        let max_delay_ms =
            self.cx.config.replica_lag_time_max_ms.saturating_mul(MAX_DELAY_IN_LAG_TIMES);
        (fetched != NEVER).then(|| fetched.saturating_add(max_delay_ms.saturating_neg()))
    }

    /// Backs off those of these partitions that the next request to a leader would contain, unless
    /// they have caught up. Call it directly before [`begin_fetch`](Self::begin_fetch).
    #[cfg(feature = "access")]
    pub(crate) fn postpone_fetch(
        &mut self,
        leader_id: i32,
        ids: impl Iterator<Item = TopicIdPartition>,
        now: Monotonic,
    ) {
        self.expire_backoffs(now);
        if !self.cx.fetchers.by_leader.get(&leader_id).is_some_and(Fetcher::can_fetch) {
            return;
        }
        // A backoff of 0 would be over before the request begins.
        let start = now.saturating_add((self.cx.config.replica_fetch_backoff_ms == 0).into());
        for id in ids {
            if let Some(key) = self.partitions.find(id).map(Partition::key)
                && let Some(partition) = self.partitions.get_mut(key)
                && partition.leader_id == Some(leader_id)
                && partition.is_ready_for_fetch()
                // Its next fetch adds a follower that has caught up to the ISR.
                && (partition.fetcher_lag() > 0
                    || partition.follower().is_some_and(|it| !it.has_matched_leader))
            {
                partition.back_off(&mut self.cx, start);
            }
        }
    }

    /// Whether this manager has begun the fetch, and not a manager that it has replaced.
    pub(crate) fn has_begun(&self, fetch: &PendingFetch) -> bool {
        fetch.manager_created == self.cx.created
    }

    /// Ends a fetch that got a response with this top-level `error`, after its partitions have been
    /// passed to [`handle_fetch_response`](Self::handle_fetch_response). O(log brokers).
    ///
    /// `FETCH_SESSION_TOPIC_ID_ERROR` counts as a [failure](Self::fail_fetch). After any other
    /// error the next request starts a new session at once.
    pub fn finish_fetch(&mut self, fetch: PendingFetch, error: ErrorCode, now: Monotonic) {
        if error == ErrorCode::FetchSessionTopicIdError {
            self.fail_fetch(fetch, now);
        } else if self.has_begun(&fetch) {
            let fetcher = self.cx.fetchers.by_leader.get_mut(&fetch.leader_id);
            if let Some(fetcher) = fetcher.filter(|_| error == ErrorCode::None) {
                fetcher.last_answered = Some(fetch.sent_at);
            }
            self.end_request(fetch);
        }
    }

    /// Ends a fetch that could not be sent or got no response. All partitions that are fetched from
    /// its leader back off. O(partitions that are fetched from that leader).
    pub fn fail_fetch(&mut self, fetch: PendingFetch, now: Monotonic) {
        if !self.has_begun(&fetch) {
            return;
        }
        warn!(leader = fetch.leader_id, "fetch request failed");
        self.expire_backoffs(now);
        let fetcher = self.cx.fetchers.by_leader.get(&fetch.leader_id);
        let partition_keys: Vec<_> =
            fetcher.iter().flat_map(|it| &it.partition_keys).copied().collect();
        for key in partition_keys {
            if let Some(partition) =
                self.partitions.get_mut(key).filter(|it| it.is_ready_for_fetch())
            {
                partition.back_off(&mut self.cx, now);
            }
        }
        self.end_request(fetch);
    }

    pub(super) fn expire_backoffs(&mut self, now: Monotonic) {
        while let Some(&(deadline, key)) = self.cx.fetchers.backoffs.front()
            && deadline <= now
        {
            self.cx.fetchers.backoffs.pop_front();
            // A new leader epoch may have ended this backoff already.
            if let Some(partition) = self.partitions.get_mut(key)
                && partition.has_fetch_state(FetchState::BackingOff(deadline))
            {
                partition.set_fetch_state(FetchState::Ready, &mut self.cx);
            }
        }
    }

    #[allow(clippy::needless_pass_by_value, reason = "a request ends once")]
    fn end_request(&mut self, fetch: PendingFetch) {
        if let Some(fetcher) = self.cx.fetchers.by_leader.get_mut(&fetch.leader_id) {
            fetcher.is_in_flight = false;
            fetcher.queue_fetch_effect(fetch.leader_id, &mut self.cx.effects);
        }
    }
}

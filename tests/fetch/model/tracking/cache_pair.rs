//! Two fetch session caches on one simulated broker. The `untracked` cache visits (reads) every
//! partition of a session in each fetch. The `tracked` cache uses change tracking, and visits only
//! the partitions that are marked as changed. Their observable behaviour must be equal.

use super::broker_state::{BrokerState, Event};
use super::fetcher::{
    Completion, FETCHER_COUNT, FetchSpec, Fetcher, Operation, TimedOperation, key, offset, params,
};
use super::log::{FOLLOWERS, FollowerProgress, Log};
use super::progress::ReplicaProgress;
use super::read::{FetchOrigin, PartitionOutcome, ReadPass};
use super::rule::VisitRule;
use crate::model::driver::visit;
use crate::model::read_result::ReadResult;
use crate::model::request::{PartitionKey, Request};
use kafka_coordination::fetch::{
    CacheConfig, CacheState, CachedPartition, Change, ChangeTracking, ContextKind, FetchAnswer,
    FetchCache, FetchContext, FetchMetadata, FetcherKind, PartitionRead, Profile, Retention,
    SessionState, retention,
};
use kafka_coordination::{Monotonic, TopicName};
use rand_pcg::Pcg64Mcg;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// The result of a comparison. The error describes how the two caches differ.
pub(crate) type Comparison = Result<(), String>;

/// One of the two caches, and the follower progress that its broker has recorded.
struct CacheInstance {
    cache: FetchCache,
    random: Pcg64Mcg,
    progress: FollowerProgress,
    /// The number of partitions that this cache has visited.
    visits: usize,
}

/// A delayed fetch.
struct DelayedFetch {
    origin: FetchOrigin,
    fetcher: usize,
    session_id: i32,
    epoch: i32,
    untracked: FetchContext,
    tracked: FetchContext,
    min_bytes: i64,
    max_bytes: i64,
}

/// The two caches, the simulated broker and its fetchers.
pub(crate) struct CachePair {
    broker_state: BrokerState,
    untracked: CacheInstance,
    tracked: CacheInstance,
    fetchers: Vec<Fetcher>,
    delayed: Vec<DelayedFetch>,
    now: i64,
    /// The rule that is disabled for the tracked cache or its host.
    disabled_rule: Option<VisitRule>,
    /// The broker id of the follower that owns each session, by session id.
    owners: BTreeMap<i32, i32>,
    /// Whether a session was used by a fetcher other than its owner.
    has_non_owner_request: bool,
}

fn config(tracking: ChangeTracking) -> CacheConfig {
    CacheConfig::default()
        .with_shards(1)
        .and_then(|it| it.with_slots(4))
        .and_then(|it| it.with_eviction_ms(400))
        .unwrap()
        .with_change_tracking(tracking)
}

impl CacheInstance {
    fn new(tracking: ChangeTracking) -> Self {
        Self {
            cache: FetchCache::new(config(tracking)),
            random: Pcg64Mcg::new(7),
            progress: FollowerProgress::new(),
            visits: 0,
        }
    }

    fn read(
        &mut self,
        broker_state: &BrokerState,
        origin: FetchOrigin,
        context: &FetchContext,
        max_bytes: i64,
    ) -> ReadPass {
        let visited = visit(&mut self.cache, context);
        self.visits += visited.len();
        ReadPass::new(broker_state, origin, visited, max_bytes)
    }
}

fn check_equal<T: PartialEq + Debug>(what: &str, untracked: &T, tracked: &T) -> Comparison {
    if untracked == tracked {
        return Ok(());
    }
    Err(format!("{what}\n  untracked: {untracked:?}\n  tracked:   {tracked:?}"))
}

impl CachePair {
    pub(crate) fn new(disabled_rule: Option<VisitRule>) -> Self {
        Self {
            broker_state: BrokerState::new(),
            untracked: CacheInstance::new(ChangeTracking::Off),
            tracked: CacheInstance::new(ChangeTracking::On),
            fetchers: (0..FETCHER_COUNT).map(Fetcher::new).collect(),
            delayed: Vec::new(),
            now: 1000,
            disabled_rule,
            owners: BTreeMap::new(),
            has_non_owner_request: false,
        }
    }

    /// Returns how many partitions the untracked and the tracked cache have visited.
    pub(crate) const fn visits(&self) -> (usize, usize) {
        (self.untracked.visits, self.tracked.visits)
    }

    pub(crate) fn run(&mut self, operations: &[TimedOperation]) -> Comparison {
        for (step, (ms, operation)) in operations.iter().enumerate() {
            self.now += ms;
            self.step(operation)
                .and_then(|()| self.compare())
                .map_err(|difference| format!("step {step}: {difference}"))?;
        }
        Ok(())
    }

    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.now)
    }

    fn step(&mut self, operation: &Operation) -> Comparison {
        match operation {
            Operation::Fetch(spec) => self.fetch(spec),
            Operation::Event(event) => self.apply_event(*event),
            Operation::Expire(index, completion) => {
                let Some(index) = usize::from(*index).checked_rem(self.delayed.len()) else {
                    return Ok(());
                };
                self.expire(index, *completion)
            }
        }
    }

    fn expire(&mut self, index: usize, completion: Completion) -> Comparison {
        let delayed = self.delayed.remove(index);
        let passes = self.read(&delayed);
        self.complete(delayed, &passes, completion)
    }

    /// Whether the tracked cache may be exported and re-imported, which invalidates open contexts.
    fn may_be_reimported(&self) -> bool {
        self.disabled_rule.is_some_and(VisitRule::is_implemented_by_cache)
    }

    fn request(&mut self, spec: &FetchSpec) -> Request {
        let fetcher = &mut self.fetchers[spec.fetcher];
        if let Some(bits) = spec.origin_change {
            fetcher.change_origin(&self.broker_state, bits);
        }
        if spec.restarts_session {
            fetcher.restart();
        }
        if fetcher.metadata.is_full() {
            fetcher.uses_topic_ids = spec.uses_topic_ids;
        }
        let mut requested = Vec::new();
        if spec.advances_offsets {
            for (key, offset) in core::mem::take(&mut fetcher.next_offsets) {
                fetcher.set_offset(&key, offset);
                let log = self.broker_state.logs.get(&(key.name.clone(), key.partition));
                let params = kafka_coordination::fetch::FetchParams {
                    fetch_offset: offset,
                    log_start_offset: -1,
                    max_bytes: 45,
                    leader_epoch: None,
                    last_fetched_epoch: log.map(|log| log.leader_epoch).filter(|_| offset % 2 == 0),
                };
                requested.push((key, params));
            }
        }
        for it in &spec.requested {
            let key = key(&self.broker_state, it.topic, it.partition);
            let offset = offset(&self.broker_state, fetcher, &key, it.offset);
            fetcher.set_offset(&key, offset);
            let params = params(&self.broker_state, &key, offset, it);
            requested.push((key, params));
        }
        let forgotten: Vec<PartitionKey> = spec
            .forgotten
            .iter()
            .map(|&(topic, partition)| key(&self.broker_state, topic, partition))
            .collect();
        for key in &forgotten {
            fetcher.forget(key);
        }
        let origin = self.fetchers[spec.sender.unwrap_or(spec.fetcher)].origin;
        let fetcher = &self.fetchers[spec.fetcher];
        Request {
            version: if fetcher.uses_topic_ids { 17 } else { 12 },
            metadata: fetcher.metadata,
            fetcher: origin.kind(),
            profile: origin.profile(),
            principal: 0,
            requested,
            forgotten,
            names: crate::model::topic_set::NO_TOPICS,
        }
    }

    fn fetch(&mut self, spec: &FetchSpec) -> Comparison {
        let index = self.delayed.iter().position(|it| it.fetcher == spec.fetcher);
        if let (Some(index), false) = (index, spec.supersedes_previous) {
            self.expire(index, Completion::Respond)?;
        }
        let request = self.request(spec);
        let origin = self.fetchers[spec.sender.unwrap_or(spec.fetcher)].origin;
        let before = self.tracked.cache.export();
        self.record_last_skip_times(&request);
        self.has_non_owner_request |= spec.sender.is_some();
        let (untracked, tracked) = self.begin(&request);
        check_equal("kind", &untracked.kind(), &tracked.kind())?;
        check_equal("error", &untracked.error(), &tracked.error())?;
        check_equal("session", &untracked.session_id(), &tracked.session_id())?;
        check_equal("partitions", &untracked.partition_count(), &tracked.partition_count())?;
        let fetcher = &mut self.fetchers[spec.fetcher];
        match untracked.kind() {
            ContextKind::Incremental => {
                fetcher.metadata = fetcher.metadata.next_incremental();
            }
            ContextKind::Error | ContextKind::Sessionless => {
                fetcher.metadata = FetchMetadata::INITIAL;
                fetcher.offsets.clear();
                fetcher.next_offsets.clear();
            }
            _ => fetcher.metadata = FetchMetadata::INITIAL,
        }
        let delayed = DelayedFetch {
            origin,
            fetcher: spec.fetcher,
            session_id: untracked.session_id(),
            epoch: FetchMetadata::next_epoch(request.metadata.epoch),
            untracked,
            tracked,
            min_bytes: spec.min_bytes,
            max_bytes: spec.max_bytes,
        };
        let passes = self.read(&delayed);
        self.record_follower_progress(origin, &passes)?;
        let may_be_delayed = spec.may_be_delayed && !self.may_be_reimported();
        if Self::can_complete(&delayed, &passes, may_be_delayed)? || self.may_be_reimported() {
            if let Some(event) = spec.event_before_response {
                self.apply_event(event)?;
            }
            self.complete(delayed, &passes, spec.completion)?;
        } else {
            self.delayed.push(delayed);
        }
        if self.disabled_rule == Some(VisitRule::ListedInRequest)
            && spec.completion != Completion::Respond
        {
            self.clear_marks_of_request(&request, &before);
        }
        Ok(())
    }

    fn begin(&mut self, request: &Request) -> (FetchContext, FetchContext) {
        let now = self.now();
        let broker_state = &self.broker_state;
        let names = |id| broker_state.name_of(id);
        let untracked = request.begin_with(&mut self.untracked.cache, &names, now);
        let mut request = request.clone();
        if self.disabled_rule == Some(VisitRule::ProfileChange) {
            request.profile = Profile { read_committed: true, host: 0 };
        }
        let tracked = request.begin_with(&mut self.tracked.cache, &names, now);
        (untracked, tracked)
    }

    /// Copies the time of the last fetch that skipped a partition as unchanged (`quiet_at`) into
    /// the follower's progress, before the tracked cache discards that time.
    fn record_last_skip_time(&mut self, session_id: i32, key: &PartitionKey) {
        let Some(&broker) = self.owners.get(&session_id) else { return };
        let log = self.broker_state.logs.get(&(key.name.clone(), key.partition));
        let CacheInstance { cache, progress, .. } = &mut self.tracked;
        let skip_time = cache.quiet_at(session_id, key.id, &key.name, key.partition);
        if let (Some(skip_time), Some(log)) = (skip_time, log) {
            let progress = progress.entry((broker, key.name.clone(), key.partition)).or_default();
            progress.record_skipped_fetch(log.end_offset, skip_time.as_millis());
        }
    }

    /// Records the last skip times of all partitions that a request lists, forgets or closes.
    fn record_last_skip_times(&mut self, request: &Request) {
        let session_id = request.metadata.session_id;
        if request.metadata.is_full() {
            let logs = self.broker_state.logs.iter();
            let keys = logs.map(|((name, partition), log)| PartitionKey {
                id: log.topic_id,
                name: name.clone(),
                partition: *partition,
            });
            for key in keys.collect::<Vec<_>>() {
                self.record_last_skip_time(session_id, &key);
            }
        }
        for key in request.requested.iter().map(|(key, _)| key).chain(&request.forgotten) {
            self.record_last_skip_time(session_id, key);
        }
    }

    fn read(&mut self, delayed: &DelayedFetch) -> (ReadPass, ReadPass) {
        let (broker_state, origin, max_bytes) =
            (&self.broker_state, delayed.origin, delayed.max_bytes);
        let untracked = self.untracked.read(broker_state, origin, &delayed.untracked, max_bytes);
        let tracked = self.tracked.read(broker_state, origin, &delayed.tracked, max_bytes);
        for outcome in &tracked.outcomes {
            self.record_last_skip_time(delayed.session_id, &outcome.visited.key);
        }
        (untracked, tracked)
    }

    /// Records a follower's progress, as the leader does at the first read of its fetch.
    fn record_follower_progress(
        &mut self,
        origin: FetchOrigin,
        passes: &(ReadPass, ReadPass),
    ) -> Comparison {
        let FetchOrigin::Follower { broker, .. } = origin else {
            return Ok(());
        };
        for (instance, pass) in [(&mut self.untracked, &passes.0), (&mut self.tracked, &passes.1)] {
            for outcome in &pass.outcomes {
                let Some(log_end) = outcome.leader_log_end else { continue };
                let key = &outcome.visited.key;
                let progress =
                    instance.progress.entry((broker, key.name.clone(), key.partition)).or_default();
                progress.record_fetch(outcome.visited.params.fetch_offset, log_end, self.now);
            }
        }
        // Followers that may rejoin the ISR are checked with each of their fetches.
        let candidates = |pass: &ReadPass| -> Vec<PartitionKey> {
            let outcomes = pass.outcomes.iter();
            let candidates = outcomes.filter(|outcome| {
                let offset = outcome.visited.params.fetch_offset;
                let has_reached_hwm = offset >= outcome.read_result.high_watermark;
                outcome.revisit.is_out_of_sync
                    && outcome.leader_log_end.is_some()
                    && has_reached_hwm
            });
            candidates.map(|outcome| outcome.visited.key.clone()).collect()
        };
        check_equal("ISR candidates", &candidates(&passes.0), &candidates(&passes.1))
    }

    fn can_complete(
        delayed: &DelayedFetch,
        passes: &(ReadPass, ReadPass),
        may_be_delayed: bool,
    ) -> Result<bool, String> {
        let is_ready = |pass: &ReadPass, context: &FetchContext| {
            pass.can_complete(context.partition_count(), delayed.min_bytes, may_be_delayed)
        };
        let (untracked, tracked) =
            (is_ready(&passes.0, &delayed.untracked), is_ready(&passes.1, &delayed.tracked));
        check_equal("completion", &untracked, &tracked)?;
        Ok(untracked)
    }

    /// Completes a fetch on both caches, and compares the responses and their sizes.
    fn complete(
        &mut self,
        delayed: DelayedFetch,
        passes: &(ReadPass, ReadPass),
        completion: Completion,
    ) -> Comparison {
        let now = self.now();
        let DelayedFetch { untracked, tracked, .. } = delayed;
        let kind = untracked.kind();
        let untracked_reads = Self::reads(&self.untracked, None, &untracked, &passes.0);
        let tracked_reads = Self::reads(&self.tracked, self.disabled_rule, &tracked, &passes.1);
        let response_size =
            |instance: &CacheInstance,
             context: &FetchContext,
             reads: &[(PartitionRead, &PartitionOutcome)]| {
                let reads: Vec<_> = reads.iter().map(|(read, _)| *read).collect();
                instance.cache.response_size(context, &reads)
            };
        check_equal(
            "size",
            &response_size(&self.untracked, &untracked, &untracked_reads),
            &response_size(&self.tracked, &tracked, &tracked_reads),
        )?;
        if completion == Completion::Drop {
            return Ok(());
        }
        let untracked = self.untracked.respond(untracked, untracked_reads, completion, now);
        let tracked = self.tracked.respond(tracked, tracked_reads, completion, now);
        check_equal("response", &untracked.0, &tracked.0)?;
        check_equal("included partitions", &untracked.1, &tracked.1)?;
        let response = untracked.0;
        let fetcher = &mut self.fetchers[delayed.fetcher];
        if kind == ContextKind::Full
            && response.session_id != 0
            && completion == Completion::Respond
        {
            fetcher.metadata = FetchMetadata::new_incremental(response.session_id);
            if let FetchOrigin::Follower { broker, .. } = delayed.origin {
                self.owners.insert(response.session_id, broker);
            }
            self.handle_eviction(&response);
        }
        let fetcher = &mut self.fetchers[delayed.fetcher];
        for (key, _, next) in &untracked.1 {
            let Some(next) = next else { continue };
            let uses_topic_ids = fetcher.uses_topic_ids;
            fetcher.next_offsets.retain(|(it, _)| !it.is_same(key, uses_topic_ids));
            fetcher.next_offsets.push((key.clone(), *next));
        }
        if completion == Completion::Respond
            && kind == ContextKind::Incremental
            && self.may_be_reimported()
        {
            self.clear_marks_of_disabled_rule(response.session_id, &tracked.2);
        }
        Ok(())
    }

    /// An evicted session loses its last skip times, so the follower's progress is copied from the
    /// untracked cache. Only a follower's larger session or a long idle time evicts a follower's
    /// session.
    fn handle_eviction(&mut self, response: &FetchAnswer) {
        let evicted = response.evicted.and_then(|it| self.owners.get(&it.session_id));
        if let Some(&evicted) = evicted {
            let untracked = self.untracked.progress.iter();
            let evicted_progress = untracked.filter(|((broker, _, _), _)| *broker == evicted);
            self.tracked.progress.extend(evicted_progress.map(|(key, it)| (key.clone(), *it)));
        }
    }

    /// Returns the results of a read pass, as the host passes them to the cache.
    fn reads<'a>(
        instance: &CacheInstance,
        disabled_rule: Option<VisitRule>,
        context: &FetchContext,
        pass: &'a ReadPass,
    ) -> Vec<(PartitionRead, &'a PartitionOutcome)> {
        let mut slots = instance.cache.slots(context);
        let reads = pass.outcomes.iter().filter_map(|outcome| {
            let key = &outcome.visited.key;
            let read = outcome.read_result.to_read(slots.find(key.id, &key.name, key.partition)?);
            let revisit = outcome.revisit;
            let is_revisited = (revisit.is_withheld
                && disabled_rule != Some(VisitRule::DataWithheld))
                || (revisit.is_throttled
                    && !matches!(
                        disabled_rule,
                        Some(VisitRule::DataWithheld | VisitRule::ThrottleLifted)
                    ))
                || (revisit.is_out_of_sync && disabled_rule != Some(VisitRule::OutOfSync));
            Some((if is_revisited { read.with_revisit() } else { read }, outcome))
        });
        reads.collect()
    }

    /// Applies an event: marks the partitions, changes the broker's state, and then tries to
    /// complete the affected delayed fetches.
    fn apply_event(&mut self, event: Event) -> Comparison {
        let mut notified = BTreeSet::new();
        let mut affected = BTreeSet::new();
        for mark in self.broker_state.marks(event) {
            let is_enabled = self.disabled_rule != Some(mark.rule);
            let Some((id, name, partition)) = mark.partition else {
                let all = 0..self.delayed.len();
                affected.extend(all.clone());
                if is_enabled {
                    self.tracked.cache.mark_all();
                    notified.extend(all);
                }
                continue;
            };
            let key = PartitionKey { id, name, partition };
            affected.extend(self.affected_fetches(&key, mark.change));
            if is_enabled {
                notified.extend(self.mark(&key, mark.change)?);
            }
        }
        let before = self.broker_state.logs.clone();
        self.broker_state.apply(event);
        self.reset_progress(&before);
        if matches!(event, Event::RemoteReady(..)) {
            // The remote tier itself wakes the fetches that wait for it.
            affected.extend(0..self.delayed.len());
            notified.extend(0..self.delayed.len());
        }
        if self.disabled_rule.is_none() {
            check_equal("notified fetches", &affected, &notified)?;
        }
        for index in affected.into_iter().rev() {
            let delayed = self.delayed.remove(index);
            let passes = self.read(&delayed);
            if Self::can_complete(&delayed, &passes, true)? {
                self.complete(delayed, &passes, Completion::Respond)?;
            } else {
                self.delayed.insert(index, delayed);
            }
        }
        Ok(())
    }

    /// Returns the indexes of the delayed fetches whose response a change may affect.
    fn affected_fetches(&self, key: &PartitionKey, change: Change) -> Vec<usize> {
        let state = self.untracked.cache.export();
        let is_affected = |delayed: &DelayedFetch| {
            let is_of_interest = match (change, delayed.origin) {
                (Change::Appended | Change::FollowerState, origin) => {
                    origin.kind() == FetcherKind::Follower
                }
                (Change::LastStableOffset, FetchOrigin::Consumer { read_committed, .. }) => {
                    read_committed
                }
                (Change::LastStableOffset | Change::ReplicaSelection, origin) => {
                    origin.kind() == FetcherKind::Consumer
                }
                _ => true,
            };
            let session = state.sessions.iter().find(|it| it.id == delayed.session_id);
            is_of_interest
                && session.is_some_and(|session| {
                    session.epoch == delayed.epoch && find_partition(session, key).is_some()
                })
        };
        let delayed = self.delayed.iter().enumerate();
        delayed.filter(|(_, it)| is_affected(it)).map(|(index, _)| index).collect()
    }

    /// Marks a partition in the tracked cache. Returns the indexes of the delayed fetches that the
    /// broker has to try to complete.
    fn mark(&mut self, key: &PartitionKey, change: Change) -> Result<Vec<usize>, String> {
        let mut marked = Vec::new();
        let CacheInstance { cache, progress, .. } = &mut self.tracked;
        cache.mark(key.id, &key.name, key.partition, change, |it| marked.push(it));
        let ids: BTreeSet<i32> = marked.iter().map(|it| it.session_id).collect();
        if ids.len() != marked.len() {
            return Err(format!("one mark reports a session twice: {marked:?}"));
        }
        let log_end = self
            .broker_state
            .logs
            .get(&(key.name.clone(), key.partition))
            .map(|log| log.end_offset);
        for it in &marked {
            let owner = self.owners.get(&it.session_id).copied();
            let (Some(skip_time), Some(broker), Some(log_end)) = (it.quiet_at, owner, log_end)
            else {
                continue;
            };
            let progress = progress.entry((broker, key.name.clone(), key.partition)).or_default();
            progress.record_skipped_fetch(log_end, skip_time.as_millis());
        }
        let sessions = self.tracked.cache.export().sessions;
        let epoch_of = |id| sessions.iter().find(|it| it.id == id).map(|it| it.epoch);
        let is_notified = |delayed: &DelayedFetch| {
            let mut marked = marked.iter().filter(|it| it.is_waiting);
            marked.any(|it| it.session_id == delayed.session_id)
                && epoch_of(delayed.session_id) == Some(delayed.epoch)
        };
        let delayed = self.delayed.iter().enumerate();
        Ok(delayed.filter(|(_, it)| is_notified(it)).map(|(index, _)| index).collect())
    }

    /// Resets the follower progress of each partition that has a new log or a new leader epoch.
    fn reset_progress(&mut self, before: &BTreeMap<(String, i32), Log>) {
        let id_and_epoch = |log: Option<&Log>| log.map(|log| (log.topic_id, log.leader_epoch));
        let keys: BTreeSet<_> = before.keys().chain(self.broker_state.logs.keys()).collect();
        for log_key in keys {
            let log = self.broker_state.logs.get(log_key);
            if id_and_epoch(log) == id_and_epoch(before.get(log_key)) {
                continue;
            }
            for broker in FOLLOWERS {
                let key = (broker, log_key.0.clone(), log_key.1);
                for instance in [&mut self.untracked, &mut self.tracked] {
                    instance.progress.remove(&key);
                    if let Some(log) = log {
                        let is_in_sync = log.isr.contains(&broker);
                        instance
                            .progress
                            .insert(key.clone(), ReplicaProgress::reset(is_in_sync, self.now));
                    }
                }
            }
        }
    }

    fn compare(&self) -> Comparison {
        let (untracked, tracked) = (self.untracked.cache.export(), self.tracked.cache.export());
        let profiles_differ = self.disabled_rule == Some(VisitRule::ProfileChange);
        check_equal(
            "state",
            &without_tracking_fields(&untracked, profiles_differ),
            &without_tracking_fields(&tracked, profiles_differ),
        )?;
        if self.has_non_owner_request || self.may_be_reimported() {
            return Ok(());
        }
        check_equal("progress", &self.untracked.progress, &self.progress(&tracked))
    }

    /// Returns the followers' progress with the tracked cache, including the caught-up times of the
    /// partitions that its sessions skipped as unchanged.
    fn progress(&self, state: &CacheState) -> FollowerProgress {
        let mut progress = self.tracked.progress.clone();
        for session in &state.sessions {
            let owner = self.owners.get(&session.id).copied();
            let Some(broker) = owner else { continue };
            for it in &session.partitions {
                let name = it.topic.as_ref().map_or("", TopicName::as_str);
                let cache = &self.tracked.cache;
                let skip_time = cache.quiet_at(session.id, it.topic_id, name, it.partition);
                let log_key = (name.to_owned(), it.partition);
                if let (Some(skip_time), Some(log)) =
                    (skip_time, self.broker_state.logs.get(&log_key))
                {
                    let key = (broker, log_key.0, log_key.1);
                    progress
                        .entry(key)
                        .or_default()
                        .record_skipped_fetch(log.end_offset, skip_time.as_millis());
                }
            }
        }
        progress
    }

    /// Clears the marks in the tracked session that only the disabled rule retains.
    fn clear_marks_of_disabled_rule(
        &mut self,
        session_id: i32,
        reads: &[(PartitionKey, PartitionRead)],
    ) {
        let rule = self.disabled_rule;
        let is_retained_by_rule = |session: &SessionState, it: &CachedPartition| {
            let read = reads.iter().find(|(key, _)| matches_key(session, it, key));
            let Some((_, read)) = read else { return false };
            match retention(it.reported, read) {
                Some(Retention::Data) => {
                    rule == Some(VisitRule::RecordsReturned) && !read.is_revisited()
                }
                Some(Retention::Error) => rule == Some(VisitRule::ErrorResponse),
                Some(Retention::Redirect) => rule == Some(VisitRule::Redirect),
                None => rule == Some(VisitRule::MarkedAfterVisit),
                _ => false,
            }
        };
        self.clear_marks(session_id, is_retained_by_rule);
    }

    /// Clears the marks that a request without a response has set by listing partitions.
    fn clear_marks_of_request(&mut self, request: &Request, before: &CacheState) {
        let session_id = request.metadata.session_id;
        let Some(old) = before.sessions.iter().find(|it| it.id == session_id) else { return };
        self.clear_marks(session_id, |session, it| {
            let is_listed = request.requested.iter().any(|(key, _)| matches_key(session, it, key));
            let was_changed = old.partitions.iter().any(|old| {
                old.is_changed
                    && (&old.topic_id, &old.topic, old.partition)
                        == (&it.topic_id, &it.topic, it.partition)
            });
            is_listed && !was_changed
        });
    }

    fn clear_marks(
        &mut self,
        session_id: i32,
        should_clear: impl Fn(&SessionState, &CachedPartition) -> bool,
    ) {
        let mut state = self.tracked.cache.export();
        for session in state.sessions.iter_mut().filter(|it| it.id == session_id) {
            let cleared: Vec<bool> =
                session.partitions.iter().map(|it| should_clear(session, it)).collect();
            for (partition, is_cleared) in session.partitions.iter_mut().zip(cleared) {
                partition.is_changed &= !is_cleared;
            }
        }
        self.tracked.cache = FetchCache::import(config(ChangeTracking::On), &state).unwrap();
    }
}

/// The partitions of a response: key, read result, and the next fetch offset.
type ResponsePartitions = Vec<(PartitionKey, ReadResult, Option<i64>)>;

impl CacheInstance {
    fn respond(
        &mut self,
        context: FetchContext,
        reads: Vec<(PartitionRead, &PartitionOutcome)>,
        completion: Completion,
        now: Monotonic,
    ) -> (FetchAnswer, ResponsePartitions, Vec<(PartitionKey, PartitionRead)>) {
        let (mut reads, outcomes): (Vec<_>, Vec<_>) = reads.into_iter().unzip();
        if completion == Completion::Throttle {
            return (self.cache.throttle(context, 100), Vec::new(), Vec::new());
        }
        let response = self.cache.finish(context, &mut reads, &mut self.random, now);
        let included_partitions =
            reads.iter().zip(&outcomes).filter(|(read, _)| read.is_included());
        let included_partitions = included_partitions.map(|(_, outcome)| {
            let next = (outcome.records > 0)
                .then(|| outcome.visited.params.fetch_offset + outcome.records);
            (outcome.visited.key.clone(), outcome.read_result, next)
        });
        let included_partitions = included_partitions.collect();
        let keys = outcomes.iter().map(|outcome| outcome.visited.key.clone());
        (response, included_partitions, keys.zip(reads).collect())
    }
}

fn matches_key(session: &SessionState, partition: &CachedPartition, key: &PartitionKey) -> bool {
    let cached_key = PartitionKey {
        id: partition.topic_id,
        name: partition.topic.as_ref().map_or("", TopicName::as_str).to_owned(),
        partition: partition.partition,
    };
    cached_key.is_same(key, session.uses_topic_ids)
}

fn find_partition<'a>(
    session: &'a SessionState,
    key: &PartitionKey,
) -> Option<&'a CachedPartition> {
    session.partitions.iter().find(|it| matches_key(session, it, key))
}

/// Returns the exported state, with the change tracking fields reset.
fn without_tracking_fields(state: &CacheState, without_profiles: bool) -> CacheState {
    let mut state = state.clone();
    for session in &mut state.sessions {
        session.visits_all = true;
        session.quiet_at = None;
        if without_profiles {
            session.profile = Profile::default();
        }
        for partition in &mut session.partitions {
            partition.is_changed = false;
        }
    }
    state
}

//! Two caches on one simulated broker. The `full` cache visits every partition of a session in each
//! fetch, and the `tracked` cache only those that may have changed. Their observable behaviour must
//! be equal.

use super::broker_state::{BrokerState, Event};
use super::fetcher::{
    End, FETCHERS, FetchPlan, Fetcher, Operation, TimedOperation, key, offset, params,
};
use super::log::{FOLLOWERS, FollowerProgress, Log};
use super::progress::Progress;
use super::read::{FetchOrigin, Outcome, ReadPass};
use super::rule::Rule;
use crate::model::driver::visit;
use crate::model::read_result::ReadResult;
use crate::model::request::{Key, Request};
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
struct Side {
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
    full: FetchContext,
    tracked: FetchContext,
    min_bytes: i64,
    max_bytes: i64,
}

/// The two caches, the simulated broker and its fetchers.
pub(crate) struct CachePair {
    broker_state: BrokerState,
    full: Side,
    tracked: Side,
    fetchers: Vec<Fetcher>,
    waiting: Vec<DelayedFetch>,
    now: i64,
    /// The rule that is disabled for the tracked cache or its host.
    disabled: Option<Rule>,
    /// The broker id of the follower that owns each session, by session id.
    owners: BTreeMap<i32, i32>,
    /// Whether a session was used by a fetcher other than its owner.
    has_foreign_request: bool,
}

fn config(tracking: ChangeTracking) -> CacheConfig {
    CacheConfig::default()
        .with_shards(1)
        .and_then(|it| it.with_slots(4))
        .and_then(|it| it.with_eviction_ms(400))
        .unwrap()
        .with_change_tracking(tracking)
}

impl Side {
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

fn equal<T: PartialEq + Debug>(what: &str, full: &T, tracked: &T) -> Comparison {
    if full == tracked {
        return Ok(());
    }
    Err(format!("{what}\n  full:    {full:?}\n  tracked: {tracked:?}"))
}

impl CachePair {
    pub(crate) fn new(disabled: Option<Rule>) -> Self {
        Self {
            broker_state: BrokerState::new(),
            full: Side::new(ChangeTracking::Off),
            tracked: Side::new(ChangeTracking::On),
            fetchers: (0..FETCHERS).map(Fetcher::new).collect(),
            waiting: Vec::new(),
            now: 1000,
            disabled,
            owners: BTreeMap::new(),
            has_foreign_request: false,
        }
    }

    /// Returns how many partitions the full and the tracked cache have visited.
    pub(crate) const fn visits(&self) -> (usize, usize) {
        (self.full.visits, self.tracked.visits)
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
            Operation::Fetch(plan) => self.fetch(plan),
            Operation::Event(event) => self.apply_event(*event),
            Operation::Expire(at, end) => {
                let Some(at) = usize::from(*at).checked_rem(self.waiting.len()) else {
                    return Ok(());
                };
                self.expire(at, *end)
            }
        }
    }

    fn expire(&mut self, at: usize, end: End) -> Comparison {
        let waiting = self.waiting.remove(at);
        let passes = self.read(&waiting);
        self.complete(waiting, &passes, end)
    }

    /// Whether the tracked cache may be exported and re-imported, which invalidates open contexts.
    fn is_reimported(&self) -> bool {
        self.disabled.is_some_and(Rule::is_implemented_by_cache)
    }

    fn request(&mut self, plan: &FetchPlan) -> Request {
        let fetcher = &mut self.fetchers[plan.fetcher];
        if let Some(how) = plan.origin_change {
            fetcher.change_origin(&self.broker_state, how);
        }
        if plan.restarts {
            fetcher.restart();
        }
        if fetcher.metadata.is_full() {
            fetcher.by_id = plan.by_id;
        }
        let mut requested = Vec::new();
        if plan.advances {
            for (key, offset) in core::mem::take(&mut fetcher.next) {
                fetcher.set_offset(&key, offset);
                let epoch = self.broker_state.logs.get(&(key.name.clone(), key.partition));
                let params = kafka_coordination::fetch::FetchParams {
                    fetch_offset: offset,
                    log_start_offset: -1,
                    max_bytes: 45,
                    leader_epoch: None,
                    last_fetched_epoch: epoch
                        .map(|log| log.leader_epoch)
                        .filter(|_| offset % 2 == 0),
                };
                requested.push((key, params));
            }
        }
        for it in &plan.requested {
            let key = key(&self.broker_state, it.topic, it.partition);
            let offset = offset(&self.broker_state, fetcher, &key, it.offset);
            fetcher.set_offset(&key, offset);
            let params = params(&self.broker_state, &key, offset, it);
            requested.push((key, params));
        }
        let forgotten: Vec<Key> = plan
            .forgotten
            .iter()
            .map(|&(topic, partition)| key(&self.broker_state, topic, partition))
            .collect();
        for key in &forgotten {
            fetcher.forget(key);
        }
        let origin = self.fetchers[plan.sender.unwrap_or(plan.fetcher)].origin;
        let fetcher = &self.fetchers[plan.fetcher];
        Request {
            version: if fetcher.by_id { 17 } else { 12 },
            metadata: fetcher.metadata,
            fetcher: origin.kind(),
            profile: origin.profile(),
            principal: 0,
            requested,
            forgotten,
            names: crate::model::topic_set::NO_TOPICS,
        }
    }

    fn fetch(&mut self, plan: &FetchPlan) -> Comparison {
        let at = self.waiting.iter().position(|it| it.fetcher == plan.fetcher);
        if let (Some(at), false) = (at, plan.supersedes) {
            self.expire(at, End::Respond)?;
        }
        let request = self.request(plan);
        let origin = self.fetchers[plan.sender.unwrap_or(plan.fetcher)].origin;
        let before = self.tracked.cache.export();
        self.record_quiet_times(&request);
        self.has_foreign_request |= plan.sender.is_some();
        let (full, tracked) = self.begin(&request);
        equal("kind", &full.kind(), &tracked.kind())?;
        equal("error", &full.error(), &tracked.error())?;
        equal("session", &full.session_id(), &tracked.session_id())?;
        equal("partitions", &full.partition_count(), &tracked.partition_count())?;
        let fetcher = &mut self.fetchers[plan.fetcher];
        match full.kind() {
            ContextKind::Incremental => {
                fetcher.metadata = fetcher.metadata.next_incremental();
            }
            ContextKind::Error | ContextKind::Sessionless => {
                fetcher.metadata = FetchMetadata::INITIAL;
                fetcher.offsets.clear();
                fetcher.next.clear();
            }
            _ => fetcher.metadata = FetchMetadata::INITIAL,
        }
        let waiting = DelayedFetch {
            origin,
            fetcher: plan.fetcher,
            session_id: full.session_id(),
            epoch: FetchMetadata::next_epoch(request.metadata.epoch),
            full,
            tracked,
            min_bytes: plan.min_bytes,
            max_bytes: plan.max_bytes,
        };
        let passes = self.read(&waiting);
        self.record(origin, &passes)?;
        let waits = plan.waits && !self.is_reimported();
        if Self::can_complete(&waiting, &passes, waits)? || self.is_reimported() {
            if let Some(event) = plan.event_before_response {
                self.apply_event(event)?;
            }
            self.complete(waiting, &passes, plan.end)?;
        } else {
            self.waiting.push(waiting);
        }
        if self.disabled == Some(Rule::ListedInRequest) && plan.end != End::Respond {
            self.clear_marks_of_request(&request, &before);
        }
        Ok(())
    }

    fn begin(&mut self, request: &Request) -> (FetchContext, FetchContext) {
        let now = self.now();
        let broker_state = &self.broker_state;
        let names = |id| broker_state.name_of(id);
        let full = request.begin_with(&mut self.full.cache, &names, now);
        let mut request = request.clone();
        if self.disabled == Some(Rule::ProfileChange) {
            request.profile = Profile { read_committed: true, host: 0 };
        }
        let tracked = request.begin_with(&mut self.tracked.cache, &names, now);
        (full, tracked)
    }

    /// Copies a partition's quiet time (the time of the last fetch that skipped it as unchanged)
    /// into the follower's progress, before the tracked cache discards that time.
    fn record_quiet_time(&mut self, session_id: i32, key: &Key) {
        let Some(&broker) = self.owners.get(&session_id) else { return };
        let log = self.broker_state.logs.get(&(key.name.clone(), key.partition));
        let Side { cache, progress, .. } = &mut self.tracked;
        let at = cache.quiet_at(session_id, key.id, &key.name, key.partition);
        if let (Some(at), Some(log)) = (at, log) {
            let progress = progress.entry((broker, key.name.clone(), key.partition)).or_default();
            progress.was_quiet(log.end, at.as_millis());
        }
    }

    /// Records the quiet times of all partitions that a request lists, forgets or closes.
    fn record_quiet_times(&mut self, request: &Request) {
        let session_id = request.metadata.session_id;
        if request.metadata.is_full() {
            let logs = self.broker_state.logs.iter();
            let keys = logs.map(|((name, partition), log)| Key {
                id: log.topic_id,
                name: name.clone(),
                partition: *partition,
            });
            for key in keys.collect::<Vec<_>>() {
                self.record_quiet_time(session_id, &key);
            }
        }
        for key in request.requested.iter().map(|(key, _)| key).chain(&request.forgotten) {
            self.record_quiet_time(session_id, key);
        }
    }

    fn read(&mut self, waiting: &DelayedFetch) -> (ReadPass, ReadPass) {
        let (broker_state, origin, max_bytes) =
            (&self.broker_state, waiting.origin, waiting.max_bytes);
        let full = self.full.read(broker_state, origin, &waiting.full, max_bytes);
        let tracked = self.tracked.read(broker_state, origin, &waiting.tracked, max_bytes);
        for outcome in &tracked.outcomes {
            self.record_quiet_time(waiting.session_id, &outcome.visited.key);
        }
        (full, tracked)
    }

    /// Records a follower's progress, as the leader does at the first read of its fetch.
    fn record(&mut self, origin: FetchOrigin, passes: &(ReadPass, ReadPass)) -> Comparison {
        let FetchOrigin::Follower { broker, .. } = origin else {
            return Ok(());
        };
        for (side, pass) in [(&mut self.full, &passes.0), (&mut self.tracked, &passes.1)] {
            for outcome in &pass.outcomes {
                let Some(end) = outcome.leader_log_end else { continue };
                let key = &outcome.visited.key;
                let progress =
                    side.progress.entry((broker, key.name.clone(), key.partition)).or_default();
                progress.fetched(outcome.visited.params.fetch_offset, end, self.now);
            }
        }
        // Followers that may rejoin the ISR are checked with each of their fetches.
        let candidates = |pass: &ReadPass| -> Vec<Key> {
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
        equal("ISR candidates", &candidates(&passes.0), &candidates(&passes.1))
    }

    fn can_complete(
        waiting: &DelayedFetch,
        passes: &(ReadPass, ReadPass),
        waits: bool,
    ) -> Result<bool, String> {
        let due = |pass: &ReadPass, context: &FetchContext| {
            pass.can_complete(context.partition_count(), waiting.min_bytes, waits)
        };
        let (full, tracked) = (due(&passes.0, &waiting.full), due(&passes.1, &waiting.tracked));
        equal("completion", &full, &tracked)?;
        Ok(full)
    }

    /// Completes a fetch on both caches, and compares the responses and their sizes.
    fn complete(
        &mut self,
        waiting: DelayedFetch,
        passes: &(ReadPass, ReadPass),
        end: End,
    ) -> Comparison {
        let now = self.now();
        let DelayedFetch { full, tracked, .. } = waiting;
        let kind = full.kind();
        let full_reads = Self::reads(&self.full, None, &full, &passes.0);
        let tracked_reads = Self::reads(&self.tracked, self.disabled, &tracked, &passes.1);
        let size = |side: &Side, context: &FetchContext, reads: &[(PartitionRead, &Outcome)]| {
            let reads: Vec<_> = reads.iter().map(|(read, _)| *read).collect();
            side.cache.response_size(context, &reads)
        };
        equal(
            "size",
            &size(&self.full, &full, &full_reads),
            &size(&self.tracked, &tracked, &tracked_reads),
        )?;
        if end == End::Drop {
            return Ok(());
        }
        let full = self.full.respond(full, full_reads, end, now);
        let tracked = self.tracked.respond(tracked, tracked_reads, end, now);
        equal("response", &full.0, &tracked.0)?;
        equal("included partitions", &full.1, &tracked.1)?;
        let response = full.0;
        let fetcher = &mut self.fetchers[waiting.fetcher];
        if kind == ContextKind::Full && response.session_id != 0 && end == End::Respond {
            fetcher.metadata = FetchMetadata::new_incremental(response.session_id);
            if let FetchOrigin::Follower { broker, .. } = waiting.origin {
                self.owners.insert(response.session_id, broker);
            }
            self.handle_eviction(&response);
        }
        let fetcher = &mut self.fetchers[waiting.fetcher];
        for (key, _, next) in &full.1 {
            let Some(next) = next else { continue };
            let by_id = fetcher.by_id;
            fetcher.next.retain(|(it, _)| !it.is_same(key, by_id));
            fetcher.next.push((key.clone(), *next));
        }
        if end == End::Respond && kind == ContextKind::Incremental && self.is_reimported() {
            self.clear_marks_of_disabled_rule(response.session_id, &tracked.2);
        }
        Ok(())
    }

    /// An evicted session loses its quiet times, so the follower's progress is copied from the full
    /// side. Only a follower's larger session or a long idle time evicts a follower's session.
    fn handle_eviction(&mut self, response: &FetchAnswer) {
        let evicted = response.evicted.and_then(|it| self.owners.get(&it.session_id));
        if let Some(&evicted) = evicted {
            let full = self.full.progress.iter();
            let of_evicted = full.filter(|((broker, _, _), _)| *broker == evicted);
            self.tracked.progress.extend(of_evicted.map(|(key, it)| (key.clone(), *it)));
        }
    }

    /// Returns the reads of a pass, as the host passes them to the cache.
    fn reads<'a>(
        side: &Side,
        disabled: Option<Rule>,
        context: &FetchContext,
        pass: &'a ReadPass,
    ) -> Vec<(PartitionRead, &'a Outcome)> {
        let mut slots = side.cache.slots(context);
        let reads = pass.outcomes.iter().filter_map(|outcome| {
            let key = &outcome.visited.key;
            let read = outcome.read_result.to_read(slots.find(key.id, &key.name, key.partition)?);
            let revisit = outcome.revisit;
            let is_revisited = (revisit.is_withheld && disabled != Some(Rule::DataWithheld))
                || (revisit.is_throttled
                    && !matches!(disabled, Some(Rule::DataWithheld | Rule::ThrottleLifted)))
                || (revisit.is_out_of_sync && disabled != Some(Rule::OutOfSync));
            Some((if is_revisited { read.with_revisit() } else { read }, outcome))
        });
        reads.collect()
    }

    /// Applies an event: marks the partitions, changes the broker's state, and then tries to
    /// complete the affected delayed fetches.
    fn apply_event(&mut self, event: Event) -> Comparison {
        let mut notified = BTreeSet::new();
        let mut expected = BTreeSet::new();
        for mark in self.broker_state.marks(event) {
            let is_enabled = self.disabled != Some(mark.rule);
            let Some((id, name, partition)) = mark.partition else {
                let all = 0..self.waiting.len();
                expected.extend(all.clone());
                if is_enabled {
                    self.tracked.cache.mark_all();
                    notified.extend(all);
                }
                continue;
            };
            let key = Key { id, name, partition };
            expected.extend(self.affected_fetches(&key, mark.change));
            if is_enabled {
                notified.extend(self.mark(&key, mark.change)?);
            }
        }
        let before = self.broker_state.logs.clone();
        self.broker_state.apply(event);
        self.restart_progress(&before);
        if matches!(event, Event::RemoteReady(..)) {
            // The remote tier itself wakes the fetches that wait for it.
            expected.extend(0..self.waiting.len());
            notified.extend(0..self.waiting.len());
        }
        if self.disabled.is_none() {
            equal("notified fetches", &expected, &notified)?;
        }
        for at in expected.into_iter().rev() {
            let waiting = self.waiting.remove(at);
            let passes = self.read(&waiting);
            if Self::can_complete(&waiting, &passes, true)? {
                self.complete(waiting, &passes, End::Respond)?;
            } else {
                self.waiting.insert(at, waiting);
            }
        }
        Ok(())
    }

    /// Returns the indexes of the delayed fetches whose response a change may affect.
    fn affected_fetches(&self, key: &Key, change: Change) -> Vec<usize> {
        let state = self.full.cache.export();
        let is_affected = |waiting: &DelayedFetch| {
            let is_of_interest = match (change, waiting.origin) {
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
            let session = state.sessions.iter().find(|it| it.id == waiting.session_id);
            is_of_interest
                && session.is_some_and(|session| {
                    session.epoch == waiting.epoch && find(session, key).is_some()
                })
        };
        let waiting = self.waiting.iter().enumerate();
        waiting.filter(|(_, it)| is_affected(it)).map(|(at, _)| at).collect()
    }

    /// Marks a partition in the tracked cache. Returns the indexes of the delayed fetches that the
    /// broker has to try to complete.
    fn mark(&mut self, key: &Key, change: Change) -> Result<Vec<usize>, String> {
        let mut marked = Vec::new();
        let Side { cache, progress, .. } = &mut self.tracked;
        cache.mark(key.id, &key.name, key.partition, change, |it| marked.push(it));
        let ids: BTreeSet<i32> = marked.iter().map(|it| it.session_id).collect();
        if ids.len() != marked.len() {
            return Err(format!("one mark reports a session twice: {marked:?}"));
        }
        let end = self.broker_state.logs.get(&(key.name.clone(), key.partition)).map(|log| log.end);
        for it in &marked {
            let owner = self.owners.get(&it.session_id).copied();
            let (Some(at), Some(broker), Some(end)) = (it.quiet_at, owner, end) else { continue };
            let progress = progress.entry((broker, key.name.clone(), key.partition)).or_default();
            progress.was_quiet(end, at.as_millis());
        }
        let sessions = self.tracked.cache.export().sessions;
        let epoch_of = |id| sessions.iter().find(|it| it.id == id).map(|it| it.epoch);
        let is_notified = |waiting: &DelayedFetch| {
            let mut marked = marked.iter().filter(|it| it.is_waiting);
            marked.any(|it| it.session_id == waiting.session_id)
                && epoch_of(waiting.session_id) == Some(waiting.epoch)
        };
        let waiting = self.waiting.iter().enumerate();
        Ok(waiting.filter(|(_, it)| is_notified(it)).map(|(at, _)| at).collect())
    }

    /// Resets the follower progress of each partition that has a new log or a new leader epoch.
    fn restart_progress(&mut self, before: &BTreeMap<(String, i32), Log>) {
        let id = |log: Option<&Log>| log.map(|log| (log.topic_id, log.leader_epoch));
        let keys: BTreeSet<_> = before.keys().chain(self.broker_state.logs.keys()).collect();
        for index in keys {
            let log = self.broker_state.logs.get(index);
            if id(log) == id(before.get(index)) {
                continue;
            }
            for broker in FOLLOWERS {
                let key = (broker, index.0.clone(), index.1);
                for side in [&mut self.full, &mut self.tracked] {
                    side.progress.remove(&key);
                    if let Some(log) = log {
                        let is_in_sync = log.in_sync.contains(&broker);
                        side.progress.insert(key.clone(), Progress::reset(is_in_sync, self.now));
                    }
                }
            }
        }
    }

    fn compare(&self) -> Comparison {
        let (full, tracked) = (self.full.cache.export(), self.tracked.cache.export());
        let profiles_differ = self.disabled == Some(Rule::ProfileChange);
        equal(
            "state",
            &without_tracking_fields(&full, profiles_differ),
            &without_tracking_fields(&tracked, profiles_differ),
        )?;
        if self.has_foreign_request || self.is_reimported() {
            return Ok(());
        }
        equal("progress", &self.full.progress, &self.progress(&tracked))
    }

    /// The followers' progress on the tracked side, including the caught-up times of quiet
    /// partitions in its sessions.
    fn progress(&self, state: &CacheState) -> FollowerProgress {
        let mut progress = self.tracked.progress.clone();
        for session in &state.sessions {
            let owner = self.owners.get(&session.id).copied();
            let Some(broker) = owner else { continue };
            for it in &session.partitions {
                let name = it.topic.as_ref().map_or("", TopicName::as_str);
                let cache = &self.tracked.cache;
                let at = cache.quiet_at(session.id, it.topic_id, name, it.partition);
                let index = (name.to_owned(), it.partition);
                if let (Some(at), Some(log)) = (at, self.broker_state.logs.get(&index)) {
                    let key = (broker, index.0, index.1);
                    progress.entry(key).or_default().was_quiet(log.end, at.as_millis());
                }
            }
        }
        progress
    }

    /// Clears the marks in the tracked session that only the disabled rule retains.
    fn clear_marks_of_disabled_rule(&mut self, session_id: i32, reads: &[(Key, PartitionRead)]) {
        let rule = self.disabled;
        let is_retained_by_rule = |session: &SessionState, it: &CachedPartition| {
            let read = reads.iter().find(|(key, _)| matches_key(session, it, key));
            let Some((_, read)) = read else { return false };
            match retention(it.reported, read) {
                Some(Retention::Data) => {
                    rule == Some(Rule::RecordsReturned) && !read.is_revisited()
                }
                Some(Retention::Error) => rule == Some(Rule::ErrorResponse),
                Some(Retention::Redirect) => rule == Some(Rule::Redirect),
                None => rule == Some(Rule::MarkedAfterVisit),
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
        which: impl Fn(&SessionState, &CachedPartition) -> bool,
    ) {
        let mut state = self.tracked.cache.export();
        for session in state.sessions.iter_mut().filter(|it| it.id == session_id) {
            let forgotten: Vec<bool> =
                session.partitions.iter().map(|it| which(session, it)).collect();
            for (partition, is_cleared) in session.partitions.iter_mut().zip(forgotten) {
                partition.is_changed &= !is_cleared;
            }
        }
        self.tracked.cache = FetchCache::import(config(ChangeTracking::On), &state).unwrap();
    }
}

/// The partitions of a response: key, read result, and the next fetch offset.
type ResponsePartitions = Vec<(Key, ReadResult, Option<i64>)>;

impl Side {
    fn respond(
        &mut self,
        context: FetchContext,
        reads: Vec<(PartitionRead, &Outcome)>,
        end: End,
        now: Monotonic,
    ) -> (FetchAnswer, ResponsePartitions, Vec<(Key, PartitionRead)>) {
        let (mut reads, outcomes): (Vec<_>, Vec<_>) = reads.into_iter().unzip();
        if end == End::Throttle {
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

fn matches_key(session: &SessionState, partition: &CachedPartition, key: &Key) -> bool {
    let own = Key {
        id: partition.topic_id,
        name: partition.topic.as_ref().map_or("", TopicName::as_str).to_owned(),
        partition: partition.partition,
    };
    own.is_same(key, session.uses_topic_ids)
}

fn find<'a>(session: &'a SessionState, key: &Key) -> Option<&'a CachedPartition> {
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

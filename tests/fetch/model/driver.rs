//! Resolves random operations against the current state of a fetch session cache, and runs them
//! step by step. A fetch context is open from `FetchCache::begin` until its response, and it visits
//! the partitions that the broker has to read.

use crate::model::differential::keys;
use crate::model::operation::{
    EpochSpec, KeySpec, Operation, ReadsSpec, RequestSpec, SessionIdSpec, TimedOperation,
    VersionSpec,
};
use crate::model::read_result::ReadResult;
use crate::model::reference::CacheParams;
use crate::model::request::{PartitionKey, Request};
use crate::model::topic_set::{id, name};
use kafka_coordination::fetch::{
    CacheConfig, CacheState, CacheStats, Change, ChangeTracking, ContextKind, FetchAnswer,
    FetchCache, FetchContext, FetchMetadata, FetchParams, FetcherKind, Marked, PartitionRead,
    Profile, SessionState, Slot,
};
use kafka_coordination::{ErrorCode, Monotonic};
use proptest::test_runner::TestCaseResult;
use rand_pcg::Pcg64Mcg;

/// The maximum number of open contexts.
const MAX_OPEN_CONTEXTS: usize = 5;

/// A partition that the broker has to read, as `FetchCache::visit` yields it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PartitionToRead {
    pub(crate) key: PartitionKey,
    pub(crate) is_resolved: bool,
    pub(crate) params: FetchParams,
}

/// A snapshot of a cache: its exported state, its stats, and its last skip times.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CacheSnapshot {
    pub(crate) state: CacheState,
    pub(crate) stats: CacheStats,
    /// `FetchCache::quiet_at` for each partition of `state`, in its order.
    pub(crate) skip_times: Vec<Option<Monotonic>>,
}

impl CacheSnapshot {
    pub(crate) fn of(cache: &FetchCache) -> Self {
        let state = cache.export();
        let mut skip_times = Vec::new();
        for session in &state.sessions {
            skip_times.extend(session.partitions.iter().map(|it| {
                let name = it.topic.as_deref().unwrap_or_default();
                cache.quiet_at(session.id, it.topic_id, name, it.partition)
            }));
        }
        Self { state, stats: cache.stats(), skip_times }
    }

    pub(crate) fn session(&self, id: i32) -> Option<&SessionState> {
        self.state.sessions.iter().find(|session| session.id == id)
    }
}

/// A request and the result of its `FetchCache::begin`, which accepted or rejected it.
#[derive(Clone, Debug)]
pub(crate) struct BeginCall {
    /// The unique id of the context.
    pub(crate) context_id: usize,
    pub(crate) request: Request,
    pub(crate) kind: ContextKind,
    pub(crate) error: ErrorCode,
    pub(crate) session_id: i32,
    pub(crate) partition_count: usize,
    /// The partitions that the broker has to read.
    pub(crate) partitions: Vec<PartitionToRead>,
}

/// The inputs and the results of a `FetchCache::finish`.
#[derive(Clone, Debug)]
pub(crate) struct FinishCall {
    pub(crate) context_id: usize,
    pub(crate) kind: ContextKind,
    pub(crate) version: i16,
    pub(crate) uses_topic_ids: bool,
    pub(crate) read_results: Vec<(PartitionKey, ReadResult)>,
    /// For each read result, whether `FetchCache::slots` has found the slot that it was visited in.
    pub(crate) found: Vec<bool>,
    pub(crate) included: Vec<bool>,
    /// The results of two calls of `response_size`, and whether they changed anything.
    pub(crate) sizes: [u64; 2],
    pub(crate) sizing_changed_state: bool,
    /// Whether `finish` kept the number, the order and the contents of the reads.
    pub(crate) reads_unchanged: bool,
    pub(crate) response: FetchAnswer,
}

/// What a step did.
#[derive(Clone, Debug)]
pub(crate) enum StepOutcome {
    Begun(BeginCall),
    /// The context with this id was asked again for its partitions to read.
    Visited(usize, Vec<PartitionToRead>),
    Finished(FinishCall),
    /// A context, the throttle time that was passed in, and the response.
    Throttled(usize, i32, FetchAnswer),
    Dropped(usize),
    EpochSet(i32, i32),
    /// A change, and the sessions that it was reported to affect.
    Marked(PartitionKey, Change, Vec<Marked>),
    MarkedAll,
    Closed(i32),
    Reimported,
}

/// One step, with snapshots of the cache before and after it.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) now: Monotonic,
    pub(crate) outcome: StepOutcome,
    pub(crate) before: CacheSnapshot,
    pub(crate) after: CacheSnapshot,
}

struct OpenContext {
    context_id: usize,
    context: FetchContext,
    uses_topic_ids: bool,
    /// The result of the last visit. Its slots are used even if the context has become stale.
    partitions: Vec<(PartitionToRead, Slot)>,
}

/// A cache and its clients.
pub(crate) struct Driver {
    pub(crate) cache: FetchCache,
    pub(crate) random: Pcg64Mcg,
    config: CacheConfig,
    only_shard: Option<u32>,
    now: i64,
    open_contexts: Vec<OpenContext>,
    next_context_id: usize,
    issued_session_ids: Vec<i32>,
    /// The snapshot after the last step.
    last_snapshot: CacheSnapshot,
}

/// Returns the `CacheConfig` for these parameters.
pub(crate) fn config(cache_params: &CacheParams, tracking: ChangeTracking) -> CacheConfig {
    CacheConfig::default()
        .with_shards(cache_params.shards)
        .and_then(|it| it.with_slots(cache_params.slots))
        .and_then(|it| it.with_eviction_ms(cache_params.eviction_ms))
        .and_then(|it| it.with_session_partitions_max(cache_params.limits.session_partitions))
        .unwrap()
        .with_cached_partitions_max(cache_params.limits.cached_partitions)
        .with_principal_sessions_max(cache_params.limits.principal_sessions)
        .with_repeated_partitions_max(cache_params.limits.repeated_partitions)
        .with_large_repeats_max(cache_params.limits.large_repeats)
        .with_detached_max(
            cache_params.limits.detached_sessions,
            cache_params.limits.detached_partitions,
        )
        .with_first_shard(cache_params.first_shard)
        .with_hash_seed(cache_params.hash_seed)
        .with_change_tracking(tracking)
}

/// Runs the operations, and calls `check` after each step.
pub(crate) fn run(
    cache_params: &CacheParams,
    tracking: ChangeTracking,
    operations: &[TimedOperation],
    mut check: impl FnMut(&mut Driver, &Step) -> TestCaseResult,
) -> TestCaseResult {
    let config = config(cache_params, tracking);
    let cache = match cache_params.only_shard {
        Some(shard) => FetchCache::of_shard(config.clone(), shard).unwrap(),
        None => FetchCache::new(config.clone()),
    };
    let mut driver = Driver {
        last_snapshot: CacheSnapshot::of(&cache),
        cache,
        random: Pcg64Mcg::new(0x9e37_79b9),
        config,
        only_shard: cache_params.only_shard,
        now: 1000,
        open_contexts: Vec::new(),
        next_context_id: 0,
        issued_session_ids: Vec::new(),
    };
    for (ms, operation) in operations {
        driver.now = driver.now.saturating_add(*ms);
        match operation {
            Operation::Fetch(request, reads) => {
                driver.step(&mut check, |driver| Some(driver.begin(request)))?;
                let last_index = driver.open_contexts.len() - 1;
                driver.step(&mut check, |driver| Some(driver.finish(last_index, reads)))?;
            }
            Operation::Begin(request) => {
                driver.step(&mut check, |driver| Some(driver.begin(request)))?;
                if driver.open_contexts.len() > MAX_OPEN_CONTEXTS {
                    driver.step(&mut check, |driver| Some(driver.drop_context(0)))?;
                }
            }
            Operation::VisitAgain(index) => {
                driver.step(&mut check, |driver| driver.visit_again(*index))?;
            }
            Operation::Finish(index, reads) => driver.step(&mut check, |driver| {
                let index = driver.context_index(*index)?;
                Some(driver.finish(index, reads))
            })?,
            Operation::Throttle(index, ms) => driver.step(&mut check, |driver| {
                let index = driver.context_index(*index)?;
                Some(driver.throttle(index, *ms))
            })?,
            Operation::Drop(index) => driver.step(&mut check, |driver| {
                let index = driver.context_index(*index)?;
                Some(driver.drop_context(index))
            })?,
            Operation::SetEpochNearWrap(index, distance) => {
                driver.step(&mut check, |driver| driver.set_epoch(*index, *distance))?;
            }
            Operation::MarkChanged(key, change) => driver.step(&mut check, |driver| {
                let (key, mut marked) = (partition_key(*key), Vec::new());
                driver.cache.mark(key.id, &key.name, key.partition, *change, |it| marked.push(it));
                Some(StepOutcome::Marked(key, *change, marked))
            })?,
            Operation::MarkAllChanged => driver.step(&mut check, |driver| {
                driver.cache.mark_all();
                Some(StepOutcome::MarkedAll)
            })?,
            Operation::Close(session) => driver.step(&mut check, |driver| {
                let id = driver.session_id(*session);
                driver.cache.close(id);
                Some(StepOutcome::Closed(id))
            })?,
            Operation::Reimport => driver.step(&mut check, |driver| Some(driver.reimport()))?,
        }
    }
    Ok(())
}

impl Driver {
    pub(crate) const fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.now)
    }

    fn step(
        &mut self,
        check: &mut impl FnMut(&mut Self, &Step) -> TestCaseResult,
        action: impl FnOnce(&mut Self) -> Option<StepOutcome>,
    ) -> TestCaseResult {
        let Some(outcome) = action(self) else { return Ok(()) };
        let after = CacheSnapshot::of(&self.cache);
        let step = Step {
            now: self.now(),
            outcome,
            before: core::mem::replace(&mut self.last_snapshot, after.clone()),
            after,
        };
        check(self, &step)
    }

    fn context_index(&self, index: u8) -> Option<usize> {
        usize::from(index).checked_rem(self.open_contexts.len())
    }

    fn live_session(&self, index: u8) -> Option<&SessionState> {
        let sessions = &self.last_snapshot.state.sessions;
        Some(&sessions[usize::from(index).checked_rem(sessions.len())?])
    }

    fn session_id(&self, spec: SessionIdSpec) -> i32 {
        match spec {
            SessionIdSpec::Zero => 0,
            SessionIdSpec::Live(index) => self.live_session(index).map_or(0, |session| session.id),
            SessionIdSpec::Issued(index) => usize::from(index)
                .checked_rem(self.issued_session_ids.len())
                .map_or(0, |index| self.issued_session_ids[index]),
            SessionIdSpec::Arbitrary(id) => id,
        }
    }

    fn request(&self, spec: &RequestSpec) -> Request {
        let session_id = self.session_id(spec.session);
        let session = self.last_snapshot.session(session_id);
        let expected = session.map_or(0, |session| session.epoch);
        let epoch = match spec.epoch {
            EpochSpec::Expected => expected,
            EpochSpec::Final => -1,
            EpochSpec::Initial => 0,
            EpochSpec::Relative(delta) => expected.wrapping_add(delta),
            EpochSpec::Arbitrary(epoch) => epoch,
        };
        let version = match (spec.version, session) {
            (VersionSpec::Any(version), _) => version,
            (VersionSpec::Matching(index), Some(session)) if session.uses_topic_ids => {
                13 + i16::from(index % 6)
            }
            (VersionSpec::Matching(index), Some(_)) => 7 + i16::from(index % 6),
            (VersionSpec::Matching(index), None) => 7 + i16::from(index % 12),
        };
        let (fetcher, profile) = match session.filter(|_| spec.keeps_profile) {
            Some(session) => (session.asked_by, session.profile),
            None => (
                if spec.is_follower { FetcherKind::Follower } else { FetcherKind::Consumer },
                Profile { read_committed: spec.read_committed, host: spec.host_profile },
            ),
        };
        let mut forgotten: Vec<_> = spec.forgotten.iter().copied().map(partition_key).collect();
        let cached = session.map(keys).unwrap_or_default().into_iter().enumerate();
        let cached = cached.filter(|(index, _)| has_bit(spec.forgotten_cached, *index));
        forgotten.extend(cached.map(|(_, key)| key));
        Request {
            version,
            metadata: FetchMetadata { session_id, epoch },
            fetcher,
            profile,
            principal: spec.principal,
            requested: spec
                .requested
                .iter()
                .map(|&(it, params)| (partition_key(it), params))
                .collect(),
            forgotten,
            names: spec.names,
        }
    }

    fn reimport(&mut self) -> StepOutcome {
        let (config, state) = (self.config.clone(), self.cache.export());
        let imported = match self.only_shard {
            Some(shard) => FetchCache::import_shard(config, shard, &state),
            None => FetchCache::import(config, &state),
        };
        self.cache = imported.expect("an exported state is valid");
        StepOutcome::Reimported
    }

    fn begin(&mut self, spec: &RequestSpec) -> StepOutcome {
        let request = self.request(spec);
        let now = self.now();
        let context = request.begin(&mut self.cache, now);
        let partitions = visit_with_slots(&mut self.cache, &context);
        let context_id = self.next_context_id;
        self.next_context_id += 1;
        let begun = BeginCall {
            context_id,
            kind: context.kind(),
            error: context.error(),
            session_id: context.session_id(),
            partition_count: context.partition_count(),
            partitions: without_slots(&partitions),
            request,
        };
        self.open_contexts.push(OpenContext {
            context_id,
            uses_topic_ids: begun.request.uses_topic_ids(),
            context,
            partitions,
        });
        StepOutcome::Begun(begun)
    }

    fn visit_again(&mut self, index: u8) -> Option<StepOutcome> {
        let index = self.context_index(index)?;
        let open = &mut self.open_contexts[index];
        open.partitions = visit_with_slots(&mut self.cache, &open.context);
        Some(StepOutcome::Visited(open.context_id, without_slots(&open.partitions)))
    }

    fn finish(&mut self, index: usize, spec: &ReadsSpec) -> StepOutcome {
        let open = self.open_contexts.remove(index);
        let (context_id, context) = (open.context_id, open.context);
        let (read_results, slots): (Vec<_>, Vec<_>) =
            spec.read_results_of(&open.partitions).into_iter().unzip();
        let with_slots = || read_results.iter().zip(&slots);
        let mut finder = self.cache.slots(&context);
        let found = with_slots().map(|((key, _), slot)| {
            let found = finder.find(key.id, &key.name, key.partition);
            assert!(found.is_none_or(|found| found == *slot), "{key:?} has two slots");
            found.is_some()
        });
        let found = found.collect();
        let mut reads: Vec<_> = with_slots().map(|((_, it), slot)| it.to_read(*slot)).collect();
        let sizes = [(); 2].map(|()| self.cache.response_size(&context, &reads));
        let sizing_changed_state = self.last_snapshot.state != self.cache.export();
        let (kind, version) = (context.kind(), context.version());
        let now = self.now();
        let response = self.cache.finish(context, &mut reads, &mut self.random, now);
        if kind == ContextKind::Full && response.session_id != 0 {
            self.issued_session_ids.push(response.session_id);
        }
        let reads_unchanged = with_slots()
            .map(|((_, read_result), slot)| (*read_result, *slot))
            .eq(reads.iter().map(|read| (ReadResult::of(read), read.slot())));
        StepOutcome::Finished(FinishCall {
            context_id,
            kind,
            version,
            uses_topic_ids: open.uses_topic_ids,
            read_results,
            found,
            included: reads.iter().map(PartitionRead::is_included).collect(),
            sizes,
            sizing_changed_state,
            reads_unchanged,
            response,
        })
    }

    fn throttle(&mut self, index: usize, ms: i32) -> StepOutcome {
        let open = self.open_contexts.remove(index);
        StepOutcome::Throttled(open.context_id, ms, self.cache.throttle(open.context, ms))
    }

    fn drop_context(&mut self, index: usize) -> StepOutcome {
        StepOutcome::Dropped(self.open_contexts.remove(index).context_id)
    }

    /// Sets a session's epoch to `i32::MAX - distance`. Skipped while contexts are open, because
    /// their epochs could become current again.
    fn set_epoch(&mut self, index: u8, distance: i32) -> Option<StepOutcome> {
        if !self.open_contexts.is_empty() {
            return None;
        }
        let id = self.live_session(index)?.id;
        let epoch = i32::MAX - distance;
        self.cache.set_session_epoch(id, epoch);
        Some(StepOutcome::EpochSet(id, epoch))
    }
}

fn partition_key((name_index, id_index, partition): KeySpec) -> PartitionKey {
    PartitionKey { id: id(id_index), name: name(name_index).to_owned(), partition }
}

/// Whether the bit of this index is set. The bits repeat.
const fn has_bit(bits: u16, index: usize) -> bool {
    bits >> (index % 16) & 1 == 1
}

/// Returns the partitions that a context has to read.
pub(crate) fn visit(cache: &mut FetchCache, context: &FetchContext) -> Vec<PartitionToRead> {
    without_slots(&visit_with_slots(cache, context))
}

fn visit_with_slots(
    cache: &mut FetchCache,
    context: &FetchContext,
) -> Vec<(PartitionToRead, Slot)> {
    let visit = cache.visit(context);
    let (at_least, at_most) = visit.size_hint();
    let partitions = visit.map(|it| {
        let name = it.topic.map(|name| name.as_str().to_owned()).unwrap_or_default();
        let key = PartitionKey { id: it.topic_id, name, partition: it.partition };
        (PartitionToRead { key, is_resolved: it.topic.is_some(), params: it.params }, it.slot)
    });
    let partitions: Vec<_> = partitions.collect();
    assert!((at_least..=at_most.expect("a visit has a bound")).contains(&partitions.len()));
    partitions
}

fn without_slots(partitions: &[(PartitionToRead, Slot)]) -> Vec<PartitionToRead> {
    partitions.iter().map(|(partition, _)| partition.clone()).collect()
}

impl ReadsSpec {
    /// Returns the read results for these partitions.
    fn read_results_of(
        &self,
        partitions: &[(PartitionToRead, Slot)],
    ) -> Vec<((PartitionKey, ReadResult), Slot)> {
        let mut read_results: Vec<_> = partitions
            .iter()
            .enumerate()
            .filter(|(index, _)| !has_bit(self.omitted, *index))
            .map(|(index, (partition, slot))| {
                let read_result = self.read_results[index % self.read_results.len()];
                ((partition.key.clone(), read_result), *slot)
            })
            .collect();
        if self.errors_last {
            read_results.sort_by_key(|((_, read_result), _)| read_result.error != ErrorCode::None);
        }
        if self.is_reversed {
            read_results.reverse();
        }
        if self.duplicates_first_read {
            read_results.extend(read_results.first().cloned());
        }
        read_results
    }
}

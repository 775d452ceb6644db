//! Resolves random operations against the current state of a fetch session cache, and runs them
//! step by step. A fetch context is open from `FetchCache::begin` until its response, and it visits
//! the partitions that the broker has to read.

use crate::model::operation::{
    EpochSpec, KeySpec, Operation, ReadsSpec, RequestSpec, SessionIdSpec, TimedOperation,
    VersionSpec,
};
use crate::model::read_result::ReadResult;
use crate::model::reference::CacheParams;
use crate::model::request::{PartitionKey, Request};
use crate::model::topic_set::{id, name};
use kafka_coordination::fetch::{
    CacheConfig, CacheState, CacheStats, ChangeTracking, ContextKind, FetchAnswer, FetchCache,
    FetchContext, FetchMetadata, FetchParams, FetcherKind, PartitionRead, Profile, SessionState,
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

/// A snapshot of a cache: its exported state and its stats.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CacheSnapshot {
    pub(crate) state: CacheState,
    pub(crate) stats: CacheStats,
}

impl CacheSnapshot {
    pub(crate) fn of(cache: &FetchCache) -> Self {
        Self { state: cache.export(), stats: cache.stats() }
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
    Throttled(usize, FetchAnswer),
    Dropped(usize),
    EpochSet(i32, i32),
    MarkedDirty,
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
    partitions: Vec<PartitionToRead>,
}

/// A cache and its clients.
pub(crate) struct Driver {
    pub(crate) cache: FetchCache,
    pub(crate) random: Pcg64Mcg,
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
        .with_first_shard(cache_params.first_shard)
        .with_change_tracking(tracking)
}

/// Runs the operations, and calls `check` after each step.
pub(crate) fn run(
    cache_params: &CacheParams,
    tracking: ChangeTracking,
    operations: &[TimedOperation],
    mut check: impl FnMut(&mut Driver, &Step) -> TestCaseResult,
) -> TestCaseResult {
    let cache = FetchCache::new(config(cache_params, tracking));
    let mut driver = Driver {
        last_snapshot: CacheSnapshot::of(&cache),
        cache,
        random: Pcg64Mcg::new(0x9e37_79b9),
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
                let (id, name) = (id(key.1), name(key.0));
                driver.cache.mark(id, name, key.2, *change, |_| {});
                Some(StepOutcome::MarkedDirty)
            })?,
            Operation::MarkAllChanged => driver.step(&mut check, |driver| {
                driver.cache.mark_all();
                Some(StepOutcome::MarkedDirty)
            })?,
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

    fn live_session(&self, index: u8) -> Option<SessionState> {
        let mut sessions = self.cache.export().sessions;
        let index = usize::from(index).checked_rem(sessions.len())?;
        Some(sessions.swap_remove(index))
    }

    fn request(&self, spec: &RequestSpec) -> Request {
        let session = match spec.session {
            SessionIdSpec::Live(index) => self.live_session(index),
            _ => None,
        };
        let session_id = match spec.session {
            SessionIdSpec::Zero => 0,
            SessionIdSpec::Live(_) => session.as_ref().map_or(0, |session| session.id),
            SessionIdSpec::Issued(index) => usize::from(index)
                .checked_rem(self.issued_session_ids.len())
                .map_or(0, |index| self.issued_session_ids[index]),
            SessionIdSpec::Arbitrary(id) => id,
        };
        let expected = session.as_ref().map_or(0, |session| session.epoch);
        let epoch = match spec.epoch {
            EpochSpec::Expected => expected,
            EpochSpec::Final => -1,
            EpochSpec::Initial => 0,
            EpochSpec::Relative(delta) => expected.wrapping_add(delta),
            EpochSpec::Arbitrary(epoch) => epoch,
        };
        let version = match (spec.version, &session) {
            (VersionSpec::Any(version), _) => version,
            (VersionSpec::Matching(index), Some(session)) if session.uses_topic_ids => {
                13 + i16::from(index % 6)
            }
            (VersionSpec::Matching(index), Some(_)) => 7 + i16::from(index % 6),
            (VersionSpec::Matching(index), None) => 7 + i16::from(index % 12),
        };
        let key = |&(name_index, id_index, partition): &KeySpec| PartitionKey {
            id: id(id_index),
            name: name(name_index).to_owned(),
            partition,
        };
        Request {
            version,
            metadata: FetchMetadata { session_id, epoch },
            fetcher: if spec.is_follower { FetcherKind::Follower } else { FetcherKind::Consumer },
            profile: Profile { read_committed: spec.read_committed, host: spec.host_profile },
            principal: spec.principal,
            requested: spec.requested.iter().map(|(it, params)| (key(it), *params)).collect(),
            forgotten: spec.forgotten.iter().map(key).collect(),
            names: spec.names,
        }
    }

    fn begin(&mut self, spec: &RequestSpec) -> StepOutcome {
        let request = self.request(spec);
        let now = self.now();
        let context = request.begin(&mut self.cache, now);
        let partitions = visit(&mut self.cache, &context);
        let context_id = self.next_context_id;
        self.next_context_id += 1;
        let begun = BeginCall {
            context_id,
            kind: context.kind(),
            error: context.error(),
            session_id: context.session_id(),
            partition_count: context.partition_count(),
            partitions: partitions.clone(),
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
        open.partitions = visit(&mut self.cache, &open.context);
        Some(StepOutcome::Visited(open.context_id, open.partitions.clone()))
    }

    fn finish(&mut self, index: usize, spec: &ReadsSpec) -> StepOutcome {
        let open = self.open_contexts.remove(index);
        let (context_id, context) = (open.context_id, open.context);
        let mut read_results = spec.read_results_of(&open.partitions);
        if spec.duplicates_first_read && !read_results.is_empty() {
            read_results.push(read_results[0].clone());
        }
        // A partition that has left the session has no slot and cannot be passed in.
        let slot =
            |key: &PartitionKey| self.cache.slots(&context).find(key.id, &key.name, key.partition);
        let slots: Vec<_> = read_results.iter().map(|(key, _)| slot(key)).collect();
        let (read_results, mut reads): (Vec<_>, Vec<PartitionRead>) = read_results
            .into_iter()
            .zip(slots)
            .filter_map(|((key, read_result), slot)| {
                Some(((key, read_result), read_result.to_read(slot?)))
            })
            .unzip();
        let sizes = [(); 2].map(|()| self.cache.response_size(&context, &reads));
        let sizing_changed_state = self.last_snapshot.state != self.cache.export();
        let (kind, version) = (context.kind(), context.version());
        let passed_in = reads.clone();
        let now = self.now();
        let response = self.cache.finish(context, &mut reads, &mut self.random, now);
        if kind == ContextKind::Full && response.session_id != 0 {
            self.issued_session_ids.push(response.session_id);
        }
        let reads_unchanged = passed_in.len() == reads.len()
            && passed_in.iter().zip(&reads).all(|(before, after)| is_same_read(before, after));
        StepOutcome::Finished(FinishCall {
            context_id,
            kind,
            version,
            uses_topic_ids: open.uses_topic_ids,
            read_results,
            included: reads.iter().map(PartitionRead::is_included).collect(),
            sizes,
            sizing_changed_state,
            reads_unchanged,
            response,
        })
    }

    fn throttle(&mut self, index: usize, ms: i32) -> StepOutcome {
        let open = self.open_contexts.remove(index);
        StepOutcome::Throttled(open.context_id, self.cache.throttle(open.context, ms))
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

/// Returns the partitions that a context has to read.
pub(crate) fn visit(cache: &mut FetchCache, context: &FetchContext) -> Vec<PartitionToRead> {
    let partitions = cache.visit(context).map(|it| PartitionToRead {
        key: PartitionKey {
            id: it.topic_id,
            name: it.topic.map(|name| name.as_str().to_owned()).unwrap_or_default(),
            partition: it.partition,
        },
        is_resolved: it.topic.is_some(),
        params: it.params,
    });
    partitions.collect()
}

impl ReadsSpec {
    /// Returns the read results for these partitions.
    pub(crate) fn read_results_of(
        &self,
        partitions: &[PartitionToRead],
    ) -> Vec<(PartitionKey, ReadResult)> {
        let mut read_results: Vec<_> = partitions
            .iter()
            .enumerate()
            .filter(|(index, _)| self.omitted >> (index % 16) & 1 == 0)
            .map(|(index, partition)| {
                let read_result = self.read_results[index % self.read_results.len()];
                (partition.key.clone(), read_result)
            })
            .collect();
        if self.errors_last {
            read_results.sort_by_key(|(_, read_result)| read_result.error != ErrorCode::None);
        }
        if self.is_reversed {
            read_results.reverse();
        }
        read_results
    }
}

/// Whether two reads are equal in everything but `is_included`, which `finish` sets.
fn is_same_read(before: &PartitionRead, after: &PartitionRead) -> bool {
    let fields = |read: &PartitionRead| {
        let read_result = ReadResult {
            error: read.error(),
            high_watermark: read.high_watermark(),
            log_start: read.log_start_offset(),
            records: read.records_size(),
            has_preferred_replica: read.has_preferred_replica(),
            has_diverging_epoch: read.has_diverging_epoch(),
            has_current_leader: read.has_current_leader(),
            has_snapshot_id: read.has_snapshot_id(),
            aborted_transactions: read.aborted_transactions(),
        };
        (read.slot(), read_result, read.is_revisited())
    };
    fields(before) == fields(after)
}

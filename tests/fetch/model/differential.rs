//! Differential testing: replays each step of a cache on the reference model, and compares them.

use crate::model::driver::{FinishCall, PartitionToRead, Step, StepOutcome, config, run};
use crate::model::operation::TimedOperation;
use crate::model::reference::{
    CacheParams, Context, EventCounters, Mark, Model, Response, SessionEntry,
};
use crate::model::request::PartitionKey;
use kafka_coordination::Monotonic;
use kafka_coordination::fetch::{
    CacheStats, CachedPartition, Change, ChangeTracking, FetchAnswer, Marked, Reported,
    SessionState, ShardRouter,
};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;
use std::collections::BTreeMap;

/// The reference model, and its open contexts by context id.
pub(crate) struct ModelChecker {
    pub(crate) model: Model,
    contexts: BTreeMap<usize, Context>,
    /// The router of a host that keeps a cache for each shard. It must choose the model's shards.
    router: ShardRouter,
}

impl ModelChecker {
    pub(crate) fn new(cache_params: &CacheParams, tracking: ChangeTracking) -> Self {
        let router = ShardRouter::of_config(&config(cache_params, tracking));
        let model = Model::new(cache_params, tracking);
        for shard in 0..model.shards.len() {
            let (first, end) = model.session_id_range(shard);
            for id in [-first, first - 1, first, end - 1, end] {
                assert_eq!(router.shard_of(id), model.shard_of(id), "{id}");
            }
        }
        Self { model, contexts: BTreeMap::new(), router }
    }

    /// Replays a step of the cache on the model, and compares the results.
    pub(crate) fn replay(&mut self, step: &Step) -> TestCaseResult {
        let now = step.now.as_millis();
        match &step.outcome {
            StepOutcome::Begun(begun) => {
                let id = begun.request.metadata.session_id;
                prop_assert_eq!(self.router.shard_of(id), self.model.shard_of(id));
                let context = self.model.begin(&begun.request, now);
                prop_assert_eq!(context.kind(), begun.kind);
                prop_assert_eq!(context.error(), begun.error);
                prop_assert_eq!(context.session_id(), begun.session_id);
                prop_assert_eq!(Model::partitions_of(&context).len(), begun.partition_count);
                let entries = Model::visit(&context);
                prop_assert_eq!(&as_partitions_to_read(&entries), &begun.partitions);
                self.contexts.insert(begun.context_id, context);
            }
            StepOutcome::Visited(context, partitions) => {
                let entries = Model::visit(&self.contexts[context]);
                prop_assert_eq!(&as_partitions_to_read(&entries), partitions);
            }
            StepOutcome::Finished(finished) => self.finish(finished, now)?,
            StepOutcome::Throttled(context, throttle_time_ms, response) => {
                let context = self.contexts.remove(context).unwrap();
                let expected = self.model.throttle(&context, *throttle_time_ms);
                prop_assert_eq!(expected, response_of(response, Vec::new()));
            }
            StepOutcome::Dropped(context) => {
                self.contexts.remove(context);
            }
            StepOutcome::EpochSet(id, epoch) => self.model.set_epoch(*id, *epoch),
            StepOutcome::Marked(key, change, marked) => self.mark(key, *change, marked)?,
            StepOutcome::MarkedAll => self.model.mark_all(),
            StepOutcome::Closed(id) => self.model.close(*id),
            StepOutcome::Reimported => self.model.reimport(),
        }
        prop_assert_eq!(&self.sessions(), &step.after.state.sessions);
        let mut skip_times = step.after.skip_times.iter();
        for session in self.model.sessions() {
            let session = session.borrow();
            for (entry, actual) in session.entries.iter().zip(&mut skip_times) {
                let actual = actual.map(Monotonic::as_millis);
                prop_assert!(session.skip_times(entry).contains(&actual), "{:?}", entry);
            }
        }
        prop_assert_eq!(self.model.next_shard, step.after.state.next_shard);
        prop_assert_eq!(self.model.counts, counters_of(&step.after.stats));
        let EventCounters { evicted_stale, evicted_unprivileged, evicted_smaller, .. } =
            self.model.counts;
        let evictions = evicted_stale + evicted_unprivileged + evicted_smaller;
        prop_assert_eq!(evictions, step.after.stats.evictions());
        let totals = (step.after.stats.sessions, step.after.stats.partitions);
        let sessions = self.model.sessions().len() as u64;
        prop_assert_eq!((sessions, self.model.partitions() as u64), totals);
        Ok(())
    }

    fn mark(&self, key: &PartitionKey, change: Change, marked: &[Marked]) -> TestCaseResult {
        let expected = self.model.mark(key, change);
        prop_assert_eq!(expected.len(), marked.len());
        for expected in expected {
            let is_expected = |it: &Marked| {
                (it.session_id, it.fetcher, it.is_waiting)
                    == (expected.id, expected.fetcher, expected.is_waiting)
                    && expected.skip_times.contains(&it.quiet_at.map(Monotonic::as_millis))
            };
            prop_assert!(marked.iter().any(is_expected), "{:?} in {:?}", expected, marked);
        }
        Ok(())
    }

    fn finish(&mut self, finished: &FinishCall, now: i64) -> TestCaseResult {
        let context = self.contexts.remove(&finished.context_id).unwrap();
        let entries = Model::partitions_of(&context);
        let found = finished.read_results.iter().map(|(key, _)| {
            entries.iter().any(|entry| entry.key.is_same(key, finished.uses_topic_ids))
        });
        prop_assert_eq!(&found.collect::<Vec<_>>(), &finished.found);
        prop_assert!(finished.reads_unchanged);
        let size = Model::response_size(&context, &finished.read_results);
        prop_assert_eq!([size; 2], finished.sizes);
        let new_session_id = finished.response.session_id;
        let (counter, shard) = (self.model.next_shard, self.model.round_robin_shard());
        let expected = self.model.finish(&context, &finished.read_results, new_session_id, now);
        if self.model.next_shard != counter {
            prop_assert_eq!(self.router.next_shard(), shard);
        }
        let actual = response_of(&finished.response, finished.included.clone());
        prop_assert_eq!(expected, actual);
        Ok(())
    }

    /// The model's sessions as a cache would export them.
    fn sessions(&self) -> Vec<SessionState> {
        let sessions = self.model.sessions();
        let sessions = sessions.iter().map(|session| {
            let session = session.borrow();
            SessionState {
                id: session.id,
                epoch: session.epoch,
                uses_topic_ids: session.uses_topic_ids,
                fetcher: session.fetcher,
                asked_by: session.last_fetcher,
                principal: session.principal,
                profile: session.profile,
                created: Monotonic::from_millis(session.created),
                last_used: Monotonic::from_millis(session.last_used),
                visits_all: session.mark.is_none_or(Mark::is_dirty),
                quiet_at: session.last_skipped.map(Monotonic::from_millis),
                partitions: session.entries.iter().map(to_cached_partition).collect(),
            }
        });
        sessions.collect()
    }
}

/// Runs the operations on a cache and on its model, with and without change tracking.
pub(crate) fn run_and_compare(
    cache_params: &CacheParams,
    operations: &[TimedOperation],
) -> TestCaseResult {
    for tracking in [ChangeTracking::On, ChangeTracking::Off] {
        let mut checker = ModelChecker::new(cache_params, tracking);
        run(cache_params, tracking, operations, |_, step| checker.replay(step))?;
    }
    Ok(())
}

fn to_cached_partition(entry: &SessionEntry) -> CachedPartition {
    CachedPartition {
        topic_id: entry.key.id,
        topic: entry.name().map(Into::into),
        partition: entry.key.partition,
        params: entry.params,
        reported: Reported {
            high_watermark: entry.high_watermark,
            log_start_offset: entry.log_start,
        },
        is_changed: entry.mark.is_dirty(),
    }
}

fn as_partitions_to_read(entries: &[SessionEntry]) -> Vec<PartitionToRead> {
    let partitions = entries.iter().map(|entry| PartitionToRead {
        key: entry.key.clone(),
        is_resolved: entry.is_resolved,
        params: entry.params,
    });
    partitions.collect()
}

fn response_of(response: &FetchAnswer, included: Vec<bool>) -> Response {
    Response {
        error: response.error,
        session_id: response.session_id,
        throttle_time_ms: response.throttle_time_ms,
        evicted: response.evicted.map(|it| (it.session_id, it.principal, it.reason)),
        included,
    }
}

pub(crate) fn counters_of(stats: &CacheStats) -> EventCounters {
    EventCounters {
        created: stats.created,
        rejected: stats.refused,
        closed: stats.closed,
        over_limit: stats.over_limit,
        evicted_stale: stats.evicted_stale,
        evicted_unprivileged: stats.evicted_unprivileged,
        evicted_smaller: stats.evicted_smaller,
        not_found: stats.not_found,
        invalid_epoch: stats.invalid_epoch,
        topic_id_error: stats.topic_id_error,
    }
}

/// The keys of exported partitions.
pub(crate) fn keys(session: &SessionState) -> Vec<PartitionKey> {
    let keys = session.partitions.iter().map(|it| PartitionKey {
        id: it.topic_id,
        name: it.topic.as_ref().map(|name| name.as_str().to_owned()).unwrap_or_default(),
        partition: it.partition,
    });
    keys.collect()
}

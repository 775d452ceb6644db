//! The cache evicts the same sessions as its reference model, in runs that keep it full.

use crate::model::differential::ModelChecker;
use crate::model::driver::run;
use crate::model::operation::{
    EpochSpec, Operation, ReadsSpec, RequestSpec, SessionIdSpec, TimedOperation, VersionSpec,
};
use crate::model::read_result::ReadResult;
use crate::model::reference::{CacheParams, Limits};
use crate::model::topic_set::NO_TOPICS;
use crate::seed::cases;
use kafka_coordination::fetch::{ChangeTracking, FetchParams};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// One shard, whose only limit is its slots.
const fn cache_params(slots: u32, eviction_ms: i64) -> CacheParams {
    CacheParams {
        shards: 1,
        slots,
        eviction_ms,
        first_shard: 0,
        only_shard: None,
        hash_seed: 0,
        limits: Limits {
            session_partitions: 1000,
            cached_partitions: u64::MAX,
            principal_sessions: u32::MAX,
            repeated_partitions: u32::MAX,
            large_repeats: 1,
            detached_sessions: 0,
            detached_partitions: 0,
        },
    }
}

/// A fetch after which a new or a live session has `size` partitions, at most 3.
fn fetch(live_session: Option<u8>, is_follower: bool, principal: u64, size: i32) -> Operation {
    let request = RequestSpec {
        session: live_session.map_or(SessionIdSpec::Zero, SessionIdSpec::Live),
        epoch: EpochSpec::Expected,
        version: VersionSpec::Any(12),
        is_follower,
        read_committed: false,
        host_profile: 0,
        keeps_profile: false,
        principal,
        requested: (0..size).map(|index| ((0, 0, index), FetchParams::new(0, 1))).collect(),
        forgotten: (size..3).map(|index| (0, 0, index)).collect(),
        forgotten_cached: 0,
        names: NO_TOPICS,
    };
    let reads = ReadsSpec {
        read_results: vec![ReadResult::ok(0, 0)],
        omitted: 0,
        errors_last: false,
        is_reversed: false,
        duplicates_first_read: false,
    };
    Operation::Fetch(request, reads)
}

/// The clock moves in steps that hit the threshold, and goes back now and then.
fn timed_operation() -> impl Strategy<Value = TimedOperation> {
    let clock_step_ms = select(&[0, 0, 0, 0, 0, 1, 1, 1, 1, 2, 3, -1, -4]);
    let size = select(&[0, 1, 1, 2, 2, 2, 2, 2, 2, 3]);
    (clock_step_ms, prop::option::weighted(0.65, 0..12_u8), any::<bool>(), 0..2_u64, size).prop_map(
        |(ms, session, is_follower, principal, size)| {
            (ms, fetch(session, is_follower, principal, size))
        },
    )
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn a_full_cache_evicts_the_sessions_that_the_reference_model_evicts(
        slots in 1..5_u32,
        eviction_ms in select(&[0, 2, 3, 5]),
        (shards, cached_partitions) in select(&[(1, u64::MAX), (1, u64::MAX), (2, 7), (8, 5)]),
        only_shard in prop::option::of(0..8_u32),
        principal_sessions in select(&[1, 2, u32::MAX]),
        operations in vec(timed_operation(), 1..50),
    ) {
        let mut cache_params = CacheParams { shards, ..cache_params(shards * slots, eviction_ms) };
        cache_params.limits.cached_partitions = cached_partitions;
        if shards > 1 {
            cache_params.only_shard = only_shard.map(|shard| shard % shards);
            cache_params.limits.principal_sessions = principal_sessions;
        }
        let mut checker = ModelChecker::new(&cache_params, ChangeTracking::Off);
        run(&cache_params, ChangeTracking::Off, &operations, |_, step| checker.replay(step))?;
    }
}

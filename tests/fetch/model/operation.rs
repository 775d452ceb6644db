//! Random operations of fetchers and the broker. A `*Spec` describes a value relative to the
//! cache's state, such as "the expected epoch", and the driver resolves it.

use crate::model::read_result::ReadResult;
use crate::model::reference::{CacheParams, Limits};
use crate::model::topic_set::{NO_TOPICS, TopicNamesById};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{Change, FetchParams};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

/// The session id of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SessionIdSpec {
    /// No session.
    Zero,
    /// The id of a session in the cache.
    Live(u8),
    /// The id of any session created so far, even a removed one.
    Issued(u8),
    /// An arbitrary id from a hostile client.
    Arbitrary(i32),
}

/// The session epoch of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EpochSpec {
    /// The epoch that the session expects.
    Expected,
    Final,
    Initial,
    /// The expected epoch plus this difference.
    Relative(i32),
    Arbitrary(i32),
}

/// The API version of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VersionSpec {
    /// A version that uses topic ids if and only if the session does.
    Matching(u8),
    Any(i16),
}

/// The index of a topic name, the index of a topic id, and a partition. The request version decides
/// whether the name or the id is used.
pub(crate) type KeySpec = (u8, u8, i32);

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct RequestSpec {
    pub(crate) session: SessionIdSpec,
    pub(crate) epoch: EpochSpec,
    pub(crate) version: VersionSpec,
    pub(crate) is_follower: bool,
    pub(crate) read_committed: bool,
    /// `Profile::host`: the broker's fingerprint of everything else that affects reads.
    pub(crate) host_profile: u64,
    /// A request of a live session ignores the fields above, and repeats its last request's.
    pub(crate) keeps_profile: bool,
    pub(crate) principal: u64,
    pub(crate) requested: Vec<(KeySpec, FetchParams)>,
    pub(crate) forgotten: Vec<KeySpec>,
    /// A bit for each partition of a live session that is forgotten too.
    pub(crate) forgotten_cached: u16,
    pub(crate) names: TopicNamesById,
}

/// The read results that the broker passes to `finish`, and their order.
#[derive(Clone, Debug)]
pub(crate) struct ReadsSpec {
    /// The read results, assigned to the partitions round-robin.
    pub(crate) read_results: Vec<ReadResult>,
    /// A bit for each partition that is left out.
    pub(crate) omitted: u16,
    /// Partitions with errors come last, as in Kafka.
    pub(crate) errors_last: bool,
    pub(crate) is_reversed: bool,
    /// The first read is passed in twice.
    pub(crate) duplicates_first_read: bool,
}

/// One step of a test.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Begin(RequestSpec),
    /// Lists again the partitions that an unfinished fetch has to read.
    VisitAgain(u8),
    Finish(u8, ReadsSpec),
    Throttle(u8, i32),
    Drop(u8),
    /// A request that is finished at once.
    Fetch(RequestSpec, ReadsSpec),
    /// Sets a live session's epoch to `i32::MAX` minus the second field, shortly before it wraps.
    SetEpochNearWrap(u8, i32),
    MarkChanged(KeySpec, Change),
    MarkAllChanged,
    Close(SessionIdSpec),
    /// Replaces the cache by an import of its export. The open contexts are kept.
    Reimport,
}

/// An operation, and the milliseconds by which the clock moves before it.
pub(crate) type TimedOperation = (i64, Operation);

pub(crate) fn operations(length: usize) -> impl Strategy<Value = Vec<TimedOperation>> {
    vec(timed_operation(), 1..length)
}

pub(crate) fn timed_operation() -> impl Strategy<Value = TimedOperation> {
    (clock_step_ms(), operation())
}

fn clock_step_ms() -> impl Strategy<Value = i64> {
    prop_oneof![
        80 => Just(0),
        80 => 1..60_i64,
        // Values whose sums hit the eviction threshold exactly, or exceed it by one.
        60 => select(&[1, 25, 50, 100, 101]),
        20 => 60..250_i64,
        20 => -120..0_i64,
        // Around the hour after which an idle session is removed.
        4 => select(&[60_000, 1_800_000, 3_600_000, 3_660_000, -3_660_000]),
        1 => select(&[i64::MIN, i64::MAX]),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        6 => request().prop_map(Operation::Begin).boxed(),
        14 => (request(), reads())
            .prop_map(|(request, reads)| Operation::Fetch(request, reads))
            .boxed(),
        5 => (any::<u8>(), reads())
            .prop_map(|(index, reads)| Operation::Finish(index, reads))
            .boxed(),
        4 => (0..4, any::<u8>(), 0..3_i32)
            .prop_map(|(kind, index, number)| match kind {
                0 => Operation::VisitAgain(index),
                1 => Operation::Throttle(index, number),
                2 => Operation::Drop(index),
                _ => Operation::SetEpochNearWrap(index, number),
            })
            .boxed(),
        6 => (key(), change())
            .prop_map(|(key, change)| Operation::MarkChanged(key, change))
            .boxed(),
        2 => select(vec![Operation::MarkAllChanged, Operation::Reimport]).boxed(),
        1 => session_id().prop_map(Operation::Close).boxed(),
    ]
}

fn change() -> impl Strategy<Value = Change> {
    select(&[
        Change::Appended,
        Change::HighWatermark,
        Change::LastStableOffset,
        Change::LogStartOffset,
        Change::Truncated,
        Change::Leadership,
        Change::Metadata,
        Change::ReplicaSelection,
        Change::FollowerState,
        Change::Unspecified,
    ])
}

fn session_id() -> impl Strategy<Value = SessionIdSpec> {
    prop_oneof![
        4 => Just(SessionIdSpec::Zero),
        9 => any::<u8>().prop_map(SessionIdSpec::Live),
        1 => any::<u8>().prop_map(SessionIdSpec::Issued),
        1 => select(&[-1, i32::MIN, i32::MAX, i32::MAX - 7, 268_435_455, 1, 2, 3])
            .prop_map(SessionIdSpec::Arbitrary),
    ]
}

fn request() -> impl Strategy<Value = RequestSpec> {
    let epoch = prop_oneof![
        2 => select(&[EpochSpec::Expected, EpochSpec::Initial]),
        1 => Just(EpochSpec::Final),
        1 => (-1..=1_i32).prop_map(EpochSpec::Relative),
        1 => select(&[-2, i32::MIN, i32::MAX, 1]).prop_map(EpochSpec::Arbitrary),
    ];
    let metadata = prop_oneof![
        4 => any::<u8>().prop_map(|index| (SessionIdSpec::Live(index), EpochSpec::Expected)),
        2 => Just((SessionIdSpec::Zero, EpochSpec::Initial)),
        2 => (session_id(), epoch),
    ];
    let version = prop_oneof![
        6 => any::<u8>().prop_map(VersionSpec::Matching),
        1 => (0..=19_i16).prop_map(VersionSpec::Any),
    ];
    let weighted = prop::bool::weighted;
    let identity = (weighted(0.5), weighted(0.3), 0..2_u64, weighted(0.85), 0..3_u64);
    let lists = (
        prop_oneof![
            32 => vec((key(), params()), 0..5).boxed(),
            6 => strided_runs().boxed(),
            1 => vec((any_key(), params()), 0..40).boxed(),
        ],
        prop_oneof![2 => Just(Vec::new()), 1 => vec(key(), 0..5)],
        // None, some, nearly all or all.
        select(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x0001, 0x5a5a, 0x00ff, 0xfffe, 0x7fff, 0xffff]),
        names(),
    );
    (metadata, version, identity, lists).prop_map(|((session, epoch), version, identity, lists)| {
        let (is_follower, read_committed, host_profile, keeps_profile, principal) = identity;
        let (requested, forgotten, forgotten_cached, names) = lists;
        RequestSpec {
            session,
            epoch,
            version,
            is_follower,
            read_committed,
            host_profile,
            keeps_profile,
            principal,
            requested,
            forgotten,
            forgotten_cached,
            names,
        }
    })
}

/// Partitions with a constant stride, for each of a few topics, or few for each of many topics.
fn strided_runs() -> impl Strategy<Value = Vec<(KeySpec, FetchParams)>> {
    let topics_and_partitions = select(&[(1_u8, 24), (3, 8), (2, 3), (12, 2), (9, 1)]);
    let first = select(&[0, 0, 2, -1, i32::MAX - 2]);
    (topics_and_partitions, first, select(&[1, 1, 2, -1, 0]), vec(params(), 1..6)).prop_map(
        |((topics, partitions), first, stride, params)| {
            let run = |topic| {
                (0..partitions).map(move |index| (topic, topic, first.wrapping_add(index * stride)))
            };
            (1..=topics).flat_map(run).zip(params.into_iter().cycle()).collect()
        },
    )
}

/// A key of one of a few topics, so that keys collide.
fn key() -> impl Strategy<Value = KeySpec> {
    (0..3_u8, 0..4_u8, partition())
}

/// A key of any topic, for lists that fill or empty a session.
fn any_key() -> impl Strategy<Value = KeySpec> {
    (0..12_u8, 0..13_u8, partition())
}

fn partition() -> impl Strategy<Value = i32> {
    prop_oneof![8 => 0..3_i32, 1 => Just(64), 1 => select(&[-1, i32::MIN, i32::MAX])]
}

fn names() -> impl Strategy<Value = TopicNamesById> {
    prop_oneof![
        4 => Just(core::array::from_fn(|id| u8::try_from(id).ok())),
        1 => Just(NO_TOPICS),
        3 => prop::array::uniform12(option::of(0..3_u8)),
    ]
}

fn params() -> impl Strategy<Value = FetchParams> {
    let offset = || select(&[-1, 0, 1, 2, i64::MIN, i64::MAX]);
    let epoch = || select(&[None, Some(0), Some(1), Some(i32::MAX), Some(-1), Some(i32::MIN)]);
    (offset(), offset(), -1..2_i32, epoch(), epoch()).prop_map(
        |(fetch_offset, log_start_offset, max_bytes, leader_epoch, last_fetched_epoch)| {
            FetchParams {
                fetch_offset,
                log_start_offset,
                max_bytes,
                leader_epoch,
                last_fetched_epoch,
            }
        },
    )
}

fn reads() -> impl Strategy<Value = ReadsSpec> {
    let omitted = prop_oneof![4 => Just(0), 1 => any::<u16>()];
    let flags = (any::<bool>(), prop::bool::weighted(0.1), prop::bool::weighted(0.05));
    (vec(read_result(), 1..6), omitted, flags).prop_map(|(read_results, omitted, flags)| {
        let (errors_last, is_reversed, duplicates_first_read) = flags;
        ReadsSpec { read_results, omitted, errors_last, is_reversed, duplicates_first_read }
    })
}

fn read_result() -> impl Strategy<Value = ReadResult> {
    let error = select(&[
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownTopicId,
        ErrorCode::UnknownServerError,
        ErrorCode::TopicAuthorizationFailed,
    ]);
    let records = select(&[0, 0, 0, 0, 0, 0, 1, 2, 126, 127]);
    let high_watermark = select(&[-1, 0, 1, 1, 1, 1, i64::MIN, i64::MAX]);
    let offsets_and_records = (high_watermark, select(&[-1, 0, 0, 0, 1]), records);
    let rarely_true = || prop::bool::weighted(0.1);
    let error = option::weighted(0.2, (error, any::<bool>()));
    let flags = [rarely_true(), rarely_true(), rarely_true(), rarely_true(), rarely_true()];
    let aborted_transactions = select(&[None, None, None, Some(0), Some(1), Some(2)]);
    (offsets_and_records, error, flags, aborted_transactions).prop_map(
        |((high_watermark, log_start, records), error, flags, aborted_transactions)| {
            let successful = ReadResult { records, ..ReadResult::ok(high_watermark, log_start) };
            // Some errors come with offsets, as `OFFSET_MOVED_TO_TIERED_STORAGE` does.
            let base = match error {
                None => successful,
                Some((error, true)) => ReadResult { error, ..successful },
                Some((error, false)) => ReadResult::failed(error),
            };
            ReadResult {
                has_preferred_replica: flags[0],
                has_diverging_epoch: flags[1],
                has_current_leader: flags[2],
                has_snapshot_id: flags[3],
                needs_revisit: flags[4],
                aborted_transactions,
                ..base
            }
        },
    )
}

/// A cache config that is small enough for the cache to fill up. Rare options would almost never
/// meet, so a third of the configs have most of them.
pub(crate) fn cache_params() -> impl Strategy<Value = CacheParams> {
    prop_oneof![2 => weighted_cache_params(1), 1 => weighted_cache_params(12)]
}

/// `rare` is the weight of each unusual option.
fn weighted_cache_params(rare: u32) -> impl Strategy<Value = CacheParams> {
    let shards = prop_oneof![4 => Just(1_u32), 2 * rare => Just(2), rare => Just(8)];
    let first_shard = prop_oneof![3 => Just(0), 2 * rare => select(&[i32::MAX, i32::MIN + 1])];
    let session_partitions = prop_oneof![6 => Just(1000_u32), rare => 1..5_u32];
    let cached_partitions = prop_oneof![6 => Just(u64::MAX), rare => 1..12_u64];
    let principal_sessions = prop_oneof![6 => Just(u32::MAX), rare => select(&[0, 1, 1, 2, 2])];
    let repeated_partitions = prop_oneof![5 => Just(1000_u32), rare => 0..3_u32];
    let detached = select(&[(32, 1000), (32, 1000), (0, 1000), (1, 1000), (2, 3), (32, 0)]);
    let repeats = (repeated_partitions, select(&[1, 1, 2, 3]));
    let limits = (session_partitions, cached_partitions, principal_sessions, repeats, detached);
    let slots = prop_oneof![1 => Just(0_u32), 12 => 1..4_u32, 2 => Just(8)];
    let only_shard = prop_oneof![4 => Just(None), rare => (0..8_u32).prop_map(Some)];
    (shards, slots, first_shard, only_shard, any::<u64>(), limits).prop_map(
        |(shards, slots, first_shard, only_shard, hash_seed, limits)| CacheParams {
            shards,
            // The slot count is not always a multiple of the shard count.
            slots: slots * shards + slots % shards,
            eviction_ms: 100,
            first_shard,
            only_shard: only_shard.map(|shard| shard % shards),
            hash_seed,
            limits: Limits {
                session_partitions: limits.0,
                cached_partitions: limits.1,
                principal_sessions: limits.2,
                repeated_partitions: limits.3.0,
                large_repeats: limits.3.1,
                detached_sessions: limits.4.0,
                detached_partitions: limits.4.1,
            },
        },
    )
}

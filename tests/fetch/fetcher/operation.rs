//! Random calls of a `FetcherSession`, in any order.

use crate::fetcher::fixture::{
    NO_ID, PartitionKey, TOPIC_ID_A, TOPIC_ID_B, TopicEntry, at_offset, metadata,
};
use kafka_coordination::fetch::{FetchMetadata, FetchParams, ResponseHead};
use kafka_coordination::{ErrorCode, TopicId};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

pub(crate) const NAMES: [&str; 6] =
    ["", "bar", "baz", "foo-bar", "a-longer-name", "a name of more than sixteen bytes"];
pub(crate) const PARTITIONS: [i32; 6] = [0, 1, 2, 3, -1, i32::MAX];

/// The partitions of a request builder, in the order in which they are added.
pub(crate) type RequestedPartitions = Vec<(PartitionKey, FetchParams)>;

/// A partition that an operation names.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// The session's partition with this index, and another topic id for it.
    Cached(usize, Option<TopicId>),
    Any(PartitionKey),
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// Builds a request, adding one partition at a time.
    Build(RequestedPartitions),
    /// Builds a request, adding one topic at a time. The partitions take the parameters in turn.
    BuildByTopic(Vec<TopicEntry>, Vec<FetchParams>),
    /// Builds a request from the session's partitions, in another order or with small changes.
    Rebuild {
        rotation: usize,
        removed_index: usize,
        changed: Vec<(Target, FetchParams)>,
        /// Whether a changed partition is added a second time, rather than in its place.
        adds_twice: bool,
    },
    Update {
        removed: Vec<Target>,
        changed: Vec<(Target, FetchParams)>,
    },
    /// Fills a request builder and drops it.
    DropBuilder(Vec<(Target, FetchParams)>),
    /// A response with exactly these topics.
    Respond(ResponseHead, Vec<TopicEntry>),
    /// A response that lists all partitions of the session, as the broker would give it.
    RespondAll {
        session_id: i32,
    },
    Error,
    Close,
    /// The session is exported and restored with another seed.
    Restore {
        seed: u64,
        /// Whether an established session gets the last epoch before the wrap-around.
        skips_to_last_epoch: bool,
    },
    /// The session is replaced by a state that the host has stored, unless that is invalid.
    RestoreAny {
        next: FetchMetadata,
        partitions: RequestedPartitions,
        /// How many of the partitions' ids get a name.
        named: usize,
        other_name: Option<(TopicId, String)>,
    },
    Clone,
}

fn topic_ids() -> impl Strategy<Value = TopicId> {
    select(&[NO_ID, TOPIC_ID_A, TOPIC_ID_B])
}

/// Most topics have an id of their own. The others have none, or share it with other names.
fn topics() -> impl Strategy<Value = (TopicId, String)> {
    (0..NAMES.len(), option::weighted(0.15, topic_ids())).prop_map(|(index, id)| {
        (id.unwrap_or_else(|| TopicId::from_u128(index as u128 + 1)), NAMES[index].to_owned())
    })
}

fn keys() -> impl Strategy<Value = PartitionKey> {
    (topics(), select(&PARTITIONS)).prop_map(|((id, name), partition)| (id, name, partition))
}

/// Parameters that differ in one field, or only in how they say that an epoch is absent.
fn params() -> impl Strategy<Value = FetchParams> {
    let usual = at_offset(1);
    select(vec![
        usual,
        usual,
        usual,
        at_offset(2),
        at_offset(i64::MIN),
        FetchParams { log_start_offset: -1, ..usual },
        FetchParams { max_bytes: i32::MAX, ..usual },
        FetchParams { leader_epoch: Some(0), ..usual },
        FetchParams { leader_epoch: Some(1), ..usual },
        FetchParams { last_fetched_epoch: Some(0), ..usual },
        FetchParams { last_fetched_epoch: Some(1), ..usual },
        FetchParams { leader_epoch: Some(-1), last_fetched_epoch: Some(i32::MIN), ..usual },
        FetchParams { leader_epoch: Some(i32::MIN), last_fetched_epoch: Some(-1), ..usual },
    ])
}

fn targets() -> impl Strategy<Value = Target> {
    prop_oneof![
        3 => (0..64_usize, option::weighted(0.2, topic_ids()))
            .prop_map(|(index, id)| Target::Cached(index, id)),
        1 => keys().prop_map(Target::Any),
    ]
}

fn topic_entries() -> impl Strategy<Value = Vec<TopicEntry>> {
    let entry = (topics(), vec(select(&PARTITIONS), 0..4));
    vec(entry.prop_map(|((id, name), partitions)| (id, name, partitions)), 0..5)
}

/// Enough topics for the session to drop the ids that it no longer uses.
fn many_topic_entries() -> impl Strategy<Value = Vec<TopicEntry>> {
    (1..4_u128, 10..24_u128).prop_map(|(incarnation, count)| {
        let id = |index| TopicId::from_u128(100 * incarnation + index);
        (0..count).map(|index| (id(index), format!("topic-{index}"), vec![0])).collect()
    })
}

fn headers() -> impl Strategy<Value = ResponseHead> {
    let errors = select(&[
        ErrorCode::None,
        ErrorCode::None,
        ErrorCode::None,
        ErrorCode::FetchSessionIdNotFound,
        ErrorCode::InvalidFetchSessionEpoch,
    ]);
    (select(&[6_i16, 12, 13, 18]), errors, -1..3_i32, -1..2_i32).prop_map(
        |(version, error, session_id, throttle_time_ms)| ResponseHead {
            version,
            error,
            session_id,
            throttle_time_ms,
        },
    )
}

fn stored_states() -> impl Strategy<Value = Operation> {
    let next = (-1..3, select(&[-2, -1, 0, 1, 1, 2, i32::MAX]));
    let partitions = vec((keys(), params()), 0..6);
    (next, partitions, select(&[0, 1, 6, 6, 6]), option::weighted(0.3, topics())).prop_map(
        |((session_id, epoch), partitions, named, other_name)| Operation::RestoreAny {
            next: metadata(session_id, epoch),
            partitions,
            named,
            other_name,
        },
    )
}

pub(crate) fn operation() -> impl Strategy<Value = Operation> {
    let changes = |max| vec((targets(), params()), 0..max);
    prop_oneof![
        3 => vec((keys(), params()), 0..12).prop_map(Operation::Build).boxed(),
        3 => (prop_oneof![2 => topic_entries(), 1 => many_topic_entries()], vec(params(), 1..4))
            .prop_map(|(topics, params)| Operation::BuildByTopic(topics, params))
            .boxed(),
        8 => (0..24_usize, 0..24_usize, changes(4), prop::bool::weighted(0.3))
            .prop_map(|(rotation, removed_index, changed, adds_twice)| {
                Operation::Rebuild { rotation, removed_index, changed, adds_twice }
            })
            .boxed(),
        5 => (vec(targets(), 0..2), changes(3))
            .prop_map(|(removed, changed)| Operation::Update { removed, changed })
            .boxed(),
        2 => changes(6).prop_map(Operation::DropBuilder).boxed(),
        2 => (headers(), topic_entries())
            .prop_map(|(header, topics)| Operation::Respond(header, topics))
            .boxed(),
        7 => select(&[0, -1, 1, 1, 2, 2, 3, i32::MAX])
            .prop_map(|session_id| Operation::RespondAll { session_id })
            .boxed(),
        2 => select(vec![Operation::Error, Operation::Close, Operation::Clone]).boxed(),
        3 => stored_states().boxed(),
        1 => any::<(u64, bool)>()
            .prop_map(|(seed, skips_to_last_epoch)| {
                Operation::Restore { seed, skips_to_last_epoch }
            })
            .boxed(),
    ]
}

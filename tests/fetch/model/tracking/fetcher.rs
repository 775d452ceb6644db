//! The fetchers of the simulated broker, and their requests.

use super::broker_state::{BrokerState, Event, FEW_TOPICS, PARTITIONS_PER_TOPIC, TOPICS, event};
use super::log::FOLLOWERS;
use super::read::FetchOrigin;
use crate::model::request::PartitionKey;
use kafka_coordination::TopicId;
use kafka_coordination::fetch::{FetchMetadata, FetchParams, FetcherKind, Profile};
use proptest::collection::vec;
use proptest::prelude::*;

/// The number of fetchers: two followers and two consumers.
pub(crate) const FETCHER_COUNT: usize = 4;

/// The fetch offset of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetSpec {
    /// The previous fetch offset.
    Unchanged,
    LogEnd,
    HighWatermark,
    LogStart,
    PreviousMinusOne,
}

/// A partition that a request lists. The two indexes after `TOPICS` stand for a topic that never
/// exists and for the topic that is created next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionSpec {
    pub(crate) topic: usize,
    pub(crate) partition: i32,
    pub(crate) offset: OffsetSpec,
    pub(crate) has_leader_epoch: bool,
    /// How far the last fetched epoch lags behind the leader epoch.
    pub(crate) last_epoch_lag: Option<i32>,
}

/// How a fetch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Completion {
    Respond,
    Throttle,
    /// The fetch's connection is lost, so no response is built.
    Drop,
}

/// A request of a fetcher, in its session if it has one.
#[derive(Clone, Debug)]
pub(crate) struct FetchSpec {
    pub(crate) fetcher: usize,
    /// The index of the fetcher that sends the request, if it is not the session's owner.
    pub(crate) sender: Option<usize>,
    pub(crate) restarts_session: bool,
    pub(crate) uses_topic_ids: bool,
    pub(crate) requested: Vec<PartitionSpec>,
    pub(crate) forgotten: Vec<(usize, i32)>,
    /// Whether the fetcher advances its offsets past the records that it has received.
    pub(crate) advances_offsets: bool,
    /// A follower learns its new broker epoch; a consumer changes its isolation level, rack and
    /// principal.
    pub(crate) origin_change: Option<u8>,
    pub(crate) min_bytes: i64,
    pub(crate) max_bytes: i64,
    pub(crate) may_be_delayed: bool,
    /// The fetcher does not wait for the response to its previous request.
    pub(crate) supersedes_previous: bool,
    /// An event between the read and the response.
    pub(crate) event_before_response: Option<Event>,
    pub(crate) completion: Completion,
}

/// One step of a simulation.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Fetch(FetchSpec),
    Event(Event),
    /// A delayed fetch times out.
    Expire(u8, Completion),
}

/// The state of a fetcher.
#[derive(Clone, Debug)]
pub(crate) struct Fetcher {
    pub(crate) origin: FetchOrigin,
    pub(crate) metadata: FetchMetadata,
    pub(crate) uses_topic_ids: bool,
    pub(crate) offsets: Vec<(PartitionKey, i64)>,
    /// The next fetch offsets, after the records that the fetcher has received.
    pub(crate) next_offsets: Vec<(PartitionKey, i64)>,
}

impl Fetcher {
    pub(crate) const fn new(index: usize) -> Self {
        let origin = match index {
            0 | 1 => FetchOrigin::Follower { broker: FOLLOWERS[index], broker_epoch: 0 },
            2 => FetchOrigin::Consumer { read_committed: true, rack: Some(0), principal: 0 },
            _ => FetchOrigin::Consumer { read_committed: false, rack: None, principal: 1 },
        };
        Self {
            origin,
            metadata: FetchMetadata::INITIAL,
            uses_topic_ids: true,
            offsets: Vec::new(),
            next_offsets: Vec::new(),
        }
    }

    /// Updates a follower's broker epoch, or sets a consumer's isolation level, rack and principal
    /// from `bits`.
    pub(crate) fn change_origin(&mut self, broker_state: &BrokerState, bits: u8) {
        self.origin = match self.origin {
            FetchOrigin::Follower { broker, .. } => {
                FetchOrigin::Follower { broker, broker_epoch: broker_state.broker_epochs[&broker] }
            }
            FetchOrigin::Consumer { .. } => FetchOrigin::Consumer {
                read_committed: bits & 1 != 0,
                rack: [None, Some(0), Some(1), Some(0)][usize::from(bits >> 1 & 3)],
                principal: bits >> 3 & 1,
            },
        };
    }

    pub(crate) fn offset_of(&self, key: &PartitionKey) -> Option<i64> {
        let mut offsets = self.offsets.iter();
        offsets.find(|(it, _)| it.is_same(key, self.uses_topic_ids)).map(|(_, offset)| *offset)
    }

    pub(crate) fn set_offset(&mut self, key: &PartitionKey, offset: i64) {
        let uses_topic_ids = self.uses_topic_ids;
        match self.offsets.iter_mut().find(|(it, _)| it.is_same(key, uses_topic_ids)) {
            Some(previous) => previous.1 = offset,
            None => self.offsets.push((key.clone(), offset)),
        }
    }

    pub(crate) fn forget(&mut self, key: &PartitionKey) {
        let uses_topic_ids = self.uses_topic_ids;
        self.offsets.retain(|(it, _)| !it.is_same(key, uses_topic_ids));
        self.next_offsets.retain(|(it, _)| !it.is_same(key, uses_topic_ids));
    }

    /// Makes the next request a full fetch, and clears the fetch offsets.
    pub(crate) fn restart(&mut self) {
        self.metadata.epoch = FetchMetadata::INITIAL_EPOCH;
        self.offsets.clear();
        self.next_offsets.clear();
    }
}

impl FetchOrigin {
    pub(crate) const fn kind(self) -> FetcherKind {
        match self {
            Self::Follower { .. } => FetcherKind::Follower,
            Self::Consumer { .. } => FetcherKind::Consumer,
        }
    }

    /// Packs all fields into the `Profile` that the cache compares.
    pub(crate) fn profile(self) -> Profile {
        match self {
            Self::Follower { broker, broker_epoch } => Profile {
                read_committed: false,
                host: 1 << 32 | (broker as u64) << 16 | broker_epoch,
            },
            Self::Consumer { read_committed, rack, principal } => Profile {
                read_committed,
                host: rack.map_or(0, |rack| u64::from(rack) + 1) << 8 | u64::from(principal),
            },
        }
    }
}

/// The index of a topic that never exists. The next index stands for the topic that is created
/// next.
const UNKNOWN_TOPIC: usize = TOPICS.len();

/// Returns the key of a partition, with the topic's current id.
pub(crate) fn key(broker_state: &BrokerState, topic: usize, partition: i32) -> PartitionKey {
    let (id, name) = match topic {
        _ if topic < TOPICS.len() => {
            let id = broker_state.topics.get(TOPICS[topic]).copied();
            (id.unwrap_or(TopicId::from_u128(u128::MAX)), TOPICS[topic])
        }
        UNKNOWN_TOPIC => (TopicId::from_u128(u128::MAX - 1), "never"),
        _ => (broker_state.next_topic_id(), TOPICS[0]),
    };
    PartitionKey { id, name: name.to_owned(), partition }
}

/// The parameters of a partition that a request lists.
pub(crate) fn params(
    broker_state: &BrokerState,
    key: &PartitionKey,
    offset: i64,
    spec: &PartitionSpec,
) -> FetchParams {
    let log = broker_state.logs.get(&(key.name.clone(), key.partition));
    let epoch = log.map_or(0, |log| log.leader_epoch);
    FetchParams {
        fetch_offset: offset,
        log_start_offset: -1,
        max_bytes: 45,
        leader_epoch: spec.has_leader_epoch.then_some(epoch),
        last_fetched_epoch: spec.last_epoch_lag.map(|epoch_lag| (epoch - epoch_lag).max(0)),
    }
}

/// Resolves an `OffsetSpec` to a fetch offset.
pub(crate) fn offset(
    broker_state: &BrokerState,
    fetcher: &Fetcher,
    key: &PartitionKey,
    spec: OffsetSpec,
) -> i64 {
    let previous = fetcher.offset_of(key).unwrap_or(0);
    let Some(log) = broker_state.logs.get(&(key.name.clone(), key.partition)) else {
        return previous;
    };
    match spec {
        OffsetSpec::Unchanged => previous,
        OffsetSpec::LogEnd => log.end_offset,
        OffsetSpec::HighWatermark => log.high_watermark,
        OffsetSpec::LogStart => log.start_offset,
        OffsetSpec::PreviousMinusOne => (previous - 1).max(0),
    }
}

/// An operation, and the milliseconds by which the clock advances before it.
pub(crate) type TimedOperation = (i64, Operation);

pub(crate) fn operations(
    topics: usize,
    length: usize,
) -> impl Strategy<Value = Vec<TimedOperation>> {
    vec(timed_operation(topics), 1..length)
}

/// Operations on the first `topics` topics. Requests list some of them; if there are many,
/// sometimes nearly all.
pub(crate) fn timed_operation(topics: usize) -> impl Strategy<Value = TimedOperation> {
    let completion = prop_oneof![
        8 => Just(Completion::Respond),
        1 => Just(Completion::Throttle),
        1 => Just(Completion::Drop),
    ];
    let operation = prop_oneof![
        12 => fetch(topics).prop_map(Operation::Fetch),
        6 => event(topics).prop_map(Operation::Event),
        1 => (any::<u8>(), completion).prop_map(|(index, completion)| {
            Operation::Expire(index, completion)
        }),
    ];
    (1..40_i64, operation)
}

fn fetch(topics: usize) -> impl Strategy<Value = FetchSpec> {
    let topic = prop_oneof![16 => 0..topics, 1 => UNKNOWN_TOPIC..UNKNOWN_TOPIC + 2];
    let long_list_weight = u32::from(topics > FEW_TOPICS);
    let forgotten_topic = prop_oneof![2 => 0..topics, 1 => Just(UNKNOWN_TOPIC)];
    let partition = || prop_oneof![24 => 0..PARTITIONS_PER_TOPIC, 1 => Just(PARTITIONS_PER_TOPIC)];
    let offset = prop_oneof![
        2 => Just(OffsetSpec::Unchanged),
        4 => Just(OffsetSpec::LogEnd),
        4 => Just(OffsetSpec::HighWatermark),
        1 => Just(OffsetSpec::LogStart),
        1 => Just(OffsetSpec::PreviousMinusOne),
    ];
    let epoch_lag = prop_oneof![9 => Just(None), 1 => (0..3_i32).prop_map(Some)];
    let requested = (topic, partition(), offset, prop::bool::weighted(0.1), epoch_lag).prop_map(
        |(topic, partition, offset, has_leader_epoch, last_epoch_lag)| PartitionSpec {
            topic,
            partition,
            offset,
            has_leader_epoch,
            last_epoch_lag,
        },
    );
    let session = (
        0..FETCHER_COUNT,
        prop_oneof![60 => Just(None), 1 => (0..FETCHER_COUNT).prop_map(Some)],
        prop::bool::weighted(0.02),
        prop::bool::weighted(0.7),
        prop_oneof![6 => Just(None), 1 => any::<u8>().prop_map(Some)],
    );
    let lists = (
        prop_oneof![
            24 => Just(Vec::new()),
            8 => vec(requested.clone(), 0..5),
            4 * long_list_weight => vec(requested, 0..40),
        ],
        prop_oneof![
            28 => Just(Vec::new()),
            2 => vec((forgotten_topic.clone(), partition()), 1..3),
            2 * long_list_weight => vec((forgotten_topic, partition()), 20..160),
        ],
        prop::bool::weighted(0.9),
    );
    let options = (
        prop_oneof![4 => Just(1_i64), 1 => Just(50), 1 => Just(1000)],
        prop_oneof![3 => Just(1000_i64), 1 => Just(40), 1 => Just(0)],
        (prop::bool::weighted(0.4), prop::bool::weighted(0.2)),
        prop_oneof![5 => Just(None), 1 => event(topics).prop_map(Some)],
        prop_oneof![
            8 => Just(Completion::Respond),
            1 => Just(Completion::Throttle),
            1 => Just(Completion::Drop),
        ],
    );
    (session, lists, options).prop_map(|(session, lists, options)| FetchSpec {
        fetcher: session.0,
        sender: session.1,
        restarts_session: session.2,
        uses_topic_ids: session.3,
        origin_change: session.4,
        requested: lists.0,
        forgotten: lists.1,
        advances_offsets: lists.2,
        min_bytes: options.0,
        max_bytes: options.1,
        may_be_delayed: options.2.0,
        supersedes_previous: options.2.1,
        event_before_response: options.3,
        completion: options.4,
    })
}

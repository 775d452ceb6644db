//! The fetchers of the simulated broker, and their requests.

use super::broker_state::{BrokerState, Event, FEW_TOPICS, PARTITIONS, TOPICS, event};
use super::log::FOLLOWERS;
use super::read::FetchOrigin;
use crate::model::request::Key;
use kafka_coordination::TopicId;
use kafka_coordination::fetch::{FetchMetadata, FetchParams, FetcherKind, Profile};
use proptest::collection::vec;
use proptest::prelude::*;

/// The number of fetchers: two followers and two consumers.
pub(crate) const FETCHERS: usize = 4;

/// The fetch offset of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetPlan {
    /// The previous fetch offset.
    Same,
    End,
    HighWatermark,
    Start,
    OneBack,
}

/// A partition that a request lists. The two indexes after `TOPICS` stand for a topic that never
/// exists and for the topic that is created next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionPlan {
    pub(crate) topic: usize,
    pub(crate) partition: i32,
    pub(crate) offset: OffsetPlan,
    pub(crate) has_leader_epoch: bool,
    /// How far the last fetched epoch lags behind the leader epoch.
    pub(crate) last_epoch_lag: Option<i32>,
}

/// How a fetch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Respond,
    Throttle,
    /// The fetch's connection is lost, so no response is built.
    Drop,
}

/// A request of a fetcher, in its session if it has one.
#[derive(Clone, Debug)]
pub(crate) struct FetchPlan {
    pub(crate) fetcher: usize,
    /// The index of the fetcher that sends the request, if it is not the session's owner.
    pub(crate) sender: Option<usize>,
    pub(crate) restarts: bool,
    pub(crate) by_id: bool,
    pub(crate) requested: Vec<PartitionPlan>,
    pub(crate) forgotten: Vec<(usize, i32)>,
    /// Whether the fetcher advances its offsets past the records that it has received.
    pub(crate) advances: bool,
    /// A follower learns its new broker epoch; a consumer changes its isolation level, rack and
    /// principal.
    pub(crate) origin_change: Option<u8>,
    pub(crate) min_bytes: i64,
    pub(crate) max_bytes: i64,
    pub(crate) waits: bool,
    /// The fetcher does not wait for the response to its previous request.
    pub(crate) supersedes: bool,
    /// An event between the read and the response.
    pub(crate) event_before_response: Option<Event>,
    pub(crate) end: End,
}

/// One step of a simulation.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Fetch(FetchPlan),
    Event(Event),
    /// A delayed fetch times out.
    Expire(u8, End),
}

/// The state of a fetcher.
#[derive(Clone, Debug)]
pub(crate) struct Fetcher {
    pub(crate) origin: FetchOrigin,
    pub(crate) metadata: FetchMetadata,
    pub(crate) by_id: bool,
    pub(crate) offsets: Vec<(Key, i64)>,
    /// The next fetch offsets, after the records that the fetcher has received.
    pub(crate) next: Vec<(Key, i64)>,
}

impl Fetcher {
    pub(crate) const fn new(number: usize) -> Self {
        let origin = match number {
            0 | 1 => FetchOrigin::Follower { broker: FOLLOWERS[number], broker_epoch: 0 },
            2 => FetchOrigin::Consumer { read_committed: true, rack: Some(0), principal: 0 },
            _ => FetchOrigin::Consumer { read_committed: false, rack: None, principal: 1 },
        };
        Self {
            origin,
            metadata: FetchMetadata::INITIAL,
            by_id: true,
            offsets: Vec::new(),
            next: Vec::new(),
        }
    }

    /// Updates a follower's broker epoch, or sets a consumer's isolation level, rack and principal
    /// from the bits of `how`.
    pub(crate) fn change_origin(&mut self, broker_state: &BrokerState, how: u8) {
        self.origin = match self.origin {
            FetchOrigin::Follower { broker, .. } => {
                FetchOrigin::Follower { broker, broker_epoch: broker_state.broker_epochs[&broker] }
            }
            FetchOrigin::Consumer { .. } => FetchOrigin::Consumer {
                read_committed: how & 1 != 0,
                rack: [None, Some(0), Some(1), Some(0)][usize::from(how >> 1 & 3)],
                principal: how >> 3 & 1,
            },
        };
    }

    pub(crate) fn offset_of(&self, key: &Key) -> Option<i64> {
        let mut offsets = self.offsets.iter();
        offsets.find(|(it, _)| it.is_same(key, self.by_id)).map(|(_, offset)| *offset)
    }

    pub(crate) fn set_offset(&mut self, key: &Key, offset: i64) {
        let by_id = self.by_id;
        match self.offsets.iter_mut().find(|(it, _)| it.is_same(key, by_id)) {
            Some(known) => known.1 = offset,
            None => self.offsets.push((key.clone(), offset)),
        }
    }

    pub(crate) fn forget(&mut self, key: &Key) {
        let by_id = self.by_id;
        self.offsets.retain(|(it, _)| !it.is_same(key, by_id));
        self.next.retain(|(it, _)| !it.is_same(key, by_id));
    }

    /// Makes the next request a full fetch, and clears the fetch offsets.
    pub(crate) fn restart(&mut self) {
        self.metadata.epoch = FetchMetadata::INITIAL_EPOCH;
        self.offsets.clear();
        self.next.clear();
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
pub(crate) fn key(broker_state: &BrokerState, topic: usize, partition: i32) -> Key {
    let (id, name) = match topic {
        _ if topic < TOPICS.len() => {
            let id = broker_state.topics.get(TOPICS[topic]).copied();
            (id.unwrap_or(TopicId::from_u128(u128::MAX)), TOPICS[topic])
        }
        UNKNOWN_TOPIC => (TopicId::from_u128(u128::MAX - 1), "never"),
        _ => (broker_state.next_topic_id(), TOPICS[0]),
    };
    Key { id, name: name.to_owned(), partition }
}

/// The parameters of a partition that a request lists.
pub(crate) fn params(
    broker_state: &BrokerState,
    key: &Key,
    offset: i64,
    plan: &PartitionPlan,
) -> FetchParams {
    let log = broker_state.logs.get(&(key.name.clone(), key.partition));
    let epoch = log.map_or(0, |log| log.leader_epoch);
    FetchParams {
        fetch_offset: offset,
        log_start_offset: -1,
        max_bytes: 45,
        leader_epoch: plan.has_leader_epoch.then_some(epoch),
        last_fetched_epoch: plan.last_epoch_lag.map(|epoch_lag| (epoch - epoch_lag).max(0)),
    }
}

/// Resolves an `OffsetPlan` to a fetch offset.
pub(crate) fn offset(
    broker_state: &BrokerState,
    fetcher: &Fetcher,
    key: &Key,
    plan: OffsetPlan,
) -> i64 {
    let known = fetcher.offset_of(key).unwrap_or(0);
    let Some(log) = broker_state.logs.get(&(key.name.clone(), key.partition)) else { return known };
    match plan {
        OffsetPlan::Same => known,
        OffsetPlan::End => log.end,
        OffsetPlan::HighWatermark => log.high_watermark,
        OffsetPlan::Start => log.start,
        OffsetPlan::OneBack => (known - 1).max(0),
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
    let end = prop_oneof![8 => Just(End::Respond), 1 => Just(End::Throttle), 1 => Just(End::Drop)];
    let operation = prop_oneof![
        12 => fetch(topics).prop_map(Operation::Fetch),
        6 => event(topics).prop_map(Operation::Event),
        1 => (any::<u8>(), end).prop_map(|(at, end)| Operation::Expire(at, end)),
    ];
    (1..40_i64, operation)
}

fn fetch(topics: usize) -> impl Strategy<Value = FetchPlan> {
    let topic = prop_oneof![16 => 0..topics, 1 => UNKNOWN_TOPIC..UNKNOWN_TOPIC + 2];
    let many = u32::from(topics > FEW_TOPICS);
    let forgotten_topic = prop_oneof![2 => 0..topics, 1 => Just(UNKNOWN_TOPIC)];
    let partition = || prop_oneof![24 => 0..PARTITIONS, 1 => Just(PARTITIONS)];
    let offset = prop_oneof![
        2 => Just(OffsetPlan::Same),
        4 => Just(OffsetPlan::End),
        4 => Just(OffsetPlan::HighWatermark),
        1 => Just(OffsetPlan::Start),
        1 => Just(OffsetPlan::OneBack),
    ];
    let epoch_lag = prop_oneof![9 => Just(None), 1 => (0..3_i32).prop_map(Some)];
    let requested = (topic, partition(), offset, prop::bool::weighted(0.1), epoch_lag).prop_map(
        |(topic, partition, offset, has_leader_epoch, last_epoch_lag)| PartitionPlan {
            topic,
            partition,
            offset,
            has_leader_epoch,
            last_epoch_lag,
        },
    );
    let origin = (
        0..FETCHERS,
        prop_oneof![60 => Just(None), 1 => (0..FETCHERS).prop_map(Some)],
        prop::bool::weighted(0.02),
        prop::bool::weighted(0.7),
        prop_oneof![6 => Just(None), 1 => any::<u8>().prop_map(Some)],
    );
    let lists = (
        prop_oneof![
            24 => Just(Vec::new()),
            8 => vec(requested.clone(), 0..5),
            4 * many => vec(requested, 0..40),
        ],
        prop_oneof![
            28 => Just(Vec::new()),
            2 => vec((forgotten_topic.clone(), partition()), 1..3),
            2 * many => vec((forgotten_topic, partition()), 20..160),
        ],
        prop::bool::weighted(0.9),
    );
    let how = (
        prop_oneof![4 => Just(1_i64), 1 => Just(50), 1 => Just(1000)],
        prop_oneof![3 => Just(1000_i64), 1 => Just(40), 1 => Just(0)],
        (prop::bool::weighted(0.4), prop::bool::weighted(0.2)),
        prop_oneof![5 => Just(None), 1 => event(topics).prop_map(Some)],
        prop_oneof![8 => Just(End::Respond), 1 => Just(End::Throttle), 1 => Just(End::Drop)],
    );
    (origin, lists, how).prop_map(|(origin, lists, how)| FetchPlan {
        fetcher: origin.0,
        sender: origin.1,
        restarts: origin.2,
        by_id: origin.3,
        origin_change: origin.4,
        requested: lists.0,
        forgotten: lists.1,
        advances: lists.2,
        min_bytes: how.0,
        max_bytes: how.1,
        waits: how.2.0,
        supersedes: how.2.1,
        event_before_response: how.3,
        end: how.4,
    })
}

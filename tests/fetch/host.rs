//! A minimal broker around a `FetchCache`, so that a test reads as a sequence of requests and
//! responses.

use core::num::NonZeroU32;
use kafka_coordination::fetch::{
    CacheConfig, CacheState, CachedPartition, Change, ChangeTracking, FetchCache, FetchContext,
    FetchMetadata, FetchParams, FetchRequest, FetcherKind, PartitionRead, PartitionRequest,
    Profile, SessionState, Slot,
};
use kafka_coordination::{ErrorCode, Monotonic, Random, TopicId, TopicName};
use std::collections::{BTreeMap, VecDeque};

/// A topic. Requests identify it by id from version 13 on, and by name in earlier versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) id: u128,
    pub(crate) name: &'static str,
}

pub(crate) const FOO: Topic = Topic { id: 1, name: "foo" };
pub(crate) const BAR: Topic = Topic { id: 2, name: "bar" };
pub(crate) const ZAR: Topic = Topic { id: 3, name: "zar" };

/// The newest `Fetch` version, which has topic ids, and the last version with topic names.
pub(crate) const TOPIC_ID_VERSION: i16 = 18;
pub(crate) const TOPIC_NAME_VERSION: i16 = 12;

pub(crate) const DEFAULT_FETCH_PARAMS: FetchParams = FetchParams::new(0, 1000);

/// A builder of a fetch request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    version: i16,
    metadata: FetchMetadata,
    fetcher: FetcherKind,
    profile: Profile,
    principal: u64,
    requested: Vec<(Topic, PartitionRequest)>,
    forgotten: Vec<(Topic, i32)>,
}

/// A request of the newest version, by a consumer, with empty lists.
pub(crate) fn fetch(session_id: i32, epoch: i32) -> Request {
    Request {
        version: TOPIC_ID_VERSION,
        metadata: FetchMetadata { session_id, epoch },
        fetcher: FetcherKind::Consumer,
        profile: Profile::default(),
        principal: 0,
        requested: Vec::new(),
        forgotten: Vec::new(),
    }
}

impl Request {
    pub(crate) fn version(mut self, version: i16) -> Self {
        self.version = version;
        self
    }

    pub(crate) fn without_topic_ids(self) -> Self {
        self.version(TOPIC_NAME_VERSION)
    }

    pub(crate) fn follower(mut self) -> Self {
        self.fetcher = FetcherKind::Follower;
        self
    }

    pub(crate) fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    pub(crate) fn principal(mut self, principal: u64) -> Self {
        self.principal = principal;
        self
    }

    pub(crate) fn with_partition(self, topic: Topic, partition: i32) -> Self {
        self.with_partition_params(topic, partition, DEFAULT_FETCH_PARAMS)
    }

    /// Adds the partitions `0..count` of a topic.
    pub(crate) fn with_first_partitions(self, topic: Topic, count: i32) -> Self {
        (0..count).fold(self, |it, partition| it.with_partition(topic, partition))
    }

    pub(crate) fn with_partition_params(
        mut self,
        topic: Topic,
        partition: i32,
        params: FetchParams,
    ) -> Self {
        self.requested.push((topic, PartitionRequest { partition, params }));
        self
    }

    pub(crate) fn with_forgotten(mut self, topic: Topic, partition: i32) -> Self {
        self.forgotten.push((topic, partition));
        self
    }

    fn begin(
        &self,
        cache: &mut FetchCache,
        names: &impl Fn(TopicId) -> Option<TopicName>,
        now: i64,
    ) -> FetchContext {
        let uses_topic_ids = self.version > TOPIC_NAME_VERSION;
        let wire_topic = |topic: Topic| {
            if uses_topic_ids {
                (TopicId::from_u128(topic.id), "")
            } else {
                (TopicId::ZERO, topic.name)
            }
        };
        let requested = self.requested.iter().map(|&(topic, requested)| {
            let (id, name) = wire_topic(topic);
            (id, name, requested)
        });
        let forgotten = self.forgotten.iter().map(|&(topic, partition)| {
            let (id, name) = wire_topic(topic);
            (id, name, partition)
        });
        let request = FetchRequest {
            fetcher: self.fetcher,
            profile: self.profile,
            principal: self.principal,
            ..FetchRequest::new(self.version, self.metadata)
        };
        request.with_lists(requested, forgotten, |request| {
            cache.begin(request, names, Monotonic::from_millis(now))
        })
    }
}

/// The result of reading one partition.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "one per optional field of a response")]
pub(crate) struct ReadResult {
    high_watermark: i64,
    log_start_offset: i64,
    pub(crate) error: ErrorCode,
    records: u32,
    aborted_transactions: Option<u32>,
    has_preferred_replica: bool,
    has_diverging_epoch: bool,
    has_current_leader: bool,
    needs_revisit: bool,
}

/// Returns a read result with this high watermark, log start offset 0 and no records.
pub(crate) const fn at_hwm(high_watermark: i64) -> ReadResult {
    ReadResult {
        high_watermark,
        log_start_offset: 0,
        error: ErrorCode::None,
        records: 0,
        aborted_transactions: None,
        has_preferred_replica: false,
        has_diverging_epoch: false,
        has_current_leader: false,
        needs_revisit: false,
    }
}

/// Returns the read result of a partition that could not be read.
pub(crate) const fn failed(error: ErrorCode) -> ReadResult {
    at_hwm(-1).log_start(-1).error(error)
}

impl ReadResult {
    pub(crate) const fn log_start(mut self, offset: i64) -> Self {
        self.log_start_offset = offset;
        self
    }

    pub(crate) const fn error(mut self, error: ErrorCode) -> Self {
        self.error = error;
        self
    }

    pub(crate) const fn records(mut self, bytes: u32) -> Self {
        self.records = bytes;
        self
    }

    pub(crate) const fn with_aborted_transactions(mut self, count: Option<u32>) -> Self {
        self.aborted_transactions = count;
        self
    }

    pub(crate) const fn with_preferred_replica(mut self) -> Self {
        self.has_preferred_replica = true;
        self
    }

    pub(crate) const fn with_diverging_epoch(mut self) -> Self {
        self.has_diverging_epoch = true;
        self
    }

    pub(crate) const fn with_current_leader(mut self) -> Self {
        self.has_current_leader = true;
        self
    }

    pub(crate) const fn with_revisit(mut self) -> Self {
        self.needs_revisit = true;
        self
    }

    pub(crate) fn to_read(self, slot: Slot) -> PartitionRead {
        let mut read = PartitionRead::new(slot, self.high_watermark, self.log_start_offset)
            .with_error(self.error)
            .with_records(self.records);
        if let Some(count) = self.aborted_transactions {
            read = read.with_aborted_transactions(count);
        }
        for (is_enabled, setter) in [
            (self.has_preferred_replica, PartitionRead::with_preferred_replica as fn(_) -> _),
            (self.has_diverging_epoch, PartitionRead::with_diverging_epoch),
            (self.has_current_leader, PartitionRead::with_current_leader),
            (self.needs_revisit, PartitionRead::with_revisit),
        ] {
            if is_enabled {
                read = setter(read);
            }
        }
        read
    }
}

/// A fetch response. Partitions are written `topic-partition`, with `?` for an unknown topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) error: ErrorCode,
    pub(crate) session_id: i32,
    pub(crate) throttle_ms: i32,
    pub(crate) partitions: Vec<String>,
    pub(crate) evicted: Option<i32>,
}

/// A successful response with these partitions.
pub(crate) fn response_with(session_id: i32, partitions: &[&str]) -> Response {
    Response {
        error: ErrorCode::None,
        session_id,
        throttle_ms: 0,
        partitions: partitions.iter().map(|&it| String::from(it)).collect(),
        evicted: None,
    }
}

/// A response with a top-level error and nothing else.
pub(crate) fn error_response(error: ErrorCode) -> Response {
    session_error(error, 0)
}

/// A response with a top-level error, to a request that its session had already accepted.
pub(crate) fn session_error(error: ErrorCode, session_id: i32) -> Response {
    Response { error, ..response_with(session_id, &[]) }
}

/// An empty response with a throttle time.
pub(crate) fn throttled(session_id: i32, throttle_ms: i32) -> Response {
    Response { throttle_ms, ..response_with(session_id, &[]) }
}

/// Deterministic session ids: the scripted values first, then 0, 1, 2, … below the bound.
#[derive(Debug, Default)]
pub(crate) struct ScriptedRandom {
    pub(crate) scripted: VecDeque<u32>,
    next: u32,
}

impl Random for ScriptedRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        self.scripted.pop_front().unwrap_or_else(|| {
            self.next += 1;
            (self.next - 1) % bound
        })
    }
}

/// A cache and the broker state that it needs: a clock, topic names, and a random number generator.
pub(crate) struct Broker {
    pub(crate) cache: FetchCache,
    pub(crate) names: BTreeMap<u128, &'static str>,
    pub(crate) random: ScriptedRandom,
    pub(crate) now: i64,
}

impl Broker {
    /// Creates a broker whose metadata has the topics foo, bar and zar.
    pub(crate) fn new(config: CacheConfig) -> Self {
        let mut broker = Self {
            cache: FetchCache::new(config),
            names: BTreeMap::new(),
            random: ScriptedRandom::default(),
            now: 0,
        };
        broker.add_topic(FOO);
        broker.add_topic(BAR);
        broker.add_topic(ZAR);
        broker
    }

    /// Creates a broker with one cache shard, whose sessions get the ids 1, 2, 3, …
    pub(crate) fn with_one_shard(slots: u32, eviction_ms: i64) -> Self {
        Self::new(one_shard(slots, eviction_ms))
    }

    pub(crate) fn add_topic(&mut self, topic: Topic) {
        self.names.insert(topic.id, topic.name);
    }

    pub(crate) fn at_time(&mut self, now: i64) -> &mut Self {
        self.now = now;
        self
    }

    pub(crate) fn begin(&mut self, request: &Request) -> FetchContext {
        let names = &self.names;
        let names = |id: TopicId| names.get(&id.as_u128()).map(|&name| TopicName::from(name));
        request.begin(&mut self.cache, &names, self.now)
    }

    /// Returns the partitions that a context visits, that is, those that the broker has to read.
    pub(crate) fn partitions_to_read(&mut self, context: &FetchContext) -> Vec<String> {
        self.cache.visit(context).map(|it| label(it.topic, it.partition)).collect()
    }

    /// Reads the partitions that the context visits. Partitions of unknown topics fail, and come
    /// last.
    pub(crate) fn read(
        &mut self,
        context: &FetchContext,
        read: impl Fn(&str) -> ReadResult,
    ) -> Vec<(String, PartitionRead)> {
        let (resolved, unresolved): (Vec<_>, Vec<_>) =
            self.cache.visit(context).partition(|partition| partition.topic.is_some());
        let resolved = resolved.into_iter().map(|it| {
            let label = label(it.topic, it.partition);
            let read = read(&label).to_read(it.slot);
            (label, read)
        });
        let unresolved = unresolved.into_iter().map(|it| {
            let read = failed(ErrorCode::UnknownTopicId).to_read(it.slot);
            (label(None, it.partition), read)
        });
        resolved.chain(unresolved).collect()
    }

    pub(crate) fn finish(
        &mut self,
        context: FetchContext,
        reads: Vec<(String, PartitionRead)>,
    ) -> Response {
        let (labels, mut reads): (Vec<_>, Vec<_>) = reads.into_iter().unzip();
        let now = Monotonic::from_millis(self.now);
        let response = self.cache.finish(context, &mut reads, &mut self.random, now);
        let included = labels.into_iter().zip(&reads);
        Response {
            error: response.error,
            session_id: response.session_id,
            throttle_ms: response.throttle_time_ms,
            partitions: included
                .filter(|(_, read)| read.is_included())
                .map(|(label, _)| label)
                .collect(),
            evicted: response.evicted.map(|it| it.session_id),
        }
    }

    /// Reads the visited partitions, and builds the response.
    pub(crate) fn respond(
        &mut self,
        context: FetchContext,
        result: impl Fn(&str) -> ReadResult,
    ) -> Response {
        let reads = self.read(&context, result);
        self.finish(context, reads)
    }

    pub(crate) fn throttle(&mut self, context: FetchContext, throttle_ms: i32) -> Response {
        let response = self.cache.throttle(context, throttle_ms);
        Response {
            error: response.error,
            ..throttled(response.session_id, response.throttle_time_ms)
        }
    }

    /// Handles a fetch from request to response.
    pub(crate) fn serve(
        &mut self,
        request: &Request,
        result: impl Fn(&str) -> ReadResult,
    ) -> Response {
        let context = self.begin(request);
        self.respond(context, result)
    }

    /// Opens a session with the request's partitions, all at high watermark 10. Returns its id.
    pub(crate) fn open_session(&mut self, request: &Request) -> i32 {
        let response = self.serve(request, |_| at_hwm(10));
        assert_ne!(response.session_id, 0, "the cache has a free slot");
        response.session_id
    }

    pub(crate) fn session_ids(&self) -> Vec<i32> {
        let state = self.cache.export();
        state.sessions.iter().map(|session| session.id).collect()
    }

    pub(crate) fn session(&self, id: i32) -> SessionState {
        let state: CacheState = self.cache.export();
        let found = state.sessions.into_iter().find(|it| it.id == id);
        found.expect("the session is cached")
    }

    /// Returns the partitions of a session, in the session's order.
    pub(crate) fn partition_order(&self, id: i32) -> Vec<String> {
        let partitions = self.session(id).partitions;
        partitions.iter().map(cached_partition_label).collect()
    }

    /// Returns the high watermark and log start offset that the session last reported for a
    /// partition.
    pub(crate) fn reported_offsets(&self, id: i32, partition: &str) -> (i64, i64) {
        let partitions = self.session(id).partitions;
        let found = partitions.iter().find(|it| cached_partition_label(it) == partition);
        let reported = found.expect("the partition is in the session").reported;
        (reported.high_watermark, reported.log_start_offset)
    }
}

pub(crate) fn one_shard(slots: u32, eviction_ms: i64) -> CacheConfig {
    CacheConfig::default()
        .with_shards(1)
        .and_then(|it| it.with_slots(slots))
        .and_then(|it| it.with_eviction_ms(eviction_ms))
        .expect("all in range")
}

fn cached_partition_label(state: &CachedPartition) -> String {
    label(state.topic.as_ref(), state.partition)
}

fn label(topic: Option<&TopicName>, partition: i32) -> String {
    format!("{}-{partition}", topic.map_or("?", TopicName::as_str))
}

/// Change tracking off and on.
pub(crate) const TRACKING_MODES: [ChangeTracking; 2] = [ChangeTracking::Off, ChangeTracking::On];

/// A broker with one shard and the given change tracking.
pub(crate) fn broker(slots: u32, tracking: ChangeTracking) -> Broker {
    Broker::new(one_shard(slots, 1000).with_change_tracking(tracking))
}

/// Marks a partition as changed. Returns the ids of the affected sessions.
pub(crate) fn mark_changed(
    broker: &mut Broker,
    topic: Topic,
    partition: i32,
    change: Change,
) -> Vec<i32> {
    let mut marked = Vec::new();
    let id = TopicId::from_u128(topic.id);
    broker.cache.mark(id, topic.name, partition, change, |it| marked.push(it.session_id));
    marked
}

/// The response to a fetch that was superseded by a later fetch of its session.
pub(crate) fn superseded(id: i32) -> Response {
    session_error(ErrorCode::InvalidFetchSessionEpoch, id)
}

pub(crate) fn session_not_found() -> Response {
    error_response(ErrorCode::FetchSessionIdNotFound)
}

/// Fetches until no partition is marked as changed. Returns the next session epoch.
pub(crate) fn fetch_until_idle(broker: &mut Broker, id: i32) -> i32 {
    for _ in 0..2 {
        let session = broker.session(id);
        let request = fetch(id, session.epoch);
        let is_follower = session.fetcher == FetcherKind::Follower;
        let request = if is_follower { request.follower() } else { request };
        let _ = broker.serve(&request, |_| at_hwm(10));
    }
    broker.session(id).epoch
}

//! A broker that responds to each request at once.

use super::broker_state::BrokerState;
use crate::model::driver::visit;
use crate::model::read_result::ReadResult;
use crate::model::request::{PartitionKey, Request};
use kafka_coordination::Monotonic;
use kafka_coordination::fetch::{
    CacheConfig, ContextKind, FetchCache, FetchMetadata, FetcherKind, Profile, ResponseHead,
    SessionState,
};
use rand_pcg::Pcg64Mcg;

/// A response as the fetcher receives it.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) header: ResponseHead,
    pub(crate) partitions: Vec<(PartitionKey, ReadResult)>,
}

/// A session cache, a clock and a random number generator.
pub(crate) struct Broker {
    cache: FetchCache,
    slots: u32,
    random: Pcg64Mcg,
    now: i64,
}

impl Broker {
    pub(crate) fn new(slots: u32) -> Self {
        let config = CacheConfig::default()
            .with_shards(1)
            .and_then(|it| it.with_slots(slots))
            .and_then(|it| it.with_eviction_ms(100));
        Self { cache: FetchCache::new(config.unwrap()), slots, random: Pcg64Mcg::new(3), now: 0 }
    }

    pub(crate) fn advance(&mut self, ms: i64) {
        self.now += ms;
    }

    pub(crate) fn is_full(&self) -> bool {
        self.cache.stats().sessions == u64::from(self.slots)
    }

    pub(crate) fn session(&self, id: i32) -> Option<SessionState> {
        self.cache.export().sessions.into_iter().find(|session| session.id == id)
    }

    /// Handles a request. Returns the kind of its fetch context, and the response.
    pub(crate) fn respond(
        &mut self,
        broker_state: &BrokerState,
        request: &Request,
        throttle_time_ms: i32,
    ) -> (ContextKind, Response) {
        let now = Monotonic::from_millis(self.now);
        let names = |id| broker_state.name_of(id);
        let context = request.begin_with(&mut self.cache, &names, now);
        let kind = context.kind();
        // A fetch visits the partitions that the broker has to read.
        let visited = visit(&mut self.cache, &context);
        let mut slots = self.cache.slots(&context);
        let (partitions, mut reads): (Vec<_>, Vec<_>) = visited
            .into_iter()
            .map(|it| {
                let name = it.is_resolved.then_some(it.key.name.as_str());
                let read_result = broker_state.read(it.key.id, name, it.key.partition);
                let slot = slots.find(it.key.id, &it.key.name, it.key.partition).unwrap();
                // This broker withholds all records.
                ((it.key, read_result), read_result.to_read(slot).with_revisit())
            })
            .unzip();
        let result = if throttle_time_ms > 0 {
            self.cache.throttle(context, throttle_time_ms)
        } else {
            self.cache.finish(context, &mut reads, &mut self.random, now)
        };
        let included = partitions.into_iter().zip(&reads);
        let response = Response {
            header: ResponseHead {
                version: request.version,
                error: result.error,
                session_id: result.session_id,
                throttle_time_ms,
            },
            partitions: included
                .filter(|(_, read)| read.is_included())
                .map(|(partition, _)| partition)
                .collect(),
        };
        (kind, response)
    }

    /// A follower opens a session of its own, which may evict another.
    pub(crate) fn open_other_session(&mut self, broker_state: &BrokerState) {
        let request = Request {
            version: 12,
            metadata: FetchMetadata::INITIAL,
            fetcher: FetcherKind::Follower,
            profile: Profile::default(),
            principal: 0,
            requested: Vec::new(),
            forgotten: Vec::new(),
            names: crate::model::topic_set::NO_TOPICS,
        };
        self.respond(broker_state, &request, 0);
    }
}

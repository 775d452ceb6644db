//! A consumer and a broker with a fetch session, request by request: which partitions the request
//! lists, which the broker reads, and which the response includes.
//!
//! The broker marks changed partitions in its session cache, so it reads no others.
//!
//! Copy the code of `docs/modules/fetch.md`, and not this file. It leaves out step 5, the wait for
//! records, so an idle consumer would fetch without a pause. Its session ids are predictable. It
//! installs no `tracing` subscriber, and so sees no warning of the crate.
//!
//! `cargo run -p kafka-coordination-tour --bin fetch`

#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]

use kafka_coordination::fetch::{
    AnsweredTopic, CacheConfig, Change, ChangeTracking, FetchCache, FetchParams, FetchRequest,
    FetcherSession, PartitionRead, PartitionRequest, ResponseHead,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, ImageError};
use kafka_coordination::{Clock, ErrorCode, ManualClock, SeededRandom, TopicId};
use std::collections::BTreeMap;

const ORDERS: TopicId = TopicId::from_u128(7);
const FETCH_VERSION: i16 = 18;
const RECORD_BYTES: u32 = 100;

/// A broker with one topic.
struct Broker {
    /// The log end offset of each partition.
    log_end_offsets: BTreeMap<i32, i64>,
    image: ClusterImage,
    cache: FetchCache,
    random: SeededRandom,
    clock: ManualClock,
}

/// A fetch response: its top-level fields, and the high watermark of each included partition.
struct Response {
    top_level_fields: ResponseHead,
    partitions: BTreeMap<i32, i64>,
}

struct Consumer {
    /// The fetch offset of each partition.
    offsets: BTreeMap<i32, i64>,
    session: FetcherSession,
}

fn main() -> Result<(), ImageError> {
    let mut broker = Broker::new(4)?;
    let mut consumer =
        Consumer { offsets: (0..4).map(|it| (it, 0)).collect(), session: FetcherSession::new(1) };
    println!("{:<34} {:<14} {:<14} {:<14} verdict", "what happens", "request", "read", "response");
    println!("{}", "-".repeat(92));
    broker.append(0, 5);
    consumer.fetch(&mut broker, "a consumer's first request");
    consumer.fetch(&mut broker, "it has read partition 0");
    consumer.fetch(&mut broker, "nothing has changed");
    broker.append(2, 3);
    let session_id = consumer.fetch(&mut broker, "partition 2 gets records");
    consumer.fetch(&mut broker, "it has read partition 2");
    consumer.offsets.remove(&3);
    broker.append(3, 1);
    consumer.fetch(&mut broker, "it forgets partition 3");
    broker.cache.close(session_id);
    consumer.fetch(&mut broker, "the broker forgets the session");
    consumer.fetch(&mut broker, "the consumer restarts");
    Ok(())
}

impl Broker {
    fn new(partitions: i32) -> Result<Self, ImageError> {
        let mut delta = ImageDelta::new(1);
        delta.create_topic(ORDERS, "orders");
        for partition in 0..partitions {
            delta.add_partition(ORDERS, partition, &[1]);
        }
        let mut image = ClusterImage::new();
        image.apply(&delta)?;
        let config = CacheConfig::default().with_change_tracking(ChangeTracking::On);
        Ok(Self {
            log_end_offsets: (0..partitions).map(|partition| (partition, 0)).collect(),
            image,
            cache: FetchCache::new(config),
            random: SeededRandom::new(1),
            clock: ManualClock::default(),
        })
    }

    fn append(&mut self, partition: i32, records: i64) {
        *self.log_end_offsets.entry(partition).or_default() += records;
        // A broker with long polling completes its delayed fetches in the closure.
        self.cache.mark(ORDERS, "orders", partition, Change::HighWatermark, |_| {});
    }

    /// Responds to a request, and returns which partitions were read for it.
    fn respond(&mut self, request: &FetchRequest<'_>) -> (Response, Vec<i32>) {
        let now = self.clock.monotonic();
        let context = self.cache.begin(request, &self.image, now);
        let (mut reads, mut high_watermarks) = (Vec::new(), Vec::new());
        for requested in self.cache.visit(&context) {
            // The id selects the log. The name may be that of a deleted topic.
            if requested.topic_id != ORDERS {
                reads.push(PartitionRead::failed(requested.slot, ErrorCode::UnknownTopicId));
                high_watermarks.push((requested.partition, -1));
                continue;
            }
            let end = self.log_end_offsets.get(&requested.partition).copied().unwrap_or_default();
            let records = u32::try_from(end - requested.params.fetch_offset).unwrap_or_default();
            let read = PartitionRead::new(requested.slot, end, 0);
            reads.push(read.with_records(records * RECORD_BYTES));
            high_watermarks.push((requested.partition, end));
        }
        let response = self.cache.finish(context, &mut reads, &mut self.random, now);
        let top_level_fields = ResponseHead {
            version: request.version,
            error: response.error,
            session_id: response.session_id,
            throttle_time_ms: response.throttle_time_ms,
        };
        let included = reads.iter().zip(&high_watermarks).filter(|(read, _)| read.is_included());
        let partitions = included.map(|(_, &partition)| partition).collect();
        (
            Response { top_level_fields, partitions },
            high_watermarks.iter().map(|&(partition, _)| partition).collect(),
        )
    }
}

impl Consumer {
    /// Sends a request, handles the response and prints a line. Returns the session id.
    fn fetch(&mut self, broker: &mut Broker, event: &str) -> i32 {
        broker.clock.advance(500);
        let mut builder = self.session.wish();
        for (&partition, &fetch_offset) in &self.offsets {
            let params = FetchParams::new(fetch_offset, 1 << 20);
            builder.add(ORDERS, "orders", &PartitionRequest { partition, params });
        }
        let plan = builder.build();
        let topics = plan.topics(FETCH_VERSION);
        let requested: Vec<_> = topics
            .flat_map(|topic| topic.partitions.map(move |it| (topic.id, topic.name.as_str(), it)))
            .collect();
        let listed: Vec<i32> = requested.iter().map(|(_, _, it)| it.partition).collect();
        let forgotten = plan
            .forgotten(FETCH_VERSION)
            .flat_map(|topic| topic.partitions.map(move |it| (topic.id, topic.name.as_str(), it)));
        let request = FetchRequest::new(FETCH_VERSION, plan.metadata());
        let (response, read) = request.with_lists(requested, forgotten, |it| broker.respond(it));

        let included: Vec<i32> = response.partitions.keys().copied().collect();
        let partitions = included.iter().copied();
        let topic = AnsweredTopic { id: ORDERS, name: "", partitions };
        let topics = (!included.is_empty()).then_some(topic);
        let outcome = self.session.handle_response(response.top_level_fields, topics);
        // After a response that cannot be processed, the next request is a full fetch.
        if outcome.is_processable() {
            self.offsets.extend(response.partitions);
        }
        let [listed, read, included] = [listed, read, included].map(|it| format!("{it:?}"));
        println!("{event:<34} {listed:<14} {read:<14} {included:<14} {outcome:?}");
        response.top_level_fields.session_id
    }
}

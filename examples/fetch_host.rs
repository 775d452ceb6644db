//! Fetch sessions in a broker that has wire types of its own, reads its logs asynchronously and has
//! many connections at once.
//!
//! The function `fetch` is all the code that connects the session cache to such a broker.
//!
//! `cargo run --example fetch_host`

#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]

use kafka_coordination::fetch::{
    FetchCache, FetchMetadata, FetchParams, FetchRequest, FetcherKind, PartitionRead,
    PartitionRequest, response_topics,
};
use kafka_coordination::{Clock, ErrorCode, SeededRandom, SystemClock, TopicId, TopicName};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The broker's own request and response types.
mod wire {
    use kafka_coordination::ErrorCode;

    pub(crate) struct Topic<P> {
        pub(crate) id: [u8; 16],
        pub(crate) name: String,
        pub(crate) partitions: Vec<P>,
    }

    #[derive(Debug)]
    pub(crate) struct PartitionToRead {
        pub(crate) index: i32,
        pub(crate) offset: i64,
        pub(crate) max_bytes: i32,
    }

    pub(crate) struct FetchRequest {
        pub(crate) version: i16,
        pub(crate) replica_id: i32,
        pub(crate) session: (i32, i32),
        pub(crate) topics: Vec<Topic<PartitionToRead>>,
        pub(crate) forgotten: Vec<Topic<i32>>,
    }

    pub(crate) struct FetchedPartition {
        pub(crate) index: i32,
        pub(crate) error: ErrorCode,
        pub(crate) high_watermark: i64,
        pub(crate) records: Vec<u8>,
    }

    pub(crate) struct FetchResponse {
        pub(crate) error: ErrorCode,
        pub(crate) session_id: i32,
        pub(crate) topics: Vec<Topic<FetchedPartition>>,
    }
}

struct Broker {
    clock: SystemClock,
    topic_names: BTreeMap<TopicId, TopicName>,
    logs: BTreeMap<(TopicName, i32), Vec<u8>>,
    /// Locked for one call at a time, and never during a log read. The random number generator is
    /// for session ids; in production, use one that clients cannot predict.
    sessions: Mutex<(FetchCache, SeededRandom)>,
}

/// Handles a fetch request.
async fn fetch(broker: &Arc<Broker>, request: wire::FetchRequest) -> wire::FetchResponse {
    let (session_id, epoch) = request.session;
    let mut base_request = FetchRequest::new(request.version, FetchMetadata { session_id, epoch });
    base_request.fetcher = FetcherKind::of_replica(request.replica_id);
    let to_read = flatten_topics(&request.topics).map(|(id, name, it)| {
        let params = FetchParams::new(it.offset, it.max_bytes);
        (id, name, PartitionRequest { partition: it.index, params })
    });
    let forgotten =
        flatten_topics(&request.forgotten).map(|(id, name, &partition)| (id, name, partition));
    let (context, partitions) = base_request.with_lists(to_read, forgotten, |request| {
        let (cache, _) = &mut *broker.sessions();
        let context = cache.begin(request, &broker.topic_names, broker.clock.monotonic());
        let visit = cache.visit(&context);
        let partitions: Vec<_> = visit
            .map(|it| (it.slot, it.topic_id, it.topic.cloned(), it.partition, it.params))
            .collect();
        (context, partitions)
    });
    // All partitions are read concurrently.
    let read_tasks: Vec<_> = partitions
        .into_iter()
        .map(|(slot, id, name, partition, params)| {
            let (broker, topic) = (Arc::clone(broker), name.clone());
            let read = async move { broker.read(topic, partition, params.fetch_offset).await };
            (slot, id, name, partition, tokio::spawn(read))
        })
        .collect();
    let (mut reads, mut fetched) = (Vec::new(), Vec::new());
    for (slot, id, name, partition, read) in read_tasks {
        let data = read
            .await
            .unwrap_or_else(|_| failed_partition(partition, ErrorCode::UnknownServerError));
        let read = PartitionRead::new(slot, data.high_watermark, 0).with_error(data.error);
        reads.push(read.with_records(data.records.len().try_into().unwrap_or(u32::MAX)));
        fetched.push((id, name, data));
    }
    let (cache, random) = &mut *broker.sessions();
    let response = cache.finish(context, &mut reads, random, broker.clock.monotonic());
    let topics = response_topics(request.version, &reads, fetched).into_iter().map(|topic| {
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        wire::Topic { id: *topic.id.as_bytes(), name, partitions: topic.partitions }
    });
    let topics = topics.collect();
    wire::FetchResponse { error: response.error, session_id: response.session_id, topics }
}

/// Iterates over the partitions of a message, each with its topic id and name.
fn flatten_topics<P>(topics: &[wire::Topic<P>]) -> impl Iterator<Item = (TopicId, &str, &P)> {
    topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| (TopicId::from_bytes(topic.id), &*topic.name, it))
    })
}

const fn failed_partition(index: i32, error: ErrorCode) -> wire::FetchedPartition {
    wire::FetchedPartition { index, error, high_watermark: -1, records: Vec::new() }
}

impl Broker {
    fn sessions(&self) -> MutexGuard<'_, (FetchCache, SeededRandom)> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn read(
        &self,
        topic: Option<TopicName>,
        index: i32,
        offset: i64,
    ) -> wire::FetchedPartition {
        // Stands in for a disk read.
        tokio::task::yield_now().await;
        let Some(topic) = topic else { return failed_partition(index, ErrorCode::UnknownTopicId) };
        let Some(log) = self.logs.get(&(topic, index)) else {
            return failed_partition(index, ErrorCode::UnknownTopicOrPartition);
        };
        let records = log.iter().skip(usize::try_from(offset).unwrap_or(0)).copied().collect();
        let high_watermark = i64::try_from(log.len()).unwrap_or(i64::MAX);
        wire::FetchedPartition { index, error: ErrorCode::None, high_watermark, records }
    }
}

#[tokio::main]
async fn main() {
    let (orders, name) = (TopicId::from_u128(7), TopicName::from("orders"));
    let broker = Arc::new(Broker {
        clock: SystemClock::new(),
        topic_names: BTreeMap::from([(orders, name.clone())]),
        logs: BTreeMap::from([((name.clone(), 0), vec![1, 2, 3]), ((name, 1), Vec::new())]),
        sessions: Mutex::new((FetchCache::default(), SeededRandom::new(1))),
    });
    // A full fetch of partitions 0 to 2, where partition 2 does not exist. Then an incremental
    // fetch that advances the fetch offset of partition 0.
    let mut session = (0, 0);
    for partitions in [vec![(0, 0), (1, 0), (2, 0)], vec![(0, 3)]] {
        let to_read =
            |&(index, offset)| wire::PartitionToRead { index, offset, max_bytes: 1 << 20 };
        let partitions: Vec<_> = partitions.iter().map(to_read).collect();
        println!("request {session:?}: {partitions:?}");
        let topic = wire::Topic { id: *orders.as_bytes(), name: String::new(), partitions };
        let (topics, forgotten) = (vec![topic], Vec::new());
        let request =
            wire::FetchRequest { version: 18, replica_id: -1, session, topics, forgotten };
        let response = fetch(&broker, request).await;
        println!("response of session {}: {}", response.session_id, response.error);
        for fetched in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let wire::FetchedPartition { index, error, high_watermark, records } = fetched;
            println!(
                "    partition {index}: {error}, high watermark {high_watermark}, {records:?}"
            );
        }
        session = (response.session_id, session.1 + 1);
    }
}

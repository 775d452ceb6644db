//! Memory per cached partition: the bytes that a session cache allocates, divided by its partition
//! count.
//!
//! Each topic has ten partitions. Topic names are shared with the metadata, as they are with the
//! broker's metadata image.
//!
//! `cargo run --release --example fetch_memory`

use kafka_coordination::fetch::{
    CacheConfig, ChangeTracking, FetchCache, FetchMetadata, FetchParams, FetchRequest,
    PartitionRead, PartitionRequest, RequestTopic,
};
use kafka_coordination::{Monotonic, SeededRandom, TopicId, TopicName};

const PARTITIONS_PER_TOPIC: i32 = 10;
const SESSIONS: u32 = 100;

fn main() {
    println!(
        "{:>10} {:>10} {:>22} {:>22}",
        "sessions", "partitions", "bytes a partition", "changes tracked"
    );
    for topics in [1, 10, 100, 1_000] {
        let [off, on] =
            [ChangeTracking::Off, ChangeTracking::On].map(|it| bytes_per_partition(topics, it));
        let partitions = topics * u128::from(PARTITIONS_PER_TOPIC.cast_unsigned());
        println!("{SESSIONS:>10} {partitions:>10} {off:>22} {on:>22}");
    }
}

/// Measures the bytes per partition of sessions that have `topics` topics each and have been used.
fn bytes_per_partition(topics: u128, tracking: ChangeTracking) -> String {
    let name = TopicName::from("a-topic-of-eighteen");
    let partitions: Vec<_> = (0..PARTITIONS_PER_TOPIC).map(partition_request).collect();
    let requested: Vec<_> = (1..=topics)
        .map(|id| RequestTopic { id: TopicId::from_u128(id), name: "", partitions: &partitions })
        .collect();
    let mut cache = FetchCache::new(CacheConfig::default().with_change_tracking(tracking));
    let allocated = allocation_counter::measure(|| {
        let mut random = SeededRandom::new(0);
        for _ in 0..SESSIONS {
            let mut next_metadata = FetchMetadata::INITIAL;
            let mut request = FetchRequest::new(18, next_metadata);
            request.topics = &requested;
            // A full fetch creates the session, and two incremental fetches follow.
            for _ in 0..3 {
                request.metadata = next_metadata;
                let context = cache.begin(&request, &|_| Some(name.clone()), Monotonic::default());
                let mut reads: Vec<_> =
                    cache.visit(&context).map(|it| PartitionRead::new(it.slot, 1, 0)).collect();
                let response = cache.finish(context, &mut reads, &mut random, Monotonic::default());
                next_metadata = match next_metadata {
                    FetchMetadata::INITIAL => FetchMetadata::new_incremental(response.session_id),
                    next_metadata => next_metadata.next_incremental(),
                };
                request.topics = &[];
            }
        }
    });
    let bytes = u64::try_from(allocated.bytes_current).unwrap_or_default();
    let tenths = 10 * bytes / cache.stats().partitions;
    format!("{}.{}", tenths / 10, tenths % 10)
}

const fn partition_request(partition: i32) -> PartitionRequest {
    let mut params = FetchParams::new(0, 1 << 20);
    params.leader_epoch = Some(200);
    PartitionRequest { partition, params }
}

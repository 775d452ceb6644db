//! The memory of a session: what `CacheStats::bytes` counts, and when a session releases memory.

use crate::host::{DEFAULT_FETCH_PARAMS, ScriptedRandom, TRACKING_MODES, one_shard};
use allocation_counter::measure;
use core::ops::Range;
use kafka_coordination::fetch::{
    ChangeTracking, FetchCache, FetchMetadata, FetchRequest, PartitionRead, PartitionRequest,
    RequestTopic,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom, TopicId, TopicName};

/// A topic's number, and a partition index.
type Partition = (u32, i32);

/// A cache with one client, which counts how much the heap grows in its fetches.
struct Host {
    cache: FetchCache,
    random: ScriptedRandom,
    version: i16,
    next: FetchMetadata,
    /// The name of all topics with an even number. The ids of the others are unknown.
    name: TopicName,
    heap_bytes: i64,
}

impl Host {
    fn new(version: i16, tracking: ChangeTracking) -> Self {
        Self {
            cache: FetchCache::new(one_shard(1000, 1000).with_change_tracking(tracking)),
            random: ScriptedRandom::default(),
            version,
            next: FetchMetadata::INITIAL,
            name: TopicName::from("shared"),
            heap_bytes: 0,
        }
    }

    fn with_session(partitions: &[Partition]) -> Self {
        let mut host = Self::new(18, ChangeTracking::Off);
        host.fetch(partitions, &[], 0);
        host
    }

    fn counted_bytes(&self) -> i64 {
        self.cache.stats().bytes as i64
    }

    /// A fetch in which the first `with_records` partitions of the session return records.
    fn fetch(&mut self, requested: &[Partition], forgotten: &[Partition], with_records: usize) {
        let with_topic = |&(topic, partition): &Partition| {
            (TopicId::from_u128(u128::from(topic) + 2), format!("topic-{topic}"), partition)
        };
        let requested: Vec<_> = requested.iter().map(with_topic).collect();
        let forgotten: Vec<_> = forgotten.iter().map(with_topic).collect();
        let requested = requested.iter().map(|&(id, ref name, partition)| {
            (id, name.as_str(), PartitionRequest { partition, params: DEFAULT_FETCH_PARAMS })
        });
        let forgotten = forgotten.iter().map(|(id, name, index)| (*id, name.as_str(), *index));
        let names = |id: TopicId| id.as_u128().is_multiple_of(2).then(|| self.name.clone());
        let now = Monotonic::from_millis(0);
        let allocated = measure(|| {
            let context = FetchRequest::new(self.version, self.next).with_lists(
                requested,
                forgotten,
                |request| self.cache.begin(request, &names, now),
            );
            let reads = self.cache.visit(&context).enumerate().map(|(index, it)| {
                PartitionRead::new(it.slot, 100, 0).with_records(u32::from(index < with_records))
            });
            let mut reads: Vec<_> = reads.collect();
            let response = self.cache.finish(context, &mut reads, &mut self.random, now);
            assert!(response.error == ErrorCode::None && response.session_id != 0);
            self.next.session_id = response.session_id;
            self.next.epoch += 1;
        });
        self.heap_bytes += allocated.bytes_current;
    }
}

/// These partitions of each of these topics.
fn partitions(topics: Range<u32>, indexes: impl IntoIterator<Item = i32>) -> Vec<Partition> {
    let indexes: Vec<_> = indexes.into_iter().collect();
    topics.flat_map(|topic| indexes.iter().map(move |&index| (topic, index))).collect()
}

#[test]
fn the_stats_follow_each_allocation_of_a_session() {
    let of_topics = |topics| partitions(topics, [0, 1, 4, 9, 16]);
    // The requested and the forgotten topics, and how many partitions return records.
    let fetches =
        [(0..2, 0..0, 0), (2..20, 0..0, 0), (0..0, 0..3, 0), (0..0, 0..0, 80), (0..0, 3..19, 1)];
    for version in [12, 18] {
        let mut host = Host::new(version, ChangeTracking::Off);
        // The first session sizes the buffers that all sessions share.
        let [_, surplus_bytes] = [(); 2].map(|()| {
            host.cache.close(host.next.session_id);
            host.next = FetchMetadata::INITIAL;
            host.heap_bytes = 0;
            fetches.clone().map(|(requested, forgotten, with_records)| {
                host.fetch(&of_topics(requested), &of_topics(forgotten), with_records);
                host.counted_bytes() - host.heap_bytes
            })
        });
        assert_eq!(surplus_bytes, [surplus_bytes[0]; 5], "version {version}");
    }
}

#[test]
fn the_stats_are_a_close_bound_when_the_shared_tables_are_emptiest() {
    let mut host = Host::new(18, ChangeTracking::Off);
    // One more than a power of two, so that vectors that have grown are half empty.
    for _ in 0..257 {
        host.next = FetchMetadata::INITIAL;
        host.fetch(&[(0, 0)], &[], 0);
    }
    let (heap, counted) = (host.heap_bytes, host.counted_bytes());
    assert!((heap..heap + heap / 50).contains(&counted), "{counted} for {heap}");
}

#[test]
fn the_stats_are_a_close_bound_on_the_memory_of_change_tracking() {
    // At these sizes a vector or a hash table has just grown.
    for all in [partitions(0..1, 0..513), partitions(0..225, [0])] {
        let [off, on] = TRACKING_MODES.map(|tracking| {
            let mut host = Host::new(18, tracking);
            host.fetch(&all, &[], 0);
            host.fetch(&[], &[], all.len());
            host
        });
        assert!(on.heap_bytes <= on.counted_bytes());
        let heap = on.heap_bytes - off.heap_bytes;
        let counted = on.counted_bytes() - off.counted_bytes();
        assert!(counted < heap * 4 / 3, "{counted} for {heap}");
    }
}

#[test]
fn partitions_with_any_constant_stride_take_60_bytes_each() {
    let bytes_of = |count, stride| {
        let indexes = (0..count).map(|index| 1000 + index * stride);
        Host::with_session(&partitions(0..1, indexes)).counted_bytes()
    };
    for stride in [1, 3, -2] {
        assert_eq!(bytes_of(30, stride) - bytes_of(10, stride), 20 * 60, "stride {stride}");
    }
}

#[test]
fn a_session_that_replaces_a_smaller_one_takes_no_more_than_a_new_one() {
    let all = partitions(0..1, 0..50);
    let mut host = Host::with_session(&all[..40]);
    host.next.epoch = FetchMetadata::INITIAL_EPOCH;
    host.fetch(&all, &[], 0);
    assert_eq!(host.counted_bytes(), Host::with_session(&all).counted_bytes());
}

#[test]
fn a_session_does_not_grow_while_its_order_stays_the_same() {
    let mut host = Host::with_session(&partitions(0..1, 0..50));
    let before = host.heap_bytes;
    for with_records in [50, 0] {
        host.fetch(&[], &[], with_records);
        assert_eq!(host.heap_bytes, before, "{with_records} partitions with records");
    }
}

#[test]
fn clean_partitions_take_no_memory_for_change_tracking() {
    let mut host = Host::new(18, ChangeTracking::On);
    host.fetch(&partitions(0..1, 0..50), &[], 0);
    let before = host.heap_bytes;
    // The first incremental fetch reads all partitions.
    host.fetch(&[], &[], 0);
    assert_eq!(host.heap_bytes, before);
}

/// Forgets the partitions one by one from the end. Returns how many are left when the session first
/// releases memory.
fn partitions_left_at_first_release(mut all: Vec<Partition>) -> usize {
    let mut host = Host::with_session(&all);
    let before = host.counted_bytes();
    while host.counted_bytes() >= before {
        host.fetch(&[], &[all.pop().expect("a partition is left")], 0);
    }
    all.len()
}

/// Compaction costs O(partitions), which the forgotten partitions must amortise.
#[test]
fn a_session_is_compacted_when_it_uses_less_than_a_quarter_of_its_capacity_beyond_16() {
    let capacity = 16 + 4 * 10;
    assert_eq!(partitions_left_at_first_release(partitions(0..1, 0..capacity)), 9);
    // The first topic has enough partitions that only the topics become sparse.
    let all = [partitions(0..1, 0..20), partitions(1..capacity as u32, [0])].concat();
    assert_eq!(partitions_left_at_first_release(all), 20 + 8);
}

#[test]
fn a_cache_releases_its_shared_tables_when_a_burst_of_sessions_has_closed() {
    let config = one_shard(40_000, 1000).with_principal_sessions_max(1);
    let mut cache = FetchCache::new(config.with_change_tracking(ChangeTracking::On));
    let (random, now) = (&mut SeededRandom::new(1), Monotonic::from_millis(0));
    let partitions = &[PartitionRequest { partition: 0, params: DEFAULT_FETCH_PARAMS }];
    let sessions = (0..10_000).map(|principal| {
        let name = &format!("topic-{principal}");
        let topics = &[RequestTopic { id: TopicId::ZERO, name, partitions }];
        let request = FetchRequest::new(12, FetchMetadata::INITIAL);
        let context = cache.begin(&FetchRequest { principal, topics, ..request }, &(), now);
        let reads = cache.visit(&context).map(|it| PartitionRead::new(it.slot, 100, 0));
        let mut reads: Vec<_> = reads.collect();
        cache.finish(context, &mut reads, random, now).session_id
    });
    for session_id in sessions.collect::<Vec<_>>() {
        cache.close(session_id);
    }
    assert_eq!(cache.stats().closed, 10_000);
    let bytes = -measure(|| drop(cache)).bytes_current;
    assert!(bytes < 64_000, "{bytes} bytes");
}

#[test]
fn a_session_that_keeps_replacing_its_partitions_stops_growing() {
    let mut host = Host::with_session(&partitions(0..1, 0..3));
    let [first, second] = [3..100, 100..300].map(|indexes| {
        for index in indexes {
            host.fetch(&[(0, index)], &[(0, index - 2)], 0);
        }
        host.heap_bytes
    });
    assert_eq!(first, second);
}

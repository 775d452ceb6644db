//! The broker's fetch session cache: from a `Fetch` request to the selection of the partitions for
//! the response.
//!
//! The logs are an array of offsets and sizes, so that only the crate's code is measured.

use crate::timing::{is_measuring, measure, print_median};
use criterion::Criterion;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::fetch::{
    CacheConfig, Change, ChangeTracking, FetchCache, FetchContext, FetchMetadata, FetchParams,
    FetchRequest, PartitionRead, PartitionRequest, RequestTopic,
};
use kafka_coordination::{Monotonic, TopicId, TopicName};
use rand_pcg::Pcg64Mcg;
use rand_pcg::rand_core::Rng;
use std::hint::black_box;
use std::time::Instant;

const PARTITIONS_PER_TOPIC: usize = 10;
const VERSION: i16 = 18;
/// How many other sessions the cache holds.
const OTHER_SESSIONS: usize = 100;

/// The state of a partition's log that a fetch reads.
#[derive(Clone, Copy, Default)]
struct Log {
    high_watermark: i64,
    start_offset: i64,
    record_bytes: u32,
}

pub(crate) fn bench(criterion: &mut Criterion) {
    for partitions in [10, 100, 1_000, 10_000] {
        idle_with_change_tracking(criterion, partitions);
        for percent in [1, 10, 100] {
            if partitions * percent >= 100 {
                read_changed_partitions(criterion, partitions, percent);
            }
        }
        for percent in [0, 1, 100] {
            // One percent of ten partitions rounds to zero.
            if percent == 0 || partitions * percent >= 100 {
                read_all_partitions(criterion, partitions, percent, ReadKey::BySlot);
            }
        }
        for percent in [0, 100] {
            read_all_partitions(criterion, partitions, percent, ReadKey::ByKey);
        }
        create_session(criterion, partitions);
        mark_partition_changed(criterion, partitions);
    }
    for sessions in [1_000, 10_000] {
        create_session_with_eviction(criterion, sessions);
        begin_incremental_fetch(criterion, sessions);
    }
    for sessions in [10, 1_000, 10_000] {
        sweep("none idle", sessions, 60_000, sessions);
        sweep("all others idle", sessions, 2 * 3_600_000, 1);
    }
}

/// No partition has changed. Change tracking is on, so a fetch reads only changed partitions.
fn idle_with_change_tracking(criterion: &mut Criterion, partitions: usize) {
    let mut host = Host::new(partitions, ChangeTracking::On);
    let name = format!("cache/idle with change tracking/{partitions}");
    measure(criterion, &name, || host.fetch());
}

/// `percent` of the partitions return records in each fetch, and only those partitions are read.
fn read_changed_partitions(criterion: &mut Criterion, partitions: usize, percent: usize) {
    let mut host = Host::new(partitions, ChangeTracking::On);
    let slots: Vec<u32> = (0..partitions).step_by(100 / percent).map(|it| it as u32).collect();
    for &slot in &slots {
        host.logs[slot as usize].record_bytes = 1_000;
        host.mark(slot as usize);
    }
    let name = format!("cache/changed {percent}%/{partitions}");
    let mut watermark = 0;
    measure(criterion, &name, || {
        watermark += 1;
        for &slot in &slots {
            host.logs[slot as usize].high_watermark = watermark;
        }
        host.fetch();
    });
}

/// How the host (the embedding broker) identifies a partition that it has read: by its index in the
/// session (slot), or by topic id and partition (key).
#[derive(Clone, Copy)]
enum ReadKey {
    BySlot,
    ByKey,
}

/// The host reads every partition, and `percent` of the partitions return records in each fetch.
fn read_all_partitions(
    criterion: &mut Criterion,
    partitions: usize,
    percent: usize,
    read_key: ReadKey,
) {
    let mut host = Host::new(partitions, ChangeTracking::Off);
    let step = 100_usize.checked_div(percent).unwrap_or(usize::MAX);
    let mut watermark = 0;
    let by_key = match read_key {
        ReadKey::BySlot => "",
        ReadKey::ByKey => " by key",
    };
    let name = format!("cache/visited{by_key} {percent}%/{partitions}");
    measure(criterion, &name, || {
        watermark += 1;
        append_records(&mut host.logs, step, watermark);
        match read_key {
            ReadKey::BySlot => host.fetch(),
            ReadKey::ByKey => host.fetch_by_key(),
        }
    });
}

fn append_records(logs: &mut [Log], step: usize, watermark: i64) {
    if step == usize::MAX {
        return;
    }
    for log in logs.iter_mut().step_by(step) {
        *log = Log { high_watermark: watermark, start_offset: 0, record_bytes: 1_000 };
    }
}

/// A full fetch closes the session and creates a new one.
fn create_session(criterion: &mut Criterion, partitions: usize) {
    let mut host = Host::new(partitions, ChangeTracking::Off);
    let name = format!("cache/created/{partitions}");
    measure(criterion, &name, || host.recreate_session());
}

/// One partition is marked as changed.
fn mark_partition_changed(criterion: &mut Criterion, partitions: usize) {
    let mut host = Host::new(partitions, ChangeTracking::On);
    let mut random = Pcg64Mcg::new(1);
    let name = format!("cache/partition marked as changed/{partitions}");
    measure(criterion, &name, || host.mark(random.next_u32() as usize % partitions));
}

/// The cache is full, so a new session evicts the least recently used one. Each session has ten
/// partitions.
fn create_session_with_eviction(criterion: &mut Criterion, sessions: usize) {
    let mut host = ManySessions::new(sessions);
    // The first eviction from a full cache sorts all of its sessions, once.
    host.replace_lru();
    let name = format!("cache/created with eviction/{sessions}");
    measure(criterion, &name, || host.replace_lru());
}

/// `begin` accepts an incremental fetch for one of many sessions.
fn begin_incremental_fetch(criterion: &mut Criterion, sessions: usize) {
    let mut host = ManySessions::new(sessions);
    let mut random = Pcg64Mcg::new(1);
    let name = format!("cache/incremental fetch accepted/{sessions}");
    measure(criterion, &name, || host.begin_fetch(random.next_u32() as usize % sessions));
}

/// The first fetch after a pause, which looks for abandoned sessions and keeps `kept` sessions.
fn sweep(case: &str, sessions: usize, pause_ms: i64, kept: usize) {
    let name = format!("cache/sweep, {case}/{sessions}");
    let sample = || {
        let mut host = ManySessions::new(sessions);
        host.now += pause_ms;
        let start = Instant::now();
        host.begin_fetch(0);
        let time = start.elapsed();
        assert_eq!(host.cache.stats().sessions, kept as u64);
        time
    };
    if is_measuring(&name) {
        print_median(&name, (0..11).map(|_| sample()), 1);
    } else if sessions <= 10 {
        sample();
    }
}

/// Returns the topic id of the partition with this index in the session.
fn topic_id(partition: usize) -> TopicId {
    let topic = (partition / PARTITIONS_PER_TOPIC) as u128 + 1;
    TopicId::from_u128(topic.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

fn partition_request(partition: usize) -> PartitionRequest {
    PartitionRequest {
        partition: (partition % PARTITIONS_PER_TOPIC) as i32,
        params: FetchParams { leader_epoch: Some(1), ..FetchParams::new(0, 1 << 20) },
    }
}

/// A broker, and the fetch session that is measured.
struct Host {
    cache: FetchCache,
    random: Pcg64Mcg,
    now: i64,
    next_metadata: FetchMetadata,
    requested_topics: Vec<RequestTopic<'static>>,
    names: HashMap<TopicId, TopicName, FixedState>,
    logs: Vec<Log>,
    reads: Vec<PartitionRead>,
    keys: Vec<(TopicId, i32)>,
}

impl Host {
    fn new(partitions: usize, tracking: ChangeTracking) -> Self {
        let ids = (0..partitions).step_by(PARTITIONS_PER_TOPIC).map(topic_id);
        let mut host = Self {
            cache: FetchCache::new(CacheConfig::default().with_change_tracking(tracking)),
            random: Pcg64Mcg::new(7),
            now: 0,
            next_metadata: FetchMetadata::INITIAL,
            requested_topics: Vec::new(),
            names: ids.map(|id| (id, TopicName::from(id.to_string().as_str()))).collect(),
            logs: vec![Log::default(); partitions.max(PARTITIONS_PER_TOPIC)],
            reads: Vec::new(),
            keys: Vec::new(),
        };
        // Other clients have sessions too, for another topic.
        host.requested_topics = topics(PARTITIONS_PER_TOPIC);
        for topic in &mut host.requested_topics {
            topic.id = TopicId::from_u128(1);
        }
        for _ in 0..OTHER_SESSIONS {
            host.next_metadata = FetchMetadata::INITIAL;
            host.recreate_session();
        }
        host.next_metadata = FetchMetadata::INITIAL;
        host.requested_topics = topics(partitions);
        host.recreate_session();
        // The first incremental fetch of a session reads every partition.
        host.fetch();
        host
    }

    fn recreate_session(&mut self) {
        self.next_metadata = self.next_metadata.next_close_existing_attempt_new();
        let requested_topics = core::mem::take(&mut self.requested_topics);
        let context = self.begin(&requested_topics);
        self.requested_topics = requested_topics;
        self.read_and_finish(context);
    }

    fn fetch(&mut self) {
        let context = self.begin(&[]);
        self.read_and_finish(context);
    }

    fn begin(&mut self, topics: &[RequestTopic<'_>]) -> FetchContext {
        self.now += 1;
        let names = |id: TopicId| self.names.get(&id).cloned();
        self.cache.begin(
            &request(self.next_metadata, topics),
            &names,
            Monotonic::from_millis(self.now),
        )
    }

    fn read_and_finish(&mut self, context: FetchContext) {
        let Self { cache, logs, reads, .. } = self;
        reads.clear();
        reads.extend(cache.visit(&context).map(|partition| {
            let params = partition.params;
            black_box((partition.topic_id, partition.partition, params.fetch_offset));
            black_box((params.max_bytes, params.leader_epoch));
            let log = logs[partition.slot.as_usize()];
            let read = PartitionRead::new(partition.slot, log.high_watermark, log.start_offset);
            read.with_records(log.record_bytes)
        }));
        self.finish(context);
    }

    fn fetch_by_key(&mut self) {
        let context = self.begin(&[]);
        self.keys.clear();
        self.reads.clear();
        self.keys.extend(self.cache.visit(&context).map(|it| (it.topic_id, it.partition)));
        let mut slots = self.cache.slots(&context);
        for (&(id, partition), &log) in self.keys.iter().zip(&self.logs) {
            if let Some(slot) = slots.find(id, "", partition) {
                let read = PartitionRead::new(slot, log.high_watermark, log.start_offset);
                self.reads.push(read.with_records(log.record_bytes));
            }
        }
        self.finish(context);
    }

    fn finish(&mut self, context: FetchContext) {
        black_box(self.cache.response_size(&context, &self.reads));
        let now = Monotonic::from_millis(self.now);
        let response = self.cache.finish(context, &mut self.reads, &mut self.random, now);
        assert_ne!(response.session_id, 0);
        self.next_metadata = if response.session_id == self.next_metadata.session_id {
            self.next_metadata.next_incremental()
        } else {
            FetchMetadata::new_incremental(response.session_id)
        };
        black_box(&self.reads);
    }

    fn mark(&mut self, partition: usize) {
        let index = (partition % PARTITIONS_PER_TOPIC) as i32;
        self.cache.mark(topic_id(partition), "", index, Change::Unspecified, |marked| {
            black_box(marked);
        });
    }
}

/// Returns the decoded topics of a request. Their partitions are leaked to make them `'static`.
fn topics(partitions: usize) -> Vec<RequestTopic<'static>> {
    let partition_requests: &[_] =
        (0..partitions).map(partition_request).collect::<Vec<_>>().leak();
    let topics = partition_requests.chunks(PARTITIONS_PER_TOPIC).enumerate();
    topics
        .map(|(topic, partitions)| RequestTopic {
            id: topic_id(topic * PARTITIONS_PER_TOPIC),
            name: "",
            partitions,
        })
        .collect()
}

fn request<'a>(metadata: FetchMetadata, topics: &'a [RequestTopic<'a>]) -> FetchRequest<'a> {
    FetchRequest { topics, ..FetchRequest::new(VERSION, metadata) }
}

/// A broker with many sessions of ten partitions each.
struct ManySessions {
    cache: FetchCache,
    random: Pcg64Mcg,
    now: i64,
    sessions: Vec<FetchMetadata>,
    /// The index of the least recently used session.
    lru_index: usize,
    requested_topics: Vec<RequestTopic<'static>>,
    reads: Vec<PartitionRead>,
    name: TopicName,
}

impl ManySessions {
    fn new(sessions: usize) -> Self {
        let config = CacheConfig::default()
            .with_shards(1)
            .and_then(|it| it.with_slots(sessions as u32))
            .and_then(|it| it.with_eviction_ms(sessions as i64 - 2))
            .expect("a valid configuration");
        let mut host = Self {
            cache: FetchCache::new(config),
            random: Pcg64Mcg::new(7),
            now: 0,
            sessions: Vec::new(),
            lru_index: 0,
            requested_topics: topics(PARTITIONS_PER_TOPIC),
            reads: Vec::new(),
            name: TopicName::from("a-topic-of-eighteen"),
        };
        for _ in 0..sessions {
            let created = host.create();
            host.sessions.push(created);
        }
        host
    }

    fn create(&mut self) -> FetchMetadata {
        self.now += 1;
        let now = Monotonic::from_millis(self.now);
        let request = request(FetchMetadata::INITIAL, &self.requested_topics);
        let context = self.cache.begin(&request, &|_| Some(self.name.clone()), now);
        self.reads.clear();
        let visit = self.cache.visit(&context);
        self.reads.extend(visit.map(|it| PartitionRead::new(it.slot, 0, 0)));
        black_box(self.cache.response_size(&context, &self.reads));
        let response = self.cache.finish(context, &mut self.reads, &mut self.random, now);
        assert_ne!(response.session_id, 0);
        FetchMetadata::new_incremental(response.session_id)
    }

    fn replace_lru(&mut self) {
        let created = self.create();
        self.sessions[self.lru_index] = created;
        self.lru_index = (self.lru_index + 1) % self.sessions.len();
    }

    fn begin_fetch(&mut self, session: usize) {
        self.now += 1;
        let now = Monotonic::from_millis(self.now);
        let next = &mut self.sessions[session];
        let context = self.cache.begin(&request(*next, &[]), &|_| None, now);
        *next = next.next_incremental();
        black_box(&context);
    }
}

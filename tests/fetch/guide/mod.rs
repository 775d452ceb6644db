//! Runs the code of `docs/modules/fetch.md` for a fetcher, on slow storage that fails, with
//! retention, slow loads, restarts and lost responses. The topic is deleted and created again, and
//! the broker and the fetcher each learn of that in their own time. The fetcher is a consumer or a
//! follower, and the cache tracks changes or does not.

include!("host.rs");

use crate::events::host_mistakes;
use crate::seed::seeds;
use kafka_coordination::{SeededRandom, TopicName};
use rand::RngExt;

const TOPIC: &str = "orders";
const PARTITIONS: usize = 3;
const STEPS: usize = 200;
const MAX_WAIT_MS: i64 = 500;
/// A record is the id of its topic and its offset.
const RECORD_BYTES: usize = 24;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Storage {
    #[default]
    Ready,
    /// The records are still being loaded, so a read has none.
    Slow,
    Failing,
}

#[derive(Clone, Copy, Debug)]
struct Partition {
    /// The topic's id, as a number. Each new topic has the next one.
    generation: u128,
    start: i64,
    end: i64,
    /// How many records at the end are above the high watermark.
    unreplicated: i64,
    storage: Storage,
    /// The first offset of an open transaction.
    unstable: Option<i64>,
}

impl Partition {
    const fn new(generation: u128) -> Self {
        Self {
            generation,
            start: 0,
            end: 0,
            unreplicated: 0,
            storage: Storage::Ready,
            unstable: None,
        }
    }

    const fn high_watermark(&self) -> i64 {
        self.end - self.unreplicated
    }

    fn last_stable_offset(&self) -> i64 {
        self.unstable.unwrap_or_else(|| self.high_watermark())
    }

    /// Where the reads of a fetcher end.
    fn readable_end(&self, replica_id: i32, read_committed: bool) -> i64 {
        match (replica_id, read_committed) {
            (0.., _) => self.end,
            (_, false) => self.high_watermark(),
            (_, true) => self.last_stable_offset(),
        }
    }
}

fn record(generation: u128, offset: i64) -> Vec<u8> {
    [&generation.to_be_bytes()[..], &offset.to_be_bytes()].concat()
}

impl Log for Partition {
    fn topic_id(&self) -> TopicId {
        TopicId::from_u128(self.generation)
    }

    fn read(&self, request: &Request, params: FetchParams, is_first: bool) -> Read {
        let (offset, max_bytes) = (params.fetch_offset, params.max_bytes as usize);
        // Only a fetcher that has diverged sends an epoch.
        let diverging_epoch = params.last_fetched_epoch.map(|epoch| (epoch, self.start));
        let count = match self.storage {
            Storage::Failing => return Err(ErrorCode::KafkaStorageError),
            _ if offset < self.start || offset > self.end => {
                return Err(ErrorCode::OffsetOutOfRange);
            }
            Storage::Slow => 0,
            Storage::Ready if diverging_epoch.is_some() => 0,
            Storage::Ready => (max_bytes / RECORD_BYTES).max(is_first.into()),
        };
        let end = self.readable_end(request.replica_id, request.read_committed);
        let records = (offset..end).take(count).flat_map(|it| record(self.generation, it));
        Ok(Fetched {
            log_end_offset: self.end,
            high_watermark: self.high_watermark(),
            last_stable_offset: self.last_stable_offset(),
            log_start_offset: self.start,
            aborted_transactions: Vec::new(),
            diverging_epoch,
            records: records.collect(),
            is_limited: self.storage == Storage::Ready && (offset..end).count() > count,
        })
    }
}

struct Broker {
    config: CacheConfig,
    cache: FetchCache,
    /// The logs as they were when their changes were last marked.
    marked: Option<[Partition; PARTITIONS]>,
    /// `None` while the topic is deleted, or the broker does not know the new one yet.
    logs: Option<[Partition; PARTITIONS]>,
    waiting: Option<(Request, FetchContext)>,
}

impl Broker {
    fn new(tracking: ChangeTracking) -> Self {
        let config = CacheConfig::default().with_change_tracking(tracking);
        let logs = Some([Partition::new(1); PARTITIONS]);
        Self { cache: FetchCache::new(config.clone()), config, marked: logs, logs, waiting: None }
    }

    /// Marks what has changed since the last call, as the docs of `fetch` list it.
    fn mark_changes(&mut self) {
        let marked = std::mem::replace(&mut self.marked, self.logs);
        for index in 0..PARTITIONS {
            let [old, new] = [marked, self.logs].map(|logs| logs.map(|it| it[index]));
            let differs =
                |value: fn(&Partition) -> i64| old.as_ref().map(value) != new.as_ref().map(value);
            for (has_changed, change) in [
                (differs(|it| it.generation as i64), Change::Metadata),
                (differs(|it| it.end), Change::Appended),
                (differs(Partition::high_watermark), Change::HighWatermark),
                (differs(Partition::last_stable_offset), Change::LastStableOffset),
                (differs(|it| it.start), Change::LogStartOffset),
            ] {
                for log in old.iter().chain(&new).filter(|_| has_changed) {
                    self.cache.mark(log.topic_id(), TOPIC, index as i32, change, |_| {});
                }
            }
        }
    }
}

struct Fetcher {
    version: i16,
    replica_id: i32,
    read_committed: bool,
    min_bytes: usize,
    max_bytes: usize,
    session: FetcherSession,
    /// The topic that it knows.
    generation: u128,
    /// The next offset that it expects from each partition.
    offsets: [i64; PARTITIONS],
    is_paused: [bool; PARTITIONS],
    has_diverged: [bool; PARTITIONS],
}

struct Run {
    broker: Broker,
    fetcher: Fetcher,
    /// The newest topic.
    generation: u128,
    /// The errors that the fetcher has got.
    errors: Vec<ErrorCode>,
    random: SeededRandom,
    now: Monotonic,
}

impl Run {
    fn new(seed: u64, version: i16) -> Self {
        let mut random = SeededRandom::new(seed);
        let replica_id = [-1, -1, 2][random.random_range(0..3)];
        let fetcher = Fetcher {
            version,
            replica_id,
            read_committed: replica_id < 0 && random.random_ratio(1, 3),
            min_bytes: 1,
            max_bytes: [1, 6 * RECORD_BYTES, 1 << 20][random.random_range(0..3)],
            session: FetcherSession::new(seed),
            generation: 1,
            offsets: [0; PARTITIONS],
            is_paused: [false; PARTITIONS],
            has_diverged: [false; PARTITIONS],
        };
        let broker =
            Broker::new([ChangeTracking::Off, ChangeTracking::On][random.random_range(0..2)]);
        let now = Monotonic::from_millis(0);
        Self { broker, fetcher, generation: 1, errors: Vec::new(), random, now }
    }

    fn step(&mut self) {
        let random = &mut self.random;
        let index = random.random_range(0..PARTITIONS);
        let log = self.broker.logs.as_mut().map(|it| &mut it[index]);
        match (random.random_range(0..30), log) {
            (0..4, Some(log)) => {
                let records = random.random_range(0..20);
                log.end += records;
                log.unreplicated = random.random_range(0..=log.unreplicated + records);
            }
            (4 | 5, Some(log)) => log.storage = Storage::Ready,
            (6, Some(log)) => {
                log.storage = [Storage::Slow, Storage::Failing][random.random_range(0..2)];
            }
            (7, Some(log)) => log.start = log.high_watermark(),
            (8, Some(_)) => self.delete_topic(),
            (0..9, None) => self.create_topic(),
            (9, _) => self.fetcher.is_paused[index] = random.random_ratio(1, 3),
            (10, _) => self.restart(),
            (11 | 12, _) if self.broker.waiting.is_none() => self.refresh_metadata(),
            (14, Some(log)) => log.unstable = log.unstable.xor(Some(log.high_watermark())),
            (15, _) => self.fetcher.has_diverged[index] = self.fetcher.replica_id >= 0,
            (choice, _) => self.fetch(choice == 13),
        }
    }

    fn delete_topic(&mut self) {
        self.broker.logs = None;
        self.generation += 1;
    }

    fn create_topic(&mut self) {
        self.broker.logs.get_or_insert_with(|| [Partition::new(self.generation); PARTITIONS]);
    }

    fn refresh_metadata(&mut self) {
        if self.fetcher.generation != self.generation {
            self.fetcher.generation = self.generation;
            self.fetcher.offsets = [0; PARTITIONS];
        }
    }

    fn restart(&mut self) {
        self.broker.cache = FetchCache::new(self.broker.config.clone());
        self.broker.logs.iter_mut().flatten().for_each(|log| log.storage = Storage::Slow);
        if self.broker.waiting.take().is_some() {
            self.fetcher.session.handle_error();
        }
    }

    /// Sends a request unless one is waiting, and lets the broker poll it.
    fn fetch(&mut self, is_response_lost: bool) {
        self.now = self.now.saturating_add(MAX_WAIT_MS / 2);
        self.broker.mark_changes();
        let Broker { cache, logs, waiting, .. } = &mut self.broker;
        let (request, context) = waiting.take().unwrap_or_else(|| {
            let request = self.fetcher.request(self.now);
            let names =
                |id| logs.filter(|it| it[0].topic_id() == id).map(|_| TopicName::from(TOPIC));
            let context = begin(cache, &request, &names, self.now);
            (request, context)
        });
        let find_log = |topic: &str, index: i32| {
            assert_eq!(topic, TOPIC);
            logs.map(|it| it[index as usize]).ok_or(ErrorCode::UnknownTopicOrPartition)
        };
        match poll(cache, context, &request, find_log, &mut self.random, self.now) {
            Progress::Wait(context) => {
                assert!(self.now < request.deadline);
                *waiting = Some((request, context));
            }
            Progress::Respond(..) if is_response_lost => self.fetcher.session.handle_error(),
            Progress::Respond(answer, topics) => self.handle_response(&answer, topics),
        }
    }

    fn handle_response(&mut self, answer: &FetchAnswer, topics: Vec<ResponseTopic<(i32, Read)>>) {
        let &FetchAnswer { error, session_id, .. } = answer;
        let version = self.fetcher.version;
        let head = ResponseHead { version, error, session_id, throttle_time_ms: 0 };
        let answered = topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| it.0);
            AnsweredTopic { id: topic.id, name: TOPIC, partitions }
        });
        if !self.fetcher.session.handle_response(head, answered).is_processable() {
            return;
        }
        let mut size = 0;
        for (index, result) in topics.into_iter().flat_map(|it| it.partitions) {
            size += result.as_ref().map_or(0, |it| it.records.len());
            self.consume(index as usize, result);
        }
        assert!(size <= self.fetcher.max_bytes.max(RECORD_BYTES));
    }

    fn consume(&mut self, index: usize, result: Read) {
        let log = self.broker.logs.map(|it| it[index]);
        // A fetcher without topic ids cannot tell a new topic from the deleted one.
        let uses_ids = self.fetcher.version >= 13;
        let generation = if uses_ids { self.fetcher.generation } else { self.generation };
        let is_served = log.is_some_and(|it| it.generation == generation);
        let offset = &mut self.fetcher.offsets[index];
        self.errors.extend(result.as_ref().err());
        match result {
            Ok(Fetched { diverging_epoch: Some((_, end_offset)), .. }) => {
                *offset = end_offset;
                self.fetcher.has_diverged[index] = false;
            }
            Ok(fetched) => {
                assert_eq!(fetched.aborted_transactions, []);
                for found in fetched.records.chunks(RECORD_BYTES) {
                    assert_eq!(found, record(generation, *offset), "not the topic's next record");
                    assert!(!self.fetcher.read_committed || *offset < fetched.last_stable_offset);
                    *offset += 1;
                }
            }
            Err(ErrorCode::OffsetOutOfRange) => {
                assert!(is_served, "another topic has reset the position");
                *offset = log.unwrap().start;
            }
            Err(ErrorCode::InconsistentTopicId) => assert!(uses_ids && !is_served),
            Err(ErrorCode::UnknownTopicOrPartition) => assert!(log.is_none()),
            // The topic may have been created while the request waited.
            Err(ErrorCode::UnknownTopicId) => assert!(uses_ids),
            Err(code) => assert_eq!(code, ErrorCode::KafkaStorageError),
        }
    }

    /// Fetches without a fault, as often as the backlog needs and a new session takes.
    fn drain(&mut self) {
        self.create_topic();
        self.broker.logs.iter_mut().flatten().for_each(|log| {
            log.storage = Storage::Ready;
            log.unstable = None;
        });
        self.fetcher.is_paused = [false; PARTITIONS];
        while self.broker.waiting.is_some() {
            self.fetch(false);
        }
        self.refresh_metadata();
        let backlog: i64 = self.broker.logs.iter().flatten().map(|log| log.end - log.start).sum();
        (0..backlog + 8).for_each(|_| self.fetch(false));
    }
}

impl Fetcher {
    fn request(&mut self, now: Monotonic) -> Request {
        let &mut Self { version, replica_id, read_committed, max_bytes, .. } = self;
        let id = if version >= 13 { TopicId::from_u128(self.generation) } else { TopicId::ZERO };
        let name = if version >= 13 { "" } else { TOPIC };
        let mut builder = self.session.wish();
        for index in (0..PARTITIONS).filter(|it| !self.is_paused[*it]) {
            let mut params = FetchParams::new(self.offsets[index], 4 * RECORD_BYTES as i32);
            params.last_fetched_epoch = self.has_diverged[index].then_some(1);
            builder.add(id, TOPIC, &PartitionRequest { partition: index as i32, params });
        }
        let plan = builder.build();
        let partitions = plan
            .topics(version)
            .flat_map(|topic| topic.partitions.map(move |it| (topic.id, name.into(), it)));
        let forgotten = plan
            .forgotten(version)
            .flat_map(|topic| topic.partitions.map(move |it| (topic.id, name.into(), it)));
        Request {
            version,
            session: plan.metadata(),
            replica_id,
            read_committed,
            min_bytes: self.min_bytes,
            max_bytes,
            deadline: now.saturating_add(MAX_WAIT_MS),
            partitions: partitions.collect(),
            forgotten: forgotten.collect(),
        }
    }
}

#[test]
fn the_guides_host_delivers_each_record_once_and_gets_no_warning() {
    for seed in seeds(300) {
        let mut run = Run::new(seed, [12, 13, 18][(seed % 3) as usize]);
        let ((), warnings) = host_mistakes(|| {
            (0..STEPS).for_each(|_| run.step());
            run.drain();
        });
        assert_eq!(warnings, [""; 0], "seed {seed}");
        let ends =
            run.broker.logs.unwrap().map(|it| it.readable_end(run.fetcher.replica_id, false));
        assert_eq!(run.fetcher.offsets, ends, "seed {seed}");
        assert_eq!(run.fetcher.has_diverged, [false; PARTITIONS], "seed {seed}");
        assert_eq!(run.fetcher.session.stats().invalid_responses, 0, "seed {seed}");
    }
}

#[test]
fn the_guides_host_serves_no_record_under_the_id_of_a_deleted_topic() {
    let mut run = Run::new(0, 13);
    run.broker.logs.as_mut().unwrap()[0].end = 5;
    run.drain();
    run.delete_topic();
    run.create_topic();
    run.broker.logs.as_mut().unwrap()[0].end = 8;
    run.fetch(false);
    assert_eq!(run.errors, [ErrorCode::InconsistentTopicId; PARTITIONS]);
    assert_eq!(run.fetcher.offsets, [5, 0, 0]);
}

#[test]
fn the_guides_host_serves_a_topic_that_it_learns_of_after_the_fetcher() {
    let mut run = Run::new(0, 13);
    run.delete_topic();
    run.refresh_metadata();
    run.fetch(false);
    assert_eq!(run.errors, [ErrorCode::UnknownTopicId; PARTITIONS]);
    run.create_topic();
    run.broker.logs.as_mut().unwrap()[0].end = 1;
    run.fetch(false);
    assert_eq!(run.fetcher.offsets, [1, 0, 0]);
}

#[test]
fn the_guides_host_waits_for_min_bytes_only_until_a_limit_keeps_a_record_out() {
    // A partition's limit is four records.
    for (backlog, consumed) in [(4, 0), (5, 4)] {
        let mut run = Run::new(0, 13);
        run.fetcher.min_bytes = 5 * RECORD_BYTES;
        run.fetcher.max_bytes = 1 << 20;
        run.broker.logs.as_mut().unwrap()[0].end = backlog;
        run.fetch(false);
        assert_eq!(run.fetcher.offsets, [consumed, 0, 0]);
    }
}

/// The high watermark cannot move before the follower has the records.
#[test]
fn the_guides_host_gives_a_follower_the_records_that_a_byte_limit_has_withheld() {
    for tracking in [ChangeTracking::Off, ChangeTracking::On] {
        let mut run = Run::new(0, 13);
        run.broker = Broker::new(tracking);
        run.fetcher = Fetcher { replica_id: 2, read_committed: false, max_bytes: 1, ..run.fetcher };
        run.drain();
        for log in &mut run.broker.logs.as_mut().unwrap()[..2] {
            (log.end, log.unreplicated) = (1, 1);
        }
        run.drain();
        assert_eq!(run.fetcher.offsets, [1, 1, 0], "{tracking:?}");
    }
}

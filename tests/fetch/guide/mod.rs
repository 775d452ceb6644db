//! Runs the code of `docs/modules/fetch.md` for a consumer, on slow storage that fails, with
//! retention, slow loads, restarts and lost responses.

include!("host.rs");

use crate::events::host_mistakes;
use crate::seed::seeds;
use core::num::NonZeroU32;
use kafka_coordination::SeededRandom;

const VERSION: i16 = 12;
const TOPIC: &str = "orders";
const PARTITIONS: usize = 3;
const STEPS: usize = 200;
const RECORDS_PER_READ: i64 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Storage {
    #[default]
    Ready,
    /// The records are still being loaded, so a read has none.
    Slow,
    Failing,
}

/// A record is its offset, as eight bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Log {
    start: i64,
    end: i64,
    storage: Storage,
}

impl Log {
    fn read(&self, offset: i64) -> Result<Fetched, ErrorCode> {
        let count = match self.storage {
            Storage::Failing => return Err(ErrorCode::KafkaStorageError),
            _ if offset < self.start => return Err(ErrorCode::OffsetOutOfRange),
            Storage::Slow => 0,
            Storage::Ready => RECORDS_PER_READ,
        };
        let records = (offset..self.end.min(offset + count)).flat_map(i64::to_be_bytes).collect();
        Ok(Fetched { high_watermark: self.end, log_start_offset: self.start, records })
    }
}

struct Run {
    cache: FetchCache,
    logs: [Log; PARTITIONS],
    session: FetcherSession,
    /// The next offset that the consumer expects from each partition.
    offsets: [i64; PARTITIONS],
    is_paused: [bool; PARTITIONS],
    random: SeededRandom,
    now: Monotonic,
}

impl Run {
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(NonZeroU32::new(bound as u32).unwrap()) as usize
    }

    fn step(&mut self) {
        let index = self.below(PARTITIONS);
        match self.below(20) {
            0..3 => self.logs[index].end += self.below(20) as i64,
            3 | 4 => self.logs[index].storage = Storage::Ready,
            5 => self.logs[index].storage = [Storage::Slow, Storage::Failing][self.below(2)],
            6 => self.logs[index].start = self.logs[index].end,
            7 => self.is_paused[index] = self.below(3) == 0,
            8 => {
                self.cache = FetchCache::new(CacheConfig::default());
                self.logs = self.logs.map(|log| Log { storage: Storage::Slow, ..log });
            }
            choice => self.fetch(choice == 9),
        }
    }

    fn fetch(&mut self, is_response_lost: bool) {
        let mut builder = self.session.wish();
        for index in (0..PARTITIONS).filter(|it| !self.is_paused[*it]) {
            let params = FetchParams::new(self.offsets[index], 1 << 20);
            builder.add(
                TopicId::ZERO,
                TOPIC,
                &PartitionRequest { partition: index as i32, params },
            );
        }
        let plan = builder.build();
        let FetchMetadata { session_id, epoch } = plan.metadata();
        let partitions = plan.topics(VERSION).flat_map(|it| it.partitions);
        let forgotten = plan.forgotten(VERSION).flat_map(|it| it.partitions);
        let request = Request {
            version: VERSION,
            session_id,
            epoch,
            partitions: partitions.map(|it| (TOPIC.into(), it)).collect(),
            forgotten: forgotten.map(|it| (TOPIC.into(), it)).collect(),
        };
        let read_log = |_: &str, index: i32, params: FetchParams| {
            self.logs[index as usize].read(params.fetch_offset)
        };
        self.now = self.now.saturating_add(500);
        let (answer, topics) =
            fetch(&mut self.cache, &request, read_log, &mut self.random, self.now);
        if is_response_lost {
            return self.session.handle_error();
        }

        let FetchAnswer { error, session_id, .. } = answer;
        let head = ResponseHead { version: VERSION, error, session_id, throttle_time_ms: 0 };
        let answered = topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| it.0);
            AnsweredTopic { id: TopicId::ZERO, name: TOPIC, partitions }
        });
        if self.session.handle_response(head, answered).is_processable() {
            for (index, result) in topics.into_iter().flat_map(|it| it.partitions) {
                self.consume(index as usize, result);
            }
        }
    }

    fn consume(&mut self, index: usize, result: Result<Fetched, ErrorCode>) {
        match result {
            Ok(fetched) => {
                for record in fetched.records.chunks(8) {
                    assert_eq!(record, self.offsets[index].to_be_bytes(), "lost or repeated");
                    self.offsets[index] += 1;
                }
            }
            Err(ErrorCode::OffsetOutOfRange) => self.offsets[index] = self.logs[index].start,
            Err(code) => assert_eq!(code, ErrorCode::KafkaStorageError),
        }
    }

    /// Fetches without a fault, as often as the longest backlog needs and a new session takes.
    fn drain(&mut self) {
        self.logs = self.logs.map(|log| Log { storage: Storage::Ready, ..log });
        self.is_paused = [false; PARTITIONS];
        let backlog = self.logs.iter().map(|log| log.end - log.start).max().unwrap();
        (0..backlog / RECORDS_PER_READ + 4).for_each(|_| self.fetch(false));
    }
}

#[test]
fn the_guides_host_delivers_each_record_once_and_gets_no_warning() {
    for seed in seeds(200) {
        let mut run = Run {
            cache: FetchCache::new(CacheConfig::default()),
            logs: [Log::default(); PARTITIONS],
            session: FetcherSession::new(seed),
            offsets: [0; PARTITIONS],
            is_paused: [false; PARTITIONS],
            random: SeededRandom::new(seed),
            now: Monotonic::from_millis(0),
        };
        let ((), warnings) = host_mistakes(|| {
            (0..STEPS).for_each(|_| run.step());
            run.drain();
        });
        assert_eq!(warnings, [""; 0], "seed {seed}");
        assert_eq!(run.offsets, run.logs.map(|log| log.end), "seed {seed}");
        assert_eq!(run.session.stats().invalid_responses, 0, "seed {seed}");
    }
}

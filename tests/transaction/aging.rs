//! A coordinator through many expirations. Most clients use a transactional id once and leave without
//! a word, as the sinks of Flink do, and the log is loaded again every few hours or days.

use crate::events::events;
use crate::host::{Host, MARKER_WRITTEN};
use crate::seed::seeds;
use kafka_coordination::transaction::{ProducerKey, TransactionConfig, decode_transaction_key};
use kafka_coordination::{ErrorCode, Random as _, SeededRandom, Timestamp, TransactionVersion};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const EXPIRATION_MS: i64 = 7 * DAY_MS;
const RUN_MS: i64 = 12 * EXPIRATION_MS;
/// The longest time between two looks at the deadlines.
const STEP_MS: i64 = 30 * MINUTE_MS;
/// The first check for expired ids comes an hour after a load, so loads must be further apart.
const MIN_LOAD_INTERVAL_MS: i64 = HOUR_MS + 2 * STEP_MS;
/// An id is gone this long after its last use. The abort of its transaction takes a minute and two
/// steps. Then come up to four intervals of an hour and a step: loads cut two of them short, and the log
/// rejects the tombstones of one.
const GONE_MS: i64 = EXPIRATION_MS + MINUTE_MS + 2 * STEP_MS + 4 * (HOUR_MS + STEP_MS);
/// How many ids the coordinator takes, at least.
const ROOM: usize = 30;
/// The id of a client that stays for the whole run.
const RESIDENT: &str = "resident";

struct Client {
    last_request: Timestamp,
    /// `None` if the log has rejected its only write.
    last_success: Option<Timestamp>,
}

struct Run {
    seed: u64,
    host: Host,
    random: SeededRandom,
    /// The clients whose ids the coordinator had at the last check.
    clients: BTreeMap<String, Client>,
    arrivals: usize,
    /// Whether the coordinator has warned since half of its room was free.
    has_warned: bool,
    is_full: bool,
    /// How often a new client was served after one was refused.
    recoveries: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let config = TransactionConfig::default();
        let configs = [config.clone().with_ids_max(ROOM), config.with_bytes_max(ROOM * 280)];
        let versions = [TransactionVersion::V0, TransactionVersion::V1, TransactionVersion::V2];
        let mut host = Host::new(configs[seed as usize % 2].clone());
        host.version = versions[seed as usize % 3];
        Self {
            seed,
            host,
            random: SeededRandom::new(seed),
            clients: BTreeMap::new(),
            arrivals: 0,
            has_warned: false,
            is_full: false,
            recoveries: 0,
        }
    }

    fn below(&mut self, bound: i64) -> i64 {
        self.random.below(NonZeroU32::new(bound as u32).unwrap()).into()
    }

    fn note_request(&mut self, id: &str, has_succeeded: bool) {
        let now = self.host.timestamp();
        let client = Client { last_request: now, last_success: has_succeeded.then_some(now) };
        self.clients.insert(id.to_owned(), client);
    }

    /// A new client leaves at once, within a transaction, or after its commit.
    fn arrive(&mut self) {
        self.arrivals += 1;
        let (id, seed) = (format!("sink-{}", self.arrivals), self.seed);
        let mut response = None;
        let events = events(|| response = self.host.init_producer_id(&id, None));
        self.has_warned |= events.iter().any(|it| it.starts_with("WARN three quarters"));
        match response.unwrap() {
            Ok(producer) => {
                self.recoveries += usize::from(self.is_full);
                self.is_full = false;
                self.note_request(&id, true);
                match self.below(3) {
                    0 => {}
                    1 => self.begin(&id, producer.unwrap()),
                    _ => self.transact(&id, producer.unwrap()),
                }
            }
            Err(ErrorCode::PolicyViolation) => {
                assert!(self.clients.len() >= ROOM, "seed {seed}: {id} is refused too early");
                assert!(self.has_warned, "seed {seed}: {id} is refused without an earlier warning");
                self.is_full = true;
            }
            Err(error) => {
                assert!(self.host.append_error.is_some(), "seed {seed}: {id} gets {error}");
                self.note_request(&id, false);
            }
        }
    }

    fn begin(&mut self, id: &str, producer: ProducerKey) {
        let response = self.host.add_partitions(id, producer, &[0]);
        assert_eq!(response, Some(Ok(None)), "seed {}: {id}", self.seed);
    }

    fn transact(&mut self, id: &str, producer: ProducerKey) {
        self.begin(id, producer);
        let response = self.host.commit(id, producer);
        assert!(matches!(response, Some(Ok(_))), "seed {}: {id} gets {response:?}", self.seed);
    }

    /// A known client is served also while the coordinator is full.
    fn serve_resident(&mut self) {
        let producer = self.host.init_new_producer(RESIDENT);
        self.transact(RESIDENT, producer);
        self.note_request(RESIDENT, true);
    }

    /// Checks that each id is gone in time and no earlier, from the memory and from the log.
    fn check(&mut self) {
        let (seed, now, coordinator) = (self.seed, self.host.timestamp(), &self.host.coordinator);
        let stored = self.host.compacted_log();
        let stored: Vec<_> = stored.keys().map(|it| decode_transaction_key(it).unwrap()).collect();
        self.clients.retain(|id, client| {
            let is_known = coordinator.describe(id).is_ok();
            let idle_ms = now.millis_since(client.last_request);
            assert!(!is_known || idle_ms <= GONE_MS, "seed {seed}: {id} stays for {idle_ms} ms");
            if client.last_success.is_some_and(|at| now.millis_since(at) < EXPIRATION_MS) {
                let is_stored = stored.contains(&id.as_str());
                assert!(is_known && is_stored, "seed {seed}: {id} is gone after {idle_ms} ms");
            }
            is_known
        });
        assert_eq!(coordinator.stats().ids, self.clients.len(), "seed {seed}");
        assert!(stored.iter().all(|id| self.clients.contains_key(*id)), "seed {seed}: {stored:?}");
        self.has_warned &= self.clients.len() > ROOM / 2;
    }

    fn age(&mut self) {
        let (mut elapsed_ms, mut load_ms, mut outage_ms, mut resident_ms) = (0, 0, DAY_MS, 0);
        while elapsed_ms < RUN_MS {
            if elapsed_ms >= outage_ms {
                self.host.append_error = Some(ErrorCode::NotEnoughReplicas);
                self.arrive();
                outage_ms = elapsed_ms + DAY_MS + self.below(DAY_MS);
            } else if elapsed_ms >= resident_ms {
                self.serve_resident();
                resident_ms = elapsed_ms + self.below(EXPIRATION_MS - DAY_MS);
            }
            // Two weeks with more clients than fit follow two with few.
            let is_busy = elapsed_ms / (2 * EXPIRATION_MS) % 2 == 1;
            if self.below(if is_busy { 4 } else { 100 }) == 0 {
                self.arrive();
            }
            if elapsed_ms >= load_ms && self.host.append_error.is_none() {
                // The markers of this step's commits are not written yet.
                self.host.compact_and_reload();
                let spread_ms = if self.below(2) == 0 { HOUR_MS } else { 3 * DAY_MS };
                load_ms = elapsed_ms + MIN_LOAD_INTERVAL_MS + self.below(spread_ms);
            }
            self.host.report_markers(MARKER_WRITTEN);
            if self.below(500) == 0 {
                let back_ms = self.below(3 * HOUR_MS);
                self.host.set_wall_clock_back(back_ms);
            }
            let step_ms = 1 + self.below(STEP_MS);
            elapsed_ms += step_ms;
            self.host.advance(step_ms);
            self.host.append_error = None;
            self.host.report_markers(MARKER_WRITTEN);
            self.check();
        }
    }
}

#[test]
fn abandoned_transactional_ids_expire_on_time_across_loads_and_free_their_room() {
    for seed in seeds(2) {
        let mut run = Run::new(seed);
        run.age();
        assert!(run.recoveries >= 3, "seed {seed}: {} recoveries", run.recoveries);
    }
}

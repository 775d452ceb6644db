//! Recorded random runs of the coordinators of one `__transaction_state` partition: client requests
//! with any producer id and epoch, all kinds of write and marker results in any order, timeouts,
//! and failovers.

use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, EntryChange, InitProducerId, MarkId, MarkOutcome,
    PartitionChange, ProducerIdSlot, ProducerKey, TopicPartitions, TransactionAnswer,
    TransactionConfig, TransactionCoordinator, TransactionEffect, TransactionEntry, TransactionEnv,
    TransactionMarker, TransactionState, WriteId, decode_transaction_key, decode_transaction_value,
    encode_transaction_key, encode_transaction_value,
};
use kafka_coordination::{
    Clock as _, Coordinators, ErrorCode, ManualClock, Random as _, RequestId, SeededRandom,
    Timestamp, TopicName, TransactionVersion,
};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

pub(crate) type Id = &'static str;

const IDS: [Id; 3] = ["a", "b", "c"];
const TOPIC: &str = "t";
const PARTITIONS: usize = 4;
/// The only partition of `__transaction_state`.
const LOG: u32 = 0;

/// A client's request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ClientRequest {
    Init(Option<ProducerKey>),
    /// `AddPartitionsToTxn` for one partition.
    Add(ProducerKey, i32),
    /// `EndTxn`: `true` commits, and `false` aborts.
    End(ProducerKey, bool),
}

impl ClientRequest {
    /// The producer id and epoch in the request.
    pub(crate) const fn producer(self) -> Option<ProducerKey> {
        match self {
            Self::Init(expected) => expected,
            Self::Add(producer, _) | Self::End(producer, _) => Some(producer),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Event {
    ClientRequest {
        request: u64,
        id: Id,
        client_request: ClientRequest,
    },
    /// A write has completed. `is_written` is whether the records are in the log.
    Appended {
        records: Vec<Record>,
        result: Result<(), ErrorCode>,
        is_written: bool,
    },
    /// The result of writing a marker is reported.
    Marked {
        id: Id,
        partition: i32,
        outcome: MarkOutcome,
    },
    /// A write or marker result for a coordinator that has resigned.
    StaleResult,
    /// A deadline is handled.
    Timeout,
    /// A failover: another broker becomes the coordinator.
    Failover,
}

/// A record of `__transaction_state`; a tombstone has no entry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) id: Id,
    pub(crate) entry: Option<TransactionEntry>,
}

/// A coordinator's state of one transactional id.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct IdState {
    pub(crate) entry: TransactionEntry,
    pub(crate) pending: Option<TransactionState>,
    pub(crate) has_failed_fence: bool,
}

/// One call, its effects, and the state of all transactional ids afterwards.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    pub(crate) event: Event,
    pub(crate) sent_responses: Vec<(u64, TransactionAnswer)>,
    pub(crate) writes: Vec<Vec<Record>>,
    pub(crate) marks: Vec<(Id, TransactionMarker, i32)>,
    pub(crate) ids: BTreeMap<Id, IdState>,
    /// The wall clock, in milliseconds.
    pub(crate) time: i64,
}

pub(crate) struct History {
    pub(crate) seed: u64,
    pub(crate) version: TransactionVersion,
    pub(crate) steps: Vec<Step>,
}

enum Task {
    Write { epoch: i32, write: WriteId, records: Vec<Record> },
    Mark { epoch: i32, mark: MarkId, id: Id, partition: i32 },
}

struct Run {
    random: SeededRandom,
    clock: ManualClock,
    version: TransactionVersion,
    config: TransactionConfig,
    coordinators: Coordinators<TransactionCoordinator>,
    epoch: i32,
    log: Vec<Record>,
    tasks: Vec<Task>,
    /// For each transactional id: a producer id and epoch that it never had, then each that a
    /// response returned.
    producers: BTreeMap<Id, Vec<ProducerKey>>,
    /// The transactional id of each request.
    requests: Vec<Id>,
    slot: ProducerIdSlot,
    next_producer_id: i64,
    /// Whether fault injection has stopped.
    is_healthy: bool,
    steps: Vec<Step>,
}

impl History {
    /// Records the run of this seed. Nothing in the run depends on `hash_seed`.
    pub(crate) fn new(seed: u64, hash_seed: u64) -> Self {
        let version = TransactionVersion::new(u8::try_from(seed % 3).unwrap());
        let mut run = Run {
            random: SeededRandom::new(seed),
            clock: ManualClock::new(Timestamp::from_millis(1_700_000_000_000)),
            version,
            config: TransactionConfig::default()
                .with_expiration_ms(200_000)
                .with_expiry_interval_ms(50_000)
                .with_hash_seed(hash_seed),
            coordinators: Coordinators::new(1),
            epoch: 0,
            log: Vec::new(),
            tasks: Vec::new(),
            producers: IDS.map(|id| (id, vec![ProducerKey::new(5, 0)])).into(),
            requests: Vec::new(),
            slot: None,
            next_producer_id: 1_000,
            is_healthy: false,
            steps: Vec::new(),
        };
        if seed % 2 == 1 {
            // A transactional id whose producer epoch is almost exhausted.
            let mut entry = TransactionEntry::new(500, 60_000, run.clock.timestamp());
            entry.values.producer_epoch = i16::MAX - 4;
            run.log.push(Record { id: IDS[0], entry: Some(entry) });
        }
        run.fail_over();
        for _ in 0..300 {
            run.step();
        }
        run.drain_without_faults();
        Self { seed, version, steps: run.steps }
    }
}

impl Run {
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(NonZeroU32::new(bound as u32).unwrap()) as usize
    }

    /// Calls the coordinator of this epoch, unless it has resigned, and records its outputs.
    fn call(
        &mut self,
        epoch: i32,
        event: Event,
        call: impl FnOnce(&mut TransactionCoordinator, &mut TransactionEnv<'_>),
    ) {
        if !matches!(self.slot, Some(Ok(_))) {
            self.slot = Some(Ok(self.next_producer_id));
            self.next_producer_id += 1;
        }
        let mut env = TransactionEnv {
            now: self.clock.monotonic(),
            time: self.clock.timestamp(),
            transaction_version: self.version,
            producer_id: &mut self.slot,
        };
        let coordinator = self.coordinators.at(LOG, epoch);
        let event = if coordinator.is_some() { event } else { Event::StaleResult };
        if let Some(coordinator) = coordinator {
            call(coordinator, &mut env);
        }
        self.record_step(event);
    }

    fn record_step(&mut self, event: Event) {
        let epoch = self.epoch;
        let coordinator = self.coordinators.at(LOG, epoch).unwrap();
        let inspect = coordinator.inspect();
        let ids = inspect.entries().map(|(id, entry, pending, has_failed_fence)| {
            (id_of(id), IdState { entry: entry.clone(), pending, has_failed_fence })
        });
        let ids: BTreeMap<_, _> = ids.collect();
        let (mut responses, mut writes, mut marks) = (Vec::new(), Vec::new(), Vec::new());
        while let Some(effect) = coordinator.poll_effect() {
            match effect {
                TransactionEffect::Answer { request, answer: response } => {
                    responses.push((request.0, response));
                }
                TransactionEffect::Append { write, .. } => {
                    let mut records = Vec::new();
                    coordinator.records(write, |key, value| {
                        let id = id_of(decode_transaction_key(key).unwrap());
                        let entry = value.map(|value| decode_transaction_value(value).unwrap());
                        records.push(Record { id, entry });
                    });
                    writes.push(records.clone());
                    self.tasks.push(Task::Write { epoch, write, records });
                }
                TransactionEffect::Mark { mark, marker, partition } => {
                    let has_marker_producer =
                        |known: &IdState| known.entry.values.producer_id == marker.producer.id;
                    let id = *ids.iter().find(|(_, known)| has_marker_producer(known)).unwrap().0;
                    let partition = partition.partition;
                    marks.push((id, marker, partition));
                    self.tasks.push(Task::Mark { epoch, mark, id, partition });
                }
            }
        }
        self.record_producers(&responses);
        let time = self.clock.timestamp().as_millis();
        self.steps.push(Step { event, sent_responses: responses, writes, marks, ids, time });
    }

    fn record_producers(&mut self, responses: &[(u64, TransactionAnswer)]) {
        for (request, response) in responses {
            if let TransactionAnswer::InitProducerId(Ok(producer))
            | TransactionAnswer::EndTransaction(Ok(Some(producer))) = *response
            {
                let id = self.requests[*request as usize];
                self.producers.get_mut(id).unwrap().push(producer);
            }
        }
    }

    fn step(&mut self) {
        match self.below(100) {
            0..55 => self.send_request(),
            55..94 if !self.tasks.is_empty() => {
                let task = self.below(self.tasks.len());
                let task = self.tasks.swap_remove(task);
                self.execute(task);
            }
            94..98 => {
                let ms = self.below(40_000);
                self.advance_time(ms as i64);
            }
            98 => self.fail_over(),
            _ => {}
        }
    }

    /// Sends a client's request, mostly with the latest producer id and epoch of its transactional
    /// id.
    fn send_request(&mut self) {
        let id = IDS[self.below(IDS.len())];
        let known = self.producers[id].len();
        let which = if self.below(5) == 0 { self.below(known) } else { known - 1 };
        let producer = self.producers[id][which];
        let request = self.requests.len() as u64;
        self.requests.push(id);
        let client_version = if self.version.raises_epoch() {
            TransactionVersion::V2
        } else {
            TransactionVersion::V0
        };
        let what = self.below(8);
        let requested = match what {
            0 => ClientRequest::Init(None),
            1 => ClientRequest::Init(Some(producer)),
            2..6 => ClientRequest::Add(producer, self.below(PARTITIONS) as i32),
            _ => ClientRequest::End(producer, self.below(3) > 0),
        };
        let name = RequestId(request);
        self.call(
            self.epoch,
            Event::ClientRequest { request, id, client_request: requested },
            |coordinator, env| match requested {
                ClientRequest::Init(expected) => {
                    let init = InitProducerId {
                        transactional_id: id,
                        timeout_ms: 30_000,
                        enable_two_phase_commit: false,
                        keep_prepared: false,
                        expected,
                    };
                    coordinator.init_producer_id(name, &init, env);
                }
                ClientRequest::Add(producer, partition) => {
                    let (topic, numbers) = (&TopicName::from(TOPIC), &[partition]);
                    let partitions = &[TopicPartitions { topic, partitions: numbers }];
                    let add = AddPartitions {
                        transactional_id: id,
                        producer,
                        partitions,
                        client_version,
                    };
                    coordinator.add_partitions(name, &add, env);
                }
                ClientRequest::End(producer, commit) => {
                    let end =
                        EndTransaction { transactional_id: id, producer, commit, client_version };
                    coordinator.end_transaction(name, &end, env);
                }
            },
        );
    }

    fn execute(&mut self, task: Task) {
        match task {
            Task::Write { epoch, write, records } => {
                let (is_written, result) = match self.below(20) {
                    0 if !self.is_healthy => (false, Err(ErrorCode::NotEnoughReplicas)),
                    1 if !self.is_healthy => (true, Err(ErrorCode::NotEnoughReplicasAfterAppend)),
                    2 if !self.is_healthy => (false, Err(ErrorCode::MessageTooLarge)),
                    _ => (true, Ok(())),
                };
                if is_written && epoch == self.epoch {
                    self.log.extend(records.iter().cloned());
                }
                let event = Event::Appended { records, result, is_written };
                self.call(epoch, event, |coordinator, env| {
                    coordinator.appended(write, result, env);
                });
            }
            Task::Mark { epoch, mark, id, partition } => {
                let outcome = match self.below(12) {
                    0 if !self.is_healthy => MarkOutcome::Lost,
                    1 if !self.is_healthy => MarkOutcome::Deleted,
                    2 if !self.is_healthy => MarkOutcome::Answered(ErrorCode::NotLeaderOrFollower),
                    3 if !self.is_healthy => MarkOutcome::Answered(ErrorCode::InvalidProducerEpoch),
                    _ => MarkOutcome::Answered(ErrorCode::None),
                };
                let event = Event::Marked { id, partition, outcome };
                self.call(epoch, event, |coordinator, env| {
                    coordinator.marked(mark, [(TOPIC, partition, outcome)], env);
                });
            }
        }
    }

    fn advance_time(&mut self, ms: i64) {
        self.clock.advance(ms);
        let now = self.clock.monotonic();
        let is_due =
            |it: &mut TransactionCoordinator| it.next_deadline().is_some_and(|at| at <= now);
        while self.coordinators.at(LOG, self.epoch).is_some_and(is_due) {
            self.call(self.epoch, Event::Timeout, TransactionCoordinator::handle_timeout);
        }
    }

    /// Fails over to a new coordinator, which loads the log.
    fn fail_over(&mut self) {
        for task in 0..self.tasks.len() {
            // A write in flight may or may not reach the log.
            let is_written = self.below(2) == 0;
            if let Task::Write { epoch, records, .. } = &self.tasks[task]
                && *epoch == self.epoch
                && is_written
            {
                self.log.extend(records.iter().cloned());
            }
        }
        self.epoch += 1;
        let mut next = TransactionCoordinator::new(self.config.clone(), self.epoch);
        for Record { id, entry } in &self.log {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            encode_transaction_key(id, &mut key);
            if let Some(entry) = entry {
                let change =
                    EntryChange { values: entry.values, partitions: PartitionChange::Keep };
                encode_transaction_value(entry, &change, TransactionVersion::V1, &mut value);
            }
            next.replay(&key, entry.as_ref().map(|_| &value[..])).unwrap();
        }
        let former = self.coordinators.elected(LOG, self.epoch, next);
        let mut responses = Vec::new();
        if let Some(mut former) = former {
            former.close();
            while let Some(effect) = former.poll_effect() {
                let TransactionEffect::Answer { request, answer: response } = effect else {
                    panic!()
                };
                responses.push((request.0, response));
            }
        }
        assert!(self.coordinators.loaded(LOG, self.epoch));
        self.call(self.epoch, Event::Failover, TransactionCoordinator::loaded);
        self.steps.last_mut().unwrap().sent_responses.extend(responses);
    }

    /// Stops fault injection and client requests, and lets pending work complete.
    fn drain_without_faults(&mut self) {
        self.is_healthy = true;
        for _ in 0..30 {
            while let Some(task) = self.tasks.pop() {
                self.execute(task);
            }
            self.advance_time(2_000);
        }
    }
}

fn id_of(id: &str) -> Id {
    IDS.into_iter().find(|it| *it == id).unwrap()
}

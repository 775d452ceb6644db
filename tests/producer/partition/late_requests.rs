//! One producer that pipelines its batches over connections that it abandons, against a partition whose
//! writes fail, and which follows, truncates and loads. No batch may be stored twice or out of order, a
//! hold gives only retriable errors, and each hold ends.

use super::{Partition, batch, header};
use crate::host::TODAY;
use crate::seed::exact_seeds;
use core::mem;
use kafka_coordination::producer::BatchRejection::{Close, Respond};
use kafka_coordination::producer::{
    BatchDecision, BatchRejection, BatchWrite, ClientBatch, PartitionProducers, ProducerConnection,
    ProducerReplay, encode_records,
};
use kafka_coordination::{ErrorCode, SeededRandom, Timestamp, WriteOutcome};
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::VecDeque;

const PRODUCER: i64 = 7;
const REQUEST_TIMEOUT_MS: i64 = 60_000;
const HOLD_MS: i64 = 60_000;
/// The docs of `Busy` have a host close the connection of a batch that has waited for so long.
const MAX_WAIT_MS: i64 = 300_000;

/// A batch of one record, of the producer or without a sequence of none.
fn record(sequence: Option<i32>) -> Vec<u8> {
    let header = sequence.map_or_else(|| header(-1, 0), |it| header(PRODUCER, it));
    encode_records(header, [(&b"key"[..], None)]).unwrap()
}

#[derive(Clone, Copy)]
struct Request {
    sequence: i32,
    sent_ms: i64,
}

#[derive(Default)]
struct Connection {
    /// `None` once the broker has closed it.
    state: Option<ProducerConnection>,
    unread: VecDeque<Request>,
    /// The batch that has got `Busy`.
    waiting: Option<(Request, ClientBatch)>,
    is_writing: bool,
    /// The highest sequence that has had a success.
    succeeded: Option<i32>,
}

/// It uses the last connection.
#[derive(Default)]
struct Client {
    acknowledged: i32,
    next: i32,
    in_flight: VecDeque<Request>,
    has_failed: bool,
}

struct World {
    producers: PartitionProducers,
    /// The sequence and the bytes of each batch.
    log: Vec<(Option<i32>, Vec<u8>)>,
    checkpoint: Option<Vec<u8>>,
    /// With the connection and the sequence of the producer's batch.
    write: Option<(BatchWrite, Option<(usize, i32)>)>,
    replay: Option<ProducerReplay>,
    is_follower: bool,
    is_missing: bool,
    /// What the other leader has stored beyond this log.
    ahead: Vec<i32>,
    connections: Vec<Connection>,
    client: Client,
    ms: i64,
    first_error_ms: Option<i64>,
    seed: u64,
}

impl World {
    const fn now(&self) -> Timestamp {
        TODAY.saturating_add(self.ms)
    }

    fn end(&self) -> i64 {
        self.log.len().try_into().unwrap()
    }

    /// The number of the producer's batches in the log.
    fn stored(&self) -> i32 {
        self.log.iter().filter_map(|it| it.0).count().try_into().unwrap()
    }

    const fn current(&self) -> usize {
        self.connections.len() - 1
    }

    fn connect(&mut self) {
        let state = Some(ProducerConnection::new());
        self.connections.push(Connection { state, ..Connection::default() });
        let acknowledged = self.client.acknowledged;
        self.client = Client { acknowledged, next: acknowledged, ..Client::default() };
    }

    fn close(&mut self, index: usize) {
        self.connections[index].state = None;
        self.connections[index].unread.clear();
        if index == self.current() {
            self.connect();
        }
    }

    fn send(&mut self) {
        let (index, client) = (self.current(), &mut self.client);
        if client.has_failed && client.in_flight.is_empty() {
            (client.has_failed, client.next) = (false, client.acknowledged);
        }
        if !client.has_failed && client.next < client.acknowledged + 5 {
            let request = Request { sequence: client.next, sent_ms: self.ms };
            self.connections[index].unread.push_back(request);
            client.in_flight.push_back(request);
            client.next += 1;
        }
    }

    fn respond(&mut self, index: usize, sequence: i32, result: Result<(), BatchRejection>) {
        match result {
            Err(Close) => return self.close(index),
            Err(Respond(_)) => _ = self.first_error_ms.get_or_insert(self.ms),
            Ok(()) => {
                let connection = &mut self.connections[index];
                connection.succeeded = connection.succeeded.max(Some(sequence));
            }
        }
        if index != self.current() {
            return;
        }
        if let Err(Respond(code)) = result {
            // A hold ends after a minute, even if a batch is then in flight behind a held one. That
            // batch gets this error, as it does from Kafka at once, and Java's client retries it.
            let is_after_hold = code == ErrorCode::OutOfOrderSequenceNumber
                && self.first_error_ms.is_some_and(|it| self.ms - it >= HOLD_MS);
            assert!(code.is_retriable() || is_after_hold, "seed {}: {code}", self.seed);
            self.client.has_failed = true;
        } else {
            self.client.acknowledged = self.client.acknowledged.max(sequence + 1);
        }
        self.client.in_flight.retain(|it| it.sequence != sequence);
    }

    fn store(&mut self, sequence: Option<i32>, bytes: Vec<u8>) {
        assert!(sequence.is_none_or(|it| it == self.stored()), "seed {}: {sequence:?}", self.seed);
        self.log.push((sequence, bytes));
    }

    fn serve(&mut self, index: usize) {
        let (now, end, connection) = (self.now(), self.end(), &mut self.connections[index]);
        if connection.is_writing {
            return;
        }
        let (request, batch) = match (connection.waiting.take(), &connection.state) {
            (Some(waiting), _) => waiting,
            (None, None) => return,
            (None, Some(state)) => {
                let Some(request) = connection.unread.pop_front() else { return };
                match state.check(record(Some(request.sequence))) {
                    Ok(batch) => (request, batch),
                    Err(rejection) => return self.respond(index, request.sequence, Err(rejection)),
                }
            }
        };
        let decision = if self.is_missing {
            Err(PartitionProducers::refuse_missing(batch, ErrorCode::UnknownTopicOrPartition))
        } else if self.is_follower {
            Err(self.producers.refuse(batch, ErrorCode::NotLeaderOrFollower, now))
        } else {
            self.producers.begin_write(batch, end, now)
        };
        match decision {
            Ok(BatchDecision::Write(write)) => {
                connection.is_writing = true;
                self.write = Some((write, Some((index, request.sequence))));
            }
            Ok(BatchDecision::Busy(batch)) => connection.waiting = Some((request, batch)),
            other => self.respond(index, request.sequence, other.map(drop)),
        }
    }

    fn begin_other_write(&mut self) {
        let batch = ProducerConnection::new().check(record(None)).unwrap();
        if let Ok(BatchDecision::Write(it)) =
            self.producers.begin_write(batch, self.end(), self.now())
        {
            self.write = Some((it, None));
        }
    }

    fn finish_write(&mut self, outcome: WriteOutcome, lands: bool) {
        let Some((write, owner)) = self.write.take() else { return };
        if lands {
            self.store(owner.map(|it| it.1), write.bytes().to_vec());
        }
        let result = self.producers.finish_write(write, outcome, self.now());
        if let Some((index, sequence)) = owner {
            self.connections[index].is_writing = false;
            self.respond(index, sequence, result.map(drop));
        }
    }

    /// All up to the last acknowledged batch is committed.
    fn take_checkpoint(&mut self) {
        let is_acknowledged = |it: &(Option<i32>, _)| it.0 < Some(self.client.acknowledged);
        let committed = self.log.iter().take_while(|it| is_acknowledged(it)).count();
        if let Some((_, bytes)) = self.producers.checkpoint(committed.try_into().unwrap()) {
            self.checkpoint = Some(bytes);
        }
    }

    fn begin_load(&mut self) {
        if self.write.is_none() {
            self.replay = Some(self.producers.begin_load(0, self.now()).unwrap());
        }
    }

    fn finish_load(&mut self) {
        let Some(mut replay) = self.replay.take() else { return };
        let from = self.checkpoint.as_ref().map_or(0, |it| replay.restore(it).unwrap());
        self.log[from.try_into().unwrap()..].iter().for_each(|it| replay.push(&it.1).unwrap());
        self.producers.finish_load(replay, self.end()).unwrap();
    }

    fn catch_up(&mut self) {
        self.finish_load();
        if self.producers.needs_load() {
            self.begin_load();
            self.finish_load();
        }
        for sequence in mem::take(&mut self.ahead) {
            let (mut bytes, end, now) = (record(Some(sequence)), self.end(), self.now());
            bytes[..8].copy_from_slice(&end.to_be_bytes());
            let write = self.producers.begin_replica_write(bytes.clone(), end, now).unwrap();
            self.producers.finish_write(write, WriteOutcome::Stored, now).unwrap();
            self.store(Some(sequence), bytes);
        }
    }

    /// The client turns to the other leader, which stores or recognises its oldest batch.
    fn produce_elsewhere(&mut self, is_response_lost: bool) {
        let oldest = self.client.acknowledged;
        if oldest == self.ahead.last().map_or_else(|| self.stored(), |it| it + 1) {
            self.ahead.push(oldest);
        }
        self.client.acknowledged += i32::from(!is_response_lost);
        self.client.next = self.client.acknowledged;
    }

    /// Cuts off a batch that the client has not had acknowledged. A success for it on an abandoned
    /// connection has waited for replication, so the host closes that connection in its place.
    fn truncate(&mut self) {
        let acknowledged = Some(self.client.acknowledged);
        let Some((sequence, _)) = self.log.pop_if(|it| it.0 >= acknowledged) else { return };
        for index in 0..self.connections.len() {
            if self.connections[index].succeeded >= sequence {
                self.close(index);
            }
        }
        self.begin_load();
    }

    fn advance(&mut self, ms: i64) {
        self.ms += ms;
        let now_ms = self.ms;
        if self.client.in_flight.front().is_some_and(|it| now_ms - it.sent_ms >= REQUEST_TIMEOUT_MS)
        {
            self.connect();
        }
        for index in 0..self.connections.len() {
            let Connection { waiting, unread, .. } = &self.connections[index];
            let mut requests = waiting.iter().map(|it| &it.0).chain(unread);
            if requests.any(|it| now_ms - it.sent_ms >= MAX_WAIT_MS) {
                self.close(index);
            }
        }
    }

    fn step(&mut self, random: &mut SeededRandom) {
        let is_idle = self.write.is_none() && !self.is_missing;
        let any_connection = random.random_range(0..self.connections.len());
        match random.random_range(0..104) {
            0..18 => (0..random.random_range(1..=5)).for_each(|_| self.send()),
            18..46 => self.serve(self.current()),
            46..52 => self.serve(any_connection),
            52..64 => match random.random_range(0..8) {
                0 => self.finish_write(WriteOutcome::NotStored, false),
                1 => self.finish_write(WriteOutcome::Unknown, random.random()),
                _ => self.finish_write(WriteOutcome::Stored, true),
            },
            64..68 if is_idle && !self.is_follower => self.begin_other_write(),
            68..73 if self.replay.is_some() => self.finish_load(),
            68..73 if self.producers.needs_load() || random.random_ratio(1, 4) => self.begin_load(),
            73..75 => self.connect(),
            75 => self.close(any_connection),
            76..82 if is_idle && self.is_follower => {
                self.catch_up();
                self.is_follower = false;
            }
            76..82 if is_idle => self.is_follower = random.random(),
            82..87 if self.is_follower && self.client.in_flight.is_empty() => {
                self.produce_elsewhere(random.random_ratio(1, 4));
            }
            87..89 if self.is_follower => self.catch_up(),
            89..92 if self.write.is_none() && self.ahead.is_empty() => self.truncate(),
            92..94 => self.is_missing = false,
            94 => _ = self.producers.expire(self.now()),
            // In the other runs the clock stands still, so that no hold ends by its time.
            95..100 if self.seed.is_multiple_of(2) => {
                let steps_ms = [100, 1_000, 10_000, 29_000, 29_000, 59_000, MAX_WAIT_MS];
                self.advance(*steps_ms.choose(random).unwrap());
            }
            100.. => self.take_checkpoint(),
            _ => {}
        }
    }

    /// Without faults, and with a clock that stands still, the client gets on.
    fn heal(&mut self) {
        self.finish_write(WriteOutcome::Stored, true);
        self.catch_up();
        (self.is_follower, self.is_missing) = (false, false);
        let goal = self.client.acknowledged + 8;
        for _ in 0..60 {
            (0..5).for_each(|_| self.send());
            for index in 0..self.connections.len() {
                self.serve(index);
                self.finish_write(WriteOutcome::Stored, true);
            }
            if self.client.acknowledged >= goal {
                return;
            }
        }
        panic!("seed {}: the client stalls", self.seed);
    }
}

#[test]
fn no_late_request_or_load_breaks_the_order_and_each_hold_ends() {
    for seed in exact_seeds(500) {
        let random = &mut SeededRandom::new(seed);
        let mut world = World {
            producers: PartitionProducers::new(1),
            log: Vec::new(),
            checkpoint: None,
            write: None,
            replay: None,
            is_follower: false,
            is_missing: random.random_ratio(1, 8),
            ahead: Vec::new(),
            connections: Vec::new(),
            client: Client::default(),
            ms: 0,
            first_error_ms: None,
            seed,
        };
        world.connect();
        world.catch_up();
        (0..200).for_each(|_| world.step(random));
        world.heal();
        world.connections.clear();
        world.producers.expire(world.now().saturating_add(MAX_WAIT_MS));
        assert!(!format!("{:?}", world.producers).contains("Refusal {"), "seed {seed}");
    }
}

#[test]
fn a_batch_that_is_refused_again_behind_another_holds_back_the_next() {
    const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    assert_eq!(partition.send(&connection, batch(PRODUCER, 0)), Ok(0..2));
    for sequence in [2, 4] {
        let refused = partition.refuse(&connection, batch(PRODUCER, sequence), NOT_LEADER);
        assert_eq!(refused, Respond(NOT_LEADER));
    }
    // Another leader stores the first of them, and the client returns just before the hold ends.
    partition.now = TODAY.saturating_add(59_900);
    assert_eq!(partition.refuse(&connection, batch(PRODUCER, 4), NOT_LEADER), Respond(NOT_LEADER));
    partition.now = TODAY.saturating_add(60_100);
    let fetched = [&2_i64.to_be_bytes(), &batch(PRODUCER, 2)[8..]].concat();
    let write = partition.producers.begin_replica_write(fetched, 2, partition.now).unwrap();
    assert_eq!(partition.finish(write, WriteOutcome::Stored), Ok(2..4));

    let held = partition.send(&connection, batch(PRODUCER, 6));
    assert!(matches!(held, Err(Respond(code)) if code.is_retriable()), "{held:?}");
    assert_eq!(
        [4, 6].map(|it| partition.send(&connection, batch(PRODUCER, it))),
        [Ok(4..6), Ok(6..8)]
    );
}

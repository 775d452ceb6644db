//! Clients and a coordinator meet the guide's host through random faults. After each step, the log has
//! each batch once and in order, each acknowledgement is true, the queue agrees with the oracle, and
//! consumers get exactly the committed batches.

mod consumers;
mod storage;

use super::oracle::{Oracle, Row};
use super::{Broker, Job, Response, TIMEOUT_MS, Tag, encode, header, marker, transactional};
use crate::events::without_host_mistakes;
use crate::seed::{exact_seeds, seeds};
use core::mem;
use kafka_coordination::WriteOutcome::{NotStored, Stored, Unknown};
use kafka_coordination::producer::{
    BatchHeader, MarkerKind, TransactionVersion, VerificationRequest, encode_marker,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The id of each producer is its index. Those from this one on are transactional.
const FIRST_TRANSACTIONAL: usize = 2;
const CLIENTS: usize = 4;
const PRODUCERS_MAX: u32 = 8;
const QUEUE_BYTES: usize = 1_000;
/// Above the size for which a batch or a marker counts.
const BATCH_BYTES: usize = 300;

/// One connection. The broker goes on reading it after the client has given it up.
#[derive(Default)]
struct Wire {
    client: usize,
    unread: VecDeque<BatchHeader>,
    /// Whether it has filled the queue.
    is_stopped: bool,
    /// The requests that the broker has read, and whose responses the client has not.
    tags: VecDeque<Tag>,
}

/// It keeps five batches in flight, and retries from the oldest. It is also its coordinator's state.
#[derive(Default)]
struct Client {
    connection: u64,
    epoch: i16,
    /// The first sequence of the transaction.
    first: i32,
    acknowledged: i32,
    next: i32,
    /// One above the highest sequence that it has sent.
    end: i32,
    has_failed: bool,
    ending: Option<Ending>,
    may_be_evicted: bool,
}

/// The marker that the coordinator writes until it has a success.
struct Ending {
    epoch: i16,
    kind: MarkerKind,
    request: Option<Tag>,
}

struct World {
    broker: Broker,
    random: SeededRandom,
    clients: [Client; CLIENTS],
    wires: BTreeMap<u64, Wire>,
    /// The coordinator's responses that are on their way.
    verdicts: VecDeque<(VerificationRequest, Result<(), ErrorCode>)>,
    /// The batches that have no response yet. A marker has no header.
    open: BTreeMap<Tag, Option<BatchHeader>>,
    responses: BTreeMap<Tag, Response>,
    acknowledged: Vec<(i64, BatchHeader)>,
    leader_epoch: i32,
    is_leader: bool,
    next_number: u64,
    /// How many have begun since the queue last had room, and those that were open then.
    connections: usize,
    fetches: Vec<consumers::Fetch>,
    /// How often the index was replaced or has lost entries other than by a deletion, apart from the
    /// loads of this broker.
    index_changes: usize,
    /// A crash can bring the batches from here on back.
    durable_start: i64,
    /// The start of the log when its checkpoint was last lost.
    known_from: i64,
    reached: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64, version: TransactionVersion) -> Self {
        let mut world = Self {
            broker: Broker { version, ..Broker::new() },
            random: SeededRandom::new(seed),
            clients: Default::default(),
            wires: BTreeMap::new(),
            verdicts: VecDeque::new(),
            open: BTreeMap::new(),
            responses: BTreeMap::new(),
            acknowledged: Vec::new(),
            leader_epoch: 0,
            is_leader: true,
            next_number: 100,
            connections: 0,
            fetches: Vec::new(),
            index_changes: 0,
            durable_start: 0,
            known_from: 0,
            reached: BTreeSet::new(),
        };
        world.restart();
        world
    }

    fn step(&mut self) {
        let (client, few) = (self.random.random_range(0..CLIENTS), self.random.random_range(0..3));
        match self.random.random_range(0..240) {
            0..35 => self.send(client),
            35..70 => {
                let index = self.random.random_range(0..self.wires.len());
                self.serve(*self.wires.keys().nth(index).unwrap());
            }
            70..90 => self.read(client),
            90..115 => self.broker.end_job(Stored, 0),
            115..118 => self.broker.end_job(NotStored, 0),
            118..121 => self.broker.end_job(Unknown, few),
            121..133 => self.replicate(few),
            133..143 => self.ask_coordinator(few > 0),
            143..153 => self.deliver_verdict(),
            153 => _ = self.verdicts.pop_front(),
            154..162 => self.end_transaction(client, few > 0),
            162 => self.fence(client),
            163..166 => self.reconnect(client),
            166 => self.close_old_connections(),
            167..169 => self.refuse(client),
            169..173 => self.broker.wait(self.random.random_range(0..TIMEOUT_MS)),
            173..176 => self.delete(few),
            176..178 => self.lose_checkpoint(),
            178 | 200..202 => self.crash(few),
            179..181 => self.resign(few),
            181..187 => self.follow(client),
            187..195 => self.lead(),
            195 => self.fall_silent(),
            196 => self.evict(),
            202..206 => self.compact(),
            206..208 => self.free_compacted_markers(),
            208..214 => self.begin_fetch(),
            214..226 => self.advance_fetch(),
            226..236 => self.transact(client, few == 0),
            236..238 => self.delete(0),
            238 => self.fence_during_verification(client),
            _ => self.progress(client),
        }
        self.check();
    }

    fn header(&self, client: usize, sequence: i32) -> BatchHeader {
        let of = if client < FIRST_TRANSACTIONAL { header } else { transactional };
        of(client.try_into().unwrap(), self.clients[client].epoch, sequence)
    }

    fn oracle(&self) -> Oracle {
        Oracle::of(&self.broker.partition.host.disk, self.known_from)
    }

    fn wire(&mut self, client: usize) -> &mut Wire {
        self.wires.get_mut(&self.clients[client].connection).unwrap()
    }

    fn send(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if !client.has_failed && client.ending.is_none() && client.next - client.acknowledged < 5 {
            let sequence = client.next;
            client.next += 1;
            client.end = client.end.max(client.next);
            let header = self.header(index, sequence);
            self.wire(index).unread.push_back(header);
        }
    }

    /// The broker reads a connection's next batch.
    fn serve(&mut self, connection: u64) {
        let wire = self.wires.get_mut(&connection).unwrap();
        if wire.is_stopped && !self.broker.partition.host.has_room {
            return;
        }
        let Some(header) = wire.unread.pop_front() else { return };
        let batch = self.broker.check(connection, encode(header));
        wire.is_stopped = !self.broker.submit(batch, &self.broker.options());
        if wire.is_stopped {
            self.reached.insert("a full queue");
        }
        wire.tags.push_back(self.broker.tag);
        self.open.insert(self.broker.tag, Some(header));
        if self.clients[wire.client].connection != connection {
            self.reached.insert("a late copy");
        }
    }

    /// The host responds to a batch with an error of its own, and tells the queue nothing.
    fn refuse(&mut self, client: usize) {
        let connection = self.clients[client].connection;
        if let Some(header) = self.wire(client).unread.pop_front() {
            drop(self.broker.check(connection, encode(header)));
            self.broker.tag += 1;
            let tag = self.broker.tag;
            self.wire(client).tags.push_back(tag);
            self.responses.insert(tag, Err(ErrorCode::NotEnoughReplicas));
        }
    }

    fn read(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let wire = self.wires.get_mut(&client.connection).unwrap();
        while let Some(response) = wire.tags.front().and_then(|it| self.responses.remove(it)) {
            wire.tags.pop_front();
            match response {
                Ok(_) => client.acknowledged += i32::from(!client.has_failed),
                Err(code) if code.is_retriable() => client.has_failed = true,
                Err(code) => panic!("client {index} gets {code}"),
            }
        }
        if wire.tags.is_empty() && wire.unread.is_empty() {
            (client.has_failed, client.next) = (false, client.acknowledged);
        }
    }

    fn reconnect(&mut self, index: usize) {
        self.next_number += 1;
        self.connections += 1;
        self.wires.insert(self.next_number, Wire { client: index, ..Wire::default() });
        let client = &mut self.clients[index];
        (client.connection, client.has_failed) = (self.next_number, false);
        client.next = client.acknowledged;
    }

    fn close_old_connections(&mut self) {
        self.wires.retain(|connection, it| self.clients[it.client].connection == *connection);
        self.broker.connections.retain(|connection, _| self.wires.contains_key(connection));
    }

    fn replicate(&mut self, lag: usize) {
        let disk = self.broker.disk();
        disk.high_watermark = disk.high_watermark.max(disk.end() - i64::try_from(lag).unwrap());
        self.broker.drive();
    }

    fn ask_coordinator(&mut self, is_available: bool) {
        let Some(request) = self.broker.partition.host.verifications.pop_front() else { return };
        let client = &self.clients[usize::try_from(request.producer_id).unwrap()];
        let verdict = if request.producer_epoch != client.epoch {
            Err(ErrorCode::ProducerFenced)
        } else if client.ending.is_some() || client.end == client.first {
            Err(ErrorCode::InvalidTxnState)
        } else if is_available {
            Ok(())
        } else {
            Err(ErrorCode::CoordinatorLoadInProgress)
        };
        if verdict.is_err_and(|it| !it.is_retriable()) {
            self.reached.insert("a rejected verification");
        }
        self.verdicts.push_back((request, verdict));
    }

    fn deliver_verdict(&mut self) {
        if let Some((request, verdict)) = self.verdicts.pop_front() {
            let now = Monotonic::from_millis(self.broker.ms);
            self.broker.queue().finish_verification(request, verdict, now);
            self.broker.drive();
        }
    }

    /// A client that has all its responses ends its transaction, or the coordinator repeats a marker.
    fn end_transaction(&mut self, index: usize, commits: bool) {
        let client = &mut self.clients[index];
        let is_flushed = client.acknowledged == client.end && client.end > client.first;
        if index >= FIRST_TRANSACTIONAL && is_flushed && client.ending.is_none() {
            let epoch = client.epoch + i16::from(self.broker.version == TransactionVersion::V2);
            let kind = if commits { MarkerKind::Commit } else { MarkerKind::Abort };
            client.ending = Some(Ending { epoch, kind, request: None });
        }
        if let Some(ending) = client.ending.as_mut().filter(|it| it.request.is_none()) {
            self.broker.send_marker(index.try_into().unwrap(), ending.epoch, ending.kind);
            ending.request = Some(self.broker.tag);
            self.open.insert(self.broker.tag, None);
        }
    }

    /// The transaction times out with batches in flight, and the client starts again.
    fn fence(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if index >= FIRST_TRANSACTIONAL && client.ending.is_none() && client.end > client.first {
            let (epoch, kind) = (client.epoch + 1, MarkerKind::Abort);
            client.ending = Some(Ending { epoch, kind, request: None });
            self.reconnect(index);
            self.end_transaction(index, false);
        }
    }

    fn fence_during_verification(&mut self, index: usize) {
        self.send(index);
        self.serve(self.clients[index].connection);
        self.broker.work();
        self.fence(index);
        self.ask_coordinator(true);
    }

    fn restart(&mut self) {
        let Broker { tag, ms, version, .. } = self.broker;
        self.index_changes += self.broker.partition.host.begun_loads;
        self.broker = Broker { tag, ms, version, ..Broker::open(self.broker.disk().clone()) };
        self.broker.queue().set_max_bytes(QUEUE_BYTES);
        self.broker.queue().set_producers_max(PRODUCERS_MAX).unwrap();
        (self.wires, self.open, self.is_leader) = (BTreeMap::new(), BTreeMap::new(), false);
        for index in 0..CLIENTS {
            self.reconnect(index);
            self.clients[index].ending.iter_mut().for_each(|it| it.request = None);
        }
        self.lead();
    }

    fn lead(&mut self) {
        if !mem::replace(&mut self.is_leader, true) {
            self.leader_epoch += 1;
            self.broker.lead(Some(self.leader_epoch));
        }
    }

    /// Without a cut, the write under way outlasts the leadership.
    fn resign(&mut self, cut: usize) {
        self.is_leader = false;
        self.broker.lead(None);
        if cut > 0 {
            while self.broker.partition.host.jobs.iter().any(|it| matches!(it, Job::Write(_))) {
                self.broker.end_job(Stored, 0);
            }
            let disk = self.broker.disk();
            let end = disk.high_watermark.max(disk.end() - i64::try_from(cut).unwrap());
            if end < disk.end() {
                self.reached.insert("a truncation");
            }
            self.broker.truncate(end);
        }
    }

    /// Another leader has taken a client's next batch or its marker.
    fn follow(&mut self, index: usize) {
        if self.is_leader || !self.broker.partition.host.jobs.is_empty() {
            return;
        }
        let (id, client) = (index.try_into().unwrap(), &self.clients[index]);
        let row = self.oracle().producers.remove(&id);
        let next = row.filter(|it| it.epoch == client.epoch).map_or(0, |it| it.last_sequence + 1);
        if let Some(Ending { epoch, kind, .. }) = client.ending {
            self.broker.fetch(encode_marker(0, 0, id, epoch, marker(kind)).to_vec());
        } else if next < client.end {
            self.reached.insert("a replicated batch");
            self.broker.fetch(encode(self.header(index, next)));
        }
    }

    /// Each request ends, although neither the coordinator nor a replica responds.
    fn fall_silent(&mut self) {
        // One timeout for the coordinator, one for the replicas, and one until the buffers are freed.
        for _ in 0..3 {
            self.broker.work();
            self.broker.wait(TIMEOUT_MS);
        }
        self.check();
        assert!(self.open.is_empty(), "requests have no response: {:?}", self.open);
        assert_eq!(self.broker.partition.host.timer, None);
    }

    /// Other producers take the clients' places. An evicted producer's retry is stored twice, so no
    /// client has one left.
    fn evict(&mut self) {
        self.close_old_connections();
        self.drain();
        for _ in 0..PRODUCERS_MAX {
            self.next_number += 1;
            let header = header(self.next_number.try_into().unwrap(), 0, 0);
            self.broker.send(0, header);
            assert!(matches!(self.broker.commit()[..], [Ok(_)]));
        }
        if self.broker.queue().stats().evictions > 0 {
            self.reached.insert("an eviction");
        }
        self.clients.iter_mut().for_each(|it| it.may_be_evicted = true);
    }

    /// One round without a fault, in which a client sends nothing new.
    fn progress(&mut self, index: usize) {
        for _ in self.clients[index].next..self.clients[index].end {
            self.send(index);
        }
        for _ in 0..5 {
            self.serve(self.clients[index].connection);
            self.ask_coordinator(true);
            self.deliver_verdict();
        }
        self.broker.work();
        self.replicate(0);
        self.check();
        self.read(index);
    }

    /// Some rounds without a fault, so that a run has many whole transactions.
    fn transact(&mut self, index: usize, commits: bool) {
        self.send(index);
        self.progress(index);
        self.end_transaction(index, commits);
        self.progress(index);
    }

    /// Without further faults, each batch is acknowledged and each transaction ends.
    fn drain(&mut self) {
        self.lead();
        self.fall_silent();
        for _ in 0..50 {
            let is_done = |(index, it): (usize, &Client)| {
                let has_transaction = index >= FIRST_TRANSACTIONAL && it.end > it.first;
                it.acknowledged == it.end && !has_transaction
            };
            if self.clients.iter().enumerate().all(is_done) && self.open.is_empty() {
                return;
            }
            for index in 0..CLIENTS {
                self.end_transaction(index, true);
                self.progress(index);
            }
        }
        panic!("the clients make no progress");
    }

    fn take_responses(&mut self) {
        for (tag, response) in mem::take(&mut self.broker.partition.host.responses) {
            if let Some(header) = self.open.remove(&tag).unwrap() {
                self.acknowledged.extend(response.ok().map(|offset| (offset, header)));
                self.responses.insert(tag, response);
                continue;
            }
            let waits =
                |it: &&mut Client| it.ending.as_ref().is_some_and(|it| it.request == Some(tag));
            let client = self.clients.iter_mut().find(waits).unwrap();
            let ending = client.ending.take().unwrap();
            if let Err(code) = response {
                assert!(code.is_retriable(), "a marker gets {code}");
                client.ending = Some(Ending { request: None, ..ending });
            } else if ending.epoch == client.epoch {
                client.first = client.end;
            } else {
                let Client { connection, may_be_evicted, .. } = *client;
                *client =
                    Client { connection, may_be_evicted, epoch: ending.epoch, ..Client::default() };
            }
        }
    }

    fn check(&mut self) {
        self.take_responses();
        if self.broker.queue().stats().queued_bytes < QUEUE_BYTES {
            self.connections = self.wires.len();
        }
        let (disk, queue) = (&self.broker.partition.host.disk, &self.broker.partition.queue);
        let place = |it: &BatchHeader| (it.producer_id, it.producer_epoch, it.base_sequence);
        for (offset, header) in &self.acknowledged {
            let stored = disk.batches.get(usize::try_from(*offset).unwrap());
            assert_eq!(stored.map(|it| place(&it.0)), Some(place(header)), "at {offset}");
            assert!(*offset < disk.high_watermark, "{offset} is not committed");
        }
        let beyond = self.connections + CLIENTS - FIRST_TRANSACTIONAL;
        // Transactional batches stop no other producer, so each kind can reach the limit.
        assert!(queue.stats().queued_bytes < 2 * QUEUE_BYTES + beyond * BATCH_BYTES);
        let oracle = self.oracle();
        let Ok(producers) = queue.producers() else { return };
        let rows: BTreeMap<_, _> = producers.collect();
        for (id, client) in (0..).zip(&self.clients) {
            let expected = oracle.producers.get(&id).copied();
            let is_open = expected.is_some_and(|it| it.transaction.is_some());
            assert!(!is_open || client.end > client.first, "the transaction of {id} hangs");
            let row = rows.get(&id).map(|it| Row {
                epoch: it.epoch(),
                last_sequence: it.window().last_sequence(),
                transaction: it.current_transaction(),
            });
            let is_evicted = row.is_none() && client.may_be_evicted && !is_open;
            assert!(is_evicted || row == expected, "producer {id}: {row:?} for {expected:?}");
        }
        assert_eq!(self.broker.last_stable_offset(), Ok(oracle.last_stable_offset));
        let offset = self.random.random_range(disk.start..=disk.end());
        let fetched = self.broker.consume(offset).unwrap();
        let read = disk.read_from(offset).flatten().copied().collect::<Vec<_>>();
        consumers::check_response(&oracle, offset..oracle.last_stable_offset, &read, &fetched);
    }
}

/// Returns the rare states that the run has reached.
fn run(seed: u64, version: TransactionVersion) -> BTreeSet<&'static str> {
    // The harness shows it only after a failure.
    println!("seed {seed}");
    let mut world = World::new(seed, version);
    without_host_mistakes(|| {
        (0..400).for_each(|_| world.step());
        world.drain();
    });
    world.reached
}

#[test]
fn each_batch_is_stored_once_with_version_1_of_transactions() {
    seeds(400).for_each(|seed| _ = run(seed, TransactionVersion::V1));
}

#[test]
fn each_batch_is_stored_once_with_version_2_of_transactions() {
    seeds(400).for_each(|seed| _ = run(seed, TransactionVersion::V2));
}

#[test]
fn the_runs_reach_the_rare_states() {
    let reached: BTreeSet<_> =
        exact_seeds(60).flat_map(|seed| run(seed, TransactionVersion::V2)).collect();
    assert_eq!(reached.len(), 16, "{reached:?}");
}

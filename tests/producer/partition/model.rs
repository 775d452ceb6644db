//! Compares each decision with a plain model, for clients that keep five batches in flight to each
//! of two partitions. The model knows no refusals: it accepts a batch only if the log has all before it.
//! These clients retry each batch. `guide::holds` has those that give up or vanish.

use super::{
    NO_PRODUCER, Partition, Response, STORAGE_ERROR, TIMED_OUT, TOO_LARGE, batch, damaged,
};
use crate::seed::cases;
use kafka_coordination::producer::BatchRejection::{Close, Respond};
use kafka_coordination::producer::{
    BatchDecision, BatchRejection, BatchWrite, ClientBatch, PartitionProducers, ProducerConnection,
    ProducerReplay, RecordBatch,
};
use kafka_coordination::{ErrorCode, WriteOutcome};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeSet;

const PRODUCERS: [i64; 3] = [7, 8, NO_PRODUCER];
const PARTITIONS: usize = 2;
const IN_FLIGHT: i32 = 5;

/// What happens to a batch before its partition decides.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Damaged,
    Dropped,
    /// It is rejected as by a host of `judge`.
    Rejected,
    /// The host does not have the partition, until the next call.
    Missing,
    Offline,
    /// The client sends its records again, as Java's does after a split.
    TooLarge,
}

/// How a write ends.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Stored,
    NotStored,
    /// Whether it has landed.
    Unknown(bool),
    Dropped(bool),
    /// It is stored, and then truncated without a load. Its connection is closed.
    Truncated,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Send(Option<Fault>),
    /// The client goes back to its oldest batch without an acknowledgement.
    Retry,
    /// The host passes a later batch before the one that a busy partition has given back.
    Overtake,
    Reconnect,
    End(Ending),
    BeginLoad,
    FinishLoad,
    DropLoad,
    /// The host replaces a partition's value, and keeps its connections.
    Replace,
    Restart,
    /// This many milliseconds pass. Nothing stays in flight for so long, so each client retries.
    Wait(i64),
}

fn operation() -> impl Strategy<Value = Operation> {
    use Ending::{Dropped, NotStored, Truncated, Unknown};
    use Fault::{Damaged, Missing, Offline, Rejected};
    use Operation::{BeginLoad, DropLoad, FinishLoad, Reconnect, Replace, Restart, Retry};
    let faults = &[Damaged, Fault::Dropped, Rejected, Missing, Missing, Offline, Offline];
    let failures =
        &[NotStored, Unknown(false), Unknown(true), Dropped(false), Dropped(true), Truncated];
    prop_oneof![
        24 => Just(Operation::Send(None)),
        2 => select(faults).prop_map(|it| Operation::Send(Some(it))),
        1 => Just(Operation::Send(Some(Fault::TooLarge))),
        4 => Just(Operation::Overtake),
        12 => Just(Operation::End(Ending::Stored)),
        4 => select(failures).prop_map(Operation::End),
        16 => select(&[Retry, Retry, Reconnect, BeginLoad, FinishLoad, FinishLoad, FinishLoad]),
        1 => select(&[DropLoad, Replace, Restart]),
        2 => select(&[30_000, 60_000, 300_000, 600_000]).prop_map(Operation::Wait),
    ]
}

/// The number of a client's batch in a partition. Each has two records.
#[derive(Clone, Copy, Debug)]
struct Sent {
    client: usize,
    partition: usize,
    number: i32,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent fact of its history")]
struct Client {
    connection: ProducerConnection,
    /// The batch that a busy partition has given back.
    waiting: Option<(Sent, ClientBatch)>,
    next: [i32; PARTITIONS],
    acknowledged: [BTreeSet<i32>; PARTITIONS],
    /// Whether a batch has had a failure that no partition remembers.
    must_close: bool,
    is_refused_by: [bool; PARTITIONS],
    /// Whether a partition that has refused one of its batches is replaced.
    may_close: bool,
    /// Whether a batch was too large or overtaken, so that a later one may be out of order.
    may_leave_gap: bool,
    /// Whether a batch has missed its partition.
    has_missed: bool,
    /// Whether the partition that has given the waiting batch back is not replaced.
    is_awaited: bool,
}

impl Client {
    fn oldest(&self, partition: usize) -> i32 {
        (0..i32::MAX).find(|it| !self.acknowledged[partition].contains(it)).unwrap()
    }

    fn reconnect(&mut self) {
        let next = core::array::from_fn(|it| self.oldest(it));
        let acknowledged = core::mem::take(&mut self.acknowledged);
        *self = Self { next, acknowledged, ..Self::default() };
    }
}

struct Log {
    host: Partition,
    write: Option<(Sent, BatchWrite)>,
    replay: Option<ProducerReplay>,
    /// The client and the number of each batch.
    model: Vec<(usize, i32)>,
    is_loaded: bool,
    /// Whether the log has lost a batch, and the partition has not seen that yet.
    is_truncated: bool,
}

impl Log {
    fn new() -> Self {
        let host = Partition::new();
        Self {
            host,
            write: None,
            replay: None,
            model: vec![],
            is_loaded: true,
            is_truncated: false,
        }
    }

    fn offsets_of(&self, sent: Sent) -> Option<core::ops::Range<i64>> {
        let mut batches = (0..).step_by(2).zip(&self.model);
        batches.find(|(_, it)| **it == (sent.client, sent.number)).map(|(it, _)| it..it + 2)
    }

    fn begin_load(&mut self) {
        let replay = self.host.producers.begin_load(0, self.host.now);
        assert_eq!(replay.is_err(), self.write.is_some());
        if let Ok(mut replay) = replay {
            replay.push(&self.host.log.concat()).unwrap();
            self.replay = Some(replay);
            self.is_loaded = false;
            self.is_truncated = false;
        }
    }

    fn finish_load(&mut self) {
        if self.host.producers.needs_load() {
            self.begin_load();
        }
        if let Some(replay) = self.replay.take() {
            self.host.producers.finish_load(replay, self.host.end()).unwrap();
            self.is_loaded = true;
        }
    }
}

struct World {
    clients: [Client; PRODUCERS.len()],
    logs: [Log; PARTITIONS],
}

impl World {
    fn apply(&mut self, operation: Operation, client: usize, partition: usize) {
        match operation {
            Operation::Send(fault) => self.send(client, partition, fault),
            Operation::Retry => {
                self.clients[client].next[partition] = self.clients[client].oldest(partition);
            }
            Operation::Overtake => self.overtake(client),
            Operation::Reconnect => self.clients[client].reconnect(),
            Operation::End(ending) => self.end_write(partition, ending),
            Operation::BeginLoad => self.logs[partition].begin_load(),
            Operation::FinishLoad => self.logs[partition].finish_load(),
            Operation::DropLoad => self.logs[partition].replay = None,
            Operation::Replace => self.replace(partition),
            Operation::Restart => {
                (0..PARTITIONS).for_each(|it| self.replace(it));
                self.clients.iter_mut().for_each(Client::reconnect);
            }
            Operation::Wait(ms) => self.wait(ms),
        }
        for log in &self.logs {
            assert_eq!(log.host.producers.needs_load(), !log.is_loaded && log.replay.is_none());
        }
    }

    fn wait(&mut self, ms: i64) {
        for partition in 0..PARTITIONS {
            self.end_write(partition, Ending::Stored);
            let host = &mut self.logs[partition].host;
            host.now = host.now.saturating_add(ms);
        }
        for client in &mut self.clients {
            if client.waiting.is_some() {
                client.reconnect();
            }
            client.next = core::array::from_fn(|it| client.oldest(it));
        }
    }

    fn replace(&mut self, partition: usize) {
        self.end_write(partition, Ending::Dropped(false));
        let log = &mut self.logs[partition];
        log.host.producers = PartitionProducers::new(2);
        log.replay = None;
        log.is_loaded = false;
        for client in &mut self.clients {
            client.may_close |= client.is_refused_by[partition];
            client.is_awaited = false;
        }
    }

    fn overtake(&mut self, index: usize) {
        let client = &mut self.clients[index];
        // Behind a batch that is too large or has missed its partition, a change of the order looks
        // like the client's retry. The docs of `Busy` forbid that change, and name this limit.
        let is_protected = client.is_awaited && !client.may_leave_gap && !client.has_missed;
        let waiting = client
            .waiting
            .take_if(|(sent, _)| is_protected && self.logs[sent.partition].write.is_none());
        if let Some((sent, batch)) = waiting {
            client.may_leave_gap = true;
            self.send(index, sent.partition, None);
            self.clients[index].waiting = Some((sent, batch));
        }
    }

    fn send(&mut self, index: usize, partition: usize, fault: Option<Fault>) {
        let client = &mut self.clients[index];
        if let Some((sent, batch)) = client.waiting.take() {
            return self.decide(sent, batch);
        }
        let sent = Sent { client: index, partition, number: client.next[partition] };
        if sent.number >= client.oldest(partition) + IN_FLIGHT {
            return;
        }
        client.next[partition] += 1;
        let bytes = batch(PRODUCERS[index], 2 * sent.number);
        let has_producer = PRODUCERS[index] != NO_PRODUCER;
        if matches!(fault, Some(Fault::Damaged)) {
            let rejection = client.connection.check(damaged(bytes)).unwrap_err();
            assert_eq!(rejection, Respond(ErrorCode::CorruptMessage));
            client.must_close = has_producer;
            return;
        }
        let batch = match client.connection.check(bytes) {
            Ok(batch) => batch,
            Err(rejection) => return self.on_rejection(sent, rejection),
        };
        assert!(!client.must_close);
        let now = self.logs[partition].host.now;
        match fault {
            None | Some(Fault::Damaged) => self.decide(sent, batch),
            Some(Fault::Dropped) => client.must_close = has_producer,
            Some(Fault::Missing) => {
                let code = ErrorCode::UnknownTopicOrPartition;
                assert_eq!(PartitionProducers::refuse_missing(batch, code), Respond(code));
                client.has_missed = true;
                self.replace(partition);
            }
            Some(Fault::Rejected) => {
                let code = ErrorCode::UnknownTopicOrPartition;
                assert_eq!(batch.reject(code), if has_producer { Close } else { Respond(code) });
                client.must_close = has_producer;
            }
            Some(Fault::TooLarge) => {
                client.may_leave_gap = true;
                client.is_refused_by[partition] = true;
                let rejection = self.logs[partition].host.producers.refuse(batch, TOO_LARGE, now);
                if rejection != Respond(TOO_LARGE) {
                    self.on_rejection(sent, rejection);
                }
            }
            Some(Fault::Offline) => {
                let producers = &mut self.logs[partition].host.producers;
                let rejection = producers.refuse(batch, ErrorCode::NotLeaderOrFollower, now);
                self.on_rejection(sent, rejection);
            }
        }
    }

    fn decide(&mut self, sent: Sent, batch: ClientBatch) {
        let log = &mut self.logs[sent.partition];
        let decision = log.host.producers.begin_write(batch, log.host.end(), log.host.now);
        log.is_loaded &= !core::mem::take(&mut log.is_truncated);
        assert_eq!(matches!(decision, Ok(BatchDecision::Busy(_))), log.write.is_some());
        let is_plain = PRODUCERS[sent.client] == NO_PRODUCER;
        let original = log.offsets_of(sent).filter(|_| !is_plain);
        let is_next = sent.number == 0
            || is_plain
            || log.offsets_of(Sent { number: sent.number - 1, ..sent }).is_some();
        match decision {
            Ok(BatchDecision::Busy(batch)) => {
                self.clients[sent.client].waiting = Some((sent, batch));
                self.clients[sent.client].is_awaited = true;
            }
            Ok(BatchDecision::Duplicate(offsets)) => {
                assert!(log.is_loaded);
                assert_eq!(Some(offsets), original);
                self.clients[sent.client].acknowledged[sent.partition].insert(sent.number);
            }
            Ok(BatchDecision::Write(write)) => {
                assert!(log.is_loaded && is_next && original.is_none(), "{sent:?}");
                assert_eq!(write.offsets(), log.host.end()..log.host.end() + 2);
                log.write = Some((sent, write));
            }
            Err(rejection) => {
                assert!(rejection == Close || !log.is_loaded || !is_next, "{sent:?}");
                self.on_rejection(sent, rejection);
            }
        }
    }

    /// The host ignores `Close`, which must lose nothing.
    fn on_rejection(&mut self, sent: Sent, rejection: BatchRejection) {
        let client = &mut self.clients[sent.client];
        match rejection {
            Respond(code) => {
                let is_gap = client.may_leave_gap && code == ErrorCode::OutOfOrderSequenceNumber;
                assert!(code.is_retriable() || is_gap, "{sent:?}: {code}");
                client.is_refused_by[sent.partition] = true;
            }
            Close => {
                assert!(PRODUCERS[sent.client] != NO_PRODUCER);
                assert!(client.must_close || client.may_close, "{sent:?}");
                client.must_close = true;
            }
        }
    }

    fn end_write(&mut self, partition: usize, ending: Ending) {
        let log = &mut self.logs[partition];
        let Some((sent, write)) = log.write.take() else { return };
        let client = &mut self.clients[sent.client];
        let stored: Response = Ok(write.offsets());
        if matches!(ending, Ending::Stored | Ending::Unknown(true) | Ending::Dropped(true)) {
            log.host.log.push(write.bytes().to_vec());
            log.model.push((sent.client, sent.number));
        }
        let finish = |outcome| log.host.producers.finish_write(write, outcome, log.host.now);
        match ending {
            Ending::Stored => {
                assert_eq!(finish(WriteOutcome::Stored), stored);
                client.acknowledged[partition].insert(sent.number);
                return;
            }
            Ending::Truncated => {
                assert_eq!(finish(WriteOutcome::Stored), stored);
                log.is_truncated = true;
                return client.reconnect();
            }
            Ending::NotStored => assert_eq!(finish(WriteOutcome::NotStored), STORAGE_ERROR),
            Ending::Unknown(_) => assert_eq!(finish(WriteOutcome::Unknown), TIMED_OUT),
            Ending::Dropped(_) => drop(finish),
        }
        log.is_loaded = matches!(ending, Ending::NotStored);
        client.is_refused_by[partition] = true;
    }

    /// Without faults, a client gets all its batches stored, and each is in the log once.
    fn drain(&mut self, client: usize, partition: usize) {
        self.end_write(partition, Ending::Stored);
        self.logs[partition].begin_load();
        self.logs[partition].finish_load();
        self.clients[client].reconnect();
        let count = self.clients[client].oldest(partition) + IN_FLIGHT;
        for _ in 0..IN_FLIGHT {
            self.send(client, partition, None);
            self.end_write(partition, Ending::Stored);
        }
        assert_eq!(self.clients[client].oldest(partition), count);
        if PRODUCERS[client] != NO_PRODUCER {
            let log = self.logs[partition].host.log.iter();
            let headers = log.map(|it| *RecordBatch::read(it).unwrap().header());
            let own = headers.filter(|it| it.producer_id == PRODUCERS[client]);
            let numbers: Vec<_> = own.map(|it| it.base_sequence / 2).collect();
            assert_eq!(numbers, (0..count).collect::<Vec<_>>());
        }
    }
}

proptest! {
    #![proptest_config(cases(1_000))]

    #[test]
    fn each_decision_is_the_models_and_no_batch_is_lost_or_repeated(
        steps in prop::collection::vec((operation(), 0..PRODUCERS.len(), 0..PARTITIONS), 0..200),
    ) {
        let mut world = World { clients: Default::default(), logs: [Log::new(), Log::new()] };
        for (operation, client, partition) in steps {
            world.apply(operation, client, partition);
        }
        for client in 0..PRODUCERS.len() {
            (0..PARTITIONS).for_each(|partition| world.drain(client, partition));
        }
    }
}

//! Each hold ends when the docs say. A *hold* is the time in which a producer's batches get a retriable
//! error only because an earlier one has failed.
//!
//! The model has a clock, and a client that retries, gives batches up, or vanishes from a connection that
//! stays open. It runs on `PartitionProducers`, and on the layer's log with a `ProduceOrder`.

use super::overtaking::{GuideHost, Host, MAX_BATCH_BYTES, TOPICS, error_of};
use super::{Disk, FAILURES, Log as _};
use crate::host::TODAY;
use crate::seed::cases;
use core::mem;
use kafka_coordination::producer::{
    BatchDecision, BatchHeader, ProducerConnection, RecordBatch, encode_records,
};
use kafka_coordination::{ErrorCode, Timestamp, WriteOutcome};
use proptest::prelude::*;
use proptest::sample::select;

const HOLD_MS: i64 = 60_000;
const MAX_AGE_MS: i64 = 300_000;
const NOT_STORED: Option<Fault> = Some(Fault::Write(WriteOutcome::NotStored, false));

/// Where the docs of the two differ.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rules {
    /// Only a retry ends the hold of an unknown producer, or one behind a missing partition.
    PartitionProducers,
    /// A retry ends each hold. Otherwise the connection is closed when the time has ended.
    #[cfg(feature = "wire")]
    ProduceOrder,
}

/// The guide's host, where each batch first meets the write of another client.
struct BusyHost(GuideHost);

impl Host for BusyHost {
    type Connection = ProducerConnection;

    fn new(seed: u64) -> Self {
        Self(GuideHost::new(seed))
    }

    fn open(&mut self, topic: usize) {
        self.0.open(topic);
    }

    fn close(&mut self, topic: usize) {
        self.0.close(topic);
    }

    fn reload(&mut self, topic: usize, disk: &mut Disk, now: Timestamp) {
        self.0.reload(topic, disk, now);
    }

    fn connection(&mut self) -> &mut ProducerConnection {
        self.0.connection()
    }

    fn produce(
        &mut self,
        batches: Vec<(usize, Vec<u8>)>,
        disks: &mut [Disk; TOPICS],
        now: Timestamp,
    ) -> Option<Vec<ErrorCode>> {
        let [(topic, bytes)] = &*batches else { panic!("{batches:?}") };
        let Some(producers) = self.0.partitions[*topic].as_mut().filter(|it| !it.needs_load())
        else {
            return self.0.produce(batches, disks, now);
        };
        let disk = &mut disks[*topic];
        let end = disk.offsets().end;
        let batch = self.0.connection.check(bytes.clone()).ok()?;
        let plain = encode_records(BatchHeader::new(now), [(&b""[..], None)]).unwrap();
        let other = producers.begin_write(self.0.connection.check(plain).unwrap(), end, now);
        let Ok(BatchDecision::Write(other)) = other else { panic!("{other:?}") };
        let Ok(BatchDecision::Busy(batch)) = producers.begin_write(batch, end, now) else {
            panic!()
        };
        assert!(producers.finish_write(other, WriteOutcome::NotStored, now).is_err());
        let result = if bytes.len() > MAX_BATCH_BYTES {
            Err(producers.refuse(batch, ErrorCode::MessageTooLarge, now))
        } else if disk.is_follower {
            Err(producers.refuse(batch, ErrorCode::NotLeaderOrFollower, now))
        } else {
            producers.begin_write(batch, end, now).and_then(|decision| match decision {
                BatchDecision::Write(write) => {
                    let outcome = disk.append(write.bytes(), write.offsets().end);
                    producers.finish_write(write, outcome, now)
                }
                BatchDecision::Duplicate(offsets) => Ok(offsets),
                BatchDecision::Busy(batch) => panic!("{batch:?}"),
            })
        };
        error_of(&result).map(|it| vec![it])
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Follower,
    Missing,
    TooLarge,
    /// The outcome of the write, and whether it has landed.
    Write(WriteOutcome, bool),
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// The client sends its next batch. It has given up each failed one to which it does not go back.
    Send(Option<Fault>),
    /// It goes back by this many batches.
    GoBack(i32),
    /// It goes back to the first batch that the log lacks.
    RetryAll,
    /// That batch arrives on another connection.
    LateCopy,
    Reconnect,
    /// It goes on with a new connection, and the broker keeps the old one.
    Vanish,
    Load,
    Wait(i64),
}

fn operation() -> impl Strategy<Value = Operation> {
    use Operation::{GoBack, LateCopy, Load, Reconnect, RetryAll, Send, Vanish, Wait};
    let writes = FAILURES.map(|(outcome, has_landed)| Fault::Write(outcome, has_landed));
    let faults = [&writes[..], &[Fault::Follower, Fault::Follower, Fault::TooLarge]].concat();
    prop_oneof![
        48 => Just(Send(None)),
        8 => select(faults).prop_map(|it| Send(Some(it))),
        1 => Just(Send(Some(Fault::Missing))),
        12 => select(&[GoBack(1), GoBack(1), GoBack(2), GoBack(5), RetryAll, RetryAll]),
        16 => select(&[LateCopy, Reconnect, Vanish, Load, Load]),
        24 => select(&[1, 10_000, 30_000, 30_000, HOLD_MS - 1, HOLD_MS]).prop_map(Wait),
        2 => select(&[MAX_AGE_MS - HOLD_MS, MAX_AGE_MS, 2 * MAX_AGE_MS]).prop_map(Wait),
    ]
}

/// A batch that has failed by a fault of its own.
#[derive(Debug)]
struct Refusal {
    sequence: i32,
    end_ms: i64,
}

/// A connection's last batch, which has failed for any reason.
#[derive(Clone, Copy, Debug)]
struct Failure {
    sequence: i32,
    ms: i64,
    is_missed: bool,
}

struct World<H: Host> {
    host: H,
    rules: Rules,
    disks: [Disk; TOPICS],
    ms: i64,
    /// The sequence of the client's next batch. Each has one record.
    next: i32,
    refusals: Vec<Refusal>,
    previous: Option<Failure>,
    /// Whether a batch of the current connection has missed its partition.
    has_missed: bool,
    abandoned: Vec<H::Connection>,
}

impl<H: Host> World<H> {
    fn new(seed: u64, rules: Rules) -> Self {
        let mut host = H::new(seed);
        host.open(0);
        Self {
            host,
            rules,
            disks: Default::default(),
            ms: 0,
            next: 0,
            refusals: Vec::new(),
            previous: None,
            has_missed: false,
            abandoned: Vec::new(),
        }
    }

    const fn now(&self) -> Timestamp {
        TODAY.saturating_add(self.ms)
    }

    /// The sequence that the log expects, if it knows the producer.
    fn expected(&self) -> Option<i32> {
        let last = self.disks[0].batches.last()?;
        Some(RecordBatch::read(last).unwrap().header().base_sequence + 1)
    }

    fn apply(&mut self, operation: Operation) {
        match operation {
            Operation::Send(fault) => _ = self.send(fault),
            Operation::GoBack(batches) => self.next = (self.next - batches).max(0),
            Operation::RetryAll => self.next = self.expected().unwrap_or(0),
            Operation::LateCopy => {
                let current = mem::take(self.host.connection());
                let code = self.produce(self.expected().unwrap_or(0), None);
                assert_eq!(code, Some(ErrorCode::None));
                *self.host.connection() = current;
            }
            Operation::Reconnect => drop(self.reconnect()),
            Operation::Vanish => {
                let connection = self.reconnect();
                self.abandoned.push(connection);
            }
            Operation::Load => {
                let now = self.now();
                self.host.reload(0, &mut self.disks[0], now);
            }
            Operation::Wait(ms) => self.ms += ms,
        }
    }

    /// Returns the old connection.
    fn reconnect(&mut self) -> H::Connection {
        self.previous = None;
        self.has_missed = false;
        mem::take(self.host.connection())
    }

    fn produce(&mut self, base_sequence: i32, fault: Option<Fault>) -> Option<ErrorCode> {
        let now = self.now();
        let header = BatchHeader::new(now);
        let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..header };
        let key = vec![0; if fault == Some(Fault::TooLarge) { MAX_BATCH_BYTES } else { 1 }];
        let bytes = encode_records(header, [(&*key, None)]).unwrap();
        self.disks[0].is_follower = fault == Some(Fault::Follower);
        self.disks[0].failure = match fault {
            Some(Fault::Write(outcome, has_landed)) => Some((outcome, has_landed)),
            _ => None,
        };
        if fault == Some(Fault::Missing) {
            self.host.close(0);
        }
        let errors = self.host.produce(vec![(0, bytes)], &mut self.disks, now);
        self.host.open(0);
        errors.map(|it| it[0])
    }

    /// Sends the next batch, and checks its response. `None` means that the connection is closed.
    fn send(&mut self, fault: Option<Fault>) -> Option<ErrorCode> {
        let sequence = self.next;
        self.next += 1;
        let expected = self.expected();
        // A batch that a known producer's log does not expect never gets to its write.
        let is_written = expected.is_none_or(|it| it == sequence);
        let fault = fault.filter(|it| is_written || !matches!(it, Fault::Write(..)));
        let Some(code) = self.produce(sequence, fault) else {
            assert!(self.previous.is_some(), "a healthy connection is closed");
            self.reconnect();
            return None;
        };
        match fault {
            None => self.check_hold(sequence, expected, code),
            // The log itself rejects what a known producer sends behind such a batch.
            Some(Fault::TooLarge) if expected.is_some() => {}
            Some(_) => self.refusals.push(Refusal { sequence, end_ms: self.ms + MAX_AGE_MS }),
        }
        let is_missed = fault == Some(Fault::Missing);
        self.has_missed |= is_missed;
        self.previous =
            (code != ErrorCode::None).then_some(Failure { sequence, ms: self.ms, is_missed });
        Some(code)
    }

    /// Checks the response to a batch without a fault of its own.
    fn check_hold(&mut self, sequence: i32, expected: Option<i32>, code: ErrorCode) {
        let mut has_cause = false;
        for refusal in self.refusals.iter_mut().filter(|it| it.sequence < sequence) {
            refusal.end_ms = refusal.end_ms.min(self.ms + HOLD_MS);
            has_cause |= self.ms < refusal.end_ms;
        }
        let follows = |it: &Failure| it.sequence < sequence;
        // A partition may forget the failure of a connection that has been silent for five minutes.
        let recent = self.previous.filter(|it| self.ms < it.ms + MAX_AGE_MS);
        if expected.is_none() && recent.as_ref().is_some_and(follows) {
            assert!(code.is_retriable(), "{sequence} overtakes {recent:?}");
        }
        let may_be_held = match self.rules {
            Rules::PartitionProducers => {
                let is_retry = recent.is_some_and(|it| !follows(&it) && !it.is_missed);
                let is_behind_failure = self.previous.as_ref().is_some_and(follows);
                has_cause
                    || (expected.is_none() && is_behind_failure)
                    || (self.has_missed && !is_retry)
            }
            #[cfg(feature = "wire")]
            Rules::ProduceOrder => has_cause && self.previous.as_ref().is_none_or(follows),
        };
        assert!(
            !code.is_retriable() || (may_be_held && expected != Some(sequence)),
            "{sequence} gets {code} at {} ms, after {:?}",
            self.ms,
            self.refusals
        );
    }

    /// For how many seconds a client is held back that has given a batch up, and sends a new one every
    /// ten seconds. `between` happens before each but the first. It waits for at most 1,000 seconds.
    fn seconds_held(&mut self, between: &[Operation]) -> i64 {
        assert_eq!(self.send(NOT_STORED), Some(ErrorCode::KafkaStorageError));
        let start_ms = self.ms;
        while self.ms < start_ms + 1_000_000 && self.send(None).is_some_and(ErrorCode::is_retriable)
        {
            self.ms += 10_000;
            for &operation in between {
                self.apply(operation);
            }
        }
        (self.ms - start_ms) / 1_000
    }

    fn with_known_producer(rules: Rules) -> Self {
        let mut world = Self::new(0, rules);
        assert_eq!(world.send(None), Some(ErrorCode::None));
        world
    }
}

fn random_operations<H: Host>(rules: Rules, seed: u64, operations: Vec<Operation>) {
    let mut world = World::<H>::new(seed, rules);
    for operation in operations {
        world.apply(operation);
    }
}

proptest! {
    #![proptest_config(cases(600))]

    #[test]
    fn each_hold_of_partition_producers_ends_when_the_docs_say(
        operations in prop::collection::vec(operation(), 0..100),
    ) {
        random_operations::<GuideHost>(Rules::PartitionProducers, 0, operations);
    }

    #[test]
    fn each_hold_of_a_busy_partition_ends_when_the_docs_say(
        operations in prop::collection::vec(operation(), 0..100),
    ) {
        random_operations::<BusyHost>(Rules::PartitionProducers, 0, operations);
    }

    #[cfg(feature = "wire")]
    #[test]
    fn each_hold_of_a_log_with_a_produce_order_ends_when_the_docs_say(
        seed in 0..3_u64,
        operations in prop::collection::vec(operation(), 0..100),
    ) {
        random_operations::<super::layer::LayerHost>(Rules::ProduceOrder, seed, operations);
    }
}

#[test]
fn no_held_batch_retry_load_or_new_connection_changes_the_minute_of_a_hold() {
    use Operation::{GoBack, Load, Reconnect, Send, Vanish};
    fn check<H: Host>(between: &[Operation]) {
        let mut world = World::<H>::with_known_producer(Rules::PartitionProducers);
        assert_eq!(world.seconds_held(between), 60, "{between:?}");
        assert_eq!(world.send(None), Some(ErrorCode::OutOfOrderSequenceNumber), "{between:?}");
    }
    let retry = [GoBack(1), Send(None)];
    for before in [&[][..], &retry, &[Reconnect], &[Vanish], &[Vanish, Send(None)]] {
        for after in [&[][..], &[Load]] {
            check::<GuideHost>(&[before, after].concat());
            check::<BusyHost>(&[before, after].concat());
        }
    }
}

#[cfg(feature = "wire")]
#[test]
fn no_held_batch_load_or_new_connection_changes_the_minute_of_a_produce_order() {
    use Operation::{Load, Reconnect, Send};
    // The last has a connection whose first batch only the log holds back.
    for between in [&[][..], &[Load], &[Reconnect], &[Send(None), Reconnect, Send(None)]] {
        let mut world = World::<super::layer::LayerHost>::with_known_producer(Rules::ProduceOrder);
        assert_eq!(world.seconds_held(between), 60, "{between:?}");
    }
}

#[cfg(feature = "wire")]
#[test]
fn a_batch_that_is_too_large_does_not_extend_the_hold_of_a_produce_order() {
    use Operation::{Send, Wait};
    let mut world = World::<super::layer::LayerHost>::with_known_producer(Rules::ProduceOrder);
    let too_large = Send(Some(Fault::TooLarge));
    for operation in [Send(NOT_STORED), Send(None), Wait(30_000), too_large, Send(None)] {
        world.apply(operation);
    }
    world.apply(Wait(30_000));
    assert_eq!(world.send(None), None);
    assert_eq!(world.send(None), Some(ErrorCode::OutOfOrderSequenceNumber));
}

/// Nothing else would keep its next batch from being stored behind a gap.
#[test]
fn an_unknown_producer_is_held_back_until_it_retries() {
    for between in [&[][..], &[Operation::Load]] {
        let mut world = World::<GuideHost>::new(0, Rules::PartitionProducers);
        assert_eq!(world.seconds_held(between), 1_000);
        world.apply(Operation::GoBack(1));
        assert_eq!(world.send(None), Some(ErrorCode::None));
    }
}

/// Holding this batch back would keep Java's retry within the window of five. But librdkafka takes its
/// success for the acknowledgement of the stored batch. Without that, it can store the batch twice, or
/// fail fatally when it aborts a transaction.
#[test]
fn the_batch_behind_a_stored_one_that_has_timed_out_passes() {
    fn check<H: Host>(seed: u64, rules: Rules) {
        for earlier_batches in [0, 1] {
            let mut world = World::<H>::new(seed, rules);
            (0..earlier_batches).for_each(|_| world.apply(Operation::Send(None)));
            let timeout = world.send(Some(Fault::Write(WriteOutcome::Unknown, true)));
            assert_eq!(timeout, Some(ErrorCode::RequestTimedOut));
            assert_eq!([(); 5].map(|()| world.send(None)), [Some(ErrorCode::None); 5]);
            // This is the price: the retry has left the window.
            world.apply(Operation::GoBack(6));
            assert_eq!(world.send(None), Some(ErrorCode::OutOfOrderSequenceNumber));
        }
    }
    check::<GuideHost>(0, Rules::PartitionProducers);
    #[cfg(feature = "wire")]
    (0..3).for_each(|seed| check::<super::layer::LayerHost>(seed, Rules::ProduceOrder));
}

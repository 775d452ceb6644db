//! An idempotent producer without transactions, which behaves as librdkafka 2.15, Java's client 4.4
//! or franz-go 1.22.0 does, and the check of what it has reported to its application. A simulation
//! moves its requests over connections that keep their order.
//!
//! | | librdkafka | Java |
//! | --- | --- | --- |
//! | a request has | one batch | a batch of each partition |
//! | after an error or a new leader | waits for the partition's responses, then sends all again | repeats one batch at a time |
//! | a success | also delivers all earlier batches | delivers that batch |
//! | the oldest batch is out of order | is fatal | starts a new epoch in that partition |
//! | a later batch is out of order | starts a new epoch in all partitions, once nothing is in flight | is retried |
//! | a batch expires | not in flight; starts a new epoch too | at any time; starts a new epoch if it was a retry |
//! | the application purges | gives up all that is not in flight, and keeps the epoch | |
//! | a batch is too large | gives it up, and starts a new epoch | splits it, and the parts keep their sequences |
//! | a single record is too large | the same | gives it up, and starts a new epoch at once |
//! | a new epoch renumbers | the queued batches | also those in flight, and sends new ones behind them before their responses |
//! | a request names its topic | by its name | by the id that its metadata has at that time |
//!
//! A new epoch gives new sequences to batches that may be stored already, so a broker must not
//! provoke one.
//!
//! franz-go has a batch of each partition in a request, and pipelines only after a success. It acts
//! only on the response for its oldest batch, and repeats that batch until it gets one. If the batch
//! then expires or fails, it gives up the whole partition's, and **uses their sequences again**. It keeps
//! a batch that has got `REQUEST_TIMED_OUT`. The model also keeps one whose response was lost, and looks
//! at each batch. franz-go 1.22.0 does neither, and no broker can prevent the loss that follows.
//!
//! The model never sends a batch that is five or more ahead of a partition's oldest. Java's client
//! can, since it limits only each connection. No broker then recognizes a retry of the oldest.

use kafka_coordination::ErrorCode;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The limit for the requests of a connection, and for the batches of a partition.
const MAX_IN_FLIGHT: usize = 5;
const RETRY_BACKOFF_MS: i64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    Librdkafka,
    Java,
    FranzGo,
}

impl Library {
    /// The version of its requests. From version 13 on, they have topic ids in place of names.
    pub(crate) const fn produce_version(self) -> i16 {
        match self {
            Self::Librdkafka => 10,
            Self::Java | Self::FranzGo => 13,
        }
    }

    /// `NETWORK_EXCEPTION` stands for a closed connection.
    fn retries(self, error: ErrorCode) -> bool {
        use ErrorCode as E;
        match self {
            Self::Java => error.is_retriable(),
            Self::FranzGo => error.is_retriable() && error != E::CorruptMessage,
            Self::Librdkafka => matches!(
                error,
                E::KafkaStorageError
                    | E::LeaderNotAvailable
                    | E::NetworkException
                    | E::NotEnoughReplicas
                    | E::NotEnoughReplicasAfterAppend
                    | E::NotLeaderOrFollower
                    | E::RequestTimedOut
                    | E::UnknownTopicOrPartition
            ),
        }
    }
}

/// A batch in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) partition: usize,
    /// The records of a partition are numbered from 0, in the order of the application's calls.
    pub(crate) records: Range<usize>,
    pub(crate) epoch: i16,
    pub(crate) sequence: i32,
}

/// How the reports to the application differ from a partition's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// A record was reported as delivered, and is not stored.
    Lost(String),
    Duplicate(String),
    Reordered(String),
    /// A record has expired or failed, or has no report.
    NotDelivered(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Waits until this time.
    Queued(i64),
    /// Is in a request to this broker.
    InFlight(i32),
    Delivered,
    Expired,
    Purged,
    Failed(ErrorCode),
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Batch {
    records: Range<usize>,
    state: State,
    deadline: i64,
    /// In the partition's epoch. `None` until the batch is first sent.
    sequence: Option<i32>,
    /// The error after which it is retried.
    retried_after: Option<ErrorCode>,
    /// Whether its one record is above the topic's limit.
    is_oversized: bool,
    /// Whether it got a new sequence in flight, after a gap of the client's own.
    is_renumbered: bool,
    /// Whether an attempt has ended with an unknown outcome.
    may_be_stored: bool,
    /// Whether the client knows that.
    is_unsure: bool,
    /// Whether this is the producer's first batch, and a later one went to another broker while it
    /// was in flight.
    is_overtaken: bool,
    /// Whether it may expire or fail. See [`Partition::has_own_gap`] for this flag and the next.
    may_fail: bool,
    /// Whether it may be stored twice, and so out of order.
    may_repeat: bool,
}

impl Batch {
    const fn is_pending(&self) -> bool {
        matches!(self.state, State::Queued(_) | State::InFlight(_))
    }

    const fn broker(&self) -> Option<i32> {
        if let State::InFlight(broker) = self.state { Some(broker) } else { None }
    }
}

fn sequence_after(sequence: i32, records: &Range<usize>) -> i32 {
    sequence + i32::try_from(records.len()).unwrap()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Partition {
    batches: Vec<Batch>,
    epoch: i16,
    next_sequence: i32,
    /// The sequence after the last one that was acknowledged.
    acknowledged: i32,
    /// librdkafka sends nothing until no batch of the partition is in flight.
    is_draining: bool,
    /// franz-go: whether the last response was a success.
    may_pipeline: bool,
    /// Java: the sequence after a retry that has expired. It sends no new batch meanwhile.
    unresolved: Option<i32>,
    needs_new_epoch: bool,
    /// Whether a batch with a sequence of this epoch was given up.
    has_given_up: bool,
}

impl Partition {
    fn pending(&mut self) -> impl Iterator<Item = &mut Batch> {
        self.batches.iter_mut().filter(|it| it.is_pending())
    }

    fn has_pending_sequence(&self) -> bool {
        self.batches.iter().any(|it| it.is_pending() && it.sequence.is_some())
    }

    /// Whether the client has left a gap in its sequences that no broker can know of: it has given
    /// a batch up, or has sent its first two batches to different brokers. On Apache Kafka too, the
    /// new epoch then repeats batches, and Java retries a batch out of order until it expires.
    fn has_own_gap(&self) -> bool {
        self.has_given_up || self.batches.iter().any(|it| it.is_pending() && it.is_overtaken)
    }

    fn start_epoch(&mut self, epoch: i16, has_own_gap: bool) {
        let mut next_sequence = 0;
        for batch in self.pending().filter(|it| it.sequence.is_some()) {
            batch.may_repeat |= has_own_gap && batch.may_be_stored;
            batch.is_renumbered |= has_own_gap && batch.broker().is_some();
            batch.sequence = Some(next_sequence);
            next_sequence = sequence_after(next_sequence, &batch.records);
        }
        let batches = std::mem::take(&mut self.batches);
        *self = Self { batches, epoch, next_sequence, ..Self::default() };
    }

    /// The index of the batch that may be sent to this broker now.
    fn sendable(&self, library: Library, epoch: i16, broker: i32, now: i64) -> Option<usize> {
        let oldest = self.batches.iter().position(Batch::is_pending)?;
        let mut window = self.batches.iter().enumerate().skip(oldest).take(MAX_IN_FLIGHT);
        let (index, batch) = window.find(|it| matches!(it.1.state, State::Queued(_)))?;
        let mut in_flight = self.batches[oldest..].iter().filter_map(Batch::broker);
        let is_ready = match library {
            Library::Librdkafka => in_flight.all(|it| it == broker && !self.is_draining),
            Library::FranzGo => in_flight.all(|it| it == broker && self.may_pipeline),
            Library::Java if batch.sequence.is_some() => index == oldest,
            Library::Java => {
                self.unresolved.is_none() && (self.epoch == epoch || !self.has_pending_sequence())
            }
        };
        (is_ready && matches!(batch.state, State::Queued(at) if at <= now)).then_some(index)
    }

    fn send(&mut self, index: usize, epoch: i16, broker: i32) -> (Range<usize>, i32) {
        self.is_draining = false;
        if self.batches[index].sequence.is_none() {
            if self.epoch != epoch {
                self.start_epoch(epoch, false);
            }
            self.batches[index].sequence = Some(self.next_sequence);
            self.next_sequence = sequence_after(self.next_sequence, &self.batches[index].records);
        }
        // A broker that knows the producer rejects a batch that overtakes another.
        let is_unknown = self.batches.iter().all(|it| it.state != State::Delivered);
        if let Some(oldest) = self.pending().next() {
            oldest.is_overtaken |= is_unknown && oldest.broker().is_some_and(|it| it != broker);
        }
        let batch = &mut self.batches[index];
        batch.state = State::InFlight(broker);
        (batch.records.clone(), batch.sequence.unwrap())
    }

    /// franz-go gives all batches up, and its next one has the sequence of the oldest.
    fn give_up_all(&mut self, state: State) {
        let oldest = self.batches.iter().find(|it| it.is_pending()).unwrap();
        let may_fail = oldest.may_fail;
        self.next_sequence = oldest.sequence.unwrap_or(self.next_sequence);
        for batch in self.pending() {
            batch.state = state;
            batch.may_fail |= may_fail;
        }
    }

    fn expire(&mut self, library: Library, now: i64) {
        if library == Library::FranzGo {
            let is_due = self.pending().next().is_some_and(|it| it.deadline <= now);
            if is_due && self.pending().all(|it| it.broker().is_none() && !it.is_unsure) {
                self.give_up_all(State::Expired);
            }
            return;
        }
        for batch in self.batches.iter_mut().filter(|it| it.is_pending() && it.deadline <= now) {
            match library {
                Library::Librdkafka if batch.broker().is_some() => continue,
                Library::Librdkafka => self.needs_new_epoch = true,
                Library::Java if batch.retried_after.is_some() => {
                    let end = batch.sequence.map(|it| sequence_after(it, &batch.records));
                    self.unresolved = self.unresolved.max(end);
                }
                Library::Java | Library::FranzGo => {}
            }
            batch.state = State::Expired;
            self.has_given_up |= library == Library::Librdkafka || batch.sequence.is_some();
        }
        if !self.has_pending_sequence() && self.unresolved.take().is_some() {
            self.needs_new_epoch |= self.acknowledged != self.next_sequence;
        }
    }

    /// librdkafka derives a sequence from the number of a record, so one that was never sent leaves a
    /// gap too.
    fn purge(&mut self) {
        for batch in self.batches.iter_mut().filter(|it| matches!(it.state, State::Queued(_))) {
            if batch.sequence.is_none() && self.next_sequence > 0 {
                self.next_sequence = sequence_after(self.next_sequence, &batch.records);
            }
            batch.state = State::Purged;
            batch.may_fail = true;
            self.has_given_up |= self.next_sequence > 0;
        }
    }

    /// Java sends the halves at once. They have the deadline of the whole.
    fn split(&mut self, index: usize, now: i64) {
        let first = &mut self.batches[index];
        let Range { start, end } = first.records;
        first.records.end = start.midpoint(end);
        first.state = State::Queued(now);
        first.retried_after = Some(ErrorCode::MessageTooLarge);
        let sequence = first.sequence.map(|it| sequence_after(it, &first.records));
        let second = Batch { records: first.records.end..end, sequence, ..first.clone() };
        self.batches.insert(index + 1, second);
    }

    fn succeed(&mut self, library: Library, index: usize, attempt: &Attempt) {
        let batch = &self.batches[index];
        // Java completes a batch with the sequence that it has by then.
        if batch.is_pending() || attempt.epoch == self.epoch {
            let end = sequence_after(batch.sequence.unwrap(), &batch.records);
            self.acknowledged = self.acknowledged.max(end);
        }
        let first = if library == Library::Librdkafka { 0 } else { index };
        for batch in self.batches[first..=index].iter_mut().filter(|it| it.is_pending()) {
            batch.state = State::Delivered;
        }
    }

    /// Reacts to `OUT_OF_ORDER_SEQUENCE_NUMBER`. Returns whether the batch is retried.
    fn handle_out_of_order(&mut self, library: Library, attempt: &Attempt) -> bool {
        if library == Library::Librdkafka {
            self.needs_new_epoch = true;
            return attempt.sequence > self.acknowledged;
        }
        let has_own_gap = self.has_own_gap();
        for batch in self.pending() {
            batch.may_fail |= has_own_gap;
        }
        let expected = self.unresolved.unwrap_or(self.acknowledged);
        self.needs_new_epoch |= (attempt.epoch, attempt.sequence) == (self.epoch, expected);
        true
    }

    fn complete(&mut self, library: Library, attempt: &Attempt, error: ErrorCode, now: i64) {
        use ErrorCode as E;
        let index = self.batches.iter().position(|it| it.records == attempt.records).unwrap();
        if library == Library::FranzGo {
            return self.complete_in_franz_go(index, error, now);
        }
        let is_renumbered = std::mem::take(&mut self.batches[index].is_renumbered);
        let is_retried = match error {
            E::None => return self.succeed(library, index, attempt),
            _ if !self.batches[index].is_pending() => return,
            E::MessageTooLarge if library == Library::Java && attempt.records.len() > 1 => {
                return self.split(index, now);
            }
            E::OutOfOrderSequenceNumber => self.handle_out_of_order(library, attempt),
            _ => library.retries(error),
        };
        let batch = &mut self.batches[index];
        batch.may_be_stored |= !matches!(
            error,
            E::NotEnoughReplicas
                | E::OutOfOrderSequenceNumber
                | E::UnknownTopicId
                | E::UnknownTopicOrPartition
        );
        // An attempt that was certainly not stored is no excuse for a repeat, or for another order.
        batch.may_repeat |= is_renumbered && batch.may_be_stored;
        if is_retried {
            batch.state = State::Queued(now + RETRY_BACKOFF_MS);
            batch.retried_after = Some(error);
            self.is_draining = true;
        } else {
            batch.state = State::Failed(error);
            self.has_given_up = true;
            self.needs_new_epoch = true;
        }
    }

    fn complete_in_franz_go(&mut self, index: usize, error: ErrorCode, now: i64) {
        use ErrorCode as E;
        let is_oldest = self.batches.iter().position(Batch::is_pending) == Some(index);
        let batch = &mut self.batches[index];
        if !batch.is_pending() {
            return;
        }
        self.may_pipeline = is_oldest && error == E::None;
        batch.is_unsure |= matches!(
            error,
            E::None | E::NetworkException | E::NotEnoughReplicasAfterAppend | E::RequestTimedOut
        );
        if self.may_pipeline {
            batch.state = State::Delivered;
        } else if !is_oldest || Library::FranzGo.retries(error) {
            batch.state = State::Queued(now + RETRY_BACKOFF_MS);
        } else {
            self.give_up_all(State::Failed(error));
        }
    }
}

/// Times are in milliseconds. There is one connection to each broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IdempotentProducer {
    library: Library,
    epoch: i16,
    partitions: Vec<Partition>,
    /// The requests in flight to each broker, oldest first.
    requests: BTreeMap<i32, VecDeque<Vec<Attempt>>>,
    /// The partition that is served first in the next request.
    next_partition: usize,
}

impl IdempotentProducer {
    pub(crate) fn new(library: Library, partitions: usize) -> Self {
        let partitions = vec![Partition::default(); partitions];
        Self { library, epoch: 0, partitions, requests: BTreeMap::new(), next_partition: 0 }
    }

    /// Queues a batch, which expires at `deadline`. The check permits that only if it `may_expire`.
    pub(crate) fn send(&mut self, partition: usize, count: usize, deadline: i64, may_expire: bool) {
        let batches = &mut self.partitions[partition].batches;
        let start = batches.last().map_or(0, |it| it.records.end);
        batches.push(Batch {
            records: start..start + count,
            state: State::Queued(0),
            deadline,
            sequence: None,
            retried_after: None,
            is_oversized: false,
            is_renumbered: false,
            may_be_stored: false,
            is_unsure: false,
            is_overtaken: false,
            may_fail: may_expire,
            may_repeat: false,
        });
    }

    /// Queues a batch of one record that is too large, and so fails.
    pub(crate) fn send_oversized(&mut self, partition: usize, deadline: i64) {
        self.send(partition, 1, deadline, true);
        self.partitions[partition].batches.last_mut().unwrap().is_oversized = true;
    }

    /// Whether the simulation has to encode this batch above the topic's limit.
    pub(crate) fn is_oversized(&self, attempt: &Attempt) -> bool {
        let mut batches = self.partitions[attempt.partition].batches.iter();
        batches.any(|it| it.is_oversized && it.records == attempt.records)
    }

    /// Gives up the oldest batch of a partition, as if its time had come.
    pub(crate) fn expire_oldest(&mut self, partition: usize, now: i64) {
        if let Some(batch) = self.partitions[partition].pending().next() {
            batch.deadline = now;
            batch.may_fail = true;
        }
        self.partitions[partition].expire(self.library, now);
    }

    /// Gives up all batches that are not in flight. Only librdkafka has this call.
    pub(crate) fn purge(&mut self) {
        if self.library == Library::Librdkafka {
            self.partitions.iter_mut().for_each(Partition::purge);
        }
    }

    pub(crate) const fn library(&self) -> Library {
        self.library
    }

    /// How many batches have their report.
    pub(crate) fn reports(&self) -> usize {
        self.partitions.iter().flat_map(|it| &it.batches).filter(|it| !it.is_pending()).count()
    }

    /// Whether the application has the report of this record.
    pub(crate) fn is_reported(&self, partition: usize, record: usize) -> bool {
        let mut batches = self.partitions[partition].batches.iter();
        !batches.any(|it| it.is_pending() && it.records.contains(&record))
    }

    /// Whether Java retries a batch behind a gap of its own. On Apache Kafka too, that ends only when
    /// the batch expires.
    pub(crate) fn is_behind_own_gap(&self, partition: usize) -> bool {
        let partition = &self.partitions[partition];
        let oldest = partition.batches.iter().find(|it| it.is_pending());
        self.library == Library::Java
            && partition.has_own_gap()
            && oldest
                .is_some_and(|it| it.retried_after == Some(ErrorCode::OutOfOrderSequenceNumber))
    }

    /// Whether each batch has its report.
    pub(crate) fn is_flushed(&self) -> bool {
        !self.partitions.iter().flat_map(|it| &it.batches).any(Batch::is_pending)
    }

    /// How many epochs the producer has started after its first.
    pub(crate) const fn new_epochs(&self) -> i16 {
        self.epoch
    }

    /// Expires batches, and starts a new epoch if one is due. Returns whether requests may be sent.
    fn prepare(&mut self, now: i64) -> bool {
        for partition in &mut self.partitions {
            partition.expire(self.library, now);
        }
        if !self.partitions.iter().any(|it| it.needs_new_epoch) {
            return true;
        }
        let is_librdkafka = self.library == Library::Librdkafka;
        if is_librdkafka && self.requests.values().any(|it| !it.is_empty()) {
            return false;
        }
        self.epoch += 1;
        let any_has_own_gap = self.partitions.iter().any(Partition::has_own_gap);
        for partition in &mut self.partitions {
            if is_librdkafka {
                partition.start_epoch(self.epoch, any_has_own_gap);
            } else if partition.needs_new_epoch {
                partition.start_epoch(self.epoch, partition.has_own_gap());
            }
        }
        true
    }

    /// Returns a broker and the batches to send to it, if any. `leaders` has each partition's
    /// leader, as far as the client knows.
    pub(crate) fn next_request(
        &mut self,
        leaders: &[Option<i32>],
        now: i64,
    ) -> Option<(i32, Vec<Attempt>)> {
        if !self.prepare(now) {
            return None;
        }
        let Self { library, epoch, next_partition: first, .. } = *self;
        let order = (first..first + leaders.len()).map(|it| it % leaders.len());
        let sendable = order.filter_map(|partition| {
            let broker = leaders[partition]?;
            let has_room = self.requests.get(&broker).is_none_or(|it| it.len() < MAX_IN_FLIGHT);
            let index = self.partitions[partition].sendable(library, epoch, broker, now)?;
            has_room.then_some((broker, partition, index))
        });
        let sendable: Vec<_> = sendable.collect();
        let &(broker, first, _) = sendable.first()?;
        self.next_partition = first + 1;
        let count = if library == Library::Librdkafka { 1 } else { sendable.len() };
        let mut attempts = Vec::new();
        for &(_, partition, index) in sendable[..count].iter().filter(|it| it.0 == broker) {
            let (records, sequence) = self.partitions[partition].send(index, epoch, broker);
            let epoch = self.partitions[partition].epoch;
            attempts.push(Attempt { partition, records, epoch, sequence });
        }
        self.requests.entry(broker).or_default().push_back(attempts.clone());
        Some((broker, attempts))
    }

    /// Handles the response to the oldest request to a broker.
    pub(crate) fn handle_response(
        &mut self,
        broker: i32,
        mut result: impl FnMut(&Attempt) -> ErrorCode,
        now: i64,
    ) {
        for attempt in self.requests.get_mut(&broker).unwrap().pop_front().unwrap() {
            let error = result(&attempt);
            self.partitions[attempt.partition].complete(self.library, &attempt, error, now);
        }
    }

    /// The broker has closed the connection, or the client has after a request's timeout.
    pub(crate) fn handle_disconnect(&mut self, broker: i32, now: i64) {
        while self.requests.get(&broker).is_some_and(|it| !it.is_empty()) {
            self.handle_response(broker, |_| ErrorCode::NetworkException, now);
        }
    }

    /// Compares the reports with the numbers of this producer's records in a partition's log.
    pub(crate) fn check(&self, partition: usize, stored: &[usize]) -> Result<(), Violation> {
        let mut previous = None;
        for batch in &self.partitions[partition].batches {
            let describe = || format!("{:?}: {batch:?} of {partition} in {stored:?}", self.library);
            let is_delivered = batch.state == State::Delivered;
            if !is_delivered && (batch.is_pending() || !batch.may_fail) {
                return Err(Violation::NotDelivered(describe()));
            }
            for record in batch.records.clone() {
                let mut positions = (0..stored.len()).filter(|it| stored[*it] == record);
                match (positions.next(), positions.next()) {
                    (None, _) if is_delivered => return Err(Violation::Lost(describe())),
                    _ if batch.may_repeat => {}
                    (_, Some(_)) => return Err(Violation::Duplicate(describe())),
                    (position, _) if is_delivered && position < previous => {
                        return Err(Violation::Reordered(describe()));
                    }
                    (position, _) if is_delivered => previous = position,
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

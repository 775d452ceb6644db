//! The order of the batches on one connection, also where no log remembers a refusal.
//!
//! `RefusedTurns` in `producer` has the same rule for hosts without `wire`. It keeps the rule in each
//! partition, since their connection does not know a batch's partition. Here the connection does, so
//! the order outlasts a missing or replaced log. `tests/producer/guide/overtaking.rs` drives both.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::hash::BuildHasher as _;
use core::ops::RangeInclusive;
use foldhash::fast::FixedState;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::TopicProduceData;

use super::{FIRST_VERSION_WITH_TOPIC_IDS, ProduceExchange, State, first_header};
use crate::broker::EarlierBatches;
use crate::error_code::ErrorCode;
use crate::events::{error, info};
use crate::metadata::TopicView;
use crate::producer::{BatchSequence, Refusal};
use crate::time::Timestamp;
use crate::wire::dispatch::Context;

/// For how many partitions and producers a connection remembers a failed batch.
const MAX_FAILURES: usize = 1024;

/// Keeps the batches of a connection's `Produce` requests in order. A host has one for each
/// connection.
///
/// A client has up to five batches of a partition in flight. If the first gets a retriable error and
/// the second is stored, librdkafka reports both as delivered. A log [remembers its
/// refusals](crate::producer#refusals), but the broker may not know the topic yet, or have no log
/// for it, or replace the log. So for each producer and partition, this value remembers the last batch
/// of the connection if it has failed, with any error.
///
/// Clients retry from their oldest batch. The next batch therefore passes if it has the same epoch and no
/// higher sequence, and then also ends the earlier refusals that its log remembers. The first batch of a
/// new epoch passes too, once the failed one's request has ended. Any other batch is held back, and is
/// remembered in place of the failed one:
///
/// | the failed batch had | the next batch gets |
/// | --- | --- |
/// | an error that clients retry | the same error, unless the log has got the failed batch meanwhile |
/// | any other error | `NOT_ENOUGH_REPLICAS`, if the log does not know the producer. Any other log rejects a gap by itself |
/// | a topic id that was unknown | `UNKNOWN_TOPIC_ID` in such a log, whichever topic the batch is for |
///
/// A topic has one order under its name and under each id that it has had, since Java's client keeps its
/// sequences when its topic is created again. The last row holds for the same partition number. An unknown id
/// does not say which topic it was for, so for five minutes that row can also hit the producer's first batch
/// to another topic.
///
/// All this costs one retry to a client that has given the failed batch up. With idempotence, sarama up to
/// 1.46 can instead fail dozens of valid records after its first batch has failed for good, as when it is too
/// large. It starts a new epoch, and retries the next batch with the old one. It reports these failures, and
/// version 1.50 does not have them. Kafka stores that next batch, which harms other clients.
///
/// One defect remains, which Kafka has too. After an error that it does not retry, librdkafka starts a new
/// epoch. It may then repeat a batch whose response was lost.
///
/// [`begin`](Self::begin) a request, run its calls, and [`end`](Self::end) it before the next
/// begins. A wait for a [commit](crate::wire::dispatch::Call::Commit) or for replication may come
/// after the end, but a host with replicas should end the request after it: only then does this value
/// remember a batch that is truncated before the next one is read. [`ProduceExchange`] has an example.
/// With storage that assigns the offsets, a [pipelined](Self::pipelined) value runs several requests.
///
/// It holds the failed batches of 1,024 partitions and producers. After one more, the next request stores
/// nothing, and [closes](super::ProduceOutcome::Close) the connection. So does a batch that follows a
/// missing one when the time of that refusal has ended, since the request may have waited to be read.
#[derive(Debug, Default)]
pub struct ProduceOrder {
    /// The last batch of each producer and partition whose request has ended, if it has failed.
    failures: BTreeMap<Key, Refusal>,
    /// The requests that have begun and not ended, oldest first.
    requests: VecDeque<Request>,
    /// How many of these there may be when a further one begins.
    earlier_requests_max: usize,
    /// Empty. The next request takes its capacity.
    spare_batches: Vec<Batch>,
    /// Whether a refusal may have been missed, so that no later batch is safe to store.
    is_closed: bool,
}

#[derive(Debug)]
struct Request {
    fingerprint: u64,
    /// Those that have a producer, ordered by their keys.
    batches: Vec<Batch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    producer_id: i64,
    partition: i32,
    topic: Topic,
}

/// A client has one order for a topic's name, whichever id it sends. These are hashes, since the
/// name of an unknown topic can be long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Name(u64),
    /// The topic is deleted, or this broker does not have it yet.
    UnknownId(u64),
}

impl Key {
    /// The keys of the same producer and partition index whose topics may have any name.
    const fn with_unknown_ids(self) -> RangeInclusive<Self> {
        Self { topic: Topic::UnknownId(0), ..self }..=Self {
            topic: Topic::UnknownId(u64::MAX),
            ..self
        }
    }
}

#[derive(Debug)]
struct Batch {
    /// The indexes of the topic and of its partition in the response.
    position: (usize, usize),
    key: Key,
    /// The key that the batch would have had before this broker knew the topic id in its request.
    unknown_id_key: Key,
    sequence: BatchSequence,
}

impl ProduceOrder {
    /// Creates the value for a connection that runs up to `requests_max` requests at a time, and at
    /// least one. These can share a [write](crate::wire::dispatch::CombinedAppend). An idempotent
    /// producer has up to five in flight, and others any number, so **stop reading the connection at
    /// the limit**.
    ///
    /// [Begin](Self::begin) and [end](Self::end) the requests in the order of their arrival. A batch
    /// of an idempotent producer is stored only after the one that has begun before it, whatever
    /// becomes of that one and of the log. If it reaches the log first, it gets
    /// `NOT_ENOUGH_REPLICAS`, and the client sends it again. Nothing here orders the batches of other
    /// producers, so pass all to their log in the order of their requests.
    ///
    /// A batch can also reach the log first while the one before it waits for its
    /// [verification](crate::wire::dispatch::Call::Admission). To save that retry, hold a connection's
    /// appends back while an earlier request has such a call open.
    pub fn pipelined(requests_max: usize) -> Self {
        Self { earlier_requests_max: requests_max.saturating_sub(1), ..Self::default() }
    }

    /// Authorizes and checks a request, and splits it into calls. If the previous request has not
    /// [ended](Self::end), or a [pipelined](Self::pipelined) value is at its limit, it logs an error,
    /// stores nothing, and closes the connection. O(n log n) in the partitions, times the requests
    /// that have not ended and the refusals of unknown topic ids. It allocates a few times for each
    /// topic, and not for each partition.
    pub fn begin(
        &mut self,
        request: ProduceRequest,
        context: &Context<'_>,
        now: Timestamp,
    ) -> ProduceExchange {
        if self.requests.len() > self.earlier_requests_max {
            error!("a Produce has begun before ProduceOrder::end of the previous one");
            self.requests.pop_front();
            self.is_closed = true;
        }
        let mut batches = core::mem::take(&mut self.spare_batches);
        let mut exchange = ProduceExchange::new(request, context, |it| {
            list_batches(it, context, &mut batches);
        });
        if self.is_closed {
            exchange.close();
        } else if !self.failures.is_empty() || !self.requests.is_empty() {
            for batch in &batches {
                if let Some(write) = exchange.write_at(batch.position)
                    && let State::New(call) = &mut write.state
                {
                    call.earlier = self.earlier_batches(batch, now);
                }
            }
        }
        self.requests.push_back(Request { fingerprint: exchange.request_fingerprint, batches });
        exchange
    }

    /// Only the log can tell whether a failed batch is still missing: it may have come by replication, or on
    /// another connection. The same holds for one whose request has not ended.
    fn earlier_batches(&self, batch: &Batch, now: Timestamp) -> Option<EarlierBatches> {
        /// An error that all clients retry.
        const RETRY: ErrorCode = ErrorCode::NotEnoughReplicas;
        let Batch { key, sequence, .. } = *batch;
        // The last one may be the retry of a stored batch, which would let this one overtake the others.
        let predecessor = self
            .unended(key..=key)
            .filter(|it| sequence.follows(*it))
            .reduce(|highest, it| if it.goes_back_from(highest) { highest } else { it });
        let unended = predecessor.or_else(|| self.unended(key..=key).last());
        let unended = unended.and_then(|it| Refusal::new(it, RETRY, now));
        let fenced = self.unended(key..=key).filter(|it| sequence.has_later_epoch(*it)).last();
        match (unended.as_ref().or_else(|| self.failures.get(&key)), fenced) {
            (Some(previous), _) if sequence.follows(previous.batch) => {
                Some(if previous.is_retried() {
                    EarlierBatches::Awaited(previous.batch, previous.code)
                } else {
                    EarlierBatches::Uncertain(RETRY)
                })
            }
            // A new epoch that reaches the log first would fail this batch for good.
            (_, Some(fenced)) => Some(EarlierBatches::Awaited(fenced, RETRY)),
            (Some(previous), _) if sequence.goes_back_from(previous.batch) => {
                Some(EarlierBatches::Finished)
            }
            _ => self
                .follows_unknown_id(batch, now)
                .then_some(EarlierBatches::Uncertain(ErrorCode::UnknownTopicId)),
        }
    }

    /// The sequences of the batches with these keys in the requests that have not ended.
    fn unended(&self, keys: RangeInclusive<Key>) -> impl Iterator<Item = BatchSequence> {
        let (first, last) = keys.into_inner();
        self.requests.iter().flat_map(move |Request { batches, .. }| {
            let from_first = batches.iter().skip(batches.partition_point(|it| it.key < first));
            from_first.take_while(move |it| it.key <= last).map(|it| it.sequence)
        })
    }

    /// Whether an earlier batch had a topic id that was unknown, and may be of this batch's topic.
    fn follows_unknown_id(&self, batch: &Batch, now: Timestamp) -> bool {
        let keys = batch.key.with_unknown_ids();
        // Nothing settles the refusal for a deleted topic, so it counts only for its time.
        let counts = |key: &Key, it: &Refusal| *key == batch.unknown_id_key || !it.has_ended(now);
        let failed = self.failures.range(keys.clone()).filter(|(key, it)| counts(key, it));
        failed
            .map(|(_, it)| it.batch)
            .chain(self.unended(keys))
            .any(|it| batch.sequence.follows(it))
    }

    /// Ends the oldest request, whose batches are appended or refused, and remembers its errors. A
    /// batch that has not got that far counts as refused. O(n log n) in the partitions.
    pub fn end(&mut self, exchange: &mut ProduceExchange, now: Timestamp) {
        /// Limits the capacity that an idle connection retains after a large request.
        const MAX_RETAINED_BATCHES: usize = 64;
        let request = self.requests.pop_front();
        let request = request.filter(|it| it.fingerprint == exchange.request_fingerprint);
        if request.is_none() {
            error!("ProduceOrder::end has got a request that is not the current one");
            self.is_closed = true;
        }
        let mut batches = request.map(|it| it.batches).unwrap_or_default();
        for batch in batches.drain(..) {
            // Nothing is stored any more, and each further refusal would search for room again.
            if self.is_closed {
                break;
            }
            self.remember(&batch, exchange, now);
        }
        // An emptied map keeps its root node.
        if self.failures.is_empty() {
            self.failures = BTreeMap::new();
        }
        batches.shrink_to(MAX_RETAINED_BATCHES);
        self.spare_batches = batches;
        // This connection now keeps later batches from being stored, whatever the logs remember.
        exchange.must_close &= self.is_closed;
    }

    fn remember(&mut self, batch: &Batch, exchange: &mut ProduceExchange, now: Timestamp) {
        let Batch { position, key, unknown_id_key, sequence } = *batch;
        let previous = self.failures.remove(&key);
        self.failures.remove(&unknown_id_key);
        let error = exchange.append_result(position).filter(|it| *it != ErrorCode::None);
        let Some(code) = error else { return };
        // Also if no client sends this batch again: Java and librdkafka then move the next one to a new
        // epoch, and would repeat it if it were stored and its response were lost.
        let mut failure = Refusal::of_any_error(sequence, code, now);
        // A batch that has only waited does not extend the wait of a client that never retries.
        let held = exchange.write_at(position).filter(|it| it.is_after_refusal);
        let held_until = held.as_ref().and_then(|it| it.held_until);
        if held.is_some()
            && let Some(mut cause) = previous.filter(|it| sequence.follows(it.batch))
        {
            // The client has given the earlier batch up, or this request has waited that long to
            // be read. In both cases it gets on with a new connection, and loses nothing.
            self.is_closed = !cause.holds_at(now);
            exchange.must_close |= self.is_closed;
            failure.deadline = cause.deadline;
        }
        // The log waits for a batch that may be older than `previous`, or from another connection.
        failure.deadline = failure.deadline.min(held_until.unwrap_or(failure.deadline));
        if self.failures.len() >= MAX_FAILURES {
            self.failures.retain(|_, it| !it.has_ended(now));
        }
        if self.failures.len() < MAX_FAILURES {
            self.failures.insert(key, failure);
        } else {
            info!("too many batches are refused: the connection is closed");
            self.is_closed = true;
        }
    }
}

fn list_batches(topics: &[TopicProduceData], context: &Context<'_>, batches: &mut Vec<Batch>) {
    let hasher = FixedState::default();
    for (topic_index, data) in topics.iter().enumerate() {
        let name = if context.version() >= FIRST_VERSION_WITH_TOPIC_IDS {
            context.image.topic_by_id(data.topic_id.into()).map(TopicView::name)
        } else {
            Some(data.name.as_str())
        };
        let unknown_id = Topic::UnknownId(hasher.hash_one(data.topic_id));
        let topic = name.map_or(unknown_id, |it| Topic::Name(hasher.hash_one(it)));
        for (index, partition) in data.partition_data.iter().enumerate() {
            let Some(header) = first_header(partition.records.as_ref()) else { continue };
            let Some(sequence) = BatchSequence::of_header(&header) else { continue };
            let key = Key { producer_id: sequence.producer_id, partition: partition.index, topic };
            batches.push(Batch {
                position: (topic_index, index),
                key,
                unknown_id_key: Key { topic: unknown_id, ..key },
                sequence,
            });
        }
    }
    batches.sort_unstable_by_key(|it| it.key);
}

impl ProduceExchange {
    fn write_at(&mut self, position: (usize, usize)) -> Option<&mut super::Write> {
        let index = self.writes.binary_search_by_key(&position, |it| it.position).ok()?;
        self.writes.get_mut(index)
    }

    /// The error of a partition so far: `NONE` for an appended batch that waits for its commit.
    fn append_result(&mut self, position: (usize, usize)) -> Option<ErrorCode> {
        // A batch whose wait has timed out may be truncated before the next one is read.
        let waits = self.write_at(position).is_some_and(|it| !matches!(it.state, State::Done));
        let response = self.topics.get(position.0)?.partition_responses.get(position.1)?;
        match ErrorCode::from_code(response.error_code)? {
            ErrorCode::RequestTimedOut if waits && response.base_offset >= 0 => {
                Some(ErrorCode::None)
            }
            code => Some(code),
        }
    }

    /// Stores none of the batches, and fails each with `code`. No call may have been taken.
    pub(in crate::wire) fn refuse(&mut self, code: ErrorCode) {
        while let Some((id, _)) = self.next_call() {
            self.complete(id, code.into());
        }
    }

    /// Stores none of the batches, and closes the connection.
    fn close(&mut self) {
        self.writes.clear();
        self.first_replies_left = 0;
        self.results_left = 0;
        self.must_close = true;
    }
}

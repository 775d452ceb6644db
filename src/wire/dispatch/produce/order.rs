//! The order of the batches on one connection, also where no log remembers a refusal.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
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
use crate::producer::{BatchSequence, Refusal, Refusals};
use crate::time::Timestamp;
use crate::wire::dispatch::Context;

/// Keeps the batches of a connection's `Produce` requests in order. A host has one for each
/// connection.
///
/// A client has up to five batches of a partition in flight. If the first gets a retriable error and
/// the second is stored, librdkafka reports both as delivered. A log [remembers its
/// refusals](crate::producer#refusals), but the broker may not know the topic yet, or have no log
/// for it, or replace the log. This value remembers all retriable errors of the connection, by the
/// same rules. A batch that its log has held back for a refusal on another connection counts as refused.
///
/// A client may never send a refused batch again: it can give the batch up, or have it stored by
/// another broker. Clients retry from their oldest batch, so a batch whose sequence is not after the
/// previous one of the connection ends all refusals before it, also those that its log remembers.
///
/// A topic has one order under its name and under each id that it has had. Clients also send records
/// again after `OUT_OF_ORDER_SEQUENCE_NUMBER`, and after `MESSAGE_TOO_LARGE` for a batch of several. Such
/// a batch, and one with an unknown topic id, hold back later ones only in a log that does not know their
/// producer: any other log rejects the gap.
///
/// [`begin`](Self::begin) a request, run its calls, and [`end`](Self::end) it before the next
/// begins. A wait for a [commit](crate::wire::dispatch::Call::Commit) or for replication may come
/// after the end, but a host with replicas should end the request after it: only then does this value
/// remember a batch that is truncated before the next one is read. [`ProduceExchange`] has an example.
/// With storage that assigns the offsets, a [pipelined](Self::pipelined) value runs several requests.
///
/// It holds the refusals of 1,024 partitions and producers. After one more, the next request stores
/// nothing, and [closes](super::ProduceOutcome::Close) the connection. So does a batch that follows a
/// missing one when the time of that refusal has ended, since the request may have waited to be read.
#[derive(Debug, Default)]
pub struct ProduceOrder {
    refusals: Refusals<Key>,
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
    has_several_records: bool,
    /// Whether the time of one of its producer's refusals has ended.
    has_old_refusal: bool,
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

    /// Begins a request, as [`ProduceExchange::new`] does. If the previous request has not
    /// [ended](Self::end), or a [pipelined](Self::pipelined) value is at its limit, it logs an error,
    /// stores nothing, and closes the connection. O(n log n) in the partitions, times the requests
    /// that have not ended and the refusals of unknown topic ids.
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
        let mut exchange = ProduceExchange::inspecting(request, context, |it| {
            list_batches(it, context, &mut batches);
        });
        if self.is_closed {
            exchange.close();
        } else if !self.refusals.is_empty() || !self.requests.is_empty() {
            self.attach_earlier_batches(&mut batches, &mut exchange, now);
        }
        self.requests.push_back(Request { fingerprint: exchange.request_fingerprint, batches });
        exchange
    }

    /// Only the log can tell whether a refused batch is still missing: it may have come by
    /// replication, or on another connection. The same holds for one whose request has not ended.
    fn attach_earlier_batches(
        &mut self,
        batches: &mut [Batch],
        exchange: &mut ProduceExchange,
        now: Timestamp,
    ) {
        for batch in batches {
            let Batch { key, sequence, .. } = *batch;
            // A request that has not ended has a batch that came after the latest.
            let is_oldest =
                self.refusals.is_oldest(&key, sequence) && self.unended(key..=key).next().is_none();
            if is_oldest {
                self.refusals.forget_before(&key, sequence);
            }
            let refused = self.refusals.retain_of(&key, |it| {
                batch.has_old_refusal |= !it.holds_at(now);
                it.outlasts(sequence)
            });
            if let Some(write) = exchange.write_at(batch.position)
                && let State::New(call) = &mut write.state
            {
                let has_unknown_topic_id = self.follows_unknown_id(batch, now);
                call.earlier =
                    (is_oldest || refused.is_some() || has_unknown_topic_id).then(|| {
                        Box::new(EarlierBatches {
                            are_finished: is_oldest,
                            refused,
                            has_unknown_topic_id,
                        })
                    });
                call.predecessor = self.predecessor(key, sequence);
            }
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
        self.refusals
            .range(keys.clone())
            .any(|(key, it)| it.precedes(batch.sequence) && counts(key, it))
            || self.unended(keys).any(|it| it.precedes(batch.sequence))
    }

    /// The latest batch before `sequence` in the requests that have not ended. It is not stored
    /// before those that precede it.
    fn predecessor(&self, key: Key, sequence: BatchSequence) -> Option<BatchSequence> {
        let earlier = self.unended(key..=key).filter(|it| it.precedes(sequence));
        earlier.reduce(|latest, it| if latest.precedes(it) { it } else { latest })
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
            self.refusals.set_latest(&batch.key, batch.sequence);
        }
        batches.shrink_to(MAX_RETAINED_BATCHES);
        self.spare_batches = batches;
        // This connection now keeps later batches from being stored, whatever the logs remember.
        exchange.must_close &= self.is_closed;
    }

    fn remember(&mut self, batch: &Batch, exchange: &mut ProduceExchange, now: Timestamp) {
        let Batch { position, key, sequence, has_old_refusal, .. } = *batch;
        // Only the log may have the refusal that has held a batch back, or an earlier request may
        // have settled it since. The batch then needs its own, or the next one could overtake it.
        if exchange.write_at(position).is_some_and(|it| it.is_after_refusal)
            && self.refusals.insert_held_back(&key, sequence)
        {
            // The client has given the earlier batch up, or this request has waited that long to
            // be read. In both cases it gets on with a new connection, and loses nothing.
            self.is_closed = has_old_refusal;
            exchange.must_close |= has_old_refusal;
            return;
        }
        let refusal = match exchange.append_result(position) {
            Some(ErrorCode::None) => {
                self.refusals.settle(&key, sequence);
                self.refusals.settle(&batch.unknown_id_key, sequence);
                None
            }
            // Java's client splits it, and the parts keep their sequences.
            Some(code @ ErrorCode::MessageTooLarge) if batch.has_several_records => {
                Some(Refusal::of_rejected(sequence, code, now))
            }
            // The log may lose the producer before the next batch. If it then stored that one,
            // librdkafka would report both as delivered.
            Some(code @ ErrorCode::OutOfOrderSequenceNumber) => {
                Some(Refusal::of_rejected(sequence, code, now))
            }
            // Some client may send the records again after any error of the host's, so one that is not
            // remembered as retriable counts like the case above.
            Some(code) if exchange.is_refused => Refusal::new(sequence, code, now).or_else(|| {
                Some(Refusal::of_rejected(sequence, ErrorCode::OutOfOrderSequenceNumber, now))
            }),
            code => code.and_then(|code| Refusal::new(sequence, code, now)),
        };
        if refusal.is_some_and(|it| !self.refusals.try_insert(key, it, now)) {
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
                has_several_records: header.count > 1,
                has_old_refusal: false,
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
        self.is_refused = true;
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

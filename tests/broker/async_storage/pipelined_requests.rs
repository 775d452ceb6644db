//! Clients that behave as the real ones do, on connections that run all their requests at once. The
//! storage assigns the offsets.

use super::fixtures::{ORDERS, new_log};
use super::host::{ORDERS_ID, image};
use crate::assert_logs;
use crate::idempotent_producer::{Attempt, IdempotentProducer, Library};
use crate::replica::{NOW, batch};
use crate::seed::cases;
use alloc::collections::{BTreeMap, VecDeque};
use core::ops::Range;
use kafka_coordination::broker::{AdmissionOutcome, LogValidator, PartitionLog};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::transaction::{ProducerKey, TransactionResponse};
use kafka_coordination::wire::dispatch::{
    Call, CallId, CombinedAppend, Context, PreparedAppend, ProduceExchange, ProduceOrder,
    ProduceOutcome, Reply,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicId};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, RequestHeader, TopicName, TransactionalId};
use proptest::prelude::*;

const IN_FLIGHT: usize = 5;
const BROKER: i32 = 1;
/// A batch of two records fits, and one of three does not.
const MAX_MESSAGE_BYTES: usize = 100;
/// The index of a client, the correlation id of its request, and the call.
type Caller = (usize, i32, CallId);

struct Connection {
    order: ProduceOrder,
    /// By correlation id, oldest first.
    requests: VecDeque<(i32, ProduceExchange)>,
}

impl Default for Connection {
    fn default() -> Self {
        Self { order: ProduceOrder::pipelined(IN_FLIGHT), requests: VecDeque::new() }
    }
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    Stored,
    Refused,
    /// The storage keeps up to this many batches, and the log is recovered.
    Unknown(usize),
}

struct Host {
    image: ClusterImage,
    topic_id: TopicId,
    log: PartitionLog,
    stored: Vec<Vec<u8>>,
    /// How many of the stored batches are of deleted topics.
    deleted: usize,
    connections: BTreeMap<usize, Connection>,
    /// The appends of closed connections stay here too.
    waiting: Vec<(Caller, PreparedAppend)>,
    write: Option<CombinedAppend<Caller>>,
    writes: usize,
    last_request: i32,
    /// Whether the next transaction verification gets no response.
    loses_verification: bool,
    now: Timestamp,
}

impl Host {
    fn new() -> Self {
        let mut host = Self {
            image: image(),
            topic_id: ORDERS_ID,
            log: new_log(),
            stored: Vec::new(),
            deleted: 0,
            connections: BTreeMap::new(),
            waiting: Vec::new(),
            write: None,
            writes: 0,
            last_request: 0,
            loses_verification: false,
            now: NOW,
        };
        host.recover();
        host
    }

    fn recover(&mut self) {
        self.log = new_log();
        for bytes in &self.stored[self.deleted..] {
            self.log.replay(&RecordBatch::read(bytes).unwrap(), self.now).unwrap();
        }
        self.log.set_leader_epoch(Some(0));
    }

    /// Deletes the topic, and creates it again with another id.
    fn recreate_topic(&mut self) {
        let reply = |(caller, _)| (caller, ErrorCode::NotLeaderOrFollower.into());
        let replies = self.waiting.drain(..).map(reply).collect();
        self.complete(replies);
        self.topic_id = TopicId::from_u128(self.now.as_millis().try_into().unwrap());
        let mut delta = ImageDelta::new(1);
        delta.create_topic(self.topic_id, ORDERS).add_partition(self.topic_id, 0, &[1]);
        self.image = ClusterImage::new();
        self.image.apply(&delta).unwrap();
        self.deleted = self.stored.len();
        self.recover();
    }

    fn receive(&mut self, client: usize, records: Vec<u8>) {
        self.receive_for(None, client, records);
    }

    /// Without an id, the request has the topic's name.
    fn receive_for(&mut self, topic_id: Option<TopicId>, client: usize, records: Vec<u8>) {
        let data = PartitionProduceData::default().with_records(Some(records.into()));
        let topic = TopicProduceData::default();
        let (version, topic) = match topic_id {
            Some(id) => (13, topic.with_topic_id(id.into())),
            None => (12, topic.with_name(TopicName(ORDERS.into()))),
        };
        let topics = vec![topic.with_partition_data(vec![data])];
        let request = ProduceRequest::default().with_acks(-1).with_topic_data(topics);
        let request = request.with_transactional_id(Some(TransactionalId("id".into())));
        self.last_request += 1;
        let connection = self.connections.entry(client).or_default();
        let exchange = with_context(&self.image, version, self.last_request, |context| {
            connection.order.begin(request, context)
        });
        connection.requests.push_back((self.last_request, exchange));
        self.run_calls(client, self.last_request);
    }

    fn run_calls(&mut self, client: usize, request: i32) {
        let Some(exchange) = find(&mut self.connections, client, request) else { return };
        while let Some((id, call)) = exchange.next_call() {
            match call {
                Call::Append(call) => {
                    let mut validator = LogValidator::default();
                    validator.max_message_bytes = MAX_MESSAGE_BYTES;
                    let append = call.validate(&validator, self.now, &mut |_, _| None);
                    self.waiting.push(((client, request, id), append));
                }
                Call::Admission(call) if core::mem::take(&mut self.loses_verification) => {
                    let lost = AdmissionOutcome::failed(ErrorCode::NetworkException);
                    exchange.complete(id, call.finish_remote([lost]));
                }
                Call::Admission(call) => {
                    let added = AdmissionOutcome::from(TransactionResponse::AddPartitions(Ok(())));
                    exchange.complete(id, call.finish_remote([added]));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn complete(&mut self, replies: Vec<(Caller, Reply)>) {
        for ((client, request, id), reply) in replies {
            if let Some(exchange) = find(&mut self.connections, client, request) {
                exchange.complete(id, reply);
            }
            self.run_calls(client, request);
        }
    }

    fn begin_write(&mut self, max_appends: usize) {
        if self.write.is_none() {
            let appends = self.waiting.drain(..max_appends.min(self.waiting.len()));
            let (replies, write) = CombinedAppend::begin(&mut self.log, appends, self.now);
            self.writes += usize::from(write.is_some());
            self.write = write;
            self.complete(replies);
        }
    }

    fn end_write(&mut self, outcome: Outcome) {
        let Some(write) = self.write.take() else { return };
        let base_offset = self.log.end_offset() + 10;
        let offsets = base_offset..base_offset + write.record_count();
        let batches: Vec<_> = write.batches_at(base_offset).map(|it| it.parts().concat()).collect();
        let replies = match outcome {
            Outcome::Stored => {
                self.stored.extend(batches);
                write.written(&mut self.log, offsets, self.now)
            }
            Outcome::Refused => write.refused(&mut self.log),
            Outcome::Unknown(count) => {
                self.stored.extend(batches.into_iter().take(count));
                self.recover();
                write.abandon()
            }
        };
        self.complete(replies);
    }

    /// Ends a connection's oldest request, if it is complete.
    fn respond(&mut self, client: usize) -> Option<ProduceOutcome> {
        let connection = self.connections.get_mut(&client)?;
        connection.requests.front().filter(|(_, exchange)| exchange.is_complete())?;
        let (request, mut exchange) = connection.requests.pop_front()?;
        connection.order.end(&mut exchange);
        Some(with_context(&self.image, 12, request, |context| exchange.into_response(context, 0)))
    }

    fn errors(&mut self, client: usize) -> Vec<ErrorCode> {
        core::iter::from_fn(|| self.respond(client)).map(|it| error(&it).unwrap()).collect()
    }

    /// Writes until no append waits, and returns the errors of a client's requests.
    fn write_all(&mut self, client: usize, outcome: Outcome) -> Vec<ErrorCode> {
        while !self.waiting.is_empty() {
            self.begin_write(usize::MAX);
            self.end_write(outcome);
        }
        self.errors(client)
    }

    /// The values of a producer's stored records.
    fn values(&self, producer_id: usize) -> Vec<usize> {
        let batches = self.stored.iter().map(|it| RecordBatch::read(it).unwrap());
        let own = batches.filter(|it| it.header().producer_id == producer_id as i64);
        let records = own.flat_map(|it| it.records().unwrap());
        let values = records.map(|it| it.unwrap().value.unwrap().try_into().unwrap());
        values.map(|it| i64::from_be_bytes(it) as usize).collect()
    }
}

fn with_context<T>(
    image: &ClusterImage,
    version: i16,
    request: i32,
    call: impl FnOnce(&Context<'_>) -> T,
) -> T {
    let header = RequestHeader::default().with_request_api_version(version);
    let header = header.with_correlation_id(request);
    call(&Context::new(&header, [10, 0, 0, 1].into(), image, 1, 1))
}

fn find(
    connections: &mut BTreeMap<usize, Connection>,
    client: usize,
    request: i32,
) -> Option<&mut ProduceExchange> {
    let mut requests = connections.get_mut(&client)?.requests.iter_mut();
    requests.find(|(id, _)| *id == request).map(|(_, exchange)| exchange)
}

/// `None` if the connection is closed.
fn error(outcome: &ProduceOutcome) -> Option<ErrorCode> {
    let ProduceOutcome::Respond(response) = outcome else { return None };
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
}

fn record(producer_id: usize, sequence: i32, is_transactional: bool) -> Vec<u8> {
    batch(ProducerKey::new(producer_id as i64, 0), sequence, is_transactional, sequence.into())
}

#[test]
fn a_hundred_connections_with_five_requests_in_flight_take_two_writes() {
    let mut host = Host::new();
    for sequence in 0..5 {
        for client in 0..100 {
            host.receive(client, record(client, sequence, false));
            // The first request has a write to itself.
            host.begin_write(usize::MAX);
        }
    }
    while host.write.is_some() {
        host.end_write(Outcome::Stored);
        host.begin_write(usize::MAX);
    }
    assert_eq!(host.writes, 2);
    for client in 0..100 {
        assert_eq!(host.errors(client), [ErrorCode::None; 5]);
        assert_eq!(host.values(client), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn a_recovered_log_stores_no_waiting_batch_ahead_of_a_lost_one() {
    use ErrorCode::{NotEnoughReplicas, RequestTimedOut};
    for (kept, error, values) in [(0, NotEnoughReplicas, &[][..]), (1, ErrorCode::None, &[0, 1, 2])]
    {
        let mut host = Host::new();
        (0..3).for_each(|sequence| host.receive(7, record(7, sequence, false)));
        host.begin_write(1);
        host.end_write(Outcome::Unknown(kept));
        host.begin_write(usize::MAX);
        host.end_write(Outcome::Stored);
        assert_eq!(host.errors(7), [RequestTimedOut, error, error]);
        assert_eq!(host.values(7), values);
    }
}

#[test]
fn the_retries_of_a_connection_share_a_write() {
    let mut host = Host::new();
    for (outcome, error) in
        [(Outcome::Refused, ErrorCode::KafkaStorageError), (Outcome::Stored, ErrorCode::None)]
    {
        (0..5).for_each(|sequence| host.receive(7, record(7, sequence, false)));
        host.begin_write(usize::MAX);
        host.end_write(outcome);
        assert_eq!(host.errors(7), [error; 5]);
    }
    assert_eq!(host.values(7), [0, 1, 2, 3, 4]);
}

#[test]
fn the_first_batches_of_a_transaction_share_a_write_after_their_verifications() {
    let mut host = Host::new();
    (0..5).for_each(|sequence| host.receive(7, record(7, sequence, true)));
    host.begin_write(usize::MAX);
    assert!(host.write.is_none());
    host.begin_write(usize::MAX);
    host.end_write(Outcome::Stored);
    assert_eq!(host.errors(7), [ErrorCode::None; 5]);
    assert_eq!(host.values(7), [0, 1, 2, 3, 4]);
}

#[test]
fn a_request_beyond_the_limit_stores_nothing() {
    let mut host = Host::new();
    (0..5).for_each(|sequence| host.receive(7, record(7, sequence, false)));
    assert_logs(&["ERROR a Produce has begun before"], || host.receive(7, record(7, 5, false)));
    assert_eq!(host.waiting.len(), 5);
    let (request, exchange) = host.connections.get_mut(&7).unwrap().requests.pop_back().unwrap();
    let outcome = with_context(&host.image, 12, request, |it| exchange.into_response(it, 0));
    assert_eq!(error(&outcome), None);
}

#[test]
fn a_verified_batch_that_has_waited_through_a_recovery_is_sent_again() {
    let mut host = Host::new();
    for error in [ErrorCode::NotEnoughReplicas, ErrorCode::None] {
        host.receive(7, record(7, 0, true));
        host.begin_write(usize::MAX);
        if error != ErrorCode::None {
            host.recover();
        }
        host.begin_write(usize::MAX);
        host.end_write(Outcome::Stored);
        assert_eq!(host.errors(7), [error]);
    }
}

#[test]
fn a_batch_that_began_behind_a_damaged_one_closes_the_connection() {
    let mut host = Host::new();
    let mut corrupt = record(7, 0, false);
    *corrupt.last_mut().unwrap() ^= 1;
    host.receive(7, corrupt);
    host.receive(7, record(7, 1, false));
    let valid = record(8, 0, false);
    let valid_bytes = valid.len();
    host.receive(8, valid);
    assert!(host.waiting.iter().map(|(_, it)| it.size_bytes()).eq([0, valid_bytes]));
    assert_eq!(host.write_all(8, Outcome::Stored), [ErrorCode::None]);
    let errors = [(); 2].map(|()| error(&host.respond(7).unwrap()));
    assert_eq!(errors, [Some(ErrorCode::CorruptMessage), None]);
    assert!(host.values(7).is_empty());
}

/// The log cannot tell a batch that has failed from one that is still to come, which a new epoch would
/// fence.
#[test]
fn a_batch_follows_its_predecessor_across_the_last_sequence_and_into_a_new_epoch() {
    for epoch in [0, 1] {
        let mut host = Host::new();
        host.receive(7, record(7, i32::MAX, false));
        host.receive(7, batch(ProducerKey::new(7, epoch), 0, false, 0));
        let (first, _) = host.waiting.remove(0);
        host.complete(vec![(first, ErrorCode::NotLeaderOrFollower.into())]);
        host.begin_write(usize::MAX);
        host.end_write(Outcome::Stored);
        assert_eq!(host.errors(7), [ErrorCode::NotLeaderOrFollower, ErrorCode::NotEnoughReplicas]);
    }
}

/// Java's client sends a new batch before it retries the renumbered ones.
#[test]
fn a_retry_in_a_new_epoch_does_not_fence_a_batch_that_it_overtakes() {
    let mut host = Host::new();
    for (epoch, sequence) in [(0, 0), (1, 1), (1, 0)] {
        host.receive(7, batch(ProducerKey::new(7, epoch), sequence, false, 0));
    }
    host.waiting.reverse();
    let retry = ErrorCode::NotEnoughReplicas;
    assert_eq!(host.write_all(7, Outcome::Stored), [ErrorCode::None, retry, retry]);
}

#[test]
fn a_batch_awaits_its_predecessor_also_behind_the_retry_of_a_stored_one() {
    let mut host = Host::new();
    host.receive(7, record(7, 0, false));
    assert_eq!(host.write_all(7, Outcome::Stored), [ErrorCode::None]);
    for sequence in [1, 0, 2] {
        host.receive(7, record(7, sequence, false));
    }
    host.waiting.rotate_right(1);
    let expected = [ErrorCode::None, ErrorCode::None, ErrorCode::NotEnoughReplicas];
    assert_eq!(host.write_all(7, Outcome::Stored), expected);
}

#[test]
fn a_batch_that_has_overtaken_a_retry_holds_back_the_next_when_both_have_ended() {
    use ErrorCode::{KafkaStorageError, NotEnoughReplicas};
    for is_transactional in [false, true] {
        let mut host = Host::new();
        host.receive(7, record(7, 0, is_transactional));
        assert_eq!(host.write_all(7, Outcome::Refused), [KafkaStorageError]);
        (0..2).for_each(|sequence| host.receive(7, record(7, sequence, is_transactional)));
        // The batches of a transaction first pass their verifications.
        if is_transactional {
            host.begin_write(usize::MAX);
        }
        host.waiting.reverse();
        assert_eq!(host.write_all(7, Outcome::Stored), [ErrorCode::None, NotEnoughReplicas]);
        // The client has sent this one before it got those responses.
        host.receive(7, record(7, 2, is_transactional));
        assert_eq!(host.write_all(7, Outcome::Stored), [NotEnoughReplicas]);
        (1..3).for_each(|sequence| host.receive(7, record(7, sequence, is_transactional)));
        assert_eq!(host.write_all(7, Outcome::Stored), [ErrorCode::None; 2]);
        assert_eq!(host.values(7), [0, 1, 2]);
    }
}

#[test]
fn a_batch_that_was_held_back_is_not_overtaken_in_the_next_log() {
    let mut host = Host::new();
    let write = |host: &mut Host, sequence, outcome| {
        host.receive(7, record(7, sequence, false));
        host.write_all(7, outcome)
    };
    assert_eq!(write(&mut host, 0, Outcome::Refused), [ErrorCode::KafkaStorageError]);
    // The client gives that batch up, and goes on in the same epoch.
    assert_eq!(write(&mut host, 1, Outcome::Stored), [ErrorCode::NotEnoughReplicas]);
    host.recover();
    assert_eq!(write(&mut host, 2, Outcome::Stored), [ErrorCode::NotEnoughReplicas]);
    for sequence in [1, 2] {
        assert_eq!(write(&mut host, sequence, Outcome::Stored), [ErrorCode::None]);
    }
    assert_eq!(host.values(7), [1, 2]);
}

/// The library of each client, and whether its batches are one open transaction.
const KINDS: [(Library, bool); 4] = [
    (Library::Librdkafka, false),
    (Library::Librdkafka, true),
    (Library::Java, false),
    (Library::Java, true),
];
const CLIENTS: usize = KINDS.len();
const BATCHES: usize = 12;

/// A producer, and what is in transit on its connection.
struct Client {
    producer: IdempotentProducer,
    is_transactional: bool,
    /// The id in its metadata, if its requests have one.
    topic_id: Option<TopicId>,
    requests: VecDeque<(Option<TopicId>, Vec<u8>)>,
    /// `None` closes the connection.
    responses: VecDeque<Option<ErrorCode>>,
}

impl Client {
    fn new((library, is_transactional): (Library, bool)) -> Self {
        Self {
            producer: IdempotentProducer::new(library, 1),
            is_transactional,
            topic_id: (library.produce_version() >= 13).then_some(ORDERS_ID),
            requests: VecDeque::new(),
            responses: VecDeque::new(),
        }
    }

    /// The value of each record is its number.
    fn encode(&self, index: usize, attempt: &Attempt) -> Vec<u8> {
        let header = BatchHeader {
            producer_id: index as i64,
            producer_epoch: attempt.epoch,
            base_sequence: attempt.sequence,
            is_transactional: self.is_transactional,
            ..BatchHeader::new(NOW)
        };
        let values: Vec<_> = attempt.records.clone().map(|it| (it as i64).to_be_bytes()).collect();
        let is_oversized = self.producer.is_oversized(attempt);
        let key: &[u8] = if is_oversized { &[0; MAX_MESSAGE_BYTES] } else { b"key" };
        encode_records(header, values.iter().map(|it| (key, Some(&it[..])))).unwrap()
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The client sends as many requests as it may, up to this count.
    Send(usize, usize),
    ReceiveRequest(usize),
    Respond(usize),
    ReceiveResponse(usize),
    Disconnect(usize),
    /// The broker has no log for the newest waiting append.
    NoLog,
    /// The newest waiting append overtakes the others.
    Overtake,
    BeginWrite(usize),
    EndWrite(Outcome),
    /// A log without a write in progress is replaced.
    Recover,
    LoseVerification,
    /// The broker hangs for a minute.
    Stall,
    /// The application adds a batch of this many records.
    Queue(usize, usize),
    QueueOversized(usize),
    ExpireOldest(usize),
    Purge(usize),
    RecreateTopic,
    RefreshMetadata(usize),
}

/// Most events are of one client, so that its requests meet.
fn event(busy: usize) -> impl Strategy<Value = Event> {
    let client = move || prop_oneof![3 => Just(busy), 1 => 0..CLIENTS];
    prop_oneof![
        8 => (client(), 1..=IN_FLIGHT).prop_map(|(client, count)| Event::Send(client, count)),
        12 => client().prop_map(Event::ReceiveRequest),
        16 => client().prop_map(Event::Respond),
        12 => client().prop_map(Event::ReceiveResponse),
        1 => client().prop_map(Event::Disconnect),
        1 => Just(Event::NoLog),
        3 => Just(Event::Overtake),
        8 => (1..8_usize).prop_map(Event::BeginWrite),
        4 => Just(Event::EndWrite(Outcome::Stored)),
        2 => Just(Event::EndWrite(Outcome::Refused)),
        1 => (0..4_usize).prop_map(|it| Event::EndWrite(Outcome::Unknown(it))),
        1 => Just(Event::Recover),
        1 => Just(Event::LoseVerification),
        1 => Just(Event::Stall),
    ]
}

/// Also the events after which a client does not send a refused batch again as it was.
fn event_with_changes(busy: usize) -> impl Strategy<Value = Event> {
    prop_oneof![
        71 => event(busy),
        6 => Just(Event::Queue(busy, 1)),
        1 => (2..6_usize).prop_map(move |count| Event::Queue(busy, count)),
        1 => Just(Event::QueueOversized(busy)),
        1 => Just(Event::ExpireOldest(busy)),
        1 => Just(Event::Purge(busy)),
        2 => Just(Event::RecreateTopic),
        4 => Just(Event::RefreshMetadata(busy)),
    ]
}

fn apply(event: Event, host: &mut Host, clients: &mut [Client]) {
    host.now = host.now.saturating_add(20);
    let now = host.now.millis_since(NOW);
    match event {
        Event::Send(index, count) => {
            let client = &mut clients[index];
            let sent = core::iter::from_fn(|| client.producer.next_request(&[Some(BROKER)], now));
            for (_, attempts) in sent.take(count).collect::<Vec<_>>() {
                client.requests.push_back((client.topic_id, client.encode(index, &attempts[0])));
            }
        }
        Event::ReceiveRequest(index) => {
            if let Some((topic_id, records)) = clients[index].requests.pop_front() {
                host.receive_for(topic_id, index, records);
            }
        }
        Event::Respond(index) => {
            clients[index].responses.extend(host.respond(index).as_ref().map(error));
        }
        Event::ReceiveResponse(index) => match clients[index].responses.pop_front() {
            Some(Some(code)) => clients[index].producer.handle_response(BROKER, |_| code, now),
            Some(None) => apply(Event::Disconnect(index), host, clients),
            None => {}
        },
        Event::Disconnect(index) => {
            host.connections.remove(&index);
            let Client { producer, requests, responses, .. } = &mut clients[index];
            requests.clear();
            responses.clear();
            producer.handle_disconnect(BROKER, now);
        }
        Event::Stall => host.now = host.now.saturating_add(61_000),
        Event::LoseVerification => host.loses_verification = true,
        Event::NoLog => {
            let reply = |(caller, _)| (caller, ErrorCode::NotLeaderOrFollower.into());
            let replies = host.waiting.pop().map(reply).into_iter().collect();
            host.complete(replies);
        }
        Event::Overtake if !host.waiting.is_empty() => host.waiting.rotate_right(1),
        Event::BeginWrite(max_appends) => host.begin_write(max_appends),
        Event::EndWrite(outcome) => host.end_write(outcome),
        Event::Recover if host.write.is_none() => host.recover(),
        Event::Queue(index, count) => {
            let producer = &mut clients[index].producer;
            let is_given_up = count > 2 && producer.library() == Library::Librdkafka;
            producer.send(0, count, i64::MAX, is_given_up);
        }
        Event::QueueOversized(index) => clients[index].producer.send_oversized(0, i64::MAX),
        Event::ExpireOldest(index) => clients[index].producer.expire_oldest(0, now),
        Event::Purge(index) => clients[index].producer.purge(),
        // A new topic cannot recognize the retry of a batch that the deleted one has stored.
        Event::RecreateTopic if host.write.is_none() && is_all_reported(host, clients) => {
            host.recreate_topic();
        }
        Event::RefreshMetadata(index) => {
            clients[index].topic_id = clients[index].topic_id.and(Some(host.topic_id));
        }
        Event::Overtake | Event::Recover | Event::RecreateTopic => {}
    }
}

/// Whether the clients have reported all stored records to their applications.
fn is_all_reported(host: &Host, clients: &[Client]) -> bool {
    let mut clients = clients.iter().enumerate();
    clients.all(|(index, it)| host.values(index).iter().all(|at| it.producer.is_reported(0, *at)))
}

/// A request and its response for each of these clients, without a fault.
fn round(clients: Range<usize>) -> impl Iterator<Item = Event> + Clone {
    let turns = clients.flat_map(|it| {
        let request = [Event::Send(it, 1), Event::ReceiveRequest(it)];
        request.into_iter().chain([Event::Respond(it), Event::ReceiveResponse(it)])
    });
    turns.chain([Event::BeginWrite(usize::MAX), Event::EndWrite(Outcome::Stored)])
}

/// For how long a client may report nothing once the faults have ended. That is time for the
/// responses to five requests, and for a few retries of 240 ms each.
const PATIENCE_MS: i64 = 4_000;

proptest! {
    #![proptest_config(cases(400))]

    #[test]
    fn what_a_client_reports_as_delivered_is_stored_once_and_in_order(
        events in (0..CLIENTS).prop_flat_map(|busy| prop::collection::vec(event(busy), 0..400)),
    ) {
        let mut host = Host::new();
        let mut clients = KINDS.map(Client::new);
        for Client { producer, .. } in &mut clients {
            (0..BATCHES).for_each(|_| producer.send(0, 1, i64::MAX, false));
        }
        let rounds = core::iter::repeat_n(round(0..CLIENTS), 5 * BATCHES).flatten();
        for event in events.into_iter().chain(rounds) {
            apply(event, &mut host, &mut clients);
        }
        for (index, Client { producer, .. }) in clients.iter().enumerate() {
            prop_assert!(producer.is_flushed());
            prop_assert_eq!(producer.check(0, &host.values(index)), Ok(()));
            // So librdkafka gets no `OUT_OF_ORDER_SEQUENCE_NUMBER`. Java may: it sends a new batch
            // behind a retry while those between them are in flight, and retries that one too.
            prop_assert_eq!(producer.new_epochs(), 0);
        }
    }

    /// The model has no transactions that could end with a batch that is given up.
    #[test]
    fn a_client_that_gives_up_splits_or_readdresses_batches_loses_none_and_goes_on(
        starts_oversized in any::<bool>(),
        (busy, events) in prop::sample::select(&[0, 2][..]).prop_flat_map(|busy| {
            (Just(busy), prop::collection::vec(event_with_changes(busy), 0..300))
        }),
    ) {
        let mut host = Host::new();
        let mut clients = KINDS.map(Client::new);
        // A log that does not know the producer yet is most at risk from its new epoch.
        if starts_oversized {
            apply(Event::QueueOversized(busy), &mut host, &mut clients);
        }
        for event in events.into_iter().chain([Event::RefreshMetadata(busy), Event::Queue(busy, 1)]) {
            apply(event, &mut host, &mut clients);
        }
        let mut progress = (0, host.now);
        while !clients[busy].producer.is_flushed() {
            round(busy..busy + 1).for_each(|event| apply(event, &mut host, &mut clients));
            let reports = clients[busy].producer.reports();
            if reports > progress.0 {
                progress = (reports, host.now);
            } else if host.now.millis_since(progress.1) > PATIENCE_MS {
                let producer = &clients[busy].producer;
                prop_assert!(producer.is_behind_own_gap(0), "stalls: {producer:?}");
                apply(Event::ExpireOldest(busy), &mut host, &mut clients);
            }
        }
        prop_assert_eq!(clients[busy].producer.check(0, &host.values(busy)), Ok(()));
    }
}

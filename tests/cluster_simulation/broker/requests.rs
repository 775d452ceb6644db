//! Decodes requests, and serves `Produce` and `ListOffsets` with `wire::dispatch`.

use super::{Broker, InFlightRequest, Waiter};
use crate::coverage::RareState;
use crate::network::{Context, Reply, ReplyTo};
use crate::protocol::{EncodedRequest, EncodedResponse};
use crate::scenario::{
    LISTENER, ORDERS_MAX_MESSAGE_BYTES, ORDERS_TOPIC, SEGMENT_BYTES, SHARE_PARTITIONS,
    TRANSACTION_PARTITIONS,
};
use bytes::{Bytes, BytesMut};
use kafka_coordination::broker::{AdmissionOutcome, LogValidator};
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::wire::dispatch::{
    self, AdmissionCall, AppendCall, Call, CallId, Exchange, ListOffsetsCall, ProduceExchange,
    ProduceOrder, ProduceOutcome,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicIdPartition};
use kafka_protocol::messages::{ListOffsetsRequest, RequestHeader, RequestKind, ResponseKind};
use std::collections::BTreeMap;

/// The sender and the header of a request.
pub(super) struct Origin {
    reply_to: ReplyTo,
    pub(super) preamble: Preamble,
    header: RequestHeader,
}

/// A call of a `Produce` request.
#[derive(Clone, Copy)]
pub(super) struct ProduceCallId(RequestId, CallId);

/// The `Produce` requests that wait for a transaction verification or for replication.
#[derive(Default)]
pub(super) struct Produces {
    /// Each has the id of its connection, if its client pipelines.
    exchanges: BTreeMap<RequestId, (Origin, Option<u64>, ProduceExchange)>,
    /// The verifications that wait for their backoff.
    verifications: Vec<(Monotonic, ProduceCallId, AdmissionCall)>,
}

impl Origin {
    pub(super) fn decode(
        reply_to: ReplyTo,
        EncodedRequest(bytes): EncodedRequest,
    ) -> (Self, RequestKind) {
        let preamble = Preamble::read(&bytes).unwrap();
        let (header, request) = decode_request(bytes).unwrap();
        (Self { reply_to, preamble, header }, request)
    }

    pub(super) fn context<'a>(&'a self, loader: &'a MetadataLoader) -> dispatch::Context<'a> {
        let (address, image) = ([10, 0, 0, 1].into(), loader.image());
        dispatch::Context::new(&self.header, address, image, 1, TRANSACTION_PARTITIONS)
            .with_share_partitions(SHARE_PARTITIONS)
            .with_leader_hints(image, LISTENER)
    }
}

pub(super) fn encode(request: Preamble, response: impl Into<ResponseKind>) -> Bytes {
    let mut bytes = BytesMut::new();
    encode_response(request, &response.into(), &mut bytes).unwrap();
    bytes.freeze()
}

impl Broker {
    pub(super) fn serve_encoded(
        &mut self,
        reply_to: ReplyTo,
        connection: Option<u64>,
        request: EncodedRequest,
        cx: &mut Context,
    ) {
        let (origin, mut request) = Origin::decode(reply_to, request);
        self.inject_request_bug(&mut request, cx);
        match request {
            RequestKind::Produce(request) => {
                let context = origin.context(&self.loader);
                let exchange = match connection.map(|it| self.connections.get_mut(it)) {
                    Some(connection) => connection.order.begin(request, &context),
                    // These clients send no batch of a partition before the previous one has its
                    // result, so each request is as good as a new connection.
                    None => ProduceOrder::default().begin(request, &context),
                };
                let id = RequestId(cx.unique_id());
                self.produces.exchanges.insert(id, (origin, connection, exchange));
                self.run_produce(id, cx);
            }
            RequestKind::Fetch(request) => self.serve_fetch(origin, &request, cx),
            RequestKind::ListOffsets(request) => self.serve_list_offsets(&origin, request, cx),
            other => self.serve_exchange(origin, other, cx),
        }
    }

    pub(super) fn respond_encoded(&self, origin: &Origin, bytes: Bytes, cx: &mut Context) {
        let response = EncodedResponse { request: origin.preamble, bytes };
        self.respond(origin.reply_to, Ok(Reply::Encoded(response)), cx);
    }

    pub(super) fn verification_deadlines(&self) -> impl Iterator<Item = Monotonic> {
        self.produces.verifications.iter().map(|it| it.0)
    }

    /// Sends one verification whose backoff has ended. Returns whether there was one.
    pub(super) fn send_verification(&mut self, cx: &mut Context) -> bool {
        let verifications = &mut self.produces.verifications;
        let Some(index) = verifications.iter().position(|it| it.0 <= cx.now) else { return false };
        let (_, id, call) = verifications.remove(index);
        let (to, request) = self.verification_request(call.transactional_id(), call.admissions());
        self.send(to, request, InFlightRequest::ProduceVerification(id, call), cx);
        true
    }

    /// Starts the next calls of a `Produce` request, and responds if it is complete.
    fn run_produce(&mut self, id: RequestId, cx: &mut Context) {
        while let Some((call_id, call)) = self.produce_exchange(id).next_call() {
            let call_id = ProduceCallId(id, call_id);
            match call {
                Call::Append(call) => {
                    let reply = self.append(call_id, call, cx);
                    self.produce_exchange(id).complete(call_id.1, reply);
                }
                Call::Admission(call) => {
                    cx.coverage.reach_if(call.backoff_ms() > 0, RareState::VerificationRetried);
                    let at = cx.now.saturating_add(call.backoff_ms().into());
                    self.produces.verifications.push((at, call_id, call));
                }
                other => panic!("{other:?}"),
            }
        }
        if !self.produce_exchange(id).is_complete() {
            return;
        }
        let (origin, connection, mut exchange) = self.produces.exchanges.remove(&id).unwrap();
        if let Some(connection) = connection {
            self.connections.get_mut(connection).order.end(&mut exchange);
        }
        match exchange.into_response(&origin.context(&self.loader), 0) {
            ProduceOutcome::Respond(response) => {
                self.respond_encoded(&origin, encode(origin.preamble, response), cx);
                if let Some(connection) = connection {
                    self.connections.get_mut(connection).responses += 1;
                }
            }
            ProduceOutcome::NoResponse => {}
            ProduceOutcome::Close(_) => {
                self.respond(origin.reply_to, Err(ErrorCode::NetworkException), cx);
            }
        }
    }

    fn produce_exchange(&mut self, id: RequestId) -> &mut ProduceExchange {
        &mut self.produces.exchanges.get_mut(&id).unwrap().2
    }

    fn append(
        &mut self,
        call_id: ProduceCallId,
        call: AppendCall,
        cx: &mut Context,
    ) -> dispatch::Reply {
        // `max.message.bytes` is above `segment.bytes`, so that only the latter limits a batch.
        let mut validator = LogValidator::default();
        validator.max_message_bytes = 2 * SEGMENT_BYTES;
        if call.topic_id() == ORDERS_TOPIC {
            validator.max_message_bytes = ORDERS_MAX_MESSAGE_BYTES;
        }
        let id = TopicIdPartition::new(call.topic_id(), call.partition().partition);
        let mut call = call.validate(&validator, cx.time(), &mut |_, _| None);
        let Some(log) = self.logs.get_mut(&id) else {
            return ErrorCode::NotLeaderOrFollower.into();
        };
        let (storage, request) = (self.disk.logs.get_mut(&id).unwrap(), RequestId(cx.unique_id()));
        call.begin_replicated(&self.replication, log, request);
        let fails = id.topic_id == ORDERS_TOPIC && cx.injects_faults() && cx.rng.percent(5);
        let appended = call.append(log, cx.time(), |batch| {
            if fails {
                Err(ErrorCode::KafkaStorageError)
            } else {
                storage.push(batch.parts().concat())
            }
        });
        let (reply, waits) = call.finish_replicated(&mut self.replication, log, cx.now);
        if waits {
            self.delay_write(request, Waiter::Produce(call_id), id, &appended.unwrap(), cx);
        }
        reply
    }

    /// Reports that an `acks=all` write is committed, or has failed.
    pub(super) fn complete_append(
        &mut self,
        id: ProduceCallId,
        error: ErrorCode,
        cx: &mut Context,
    ) {
        self.produce_exchange(id.0).replicated(id.1, error);
        self.run_produce(id.0, cx);
    }

    pub(super) fn complete_verification(
        &mut self,
        id: ProduceCallId,
        call: AdmissionCall,
        outcome: AdmissionOutcome,
        cx: &mut Context,
    ) {
        let outcomes = vec![outcome; call.admissions().count()];
        self.produce_exchange(id.0).complete(id.1, call.finish_remote(outcomes));
        self.run_produce(id.0, cx);
    }

    fn serve_list_offsets(
        &mut self,
        origin: &Origin,
        request: ListOffsetsRequest,
        cx: &mut Context,
    ) {
        let mut exchange = Exchange::list_offsets(request, &origin.context(&self.loader));
        while let Some((call_id, call)) = exchange.next_call() {
            let Call::ListOffsets(call) = call else { panic!("{call:?}") };
            exchange.complete(call_id, self.list_offset(call));
        }
        let response = exchange.into_response(&origin.context(&self.loader));
        self.respond_encoded(origin, encode(origin.preamble, response), cx);
    }

    pub(super) fn list_offset(&mut self, call: ListOffsetsCall) -> dispatch::Reply {
        let id = TopicIdPartition::new(call.topic_id(), call.partition().partition);
        let Some(log) = self.logs.get_mut(&id) else {
            return ErrorCode::NotLeaderOrFollower.into();
        };
        let found = call.search().and_then(|it| self.disk.logs[&id].search(it));
        call.finish_replicated(&self.replication, log, found)
    }
}

//! A host of the whole broker that logs its clients in, refuses requests, and has a second listener.

use crate::coordinators::name;
use kafka_coordination::wire::bytes::{Buf, Bytes, BytesMut};
use kafka_coordination::wire::dispatch::{Operation, Resource};
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, BrokerError, CallError, ConnectionId, Output, StorageRequest,
    StorageResponse,
};
use kafka_coordination::wire::{Preamble, encode_response};
use kafka_coordination::{Clock, ErrorCode, Monotonic, SeededRandom, Timestamp};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, MetadataRequest, RequestHeader, ResponseHeader,
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use std::collections::BTreeMap;

type Objects = BTreeMap<String, Bytes>;

struct Time(i64);

impl Clock for Time {
    fn monotonic(&self) -> Monotonic {
        Monotonic::from_millis(self.0)
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp::from_millis(1_700_000_000_000 + self.0)
    }
}

fn execute(request: StorageRequest, objects: &mut Objects) -> StorageResponse {
    let found = |it: Option<Bytes>| it.map_or(StorageResponse::NotFound, StorageResponse::Bytes);
    match request {
        StorageRequest::Create { name, .. } if objects.contains_key(&name) => {
            StorageResponse::AlreadyExists
        }
        StorageRequest::Create { name, buffers, .. } => {
            objects.insert(name, buffers.concat().into());
            StorageResponse::Done
        }
        StorageRequest::Read { name, .. } => found(objects.get(&name).cloned()),
        StorageRequest::ReadRange { name, range, .. } => {
            found(objects.get(&name).map(|it| it.slice(range)))
        }
        StorageRequest::List { prefix, start_after, .. } => {
            let names = objects.keys().filter(|it| it.starts_with(&prefix) && **it > start_after);
            StorageResponse::Names(names.cloned().collect())
        }
        StorageRequest::Delete { name, .. } => {
            objects.remove(&name);
            StorageResponse::Done
        }
    }
}

/// Each request of this host's clients has the version 2.
fn frame<R: Request>(request: &R) -> Bytes {
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(2);
    let mut frame = BytesMut::new();
    header.encode(&mut frame, R::header_version(2)).unwrap();
    request.encode(&mut frame, 2).unwrap();
    frame.freeze()
}

fn creation(topic: &'static str) -> CreateTopicsRequest {
    let topic = CreatableTopic::default().with_name(name(topic));
    let topic = topic.with_num_partitions(1).with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

struct Host {
    broker: Broker,
    time: Time,
    objects: Objects,
}

impl Host {
    fn start(seed: u64, objects: Objects) -> Self {
        let mut config = BrokerConfig::new("localhost", 9092);
        config.requires_login = true;
        config.host_apis = vec![(ApiKey::SaslAuthenticate as i16, 0..=2)];
        config.compacts_topics = true;
        config.fence_check_interval_ms = Some(1_000);
        let broker = Broker::new(config, SeededRandom::new(seed)).unwrap();
        let mut host = Self { broker, time: Time(0), objects };
        host.poll().unwrap();
        host
    }

    /// Returns the response, if there is one. Each login succeeds, and allows only the topic `orders`.
    fn poll(&mut self) -> Result<Option<Bytes>, BrokerError> {
        let mut sent = None;
        while let Some(output) = self.broker.poll(&self.time)? {
            match output {
                Output::Send { connection, response, .. } => {
                    sent = Some(response.concat().into());
                    self.broker.sent(connection).unwrap();
                }
                Output::Request { connection, frame, .. } => {
                    let allows =
                        |_: Operation, it: Resource<'_>| matches!(it, Resource::Topic("orders"));
                    self.broker.set_authorizer(connection, allows).unwrap();
                    let (preamble, mut bytes) = (Preamble::read(&frame).unwrap(), BytesMut::new());
                    let response = SaslAuthenticateResponse::default().with_session_lifetime_ms(7);
                    encode_response(preamble, &response.into(), &mut bytes).unwrap();
                    self.broker.respond(connection, bytes.freeze()).unwrap();
                }
                Output::Storage { id, request, .. } => {
                    assert!(self.broker.stats().storage_requests > 0);
                    self.broker.complete(id, execute(request, &mut self.objects)).unwrap();
                }
                _ => {}
            }
        }
        let stats = self.broker.stats();
        assert_eq!((stats.storage_requests, stats.oldest_storage_request_age_ms), (0, 0));
        Ok(sent)
    }

    fn response<R: Request>(&mut self) -> Option<R::Response> {
        let mut bytes = self.poll().unwrap()?;
        bytes.advance(4);
        ResponseHeader::decode(&mut bytes, R::Response::header_version(2)).unwrap();
        Some(R::Response::decode(&mut bytes, 2).unwrap())
    }

    fn call<R: Request>(&mut self, client: ConnectionId, request: &R) -> Option<R::Response> {
        self.broker.receive(client, frame(request)).unwrap();
        self.response::<R>()
    }

    fn connect(&mut self) -> ConnectionId {
        self.broker.connect([127, 0, 0, 1].into()).unwrap()
    }

    fn log_in(&mut self, client: ConnectionId) {
        let response = self.call(client, &SaslAuthenticateRequest::default()).unwrap();
        assert_eq!(response.session_lifetime_ms, 7);
    }
}

#[test]
fn a_client_may_do_only_what_its_login_allows() {
    let mut host = Host::start(1, Objects::new());
    let anonymous = host.connect();
    assert_eq!(host.call(anonymous, &creation("orders")), None);

    let client = host.connect();
    host.log_in(client);
    let codes = ["orders", "payments"]
        .map(|it| host.call(client, &creation(it)).unwrap().topics[0].error_code);
    assert_eq!(codes, [0, ErrorCode::TopicAuthorizationFailed.code()]);
    assert!(matches!(host.broker.respond(client, Bytes::new()), Err(CallError::Misuse { .. })));
}

#[test]
fn a_refused_request_has_no_effect() {
    let mut host = Host::start(1, Objects::new());
    let client = host.connect();
    host.log_in(client);
    let error = ErrorCode::PolicyViolation;
    host.broker.refuse(client, frame(&creation("orders")), error).unwrap();
    assert_eq!(host.response::<CreateTopicsRequest>().unwrap().topics[0].error_code, error.code());
    assert_eq!(host.broker.stats().partitions, 0);

    let success = host.broker.refuse(client, frame(&creation("orders")), ErrorCode::None);
    assert!(matches!(success, Err(CallError::Misuse { .. })));
}

#[test]
fn a_client_is_sent_to_the_address_of_its_listener() {
    let mut host = Host::start(1, Objects::new());
    let client = host.connect();
    host.broker.set_advertised_address(client, "kafka.internal", 9093).unwrap();
    host.log_in(client);
    let node = &host.call(client, &MetadataRequest::default()).unwrap().brokers[0];
    assert_eq!((node.host.as_str(), node.port), ("kafka.internal", 9093));
}

#[test]
fn a_former_broker_stops_without_a_write() {
    let mut first = Host::start(1, Objects::new());
    first.objects = Host::start(2, first.objects.clone()).objects;
    assert_eq!(first.poll(), Ok(None));
    first.time.0 += 1_000;
    assert_eq!(first.poll(), Err(BrokerError::Fenced));
}

//! Any frames: each request gets one response or its connection is closed, and the store loads
//! afterwards. The fuzz target `standalone_frames` runs this too.

use crate::client::{EARLIEST, FETCH, error, fetch, text};
use crate::host::{Host, config};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::Preamble;
use kafka_coordination::wire::bytes::{Buf as _, Bytes};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, DescribeConfigsRequest, DescribeConfigsResponse, MetadataRequest,
    describe_configs_request::DescribeConfigsResource,
};
use kafka_coordination::wire::standalone::ConnectionId;
use std::collections::VecDeque;

/// The operations of an input. Each is a byte, whose two low bits choose the client. Any other sends a
/// frame, which follows after two bytes with its length.
pub(crate) const HOLD_WRITES: u8 = 4;
pub(crate) const RELEASE_WRITES: u8 = 8;
pub(crate) const WAIT: u8 = 12;
pub(crate) const DISCONNECT: u8 = 16;

struct Client {
    connection: ConnectionId,
    /// The requests without a response.
    requests: VecDeque<Bytes>,
    /// How often time has passed since the last response.
    waits: usize,
}

impl Client {
    fn new(host: &mut Host) -> Self {
        Self { connection: host.connect(), requests: VecDeque::new(), waits: 0 }
    }

    fn take_responses(&mut self, host: &mut Host) {
        while let Some(mut response) = host.take_frame(self.connection) {
            let request = Preamble::read(&self.requests.pop_front().unwrap()).unwrap();
            if response.is_empty() {
                assert_eq!(request.api_key, ApiKey::Produce as i16);
            } else {
                assert_eq!(response.get_u32() as usize, response.len());
                assert_eq!(response.get_i32(), request.correlation_id);
            }
            self.waits = 0;
        }
        if host.is_closed(self.connection) {
            *self = Self::new(host);
        }
    }
}

/// A broker with the topic `orders`, and small limits.
pub(crate) fn start() -> Host {
    let mut config = config();
    config.partitions_max = 20;
    config.queued_bytes_max = 2_000;
    config.writes_in_flight_max = 2;
    config.checkpoint_writes = 2;
    config.retention_check_interval_ms = 10_000;
    let mut host = Host::new(config);
    host.auto_create("orders");
    host
}

/// The names, ids and partition counts.
fn topics(host: &mut Host) -> Vec<(String, u128, usize)> {
    let topics = host.request(12, MetadataRequest::default().with_topics(None)).topics;
    let topics = topics.into_iter();
    topics
        .map(|it| (it.name.unwrap().to_string(), it.topic_id.as_u128(), it.partitions.len()))
        .collect()
}

fn configs(host: &mut Host) -> DescribeConfigsResponse {
    let resource = DescribeConfigsResource::default().with_resource_type(2);
    let names = topics(host).into_iter().map(|(name, ..)| text(&name));
    let resources = names.map(|name| resource.clone().with_resource_name(name));
    host.request(4, DescribeConfigsRequest::default().with_resources(resources.collect()))
}

pub(crate) fn check(input: &[u8]) {
    let mut input = Bytes::copy_from_slice(input);
    let host = &mut start();
    let mut clients = [(); 4].map(|()| Client::new(host));
    while let Ok(operation) = input.try_get_u8() {
        let client = &mut clients[usize::from(operation & 3)];
        match operation & !3 {
            HOLD_WRITES => host.hold_writes(),
            RELEASE_WRITES => host.release(),
            WAIT => host.advance(4_000),
            DISCONNECT => {
                host.disconnect(client.connection);
                *client = Client::new(host);
            }
            _ => {
                let length = usize::from(input.try_get_u16().unwrap_or(0));
                let frame = input.split_to(length.min(input.len()));
                if client.requests.len() < host.config.pipelined_requests_max {
                    client.requests.push_back(frame.clone());
                    host.broker.receive(client.connection, frame).unwrap();
                    host.poll();
                }
            }
        }
        // A response that one client takes can let the broker close another.
        for _ in 0..2 {
            for client in &mut clients {
                client.take_responses(host);
            }
        }
    }
    check_waits(host, &mut clients);
    check_load(host);
}

/// Only the requests whose wait a client chooses stay without a response for long.
fn check_waits(host: &mut Host, clients: &mut [Client]) {
    const ROUNDS: usize = 3;
    host.release();
    for _ in 0..ROUNDS {
        host.advance(10_000);
        for client in &mut *clients {
            client.waits += 1;
            client.take_responses(host);
        }
    }
    for client in clients {
        if let Some(request) = client.requests.front().filter(|_| client.waits > 0) {
            let key = ApiKey::try_from(Preamble::read(request).unwrap().api_key);
            assert!(
                matches!(key, Ok(ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup)),
                "{key:?}"
            );
        }
        host.disconnect(client.connection);
    }
    let stats = host.broker.stats();
    assert_eq!((stats.connections, stats.response_bytes, stats.queued_bytes), (0, 0, 0));
}

fn check_load(host: &mut Host) {
    let before = topics(host);
    let configs_before = configs(host);
    host.reload();
    assert_eq!(topics(host), before);
    assert_eq!(configs(host), configs_before);
    for (topic, _, partitions) in before {
        for partition in (0..).take(partitions) {
            let (offset, _) = host.look_up(&topic, partition, EARLIEST);
            let response = host.request(FETCH, fetch(&topic, &[(partition, offset)]));
            assert_eq!(error(response.responses[0].partitions[0].error_code), ErrorCode::None);
        }
    }
}

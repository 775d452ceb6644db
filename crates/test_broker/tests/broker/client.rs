//! A client that sends single requests, also those that a real client would not.

use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination_test_broker::kafka_protocol::messages::{
    CreateTopicsRequest, MetadataRequest, RequestHeader, ResponseHeader,
    create_topics_request::CreatableTopic,
};
use kafka_coordination_test_broker::kafka_protocol::protocol::{
    Decodable, Encodable as _, HeaderVersion as _, Request,
};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// How long a test waits for what must happen.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Client {
    pub(crate) socket: TcpStream,
    pub(crate) id: &'static str,
}

impl Client {
    pub(crate) fn new(address: SocketAddr) -> Self {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self { socket, id: "test" }
    }

    /// Does not wait for the response. If the connection is closed, `receive` reports that.
    pub(crate) fn send<R: Request>(&mut self, version: i16, request: &R) {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some(self.id.into()));
        let mut frame = BytesMut::new();
        header.encode(&mut frame, R::header_version(version)).unwrap();
        request.encode(&mut frame, version).unwrap();
        let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
        if_open(self.socket.write_all(&[&length, &*frame].concat()));
    }

    /// `None` if the broker has closed the connection.
    pub(crate) fn receive<R: Request>(&mut self, version: i16) -> Option<R::Response> {
        let mut length = [0; 4];
        if_open(self.socket.read_exact(&mut length))?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.socket.read_exact(&mut frame).unwrap();
        let mut frame = Bytes::from(frame);
        ResponseHeader::decode(&mut frame, R::Response::header_version(version)).unwrap();
        Some(Decodable::decode(&mut frame, version).unwrap())
    }

    pub(crate) fn call<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.send(version, request);
        self.receive::<R>(version)
    }

    pub(crate) fn topics(&mut self) -> Option<Vec<String>> {
        let topics = self.call(4, &all_topics())?.topics;
        Some(topics.iter().map(|it| it.name.as_ref().unwrap().to_string()).collect())
    }
}

fn if_open(result: std::io::Result<()>) -> Option<()> {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    match result.map_err(|error| error.kind()) {
        Ok(()) => Some(()),
        Err(BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof) => None,
        Err(kind) => panic!("the connection has failed: {kind}"),
    }
}

pub(crate) fn all_topics() -> MetadataRequest {
    MetadataRequest::default().with_topics(None)
}

pub(crate) fn creation(topic: &'static str) -> CreateTopicsRequest {
    let mut creatable = CreatableTopic::default().with_num_partitions(1).with_replication_factor(3);
    creatable.name.0 = topic.into();
    CreateTopicsRequest::default().with_topics(vec![creatable])
}

#[track_caller]
pub(crate) fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "the condition was not met in time");
        std::thread::sleep(Duration::from_millis(1));
    }
}

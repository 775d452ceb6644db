//! The sockets, and the least that consumers need beside the group APIs. A broker has all this already.
//!
//! There are no records: each partition is empty, and nothing can be produced.

use crate::Event;
use crate::groups::MAX_METADATA;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::{ClusterImage, TopicView};
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::{self, ConnectionOrder, Context, RequestOrder};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, RequestHeader,
    RequestKind, ResponseKind,
    fetch_response::{FetchableTopicResponse, PartitionData},
    list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use std::error::Error;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

pub(crate) const ADDRESS: &str = "127.0.0.1";
const NODE_ID: i32 = 1;
/// A consumer has up to three. With the broker's own files, these fit the usual `ulimit -n` of 1,024.
const MAX_CONNECTIONS: usize = 1000;
const MAX_REQUEST_BYTES: u32 = 1 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

const APIS: [(ApiKey, RangeInclusive<i16>); 9] = [
    // `encode_response` knows version 5, so clients could not read its rejection.
    (ApiKey::ApiVersions, 0..=5),
    (ApiKey::Metadata, 0..=MAX_METADATA),
    (ApiKey::FindCoordinator, 0..=6),
    (ApiKey::ListOffsets, 1..=7),
    (ApiKey::Fetch, 4..=12),
    // librdkafka sends no such `Fetch` unless this is listed. A `Produce` closes its connection.
    (ApiKey::Produce, 3..=3),
    (ApiKey::CreateTopics, 2..=4),
    (ApiKey::CreatePartitions, 0..=3),
    (ApiKey::DeleteTopics, 1..=5),
];

/// A decoded request for the topics, and the address of its client.
pub(crate) struct Request {
    pub(crate) header: RequestHeader,
    pub(crate) body: RequestKind,
    pub(crate) client: IpAddr,
}

/// What all connections share.
pub(crate) struct Server {
    pub(crate) events: Sender<Event>,
    pub(crate) group_apis: Vec<(i16, RangeInclusive<i16>)>,
}

/// Gives each connection a thread.
pub(crate) fn accept(listener: &TcpListener, server: Server) {
    let server = Arc::new(server);
    let mut order = RequestOrder::new(rand::random());
    for client in listener.incoming() {
        let started = client.and_then(|client| {
            if Arc::strong_count(&server) > MAX_CONNECTIONS {
                return Err(io::Error::other("there are `MAX_CONNECTIONS` already"));
            }
            let server = Arc::clone(&server);
            // In the connection's own thread, an older connection could count as the newer one.
            let connection = Arc::new(order.accept());
            thread::Builder::new().spawn(move || {
                if let Err(error) = serve(&client, &connection, &server) {
                    tracing::info!(%error, "connection closed");
                }
            })
        });
        if let Err(error) = started {
            tracing::warn!(%error, "connection refused");
            thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Handles one request after the other, until the client disconnects or sends an invalid one.
fn serve(
    mut client: &TcpStream,
    connection: &Arc<ConnectionOrder>,
    server: &Server,
) -> Result<(), Box<dyn Error>> {
    client.set_nodelay(true)?;
    client.set_read_timeout(Some(IDLE_TIMEOUT))?;
    client.set_write_timeout(Some(IDLE_TIMEOUT))?;
    let mut reader = BufReader::new(client);
    while !reader.fill_buf()?.is_empty() {
        let frame = read_frame(&mut reader)?;
        let preamble = Preamble::read(&frame)?;
        let bytes = if server.group_apis.iter().any(|(key, _)| *key == preamble.api_key) {
            let (reply, response) = mpsc::channel();
            let address = client.peer_addr()?.ip();
            server.events.send(Event::GroupRequest(
                frame,
                address,
                Arc::clone(connection),
                reply,
            ))?;
            response.recv()?
        } else {
            let mut bytes = BytesMut::new();
            encode_response(preamble, &respond(preamble, frame, client, server)?, &mut bytes)?;
            bytes.freeze()
        };
        client.write_all(&[&u32::try_from(bytes.len())?.to_be_bytes(), &*bytes].concat())?;
    }
    Ok(())
}

fn read_frame(reader: &mut impl Read) -> Result<Bytes, Box<dyn Error>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > MAX_REQUEST_BYTES {
        return Err(format!("a request has {length} bytes, above {MAX_REQUEST_BYTES}").into());
    }
    let mut frame = vec![0; length.try_into()?];
    reader.read_exact(&mut frame)?;
    Ok(frame.into())
}

fn respond(
    Preamble { api_key, api_version, .. }: Preamble,
    frame: Bytes,
    client: &TcpStream,
    Server { events, group_apis }: &Server,
) -> Result<ResponseKind, Box<dyn Error>> {
    let is_served =
        APIS.iter().any(|(key, it)| *key as i16 == api_key && it.contains(&api_version));
    if api_key == ApiKey::ApiVersions as i16 {
        let groups = group_apis.iter().cloned();
        let groups = groups.filter_map(|(key, it)| Some((ApiKey::try_from(key).ok()?, it)));
        let apis = APIS.into_iter().chain(groups);
        let response = dispatch::api_versions_response(api_version, apis, &[("group.version", 1)]);
        // A newer client retries with a version of this response.
        let error = if is_served { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
        return Ok(response.with_error_code(error.code()).into());
    }
    if !is_served {
        return Err(format!("version {api_version} of API {api_key} is not served").into());
    }
    Ok(match decode_request(frame)? {
        (_, RequestKind::Fetch(request)) => fetch(request).into(),
        (_, RequestKind::ListOffsets(request)) => list_offsets(request).into(),
        (_, RequestKind::Produce(_)) => return Err("this example stores no records".into()),
        (header, body) => {
            let request = Box::new(Request { header, body, client: client.peer_addr()?.ip() });
            let (reply, response) = mpsc::channel();
            events.send(Event::Request(request, reply))?;
            response.recv()?
        }
    })
}

/// Waits, and then says of each partition that the consumer is at its end.
fn fetch(request: FetchRequest) -> FetchResponse {
    thread::sleep(Duration::from_millis(
        request.max_wait_ms.clamp(0, 10_000).unsigned_abs().into(),
    ));
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let data = PartitionData::default().with_partition_index(it.partition);
            data.with_high_watermark(it.fetch_offset).with_last_stable_offset(it.fetch_offset)
        });
        let response = FetchableTopicResponse::default().with_partitions(partitions.collect());
        response.with_topic(topic.topic)
    });
    FetchResponse::default().with_responses(topics.collect())
}

fn list_offsets(request: ListOffsetsRequest) -> ListOffsetsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let response = ListOffsetsPartitionResponse::default();
            response.with_partition_index(it.partition_index).with_offset(0)
        });
        let response = ListOffsetsTopicResponse::default().with_partitions(partitions.collect());
        response.with_name(topic.name)
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

/// The response to `Metadata` or `FindCoordinator`. `None` for any other request.
pub(crate) fn discover(request: &Request, image: &ClusterImage, port: u16) -> Option<ResponseKind> {
    let context = Context::new(&request.header, request.client, image, 1, 0);
    let node = (NODE_ID, ADDRESS, port);
    match &request.body {
        RequestKind::Metadata(it) => {
            let leader = |_: TopicView<'_>, _| Some((NODE_ID, 0));
            let topics = image.topics();
            Some(
                dispatch::metadata(it, &context, "stored-groups", &[node], topics, leader).0.into(),
            )
        }
        RequestKind::FindCoordinator(it) => {
            Some(dispatch::find_coordinator(it.clone(), &context, |_, _| Ok(node)).into())
        }
        _ => None,
    }
}

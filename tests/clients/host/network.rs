//! The sockets and the standard input, and the responses that each kind of host has.

use crate::topics::NODE_ID;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::{ClusterImage, TopicView};
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::{self, Context};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, MetadataRequest, RequestHeader, ResponseKind,
};
use kafka_coordination::wire::{Preamble, encode_response};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

pub(crate) const HOST: &str = "127.0.0.1";
const MAX_API_VERSIONS: i16 = 5;

/// The numbers identify connections.
pub(crate) enum Event {
    Command(String),
    Connected(usize, TcpStream),
    Request(usize, Bytes),
    Disconnected(usize),
    End,
}

/// Prints the address, and returns its port.
pub(crate) fn listen() -> (u16, Receiver<Event>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    println!("{address}");
    let (sender, events) = mpsc::channel();
    let commands = sender.clone();
    thread::spawn(move || accept(&listener, &sender));
    thread::spawn(move || {
        for line in io::stdin().lines() {
            commands.send(Event::Command(line.unwrap())).unwrap();
        }
        commands.send(Event::End).unwrap();
    });
    (address.port(), events)
}

fn accept(listener: &TcpListener, events: &Sender<Event>) {
    for (id, socket) in listener.incoming().enumerate() {
        let (mut socket, events) = (socket.unwrap(), events.clone());
        socket.set_nodelay(true).unwrap();
        events.send(Event::Connected(id, socket.try_clone().unwrap())).unwrap();
        thread::spawn(move || {
            while let Ok(frame) = read_frame(&mut socket) {
                events.send(Event::Request(id, frame)).unwrap();
            }
            events.send(Event::Disconnected(id)).unwrap();
        });
    }
}

fn read_frame(socket: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
    socket.read_exact(&mut frame)?;
    Ok(frame.into())
}

pub(crate) fn send(
    socket: &mut TcpStream,
    preamble: Preamble,
    response: &ResponseKind,
) -> Option<()> {
    let mut bytes = BytesMut::new();
    encode_response(preamble, response, &mut bytes).unwrap();
    let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
    socket.write_all(&[&length, &*bytes].concat()).ok()
}

pub(crate) fn context<'a>(header: &'a RequestHeader, image: &'a ClusterImage) -> Context<'a> {
    Context::new(header, Ipv4Addr::LOCALHOST.into(), image, 1, 1)
}

/// `apis` are those besides the three that each host serves.
pub(crate) fn api_versions(
    version: i16,
    apis: impl IntoIterator<Item = (ApiKey, RangeInclusive<i16>)>,
    features: &[(&str, i16)],
) -> ResponseKind {
    let common = [
        (ApiKey::ApiVersions, 0..=MAX_API_VERSIONS),
        (ApiKey::Metadata, 0..=13),
        (ApiKey::InitProducerId, 0..=5),
    ];
    let is_served = version <= MAX_API_VERSIONS;
    let error = if is_served { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
    let response =
        dispatch::api_versions_response(version, common.into_iter().chain(apis), features);
    response.with_error_code(error.code()).into()
}

pub(crate) fn metadata(
    request: &MetadataRequest,
    header: &RequestHeader,
    image: &ClusterImage,
    port: u16,
) -> ResponseKind {
    let (context, brokers) = (context(header, image), [(NODE_ID, HOST, port)]);
    let leader = |_: TopicView<'_>, _| Some((NODE_ID, 0));
    dispatch::metadata(request, &context, "faulty", &brokers, image.topics(), leader).0.into()
}

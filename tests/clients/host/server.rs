//! The sockets and the commands. One thread handles all requests.

use crate::storage::Fault;
use crate::topics::{NODE_ID, Partition, Topics};
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::TopicView;
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::{self, Context};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, InitProducerIdResponse, RequestKind, ResponseKind,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::thread;

const MAX_API_VERSIONS: i16 = 5;

/// The numbers identify connections.
enum Event {
    Command(String),
    Connected(usize, TcpStream),
    Request(usize, Bytes),
    Disconnected(usize),
    End,
}

struct Connection<P: Partition> {
    socket: TcpStream,
    state: P::Connection,
    /// Each frame, with the topics that it has batches for.
    requests: VecDeque<(Bytes, Vec<String>)>,
}

struct Server<P: Partition> {
    port: u16,
    topics: Topics<P>,
    connections: BTreeMap<usize, Connection<P>>,
    held: BTreeSet<String>,
    last_producer_id: i64,
}

/// Returns at the end of the standard input.
pub(crate) fn run<P: Partition>(topics: Topics<P>) {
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
    let (connections, held) = (BTreeMap::new(), BTreeSet::new());
    let mut server =
        Server { port: address.port(), topics, connections, held, last_producer_id: 0 };
    for event in events {
        match event {
            Event::Command(line) => println!("{}", server.execute(&line)),
            Event::Connected(id, socket) => {
                let (state, requests) = Default::default();
                server.connections.insert(id, Connection { socket, state, requests });
            }
            Event::Request(id, frame) => server.receive(id, frame),
            Event::Disconnected(id) => _ = server.connections.remove(&id),
            Event::End => return,
        }
        server.serve_connections();
    }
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

impl<P: Partition> Server<P> {
    /// Returns the line to print.
    fn execute(&mut self, line: &str) -> String {
        let topics = &mut self.topics;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["create", name, count] => {
                topics.announce(name, count.parse().unwrap());
                topics.create_if_announced(name);
            }
            ["announce", name, count] => topics.announce(name, count.parse().unwrap()),
            ["delete", name] => topics.delete(name),
            ["fail", name, fault] => {
                topics.partitions(name)[0].storage().next_fault = Some(Fault::parse(fault));
            }
            ["outage", name] => {
                return topics.partitions(name)[0].storage().outage.is_some().to_string();
            }
            ["restore", name] => topics.partitions(name)[0].restore(),
            ["hold", name] => assert!(self.held.insert(name.into())),
            ["release", name] => assert!(self.held.remove(name)),
            ["held", name] => {
                let requests = self.connections.values().flat_map(|it| &it.requests);
                let held = requests.filter(|(_, names)| names.iter().any(|it| it == name));
                return held.count().to_string();
            }
            ["log", name] => {
                let logs = topics.partitions(name).iter_mut().map(|it| {
                    it.storage().numbers().map(|it| it.to_string()).collect::<Vec<_>>().join(" ")
                });
                return logs.collect::<Vec<_>>().join(";");
            }
            _ => panic!("no such command: {line}"),
        }
        "done".into()
    }

    fn receive(&mut self, id: usize, frame: Bytes) {
        // A connection that this side has closed starts none of its later requests.
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut names = Vec::new();
        if let Ok((_, RequestKind::Produce(request))) = decode_request(frame.clone()) {
            names.extend(request.topic_data.iter().map(|it| self.topics.name(it).to_owned()));
        }
        connection.requests.push_back((frame, names));
    }

    fn serve_connections(&mut self) {
        for (id, mut connection) in std::mem::take(&mut self.connections) {
            if self.serve(&mut connection).is_some() {
                self.connections.insert(id, connection);
            } else {
                // This fails if the client has gone first.
                _ = connection.socket.shutdown(Shutdown::Both);
            }
        }
    }

    /// Responds to the requests before the first that is held. `None` closes the connection.
    fn serve(&mut self, connection: &mut Connection<P>) -> Option<()> {
        while let Some((_, names)) = connection.requests.front()
            && !names.iter().any(|it| self.held.contains(it))
        {
            let (frame, names) = connection.requests.pop_front()?;
            let preamble = Preamble::read(&frame).unwrap();
            let response = self.respond(preamble, frame, &mut connection.state);
            for name in names {
                self.topics.create_if_announced(&name);
            }
            let mut bytes = BytesMut::new();
            encode_response(preamble, &response?, &mut bytes).unwrap();
            let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
            connection.socket.write_all(&[&length, &*bytes].concat()).ok()?;
        }
        Some(())
    }

    fn respond(
        &mut self,
        Preamble { api_key, api_version, .. }: Preamble,
        frame: Bytes,
        connection: &mut P::Connection,
    ) -> Option<ResponseKind> {
        if api_key == ApiKey::ApiVersions as i16 {
            let apis = [
                (ApiKey::ApiVersions, 0..=MAX_API_VERSIONS),
                (ApiKey::Metadata, 0..=13),
                (ApiKey::InitProducerId, 0..=5),
                (ApiKey::Produce, 3..=P::MAX_PRODUCE_VERSION),
                // Without it, librdkafka does not write batches of the current format.
                (ApiKey::Fetch, 4..=4),
            ];
            let is_served = api_version <= MAX_API_VERSIONS;
            let error = if is_served { ErrorCode::None } else { ErrorCode::UnsupportedVersion };
            let response = dispatch::api_versions_response(api_version, apis, &[]);
            return Some(response.with_error_code(error.code()).into());
        }
        let (header, request) = decode_request(frame).unwrap();
        let context = |image| Context::new(&header, Ipv4Addr::LOCALHOST.into(), image, 1, 1);
        Some(match request {
            RequestKind::Metadata(request) => {
                let image = &self.topics.cluster_image;
                let (context, topics) = (context(image), image.topics());
                let brokers = [(NODE_ID, "127.0.0.1", self.port)];
                let leader = |_: TopicView<'_>, _| Some((NODE_ID, 0));
                dispatch::metadata(&request, &context, "faulty", &brokers, topics, leader).0.into()
            }
            RequestKind::InitProducerId(_) => {
                self.last_producer_id += 1;
                let response = InitProducerIdResponse::default().with_producer_epoch(0);
                response.with_producer_id(self.last_producer_id.into()).into()
            }
            RequestKind::Produce(request) => {
                let image = self.topics.own_image.clone();
                P::produce(connection, request, &context(&image), &mut self.topics)?.into()
            }
            other => panic!("only producers are served: {other:?}"),
        })
    }
}

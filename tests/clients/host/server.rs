//! The requests and the commands of the hosts without transactions. One thread handles them all.

use crate::network::{Event, api_versions, context, listen, metadata, send};
use crate::storage::Fault;
use crate::topics::{Partition, Topics, now};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, InitProducerIdResponse, RequestHeader, RequestKind, ResponseKind,
};
use kafka_coordination::wire::{Preamble, decode_request};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// Twice the default of `producer.id.expiration.ms`.
const EXPIRED_MS: i64 = 2 * 86_400_000;

struct Connection<P: Partition> {
    socket: TcpStream,
    state: P::Connection,
    /// Each frame, with the topics that it has batches for.
    requests: VecDeque<(Bytes, Vec<String>)>,
    /// The `Produce` requests that have begun, oldest first.
    begun: VecDeque<Produce<P>>,
}

struct Produce<P: Partition> {
    preamble: Preamble,
    header: RequestHeader,
    names: Vec<String>,
    appended: P::Appended,
    /// When it gets its response.
    due: Instant,
}

struct Server<P: Partition> {
    port: u16,
    topics: Topics<P>,
    connections: BTreeMap<usize, Connection<P>>,
    held: BTreeSet<String>,
    delays: BTreeMap<String, Duration>,
    errors: BTreeMap<String, Vec<String>>,
    last_producer_id: i64,
}

/// Returns at the end of the standard input.
pub(crate) fn run<P: Partition>(topics: Topics<P>) {
    let (port, events) = listen();
    let mut server = Server {
        port,
        topics,
        connections: BTreeMap::new(),
        held: BTreeSet::new(),
        delays: BTreeMap::new(),
        errors: BTreeMap::new(),
        last_producer_id: 0,
    };
    loop {
        // The thread that accepts never ends, so an error is a timeout.
        match events.recv_timeout(server.time_to_next_response()) {
            Ok(Event::Command(line)) => println!("{}", server.execute(&line)),
            Ok(Event::Connected(id, socket)) => {
                let (state, requests, begun) = Default::default();
                server.connections.insert(id, Connection { socket, state, requests, begun });
            }
            Ok(Event::Request(id, frame)) => server.receive(id, frame),
            Ok(Event::Disconnected(id)) => _ = server.connections.remove(&id),
            Ok(Event::End) => return,
            Err(_) => {}
        }
        server.serve_connections();
    }
}

impl<P: Partition> Server<P> {
    fn time_to_next_response(&self) -> Duration {
        let next =
            self.connections.values().filter_map(|it| it.begun.front()).map(|it| it.due).min();
        next.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()))
    }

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
            ["slow", name, ms] => {
                self.delays.insert(name.into(), Duration::from_millis(ms.parse().unwrap()));
            }
            ["expire", name, index] => {
                let partition = topics.partition(name, index.parse().unwrap()).unwrap();
                return partition.expire(now().saturating_add(EXPIRED_MS)).to_string();
            }
            ["errors", name] => return self.errors.entry(name.into()).or_default().join(" "),
            ["compression", name] => {
                let mut found = BTreeSet::new();
                for partition in topics.partitions(name) {
                    let batches = partition.storage().batches();
                    found.extend(batches.map(|it| format!("{:?}", it.header().compression)));
                }
                return Vec::from_iter(found).join(" ").to_lowercase();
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

    /// Sends the responses that are due, and begins the requests before the first that is held. `None`
    /// closes the connection.
    fn serve(&mut self, connection: &mut Connection<P>) -> Option<()> {
        let Connection { socket, state, requests, begun } = connection;
        loop {
            if begun.front().is_some_and(|it| it.due <= Instant::now()) {
                self.finish_produce(begun.pop_front()?, socket)?;
                continue;
            }
            let Some((frame, names)) = requests.front() else { return Some(()) };
            let preamble = Preamble::read(frame).unwrap();
            let is_produce = preamble.api_key == ApiKey::Produce as i16;
            if names.iter().any(|it| self.held.contains(it)) || !is_produce && !begun.is_empty() {
                return Some(());
            }
            let (frame, names) = requests.pop_front()?;
            if is_produce {
                begun.push_back(self.begin_produce(preamble, frame, names, state)?);
            } else {
                send(socket, preamble, &self.respond(preamble, frame))?;
            }
        }
    }

    fn begin_produce(
        &mut self,
        preamble: Preamble,
        frame: Bytes,
        names: Vec<String>,
        state: &mut P::Connection,
    ) -> Option<Produce<P>> {
        let (header, RequestKind::Produce(request)) = decode_request(frame).unwrap() else {
            unreachable!("the preamble has the API");
        };
        let image = self.topics.own_image.clone();
        let context = (preamble.api_version, &context(&header, &image));
        let appended = P::begin_produce(state, request, context, &mut self.topics);
        for name in &names {
            self.topics.create_if_announced(name);
        }
        let appended = self.note_close(&names, appended)?;
        let delay = names.iter().filter_map(|it| self.delays.get(it)).max();
        let due = Instant::now() + delay.copied().unwrap_or_default();
        Some(Produce { preamble, header, names, appended, due })
    }

    fn finish_produce(&mut self, produce: Produce<P>, socket: &mut TcpStream) -> Option<()> {
        let Produce { preamble, header, names, appended, .. } = produce;
        let image = self.topics.own_image.clone();
        let response = P::finish_produce(appended, &context(&header, &image), &mut self.topics);
        let response = self.note_close(&names, response)?;
        let partitions = response.responses.iter().flat_map(|it| &it.partition_responses);
        for failed in partitions.filter(|it| it.error_code != ErrorCode::None.code()) {
            self.note_error(&names, &failed.error_code.to_string());
        }
        send(socket, preamble, &response.into())
    }

    fn note_close<T>(&mut self, names: &[String], result: Option<T>) -> Option<T> {
        if result.is_none() {
            self.note_error(names, "closed");
        }
        result
    }

    fn note_error(&mut self, names: &[String], error: &str) {
        for name in names {
            self.errors.entry(name.clone()).or_default().push(error.into());
        }
    }

    /// For any request but `Produce`.
    fn respond(
        &mut self,
        Preamble { api_key, api_version, .. }: Preamble,
        frame: Bytes,
    ) -> ResponseKind {
        if api_key == ApiKey::ApiVersions as i16 {
            let apis = [
                (ApiKey::Produce, 3..=13),
                // Without these, librdkafka writes neither the current format, nor zstd, nor LZ4.
                (ApiKey::Fetch, 4..=10),
                (ApiKey::FindCoordinator, 0..=0),
            ];
            return api_versions(api_version, apis, &[]);
        }
        let (header, request) = decode_request(frame).unwrap();
        match request {
            RequestKind::Metadata(request) => {
                metadata(&request, &header, &self.topics.cluster_image, self.port)
            }
            RequestKind::InitProducerId(_) => {
                self.last_producer_id += 1;
                let response = InitProducerIdResponse::default().with_producer_epoch(0);
                response.with_producer_id(self.last_producer_id.into()).into()
            }
            other => panic!("only producers are served: {other:?}"),
        }
    }
}

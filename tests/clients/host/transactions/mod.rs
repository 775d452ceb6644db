//! A broker with a `ProducerQueue` for each partition, and a transaction coordinator that only messages
//! reach. It uses nothing of the `broker` layer. It serves producers, and consumers without a group.
//!
//! | command | effect |
//! | --- | --- |
//! | `create TOPIC PARTITIONS` | |
//! | `fail TOPIC batch FAULT`, `fail TOPIC marker FAULT` | The next such write of partition 0 meets this [`Fault`]. |
//! | `fail TOPIC verification` | The coordinator's next response to partition 0 is lost. |
//! | `fail ID coordinator` | The coordinator restarts once it has stored the next record of this transactional id. |
//! | `restart` | The broker closes its connections, and loads all again from what is stored. So does the coordinator. |
//! | `counts TOPIC` | Prints `NAME=NUMBER` for each thing that has happened to its partitions. |

mod coordinator;
mod partition;
mod requests;

use crate::network::{Event, HOST, api_versions, context, listen, metadata, send};
use crate::topics::{NODE_ID, Topics};
use coordinator::{Input, Output};
use kafka_coordination::producer::ProducerConnection;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::dispatch::find_coordinator;
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_coordination::{Clock, SystemClock, TransactionVersion};
use partition::{Fault, Partition, Trap};
use requests::{Poll, Submission};
use std::collections::{BTreeMap, VecDeque};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

/// A write, its replication, a load and a message of the coordinator each last until the next tick.
const TICK: Duration = Duration::from_millis(5);

struct Connection {
    socket: TcpStream,
    producers: ProducerConnection,
    requests: VecDeque<Bytes>,
    /// The batches of the latest request that no queue has taken yet.
    unsubmitted: VecDeque<Submission>,
    /// The requests that have begun, oldest first.
    begun: VecDeque<(Preamble, Poll)>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // This fails if the client has gone first.
        _ = self.socket.shutdown(Shutdown::Both);
    }
}

struct Server {
    port: u16,
    version: TransactionVersion,
    clock: SystemClock,
    topics: Topics<Partition>,
    connections: BTreeMap<usize, Connection>,
    coordinator: Sender<Input>,
}

/// Returns at the end of the standard input.
pub(crate) fn run(version: TransactionVersion) {
    let (port, events) = listen();
    let (coordinator, outputs) = coordinator::spawn(version);
    let of_partitions = coordinator.clone();
    let topics = Topics::new(move |it| Partition::new(it, of_partitions.clone()));
    let (clock, connections) = (SystemClock::new(), BTreeMap::new());
    let mut server = Server { port, version, clock, topics, connections, coordinator };
    let mut last_tick = Instant::now();
    loop {
        match events.recv_timeout(TICK.saturating_sub(last_tick.elapsed())) {
            Ok(Event::Command(line)) => println!("{}", server.execute(&line)),
            Ok(Event::Connected(id, socket)) => {
                let (producers, requests, unsubmitted, begun) = Default::default();
                let connection = Connection { socket, producers, requests, unsubmitted, begun };
                server.connections.insert(id, connection);
            }
            Ok(Event::Request(id, frame)) => {
                server.connections.entry(id).and_modify(|it| it.requests.push_back(frame));
            }
            Ok(Event::Disconnected(id)) => _ = server.connections.remove(&id),
            Ok(Event::End) => return,
            Err(_) => {}
        }
        if last_tick.elapsed() >= TICK {
            last_tick = Instant::now();
            server.tick();
            for output in outputs.try_iter() {
                server.deliver(output);
            }
        }
        let mut connections = std::mem::take(&mut server.connections);
        connections.retain(|_, it| server.serve(it).is_some());
        server.connections = connections;
    }
}

impl Server {
    /// Returns the line to print.
    fn execute(&mut self, line: &str) -> String {
        let mut set_trap = |name, trap| self.topics.partitions(name)[0].trap = Some(trap);
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["fail", name, "batch", fault] => set_trap(name, Trap::Batch(Fault::parse(fault))),
            ["fail", name, "marker", fault] => set_trap(name, Trap::Marker(Fault::parse(fault))),
            ["fail", name, "verification"] => set_trap(name, Trap::Verification),
            ["fail", id, "coordinator"] => {
                self.coordinator.send(Input::RestartAfterRecord(id.into())).unwrap();
            }
            ["create", name, count] => {
                self.topics.announce(name, count.parse().unwrap());
                self.topics.create_if_announced(name);
            }
            ["restart"] => self.restart(),
            ["counts", name] => {
                let (sender, restarts) = mpsc::channel();
                self.coordinator.send(Input::CountRestarts(name.into(), sender)).unwrap();
                let mut counts = BTreeMap::from([("faults", restarts.recv().unwrap())]);
                for (what, count) in self.topics.partitions(name).iter().flat_map(|it| &it.counts) {
                    *counts.entry(what).or_default() += count;
                }
                let counts = counts.iter().map(|(what, count)| format!("{what}={count}"));
                return counts.collect::<Vec<_>>().join(" ");
            }
            _ => panic!("no such command: {line}"),
        }
        "done".into()
    }

    fn restart(&mut self) {
        self.connections.clear();
        self.topics.all_partitions().for_each(Partition::restart);
        self.coordinator.send(Input::Restart).unwrap();
    }

    fn tick(&mut self) {
        let now = self.clock.monotonic();
        if !self.topics.all_partitions().all(|it| it.tick(now).is_continue()) {
            self.restart();
        }
    }

    /// It may be from before a restart.
    fn deliver(&mut self, output: Output) {
        let (Output::Verified(key, ..) | Output::Marker(key, ..)) = &output;
        let partition = self.topics.partition(&key.topic, key.partition).unwrap();
        match output {
            Output::Verified(_, request, outcome) => {
                partition.finish_verification(request, outcome, self.clock.monotonic());
            }
            Output::Marker(_, mark, marker) => {
                partition.submit_marker(mark, marker, self.clock.monotonic());
            }
        }
    }

    /// Sends the responses that are ready, and begins the next requests. `None` closes the connection.
    fn serve(&mut self, connection: &mut Connection) -> Option<()> {
        let Connection { socket, producers, requests, unsubmitted, begun } = connection;
        loop {
            while let Some((preamble, poll)) = begun.front_mut()
                && let Some(response) = poll(&mut self.topics)
            {
                send(socket, *preamble, &response)?;
                begun.pop_front();
            }
            while let Some(submission) = unsubmitted.pop_front() {
                if let Some(returned) = submission.submit(&mut self.topics) {
                    unsubmitted.push_front(returned);
                    return Some(());
                }
            }
            let Some(frame) = requests.front() else { return Some(()) };
            let preamble = Preamble::read(frame).unwrap();
            if preamble.api_key != ApiKey::Produce as i16 && !begun.is_empty() {
                return Some(());
            }
            let poll = self.begin(preamble, requests.pop_front()?, producers, unsubmitted);
            begun.push_back((preamble, poll));
        }
    }

    fn begin(
        &mut self,
        Preamble { api_key, api_version, .. }: Preamble,
        frame: Bytes,
        producers: &mut ProducerConnection,
        unsubmitted: &mut VecDeque<Submission>,
    ) -> Poll {
        if api_key == ApiKey::ApiVersions as i16 {
            let apis = [
                (ApiKey::Produce, 3..=13),
                (ApiKey::Fetch, 4..=11),
                (ApiKey::ListOffsets, 1..=3),
                (ApiKey::FindCoordinator, 0..=4),
                (ApiKey::AddPartitionsToTxn, 0..=3),
                (ApiKey::EndTxn, 0..=5),
            ];
            let features = [("transaction.version", self.version.level().into())];
            return ready(api_versions(api_version, apis, &features));
        }
        let (header, request) = decode_request(frame).unwrap();
        let image = &self.topics.own_image;
        match request {
            RequestKind::Metadata(request) => ready(metadata(&request, &header, image, self.port)),
            RequestKind::FindCoordinator(request) => {
                let leader = |_, _| Ok((NODE_ID, HOST, self.port));
                ready(find_coordinator(request, &context(&header, image), leader).into())
            }
            RequestKind::Produce(request) => {
                let arrival = (api_version, self.clock.monotonic());
                requests::produce(request, arrival, &self.topics, producers, unsubmitted)
            }
            RequestKind::Fetch(request) => requests::fetch(request),
            RequestKind::ListOffsets(request) => requests::list_offsets(request),
            request => {
                let (sender, response) = mpsc::channel();
                self.coordinator.send(Input::Request(request.into(), api_version, sender)).unwrap();
                Box::new(move |_| response.try_recv().ok())
            }
        }
    }
}

fn ready(response: ResponseKind) -> Poll {
    let mut response = Some(response);
    Box::new(move |_| response.take())
}

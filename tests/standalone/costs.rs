//! The counted cost of a `Produce` and of a `Fetch` in a steady state, inside the broker's calls.
//!
//! The limits on bytes have some room, since the sizes of types depend on the compiler and the features.

use crate::client::{FETCH, PRODUCE, fetch, fetched, produce, produced};
use crate::coordinator_client::{Producer, consumer_join};
use crate::host::{Host, config, decode, execute, frame};
use allocation_counter::{measure, opt_out};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::FetchResponse;
use kafka_coordination::wire::standalone::{ConnectionId, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// With records of 100 bytes, a batch has 16 kB.
const RECORDS: usize = 145;
const ROUNDS: usize = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    allocations: u64,
    allocated_bytes: u64,
    outputs: u64,
    /// The calls of the authorizers of all connections.
    authorizations: u64,
}

/// A broker, and an idempotent producer on the partition 0 of `orders`.
struct Clients {
    host: Host,
    authorizations: Arc<AtomicU64>,
    producer: Producer,
    end_offset: i32,
}

impl Clients {
    fn new() -> Self {
        let mut host = Host::with_orders(config());
        let producer = host.start_producer(None);
        Self { host, authorizations: Arc::default(), producer, end_offset: 0 }
    }

    fn connect(&mut self) -> ConnectionId {
        let count = Arc::clone(&self.authorizations);
        let connection =
            self.host.broker.connect_with_authorizer([127, 0, 0, 1].into(), move |_, _| {
                count.fetch_add(1, Ordering::Relaxed);
                true
            });
        self.host.poll();
        connection.unwrap()
    }

    /// Passes in the frames together, and returns their responses. The host's own work does not count.
    fn exchange(&mut self, connection: ConnectionId, frames: &[Bytes]) -> (Cost, Vec<Bytes>) {
        let Host { broker, clock, store, .. } = &mut self.host;
        // The first clone of a buffer may allocate, depending on how the host has made it.
        let mut frames = frames.to_vec();
        let mut responses = Vec::new();
        let mut outputs = 0;
        self.authorizations.store(0, Ordering::Relaxed);
        let counts = measure(|| {
            frames.drain(..).for_each(|frame| broker.receive(connection, frame).unwrap());
            while let Some(output) = broker.poll(clock).unwrap() {
                outputs += 1;
                match output {
                    Output::Send { connection, response, .. } => {
                        opt_out(|| responses.push(response.concat().into()));
                        broker.sent(connection).unwrap();
                    }
                    Output::Storage { id, request, .. } => {
                        let mut response = None;
                        opt_out(|| response = Some(execute(store, &request)));
                        broker.complete(id, response.unwrap()).unwrap();
                    }
                    other => panic!("{other:?}"),
                }
            }
        });
        let cost = Cost {
            allocations: counts.count_total,
            allocated_bytes: counts.bytes_total,
            outputs,
            authorizations: self.authorizations.load(Ordering::Relaxed),
        };
        (cost, responses)
    }

    /// The cost of requests with one batch each, and of the write that they share.
    fn produce(&mut self, connection: ConnectionId, requests: usize, records: usize) -> Cost {
        let value = "v".repeat(100);
        let values = vec![value.as_str(); records];
        let offsets: Vec<_> = (self.end_offset..).step_by(records).take(requests).collect();
        let request = |offset| produce("orders", 0, self.producer.batch(offset, &values));
        let frames: Vec<_> = offsets.iter().map(|it| frame(PRODUCE, 0, request(*it))).collect();
        let (cost, responses) = self.exchange(connection, &frames);
        assert_eq!(responses.len(), requests);
        for (offset, response) in offsets.into_iter().zip(responses) {
            assert_eq!(produced(&decode(PRODUCE, 0, response)), Ok(offset.into()));
        }
        self.end_offset += i32::try_from(requests * records).unwrap();
        cost
    }

    fn steady_produce(&mut self, requests: usize, records: usize) -> Cost {
        let connection = self.connect();
        median(|| self.produce(connection, requests, records))
    }

    /// The cost of a fetch that finds one new batch, with its read.
    fn steady_fetch(&mut self, records: usize) -> Cost {
        let producer = self.connect();
        let consumer = self.connect();
        let request = |offset: i32| fetch("orders", &[(0, offset.into())]);
        let first = request(self.end_offset).with_session_epoch(0);
        let session_id = self.host.call(consumer, FETCH, first).session_id;
        assert_ne!(session_id, 0);
        let mut epoch = 0;
        median(|| {
            epoch += 1;
            let next =
                request(self.end_offset).with_session_id(session_id).with_session_epoch(epoch);
            self.produce(producer, 1, records);
            let (cost, mut responses) = self.exchange(consumer, &[frame(FETCH, 0, next)]);
            let response: FetchResponse = decode(FETCH, 0, responses.remove(0));
            assert_eq!(fetched(&response).unwrap().len(), records);
            cost
        })
    }
}

/// Leaves out the rounds in which a collection grows.
fn median(round: impl FnMut() -> Cost) -> Cost {
    let mut costs: Vec<_> = std::iter::repeat_with(round).take(ROUNDS).collect();
    costs.sort_unstable();
    costs[ROUNDS / 2]
}

#[track_caller]
fn assert_within(cost: Cost, allocations: u64, allocated_bytes: u64) {
    assert!(cost.allocations <= allocations && cost.allocated_bytes <= allocated_bytes, "{cost:?}");
}

#[test]
fn a_produce_takes_a_fixed_number_of_allocations() {
    let cost = Clients::new().steady_produce(1, RECORDS);
    // The write and the response.
    assert_eq!((cost.outputs, cost.authorizations), (2, 1));
    assert_within(cost, 26, 5_100);
}

#[test]
fn pipelined_produces_share_the_allocations_of_their_write() {
    let cost = Clients::new().steady_produce(5, RECORDS);
    assert_eq!(cost.outputs, 1 + 5);
    assert_within(cost, 75, 18_800);
}

#[test]
fn a_fetch_takes_a_fixed_number_of_allocations() {
    let cost = Clients::new().steady_fetch(RECORDS);
    // The read and the response.
    assert_eq!(cost.outputs, 2);
    assert_within(cost, 21, 3_100);
}

#[test]
fn records_are_not_copied() {
    let costs =
        |records| [Clients::new().steady_produce(1, records), Clients::new().steady_fetch(records)];
    for (small, large) in costs(1).into_iter().zip(costs(RECORDS)) {
        // Larger offsets and lengths take a few more bytes, but fewer than one record has.
        assert_within(large, small.allocations, small.allocated_bytes + 16);
    }
}

/// Asserts that a produce costs the same after `add_idle` was called once, and 100 times.
#[track_caller]
fn assert_no_added_work(add_idle: impl Fn(&mut Clients, &str)) {
    let [few, many] = [1, 100].map(|count| {
        let mut clients = Clients::new();
        (0..count).for_each(|index| add_idle(&mut clients, &format!("idle-{index}")));
        clients.steady_produce(1, 1)
    });
    assert_eq!((many.outputs, many.authorizations), (few.outputs, few.authorizations));
    // The numbers of later writes take a few more bytes.
    assert_within(many, few.allocations, few.allocated_bytes + 16);
}

#[test]
fn idle_partitions_add_no_work_to_a_produce() {
    assert_no_added_work(|clients, name| clients.host.add_topic(name, 10, &[]));
}

#[test]
fn idle_connections_add_no_work_to_a_produce() {
    assert_no_added_work(|clients, _| _ = clients.connect());
}

#[test]
fn fetches_that_wait_for_another_partition_add_no_work_to_a_produce() {
    assert_no_added_work(|clients, _| {
        let request = || fetch("orders", &[(1, 0)]);
        let [sessionless, incremental] = [clients.connect(), clients.connect()];
        let host = &mut clients.host;
        let session_id = host.call(incremental, FETCH, request().with_session_epoch(0)).session_id;
        assert_ne!(session_id, 0);
        let in_session = request().with_session_id(session_id).with_session_epoch(1);
        for (connection, request) in [(sessionless, request()), (incremental, in_session)] {
            host.send(connection, FETCH, request.with_max_wait_ms(500));
            assert!(!host.has_response(connection));
        }
    });
}

#[test]
fn idle_groups_add_no_work_to_a_produce() {
    assert_no_added_work(|clients, name| {
        assert_eq!(clients.host.request(1, consumer_join(name, &["orders"])).error_code, 0);
    });
}

#[test]
fn a_slow_reader_above_the_memory_limit_adds_no_work_to_a_produce() {
    let [usual, above_limit] = [false, true].map(|has_slow_reader| {
        let mut clients = Clients::new();
        clients.host.config.connections_max = 10;
        clients.host.config.response_bytes_max = 4_000;
        clients.host.reload();
        let [producer, reader] = [clients.connect(), clients.connect()];
        clients.produce(producer, 1, RECORDS);
        if has_slow_reader {
            clients.host.send(reader, FETCH, fetch("orders", &[(0, 0)]));
            assert!(clients.host.broker.stats().response_bytes > 2 * 4_000);
        }
        let cost = clients.steady_produce(1, 1);
        assert!(!clients.host.is_closed(reader));
        cost
    });
    // A search for slow readers would allocate their list.
    assert_eq!(above_limit, usual);
}

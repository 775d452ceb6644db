//! Requests to a whole broker, from frame to frame, without I/O.
//!
//! `cargo bench --features wire --bench standalone`
//!
//! Each request has a write of its own. Only the case of a transaction includes a client, which encodes
//! three requests and decodes their responses, since each transaction has a new epoch.

#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a benchmark, and fails by panicking"
)]

#[path = "../../tests/standalone/client.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod client;
#[path = "../../tests/standalone/coordinator_client.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod coordinator_client;
#[path = "../../tests/standalone/host.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod host;
mod patterns;
mod request_order;
#[path = "../support/timing.rs"]
mod timing;
#[path = "../../tests/standalone/topic_client.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod topic_client;

use client::{FETCH, PRODUCE, batch, fetch, fetched, produce, produced, text};
use coordinator_client::{OFFSET_COMMIT, TRANSACTIONS, consumer_join, offset_commit};
use criterion::Criterion;
use host::{Host, config, decode, execute, frame};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, RequestKind,
};
use kafka_coordination::wire::kafka_protocol::protocol::Request;
use kafka_coordination::wire::standalone::{ConnectionId, Output, StorageRequest, StorageResponse};
use std::hint::black_box;

/// With records of 100 bytes, a batch has 16 kB.
const RECORDS: usize = 145;
const HEARTBEAT: i16 = 1;
/// Each request takes a millisecond on the broker's clock, so the index keeps about this many batches.
const RETENTION_CHECK_INTERVAL_MS: i64 = 1_000;

/// A broker with one connection. Its store keeps only what the setup has written.
struct Server {
    host: Host,
    connection: ConnectionId,
}

impl Server {
    /// The topic `orders` keeps its records, and `events` loses them at each check of retention.
    fn new() -> Self {
        let mut config = config();
        config.retention_check_interval_ms = RETENTION_CHECK_INTERVAL_MS;
        let mut host = Host::with_orders(config);
        host.add_topic("events", 1, &[("retention.ms", "1")]);
        let connection = host.connect();
        Self { host, connection }
    }

    fn exchange(&mut self, frame: Bytes) -> Vec<Bytes> {
        let Host { broker, clock, store, .. } = &mut self.host;
        clock.advance(1);
        broker.receive(self.connection, frame).unwrap();
        let mut sent = None;
        while let Some(output) = broker.poll(clock).unwrap() {
            match output {
                Output::Send { connection, response, .. } => {
                    sent = Some(response);
                    broker.sent(connection).unwrap();
                }
                Output::Storage { id, request: StorageRequest::Create { .. }, .. } => {
                    broker.complete(id, StorageResponse::Done).unwrap();
                }
                Output::Storage { id, request, .. } => {
                    broker.complete(id, execute(store, &request)).unwrap();
                }
                other => panic!("{other:?}"),
            }
        }
        sent.unwrap()
    }

    fn call<R: Request + Into<RequestKind>>(&mut self, version: i16, request: R) -> R::Response {
        decode(version, 0, self.exchange(frame(version, 0, request)).concat().into())
    }

    /// Measures one frame over and over. `is_right` gets a response from before that, and one from after.
    fn measure<R: Request + Into<RequestKind> + Clone>(
        &mut self,
        criterion: &mut Criterion,
        name: &str,
        version: i16,
        request: R,
        is_right: impl Fn(&R::Response) -> bool,
    ) {
        assert!(is_right(&self.call(version, request.clone())), "{name}");
        let frame = frame(version, 0, request.clone());
        timing::measure(criterion, name, || drop(black_box(self.exchange(frame.clone()))));
        assert!(is_right(&self.call(version, request)), "{name}");
        let batches = self.host.broker.stats().indexed_batches;
        assert!(i64::try_from(batches).unwrap() <= 2 * RETENTION_CHECK_INTERVAL_MS, "{batches}");
    }
}

fn main() {
    let mut criterion = timing::criterion();
    produces(&mut criterion);
    fetches(&mut criterion);
    heartbeat(&mut criterion);
    commit(&mut criterion);
    transaction(&mut criterion);
    request_order::bench(&mut criterion);
    patterns::longest_calls();
    criterion.final_summary();
}

fn batch_of(records: usize) -> Bytes {
    batch(&vec!["v".repeat(100).as_str(); records])
}

fn produces(criterion: &mut Criterion) {
    for (size, records) in [("16 kB", RECORDS), ("one record", 1)] {
        let batch = batch_of(records);
        let name = format!("produce/{size}/request");
        let request = produce("events", 0, batch.clone());
        Server::new().measure(criterion, &name, PRODUCE, request, |it| produced(it).is_ok());
        timing::measure(criterion, &format!("produce/{size}/floor"), || floor(black_box(&batch)));
    }
}

/// What any broker must do with a batch: its checksum, and one pass over its records.
fn floor(batch: &[u8]) {
    let batch = RecordBatch::read(batch).unwrap();
    batch.check_checksum().unwrap();
    black_box(
        batch.records().unwrap().map(|it| it.unwrap().value.map_or(0, <[u8]>::len)).sum::<usize>(),
    );
}

/// These have no session, whose epoch would need a new frame each time.
fn fetches(criterion: &mut Criterion) {
    let mut server = Server::new();
    server.host.produce("orders", 0, batch_of(RECORDS)).unwrap();
    let end_offset = RECORDS.try_into().unwrap();
    for (name, offset, records) in
        [("fetch/at the log end", end_offset, 0), ("fetch/the last batch, of 16 kB", 0, RECORDS)]
    {
        server.measure(criterion, name, FETCH, fetch("orders", &[(0, offset)]), |response| {
            fetched(response).is_ok_and(|it| it.len() == records)
        });
    }
}

fn heartbeat(criterion: &mut Criterion) {
    let mut server = Server::new();
    let epoch = server.call(HEARTBEAT, consumer_join("group", &["orders"])).member_epoch;
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("group"))
        .with_member_id(text("member"))
        .with_member_epoch(epoch);
    server.measure(criterion, "coordinators/heartbeat", HEARTBEAT, request, |response| {
        response.error_code == 0 && response.member_epoch == epoch
    });
}

fn commit(criterion: &mut Criterion) {
    let request = offset_commit("group", "orders", 0, 0);
    Server::new().measure(criterion, "coordinators/offset commit", OFFSET_COMMIT, request, |it| {
        it.topics[0].partitions[0].error_code == 0
    });
}

/// One record, one offset, and the commit with its two markers.
fn transaction(criterion: &mut Criterion) {
    let mut server = Server::new();
    let mut producer = server.host.start_producer(Some("transactional"));
    let mut run = || {
        produced(&server.call(PRODUCE, producer.produce("events", 0, 0, "value"))).unwrap();
        let response = server.call(TRANSACTIONS, producer.commit_offset("group", "orders", 0, 0));
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        let response = server.call(TRANSACTIONS, producer.end(true));
        assert_eq!(response.error_code, 0);
        producer.id = response.producer_id.0;
        producer.epoch = response.producer_epoch;
    };
    // So even a single run follows another transaction.
    run();
    timing::measure(criterion, "coordinators/transaction", run);
}

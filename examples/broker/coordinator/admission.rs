//! Admission of partitions to a transaction (KIP-890), by a coordinator here or on a peer.

use super::host;
use crate::broker::Broker;
use crate::peers;
use crate::storage::Priority;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::Admission;
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::wire::dispatch::{Call, Context, Exchange};
use kafka_coordination::wire::transaction::AdmissionBatch;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, RequestHeader, ResponseKind,
};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Kafka's `add.partitions.to.txn.retry.backoff.ms` and its `max`.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// The version of `AddPartitionsToTxn` in which this broker sends requests to itself.
const VERSION: i16 = 5;

/// Sends the admissions of one request to the coordinator of its transactional id, which adds them
/// in one write. Returns a code for each, for `PartitionLog::admit`.
///
/// A producer that leaves adding to the broker starts its next transaction while the markers of the
/// last one are still written. So that request is retried here for a moment (KAFKA-18654).
pub(crate) async fn admit(
    broker: &Broker,
    transactional_id: &str,
    admissions: &[&Admission],
) -> Vec<ErrorCode> {
    let adds = |it: &&Admission| it.with_request(transactional_id, |_, verify_only| !verify_only);
    let (adds, deadline) = (admissions.iter().any(adds), Instant::now() + RETRY_TIMEOUT);
    loop {
        let codes = send(broker, transactional_id, admissions).await;
        let is_early = codes.contains(&ErrorCode::ConcurrentTransactions);
        if !(adds && is_early) || Instant::now() >= deadline {
            return codes;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

async fn send(
    broker: &Broker,
    transactional_id: &str,
    admissions: &[&Admission],
) -> Vec<ErrorCode> {
    let (topics, kind) = (broker.topics(), CoordinatorType::Transaction);
    let view = topics.image().on_listener(&broker.node.listener);
    let Some(node) = view.coordinator(kind, transactional_id, &topics.coordinator_partitions)
    else {
        return vec![ErrorCode::CoordinatorNotAvailable; admissions.len()];
    };
    if node.id != broker.node.id {
        return peers::admit(broker, node.id, transactional_id, admissions).await;
    }
    let mut batch = AdmissionBatch::default();
    for admission in admissions {
        batch.push(transactional_id, admission, ());
    }
    let response = serve(broker, &topics, batch.request()).await;
    batch.results(response.as_ref()).map(|((), code)| code).collect()
}

/// Serves the request as if another broker had sent it.
async fn serve(
    broker: &Broker,
    topics: &Topics,
    request: AddPartitionsToTxnRequest,
) -> Option<AddPartitionsToTxnResponse> {
    let header = RequestHeader::default().with_request_api_version(VERSION);
    let partitions = topics.coordinator_partition_count(CoordinatorType::Transaction);
    let context = Context::new(&header, Ipv4Addr::LOCALHOST.into(), topics.image(), 0, partitions);
    let mut exchange = Exchange::new(request.into(), &context).ok()?;
    while let Some((id, Call::Transaction(call))) = exchange.next_call() {
        let reply = match broker.coordinators.transactions.start(broker, call, Priority::Normal) {
            Ok(receiver) => host::reply(receiver).await,
            Err(code) => code.into(),
        };
        exchange.complete(id, reply);
    }
    match exchange.into_response(&context) {
        ResponseKind::AddPartitionsToTxn(response) => Some(response),
        _ => None,
    }
}

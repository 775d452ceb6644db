//! Transaction verification (KIP-890): the `AddPartitionsToTxn` call that verifies or adds a
//! partition before a transactional write. An `Admission` is one pending verification. The
//! coordinator may be on this broker or on another. Kafka: `AddPartitionsToTxnManager`.

use super::{Coordinators, runtime};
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

/// Kafka's `add.partitions.to.txn.retry.backoff.ms` and
/// `add.partitions.to.txn.retry.backoff.max.ms`.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// The `AddPartitionsToTxn` version that is used when the coordinator is on this broker.
const ADD_PARTITIONS_VERSION: i16 = 5;

impl Coordinators {
    /// Verifies or adds the partitions of one `Produce` request, in one `AddPartitionsToTxn` call
    /// to the transaction coordinator. Returns an error code for each partition, to be passed to
    /// `PartitionLog::admit`.
    ///
    /// At transaction version 2, a producer starts its next transaction while the markers of the
    /// previous one are still being written. So the call is retried briefly (KAFKA-18654).
    pub(crate) async fn verify_partitions(
        &self,
        transactional_id: &str,
        admissions: &[&Admission],
    ) -> Vec<ErrorCode> {
        let is_add =
            |it: &&Admission| it.with_request(transactional_id, |_, verify_only| !verify_only);
        let (adds_partitions, deadline) =
            (admissions.iter().any(is_add), Instant::now() + RETRY_TIMEOUT);
        loop {
            let codes = self.send_verifications(transactional_id, admissions).await;
            let is_concurrent = codes.contains(&ErrorCode::ConcurrentTransactions);
            if !(adds_partitions && is_concurrent) || Instant::now() >= deadline {
                return codes;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    async fn send_verifications(
        &self,
        transactional_id: &str,
        admissions: &[&Admission],
    ) -> Vec<ErrorCode> {
        let (topics, kind) = (self.cache.topics(), CoordinatorType::Transaction);
        let view = topics.image().on_listener(&self.cache.node.listener);
        let Some(node) = view.coordinator(kind, transactional_id, &topics.coordinator_partitions)
        else {
            return vec![ErrorCode::CoordinatorNotAvailable; admissions.len()];
        };
        if node.id != self.cache.node.id {
            return self.channels.verify_partitions(node.id, transactional_id, admissions).await;
        }
        let mut batch = AdmissionBatch::default();
        for admission in admissions {
            batch.push(transactional_id, admission, ());
        }
        let response = self.add_partitions(&topics, batch.request()).await;
        batch.results(response.as_ref()).map(|((), code)| code).collect()
    }

    /// Serves the request on a local transaction coordinator, as if another broker had sent it.
    async fn add_partitions(
        &self,
        topics: &Topics,
        request: AddPartitionsToTxnRequest,
    ) -> Option<AddPartitionsToTxnResponse> {
        let header = RequestHeader::default().with_request_api_version(ADD_PARTITIONS_VERSION);
        let partitions = topics.coordinator_partition_count(CoordinatorType::Transaction);
        let context =
            Context::new(&header, Ipv4Addr::LOCALHOST.into(), topics.image(), 0, partitions);
        let mut exchange = Exchange::new(request.into(), &context).ok()?;
        while let Some((id, Call::Transaction(call))) = exchange.next_call() {
            let reply = match self.transactions.start(call, Priority::Normal) {
                Ok(receiver) => runtime::reply(receiver).await,
                Err(code) => code.into(),
            };
            exchange.complete(id, reply);
        }
        match exchange.into_response(&context) {
            ResponseKind::AddPartitionsToTxn(response) => Some(response),
            _ => None,
        }
    }
}

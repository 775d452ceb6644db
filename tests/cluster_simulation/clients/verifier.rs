//! A `read_committed` consumer that verifies the output topic. It fetches from a random replica.

use super::fetcher::{Fetcher, Position};
use super::{Connection, TransactionHistory};
use crate::broker::Bug;
use crate::checker::Invariant;
use crate::controller::Controller;
use crate::coverage::RareState;
use crate::network::{Context, Event, Node};
use crate::protocol::batches;
use crate::scenario::{INPUT_PARTITIONS, INPUT_RECORDS, OUTPUT_PARTITION};
use crate::storage::first_value;
use kafka_protocol::messages::fetch_response::PartitionData;
use std::cmp::Ordering;
use std::collections::BTreeSet;

pub(super) struct Verifier {
    connection: Connection,
    fetcher: Fetcher,
    /// The consumer keeps this broker until a fetch fails.
    broker: Option<i32>,
    in_flight_request: Option<u64>,
    offset: i64,
    /// For each input partition, the offset of the record that must appear next in the output.
    expected: [i64; INPUT_PARTITIONS as usize],
    /// The serial numbers of the transactions that the consumer has read.
    pub(super) consumed_transactions: BTreeSet<u64>,
}

impl Verifier {
    pub(super) fn new(connection: Connection, cx: &mut Context) -> Self {
        let (expected, consumed_transactions) = Default::default();
        Self {
            connection,
            fetcher: Fetcher::new(true, &mut cx.rng),
            broker: None,
            in_flight_request: None,
            offset: 0,
            expected,
            consumed_transactions,
        }
    }

    pub(super) fn remaining_work(&self) -> Option<String> {
        let Self { offset, expected, broker, .. } = self;
        let is_done = expected.iter().all(|next| *next == INPUT_RECORDS);
        (!is_done)
            .then(|| format!("the output has {expected:?} below {offset} on broker {broker:?}"))
    }

    pub(super) fn handle(
        &mut self,
        event: Event,
        controller: &Controller,
        history: &TransactionHistory,
        cx: &mut Context,
    ) {
        if let Event::Response(correlation_id, response) = event {
            if self.in_flight_request.take_if(|it| *it == correlation_id).is_none() {
                return;
            }
            let fetched = self.fetcher.receive(response, &mut self.connection, cx);
            let mut has_succeeded = fetched.is_some();
            for (_, data) in fetched.unwrap_or_default() {
                has_succeeded &= data.error_code == 0;
                self.consume(&data, history, cx);
            }
            self.broker.take_if(|_| !has_succeeded);
        }
        let replicas = &controller.partitions[&OUTPUT_PARTITION].replicas;
        let broker = *self.broker.get_or_insert_with(|| cx.rng.pick(replicas));
        let position = Position { id: OUTPUT_PARTITION, offset: self.offset, leader_epoch: None };
        let request = self.fetcher.request(broker, vec![position], cx);
        let (from, to) = (self.connection.node, Node::Broker(broker));
        self.in_flight_request = Some(cx.send_request(from, to, request));
    }

    /// Skips aborted transactions as Kafka's consumer does.
    fn consume(&mut self, data: &PartitionData, history: &TransactionHistory, cx: &mut Context) {
        let mut aborted = data.aborted_transactions.clone().unwrap_or_default();
        aborted.retain(|_| !cx.has_bug(Bug::AbortedTransactionsAreIgnored));
        for batch in batches(data) {
            let header = batch.header();
            assert_eq!(header.base_offset, self.offset);
            self.offset += 1;
            let aborted_index = aborted.iter().position(|it| {
                it.producer_id.0 == header.producer_id && it.first_offset <= header.base_offset
            });
            match aborted_index {
                Some(index) if header.is_control => drop(aborted.remove(index)),
                Some(_) => cx.coverage.reach(RareState::AbortedRecordSkipped),
                None if header.is_control => {}
                None => self.check_record(first_value(&batch), history, cx),
            }
        }
    }

    fn check_record(&mut self, value: &[u8], history: &TransactionHistory, cx: &mut Context) {
        let field = |index: usize| i64::from_be_bytes(value[8 * index..][..8].try_into().unwrap());
        let (partition, offset, serial) = (field(0), field(1), field(2) as u64);
        let expected = &mut self.expected[partition as usize];
        let detail = format!("input {partition}@{offset} of transaction {serial}, not {expected}");
        match offset.cmp(expected) {
            _ if !history.commit_requested.contains(&serial) => {
                cx.checker.fail(Invariant::NoAbortedRecord, detail);
            }
            Ordering::Less => cx.checker.fail(Invariant::NoDuplicate, detail),
            Ordering::Greater => cx.checker.fail(Invariant::NoLoss, detail),
            Ordering::Equal => *expected += 1,
        }
        self.consumed_transactions.insert(serial);
    }
}

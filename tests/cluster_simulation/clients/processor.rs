//! A consume-transform-produce client: a consumer group member that copies each record of its input
//! partitions to the output topic, and commits its offset in the same transaction.

use super::fetcher::{Fetcher, Position};
use super::sender::Sender;
use super::{Connection, TransactionHistory, batch};
use crate::broker::Bug;
use crate::checker::Invariant;
use crate::controller::Controller;
use crate::coverage::RareState;
use crate::network::{
    Context, Event, GroupRequest, Member, OffsetCommit, Reply, Request, Response,
    TransactionRequest,
};
use crate::protocol::batches;
use crate::scenario::{
    INPUT_RECORDS, OFFSETS_PARTITION, OUTPUT_PARTITION, TRANSACTION_PARTITIONS,
    TRANSACTION_STATE_TOPIC,
};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{
    ErrorCode, Monotonic, Timestamp, TopicIdPartition, TopicPartition, partition_of,
};
use std::mem;

const HEARTBEAT_INTERVAL_MS: i64 = 250;

/// The next request of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    InitProducerId,
    /// Between two transactions.
    Idle,
    /// Holds the highest acknowledged offset and the group coordinator's epoch as of the first
    /// attempt.
    FetchOffset(i64, i32),
    FetchInput,
    AddPartitions,
    Produce,
    CommitOffset,
    EndTxn {
        commit: bool,
    },
}

#[derive(Debug)]
pub(super) struct TransactionalClient {
    pub(super) paused_until: Monotonic,
    connection: Connection,
    fetcher: Fetcher,
    sender: Sender,
    transactional_id: &'static str,
    producer: ProducerKey,
    sequence: i32,
    step: Step,
    in_flight_request: Option<u64>,
    next_step_at: Monotonic,
    /// The partition and offset of the record that the current transaction copies, and the
    /// transaction's serial number.
    input: TopicIdPartition,
    offset: i64,
    serial: u64,
    /// When the current transaction began, which is the timestamp of its record.
    started_at: Timestamp,
    /// The input partitions that are copied completely.
    finished: Vec<TopicIdPartition>,

    /// The member id is empty until the client joins.
    member: Member,
    assigned: Vec<TopicIdPartition>,
    /// The partitions in use. A revoked partition stays here until the open transaction has ended.
    owned: Vec<TopicIdPartition>,
    in_flight_heartbeat: Option<u64>,
    next_heartbeat_at: Monotonic,
}

impl TransactionalClient {
    pub(super) fn new(
        connection: Connection,
        transactional_id: &'static str,
        cx: &mut Context,
    ) -> Self {
        Self {
            paused_until: Monotonic::from_millis(0),
            connection,
            fetcher: Fetcher::new(true, &mut cx.rng),
            sender: Sender::new(Some(transactional_id), cx),
            transactional_id,
            producer: ProducerKey::new(-1, -1),
            sequence: 0,
            step: Step::InitProducerId,
            in_flight_request: None,
            next_step_at: Monotonic::from_millis(0),
            input: OUTPUT_PARTITION,
            offset: 0,
            serial: 0,
            started_at: cx.time(),
            finished: Vec::new(),
            member: Member { id: String::new(), epoch: 0 },
            assigned: Vec::new(),
            owned: Vec::new(),
            in_flight_heartbeat: None,
            next_heartbeat_at: Monotonic::from_millis(0),
        }
    }

    /// Whether the client has seen each of its partitions committed up to the end of the input.
    pub(super) fn is_done(&self) -> bool {
        self.step == Step::Idle && self.owned.iter().all(|id| self.finished.contains(id))
    }

    /// Restarts as a new member, without ending the transaction or leaving the group.
    pub(super) fn restart(&mut self, cx: &mut Context) {
        cx.checker.owned.remove(&mem::take(&mut self.member.id));
        (self.member.epoch, self.in_flight_heartbeat, self.in_flight_request, self.step) =
            (0, None, None, Step::InitProducerId);
        self.assigned.clear();
        self.owned.clear();
        cx.schedule(cx.now, self.connection.node, Event::Timer);
    }

    pub(super) fn handle(
        &mut self,
        event: Event,
        controller: &Controller,
        history: &mut TransactionHistory,
        cx: &mut Context,
    ) {
        if cx.now < self.paused_until {
            return cx.schedule(self.paused_until, self.connection.node, event);
        }
        if let Event::Response(correlation_id, response) = event {
            if response.is_err()
                && [self.in_flight_heartbeat, self.in_flight_request]
                    .contains(&Some(correlation_id))
            {
                self.connection.leaders.clear();
            }
            if self.in_flight_heartbeat.take_if(|it| *it == correlation_id).is_some() {
                self.next_heartbeat_at =
                    cx.random_time(HEARTBEAT_INTERVAL_MS / 2, HEARTBEAT_INTERVAL_MS);
                cx.schedule(self.next_heartbeat_at, self.connection.node, Event::Timer);
                self.receive_heartbeat(response, cx);
            } else if self.in_flight_request.take_if(|it| *it == correlation_id).is_some() {
                self.receive(response, history, cx);
            } else {
                return;
            }
        }
        if matches!(self.step, Step::InitProducerId | Step::Idle) {
            self.owned.clone_from(&self.assigned);
        }
        self.report_owned_partitions(cx);
        if self.in_flight_heartbeat.is_none() && self.next_heartbeat_at <= cx.now {
            self.send_heartbeat(controller, cx);
        }
        if self.in_flight_request.is_none() && self.next_step_at <= cx.now {
            self.send(controller, history, cx);
        }
    }

    fn report_owned_partitions(&self, cx: &mut Context) {
        if !self.member.id.is_empty() {
            let used = cx.checker.owned.entry(self.member.id.clone()).or_default();
            used.retain(|_| cx.bug == Some(Bug::RevokedPartitionIsUsed));
            used.extend(&self.owned);
        }
    }

    fn send_heartbeat(&mut self, controller: &Controller, cx: &mut Context) {
        if self.member.id.is_empty() {
            self.member.id = format!("{}-{}", self.transactional_id, cx.unique_id());
        }
        let request =
            GroupRequest::Heartbeat { member: self.member.clone(), owned: self.owned.clone() };
        self.in_flight_heartbeat =
            Some(self.connection.send(OFFSETS_PARTITION, Request::Group(request), controller, cx));
    }

    fn receive_heartbeat(&mut self, response: Response, cx: &mut Context) {
        match response {
            Ok(Reply::Assignment { epoch, partitions }) => {
                self.member.epoch = epoch;
                let partitions = partitions.expect("the response to a full request");
                let any_revoked = self.assigned.iter().any(|id| !partitions.contains(id));
                cx.coverage.reach_if(any_revoked, RareState::PartitionMovedBetweenConsumers);
                self.assigned = partitions;
                for id in &self.assigned {
                    if !self.owned.contains(id) {
                        self.owned.push(*id);
                    }
                }
            }
            Err(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                cx.coverage.reach(RareState::MemberFenced);
                self.restart(cx);
            }
            Err(error) if error.is_retriable() => {}
            other => panic!("{other:?} for {self:?}"),
        }
    }

    fn send(
        &mut self,
        controller: &Controller,
        history: &mut TransactionHistory,
        cx: &mut Context,
    ) {
        let Self { transactional_id, producer, .. } = *self;
        let coordinator = partition_of(transactional_id, TRANSACTION_PARTITIONS) as i32;
        let to_coordinator = |request| {
            let id = TopicIdPartition::new(TRANSACTION_STATE_TOPIC, coordinator);
            (id, Request::Transaction { transactional_id: transactional_id.into(), request })
        };
        let (id, request) = match self.step {
            Step::InitProducerId => to_coordinator(TransactionRequest::InitProducerId),
            Step::Idle => {
                let unfinished =
                    self.owned.iter().copied().filter(|id| !self.finished.contains(id));
                let unfinished: Vec<_> = unfinished.collect();
                if !unfinished.is_empty() {
                    (self.input, self.serial) = (cx.rng.pick(&unfinished), cx.unique_id());
                    self.started_at = cx.time();
                    let acknowledged = history.offsets[self.input.partition as usize];
                    let epoch = controller.partitions[&OFFSETS_PARTITION].leader_epoch;
                    self.step = Step::FetchOffset(acknowledged, epoch);
                    self.send(controller, history, cx);
                }
                return;
            }
            Step::FetchOffset(..) => {
                let request = GroupRequest::FetchOffset { partition: self.input.partition };
                (OFFSETS_PARTITION, Request::Group(request))
            }
            Step::FetchInput => {
                let leader = self.connection.leader(self.input, controller);
                let leader_epoch = leader.map(|it| it.epoch);
                let position = Position { id: self.input, offset: self.offset, leader_epoch };
                let broker = leader.map_or(-1, |it| it.broker);
                (self.input, self.fetcher.request(broker, vec![position], cx))
            }
            Step::AddPartitions => {
                let partitions =
                    ["output", "__consumer_offsets"].map(|it| TopicPartition::new(it, 0));
                let partitions = partitions.into();
                to_coordinator(TransactionRequest::AddPartitions {
                    producer,
                    partitions,
                    verify_only: false,
                })
            }
            Step::Produce => {
                let value = [self.input.partition.into(), self.offset, self.serial as i64];
                let value = value.map(i64::to_be_bytes).concat();
                let records =
                    batch((producer, self.sequence), true, self.started_at, (b"", Some(&value)), 1);
                (OUTPUT_PARTITION, self.sender.request(-1, vec![(OUTPUT_PARTITION, records)], cx))
            }
            Step::CommitOffset => {
                let (member, partition) = (self.member.clone(), self.input.partition);
                let commit = OffsetCommit {
                    transactional_id,
                    producer,
                    member,
                    partition,
                    offset: self.offset + 1,
                };
                (OFFSETS_PARTITION, Request::Group(GroupRequest::CommitOffset(commit)))
            }
            Step::EndTxn { commit } => {
                history.commit_requested.extend(commit.then_some(self.serial));
                to_coordinator(TransactionRequest::EndTxn { producer, commit })
            }
        };
        self.in_flight_request = Some(self.connection.send(id, request, controller, cx));
    }

    fn receive(&mut self, response: Response, history: &mut TransactionHistory, cx: &mut Context) {
        let raises_epoch = cx.scenario.transaction_version.raises_epoch();
        let response = self.check_encoded_response(response, cx);
        if let Ok(Reply::Producer(producer)) = response {
            (self.producer, self.sequence) = (producer, 0);
        }
        self.step = match (self.step, response) {
            (_, Err(error)) => {
                self.next_step_at = cx.random_time(10, 100);
                cx.schedule(self.next_step_at, self.connection.node, Event::Timer);
                self.step_after_error(error, cx)
            }
            (
                Step::FetchOffset(acknowledged, epoch),
                Ok(Reply::Offset { offset, coordinator_epoch }),
            ) => {
                if offset < acknowledged && coordinator_epoch >= epoch {
                    cx.checker.fail(Invariant::NoLoss, format!("offset {offset} for {self:?}"));
                }
                self.offset = offset;
                self.finished.extend((offset == INPUT_RECORDS).then_some(self.input));
                if offset == INPUT_RECORDS { Step::Idle } else { Step::FetchInput }
            }
            (Step::FetchInput, _) if raises_epoch => Step::Produce,
            (Step::FetchInput, _) => Step::AddPartitions,
            (Step::AddPartitions, _) => Step::Produce,
            (Step::Produce, _) => {
                self.sequence += 1;
                Step::CommitOffset
            }
            (Step::CommitOffset, _) => Step::EndTxn { commit: cx.rng.percent(80) },
            (Step::EndTxn { commit: true }, _) => {
                history.commit_acknowledged.insert(self.serial);
                let acknowledged = &mut history.offsets[self.input.partition as usize];
                *acknowledged = (self.offset + 1).max(*acknowledged);
                Step::Idle
            }
            _ => Step::Idle,
        };
    }

    /// Reduces the response to `Fetch` or `Produce` to a success or an error.
    fn check_encoded_response(&mut self, response: Response, cx: &mut Context) -> Response {
        let result = match self.step {
            Step::FetchInput => {
                let fetched = self.fetcher.receive(response, &mut self.connection, cx);
                if fetched.iter().flatten().any(|(_, data)| batches(data).next().is_some()) {
                    Ok(())
                } else {
                    self.connection.leaders.clear();
                    Err(ErrorCode::OffsetNotAvailable)
                }
            }
            Step::Produce => {
                let results = self.sender.receive(response, &mut self.connection, cx);
                results.into_iter().try_for_each(|(_, result)| result)
            }
            _ => return response,
        };
        result.map(|()| Reply::Done)
    }

    fn step_after_error(&self, error: ErrorCode, cx: &mut Context) -> Step {
        cx.coverage.reach_if(error == ErrorCode::UnstableOffsetCommit, RareState::UnstableOffset);
        // At transaction version 0 nothing distinguishes a late request from one of the next
        // transaction.
        let may_arrive_late =
            error == ErrorCode::NetworkException && !cx.scenario.transaction_version.raises_epoch();
        match (self.step, error) {
            (Step::FetchOffset(..) | Step::FetchInput, _) => Step::Idle,
            (Step::CommitOffset, ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                Step::EndTxn { commit: false }
            }
            (Step::AddPartitions | Step::CommitOffset | Step::EndTxn { .. }, _)
                if may_arrive_late =>
            {
                Step::InitProducerId
            }
            (step, _) if error.is_retriable() || error == ErrorCode::ConcurrentTransactions => step,
            _ => Step::InitProducerId,
        }
    }
}

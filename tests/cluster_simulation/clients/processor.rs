//! A member of a consumer group that copies each record of its input partitions to the output, and
//! commits its offset in the same transaction.

use super::{Connection, TransactionHistory, batch, batches, fetch_request};
use crate::broker::Bug;
use crate::checker::Invariant;
use crate::controller::Controller;
use crate::coverage::RareState;
use crate::network::{
    Context, Event, GroupRequest, Member, OffsetCommit, Reply, Request, Response,
    TransactionRequest,
};
use crate::plan::{INPUT_RECORDS, OFFSETS, OUTPUT, TRANSACTION_PARTITIONS, TRANSACTIONS};
use kafka_coordination::fetch::FetcherSession;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Monotonic, TopicIdPartition, TopicPartition, partition_of};
use std::mem;

const HEARTBEAT_INTERVAL_MS: i64 = 250;

/// The next request of the processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Init,
    /// Between two transactions.
    Idle,
    /// Holds the highest acknowledged offset and the coordinator epoch as of the first attempt.
    FetchOffset(i64, i32),
    FetchInput,
    AddPartitions,
    Produce,
    CommitOffset,
    End {
        commit: bool,
    },
}

#[derive(Debug)]
pub(super) struct Processor {
    pub(super) paused_until: Monotonic,
    connection: Connection,
    transactional_id: &'static str,
    producer: ProducerKey,
    sequence: i32,
    step: Step,
    call: Option<u64>,
    step_at: Monotonic,
    /// The record that the current transaction copies, and the transaction's serial number.
    input: TopicIdPartition,
    offset: i64,
    serial: u64,
    /// The input partitions that are copied completely.
    finished: Vec<TopicIdPartition>,

    /// The member id is empty until the processor joins.
    member: Member,
    assigned: Vec<TopicIdPartition>,
    /// The partitions in use. A revoked partition stays here until the open transaction has ended.
    owned: Vec<TopicIdPartition>,
    heartbeat: Option<u64>,
    heartbeat_at: Monotonic,
}

impl Processor {
    pub(super) fn new(connection: Connection, transactional_id: &'static str) -> Self {
        Self {
            paused_until: Monotonic::from_millis(0),
            connection,
            transactional_id,
            producer: ProducerKey::new(-1, -1),
            sequence: 0,
            step: Step::Init,
            call: None,
            step_at: Monotonic::from_millis(0),
            input: OUTPUT,
            offset: 0,
            serial: 0,
            finished: Vec::new(),
            member: Member { id: String::new(), epoch: 0 },
            assigned: Vec::new(),
            owned: Vec::new(),
            heartbeat: None,
            heartbeat_at: Monotonic::from_millis(0),
        }
    }

    /// Whether the processor has seen each of its partitions committed up to the end of the input.
    pub(super) fn is_done(&self) -> bool {
        self.step == Step::Idle && self.owned.iter().all(|id| self.finished.contains(id))
    }

    /// Restarts as a new member, without ending the transaction or leaving the group.
    pub(super) fn restart(&mut self, cx: &mut Context) {
        cx.checker.owned.remove(&mem::take(&mut self.member.id));
        (self.member.epoch, self.heartbeat, self.call, self.step) = (0, None, None, Step::Init);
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
        if let Event::Response(call, response) = event {
            if response.is_err() && [self.heartbeat, self.call].contains(&Some(call)) {
                self.connection.leaders.clear();
            }
            if self.heartbeat.take_if(|it| *it == call).is_some() {
                self.heartbeat_at =
                    cx.random_time(HEARTBEAT_INTERVAL_MS / 2, HEARTBEAT_INTERVAL_MS);
                cx.schedule(self.heartbeat_at, self.connection.node, Event::Timer);
                self.receive_heartbeat(response, cx);
            } else if self.call.take_if(|it| *it == call).is_some() {
                self.receive(response, history, cx);
            } else {
                return;
            }
        }
        if matches!(self.step, Step::Init | Step::Idle) {
            self.owned.clone_from(&self.assigned);
        }
        self.publish_ownership(cx);
        if self.heartbeat.is_none() && self.heartbeat_at <= cx.now {
            self.send_heartbeat(controller, cx);
        }
        if self.call.is_none() && self.step_at <= cx.now {
            self.send(controller, history, cx);
        }
    }

    fn publish_ownership(&self, cx: &mut Context) {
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
        self.heartbeat =
            Some(self.connection.send(OFFSETS, Request::Group(request), controller, cx));
    }

    fn receive_heartbeat(&mut self, response: Response, cx: &mut Context) {
        match response {
            Ok(Reply::Assignment { epoch, partitions }) => {
                self.member.epoch = epoch;
                let partitions = partitions.expect("the response to a full request");
                let has_lost = self.assigned.iter().any(|id| !partitions.contains(id));
                cx.coverage.reach_if(has_lost, RareState::PartitionMovedBetweenConsumers);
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
            let id = TopicIdPartition::new(TRANSACTIONS, coordinator);
            (id, Request::Transaction { transactional_id, request })
        };
        let (id, request) = match self.step {
            Step::Init => to_coordinator(TransactionRequest::Init),
            Step::Idle => {
                let open = self.owned.iter().copied().filter(|id| !self.finished.contains(id));
                let open: Vec<_> = open.collect();
                if !open.is_empty() {
                    (self.input, self.serial) = (cx.rng.pick(&open), cx.unique_id());
                    let acknowledged = history.offsets[self.input.partition as usize];
                    let epoch = controller.partitions[&OFFSETS].leader_epoch;
                    self.step = Step::FetchOffset(acknowledged, epoch);
                    self.send(controller, history, cx);
                }
                return;
            }
            Step::FetchOffset(..) => {
                let request = GroupRequest::FetchOffset { partition: self.input.partition };
                (OFFSETS, Request::Group(request))
            }
            Step::FetchInput => (
                self.input,
                fetch_request(&mut FetcherSession::new(0), self.input, self.offset, 300),
            ),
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
                let records = batch(producer, self.sequence, true, &value, 1);
                (OUTPUT, Request::Produce { id: OUTPUT, acks: -1, transactional_id, records })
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
                (OFFSETS, Request::Group(GroupRequest::CommitOffset(commit)))
            }
            Step::End { commit } => {
                history.commit_requested.extend(commit.then_some(self.serial));
                to_coordinator(TransactionRequest::End { producer, commit })
            }
        };
        self.call = Some(self.connection.send(id, request, controller, cx));
    }

    fn receive(&mut self, response: Response, history: &mut TransactionHistory, cx: &mut Context) {
        let raises_epoch = cx.plan.transaction_version.raises_epoch();
        if let Ok(Reply::Producer(producer)) = response {
            (self.producer, self.sequence) = (producer, 0);
        }
        self.step = match (self.step, response) {
            (_, Err(error)) => {
                self.step_at = cx.random_time(10, 100);
                cx.schedule(self.step_at, self.connection.node, Event::Timer);
                self.step_after(error, cx)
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
            (Step::FetchInput, Ok(Reply::Fetch(response))) => {
                if batches(&response.responses[0].partitions[0]).next().is_none() {
                    self.connection.leaders.clear();
                    Step::Idle
                } else if raises_epoch {
                    Step::Produce
                } else {
                    Step::AddPartitions
                }
            }
            (Step::AddPartitions, _) => Step::Produce,
            (Step::Produce, _) => {
                self.sequence += 1;
                Step::CommitOffset
            }
            (Step::CommitOffset, _) => Step::End { commit: cx.rng.percent(80) },
            (Step::End { commit: true }, _) => {
                history.commit_acknowledged.insert(self.serial);
                let acknowledged = &mut history.offsets[self.input.partition as usize];
                *acknowledged = (self.offset + 1).max(*acknowledged);
                Step::Idle
            }
            _ => Step::Idle,
        };
    }

    fn step_after(&self, error: ErrorCode, cx: &mut Context) -> Step {
        cx.coverage.reach_if(error == ErrorCode::UnstableOffsetCommit, RareState::UnstableOffset);
        // At transaction version 0 nothing distinguishes a late request from one of the next
        // transaction.
        let may_arrive_late =
            error == ErrorCode::NetworkException && !cx.plan.transaction_version.raises_epoch();
        match (self.step, error) {
            (Step::FetchOffset(..) | Step::FetchInput, _) => Step::Idle,
            (Step::CommitOffset, ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                Step::End { commit: false }
            }
            (Step::AddPartitions | Step::CommitOffset | Step::End { .. }, _) if may_arrive_late => {
                Step::Init
            }
            (step, _) if error.is_retriable() || error == ErrorCode::ConcurrentTransactions => step,
            _ => Step::Init,
        }
    }
}

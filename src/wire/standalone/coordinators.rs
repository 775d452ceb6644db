//! Runs the calls of requests on the logs and the two coordinators, and routes transaction markers.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::ops::Range;

use super::client::Client;
use super::format::LogKey;
use super::journal::Position;
use super::logs::Logs;
use super::{Broker, BrokerConfig, ConnectionId};
use crate::broker::{GroupShard, LogError, PartitionLog, Shard as _, TransactionShard, WriteQueue};
use crate::error_code::ErrorCode;
use crate::group::{GroupEnv, GroupOutput};
use crate::request_id::RequestId;
use crate::time::Monotonic;
use crate::topic::TopicPartition;
use crate::transaction::{
    MarkId, MarkOutcome, ProducerIdSlot, TransactionEnv, TransactionMarker, TransactionOutput,
};
use crate::transaction_version::TransactionVersion;
use crate::wire::dispatch::{AdmissionCall, Call, CallId, Reply, Resource};
use crate::wire::pattern::PacedResolver;

/// How many timeouts of each coordinator one poll handles. An expiry of all offsets or transactional ids
/// comes as many of them.
const MAX_TIMEOUTS: usize = 16;

/// The receiver of a call's reply.
#[derive(Debug)]
pub(super) enum Caller {
    Request(ConnectionId, CallId),
    /// The reply is the transaction coordinator's, from which the call makes the request's.
    Admission(ConnectionId, CallId, Box<AdmissionCall>),
    TransactionCoordinator(MarkId, TopicPartition),
}

#[derive(Debug)]
pub(super) struct Coordinators {
    pub(super) groups: GroupShard,
    pub(super) regexes: PacedResolver,
    pub(super) transactions: TransactionShard,
    /// Each epoch has producer ids of its own, so none needs a write.
    producer_ids: Range<i64>,
    spare_producer_id: ProducerIdSlot,
    last_request: u64,
    callers: BTreeMap<RequestId, Caller>,
    /// The markers that are queued, and not yet stored.
    markers: VecDeque<(Position, Caller)>,
    /// The verifications that wait to be repeated. All have the same backoff.
    backoffs: VecDeque<(Monotonic, ConnectionId, CallId, AdmissionCall)>,
    pub(super) replies: VecDeque<(ConnectionId, CallId, Reply)>,
    /// Whether a shard or its log has changed since the last poll.
    pub(super) needs_poll: bool,
}

impl Coordinators {
    pub(super) fn new(config: &BrokerConfig, epoch: i32) -> Self {
        Self {
            groups: GroupShard::new(config.groups.clone(), epoch),
            regexes: PacedResolver::default(),
            transactions: TransactionShard::new(config.transactions.clone(), epoch),
            producer_ids: (i64::from(epoch) - 1) << 32..i64::from(epoch) << 32,
            spare_producer_id: None,
            last_request: 0,
            callers: BTreeMap::new(),
            markers: VecDeque::new(),
            backoffs: VecDeque::new(),
            replies: VecDeque::new(),
            needs_poll: true,
        }
    }

    pub(super) fn load_from(&mut self, logs: &Logs) -> Result<(), LogError> {
        self.groups.load_from(&logs.groups)?;
        self.transactions.load_from(&logs.transactions)
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        let backoff = self.backoffs.front().map(|(deadline, ..)| *deadline);
        [self.groups.next_deadline(), self.transactions.next_deadline(), backoff]
            .into_iter()
            .flatten()
            .min()
    }

    fn new_producer_id(&mut self) -> Result<i64, ErrorCode> {
        self.producer_ids.next().ok_or(ErrorCode::UnknownServerError)
    }
}

impl Broker {
    pub(super) fn with_groups<T>(
        &mut self,
        call: impl FnOnce(&mut GroupShard, &mut PartitionLog, &mut GroupEnv<'_>, &mut WriteQueue) -> T,
    ) -> T {
        self.coordinators.needs_poll = true;
        let Logs { image, groups: log, .. } = &mut self.logs;
        let env =
            &mut GroupEnv { now: self.now, time: self.time, image, random: &mut *self.random };
        call(&mut self.coordinators.groups, log, env, &mut self.journal.queue)
    }

    fn with_transactions<T>(
        &mut self,
        call: impl FnOnce(
            &mut TransactionShard,
            &mut PartitionLog,
            &mut TransactionEnv<'_>,
            &mut WriteQueue,
        ) -> T,
    ) -> T {
        self.coordinators.needs_poll = true;
        if self.coordinators.spare_producer_id.is_none() {
            self.coordinators.spare_producer_id = Some(self.coordinators.new_producer_id());
        }
        let env = &mut TransactionEnv {
            now: self.now,
            time: self.time,
            transaction_version: TransactionVersion::V2,
            producer_id: &mut self.coordinators.spare_producer_id,
        };
        let shard = &mut self.coordinators.transactions;
        call(shard, &mut self.logs.transactions, env, &mut self.journal.queue)
    }

    /// Starts a call that a coordinator or a marker's write replies to. Poll the coordinators afterwards.
    pub(super) fn start_call(&mut self, call: Call, caller: Caller) {
        self.coordinators.last_request += 1;
        let request = RequestId(self.coordinators.last_request);
        let reply = match (call, caller) {
            (Call::Admission(call), Caller::Request(connection, id)) => {
                if call.backoff_ms() == 0 {
                    return self.start_admission(connection, id, call);
                }
                let deadline = self.now.saturating_add(call.backoff_ms().into());
                return self.coordinators.backoffs.push_back((deadline, connection, id, call));
            }
            (Call::Marker { marker, partition }, caller) => {
                let Err(code) = self.append_marker(&marker, &partition) else {
                    return self.coordinators.markers.push_back((self.journal.end(), caller));
                };
                (Some(code.into()), caller)
            }
            (Call::Group(call), caller) if call.partition() == 0 => (
                self.with_groups(|shard, log, env, _| call.start(shard, log, request, env)),
                caller,
            ),
            (Call::Transaction(call), caller) => (
                self.with_transactions(|shard, log, env, _| call.start(shard, log, request, env)),
                caller,
            ),
            (Call::NewProducerId, caller) => {
                (Some(Reply::producer_id(self.coordinators.new_producer_id())), caller)
            }
            // A marker for a partition of `__consumer_offsets` that does not exist.
            (_, caller) => (Some(ErrorCode::UnknownTopicOrPartition.into()), caller),
        };
        match reply {
            (Some(reply), caller) => self.reply(caller, reply),
            (None, caller) => drop(self.coordinators.callers.insert(request, caller)),
        }
    }

    fn start_admission(&mut self, connection: ConnectionId, id: CallId, call: AdmissionCall) {
        let local_call = call.local_call().into();
        self.start_call(local_call, Caller::Admission(connection, id, Box::new(call)));
    }

    fn append_marker(
        &mut self,
        marker: &TransactionMarker,
        partition: &TopicPartition,
    ) -> Result<(), ErrorCode> {
        let key = self.logs.key_of(partition).filter(|key| matches!(key, LogKey::Partition(_)));
        let log =
            key.and_then(|key| self.logs.log(key)).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        log.append_marker(marker, self.time, |batch| self.journal.queue.push(batch))?;
        Ok(())
    }

    fn reply(&mut self, caller: Caller, reply: Reply) {
        match caller {
            Caller::Request(connection, id) => {
                self.coordinators.replies.push_back((connection, id, reply));
            }
            Caller::Admission(connection, id, call) => {
                self.coordinators.replies.push_back((connection, id, call.finish_local(reply)));
            }
            Caller::TransactionCoordinator(mark, TopicPartition { topic, partition }) => {
                // No other broker has the partition, so a retry would keep the transaction open for good.
                let is_deleted = reply.error_code() == ErrorCode::UnknownTopicOrPartition;
                let outcome = if is_deleted { MarkOutcome::Deleted } else { reply.into() };
                let outcome = (topic.as_str(), partition, outcome);
                self.with_transactions(|shard, _, env, _| shard.marked(mark, [outcome], env));
            }
        }
    }

    fn reply_to(&mut self, request: RequestId, reply: Reply) {
        if let Some(caller) = self.coordinators.callers.remove(&request) {
            self.reply(caller, reply);
        }
    }

    /// Reports the markers that are stored. No write is ever given up, so their position tells.
    pub(super) fn wake_committed_markers(&mut self) {
        while self.coordinators.markers.front().is_some_and(|it| self.journal.is_committed(it.0))
            && let Some((_, caller)) = self.coordinators.markers.pop_front()
        {
            self.reply(caller, ErrorCode::None.into());
        }
    }

    /// Executes the outputs of both coordinators until they have none. `client` has made the calls since
    /// the last poll, if any.
    pub(super) fn poll_coordinators(&mut self, client: Option<&Client>) {
        loop {
            while let Some(output) =
                self.with_groups(|shard, log, env, queue| shard.poll(log, env, |it| queue.push(it)))
            {
                match output {
                    GroupOutput::Respond { request, response } => {
                        self.reply_to(request, response.into());
                    }
                    GroupOutput::ResolveRegexes { group_id, regexes, .. } => {
                        self.start_resolution(group_id, regexes, client);
                    }
                    // The shard appends its batches itself, and no request reaches a share group.
                    _ => {}
                }
            }
            match self.with_transactions(|shard, log, env, queue| {
                shard.poll(log, env, |it| queue.push(it))
            }) {
                Some(TransactionOutput::Respond { request, response }) => {
                    self.reply_to(request, response.into());
                }
                Some(TransactionOutput::WriteMarker { mark, marker, partition }) => {
                    let caller = Caller::TransactionCoordinator(mark, partition.clone());
                    self.start_call(Call::write_marker(marker, partition), caller);
                }
                // The shard appends its batches itself.
                Some(TransactionOutput::Append(_)) => {}
                None => break,
            }
        }
        self.coordinators.needs_poll = false;
    }

    /// Without the client it is not known which topics may be seen, and the group tries again.
    fn start_resolution(
        &mut self,
        group_id: Box<str>,
        regexes: Vec<Box<str>>,
        client: Option<&Client>,
    ) {
        let Some(authorizer) = client.map(|it| it.authorizer.clone()) else {
            return self.with_groups(|shard, _, env, _| shard.resolved(&group_id, None, env));
        };
        let allows = move |operation, resource: Resource<'_>| {
            authorizer.as_ref().is_none_or(|allows| allows(operation, resource))
        };
        let image = self.logs.image.clone();
        self.coordinators.regexes.resolver.start(group_id, regexes, image, allows, self.time);
    }

    pub(super) fn resolve_regexes(&mut self) {
        let Coordinators { groups, regexes, .. } = &mut self.coordinators;
        if !regexes.resolver.is_idle() {
            let (image, random) = (&self.logs.image, &mut *self.random);
            let env = &mut GroupEnv { now: self.now, time: self.time, image, random };
            regexes.poll(groups, env);
            self.poll_coordinators(None);
        }
    }

    pub(super) fn handle_coordinator_timeouts(&mut self) {
        // This passes on what the stored writes have committed.
        if self.coordinators.needs_poll {
            self.poll_coordinators(None);
        }
        let now = self.now;
        for _ in 0..MAX_TIMEOUTS {
            if self.coordinators.groups.next_deadline().is_none_or(|at| at > now) {
                break;
            }
            self.with_groups(|shard, _, env, _| shard.handle_timeout(env));
            self.poll_coordinators(None);
        }
        for _ in 0..MAX_TIMEOUTS {
            if self.coordinators.transactions.next_deadline().is_none_or(|at| at > now) {
                break;
            }
            self.with_transactions(|shard, _, env, _| shard.handle_timeout(env));
            self.poll_coordinators(None);
        }
        while self.coordinators.backoffs.front().is_some_and(|(at, ..)| *at <= now)
            && let Some((_, connection, id, call)) = self.coordinators.backoffs.pop_front()
        {
            if self.connections.is_open(connection) {
                self.start_admission(connection, id, call);
                self.poll_coordinators(None);
            }
        }
    }
}

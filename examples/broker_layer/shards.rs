//! Drives a `GroupShard` and a `TransactionShard` that have the same partition number.
//!
//! It has no I/O, locks or threads, and uses no other file of the example. A broker that leads
//! several partitions of the internal topics keeps one [`Shards`] for each number.
//!
//! These brokers have to change it, as `crates/broker/src/coordinator` shows:
//! - one with share groups, since it executes none of their outputs;
//! - one with Kafka's replication or controllers, since it moves both shards together, ends their
//!   epochs itself, fixes `transaction.version` at 2, and takes producer ids from one range.

use kafka_coordination::broker::{GroupShard, LogBatch, PartitionLog, Shard, TransactionShard};
use kafka_coordination::group::{GroupEnv, GroupOutput};
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::transaction::{
    MarkId, MarkOutcome, ProducerIdSlot, TransactionEnv, TransactionMarker, TransactionOutput,
};
use kafka_coordination::wire::dispatch::{GroupCall, Reply, ShardCall, TransactionCall};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicPartition, TransactionVersion};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use tracing::error;

/// Stores a batch, or pushes it to a `WriteQueue`. An error means that it will never be stored, and
/// the shard then writes its next batch at the same offset.
///
/// A fenced write may be stored or not, so it returns `Ok`. The host then leaves the high watermark
/// where it is, and ends the log's epoch with `set_leader_epoch(None)`.
pub(crate) type Store<'a> = &'a mut dyn FnMut(&LogBatch<'_>) -> Result<(), ErrorCode>;

/// The logs that the host leads.
pub(crate) trait Logs {
    /// Runs `call` on a partition's log, or returns `None` if the host has no such log. A host whose
    /// `Store` is durable advances the high watermark, or ends the epoch, before it returns. Any other
    /// host polls again when either has changed.
    fn with_log<T>(
        &mut self,
        partition: &TopicPartition,
        call: impl FnOnce(&mut PartitionLog, Store<'_>) -> T,
    ) -> Option<T>;
}

/// What the host has to do. `C` says who waits for a reply, and can be the sender of a channel.
pub(crate) enum Output<C> {
    Reply(C, Reply),
    /// Write the marker on the partition's leader, and pass the outcome to [`Shards::marked`].
    WriteMarker(MarkId, TransactionMarker, TopicPartition),
    /// Pass a group's regular expressions to `wire::pattern::Resolver`.
    ResolveRegexes(Box<str>, Vec<Box<str>>),
}

/// After each call on it or on its `groups`, [poll](Self::poll) it until `None`.
pub(crate) struct Shards<C> {
    pub(crate) groups: GroupShard,
    transactions: TransactionShard,
    group_log: TopicPartition,
    transaction_log: TopicPartition,
    producer_ids: Range<i64>,
    spare_producer_id: ProducerIdSlot,
    last_request: RequestId,
    callers: BTreeMap<RequestId, C>,
    replies: VecDeque<(RequestId, Reply)>,
}

impl<C> Shards<C> {
    /// Takes shards that have replayed their logs. No other value, on any broker and at any time,
    /// may get one of the `producer_ids`.
    pub(crate) fn new(
        partition: i32,
        groups: GroupShard,
        transactions: TransactionShard,
        producer_ids: Range<i64>,
    ) -> Self {
        Self {
            groups,
            transactions,
            group_log: TopicPartition::new(GroupShard::TOPIC, partition),
            transaction_log: TopicPartition::new(TransactionShard::TOPIC, partition),
            producer_ids,
            spare_producer_id: None,
            last_request: RequestId(0),
            callers: BTreeMap::new(),
            replies: VecDeque::new(),
        }
    }

    pub(crate) fn new_producer_id(&mut self) -> Result<i64, ErrorCode> {
        self.producer_ids.next().ok_or(ErrorCode::UnknownServerError)
    }

    /// The call must be for the partition of these shards.
    pub(crate) fn start_group_call(
        &mut self,
        call: GroupCall,
        caller: C,
        logs: &mut impl Logs,
        env: &mut GroupEnv<'_>,
    ) {
        let request = self.new_request(caller);
        let reply = start_call(call, &mut self.groups, &self.group_log, logs, request, env);
        self.replies.extend(reply.map(|reply| (request, reply)));
    }

    /// The call must be for the partition of these shards.
    pub(crate) fn start_transaction_call(
        &mut self,
        call: TransactionCall,
        caller: C,
        logs: &mut impl Logs,
        env: &GroupEnv<'_>,
    ) {
        let request = self.new_request(caller);
        let reply = self.with_transactions(env, |shard, partition, env| {
            start_call(call, shard, partition, logs, request, env)
        });
        self.replies.extend(reply.map(|reply| (request, reply)));
    }

    pub(crate) fn marked<'a>(
        &mut self,
        mark: MarkId,
        outcomes: impl IntoIterator<Item = (&'a str, i32, MarkOutcome)>,
        env: &GroupEnv<'_>,
    ) {
        self.with_transactions(env, |shard, _, env| shard.marked(mark, outcomes, env));
    }

    /// Ends the epochs of both logs. The next polls give each waiting caller `NOT_COORDINATOR`, after
    /// which its client finds the new coordinator. Drop this value only then.
    #[allow(dead_code, reason = "only a broker whose leaders move calls it")]
    pub(crate) fn resign(&mut self, logs: &mut impl Logs) {
        for partition in [&self.group_log, &self.transaction_log] {
            logs.with_log(partition, |log, _| log.set_leader_epoch(None));
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        self.groups.next_deadline().into_iter().chain(self.transactions.next_deadline()).min()
    }

    /// Handles the earliest deadline of each shard, if it is due.
    pub(crate) fn handle_timeout(&mut self, env: &mut GroupEnv<'_>) {
        self.groups.handle_timeout(env);
        self.with_transactions(env, |shard, _, env| shard.handle_timeout(env));
    }

    pub(crate) fn poll(
        &mut self,
        logs: &mut impl Logs,
        env: &mut GroupEnv<'_>,
    ) -> Option<Output<C>> {
        loop {
            if let Some((request, reply)) = self.replies.pop_front() {
                if let Some(caller) = self.callers.remove(&request) {
                    return Some(Output::Reply(caller, reply));
                }
            } else if let Some(output) = poll_shard(&mut self.groups, &self.group_log, logs, env) {
                match output {
                    GroupOutput::Respond { request, response } => {
                        self.replies.push_back((request, response.into()));
                    }
                    GroupOutput::ResolveRegexes { group_id, regexes, .. } => {
                        return Some(Output::ResolveRegexes(group_id, regexes));
                    }
                    other => error!(?other, "this host cannot execute an output of a shard"),
                }
            } else {
                match self.with_transactions(env, |it, log, env| poll_shard(it, log, logs, env))? {
                    TransactionOutput::Respond { request, response } => {
                        self.replies.push_back((request, response.into()));
                    }
                    TransactionOutput::WriteMarker { mark, marker, partition } => {
                        return Some(Output::WriteMarker(mark, marker, partition));
                    }
                    TransactionOutput::Append(_) => {
                        error!("a shard has not appended its own batch");
                    }
                }
            }
        }
    }

    fn new_request(&mut self, caller: C) -> RequestId {
        self.last_request.0 += 1;
        self.callers.insert(self.last_request, caller);
        self.last_request
    }

    fn with_transactions<T>(
        &mut self,
        env: &GroupEnv<'_>,
        call: impl FnOnce(&mut TransactionShard, &TopicPartition, &mut TransactionEnv<'_>) -> T,
    ) -> T {
        if self.spare_producer_id.is_none() {
            self.spare_producer_id = Some(self.new_producer_id());
        }
        let env = &mut TransactionEnv {
            now: env.now,
            time: env.time,
            // This is the level that `dispatch::FEATURES` advertises.
            transaction_version: TransactionVersion::V2,
            producer_id: &mut self.spare_producer_id,
        };
        call(&mut self.transactions, &self.transaction_log, env)
    }
}

/// Returns `None` if a later poll returns the reply.
fn start_call<S: Shard>(
    call: ShardCall<S>,
    shard: &mut S,
    partition: &TopicPartition,
    logs: &mut impl Logs,
    request: RequestId,
    env: &mut S::Env<'_>,
) -> Option<Reply> {
    let started = logs.with_log(partition, |log, _| {
        // A shard closes only at its next poll. Until then it would serve stale offsets.
        log.leader_epoch().map(|_| call.start(shard, log, request, env))
    });
    started.flatten().unwrap_or_else(|| Some(ErrorCode::NotCoordinator.into()))
}

/// A poll appends the shard's batches. Their responses follow once the high watermark has moved, or
/// the epoch has ended.
fn poll_shard<S: Shard>(
    shard: &mut S,
    partition: &TopicPartition,
    logs: &mut impl Logs,
    env: &mut S::Env<'_>,
) -> Option<S::Output> {
    let progress = |log: &PartitionLog| (log.high_watermark(), log.leader_epoch());
    loop {
        let polled =
            logs.with_log(partition, |log, store| (shard.poll(log, env, store), progress(log)));
        let Some((output, before)) = polled else {
            // A log that does not lead closes the shard, so that no caller waits for a missing one.
            let mut empty = PartitionLog::new(partition.clone(), ProducerConfig::default());
            return shard.poll(&mut empty, env, |_| Err(ErrorCode::NotLeaderOrFollower));
        };
        if output.is_some() || logs.with_log(partition, |log, _| progress(log)) == Some(before) {
            return output;
        }
    }
}

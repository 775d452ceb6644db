//! The state of one broker: it follows the assignment, starts each call, and polls its shards.

use super::Mistake;
use super::assignment::Assignment;
use super::logs::OwnedLogs;
use super::storage::Storage;
use super::world::{World, broker_of};
use crate::shards::{Output, Shards};
use crate::writes;
use kafka_coordination::broker::{GroupShard, LogValidator, Shard, TransactionShard};
use kafka_coordination::group::{GroupConfig, GroupEnv};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::transaction::{MarkId, TransactionConfig, TransactionMarker};
use kafka_coordination::wire::dispatch::{Call, Reply};
use kafka_coordination::{ErrorCode, SeededRandom, TopicPartition};
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::sync::mpsc::Sender;

type Caller = Sender<Reply>;

/// A marker that has to be sent, with the number of the shard that waits for its outcome.
pub(super) type Marker = (i32, MarkId, TransactionMarker, TopicPartition);

pub(super) struct Broker {
    id: i32,
    world: Rc<World>,
    random: SeededRandom,
    /// What this process has applied.
    pub(super) assignment: Rc<Assignment>,
    pub(super) logs: OwnedLogs,
    /// By their partition number.
    shards: BTreeMap<i32, Shards<Caller>>,
    pub(super) outbox: Vec<Marker>,
}

impl Broker {
    pub(super) fn new(world: Rc<World>, node: usize) -> Self {
        Self {
            id: broker_of(node),
            random: SeededRandom::new(world.pick(0..usize::MAX) as u64),
            assignment: Rc::default(),
            logs: OwnedLogs {
                storage: Storage::new(Rc::clone(&world), node),
                image: ClusterImage::new(),
                logs: BTreeMap::new(),
                loads: 0,
            },
            shards: BTreeMap::new(),
            outbox: Vec::new(),
            world,
        }
    }

    pub(super) fn apply(&mut self, assignment: &Rc<Assignment>) {
        if Rc::ptr_eq(&self.assignment, assignment) {
            return;
        }
        let earlier = mem::replace(&mut self.assignment, Rc::clone(assignment));
        for delta in &assignment.topics[earlier.topics.len()..] {
            let changes = self.logs.image.apply(delta).unwrap();
            for index in self.shard_numbers() {
                self.with_shards(index, |it, _, env| it.groups.image_changed(&changes, env));
            }
        }
        self.logs.logs.retain(|partition, _| assignment.leader(partition).is_some());
        for (partition, owner) in &assignment.owners {
            // The version also shows a partition that has moved away and back.
            if earlier.owners.get(partition) == Some(owner) {
                continue;
            }
            let is_owner = owner.broker == self.id;
            if partition.topic.as_str() == GroupShard::TOPIC {
                if self.world.has(Mistake::DropsShards) {
                    self.shards.remove(&partition.partition);
                }
                self.resign(partition.partition);
                if is_owner && let Some(shards) = self.load(partition.partition, owner.version) {
                    self.shards.insert(partition.partition, shards);
                }
            } else {
                self.logs.logs.remove(partition);
                if is_owner {
                    self.logs.open(partition, owner.version, self.world.time());
                }
            }
        }
    }

    fn load(&mut self, index: i32, version: u32) -> Option<Shards<Caller>> {
        // A `JoinGroup` waits for this delay, and so can meet a move.
        let group_config = GroupConfig::default().with_initial_rebalance_delay_ms(200);
        let (transaction_config, now) = (TransactionConfig::default(), self.world.time());
        let new_groups = |epoch| GroupShard::new(group_config, epoch);
        let groups = self.logs.load(index, version, now, new_groups)?;
        let new_transactions = |epoch| TransactionShard::new(transaction_config, epoch);
        let transactions = self.logs.load(index, version, now, new_transactions)?;
        let producer_ids = self.logs.storage.reserve_producer_ids(1 << 32);
        Some(Shards::new(index, groups, transactions, producer_ids))
    }

    fn shard_numbers(&self) -> Vec<i32> {
        self.shards.keys().copied().collect()
    }

    fn resign(&mut self, index: i32) {
        self.with_shards(index, |shards, logs, _| shards.resign(logs));
        self.poll(index);
        self.shards.remove(&index);
        for topic in [GroupShard::TOPIC, TransactionShard::TOPIC] {
            self.logs.logs.remove(&TopicPartition::new(topic, index));
        }
    }

    /// Starts any call but an `Admission`. Its reply goes to `caller`, now or in a later poll.
    /// `loads` is the value of `OwnedLogs::loads` when this broker began to serve the call's request.
    pub(super) fn start(&mut self, call: Call, caller: Caller, loads: u64) {
        if let Some(partition) = partition_of(&call) {
            if self.logs.is_loaded_since(&partition, loads) {
                let code = match call {
                    Call::Group(_) | Call::Transaction(_) => ErrorCode::NotCoordinator,
                    _ => ErrorCode::NotLeaderOrFollower,
                };
                return caller.send(code.into()).unwrap();
            }
            if !matches!(call, Call::Append(_)) || !self.world.has(Mistake::NoCheckBeforeProduce) {
                self.logs.check_claim(&partition);
            }
        }
        let now = self.world.time();
        let has_shards = |index: u32| self.shards.contains_key(&index.cast_signed());
        let reply = match call {
            Call::Group(call) if has_shards(call.partition()) => {
                self.with_shards(call.partition().cast_signed(), |shards, logs, env| {
                    shards.start_group_call(call, caller, logs, env);
                });
                return;
            }
            Call::Transaction(call) if has_shards(call.partition()) => {
                self.with_shards(call.partition().cast_signed(), |shards, logs, env| {
                    shards.start_transaction_call(call, caller, logs, env);
                });
                return;
            }
            Call::Group(_) | Call::Transaction(_) => ErrorCode::NotCoordinator.into(),
            // A broker may have no shard to take an id from.
            Call::NewProducerId => {
                Reply::producer_id(Ok(self.logs.storage.reserve_producer_ids(1).start))
            }
            Call::Append(call) => {
                let call = call.validate(&LogValidator::default(), now, &mut |_, _| None);
                writes::append(call, &mut self.logs, now)
            }
            Call::Marker { marker, partition } => {
                writes::append_marker(&marker, &partition, &mut self.logs, now)
            }
            // The clients ask for no timestamp.
            Call::ListOffsets(call) => match self.logs.logs.get(call.partition()) {
                Some(log) => call.finish(&log.state, None),
                None => ErrorCode::NotLeaderOrFollower.into(),
            },
            other => panic!("{other:?}"),
        };
        caller.send(reply).unwrap();
    }

    /// Handles the deadlines that are due, and polls all shards.
    pub(super) fn poll_all(&mut self) {
        for index in self.shard_numbers() {
            self.with_shards(index, |shards, _, env| {
                if shards.next_deadline().is_some_and(|deadline| deadline <= env.now) {
                    shards.handle_timeout(env);
                }
            });
            self.poll(index);
        }
    }

    fn poll(&mut self, index: i32) {
        while let Some(output) = self.with_shards(index, Shards::poll).flatten() {
            match output {
                Output::Reply(caller, reply) => caller.send(reply).unwrap(),
                Output::WriteMarker(mark, marker, partition) => {
                    self.outbox.push((index, mark, marker, partition));
                }
                Output::ResolveRegexes(group_id, regexes) => panic!("{group_id} has {regexes:?}"),
            }
        }
    }

    /// Returns `None` if this broker does not have these shards.
    pub(super) fn with_shards<T>(
        &mut self,
        index: i32,
        call: impl FnOnce(&mut Shards<Caller>, &mut OwnedLogs, &mut GroupEnv<'_>) -> T,
    ) -> Option<T> {
        let Self { world, random, .. } = self;
        let image = &self.logs.image.clone();
        let env = &mut GroupEnv { now: world.now(), time: world.time(), image, random };
        Some(call(self.shards.get_mut(&index)?, &mut self.logs, env))
    }
}

fn partition_of(call: &Call) -> Option<TopicPartition> {
    let internal = |topic, index: u32| TopicPartition::new(topic, index.cast_signed());
    match call {
        Call::Group(call) => Some(internal(GroupShard::TOPIC, call.partition())),
        Call::Transaction(call) => Some(internal(TransactionShard::TOPIC, call.partition())),
        Call::Append(call) => Some(call.partition().clone()),
        Call::ListOffsets(call) => Some(call.partition().clone()),
        Call::Marker { partition, .. } => Some(partition.clone()),
        _ => None,
    }
}

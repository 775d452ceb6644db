//! Groups, and how a broker embeds their coordinator.
//!
//! The crate's [`GroupCoordinator`] decides. What it asks for happens here, in the order of its effects and under one lock:
//! writes go to the log of groups, and answers to the requests that wait for them. The log is in memory or in files that are
//! written through, so that a write takes microseconds and its result is known at once.
//!
//! - [`load`] reads the log when the broker starts.
//! - [`configs`] keeps the configs of single groups.
//! - [`expressions`] finds the topics that match regular expressions.
//! - [`transactions`] takes offsets that belong to transactions, and hears of their ends.

mod configs;
mod expressions;
mod load;
mod transactions;

use crate::args::Args;
use crate::batch::Batch;
use crate::broker::{Broker, lock};
use crate::internal::{self, InternalLog};
use crate::memory::Limits;
use crate::random::HostRandom;
use crate::settings::Given;
use crate::settings::group::heartbeat_bounds;
use crate::storage::Priority;
use crate::topics::Topics;
use configs::GroupConfigs;
use expressions::LookUp;
pub(crate) use expressions::compiles;
use kafka_coordination::group::{
    GroupAnswer, GroupConfig, GroupConfigError, GroupCoordinator, GroupEffect, GroupEnv,
    GroupStats, GroupWrite, GroupWriteKind,
};
use kafka_coordination::producer::{BatchHeader, EndMarker, MarkerKind};
use kafka_coordination::{ErrorCode, Monotonic, RequestId};
use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::oneshot::{self, Receiver, Sender};
use tokio::time::sleep;
use transactions::Proof;

/// The groups of the broker.
#[derive(Debug)]
pub(crate) struct Groups {
    host: Mutex<Host>,
    /// Rung when the next deadline has changed.
    alarm: Notify,
}

/// The coordinator, and what it needs.
#[derive(Debug)]
struct Host {
    config: GroupConfig,
    configs: GroupConfigs,
    coordinator: GroupCoordinator,
    /// The log, once anybody has asked for a group.
    log: Option<InternalLog>,
    /// The topics of which the coordinator was told.
    topics: Topics,
    random: HostRandom,
    /// The last request that was given a number.
    last: RequestId,
    waiting: HashMap<RequestId, Sender<GroupAnswer>>,
    /// What the next write of a transaction needs.
    proof: Proof,
    /// That of the writes of the current call, apart from those with tombstones.
    priority: Priority,
    look_ups: Vec<LookUp>,
}

impl Groups {
    /// No groups yet, in a cluster with these topics.
    pub(crate) fn new(
        args: &Args,
        limits: &Limits,
        topics: Topics,
        configs: BTreeMap<String, Given>,
    ) -> Result<Self, GroupConfigError> {
        let mut random = HostRandom::new();
        let heartbeat_ms = args.heartbeat_ms;
        let config = GroupConfig::default()
            .with_hash_seed(random.draw())
            .with_bytes_max(limits.groups)
            .with_initial_rebalance_delay_ms(args.rebalance_delay_ms)
            .with_consumer_heartbeat_interval_ms(heartbeat_ms, heartbeat_bounds(heartbeat_ms));
        config.validate()?;
        let host = Host {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            configs: GroupConfigs::new(configs),
            log: None,
            topics,
            random,
            last: RequestId(0),
            waiting: HashMap::new(),
            proof: Proof::default(),
            priority: Priority::Normal,
            look_ups: Vec::new(),
        };
        Ok(Self { host: Mutex::new(host), alarm: Notify::new() })
    }

    /// Asks the coordinator something that changes groups, or waits for such changes. The answer may come much later.
    pub(crate) fn ask(
        &self,
        broker: &Broker,
        ask: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>),
    ) -> Receiver<GroupAnswer> {
        self.ask_as(broker, Priority::Normal, ask)
    }

    /// As [`ask`](Self::ask), with this priority for its writes. Members can leave a full broker.
    pub(crate) fn ask_as(
        &self,
        broker: &Broker,
        priority: Priority,
        ask: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>),
    ) -> Receiver<GroupAnswer> {
        // Without a log writes fail, and clients receive that error.
        let _opened = self.open(broker);
        self.with(broker, |host| host.with_priority(priority, |host| host.ask(broker, ask)))
    }

    /// Looks at the groups as they are.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&GroupCoordinator, &Topics) -> T) -> T {
        let host = lock(&self.host);
        look(&host.coordinator, &host.topics)
    }

    /// How large the groups are, and what has happened in them.
    pub(crate) fn stats(&self) -> GroupStats {
        self.look(|coordinator, _| coordinator.stats())
    }

    /// Follows a change of the topics. Each has to be told, in their order.
    pub(crate) fn topics_changed(&self, broker: &Broker, topics: &Topics) {
        self.with(broker, |host| {
            host.topics = topics.clone();
            host.call(broker, |coordinator, env| coordinator.image_changed(topics.changes(), env));
        });
    }

    /// Creates the log of groups, unless it is there.
    pub(crate) fn open(&self, broker: &Broker) -> Result<(), ErrorCode> {
        if lock(&self.host).log.is_none() {
            let log = InternalLog::open(broker, internal::GROUPS)?;
            lock(&self.host).log.get_or_insert(log);
        }
        Ok(())
    }

    /// Begins anew without groups, for their log was deleted.
    pub(crate) fn forget(&self, broker: &Broker) {
        self.with(broker, |host| {
            host.call(broker, GroupCoordinator::close);
            host.coordinator = GroupCoordinator::new(host.config.clone());
            host.configs.apply(&mut host.coordinator);
            host.log = None;
            host.call(broker, GroupCoordinator::loaded);
        });
    }

    /// Does something with the groups, and then looks up what the coordinator has asked for meanwhile.
    fn with<T>(&self, broker: &Broker, act: impl FnOnce(&mut Host) -> T) -> T {
        let (done, mut look_ups) = self.locked(act);
        while let Some(look_up) = look_ups.pop() {
            look_up.run(|group, found| {
                let ((), more) = self.locked(|host| {
                    host.call(broker, |coordinator, env| coordinator.resolved(group, found, env));
                });
                look_ups.extend(more);
            });
        }
        done
    }

    /// Does something under the lock. With its result comes what is to be looked up.
    fn locked<T>(&self, act: impl FnOnce(&mut Host) -> T) -> (T, Vec<LookUp>) {
        let mut host = lock(&self.host);
        let before = host.coordinator.next_deadline();
        let done = act(&mut host);
        let (after, look_ups) = (host.coordinator.next_deadline(), mem::take(&mut host.look_ups));
        drop(host);
        if after != before {
            self.alarm.notify_one();
        }
        (done, look_ups)
    }
}

/// Tells the coordinator, for ever, when its deadlines have come.
pub(crate) async fn keep_time(broker: &Broker) {
    let groups = &broker.groups;
    loop {
        let next = groups.look(|coordinator, _| coordinator.next_deadline());
        tokio::select! {
            () = until(next, broker) => groups.with(broker, |host| host.catch_up(broker)),
            () = groups.alarm.notified() => {}
        }
    }
}

/// Waits for a deadline, for ever if there is none.
pub(crate) async fn until(deadline: Option<Monotonic>, broker: &Broker) {
    match deadline {
        Some(at) => {
            let ms = at.millis_since(broker.now());
            sleep(Duration::from_millis(u64::try_from(ms).unwrap_or(0))).await;
        }
        None => std::future::pending().await,
    }
}

impl Host {
    fn ask(
        &mut self,
        broker: &Broker,
        ask: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>),
    ) -> Receiver<GroupAnswer> {
        let (reply, answer) = oneshot::channel();
        self.last = RequestId(self.last.0 + 1);
        let request = self.last;
        self.waiting.insert(request, reply);
        self.call(broker, |coordinator, env| ask(coordinator, request, env));
        answer
    }

    fn with_priority<T>(&mut self, priority: Priority, act: impl FnOnce(&mut Self) -> T) -> T {
        self.priority = priority;
        let done = act(self);
        self.priority = Priority::Normal;
        done
    }

    /// Does what is due. Timeouts end sessions and rebalances, also on a full broker.
    fn catch_up(&mut self, broker: &Broker) {
        let now = broker.now();
        while self.coordinator.next_deadline().is_some_and(|due| due <= now) {
            self.with_priority(Priority::Release, |it| {
                it.call(broker, GroupCoordinator::handle_timeout);
            });
        }
    }

    /// Lets the coordinator decide something, and carries out what follows.
    fn call<T>(
        &mut self,
        broker: &Broker,
        act: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let Self { coordinator, log, topics, random, waiting, proof, priority, look_ups, .. } =
            self;
        let env = &mut GroupEnv {
            now: broker.now(),
            time: broker.timestamp(),
            image: topics.image(),
            random,
        };
        let done = act(coordinator, env);
        while let Some(effect) = coordinator.poll_effect() {
            match effect {
                GroupEffect::Append(write) => {
                    let log = log.as_ref().ok_or(ErrorCode::CoordinatorNotAvailable);
                    let written =
                        log.and_then(|log| append(broker, log, &write, *proof, *priority));
                    let end = written.as_ref().map(|offsets| offsets.end).ok();
                    coordinator.appended(write.id(), written.map(|offsets| offsets.start), env);
                    if let Some(end) = end {
                        // There is one replica, and it has the batch.
                        coordinator.committed(end, env);
                    }
                }
                GroupEffect::Answer { request, answer } => {
                    if let Some(reply) = waiting.remove(&request) {
                        // A client that has gone meanwhile misses it.
                        let _gone = reply.send(answer);
                    }
                }
                GroupEffect::Resolve { group, expressions, .. } => {
                    let (topics, started) = (topics.clone(), env.time);
                    look_ups.push(LookUp { group, expressions, topics, started });
                }
            }
        }
        done
    }
}

/// Writes a batch. The offsets that it has.
fn append(
    broker: &Broker,
    log: &InternalLog,
    write: &GroupWrite,
    proof: Proof,
    priority: Priority,
) -> Result<Range<i64>, ErrorCode> {
    let timestamp = write.timestamp();
    let header = BatchHeader { base_sequence: 0, ..BatchHeader::new(timestamp) };
    let (batch, guard) = match write.kind() {
        GroupWriteKind::Plain => (Batch::of_coordinator(header, write.records()), None),
        GroupWriteKind::Transactional { producer_id, producer_epoch } => {
            let header =
                BatchHeader { is_transactional: true, producer_id, producer_epoch, ..header };
            (Batch::of_coordinator(header, write.records()), proof.guard)
        }
        GroupWriteKind::Marker { producer_id, producer_epoch, commit, coordinator_epoch } => {
            let kind = if commit { MarkerKind::Commit } else { MarkerKind::Abort };
            let marker = EndMarker { kind, coordinator_epoch, timestamp };
            (Batch::marker(producer_id, producer_epoch, marker, proof.version), None)
        }
    };
    let deletes = write.records().any(|(_, value)| value.is_none());
    let priority = if deletes { Priority::Release } else { priority };
    log.append(broker, batch.map_err(|error| error.code())?.with_priority(priority), guard)
}

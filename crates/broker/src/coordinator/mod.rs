//! The group, transaction and share coordinators: one for each partition of `__consumer_offsets`,
//! `__transaction_state` and `__share_group_state` that this broker leads.
//!
//! `kafka_coordination` has the coordinator logic, and turns requests into [`Call`]s. This module
//! adds locks, tasks and waiting:
//!
//! - [`runtime`] elects, loads, polls and resigns all types of coordinator;
//! - [`groups`], [`transactions`] and [`share`] supply the environment and execute the outputs of
//!   each type;
//! - [`persister`] calls share coordinators, and [`end_offsets`] finds the lag of share groups;
//! - [`markers`] sends transaction markers to partition leaders, and [`verification`] sends
//!   `AddPartitionsToTxn` to transaction coordinators, on this broker or another;
//! - [`configs`] has the coordinators' static configs, and [`regexes`] resolves regex
//!   subscriptions;
//! - [`plugin`] stores the topology descriptions of streams groups on a single node, and
//!   [`descriptions`] in a cluster;
//! - [`migration`] imports the transactions that commit `0f22f80` of this broker has stored.

mod configs;
mod descriptions;
pub(crate) mod end_offsets;
mod groups;
mod markers;
mod migration;
mod persister;
mod plugin;
mod runtime;
mod share;
mod transactions;
mod verification;

use crate::access::Requester;
use crate::args::Args;
use crate::memory::Limits;
use crate::partition::ReplicationWait;
use crate::peers::{BrokerPool, TransactionChannels};
use crate::producer_ids::ProducerIds;
use crate::storage::{Priority, Store};
use crate::tasks::Spawner;
use crate::topics::{MetadataCache, Topics};
pub(crate) use descriptions::descriptions_topic;
use groups::GroupShardState;
use kafka_coordination::group::GroupStats;
use kafka_coordination::metadata::{ClusterImage, CoordinatorType, ImageChanges, ImageUpdate};
use kafka_coordination::transaction::TransactionStats;
use kafka_coordination::wire::dispatch::{AdmissionCall, Call, Exchange, Reply};
use kafka_coordination::{Clock, ErrorCode, SystemClock, partition_of};
use markers::MarkerRouter;
pub(crate) use persister::Persister;
use plugin::Plugin;
pub(crate) use plugin::StallPoint;
use runtime::CoordinatorRuntime;
use share::ShareShardState;
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::sync::oneshot::Receiver;
use tokio::time::timeout;
use transactions::TransactionShardState;

/// The subdirectory of the data directory in which the plugin stores topology descriptions.
const TOPOLOGY_DESCRIPTIONS_DIR: &str = "topology-descriptions";
/// How many requests may collect topology descriptions at a time.
const MAX_DESCRIPTION_READS: usize = 4;
/// How long a response waits for the markers of its transaction, which a full disk may refuse.
const MAX_MARKER_WAIT: Duration = Duration::from_secs(1);

/// The coordinators of this broker.
#[derive(Debug)]
pub(crate) struct Coordinators {
    groups: Arc<CoordinatorRuntime<GroupShardState>>,
    transactions: Arc<CoordinatorRuntime<TransactionShardState>>,
    shares: Arc<CoordinatorRuntime<ShareShardState>>,
    last_group_stats: Mutex<BTreeMap<u32, GroupStats>>,
    last_transaction_stats: Mutex<BTreeMap<u32, TransactionStats>>,
    pub(crate) persister: Arc<Persister>,
    persister_calls: persister::Calls,
    pub(crate) brokers: Arc<BrokerPool>,
    channels: Arc<TransactionChannels<markers::CoordinatorRef>>,
    cache: Arc<MetadataCache>,
    producer_ids: Arc<ProducerIds>,
    clock: SystemClock,
    /// Limits the memory of the descriptions that requests hold while they wait for more.
    pub(crate) description_read_permits: Semaphore,
}

impl Coordinators {
    pub(crate) fn new(
        args: &Args,
        limits: &Limits,
        cache: Arc<MetadataCache>,
        producer_ids: Arc<ProducerIds>,
        clock: SystemClock,
        spawner: &Spawner,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let directory = args.data_dir.as_ref().map(|it| it.join(TOPOLOGY_DESCRIPTIONS_DIR));
        let plugin = (!args.is_clustered()).then(|| Plugin::open(directory, args.stall_plugin));
        let (persister, persister_calls) = Persister::new();
        let brokers = Arc::new(BrokerPool::new(Arc::clone(&cache)));
        let shared = groups::Shared {
            plugin: plugin.transpose()?,
            stall: args.stall_plugin,
            config: configs::groups(args)?,
            topology: configs::topology(args),
            bytes_max: limits.groups,
            log_bytes_max: limits.group_log,
            persister: Arc::clone(&persister),
            brokers: Arc::clone(&brokers),
            cache: Arc::clone(&cache),
            spawner: spawner.clone(),
        };
        let groups = CoordinatorRuntime::new(shared, clock, spawner.clone());
        let channels = Arc::new(TransactionChannels::new(Arc::clone(&cache), spawner.clone()));
        let shared = transactions::Shared {
            config: configs::transactions(args)?,
            bytes_max: limits.transactions,
            producer_ids: Arc::clone(&producer_ids),
            markers: MarkerRouter {
                cache: Arc::clone(&cache),
                groups: Arc::clone(&groups),
                channels: Arc::clone(&channels),
                is_clustered: args.is_clustered(),
                spawner: spawner.clone(),
            },
        };
        let transactions = CoordinatorRuntime::new(shared, clock, spawner.clone());
        let share_config = configs::shares(args, limits.share_state)?;
        let description_read_permits = Semaphore::new(MAX_DESCRIPTION_READS);
        Ok(Self {
            groups,
            transactions,
            shares: CoordinatorRuntime::new(share_config, clock, spawner.clone()),
            last_group_stats: Mutex::default(),
            last_transaction_stats: Mutex::default(),
            persister,
            persister_calls,
            brokers,
            channels,
            cache,
            producer_ids,
            clock,
            description_read_permits,
        })
    }

    /// Starts a coordinator, when this broker leads a partition of an internal topic in a new
    /// leader epoch.
    pub(crate) fn elect(&self, kind: CoordinatorType, partition: u32, epoch: i32) {
        if kind == CoordinatorType::Transaction {
            self.transactions.elect(&self.cache.topics(), partition, epoch);
        } else if kind == CoordinatorType::Share {
            self.shares.elect(&self.cache.topics(), partition, epoch);
        } else if let Some(context) = self.groups.elect(&self.cache.topics(), partition, epoch) {
            self.groups.spawner.spawn(descriptions::run(context, Arc::clone(&self.cache)));
        }
    }

    /// Stops a coordinator, when another broker leads the partition from `epoch` on, or the replica
    /// was removed.
    pub(crate) fn resign(&self, kind: CoordinatorType, partition: u32, epoch: Option<i32>) {
        if kind == CoordinatorType::Transaction {
            self.transactions.resign(partition, epoch);
        } else if kind == CoordinatorType::Share {
            self.shares.resign(partition, epoch);
        } else {
            self.groups.resign(partition, epoch);
        }
    }

    /// Passes the changed topics of an update to each group and share coordinator.
    pub(crate) fn topics_changed(&self, image: &ClusterImage, changes: &ImageChanges) {
        for context in self.groups.all() {
            context.update(Priority::Normal, |groups| groups.set_image(image, changes));
        }
        for context in self.shares.all() {
            context.update(Priority::Cleanup, |share| share.set_image(image, changes));
        }
    }

    /// Applies an update's changes of the group configs, the features, and the topic of topology
    /// descriptions. Call it after the update's resignations: the plugin's fencing relies on that.
    pub(crate) fn configs_changed(&self, update: &ImageUpdate) {
        if descriptions::has_topic_changed(update) {
            for context in self.groups.all() {
                context.with(|it| it.descriptions.as_mut().map(|it| it.set_image(update.image())));
            }
        }
        if update.configs().next().is_some() {
            for context in self.groups.all() {
                context.with(|groups| groups.configure(update.image(), update.configs()));
            }
        }
        if update.has_feature_changes() {
            for context in self.transactions.all() {
                context.with(|it| it.version = update.image().transaction_version());
            }
        }
    }

    /// Loads the coordinators of a single node before it serves requests, so that a corrupt log
    /// fails startup. `ensure_topic` creates the topic into which the transactions of commit `0f22f80`
    /// are imported.
    pub(crate) fn load(
        &self,
        store: Option<&Store>,
        ensure_topic: impl FnOnce(&str) -> Result<(), ErrorCode>,
    ) -> io::Result<()> {
        // Groups first: a transaction in `PrepareCommit` or `PrepareAbort` may have pending offsets
        // in a group.
        self.groups.load_all()?;
        self.shares.load_all()?;
        if let Some(store) = store {
            migration::import_transactions(self, store, self.clock.timestamp(), ensure_topic)?;
        }
        self.transactions.load_all()?;
        self.groups.shared.plugin.as_ref().map_or(Ok(()), Plugin::delete_temp_files)
    }

    /// Whether a transactional id has an open transaction on this broker.
    pub(crate) fn has_open_transaction(&self, topics: &Topics, transactional_id: &str) -> bool {
        let partitions = topics.coordinator_partition_count(CoordinatorType::Transaction);
        let context = self.transactions.get(partition_of(transactional_id, partitions));
        context.is_ok_and(|shard| shard.with(|it| it.is_ongoing(transactional_id)) == Some(true))
    }

    /// Waits for the fsyncs that complete an ending transaction. A client that got its response before
    /// them would get `CONCURRENT_TRANSACTIONS` next, and back off for far longer than they take.
    pub(crate) async fn await_markers(&self, transactional_id: &str) {
        let count = self.cache.topics().coordinator_partition_count(CoordinatorType::Transaction);
        let Ok(context) = self.transactions.get(partition_of(transactional_id, count)) else {
            return;
        };
        let completed = async {
            loop {
                let polled = context.polled.notified();
                if context.with(|it| it.is_ending(transactional_id)) != Some(true) {
                    return;
                }
                polled.await;
            }
        };
        let _ = timeout(MAX_MARKER_WAIT, completed).await;
    }

    /// The number of transactional ids, and the number of ongoing or completing transactions.
    pub(crate) fn transaction_counts(&self) -> (usize, usize) {
        let all =
            self.transactions.stats(&self.last_transaction_stats, TransactionShardState::stats);
        all.values()
            .fold((0, 0), |(ids, open), it| (ids + it.ids, open + it.ongoing + it.completing))
    }

    /// The counters that the broker reports, summed over the group coordinators.
    pub(crate) fn group_stats(&self) -> GroupStats {
        let mut sum = GroupStats::default();
        for stats in self.groups.stats(&self.last_group_stats, GroupShardState::stats).values() {
            sum.groups += stats.groups;
            sum.members += stats.members;
            sum.offsets += stats.offsets;
            sum.generations += stats.generations;
            sum.comparisons += stats.comparisons;
            sum.epochs += stats.epochs;
        }
        sum
    }

    /// The statistics of each partition of `__consumer_offsets` whose coordinator is loaded here.
    pub(crate) fn group_stats_by_partition(&self) -> BTreeMap<u32, GroupStats> {
        let mut all = self.groups.stats(&self.last_group_stats, GroupShardState::stats);
        all.retain(|partition, _| self.groups.get(*partition).is_ok());
        all
    }

    /// Runs the calls of a request until each has its reply. All calls start before any is awaited,
    /// so that their writes are replicated together.
    pub(crate) async fn run<R>(
        &self,
        exchange: &mut Exchange<R>,
        priority: Priority,
        requester: Requester<'_>,
    ) {
        while !exchange.is_complete() {
            // A write can hang for minutes. So each marker is taken only when it starts, and is then
            // refused if its retry has overtaken it.
            let calls = std::iter::from_fn(|| exchange.next_call());
            let started: Vec<_> =
                calls.map(|(id, it)| (id, self.start(it, priority, requester))).collect();
            for (id, started) in started {
                let reply = match started {
                    StartedCall::Local(pending) => pending.reply().await,
                    StartedCall::Verification(call) => self.verify(call).await,
                };
                exchange.complete(id, reply);
            }
        }
    }

    fn start(&self, call: Call, priority: Priority, requester: Requester<'_>) -> StartedCall {
        StartedCall::Local(match call {
            Call::Admission(call) => return StartedCall::Verification(call),
            Call::Transaction(call) => self
                .transactions
                .start(call, priority)
                .map_or_else(PendingReply::error, PendingReply::Shard),
            Call::Group(call) => self
                .groups
                .start_with(call, priority, |context, id, outputs| {
                    groups::execute_for(context, Some((id, requester)), outputs)
                })
                .map_or_else(PendingReply::error, PendingReply::Shard),
            Call::Share(call) => self
                .shares
                .start(call, priority)
                .map_or_else(PendingReply::error, PendingReply::Shard),
            Call::NewProducerId => {
                PendingReply::Ready(Reply::producer_id(self.producer_ids.next()))
            }
            call => PendingReply::start(&self.groups, &self.cache.topics(), call, priority),
        })
    }
}

/// A call in progress, on this broker or another.
#[derive(Debug)]
enum StartedCall {
    Local(PendingReply),
    /// An `AddPartitionsToTxn` call, whose transaction coordinator may be on another broker.
    Verification(AdmissionCall),
}

/// The reply to a call on this broker, which may not be ready yet.
#[derive(Debug)]
enum PendingReply {
    Ready(Reply),
    Shard(Receiver<Reply>),
    Marker(ReplicationWait),
}

impl PendingReply {
    /// Starts a call to a group coordinator or to a partition. A transaction marker can go to
    /// either.
    fn start(
        groups: &CoordinatorRuntime<GroupShardState>,
        topics: &Topics,
        call: Call,
        priority: Priority,
    ) -> Self {
        let started = match call {
            Call::Group(call) => groups.start(call, priority).map(Self::Shard),
            Call::Marker { marker, partition } => {
                let partition = topics.partition(&partition.topic, partition.partition);
                partition.and_then(|partition| partition.append_marker(&marker)).map(Self::Marker)
            }
            _ => Err(ErrorCode::UnknownServerError),
        };
        started.unwrap_or_else(Self::error)
    }

    fn error(code: ErrorCode) -> Self {
        Self::Ready(code.into())
    }

    /// Returns the reply if it is ready, otherwise `Err(self)`.
    #[allow(clippy::result_large_err, reason = "it is the call itself, and no error")]
    fn try_reply(self) -> Result<Reply, Self> {
        match self {
            Self::Ready(reply) => Ok(reply),
            Self::Shard(mut receiver) if !receiver.is_empty() => {
                Ok(receiver.try_recv().unwrap_or_else(|_| ErrorCode::NotCoordinator.into()))
            }
            Self::Marker(acks) if !acks.is_pending() => Ok(ErrorCode::None.into()),
            pending => Err(pending),
        }
    }

    async fn reply(self) -> Reply {
        match self {
            Self::Ready(reply) => reply,
            Self::Shard(receiver) => runtime::reply(receiver).await,
            Self::Marker(acks) => acks.wait().await.err().unwrap_or(ErrorCode::None).into(),
        }
    }
}

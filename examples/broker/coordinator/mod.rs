//! The group and transaction coordinators: one for each partition of `__consumer_offsets` and
//! `__transaction_state` that this broker leads.
//!
//! The crate decides, and turns requests into [`Call`]s. This module adds locks, tasks and waiting:
//!
//! - [`host`] elects, loads, polls and resigns a coordinator of either kind;
//! - [`groups`] and [`transactions`] have what differs: the environment and the outputs;
//! - [`markers`] and [`admit`] reach a partition's leader and a transaction's coordinator, here or
//!   on a peer;
//! - [`configs`] has their static configs, and [`regexes`] resolves subscriptions;
//! - [`plugin`] stores the topology descriptions of streams groups;
//! - [`migration`] imports the transactions that version 0.1.0 has stored.

mod admission;
mod configs;
mod groups;
mod host;
mod markers;
mod migration;
mod plugin;
mod regexes;
mod transactions;

use crate::args::Args;
use crate::broker::Broker;
use crate::partition::Commit;
use crate::peers::TransactionChannels;
use crate::storage::Priority;
use crate::topics::Topics;
pub(crate) use admission::admit;
use groups::Groups;
use host::Host;
use kafka_coordination::group::GroupStats;
use kafka_coordination::metadata::{ClusterImage, CoordinatorType, ImageChanges, ImageUpdate};
use kafka_coordination::wire::dispatch::{AdmissionCall, Call, Exchange, Reply};
use kafka_coordination::{ErrorCode, partition_of};
pub(crate) use markers::MarkerSource;
use plugin::Plugin;
pub(crate) use plugin::Stall;
pub(crate) use regexes::is_valid_regex;
use std::error::Error;
use std::io;
use tokio::sync::oneshot::Receiver;
use transactions::Transactions;

/// The folder of the plugin in the data directory.
const DESCRIPTIONS: &str = "topology-descriptions";

/// The coordinators of this broker.
#[derive(Debug)]
pub(crate) struct Coordinators {
    groups: Host<Groups>,
    transactions: Host<Transactions>,
    plugin: Plugin,
    pub(crate) channels: TransactionChannels,
}

impl Coordinators {
    pub(crate) fn new(args: &Args) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let root = args.data_dir.as_ref().filter(|_| !args.is_member());
        Ok(Self {
            plugin: Plugin::open(root.map(|root| root.join(DESCRIPTIONS)), args.stall_plugin)?,
            groups: Host::new((configs::groups(args)?, configs::topology(args))),
            transactions: Host::new(configs::transactions(args)?),
            channels: TransactionChannels::default(),
        })
    }

    /// This broker leads a partition of an internal topic in a new leader epoch.
    pub(crate) fn elect(&self, broker: &Broker, kind: CoordinatorType, partition: u32, epoch: i32) {
        if kind == CoordinatorType::Transaction {
            self.transactions.elect(broker, partition, epoch);
        } else {
            self.groups.elect(broker, partition, epoch);
            self.forget_descriptions(broker, partition);
        }
    }

    /// Another broker leads the partition from this epoch on, or the replica was removed.
    pub(crate) fn resign(
        &self,
        broker: &Broker,
        kind: CoordinatorType,
        partition: u32,
        epoch: Option<i32>,
    ) {
        if kind == CoordinatorType::Transaction {
            self.transactions.resign(broker, partition, epoch);
        } else {
            self.groups.resign(broker, partition, epoch);
            self.forget_descriptions(broker, partition);
        }
    }

    /// In a cluster, another leader may delete or replace the descriptions of a partition's groups.
    fn forget_descriptions(&self, broker: &Broker, partition: u32) {
        if broker.args.is_member() {
            let partitions = broker.topics().coordinator_partition_count(CoordinatorType::Group);
            self.plugin.forget(|group_id| partition_of(group_id, partitions) == partition);
        }
    }

    /// Passes the changed topics of an update to each group coordinator.
    pub(crate) fn topics_changed(&self, broker: &Broker, image: &ClusterImage, it: &ImageChanges) {
        for hosted in self.groups.all() {
            hosted.update(broker, Priority::Normal, |groups| groups.set_image(broker, image, it));
        }
    }

    /// Applies the group configs and the features that an update has changed.
    pub(crate) fn configs_changed(&self, update: &ImageUpdate) {
        if update.configs().next().is_some() {
            for hosted in self.groups.all() {
                hosted.inspect(|groups| groups.configure(update.image(), update.configs()));
            }
        }
        if update.has_feature_changes() {
            for hosted in self.transactions.all() {
                hosted.inspect(|it| it.version = update.image().transaction_version());
            }
        }
    }

    /// Loads the coordinators of a single node before it serves, so that damage stops its start.
    pub(crate) fn load(&self, broker: &Broker) -> io::Result<()> {
        // First the groups: a transaction whose end was decided may have offsets there.
        self.groups.load_all(broker)?;
        migration::import_transactions(broker)?;
        self.transactions.load_all(broker)
    }

    /// Whether a transactional id has an open transaction on this broker.
    pub(crate) fn has_open_transaction(&self, topics: &Topics, transactional_id: &str) -> bool {
        let partitions = topics.coordinator_partition_count(CoordinatorType::Transaction);
        let hosted = self.transactions.get(partition_of(transactional_id, partitions));
        hosted.is_ok_and(|hosted| hosted.inspect(|it| it.is_open(transactional_id)) == Some(true))
    }

    /// How many transactional ids the coordinators have, and how many transactions that are not
    /// complete.
    pub(crate) fn transaction_counts(&self) -> (usize, usize) {
        let all = self.transactions.all();
        let stats = all.iter().filter_map(|hosted| hosted.inspect(Transactions::stats));
        stats.fold((0, 0), |(ids, open), it| (ids + it.ids, open + it.ongoing + it.completing))
    }

    /// The sums over the group coordinators, of the counters that the broker reports.
    pub(crate) fn group_stats(&self) -> GroupStats {
        let mut sum = GroupStats::default();
        for stats in self.groups.all().iter().filter_map(|hosted| hosted.inspect(Groups::stats)) {
            sum.groups += stats.groups;
            sum.members += stats.members;
            sum.offsets += stats.offsets;
            sum.generations += stats.generations;
            sum.comparisons += stats.comparisons;
            sum.epochs += stats.epochs;
        }
        sum
    }
}

/// Runs the calls of a request until each has its reply. All start before any is awaited, so that
/// their writes are replicated together.
pub(crate) async fn run<R>(broker: &Broker, exchange: &mut Exchange<R>, priority: Priority) {
    while !exchange.is_complete() {
        let calls = std::iter::from_fn(|| exchange.next_call());
        let started: Vec<_> = calls.map(|(id, it)| (id, start(broker, it, priority))).collect();
        for (id, pending) in started {
            exchange.complete(id, pending.reply(broker).await);
        }
    }
}

/// A call that has started.
#[derive(Debug)]
enum Pending {
    Ready(Reply),
    Shard(Receiver<Reply>),
    Marker(Commit),
    Admission(AdmissionCall),
}

fn start(broker: &Broker, call: Call, priority: Priority) -> Pending {
    let Coordinators { groups, transactions, .. } = &broker.coordinators;
    let started = match call {
        Call::Group(call) => groups.start(broker, call, priority).map(Pending::Shard),
        Call::Transaction(call) => transactions.start(broker, call, priority).map(Pending::Shard),
        Call::Admission(call) => Ok(Pending::Admission(call)),
        Call::Marker { marker, partition } => {
            let topics = broker.topics();
            let partition = topics.partition(&partition.topic, partition.partition);
            partition.and_then(|partition| partition.append_marker(&marker)).map(Pending::Marker)
        }
        Call::NewProducerId => Ok(Pending::Ready(Reply::producer_id(broker.new_producer_id()))),
        _ => Err(ErrorCode::UnknownServerError),
    };
    started.unwrap_or_else(|code| Pending::Ready(code.into()))
}

impl Pending {
    /// The reply, if there is no need to wait for it.
    #[allow(clippy::result_large_err, reason = "it is the call itself, and no error")]
    fn try_reply(self) -> Result<Reply, Self> {
        match self {
            Self::Ready(reply) => Ok(reply),
            Self::Shard(mut receiver) if !receiver.is_empty() => {
                Ok(receiver.try_recv().unwrap_or_else(|_| ErrorCode::NotCoordinator.into()))
            }
            Self::Marker(commit) if !commit.is_pending() => Ok(ErrorCode::None.into()),
            pending => Err(pending),
        }
    }

    async fn reply(self, broker: &Broker) -> Reply {
        match self {
            Self::Ready(reply) => reply,
            Self::Shard(receiver) => host::reply(receiver).await,
            Self::Marker(commit) => commit.wait().await.err().unwrap_or(ErrorCode::None).into(),
            Self::Admission(call) => {
                let mut codes = admit(broker, call.transactional_id(), &[call.admission()]).await;
                call.finish(codes.pop().unwrap_or(ErrorCode::NetworkException))
            }
        }
    }
}

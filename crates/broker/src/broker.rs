//! Creates the components of the broker, and connects them. Each component references only the
//! components that it uses.

use crate::access::Access;
use crate::api::{InternalTopicCreator, ResponseFaults};
use crate::args::Args;
use crate::config::BrokerDefaults;
use crate::coordinator::Coordinators;
use crate::fetch::Sessions;
use crate::log::LogManager;
use crate::memory::Limits;
use crate::memory::budget::Allocation;
use crate::metadata::{MetadataSource, Publisher, StoredMetadata};
use crate::net::Network;
use crate::net::server::Server;
use crate::partition::Replicas;
use crate::producer_ids::ProducerIds;
use crate::random::SystemRandom;
use crate::records::Codec;
use crate::scheduler::Scheduler;
use crate::share::SharePartitions;
use crate::stats::{GroupAndSessionStats, Stats};
use crate::storage::Store;
use crate::tasks::{Tasks, propagate_panic};
use crate::topics::{MetadataCache, Topics};
use kafka_coordination::broker::Replication;
use kafka_coordination::{Clock, SystemClock};
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::{io, iter};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The components of the broker. Kafka: `BrokerServer`.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) args: Args,
    pub(crate) limits: Limits,
    /// `fetch.max.bytes`.
    pub(crate) fetch_max_bytes: usize,
    pub(crate) stats: Arc<Stats>,
    pub(crate) network: Arc<Network>,
    pub(crate) access: Arc<Access>,
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) logs: Arc<LogManager>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) shares: Arc<SharePartitions>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) metadata_source: MetadataSource,
    pub(crate) internal_topics: Arc<InternalTopicCreator>,
    pub(crate) faults: Arc<ResponseFaults>,
    tasks: Tasks,
}

impl Broker {
    pub(crate) fn new(args: Args) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let (mut random, clock, limits) =
            (SystemRandom::new(), SystemClock::new(), Limits::of(&args));
        let (stats, (tasks, spawner)) = (Arc::<Stats>::default(), Tasks::new());
        let store = open_store(&args)?.map(Arc::new);
        let (stored_metadata, node) = StoredMetadata::open(&args, store.as_ref())?;
        let cache = Arc::new(MetadataCache::new(node));

        let producer_config = args.static_config().producers()?.with_hash_seed(random.next_u64());
        let logs = Arc::new(LogManager::new(&limits, store, args.is_clustered(), producer_config));
        let mut config = args.static_config().replication();
        let half_pool = i32::try_from(limits.pool_bytes / 2).unwrap_or(i32::MAX);
        config.replica_fetch_response_max_bytes =
            config.replica_fetch_response_max_bytes.min(half_pool);
        let replication =
            Replication::new(config, cache.node.id, random.next_u64(), clock.monotonic())?;
        let sessions = Sessions::new(args.sessions, limits.sessions)?;
        let replicas = Replicas::new(replication, sessions, spawner.clone(), clock);

        let producer_ids = Arc::new(ProducerIds::new(stored_metadata.journal(), clock));
        let coordinators = Arc::new(Coordinators::new(
            &args,
            &limits,
            Arc::clone(&cache),
            Arc::clone(&producer_ids),
            clock,
            &spawner,
        )?);
        let shares = SharePartitions::new(
            &args.static_config(),
            Arc::clone(&cache),
            &coordinators,
            Codec(limits.decompression),
            spawner.clone(),
            clock,
        );
        let access = Arc::new(Access::new(&args, clock)?);
        let publisher = Arc::new(Publisher {
            access: Arc::clone(&access),
            cache: Arc::clone(&cache),
            logs: Arc::clone(&logs),
            replicas: Arc::clone(&replicas),
            coordinators: Arc::clone(&coordinators),
            stats: Arc::clone(&stats),
            defaults: BrokerDefaults::of(&args),
            topic_bytes_max: limits.topics,
            topic_memory: Mutex::new(Allocation::of(&logs.user_topic_resources.record_memory)),
        });
        let metadata_source = stored_metadata.start(&args, Arc::clone(&publisher), producer_ids)?;
        Ok(Self {
            network: Arc::new(Network::new(&limits)),
            internal_topics: InternalTopicCreator::new(metadata_source.clone(), clock, spawner),
            faults: Arc::new(ResponseFaults::new(args.drop_responses, args.seed)),
            fetch_max_bytes: args.static_config().value("fetch.max.bytes"),
            args,
            limits,
            stats,
            access,
            cache,
            logs,
            replicas,
            coordinators,
            shares,
            publisher,
            metadata_source,
            tasks,
        })
    }

    /// Runs the background tasks, and serves clients on the first listener.
    pub(crate) async fn run(self: Arc<Self>, listener: TcpListener) {
        tokio::join!(Arc::clone(&self).serve(vec![vec![listener]]), self.run_tasks());
    }

    /// Runs the replication timer and the background tasks.
    pub(crate) async fn run_tasks(self: Arc<Self>) {
        // The persister may wait for the disk, when it creates its topic.
        let (coordinators, source) = (Arc::clone(&self.coordinators), self.metadata_source.clone());
        let mut persister = JoinSet::new();
        persister.spawn(async move { coordinators.run_persister(&source).await });
        tokio::join!(self.replicas.run_timer(), self.shares.run_timer(), self.tasks.run(), async {
            persister.join_next().await.map(propagate_panic)
        });
    }

    /// Serves clients, with the sockets of each listener. The ports are closed before a shutdown
    /// flushes the logs, which may take long.
    pub(crate) async fn serve(self: Arc<Self>, sockets: Vec<Vec<TcpListener>>) {
        let listeners = self.cache.node.listeners.all.iter().cloned().zip(sockets);
        let sockets = listeners.flat_map(|(it, sockets)| iter::repeat(it).zip(sockets)).collect();
        let (network, stats) = (Arc::clone(&self.network), Arc::clone(&self.stats));
        let server = Server { handler: Arc::clone(&self), network, stats };
        tokio::select! {
            () = server.run(sockets, self.limits.connections) => {}
            () = self.metadata_source.shutting_down() => {}
        }
    }

    /// Creates the scheduler for periodic log maintenance.
    pub(crate) fn scheduler(&self) -> Scheduler {
        let (cache, logs) = (Arc::clone(&self.cache), Arc::clone(&self.logs));
        Scheduler { cache, logs, replicas: Arc::clone(&self.replicas) }
    }

    /// Whether writes may wait for fsyncs that they share: it is a single node with files.
    pub(crate) fn shares_syncs(&self) -> bool {
        self.logs.store.is_some() && !self.args.is_clustered()
    }

    /// The current snapshot of the topics.
    pub(crate) fn topics(&self) -> Arc<Topics> {
        self.cache.topics()
    }

    /// The statistics of the fetch session cache and the group coordinators.
    pub(crate) fn group_and_session_stats(&self) -> GroupAndSessionStats {
        let stats = self.replicas.sessions.stats();
        GroupAndSessionStats {
            sessions: stats.sessions,
            partitions: stats.partitions,
            evictions: stats.evictions(),
            groups: self.coordinators.group_stats(),
        }
    }
}

/// Locks the log directories, if the broker has any.
fn open_store(args: &Args) -> io::Result<Option<Store>> {
    let (paths, cluster_id) = (args.log_dirs(), args.cluster.cluster_id.as_deref());
    match args.cluster.id.filter(|_| args.is_clustered()) {
        Some(id) => Store::open_member(&paths, id, cluster_id).map(Some),
        None => paths.first().map(|path| Store::open(path)).transpose(),
    }
}

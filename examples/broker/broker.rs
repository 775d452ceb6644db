//! What all connections share.

use crate::api::InternalTopicCreator;
use crate::api::faults::Faults;
use crate::args::Args;
use crate::config::Defaults;
use crate::coordinator::Coordinators;
use crate::fetch::Sessions;
use crate::log::LogManager;
use crate::memory::Limits;
use crate::memory::budget::Allocation;
use crate::metadata::{MetadataSource, Node};
use crate::net::Network;
use crate::partition::Replicas;
use crate::producer_ids::ProducerIds;
use crate::random::HostRandom;
use crate::stats::{StateStats, Stats};
use crate::storage::Store;
use crate::tasks::Tasks;
use crate::topics::{CurrentTopics, Topics};
use kafka_coordination::broker::Replication;
use kafka_coordination::{Clock, ErrorCode, Monotonic, SystemClock, Timestamp};
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The parts of the broker.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) args: Args,
    pub(crate) limits: Limits,
    pub(crate) node: Node,
    pub(crate) stats: Stats,
    pub(crate) network: Network,
    pub(crate) faults: Faults,
    pub(crate) coordinators: Coordinators,
    pub(crate) internal_topics: InternalTopicCreator,
    pub(crate) tasks: Tasks,
    pub(crate) random: Mutex<HostRandom>,
    /// The configs of topics that have none of their own.
    pub(crate) defaults: Defaults,
    pub(crate) topics: CurrentTopics,
    /// What the topics take of the memory for records.
    pub(crate) topic_memory: Mutex<Allocation>,
    pub(crate) logs: LogManager,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) source: MetadataSource,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) store: Option<Arc<Store>>,
}

impl Broker {
    pub(crate) fn new(args: Args) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let (mut random, limits) = (HostRandom::new(), Limits::of(&args));
        let store = args.data_dir.as_deref().map(Store::open).transpose()?.map(Arc::new);
        let (source, node) = MetadataSource::open(&args, store.as_deref(), &mut random)?;
        let producers = args.static_config().producers()?.with_hash_seed(random.draw());
        let logs = LogManager::new(&limits, store.clone(), args.is_member(), producers);
        let (mut config, clock) = (args.static_config().replication(), SystemClock::new());
        let room = i32::try_from(limits.pool / 2).unwrap_or(i32::MAX);
        config.replica_fetch_response_max_bytes = config.replica_fetch_response_max_bytes.min(room);
        let replication = Replication::new(config, node.id, random.draw(), clock.monotonic())?;
        let sessions = Sessions::new(args.sessions, limits.sessions)?;
        let broker = Self {
            faults: Faults::new(args.drop_responses, args.seed),
            defaults: Defaults::of(&args),
            coordinators: Coordinators::new(&args)?,
            internal_topics: InternalTopicCreator::new(),
            tasks: Tasks::new(),
            args,
            limits,
            node,
            stats: Stats::default(),
            network: Network::new(&limits),
            random: Mutex::new(random),
            topics: CurrentTopics::default(),
            topic_memory: Mutex::new(Allocation::of(&logs.clients.records)),
            logs,
            replicas: Replicas::new(replication, sessions, clock),
            source,
            producer_ids: ProducerIds::default(),
            store,
        };
        // A member of a cluster opens its logs once it has caught up.
        if let MetadataSource::Local(local) = &broker.source {
            local.start(&broker)?;
            broker.coordinators.load(&broker)?;
        }
        Ok(broker)
    }

    /// The host's monotonic time.
    pub(crate) fn now(&self) -> Monotonic {
        self.replicas.now()
    }

    /// The host's wall-clock time.
    pub(crate) fn timestamp(&self) -> Timestamp {
        self.replicas.timestamp()
    }

    /// The topics as they are now.
    pub(crate) fn topics(&self) -> Topics {
        self.topics.get()
    }

    /// A producer id that no producer has had.
    pub(crate) fn new_producer_id(&self) -> Result<i64, ErrorCode> {
        self.producer_ids.next(&self.source, self.now())
    }

    /// What the fetch session cache and the groups hold.
    pub(crate) fn state_stats(&self) -> StateStats {
        let stats = self.replicas.sessions.stats();
        StateStats {
            sessions: stats.sessions,
            partitions: stats.partitions,
            evictions: stats.evictions(),
            groups: self.coordinators.group_stats(),
        }
    }
}

/// Locks a mutex, ignoring poison. A task that panicked left consistent values behind: every
/// critical section of this broker makes its change in one step.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

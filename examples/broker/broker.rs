//! What all connections share: the topics, the fetch sessions, and who waits for what.

use crate::args::Args;
use crate::batch::Refusal;
use crate::budget::{Budget, Part};
use crate::faults::Faults;
use crate::fetch::Waiting;
use crate::groups::Groups;
use crate::internal::{GROUPS, Reclaimer, TRANSACTIONS, is_internal};
use crate::log::{Appended, Log, LogConfig, Space};
use crate::memory::Limits;
use crate::producer_ids::ProducerIds;
use crate::random::HostRandom;
use crate::settings::{self, Defaults, Given, Settings};
use crate::stats::{Cached, Stats};
use crate::storage::{Reserve, Store, StoredTopic};
use crate::topics::{PARTITION_BYTES, Topic, Topics};
use crate::traffic::Traffic;
use crate::transactions::Transactions;
use kafka_coordination::fetch::{CacheConfig, Change, ChangeTracking, FetchCache, Marked};
use kafka_coordination::producer::{ExpiryTime, ProducerConfig};
use kafka_coordination::{Clock, ErrorCode, Monotonic, SystemClock, Timestamp, TopicId, TopicName};
use std::error::Error;
use std::hash::RandomState;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::info;

/// The id of this broker, the only one of its cluster.
pub(crate) const NODE_ID: i32 = 1;

/// The most producers that a partition knows, and what each takes of the memory at most. Beyond
/// that, those are forgotten that have been idle for the longest time.
const MAX_PRODUCERS: u32 = 100_000;
const PRODUCER_BYTES: usize = 256;

/// A coordinator's topic of up to so many bytes is created even if memory is full.
const MAX_INTERNAL: usize = 8 << 10;

/// How logs are kept: those of clients' topics, and that of each coordinator.
#[derive(Debug)]
struct LogConfigs {
    producers: ProducerConfig,
    clients: Arc<Space>,
    groups: Arc<Space>,
    transactions: Arc<Space>,
}

impl LogConfigs {
    fn new(limits: &Limits, reserve: Arc<Reserve>, hash_seed: u64) -> Self {
        // One partition takes at most half of the memory for producers.
        let producers_max =
            u32::try_from(limits.producers / 2 / PRODUCER_BYTES).unwrap_or(u32::MAX);
        let clients = Arc::new(Space {
            records: Arc::new(Budget::new(limits.records)),
            producers: Arc::new(Budget::new(limits.producers)),
            producers_max: producers_max.min(MAX_PRODUCERS),
            compaction_bytes: limits.compaction,
            codec_bytes: limits.codec,
            reserve,
            is_internal: false,
        });
        let internal = |bytes| {
            let records = Arc::new(Budget::new(bytes));
            Arc::new(Space { records, is_internal: true, ..Space::clone(&clients) })
        };
        // Producers expire by the time of the append. That of the records is the client's choice,
        // and with old ones its retries would soon be taken for new batches.
        let producers = ProducerConfig::default().with_expiry_time(ExpiryTime::Append);
        Self {
            producers: producers.with_hash_seed(hash_seed),
            groups: internal(limits.group_log),
            transactions: internal(limits.transaction_log),
            clients,
        }
    }

    fn of(&self, topic: &str, settings: &Settings) -> LogConfig {
        let space = Arc::clone(match topic {
            GROUPS => &self.groups,
            TRANSACTIONS => &self.transactions,
            _ => &self.clients,
        });
        LogConfig { rules: settings.rules.clone(), space, producers: self.producers.clone() }
    }
}

/// The state of the broker.
#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) args: Args,
    pub(crate) limits: Limits,
    pub(crate) cluster_id: String,
    pub(crate) stats: Stats,
    pub(crate) traffic: Traffic,
    pub(crate) waiting: Waiting,
    pub(crate) transactions: Transactions,
    pub(crate) faults: Faults,
    pub(crate) groups: Groups,
    pub(crate) reclaimer: Reclaimer,
    /// Locked for single calls, never while the broker reads or waits.
    pub(crate) cache: Mutex<FetchCache>,
    /// Tells the programs apart that create fetch sessions.
    pub(crate) principals: RandomState,
    pub(crate) random: Mutex<HostRandom>,
    /// The settings of topics that were given none.
    pub(crate) defaults: Defaults,
    /// Locked for a moment only, also while the cache is.
    topics: Mutex<Topics>,
    /// Held by whoever changes the topics, until the groups know. It holds what the topics take of
    /// the memory for records.
    changing: Mutex<Part>,
    logs: LogConfigs,
    producer_ids: ProducerIds,
    store: Option<Store>,
    clock: SystemClock,
}

impl Broker {
    pub(crate) fn new(args: Args) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let (mut random, limits) = (HostRandom::new(), Limits::of(&args));
        // One lock guards the cache, so one shard is enough, and holds exactly as many sessions as asked for. Half of them
        // are for one program at most, should it leave its sessions behind.
        let config = CacheConfig::default()
            .with_shards(1)?
            .with_slots(args.sessions)?
            .with_cached_bytes_max(limits.sessions as u64)
            .with_principal_sessions_max((args.sessions / 2).max(2))
            .with_hash_seed(random.draw())
            .with_change_tracking(ChangeTracking::On);
        let defaults = Defaults::of(&args);
        let (clock, stats) = (SystemClock::new(), Stats::default());
        let mut cluster_id = format!("{:032x}", random.bits());
        let mut topics = Topics::new(clock.timestamp());
        let directory = args.data_dir.as_ref();
        let store = directory.map(|it| Store::open(it, cluster_id.clone())).transpose()?;
        let reserve = store.as_ref().map(|store| Arc::clone(&store.reserve));
        let logs = LogConfigs::new(&limits, reserve.unwrap_or_default(), random.draw());
        if let Some(store) = &store {
            cluster_id = store.cluster_id();
            let config = |topic: &str, settings: &Settings| logs.of(topic, settings);
            topics = store.restore(&defaults, config, &stats.recovery, clock.timestamp())?;
        }
        let group_configs = store.as_ref().map(Store::group_configs).unwrap_or_default();
        let groups = Groups::new(&args, &limits, topics.clone(), group_configs)?;
        let mut topic_memory = Part::of(&logs.clients.records);
        topic_memory.set(topics.memory.saturating_sub(limits.topics));
        let broker = Self {
            faults: Faults::new(args.drop_responses, args.seed),
            args,
            limits,
            cluster_id,
            stats,
            traffic: Traffic::new(&limits),
            waiting: Waiting::default(),
            transactions: Transactions::new(&limits, random.draw()),
            groups,
            reclaimer: Reclaimer::default(),
            cache: Mutex::new(FetchCache::new(config)),
            principals: RandomState::new(),
            random: Mutex::new(random),
            defaults,
            topics: Mutex::new(topics),
            changing: Mutex::new(topic_memory),
            logs,
            producer_ids: ProducerIds::default(),
            store,
            clock,
        };
        // First the groups: a transaction whose end was decided may have offsets there.
        broker.groups.load(&broker)?;
        broker.transactions.resume(&broker, broker.store.as_ref())?;
        Ok(broker)
    }

    /// The host's monotonic time.
    pub(crate) fn now(&self) -> Monotonic {
        self.clock.monotonic()
    }

    /// The host's wall-clock time.
    pub(crate) fn timestamp(&self) -> Timestamp {
        self.clock.timestamp()
    }

    /// The topics as they are now.
    pub(crate) fn topics(&self) -> Topics {
        lock(&self.topics).clone()
    }

    /// A producer id that no producer has had.
    pub(crate) fn new_producer_id(&self) -> Result<i64, ErrorCode> {
        self.producer_ids.next(self.store.as_ref(), self.now())
    }

    /// Creates a topic with the settings that one of its name has.
    pub(crate) fn create_topic(
        &self,
        name: &str,
        partitions: i32,
    ) -> Result<Arc<Topic>, ErrorCode> {
        self.create_topic_with(name, partitions, settings::of_internal(name))
    }

    /// Creates a topic that is given these settings.
    pub(crate) fn create_topic_with(
        &self,
        name: &str,
        partitions: i32,
        given: Given,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let id = TopicId::from_u128(lock(&self.random).bits());
        self.put_new_topic(id, name, partitions, given)
    }

    /// Creates a topic with this id.
    pub(crate) fn create_topic_as(
        &self,
        id: TopicId,
        name: &str,
        partitions: i32,
    ) -> Result<Arc<Topic>, ErrorCode> {
        self.put_new_topic(id, name, partitions, Given::new())
    }

    fn put_new_topic(
        &self,
        id: TopicId,
        name: &str,
        partitions: i32,
        given: Given,
    ) -> Result<Arc<Topic>, ErrorCode> {
        let settings =
            Settings::new(&self.defaults, given).map_err(|_| ErrorCode::InvalidConfig)?;
        let topic = self.change_topics(|topics| {
            let count = topics.check_new(name, partitions)?;
            self.check_topic_memory(topics, name, count * PARTITION_BYTES)?;
            let logs = self.new_logs(id, &self.logs.of(name, &settings), 0..count)?;
            let topic =
                Topic { id, name: TopicName::from(name), settings: Arc::new(settings), logs };
            self.store_topic(topics, &topic)?;
            topics.put(topic)
        })?;
        info!(topic = %name, partitions, "topic created");
        self.topic_changed(&topic);
        Ok(topic)
    }

    /// Gives a topic more partitions.
    pub(crate) fn grow_topic(&self, name: &str, partitions: i32) -> Result<(), ErrorCode> {
        let topic = self.change_topics(|topics| {
            let old = topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let count = topics.check_growth(old, partitions)?;
            let mut topic = Topic::clone(old);
            let more = topic.logs.len()..count;
            self.check_topic_memory(topics, name, more.len() * PARTITION_BYTES)?;
            topic.logs.extend(self.new_logs(
                topic.id,
                &self.logs.of(name, &topic.settings),
                more,
            )?);
            self.store_topic(topics, &topic)?;
            topics.put(topic)
        })?;
        self.topic_changed(&topic);
        Ok(())
    }

    /// Gives a topic other settings, made from those that it was given before.
    pub(crate) fn change_settings(
        &self,
        name: &str,
        change: impl FnOnce(&Given) -> Result<Settings, Refusal>,
    ) -> Result<(), Refusal> {
        let unknown = || Refusal::of(ErrorCode::UnknownTopicOrPartition, &"there is no such topic");
        self.change_topics(|topics| {
            let mut topic = Topic::clone(topics.by_name(name).ok_or_else(unknown)?);
            topic.settings = Arc::new(change(topic.settings.given())?);
            let stored = self.store_topic(topics, &topic).and_then(|()| topics.put(topic));
            let topic =
                stored.map_err(|error| Refusal::of(error, &"the settings cannot be stored"))?;
            topic.logs.iter().for_each(|log| lock(log).obey(topic.settings.rules.clone()));
            Ok(())
        })
    }

    /// Deletes a topic and its records.
    pub(crate) fn delete_topic(&self, id: TopicId) -> Result<Arc<Topic>, ErrorCode> {
        let topic = self.change_topics(|topics| {
            topics.by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
            let forgotten = self.store.as_ref().map_or(Ok(()), |store| store.forget_topic(id));
            forgotten.map_err(|_| ErrorCode::KafkaStorageError)?;
            topics.remove(id)
        })?;
        topic.logs.iter().for_each(|log| lock(log).delete());
        if let Some(store) = &self.store {
            // What is left goes at the next start.
            let _ = store.delete_logs(id);
        }
        self.topic_changed(&topic);
        info!(topic = %topic.name, "topic deleted");
        match topic.name.as_str() {
            GROUPS => self.groups.forget(self),
            TRANSACTIONS => self.transactions.stop(),
            _ => {}
        }
        Ok(topic)
    }

    /// Tells fetches, those that wait and those to come, that a partition has changed. The change itself comes first.
    pub(crate) fn partition_changed(&self, topic: &Topic, partition: i32, change: Change) {
        self.waiting.wake_partition(&topic.name, partition);
        let wake = |marked: Marked| self.waiting.wake_session(marked.session_id);
        lock(&self.cache).mark(topic.id, &topic.name, partition, change, wake);
    }

    /// The same for what an append has changed.
    pub(crate) fn appended(&self, topic: &Topic, partition: i32, appended: Appended) {
        self.partition_changed(topic, partition, Change::HighWatermark);
        if appended.start_moved {
            self.partition_changed(topic, partition, Change::LogStartOffset);
        }
    }

    /// Does to a topic what a change of its leaders would do: it is told to the groups, and changes nothing for them.
    pub(crate) fn touch_topic(&self, id: TopicId) -> Result<(), ErrorCode> {
        self.change_topics(|topics| topics.touch(id))
    }

    /// Changes the topics and tells the groups, one change after the other. Groups may write to their log for it, and wake fetches.
    fn change_topics<T, E>(
        &self,
        change: impl FnOnce(&mut Topics) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut memory = lock(&self.changing);
        let mut topics = self.topics();
        let changed = change(&mut topics)?;
        memory.set(topics.memory.saturating_sub(self.limits.topics));
        lock(&self.topics).clone_from(&topics);
        self.groups.topics_changed(self, &topics);
        Ok(changed)
    }

    fn topic_changed(&self, topic: &Topic) {
        for partition in topic.partitions() {
            self.partition_changed(topic, partition, Change::Metadata);
        }
    }

    /// What the fetch session cache and the groups hold.
    pub(crate) fn cached(&self) -> Cached {
        let stats = lock(&self.cache).stats();
        Cached {
            sessions: stats.sessions,
            partitions: stats.partitions,
            evictions: stats.evictions(),
            groups: self.groups.stats(),
        }
    }

    /// The logs of new partitions of a topic.
    fn new_logs(
        &self,
        topic: TopicId,
        config: &LogConfig,
        partitions: Range<usize>,
    ) -> Result<Vec<Arc<Mutex<Log>>>, ErrorCode> {
        let Some(store) = &self.store else {
            let log = |_| Arc::new(Mutex::new(Log::new(config)));
            return Ok(partitions.map(log).collect());
        };
        let logs = partitions.map(|it| store.new_log(topic, it, config, self.timestamp()));
        let logs = logs.map(|log| log.map(|log| Arc::new(Mutex::new(log))));
        logs.collect::<io::Result<_>>().map_err(|_| ErrorCode::KafkaStorageError)
    }

    /// Stores the configs that a group is to have.
    pub(crate) fn store_group_configs(
        &self,
        group_id: &str,
        configs: &Given,
    ) -> Result<(), Refusal> {
        let Some(store) = &self.store else { return Ok(()) };
        let failed = |_| Refusal::new(ErrorCode::KafkaStorageError, "the configs cannot be stored");
        store.put_group_configs(group_id, configs).map_err(failed)
    }

    /// Refuses to let a topic grow by more than there is memory for. Beyond their own limit, topics
    /// take up to half of the memory for records.
    fn check_topic_memory(
        &self,
        topics: &Topics,
        name: &str,
        more: usize,
    ) -> Result<(), ErrorCode> {
        let records = &self.logs.clients.records;
        let excess = (topics.memory + more).saturating_sub(self.limits.topics);
        let fits = excess <= records.max() / 2 && excess.min(more) <= records.left();
        if fits
            || more == 0
            || is_internal(name) && topics.by_name(name).is_none() && more < MAX_INTERNAL
        {
            return Ok(());
        }
        Err(ErrorCode::PolicyViolation)
    }

    /// Stores what a topic is to be, before it is.
    fn store_topic(&self, topics: &Topics, topic: &Topic) -> Result<(), ErrorCode> {
        let before = topics.by_id(topic.id).map_or(0, |it| it.memory());
        self.check_topic_memory(topics, &topic.name, topic.memory().saturating_sub(before))?;
        let Some(store) = &self.store else { return Ok(()) };
        let stored = StoredTopic {
            name: topic.name.to_string(),
            partitions: topic.logs.len(),
            settings: topic.settings.given().clone(),
        };
        store.put_topic(topic.id, stored).map_err(|_| ErrorCode::KafkaStorageError)
    }
}

/// Locks a mutex. A task that panicked while it held the lock left whole values behind: every critical section of this
/// broker makes its change in one step.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

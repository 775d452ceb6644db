//! The state of a broker: it starts each call, and executes the outputs of the shards.

use crate::disk::Disk;
use crate::file::DurableFile;
use crate::log::Log;
use crate::shards::{Output, Shards};
use crate::topics::{INTERNAL_TOPICS, Node, Topics};
use crate::{Result, writes};
use kafka_coordination::broker::{GroupShard, LogValidator, TransactionShard};
use kafka_coordination::codecs::Codecs;
use kafka_coordination::fetch::{CacheConfig, FetchCache};
use kafka_coordination::group::{GroupConfig, GroupEnv};
use kafka_coordination::transaction::{MarkId, TransactionConfig, TransactionMarker};
use kafka_coordination::wire::dispatch::{Call, FetchSessions, ListOffsetsCall, Reply};
use kafka_coordination::wire::pattern::Resolver;
use kafka_coordination::{Clock, ErrorCode, Monotonic, SystemClock, TopicId, TopicPartition};
use std::collections::{HashMap, VecDeque};
use std::mem;
use std::sync::mpsc::Sender;

/// It has the broker's id, the number of brokers, and the epoch of the last start.
const FILE: &str = "broker";
/// A producer id has 24 bits for the epoch.
const MAX_EPOCH: i32 = (1 << 24) - 1;
const PRODUCER_EXPIRATION_INTERVAL_MS: i64 = 600_000;

/// Who waits for the reply to a call.
pub(crate) enum Caller {
    Request(Sender<Reply>),
    /// This broker's transaction shard, for a marker.
    Marker(MarkId, TopicPartition),
}

/// After each call on it, [poll](Self::poll) it.
pub(crate) struct Broker<D> {
    pub(crate) node: Node,
    pub(crate) clock: SystemClock,
    pub(crate) topics: Topics<D>,
    pub(crate) sessions: FetchSessions,
    /// The markers that wait to be sent, by the id of their leader.
    pub(crate) outboxes: HashMap<i32, VecDeque<(MarkId, TransactionMarker, TopicPartition)>>,
    shards: Shards<Caller>,
    resolver: Resolver,
    next_resolver_turn: Monotonic,
    next_producer_expiration: Monotonic,
}

impl<D: Disk> Broker<D> {
    /// Prepares an empty directory. If a start did that, it would take a lost disk for a new one.
    pub(crate) fn format(disk: &D, node: Node) -> Result {
        Topics::format(disk, node, SystemClock::new().timestamp())?;
        DurableFile::create(disk, FILE, format!("{} 0", describe(node)).as_bytes())?;
        Ok(())
    }

    pub(crate) fn open(disk: &D, node: Node) -> Result<Self> {
        let epoch = raise_epoch(disk, node)?;
        // Each start of each broker has producer ids of its own.
        let first_id = i64::from(node.id) << 56 | i64::from(epoch) << 32;
        let producer_ids = first_id..first_id + (1 << 32);
        let clock = SystemClock::new();
        let mut topics = Topics::open(disk, node, clock.timestamp())?;

        // With Kafka's delay and heartbeat interval, each step of a rebalance takes seconds.
        let groups = GroupConfig::default()
            .with_initial_rebalance_delay_ms(0)
            .with_consumer_heartbeat_interval_ms(1000, (1000, 15_000));
        groups.validate()?;
        let transactions = TransactionConfig::default();
        let groups = topics.load(GroupShard::new(groups, epoch), epoch)?;
        let transactions = topics.load(TransactionShard::new(transactions, epoch), epoch)?;
        let shards = Shards::new(node.id, groups, transactions, producer_ids);

        let cache = FetchCache::new(CacheConfig::default());
        let mut broker = Self {
            sessions: FetchSessions::new(cache),
            outboxes: HashMap::new(),
            resolver: Resolver::default(),
            next_resolver_turn: clock.monotonic(),
            next_producer_expiration: clock.monotonic(),
            node,
            clock,
            topics,
            shards,
        };
        // This ends the loads, and resumes the transactions that were being committed or aborted.
        broker.poll();
        Ok(broker)
    }

    /// Starts any call but an `Admission`. Its reply goes to `caller`, now or in a later poll.
    pub(crate) fn start(&mut self, call: Call, caller: Caller) {
        let (own, now) = (self.node.id.cast_unsigned(), self.clock.timestamp());
        let logs = &mut self.topics.logs;
        let reply = match call {
            Call::Group(call) if call.partition() == own => {
                return self
                    .with_shards(|it, logs, env| it.start_group_call(call, caller, logs, env));
            }
            Call::Transaction(call) if call.partition() == own => {
                return self.with_shards(|it, logs, env| {
                    it.start_transaction_call(call, caller, logs, env);
                });
            }
            Call::Group(_) | Call::Transaction(_) => ErrorCode::NotCoordinator.into(),
            Call::NewProducerId => Reply::producer_id(self.shards.new_producer_id()),
            Call::Append(call) => {
                let (validator, codecs) = (LogValidator::default(), &mut Codecs::default());
                writes::append(call.validate_with(&validator, now, codecs), logs, now)
            }
            Call::Marker { marker, partition } => {
                writes::append_marker(&marker, &partition, logs, now)
            }
            Call::ListOffsets(call) => self.list_offsets(call),
            // No `Call::Commit` comes, since a batch is committed when `with_log` returns.
            _ => ErrorCode::UnknownServerError.into(),
        };
        self.reply(caller, reply);
    }

    fn list_offsets(&self, call: ListOffsetsCall) -> Reply {
        let Some(log) = self.topics.logs.get(call.partition()) else {
            return ErrorCode::NotLeaderOrFollower.into();
        };
        match call.search().map_or(Ok(None), |search| log.search(search)) {
            Ok(found) => call.finish(&log.state, found),
            Err(error) => error.code().into(),
        }
    }

    fn reply(&mut self, caller: Caller, reply: Reply) {
        match caller {
            Caller::Request(sender) => _ = sender.send(reply),
            Caller::Marker(mark, partition) => {
                let outcome = (partition.topic.as_str(), partition.partition, reply.into());
                self.with_shards(|shards, _, env| shards.marked(mark, [outcome], env));
            }
        }
    }

    /// Executes the outputs of the shards until they have none, and compacts their logs.
    pub(crate) fn poll(&mut self) {
        while let Some(output) = self.with_shards(Shards::poll) {
            match output {
                Output::Reply(caller, reply) => self.reply(caller, reply),
                Output::WriteMarker(mark, marker, partition) => {
                    let leader = self.node.leader(&partition.topic, partition.partition);
                    if leader == self.node.id {
                        let caller = Caller::Marker(mark, partition.clone());
                        self.start(Call::write_marker(marker, partition), caller);
                    } else {
                        let outbox = self.outboxes.entry(leader).or_default();
                        outbox.push_back((mark, marker, partition));
                    }
                }
                Output::ResolveRegexes(group_id, regexes) => {
                    let (image, time) = (self.topics.image.clone(), self.clock.timestamp());
                    // A broker with ACLs passes the authorizer of the heartbeat's client.
                    self.resolver.start(group_id, regexes, image, |_, _| true, time);
                }
            }
        }
        for topic in INTERNAL_TOPICS {
            if let Some(log) = self.topics.logs.get_mut(&TopicPartition::new(topic, self.node.id)) {
                log.compact_if_due(self.clock.timestamp()).unwrap_or_else(|error| D::stop(error));
            }
        }
    }

    pub(crate) fn create_topic(&mut self, name: &str, id: TopicId, partitions: i32) {
        let changes = self.topics.create(name, id, partitions, self.clock.timestamp());
        let changes = changes.unwrap_or_else(|error| D::stop(error));
        self.with_shards(|shards, _, env| shards.groups.image_changed(&changes, env));
    }

    pub(crate) fn next_deadline(&self) -> Monotonic {
        let expiration = self.next_producer_expiration;
        let turn = (!self.resolver.is_idle()).then_some(self.next_resolver_turn);
        [self.shards.next_deadline(), turn].into_iter().flatten().fold(expiration, Monotonic::min)
    }

    pub(crate) fn handle_timeout(&mut self) {
        self.with_shards(|shards, _, env| shards.handle_timeout(env));
        if !self.resolver.is_idle() {
            let mut resolver = mem::take(&mut self.resolver);
            resolver.advance();
            self.with_shards(|shards, _, env| resolver.report(&mut shards.groups, env));
            self.resolver = resolver;
            // The pause lets other threads take the lock.
            self.next_resolver_turn = self.clock.monotonic().saturating_add(1);
        }
        let now = self.clock.monotonic();
        if now >= self.next_producer_expiration {
            self.next_producer_expiration = now.saturating_add(PRODUCER_EXPIRATION_INTERVAL_MS);
            for log in self.topics.logs.values_mut() {
                log.state.expire_producers(self.clock.timestamp());
            }
        }
    }

    pub(crate) fn with_shards<T>(
        &mut self,
        call: impl FnOnce(
            &mut Shards<Caller>,
            &mut HashMap<TopicPartition, Log<D>>,
            &mut GroupEnv<'_>,
        ) -> T,
    ) -> T {
        let env = &mut GroupEnv {
            now: self.clock.monotonic(),
            time: self.clock.timestamp(),
            image: &self.topics.image,
            random: &mut rand::rng(),
        };
        call(&mut self.shards, &mut self.topics.logs, env)
    }
}

fn describe(node: Node) -> String {
    format!("broker {} of {}", node.id, node.count)
}

/// Stores an epoch above that of each earlier start. It fences the markers that an earlier start has
/// sent, and it gives this start producer ids of its own.
fn raise_epoch<D: Disk>(disk: &D, node: Node) -> Result<i32> {
    let (mut file, line) = DurableFile::open(disk, FILE)?;
    let (stored, epoch) = str::from_utf8(&line)?.rsplit_once(' ').ok_or("there is no epoch")?;
    // With another number of brokers, partitions and groups would move without their logs.
    if stored != describe(node) {
        return Err(format!("this is the directory of {stored}, not of {}", describe(node)).into());
    }
    let epoch = epoch.parse::<i32>()?.saturating_add(1);
    if epoch > MAX_EPOCH {
        return Err("no epoch is left".into());
    }
    file.replace(format!("{stored} {epoch}").as_bytes())?;
    Ok(epoch)
}

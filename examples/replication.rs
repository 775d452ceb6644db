//! Two brokers replicate a topic over a fetch session: a write, idle fetches, and a failover after
//! which the old leader truncates a record that was never committed.
//!
//! `cargo run --features cluster --example replication`
#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]

use core::error::Error;
use kafka_coordination::fetch::{
    AnsweredTopic, CacheConfig, Change, ChangeTracking, FetchCache, FetchParams, FetchPartition,
    FetchRequest, FetcherKind, FetcherSession, PartitionRead, ResponseHead, SessionPartition,
};
use kafka_coordination::partition::{
    Acks, Effect, FetchData, FetchedBatch, FetchedPartition, FollowerFetch, LogOperation, LogState,
    PartitionKey, Registration, ReplicaManager, ReplicationConfig,
};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, SeededRandom, TopicId, TopicIdPartition, TopicName,
};
use std::collections::BTreeMap;

type Result<T = ()> = core::result::Result<T, Box<dyn Error>>;

const ORDERS: TopicId = TopicId::from_u128(7);
const PARTITIONS: i32 = 1_000;
const VERSION: i16 = 18;
const BROKER_EPOCH: i64 = 1;
const BATCH_BYTES: u32 = 100;
/// Nothing in this example takes long enough to reach a deadline.
const NOW: Monotonic = Monotonic::from_millis(0);

struct Broker {
    id: i32,
    manager: ReplicaManager,
    logs: BTreeMap<i32, Log>,
    /// The sessions of its followers.
    cache: FetchCache,
    /// Its own session with the other broker.
    session: FetcherSession,
    random: SeededRandom,
}

/// A real log also has the records.
struct Log {
    key: PartitionKey,
    batches: Vec<FetchedBatch>,
}

struct Response {
    head: ResponseHead,
    partitions: Vec<(i32, FetchedPartition, Vec<FetchedBatch>)>,
}

fn main() -> Result {
    let (mut one, mut two) = (Broker::new(1)?, Broker::new(2)?);
    println!("Broker 1 leads {PARTITIONS} partitions, and gets a write.");
    one.register(1, 0)?;
    two.register(1, 0)?;
    one.produce(RequestId(1), 0)?;
    for _ in 0..4 {
        two.fetch_from(&mut one)?;
    }

    println!("It gets another write. Before that is replicated, broker 2 is elected.");
    one.produce(RequestId(2), 0)?;
    one.register(2, 1)?;
    two.register(2, 1)?;
    two.produce(RequestId(3), 0)?;
    for _ in 0..5 {
        one.fetch_from(&mut two)?;
    }

    let [first, second] = [&one, &two].map(|it| it.logs.get(&0).map(|log| &log.batches));
    assert_eq!(first, second);
    println!("The logs are equal.");
    Ok(())
}

impl Broker {
    fn new(id: i32) -> Result<Self> {
        let mut manager = ReplicaManager::new(ReplicationConfig::default(), id, NOW)?;
        manager.set_broker_epoch(BROKER_EPOCH);
        let (mut logs, topic) = (BTreeMap::new(), TopicName::from("orders"));
        for index in 0..PARTITIONS {
            let partition = TopicIdPartition::new(ORDERS, index);
            let key = manager.open(partition, topic.clone(), LogState::default(), 2)?;
            logs.insert(index, Log { key, batches: Vec::new() });
        }
        let cache =
            FetchCache::new(CacheConfig::default().with_change_tracking(ChangeTracking::On));
        let (session, random) = (FetcherSession::new(1), SeededRandom::new(1));
        Ok(Self { id, manager, logs, cache, session, random })
    }

    /// Applies the controller's choice of a leader to all partitions.
    fn register(&mut self, leader_id: i32, epoch: i32) -> Result {
        let registration = Registration {
            leader_id: Some(leader_id),
            leader_epoch: epoch,
            partition_epoch: epoch,
            replicas: &[1, 2],
            isr: &[1, 2],
        };
        for log in self.logs.values() {
            // The transition matters for coordinators, and for a replica that is removed.
            let _ = self.manager.apply_registration(log.key, &registration, NOW)?;
        }
        self.execute_effects()
    }

    /// Appends one record with `acks=all`.
    fn produce(&mut self, request: RequestId, partition: i32) -> Result {
        let log = self.logs.get_mut(&partition).ok_or("unknown partition")?;
        let acks = Acks::All { request, timeout_ms: 30_000 };
        let append = self.manager.begin_append(log.key, acks, None)?;
        let (base_offset, leader_epoch) = (append.base_offset(), append.leader_epoch());
        let last_offset = base_offset;
        log.batches.push(FetchedBatch { base_offset, last_offset, leader_epoch, is_valid: true });
        self.manager.appended(append, last_offset, NOW)?;
        self.execute_effects()
    }

    /// The follower's side of one fetch.
    fn fetch_from(&mut self, leader: &mut Self) -> Result {
        let (fetch, partitions) = self.manager.begin_fetch(leader.id, NOW).ok_or("none ready")?;
        let changed = partitions.changed().map(|it| SessionPartition {
            id: it.id.topic_id,
            topic: it.topic,
            partition: it.id.partition,
            params: FetchParams {
                fetch_offset: it.fetch_offset,
                log_start_offset: it.log_start_offset,
                max_bytes: 1 << 20,
                leader_epoch: Some(it.current_leader_epoch),
                last_fetched_epoch: it.last_fetched_epoch,
            },
        });
        let plan = self.session.update(partitions.removed(), changed);
        print!("  broker {} lists {} partitions, ", self.id, plan.to_send().len());

        let mut request = FetchRequest::new(VERSION, plan.metadata());
        request.fetcher = FetcherKind::Follower;
        let listed = plan.topics(VERSION).flat_map(|t| t.partitions.map(move |it| (t.id, "", it)));
        let forgotten = plan.to_forget().map(|it| (it.id, "", it.partition));
        let response = request.with_lists(listed, forgotten, |it| leader.serve(self.id, it))?;

        let partitions = response.partitions.iter().map(|(index, ..)| *index);
        let topic = AnsweredTopic { id: ORDERS, name: "", partitions };
        if self.session.handle_response(response.head, [topic]).is_processable() {
            for (index, fetched, batches) in &response.partitions {
                let Some(log) = self.logs.get_mut(index) else { continue };
                let headers = batches.iter().copied();
                if let Some(update) =
                    self.manager.handle_fetch_response(&fetch, log.key, fetched, headers, NOW)
                {
                    log.execute(update.operation(), batches);
                    self.manager.log_updated(update)?;
                }
            }
        }
        self.manager.finish_fetch(fetch, response.head.error, NOW);
        self.execute_effects()
    }

    /// The leader's side of one fetch. It does not wait for records.
    fn serve(&mut self, replica_id: i32, request: &FetchRequest<'_>) -> Result<Response> {
        let names = BTreeMap::from([(ORDERS, TopicName::from("orders"))]);
        let context = self.cache.begin(request, &names, NOW);
        let (mut reads, mut partitions) = (Vec::new(), Vec::new());
        for wanted in self.cache.visit(&context) {
            let log = self.logs.get(&wanted.partition).ok_or("unknown partition")?;
            let (read, fetched, batches) = log.read(&mut self.manager, replica_id, &wanted);
            reads.push(read);
            partitions.push((wanted.partition, fetched, batches));
        }
        // Keeps the follower in sync in the partitions that were not visited.
        self.manager.record_fetch_request(replica_id, BROKER_EPOCH, NOW);
        println!("broker {} reads {}", self.id, reads.len());

        let answer = self.cache.finish(context, &mut reads, &mut self.random, NOW);
        let (error, session_id) = (answer.error, answer.session_id);
        let head = ResponseHead { version: VERSION, error, session_id, throttle_time_ms: 0 };
        let mut included = reads.iter().map(PartitionRead::is_included);
        partitions.retain(|_| included.next() == Some(true));
        self.execute_effects()?;
        Ok(Response { head, partitions })
    }

    fn execute_effects(&mut self) -> Result {
        while let Some(effect) = self.manager.poll_effect() {
            match effect {
                Effect::Changed { key, .. } => {
                    // A host that also serves consumers marks each kind of change, and wakes less.
                    let index = self.manager.partition(key).ok_or("not open")?.id().partition;
                    self.cache.mark(ORDERS, "orders", index, Change::Unspecified, |_| {});
                }
                Effect::ProduceResponse { request, error, .. } => {
                    println!("  write {} completes: {}", request.0, error.name());
                }
                // `main` decides when to fetch. A broker would start the request here.
                Effect::Fetch { .. } => {}
                other => return Err(format!("this scenario causes no {other:?}").into()),
            }
        }
        Ok(())
    }
}

impl Log {
    /// Reads this partition for a follower: for the session cache, and for the response.
    fn read(
        &self,
        manager: &mut ReplicaManager,
        replica_id: i32,
        wanted: &FetchPartition<'_>,
    ) -> (PartitionRead, FetchedPartition, Vec<FetchedBatch>) {
        let fetch = FollowerFetch {
            replica_id,
            broker_epoch: BROKER_EPOCH,
            fetch_offset: wanted.params.fetch_offset,
            log_start_offset: wanted.params.log_start_offset,
            current_leader_epoch: wanted.params.leader_epoch,
            last_fetched_epoch: wanted.params.last_fetched_epoch,
        };
        let result = manager.follower_fetch(self.key, &fetch, NOW);
        let error = result.as_ref().map_or_else(|error| error.code(), |_| ErrorCode::None);
        let (high_watermark, log_start_offset) =
            result.as_ref().map_or((-1, -1), |it| (it.high_watermark, it.log_start_offset));
        let mut read = PartitionRead::new(wanted.slot, high_watermark, log_start_offset);
        if result.as_ref().is_ok_and(|it| it.revisit) {
            read = read.with_revisit();
        }
        let (mut diverging_epoch, mut batches) = (None, Vec::new());
        match result.map(|it| it.data) {
            Ok(FetchData::Records(offsets)) => {
                batches.extend(self.batches.iter().filter(|it| offsets.contains(&it.last_offset)));
                read = read.with_records(batches.iter().map(|_| BATCH_BYTES).sum());
            }
            Ok(FetchData::DivergingEpoch(end)) => {
                (read, diverging_epoch) = (read.with_diverging_epoch(), Some(end));
            }
            Ok(FetchData::PreferredReadReplica(_)) | Err(_) => read = read.with_error(error),
        }
        (
            read,
            FetchedPartition { error, high_watermark, log_start_offset, diverging_epoch },
            batches,
        )
    }

    fn execute(&mut self, operation: LogOperation, fetched: &[FetchedBatch]) {
        println!("  the follower executes {operation:?}");
        match operation {
            LogOperation::Append { batches } => self.batches.extend(fetched.iter().take(batches)),
            LogOperation::Truncate { end_offset } => {
                self.batches.retain(|batch| batch.last_offset < end_offset);
            }
            LogOperation::TruncateFully { batches, .. } => {
                self.batches = fetched.iter().take(batches).copied().collect();
            }
        }
    }
}

//! Two brokers replicate a topic on the `broker` layer: a write, idle fetches, and a failover after
//! which the old leader truncates a record that was never committed.
//!
//! `cargo run --features cluster,wire --example replication`
#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]

use core::error::Error;
use kafka_coordination::broker::{
    Checkpoint, FetchResult, LogStorage, LogValidator, MetadataStep, PartitionLog, ReadRecords,
    Replication, ReplicationEffect,
};
use kafka_coordination::fetch::{CacheConfig, ChangeTracking, FetchCache};
use kafka_coordination::kraft::log::encode_data_batch;
use kafka_coordination::metadata::record::{
    MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use kafka_coordination::metadata::{ClusterImage, ImageUpdate, MetadataLoader};
use kafka_coordination::partition::{Acks, ReplicationConfig};
use kafka_coordination::producer::{BatchHeader, ProducerConfig, RecordBatch, encode_records};
use kafka_coordination::wire::fetch::{FetchSender, ResponseBuilder, with_request};
use kafka_coordination::wire::partition::{
    fetch_origin, fetched_partitions, partition_data, replica_fetch_request, replica_fetch_response,
};
use kafka_coordination::{
    ErrorCode, LeaderEpochs, Monotonic, RequestId, SeededRandom, Timestamp, TopicId,
    TopicIdPartition, TopicPartition,
};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use std::collections::BTreeMap;

type Result<T = (), E = Box<dyn Error>> = core::result::Result<T, E>;

const ORDERS: TopicId = TopicId::from_u128(7);
const FIRST_PARTITION: TopicIdPartition = TopicIdPartition::new(ORDERS, 0);
const PARTITIONS: i32 = 1_000;
const FETCH_VERSION: i16 = 18;
const BROKER_EPOCH: i64 = 1;
/// Nothing in this example takes long enough to reach a deadline.
const NOW: Monotonic = Monotonic::from_millis(0);
const WALL_CLOCK_TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);

fn main() -> Result {
    let (mut one, mut two) = (Broker::new(1)?, Broker::new(2)?);
    let mut loader = MetadataLoader::new();

    println!("Broker 1 leads {PARTITIONS} partitions, and gets a write.");
    let brokers = [1, 2].map(|broker_id| {
        RegisterBrokerRecord { broker_id, broker_epoch: BROKER_EPOCH, ..Default::default() }.into()
    });
    let topic = TopicRecord { name: "orders".into(), topic_id: ORDERS }.into();
    let partitions = (0..PARTITIONS).map(|partition_id| {
        let (topic_id, replicas, isr) = (ORDERS, (&[1, 2]).into(), (&[1, 2]).into());
        PartitionRecord { partition_id, topic_id, replicas, isr, leader: 1, ..Default::default() }
            .into()
    });
    let update = publish(&mut loader, brokers.into_iter().chain([topic]).chain(partitions))?;
    one.apply(&update)?;
    two.apply(&update)?;
    one.produce(RequestId(1), "first")?;
    for _ in 0..4 {
        two.fetch_from(&mut one)?;
    }

    println!("It gets another write. Before that is replicated, broker 2 is elected.");
    one.produce(RequestId(2), "lost")?;
    let election = PartitionChangeRecord { topic_id: ORDERS, leader: 2, ..Default::default() };
    let update = publish(&mut loader, [election.into()])?;
    one.apply(&update)?;
    two.apply(&update)?;
    two.produce(RequestId(3), "second")?;
    for _ in 0..3 {
        one.fetch_from(&mut two)?;
    }

    let [log_one, log_two] =
        [&one, &two].map(|it| it.logs.get(&FIRST_PARTITION).map(|(_, storage)| storage));
    assert_eq!(log_one, log_two);
    println!("The logs are equal.");
    Ok(())
}

/// Stands in for the controller, and for the `kraft::Replica` that fetches its log.
fn publish<'a>(
    loader: &mut MetadataLoader,
    records: impl IntoIterator<Item = MetadataRecord<'a>>,
) -> Result<ImageUpdate> {
    let values = records.into_iter().map(|record| record.to_bytes(0));
    let (values, mut batch) = (values.collect::<Result<Vec<_>, _>>()?, Vec::new());
    encode_data_batch(loader.next_offset(), 1, WALL_CLOCK_TIME, values, &mut batch)?;
    loader.load_batches(&batch)?;
    Ok(loader.publish().ok_or("nothing new")?)
}

/// A multi-threaded broker has a lock for each log, one for `replication` and one for `cache`, and
/// acquires them in that order.
struct Broker {
    id: i32,
    image: ClusterImage,
    logs: BTreeMap<TopicIdPartition, (PartitionLog, Storage)>,
    replication: Replication,
    /// The fetch sessions of followers and consumers.
    cache: FetchCache,
    random: SeededRandom,
}

impl Broker {
    fn new(id: i32) -> Result<Self> {
        let mut replication = Replication::new(ReplicationConfig::default(), id, 0, NOW)?;
        replication.set_broker_epoch(BROKER_EPOCH);
        let cache =
            FetchCache::new(CacheConfig::default().with_change_tracking(ChangeTracking::On));
        let (image, logs, random) = (ClusterImage::new(), BTreeMap::new(), SeededRandom::new(1));
        Ok(Self { id, image, logs, replication, cache, random })
    }

    fn apply(&mut self, update: &ImageUpdate) -> Result {
        self.image = update.image().clone();
        for step in self.replication.apply(update, NOW) {
            match step {
                MetadataStep::DeleteStrayLogs => {
                    self.logs.retain(|id, _| !self.replication.is_stray(&self.image, *id));
                }
                MetadataStep::Remove { id, reason, .. } => {
                    let (mut log, _) = self.logs.remove(&id).ok_or("no log")?;
                    self.replication.remove(&mut log, reason);
                }
                MetadataStep::Open(change) => {
                    // For an existing log, call `PartitionLog::recover` here.
                    let (id, topic) = (change.id, change.topic.clone());
                    let partition = TopicPartition::new(topic, id.partition);
                    let mut log = PartitionLog::new(partition, ProducerConfig::default());
                    self.replication.open(change, &mut log, LeaderEpochs::new(), NOW)?;
                    self.logs.insert(id, (log, Storage::default()));
                }
                MetadataStep::Update(change) => {
                    let (log, _) = self.logs.get_mut(&change.id).ok_or("no log")?;
                    self.replication.update(change, log, NOW)?;
                }
                // This broker has no coordinators.
                MetadataStep::Resign { .. }
                | MetadataStep::Elect { .. }
                | MetadataStep::TopicsChanged(_) => {}
            }
        }
        self.execute_effects()
    }

    /// Appends one record with `acks=all`.
    fn produce(&mut self, request: RequestId, value: &str) -> Result {
        let records = encode_records(
            BatchHeader::new(WALL_CLOCK_TIME),
            [(&b""[..], Some(value.as_bytes()))],
        )?;
        let batch =
            LogValidator::default().validate(&records, 12, WALL_CLOCK_TIME, &mut |_, _| None)?;
        let (log, storage) = self.logs.get_mut(&FIRST_PARTITION).ok_or("no log")?;
        let append =
            self.replication.begin_append(log, Acks::All { request, timeout_ms: 30_000 })?;
        let appended = log.append(&batch, None, WALL_CLOCK_TIME, |batch| {
            storage.0.insert(batch.offsets().end - 1, batch.parts().concat());
            Ok(())
        })?;
        self.replication.appended(append, log, &appended, NOW)?;
        self.execute_effects()
    }

    /// The follower's side of one fetch.
    fn fetch_from(&mut self, leader: &mut Self) -> Result {
        let replication = &mut self.replication;
        let (mut fetch, request) =
            replica_fetch_request(replication, leader.id, FETCH_VERSION, NOW)
                .ok_or("none ready")?;
        let listed_count: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        print!("  broker {} lists {listed_count} partitions, ", self.id);
        let response = leader.serve(&request)?;
        if replica_fetch_response(replication, &mut fetch, &response, FETCH_VERSION) {
            for (id, records) in fetched_partitions(&response) {
                let Some((log, storage)) = self.logs.get_mut(&id) else { continue };
                if let Some(update) = replication.handle_fetched(&fetch, log, &records, NOW) {
                    println!("  the follower executes {:?}", update.operation());
                    let updated = log.update(update, storage, WALL_CLOCK_TIME);
                    replication.log_updated(updated, log, NOW).map_err(ErrorCode::name)?;
                }
            }
        }
        replication.finish_fetch(fetch, NOW);
        self.execute_effects()
    }

    /// The leader's side of one fetch. It neither waits for records nor limits their size.
    fn serve(&mut self, request: &FetchRequest) -> Result<FetchResponse> {
        let mut origin = fetch_origin(request, FETCH_VERSION);
        let sender = FetchSender { profile: origin.profile(), principal: 0 };
        let context = with_request(request, FETCH_VERSION, sender, |request| {
            self.cache.begin(request, &self.image, NOW)
        });
        let (mut reads, mut partitions) = (Vec::new(), Vec::new());
        for requested in self.cache.visit(&context) {
            let id = TopicIdPartition::new(requested.topic_id, requested.partition);
            let result = match self.logs.get_mut(&id) {
                Some((log, storage)) => {
                    let read = self.replication.read(log, &origin, &requested.params, NOW);
                    log.read(read, |offsets| storage.read(offsets))
                }
                None => FetchResult::failed(ErrorCode::NotLeaderOrFollower),
            };
            reads.push(result.session_read(requested.slot));
            let data = partition_data(id.partition, &result);
            partitions.push((id.topic_id, data.with_records(result.records.map(Into::into))));
        }
        self.replication.finish_read(&mut origin, NOW);
        println!("broker {} reads {}", self.id, reads.len());

        let top_level_fields = self.cache.finish(context, &mut reads, &mut self.random, NOW);
        let mut response = ResponseBuilder::of(FETCH_VERSION, &top_level_fields);
        for (read, (topic_id, data)) in reads.iter().zip(partitions) {
            if read.is_included() {
                response.push(topic_id, "", data);
            }
        }
        self.execute_effects()?;
        Ok(response.finish())
    }

    fn execute_effects(&mut self) -> Result {
        while let Some(effect) = self.replication.poll_effect() {
            match effect {
                // A real broker also completes delayed fetches, and checkpoints the leader epochs.
                ReplicationEffect::Changed(change) => change.mark(&mut self.cache, |_| {}),
                ReplicationEffect::ProduceResponse { request, error, .. } => {
                    println!("  write {} completes: {}", request.0, error.name());
                }
                // `main` decides when to fetch. A broker would start the request here.
                ReplicationEffect::Fetch { .. } => {}
                other => return Err(format!("this scenario causes no {other:?}").into()),
            }
        }
        Ok(())
    }
}

/// The batches of a partition, by their last offset.
#[derive(Debug, Default, PartialEq, Eq)]
struct Storage(BTreeMap<i64, Vec<u8>>);

impl Storage {
    fn read(&self, offsets: core::ops::Range<i64>) -> ReadRecords<Vec<u8>> {
        let (mut records, mut end_offset) = (Vec::new(), offsets.start);
        for (last_offset, batch) in self.0.range(offsets) {
            records.extend(batch);
            end_offset = last_offset + 1;
        }
        let size_bytes = records.len().try_into().unwrap_or(u32::MAX);
        ReadRecords { records, size_bytes, end_offset }
    }
}

impl LogStorage for Storage {
    fn append(&mut self, batch: &RecordBatch<'_>, _: &PartitionLog) -> Result<(), ErrorCode> {
        self.0.insert(batch.header().last_offset(), batch.bytes().to_vec());
        Ok(())
    }

    fn truncate(&mut self, end_offset: i64) -> Result<(), ErrorCode> {
        self.0.split_off(&end_offset);
        Ok(())
    }

    fn truncate_fully(&mut self, _: i64) -> Result<(), ErrorCode> {
        self.0.clear();
        Ok(())
    }

    /// No batch is ever deleted by retention, so a truncation can replay the log from its start.
    fn checkpoint(&mut self, _: i64) -> Option<Checkpoint> {
        None
    }

    fn read_from(
        &mut self,
        offset: i64,
        visit: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> Result<(), ErrorCode> {
        for (_, bytes) in self.0.range(offset..) {
            visit(&RecordBatch::read(bytes).map_err(|error| error.code())?);
        }
        Ok(())
    }
}

#[test]
fn the_example_runs() -> Result {
    main()
}

use core::error::Error;
use core::ops::Range;
use kafka_coordination::producer::{
    BatchDecision, BatchRejection, ClientBatch, PartitionProducers, ProducerConnection,
};
use kafka_coordination::{ErrorCode, Timestamp, WriteOutcome};

/// Your own log of one partition.
trait Log {
    fn is_leader(&self) -> bool;
    /// From the log start offset to the log end offset.
    fn offsets(&self) -> Range<i64>;
    /// Reads the storage, in whole batches. It also finds a write whose outcome was unknown,
    /// and moves the log end offset behind it.
    fn read_all(&mut self) -> impl Iterator<Item = std::io::Result<Vec<u8>>>;
    /// If the outcome is `Stored`, the log then ends at `end_offset`.
    fn append(&mut self, batches: &[u8], end_offset: i64) -> WriteOutcome;
}

/// Step 3.
fn load(
    log: &mut impl Log,
    producers: &mut PartitionProducers,
    now: Timestamp,
) -> Result<(), Box<dyn Error>> {
    let mut replay = producers.begin_load(log.offsets().start, now)?;
    for batches in log.read_all() {
        replay.push(&batches?)?;
    }
    Ok(producers.finish_load(replay, log.offsets().end)?)
}

/// Step 4, for one partition of a Produce request. The response has the first offset.
fn produce(
    connection: &mut ProducerConnection,
    topic: &str,
    index: i32,
    partition: Option<(&mut impl Log, &mut PartitionProducers)>,
    bytes: Vec<u8>,
    now: Timestamp,
) -> Result<Range<i64>, BatchRejection> {
    let batch = connection.check(topic, index, bytes)?;
    Ok(write_batch(batch, partition, now)?)
}

/// Step 5.
fn write_batch(
    batch: ClientBatch,
    partition: Option<(&mut impl Log, &mut PartitionProducers)>,
    now: Timestamp,
) -> Result<Range<i64>, ErrorCode> {
    let (log, producers) = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !log.is_leader() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if producers.needs_load()
        && let Err(error) = load(log, producers, now)
    {
        // `begin_write` then rejects the batch, and the client retries.
        eprintln!("a partition cannot be loaded: {error}");
    }
    match producers.begin_write(batch, log.offsets().end, now)? {
        BatchDecision::Write(write) => {
            let outcome = log.append(write.bytes(), write.offsets().end);
            producers.finish_write(write, outcome, now)
        }
        BatchDecision::Duplicate(offsets) => Ok(offsets),
        BatchDecision::Busy(_) => unreachable!("the lock is held through each write"),
    }
}

/// Stores what a follower has fetched.
fn replicate(
    log: &mut impl Log,
    producers: &mut PartitionProducers,
    fetched: Vec<u8>,
    now: Timestamp,
) -> Result<Range<i64>, Box<dyn Error>> {
    if producers.needs_load() {
        load(log, producers, now)?;
    }
    let write = producers.begin_replica_write(fetched, log.offsets().end, now)?;
    let outcome = log.append(write.bytes(), write.offsets().end);
    Ok(producers.finish_write(write, outcome, now)?)
}

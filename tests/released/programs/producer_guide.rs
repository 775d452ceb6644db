use kafka_coordination::producer::*;
use kafka_coordination::{ErrorCode, Timestamp};

/// Your own log of one partition.
trait Log {
    fn is_leader(&self) -> bool;
    fn end_offset(&self) -> i64;
    fn batches(&self) -> impl Iterator<Item = Vec<u8>>;
    /// An error means that the batch is certainly not in the log.
    fn write(&mut self, batch: &[u8]) -> Result<(), ErrorCode>;
}

/// Builds the state at the start, and again after each truncation.
fn load(log: &impl Log, now: Timestamp) -> Result<ProducerStates, ErrorCode> {
    // `Any` is safe because `produce` closes the connection for a missing partition.
    let config = ProducerConfig::recommended().with_first_sequence(FirstSequence::Any);
    let mut states = ProducerStates::new(config);
    for bytes in log.batches() {
        states.replay(&RecordBatch::read(&bytes)?.producer_batch()?, now)?;
    }
    // Retention may have deleted all batches.
    states.set_map_end_offset(log.end_offset());
    Ok(states)
}

/// With `acks=all`, a response waits until the high watermark has passed `last_offset`.
struct Stored {
    base_offset: i64,
    last_offset: i64,
}

/// What to do with a batch that has failed.
enum Failure {
    Respond(ErrorCode),
    CloseConnection,
}

impl From<RecordBatchError> for Failure {
    fn from(error: RecordBatchError) -> Self {
        Self::Respond(error.code())
    }
}

impl From<ProducerAppendError> for Failure {
    fn from(error: ProducerAppendError) -> Self {
        match error {
            ProducerAppendError::TooManyRefusals { .. } => Self::CloseConnection,
            _ => Self::Respond(error.code()),
        }
    }
}

/// Handles one partition of a Produce request. `partition` is `None` if it is missing, or loading.
fn produce(
    partition: Option<(&mut impl Log, &mut ProducerStates)>,
    bytes: &[u8],
    now: Timestamp,
) -> Result<Stored, Failure> {
    let records = RecordBatch::read(bytes)?;
    records.check_checksum()?;
    records.check_from_client()?;
    // Consumers would take it for a marker. `push` rejects it only if it has a producer id.
    if records.header().is_control {
        return Err(Failure::Respond(ErrorCode::InvalidRecord));
    }
    let Some((log, states)) = partition else {
        // No state could keep the producer's next batch from overtaking this one.
        if records.header().producer_id >= 0 {
            return Err(Failure::CloseConnection);
        }
        return Err(Failure::Respond(ErrorCode::UnknownTopicOrPartition));
    };
    let batch = records.producer_batch_at(log.end_offset())?;

    states.check_order(&batch, now)?;
    if !log.is_leader() {
        return Err(states.refuse(&batch, ErrorCode::NotLeaderOrFollower, now).into());
    }
    let mut append = states.append(Origin::Client);
    if let ProducerVerdict::Duplicate(it) = append.push(&batch)? {
        return Ok(Stored { base_offset: it.first_offset(), last_offset: it.last_offset });
    }

    // A batch begins with its base offset, which the checksum does not cover.
    let stored = [&batch.base_offset.to_be_bytes(), &bytes[8..]].concat();
    if let Err(code) = log.write(&stored) {
        return Err(states.refuse(&batch, code, now).into());
    }
    append.commit(now);
    Ok(Stored { base_offset: batch.base_offset, last_offset: batch.last_offset })
}

/// Stores a batch of the leader on a follower, which needs the state when it becomes the leader.
fn replicate(
    log: &mut impl Log,
    states: &mut ProducerStates,
    bytes: &[u8],
    now: Timestamp,
) -> Result<(), ErrorCode> {
    let mut append = states.append(Origin::Replication);
    // No batch of the leader counts as a duplicate.
    _ = append.push(&RecordBatch::read(bytes)?.producer_batch()?)?;
    log.write(bytes)?;
    append.commit(now);
    Ok(())
}

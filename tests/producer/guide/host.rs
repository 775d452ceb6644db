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
    let mut states = ProducerStates::new(ProducerConfig::recommended());
    for bytes in log.batches() {
        states.replay(&RecordBatch::read(&bytes)?.producer_batch()?, now)?;
    }
    // Retention may have deleted all batches.
    states.set_map_end_offset(log.end_offset());
    Ok(states)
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

/// Handles one partition of a Produce request. Returns the base offset for the response.
fn produce(
    log: &mut impl Log,
    states: &mut ProducerStates,
    bytes: &[u8],
    now: Timestamp,
) -> Result<i64, Failure> {
    let records = RecordBatch::read(bytes)?;
    records.check_checksum()?;
    records.check_from_client()?;
    let batch = records.producer_batch_at(log.end_offset())?;

    states.check_order(&batch, now)?;
    if !log.is_leader() {
        return Err(states.refuse(&batch, ErrorCode::NotLeaderOrFollower, now).into());
    }
    let mut append = states.append(Origin::Client);
    if let ProducerVerdict::Duplicate(original) = append.push(&batch)? {
        // With replicas and `acks=all`, first wait until `original.last_offset` is replicated.
        return Ok(original.first_offset());
    }

    // A batch begins with its base offset, which the checksum does not cover.
    let stored = [&batch.base_offset.to_be_bytes(), &bytes[8..]].concat();
    if let Err(code) = log.write(&stored) {
        return Err(states.refuse(&batch, code, now).into());
    }
    append.commit(now);
    Ok(batch.base_offset)
}

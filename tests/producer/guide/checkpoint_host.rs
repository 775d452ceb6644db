use kafka_coordination::producer::PartitionProducersError;

/// What checkpoints need of your log.
trait CheckpointedLog: Log {
    /// The high watermark, or without replicas the synced end offset.
    fn committed(&self) -> i64;
    /// Like `read_all`, from the batch that contains `offset` or from an earlier one.
    fn read_from(&mut self, offset: i64) -> impl Iterator<Item = std::io::Result<Vec<u8>>>;
    fn read_checkpoint(&mut self) -> std::io::Result<Option<Vec<u8>>>;
    /// Syncs the log, and then replaces or deletes the file, atomically and durably.
    fn write_checkpoint(&mut self, bytes: Option<&[u8]>) -> std::io::Result<()>;
    fn delete_below(&mut self, offset: i64) -> std::io::Result<()>;
}

/// Call this in place of `load`.
fn load_from_checkpoint(
    log: &mut impl CheckpointedLog,
    producers: &mut PartitionProducers,
    now: Timestamp,
) -> Result<(), Box<dyn Error>> {
    let Err(error) = load_tail(log, producers, now) else { return Ok(()) };
    // After any other error, the file may still be the only copy of some producers.
    let Some(PartitionProducersError::Checkpoint(_)) = error.downcast_ref() else {
        return Err(error);
    };
    eprintln!("the whole log is read: {error}");
    log.write_checkpoint(None)?;
    load_tail(log, producers, now)
}

fn load_tail(
    log: &mut impl CheckpointedLog,
    producers: &mut PartitionProducers,
    now: Timestamp,
) -> Result<(), Box<dyn Error>> {
    let mut replay = producers.begin_load(log.offsets().start, now)?;
    let from = match log.read_checkpoint()? {
        Some(bytes) => replay.restore(&bytes)?.min(log.offsets().end),
        None => log.offsets().start,
    };
    for batches in log.read_from(from) {
        replay.push(&batches?)?;
    }
    Ok(producers.finish_load(replay, log.offsets().end)?)
}

/// Call this every few minutes. Returns the offset up to which a new checkpoint covers the log.
fn store_checkpoint(
    log: &mut impl CheckpointedLog,
    producers: &mut PartitionProducers,
) -> std::io::Result<Option<i64>> {
    let Some((offset, bytes)) = producers.checkpoint(log.committed()) else { return Ok(None) };
    log.write_checkpoint(Some(&bytes))?;
    Ok(Some(offset))
}

/// Retention and `DeleteRecords` call this until the log starts at `offset`.
fn delete_records(
    log: &mut impl CheckpointedLog,
    producers: &mut PartitionProducers,
    offset: i64,
) -> std::io::Result<()> {
    // A load would forget the producers of deleted batches that no checkpoint covers.
    match store_checkpoint(log, producers)? {
        Some(covered) => log.delete_below(offset.min(covered)),
        None => Ok(()),
    }
}

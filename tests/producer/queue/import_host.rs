use core::error::Error;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, BatchWindow, CachedBatch, ProducerConfig, ProducerEntry, ProducerStates,
};

/// What your former code knows of a producer.
struct FormerProducer {
    id: i64,
    epoch: i16,
    /// Its last batches, the oldest first.
    batches: Vec<CachedBatch>,
    /// The first offset of its open transaction.
    transaction: Option<i64>,
}

/// Returns the first checkpoint of a synced log. `last` is the header of its last batch.
fn import(
    producers: Vec<FormerProducer>,
    last: &BatchHeader,
    now: Timestamp,
) -> Result<Vec<u8>, Box<dyn Error>> {
    let entries = producers.into_iter().map(|it| {
        let mut window = BatchWindow::default();
        it.batches.into_iter().for_each(|batch| window.push(batch));
        (it.id, ProducerEntry::new(it.epoch, -1, now, it.transaction, window))
    });
    let mut states = ProducerStates::with_producers(ProducerConfig::default(), entries, now)?;
    let end_offset = last.last_offset() + 1;
    states.set_map_end_offset(end_offset);
    Ok(states.checkpoint(last, end_offset).ok_or("the producers are not those of this log")?.1)
}

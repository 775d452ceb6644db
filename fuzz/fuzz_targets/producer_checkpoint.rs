//! Arbitrary bytes as producer checkpoints: a load takes memory only in proportion to the bytes, a
//! refused checkpoint changes nothing, all levels load the same producers, and these survive a round trip.
#![no_main]

use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, ExpiryTime, PartitionProducers, ProducerConfig, ProducerQueue, ProducerStates,
};
use libfuzzer_sys::fuzz_target;

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

fuzz_target!(|input: &[u8]| {
    check(input);
    // Prepend the format and a valid checksum, so that parsing reaches the rest.
    for format in [b"KPC1", b"KPC2"] {
        check(&[format, &crc32c::crc32c(input).to_be_bytes(), input].concat());
    }
});

fn new_states() -> ProducerStates {
    ProducerStates::new(ProducerConfig::default().with_expiry_time(ExpiryTime::Append))
}

/// A queue with its index, for a log that starts and ends at `end`.
fn load_queue(bytes: &[u8], end: i64) -> Option<ProducerQueue<()>> {
    let mut queue = ProducerQueue::new(1).with_transaction_index();
    let mut replay = queue.begin_load(end, NOW).unwrap();
    replay.restore(bytes).ok()?;
    queue.finish_load(replay, end).unwrap();
    queue.set_high_watermark(end);
    Some(queue)
}

fn check_queue(bytes: &[u8], end: i64, states: Option<&ProducerStates>) {
    let mut queue = None;
    let allocations = allocation_counter::measure(|| queue = load_queue(bytes, end));
    assert!(allocations.bytes_max <= 4_096 + 20 * bytes.len() as u64);
    let Some(mut queue) = queue else { return assert!(states.is_none()) };
    match states {
        Some(states) => assert!(queue.producers().unwrap().eq(states.producers())),
        None => assert!(bytes.starts_with(b"KPC2")),
    }
    let again = load_queue(&queue.checkpoint(0).unwrap().1, end).unwrap();
    assert!(again.producers().unwrap().eq(queue.producers().unwrap()));
    // A load that has read batches below the log's start has their entries too, which no fetch lists.
    assert_eq!(again.stats().aborted_transactions, queue.stats().aborted_transactions);
}

fn check(bytes: &[u8]) {
    // A log that starts directly behind the checkpoint needs no batch to match it.
    let last_offset = bytes.get(8..).and_then(<[u8]>::first_chunk).copied().map(i64::from_be_bytes);
    let end = last_offset.unwrap_or(0).saturating_add(1).max(0);
    let mut states = new_states();
    let mut rebuilt = None;
    let allocations = allocation_counter::measure(|| {
        rebuilt = states.rebuild(Some(bytes), end..end, |_| None, NOW).ok();
    });
    assert!(allocations.bytes_max <= 4_096 + 20 * bytes.len() as u64);

    check_queue(bytes, end, rebuilt.map(|_| &states));

    let mut producers = PartitionProducers::new(1);
    let mut replay = producers.begin_load(end, NOW).unwrap();
    assert_eq!(replay.restore(bytes).ok(), rebuilt);
    producers.finish_load(replay, end).unwrap();
    assert!(producers.producers().unwrap().eq(states.producers()));
    let exported = states.export();
    if rebuilt.is_none() {
        return assert_eq!(exported, new_states().export());
    }

    let imported = ProducerStates::import(states.config().clone(), &exported).unwrap();
    assert_eq!(imported.export(), exported);
    let last = BatchHeader { base_offset: end - 1, ..BatchHeader::new(NOW) };
    for (offset, again) in
        [states.checkpoint(&last, end), producers.checkpoint(end)].map(Option::unwrap)
    {
        let mut reloaded = new_states();
        assert_eq!(reloaded.rebuild(Some(&again), end..end, |_| None, NOW), Ok(offset));
        assert_eq!(reloaded.export(), exported);
    }
}

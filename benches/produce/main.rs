//! A client's batch from its bytes to its response, through `ProducerConnection` and `ProducerQueue`.
//!
//! `cargo bench --bench produce --features codecs`

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark, with small numbers"
)]

mod batches;
#[path = "../support/timing.rs"]
mod timing;

use batches::{HEADER, NOW, cycle};
use bytes::Bytes;
use kafka_coordination::codecs::Codecs;
use kafka_coordination::log::StreamCodec;
use kafka_coordination::producer::{
    LogValidator, ProduceOptions, ProducerConnection, ProducerEvent, ProducerQueue, RecordBatch,
};
use kafka_coordination::{Monotonic, TopicId, WriteOutcome};
use std::hint::black_box;
use timing::measure;

const AT: Monotonic = Monotonic::from_millis(0);
const OPTIONS: ProduceOptions<'_> =
    ProduceOptions { acks: -1, transactional_id: Some("id"), timeout_ms: 30_000 };

fn main() {
    let mut criterion = timing::criterion();
    let sizes: [(_, &[u32]); 7] = [
        ("uncompressed", &[1, 100, 1_000]),
        ("transactional", &[100]),
        ("lz4", &[1, 100, 1_000]),
        ("zstd", &[1, 100, 1_000]),
        ("headers", &[100]),
        ("large", &[10]),
        ("mixed", &[500]),
    ];
    for (kind, counts) in sizes {
        for &count in counts {
            let batches = cycle(kind, count);
            measure(&mut criterion, &format!("produce/{kind}/{count}"), produce(&batches));
            if matches!(kind, "lz4" | "zstd") {
                let name = format!("produce/{kind}, bare decompression/{count}");
                measure(&mut criterion, &name, decompress(&batches[0]));
            }
        }
    }
    criterion.final_summary();
}

/// Each call takes the next batch, in a request and a write of its own. After the last batch the
/// partition starts again.
fn produce(batches: &[Bytes]) -> impl FnMut() {
    let (mut connection, mut queue) = (ProducerConnection::new(), ProducerQueue::new(1));
    queue.set_leadership(Some(0));
    let (validator, mut codecs) = (LogValidator::default(), Codecs::default());
    let (mut next, mut end) = (batches.iter().enumerate().cycle(), 0);
    move || {
        let (index, bytes) = next.next().expect("a cycle");
        if index == 0 {
            end = 0;
            let replay = queue.begin_load(0, NOW).expect("no write");
            queue.finish_load(replay, 0).expect("an empty log");
        }
        let mut request = connection.begin_request(12).expect("no damage");
        // Like a part of a request's frame, the batch shares its buffer, so the write has a copy.
        let batch = request.check(TopicId::ZERO, Some("orders"), 0, black_box(bytes.clone()));
        let batch = batch.and_then(|it| it.validate_with(black_box(&validator), NOW, &mut codecs));
        assert!(queue.submit((), batch.expect("a valid batch"), &OPTIONS));
        loop {
            if let Some(write) = queue.next_write(end, usize::MAX, AT, NOW) {
                end = write.offsets().end;
                black_box(write.bytes());
                queue.finish_write(write, WriteOutcome::Stored, AT, NOW);
                queue.set_high_watermark(end);
            }
            match queue.next_event().expect("the batch does not wait") {
                ProducerEvent::Respond((), result) => {
                    return assert_eq!(result.expect("stored").offsets.end, end);
                }
                ProducerEvent::Verify(request) => queue.finish_verification(request, Ok(()), AT),
                _ => {}
            }
        }
    }
}

/// Decompresses the batch's records chunk by chunk, and reads none.
fn decompress(batch: &[u8]) -> impl FnMut() {
    let compression = RecordBatch::read(batch).expect("a batch").header().compression;
    let (codecs, mut chunk) = (Codecs::default(), Vec::new());
    move || {
        let mut decoder = codecs.decompress(compression, black_box(&batch[HEADER..]));
        while decoder(&mut chunk).expect("valid") {
            black_box(&mut chunk).clear();
        }
    }
}

//! Reads by offset: compared with a scan, from a cold cache, and of the old message formats.

use super::crash::NOW;
use super::leader::parse;
use crate::log::reader::read_unlocked;
use crate::log::{
    LastShutdown, Log, LogContext, Positions, compact, find_timestamp, read_blocking,
};
use crate::self_test::client::batch;
use crate::storage::disk::injection::{self, PageCache};
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::broker::IsolationLevel;
use kafka_coordination::log::BatchSummary;
use kafka_coordination::wire::dispatch::AvailableBytes;
use kafka_coordination::{ErrorCode, Random, TopicId, TopicIdPartition};
use rand_pcg::Pcg32;
use std::cell::Cell;
use std::num::NonZeroU32;
use std::ops::ControlFlow;
use std::sync::Mutex;
use std::{fs, io};

#[test]
fn reads_match_a_scan_in_memory_and_on_disk() {
    for seed in super::seed::seeds(1) {
        let mut random = Pcg32::new(seed, 0);
        let mut below = |bound: usize| {
            random.below(NonZeroU32::new(bound.try_into().unwrap()).unwrap()) as usize
        };
        let (directory, mut context) = (Directory::new("reads").unwrap(), LogContext::default());
        // A segment has more index entries than stay in memory.
        (context.config.topic.segment_bytes, context.config.topic.index_interval_bytes) =
            (150_000, 1);
        let open = |shutdown| Log::open_after(shutdown, &context, directory.path(), NOW).unwrap().0;
        let mut logs = [Log::in_memory(&context), open(LastShutdown::Unclean)];
        let mut model = Vec::new();
        for step in 0..2_000 {
            let records = batch(&vec![step; 1 + below(3)], below(60)).unwrap();
            let [offsets, _] = logs.each_mut().map(|it| it.produce(&records, NOW).unwrap().offsets);
            model.push((offsets, records.len()));
            if step % 700 == 699 {
                logs[1].shut_down().unwrap();
                logs[1] = open(LastShutdown::Clean);
            }
            let first = below(model.len());
            let last = first + below(model.len() - first);
            let (offsets, max_bytes) = (model[first].0.end - 1..model[last].0.end, below(20_000));
            let [memory, disk] =
                logs.each_ref().map(|log| log.read(offsets.clone(), max_bytes, true));
            // The page cache may have dropped the bytes.
            let (memory, is_cold) = (
                memory.unwrap(),
                disk.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock),
            );
            assert!(is_cold || memory == disk.unwrap(), "seed {seed}, step {step}");
            let segment_end =
                logs[0].local.segments.containing(offsets.start).unwrap().next_offset();
            let mut size = 0;
            let expected = model[first..=last].iter().take_while(|(offsets, len)| {
                size += len;
                offsets.end <= segment_end && (size <= max_bytes || size == *len)
            });
            let found = parse(&memory).map(|it| it.header().base_offset);
            assert!(found.eq(expected.map(|it| it.0.start)), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn only_a_read_without_the_lock_waits_for_the_disk() {
    let directory = Directory::new("cold").unwrap();
    let (mut log, _) = Log::open(&LogContext::default(), directory.path(), NOW).unwrap();
    log.produce(&batch(&[1], 100).unwrap(), NOW).unwrap();
    injection::PAGE_CACHE.set(PageCache::Empty);
    assert_eq!(log.read(0..1, 1_000, true).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    let expected = log.bytes();
    assert_eq!(read_blocking(&Mutex::new(log), 0..1, 1_000, true).unwrap(), expected);
    injection::clear();
}

#[test]
fn where_the_system_cannot_tell_only_recent_appends_are_read_under_the_lock() {
    let (directory, mut context) = (Directory::new("opaque").unwrap(), LogContext::default());
    context.config.topic.segment_bytes = 11 << 19;
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    for _ in 0..12 {
        log.produce(&batch(&[1], 900_000).unwrap(), NOW).unwrap();
    }
    assert_eq!(log.local.segments.active_base(), 6);
    injection::PAGE_CACHE.set(PageCache::Opaque);
    let read = |log: &Log, offset| {
        let read = log.read(offset..12, 1, true);
        read.map(|it| parse(&it).count()).map_err(|error| error.kind())
    };
    let would_block = Err(io::ErrorKind::WouldBlock);
    assert_eq!([5, 6, 11].map(|it| read(&log, it)), [would_block, would_block, Ok(1)]);
    (0..2).try_for_each(|_| log.release_if_idle()).unwrap();
    assert_eq!(read(&log, 11), would_block);
    assert_eq!(parse(&read_blocking(&Mutex::new(log), 5..12, 1, true).unwrap()).count(), 1);
    injection::clear();
}

/// To the read, the shortened file looks damaged.
#[test]
fn a_read_that_races_with_truncations_is_never_corrupt() {
    for (races, expected) in [(1, Ok(())), (usize::MAX, Err(ErrorCode::KafkaStorageError))] {
        let directory = Directory::new("racing").unwrap();
        let (mut log, _) = Log::open(&LogContext::default(), directory.path(), NOW).unwrap();
        let records = batch(&[1], 100).unwrap();
        for _ in 0..20 {
            log.produce(&records, NOW).unwrap();
        }
        let (log, raced) = (Mutex::new(log), Cell::new(0));
        let read = read_unlocked(&log, &(0..20), |view, _| {
            let is_racing = raced.get() < races;
            if is_racing {
                raced.set(raced.get() + 1);
                let end = view.active().unwrap().next_offset();
                lock(&log).local.truncate(end - 1, NOW).unwrap();
            }
            let read = view.for_each_batch(0, |_, _| Ok(ControlFlow::Continue(())));
            let code = read.as_ref().err().map(Log::read_error);
            assert_eq!(code, is_racing.then_some(ErrorCode::CorruptMessage));
            read
        });
        assert_eq!(read.map_err(|error| Log::read_error(&error)), expected);
    }
}

/// A message of format 0 or 1 without a key or a value.
pub(crate) fn old_message(magic: u8, offset: i64) -> Vec<u8> {
    let timestamp = if magic == 1 { &5_i64.to_be_bytes()[..] } else { &[] };
    let body = [&[magic, 0], timestamp, &[0xff; 8]].concat();
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    let length = u32::try_from(4 + body.len()).unwrap().to_be_bytes();
    [&offset.to_be_bytes()[..], &length, &crc.sum().to_be_bytes(), &body].concat()
}

#[test]
fn the_formats_0_and_1_are_recovered_and_served_but_not_decoded() {
    let (directory, mut context) = (Directory::new("formats").unwrap(), LogContext::default());
    (context.config.topic.compact, context.config.topic.segment_bytes) = (true, 100);
    let messages = [old_message(0, 0), old_message(1, 1), old_message(1, 2)].concat();
    let path = directory.path().join("00000000000000000000.log");
    fs::write(&path, &messages).unwrap();
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    assert_eq!(log.produce(&batch(&[9], 100).unwrap(), NOW).unwrap().offsets.start, 3);
    let log = Mutex::new(log);
    let read = read_blocking(&log, 0..4, 1_000, true).unwrap();
    let fetched = lock(&log).state.fetch_batches(0, IsolationLevel::ReadUncommitted, |_| read);
    assert_eq!(fetched.unwrap().records, messages);
    let found = find_timestamp(&log, Some(kafka_coordination::Timestamp::from_millis(0)));
    assert_eq!(found, Err(ErrorCode::UnsupportedForMessageFormat));
    let error = compact(&log, NOW).unwrap_err().to_string();
    assert!(error.contains(path.to_str().unwrap()), "{error}");
    assert!(error.contains("the old format 0") && !error.contains("damaged"), "{error}");
    assert!(!compact(&log, NOW).unwrap(), "the cleaner has stopped");
    assert_eq!(fs::read(path).unwrap(), messages);
}

/// As for a consumer in a cluster, the readable offsets end before the log does.
#[test]
fn the_size_up_to_a_rising_high_watermark_costs_a_header_for_each_batch() {
    let (directory, mut context) = (Directory::new("sizes").unwrap(), LogContext::default());
    context.config.topic.segment_bytes = 2 << 20;
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    let records = batch(&[1, 2], 500).unwrap();
    for _ in 0..1_002 {
        log.produce(&records, NOW).unwrap();
    }
    let (id, mut positions) = (TopicIdPartition::new(TopicId::ZERO, 0), Positions::default());
    injection::PAGE_CACHE.set(PageCache::Opaque);
    let before = injection::BYTES_READ.get();
    // One step is too long to follow.
    for batches in (1..=800).chain([800]).chain(900..=1_001) {
        let found = positions.available(id, &log, 3..2 + 2 * i64::try_from(batches).unwrap());
        let first_batch = records.len();
        assert_eq!(found, AvailableBytes { first_batch, total: batches * first_batch });
    }
    let read = injection::BYTES_READ.get() - before;
    assert!(read < 1_000 * records.len() / 10, "{read} bytes");
}

/// kafka-go's reader goes back to offset 1 after a response that has only empty batches.
#[test]
fn the_required_batch_of_a_read_has_records() {
    let (directory, mut context) = (Directory::new("empty").unwrap(), LogContext::default());
    context.config.topic.compact = true;
    let stored = |offset: i64| {
        let mut bytes = batch(&[1], 100).unwrap().to_vec();
        if offset < 4 {
            bytes.truncate(BatchSummary::HEADER_BYTES);
            // The length, and the number of records.
            bytes[8..12].copy_from_slice(&49_i32.to_be_bytes());
            bytes[57..].fill(0);
        }
        let checksum = crc32c::crc32c(&bytes[21..]);
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        // A single node has the leader epoch 0.
        bytes[12..16].fill(0);
        bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
        bytes
    };
    for base in [0, 2, 4] {
        let path = directory.path().join(format!("{base:020}.log"));
        fs::write(path, [stored(base), stored(base + 1)].concat()).unwrap();
    }
    let log = Mutex::new(Log::open(&context, directory.path(), NOW).unwrap().0);
    for (offsets, max_bytes, expected) in [(0..6, 1_000, 0..6), (1..6, 1, 1..5), (0..3, 1, 0..3)] {
        let read = read_blocking(&log, offsets, max_bytes, true).unwrap();
        assert_eq!(read, expected.flat_map(stored).collect::<Vec<_>>());
    }
}

//! Arbitrary objects with valid checksums, for the load of a whole broker: no panic, a load that fails has
//! changed nothing, and one that succeeds serves requests.
//!
//! An input is a list of edits to a small store, since random bytes would seldom get beyond a header.
#![no_main]

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/standalone/client.rs"]
mod client;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/standalone/coordinator_client.rs"]
mod coordinator_client;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/standalone/host.rs"]
mod host;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/standalone/topic_client.rs"]
mod topic_client;

use client::{FETCH, LIST_OFFSETS, MAX_TIMESTAMP, PRODUCE, batch, fetch, list_offsets, produce};
use coordinator_client::{OFFSET_FETCH, TRANSACTIONS, init_producer_id, offset_fetch};
use host::{Host, START_MS, Store};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::standalone::{BrokerConfig, BrokerError, Import};
use kafka_coordination::{Timestamp, TopicId, TopicPartition};
use std::sync::LazyLock;

/// Where the fields of an object's frame begin: the version, the checksum, the length, and the header.
const VERSION: usize = 4;
const CHECKSUM: usize = 6;
const LENGTH: usize = 10;
const HEADER: usize = 14;
/// Where the length of a batch ends, where its checksum begins, and what that covers.
const BATCH_LENGTH_END: usize = 12;
const BATCH_CHECKSUM: usize = 17;
const BATCH_CHECKED: usize = 21;
/// A store with more is valid, and only makes a run slow.
const MAX_PARTITIONS: usize = 1_000;

const NOW: Timestamp = Timestamp::from_millis(START_MS);

fn config() -> BrokerConfig {
    let mut config = host::config();
    config.compacts_topics = true;
    config
}

/// An import gives an object of the index with few batches.
fn imported() -> Store {
    let mut import = Import::new("cluster", 0, NOW);
    import.add_topic("imported", TopicId::from_u128(7), 1, []).unwrap();
    import.add_batches(&TopicPartition::new("imported", 0), &batch(&["i"])).unwrap();
    import.finish().unwrap().into_iter().collect()
}

/// Checkpoints, an index, and later writes, with transactions, offsets, compaction and each change of a topic.
static STORE: LazyLock<Store> = LazyLock::new(|| {
    let mut config = config();
    config.checkpoint_writes = 1;
    config.retention_check_interval_ms = 100;
    let mut host = Host::open(config, imported()).unwrap();
    host.add_topic("orders", 2, &[]);
    let eager =
        [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    host.add_topic("table", 1, &eager);
    for round in 0..4 {
        if round == 3 {
            host.config.checkpoint_writes = 1_000;
            host.reload();
        }
        let mut producer = host.start_producer(Some("id"));
        for commits in [false, true] {
            host.produce_as(producer, 0, "a").unwrap();
            host.end_transaction(&mut producer, commits);
        }
        host.store_offset("g", "orders", round);
        host.add_topic("other", 1, &[("retention.ms", "1000")]);
        host.grow_topic("other", 2);
        host.produce("other", 1, batch(&["b"])).unwrap();
        host.remove_records("orders", 0, round);
        host.remove_topic("other");
        for key in [b"k", b"k", b"l"] {
            let update = encode_records(BatchHeader::new(NOW), [(&key[..], Some(&b"v"[..]))]);
            host.produce("table", 0, update.unwrap().into()).unwrap();
        }
        host.advance(host.config.retention_check_interval_ms);
    }
    assert_eq!(host.read_committed("table", 0).len(), 2, "the table is compacted");
    assert!(host.store.keys().any(|it| it.starts_with("index/")));
    host.store
});

/// Gives the header of an object this length, and makes all its checksums right.
fn seal(object: &mut [u8], header_len: usize) {
    let (head, mut body) = object.split_at_mut(HEADER + header_len);
    head[LENGTH..HEADER].copy_from_slice(&u32::try_from(header_len).unwrap().to_be_bytes());
    while let Some(length) = body.first_chunk::<BATCH_LENGTH_END>().and_then(|it| it.last_chunk()) {
        let size = BATCH_LENGTH_END + u32::from_be_bytes(*length) as usize;
        if !(BATCH_CHECKED..=body.len()).contains(&size) {
            break;
        }
        let (batch, rest) = body.split_at_mut(size);
        let checksum = crc32c::crc32c(&batch[BATCH_CHECKED..]);
        batch[BATCH_CHECKSUM..BATCH_CHECKED].copy_from_slice(&checksum.to_be_bytes());
        body = rest;
    }
    // In version 1 the checksum covers the body too.
    let end = if object[VERSION..CHECKSUM] == [0, 1] { object.len() } else { HEADER + header_len };
    let checksum = crc32c::crc32c(&object[LENGTH..end]);
    object[CHECKSUM..LENGTH].copy_from_slice(&checksum.to_be_bytes());
}

/// An edit has the object, counted from the last, a version or 0, two bytes of a position, how many bytes
/// it removes there, how many it inserts, and those.
fn edit(store: &mut Store, input: &mut &[u8]) -> Option<()> {
    let &[index, version, high, low, removed, inserted] = input.split_off(..6)? else {
        return None;
    };
    let inserted = input.split_off(..input.len().min(inserted.into()))?;
    let index = usize::from(index) % store.len();
    let stored = store.values_mut().nth_back(index)?;
    let mut object = stored.to_vec();
    let mut header_len = u32::from_be_bytes(*object[LENGTH..].first_chunk()?) as usize;
    let start = usize::from(u16::from_be_bytes([high, low])) % (object.len() - HEADER + 1);
    let end = (object.len() - HEADER).min(start + usize::from(removed));
    object.splice(HEADER + start..HEADER + end, inserted.iter().copied());
    if start <= header_len {
        header_len = header_len.max(end) - (end - start) + inserted.len();
    }
    if (1..=3).contains(&version) {
        object[VERSION + 1] = version;
    }
    seal(&mut object, header_len);
    *stored = object.into();
    Some(())
}

/// Any response will do, and so will none yet.
fn send_requests(host: &mut Host) {
    let clients = [(); 9].map(|()| host.connect());
    host.send(clients[0], FETCH, fetch("orders", &[(0, 3), (1, 0)]).with_isolation_level(1));
    host.send(clients[1], LIST_OFFSETS, list_offsets("orders", 0, 0));
    host.send(clients[2], LIST_OFFSETS, list_offsets("orders", 0, MAX_TIMESTAMP));
    host.send(clients[3], OFFSET_FETCH, offset_fetch("g", "orders", 0));
    host.send(clients[4], TRANSACTIONS, init_producer_id(Some("id")));
    host.send(clients[5], PRODUCE, produce("orders", 0, batch(&["c"])));
    host.send(clients[6], topic_client::DELETE_TOPICS, topic_client::delete_topics("orders"));
    host.send(clients[7], FETCH, fetch("table", &[(0, 0)]));
    host.send(clients[8], FETCH, fetch("imported", &[(0, 0)]));
    host.advance(1_000_000);
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut store = STORE.clone();
    let mut input = input;
    while edit(&mut store, &mut input).is_some() {}
    let mut host = Host::unloaded(config(), store.clone());
    while !host.is_ready {
        match host.poll_once() {
            Ok(has_output) => assert!(has_output, "the load waits for nothing"),
            Err(BrokerError::Damaged { .. }) => {
                assert!(host.store == store, "a load that fails has changed the store");
                return;
            }
            Err(error) => panic!("{error}"),
        }
    }
    if host.broker.stats().partitions <= MAX_PARTITIONS {
        send_requests(&mut host);
    }
});

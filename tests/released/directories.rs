//! Directories that the broker and the controller of commit `0f22f80` wrote open whole.

use crate::nodes::wait_until;
use crate::program::{Client, Directory, Program, REPOSITORY, output};
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest, ProduceRequest};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::RecordBatchDecoder;
use std::fs::{self, File};
use std::path::Path;

/// The last version of Fetch and Produce that names topics by name.
const BY_NAME: i16 = 12;

const READ_COMMITTED: i8 = 1;

/// All of a partition, from its start.
pub(crate) fn fetch(client: &mut Client, topic: &str, partition: i32) -> PartitionData {
    fetch_from(client, topic, partition, 0)
}

/// Joins as many responses as it takes, since each has batches of one segment, as Kafka's do.
pub(crate) fn fetch_from(
    client: &mut Client,
    topic: &str,
    partition: i32,
    mut offset: i64,
) -> PartitionData {
    let (mut records, mut aborted) = (Vec::new(), Vec::new());
    loop {
        let mut data = fetch_once(client, topic, partition, offset);
        for transaction in data.aborted_transactions.take().unwrap_or_default() {
            if !aborted.contains(&transaction) {
                aborted.push(transaction);
            }
        }
        let batches = data.records.take().unwrap_or_default();
        let Some(last) = last_batch(batches.clone()) else {
            return data
                .with_records(Some(records.into()))
                .with_aborted_transactions(Some(aborted));
        };
        let last_offset_delta = i32::from_be_bytes(last[23..27].try_into().unwrap());
        offset = base_offset(&last) + i64::from(last_offset_delta) + 1;
        records.extend(batches);
    }
}

/// A batch is an offset, the length of what follows, and that.
fn last_batch(mut rest: Bytes) -> Option<Bytes> {
    let mut last = None;
    while !rest.is_empty() {
        let length = u32::from_be_bytes(rest[8..12].try_into().unwrap());
        last = Some(rest.split_to(12 + usize::try_from(length).unwrap()));
    }
    last
}

fn base_offset(batch: &[u8]) -> i64 {
    i64::from_be_bytes(batch[..8].try_into().unwrap())
}

fn fetch_once(client: &mut Client, topic: &str, partition: i32, offset: i64) -> PartitionData {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(i32::MAX);
    let topic = FetchTopic::default()
        .with_topic(StrBytes::from_string(topic.to_owned()).into())
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_bytes(i32::MAX)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(vec![topic]);
    let mut response = client.call(BY_NAME, &request);
    let data = response.responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, 0);
    data
}

/// The values that a consumer reads: none of control records, nor of transactions that were aborted.
pub(crate) fn values(data: &PartitionData) -> Vec<String> {
    let mut aborted: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let mut bytes = data.records.clone().unwrap_or_default();
    let batches = RecordBatchDecoder::decode_all(&mut bytes).unwrap();
    let mut values = Vec::new();
    for record in batches.into_iter().flat_map(|batch| batch.records) {
        let place = aborted.iter().position(|transaction| {
            transaction.producer_id.0 == record.producer_id
                && transaction.first_offset <= record.offset
        });
        match (place, record.control) {
            // The marker that ends the transaction.
            (Some(place), true) => drop(aborted.remove(place)),
            (None, false) => {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
            _ => {}
        }
    }
    values
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_broker_has_the_records_and_producers_of_the_released_one() {
    let directory = Directory::copy("broker");
    let mut broker = Program::start("broker", &directory, &["--listen", "127.0.0.1:0"]);
    let client = &mut broker.connect();

    for partition in [0, 1] {
        let expected = (0..20).map(|n| format!("plain-{}{}", 2 * n + partition, ".".repeat(100)));
        let found = fetch(client, "plain", partition);
        assert_eq!(values(&found), expected.collect::<Vec<_>>());
    }

    // The client of a transaction that was left open starts again, and aborts it.
    let id = StrBytes::from_static_str("left-open");
    let start = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.into()))
        .with_transaction_timeout_ms(60_000);
    let producer = loop {
        let producer = client.call(4, &start);
        if producer.error_code != kafka_coordination::ErrorCode::ConcurrentTransactions.code() {
            break producer;
        }
    };
    assert_eq!((producer.error_code, producer.producer_id.0), (0, 2));
    assert!(producer.producer_epoch > 0);
    let committed = [0, 2].map(|n| [0, 1, 2].map(|record| format!("transaction-{n}-{record}")));
    let mut expected = committed.concat();
    expected.push("behind-the-open-one".to_owned());
    assert_eq!(values(&fetch(client, "transacted", 0)), expected);
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_broker_knows_the_last_batch_of_a_released_producer() {
    let directory = Directory::copy("broker");
    let mut broker = Program::start("broker", &directory, &["--listen", "127.0.0.1:0"]);
    let client = &mut broker.connect();
    let before = fetch(client, "plain", 1);

    let last = last_batch(before.records.clone().unwrap()).unwrap();
    let offset = base_offset(&last);
    // Clients count from 0.
    let last = [&[0; 8], &last[8..]].concat();
    let data = PartitionProduceData::default().with_index(1).with_records(Some(last.into()));
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_static_str("plain").into())
        .with_partition_data(vec![data]);
    let retry =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(1_000).with_topic_data(vec![topic]);
    let answer = client.call(BY_NAME, &retry).responses.remove(0).partition_responses.remove(0);
    assert_eq!((answer.error_code, answer.base_offset), (0, offset));
    assert_eq!(fetch(client, "plain", 1).high_watermark, before.high_watermark);
}

/// Where the released broker has `transacted`.
const TRANSACTED: &str = "topics/5c1UdgHdGxYWaBq8JHDjog/0/00000000000000000000.log";

/// Leaves of the released broker's files what was there when it had decided to commit the third transaction, and had not
/// written its marker.
fn undo_third_commit(directory: &Directory, segment: &str) {
    let released = Path::new(REPOSITORY).join("tests/released/directories/broker");
    let journal = fs::read_to_string(released.join("transactions.journal")).unwrap();
    let before: String = journal.split_inclusive('\n').take(9).collect();
    assert!(before.trim_end().ends_with(r#""transactional_id":"committer"}"#));
    assert_eq!(before.matches("PrepareCommit").count(), 2);
    fs::write(directory.path().join("transactions.journal"), before).unwrap();
    // Three batches of 83 bytes are a transaction, and 78 bytes a marker.
    let log = fs::read(released.join(TRANSACTED)).unwrap();
    let segment = directory.path().join(segment);
    // The records are older than `segment.ms`, so an earlier start has put the marker into a new segment.
    for file in fs::read_dir(segment.parent().unwrap()).unwrap().map(Result::unwrap) {
        if file.path().file_stem().is_some_and(|it| it == "00000000000000000011") {
            fs::remove_file(file.path()).unwrap();
        }
    }
    fs::write(segment, &log[..3 * (3 * 83 + 78) - 78]).unwrap();
}

/// Starts a broker on the directory, which ends the transaction.
fn check_third_commit(directory: &Directory) {
    let mut broker = Program::start("broker", directory, &["--listen", "127.0.0.1:0"]);
    let mut client = broker.connect();
    // The marker counts once it is synced, which may be after the broker has begun to listen.
    wait_until("the marker is committed", || {
        fetch(&mut client, "transacted", 0).high_watermark == 12
    });
    let data = fetch(&mut client, "transacted", 0);
    let committed = [0, 2].map(|n| [0, 1, 2].map(|record| format!("transaction-{n}-{record}")));
    assert_eq!(values(&data), committed.concat());
    assert_eq!(data.last_stable_offset, 12);
    assert!(!directory.path().join("transactions.journal").exists());
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_commit_that_the_released_broker_has_decided_happens() {
    let directory = Directory::copy("broker");
    undo_third_commit(&directory, TRANSACTED);
    check_third_commit(&directory);

    // A broker that is killed while it takes over the transactions leaves both their journal and a part of their new log.
    let log = directory.path().join("__transaction_state-0/00000000000000000000.log");
    let first = fs::read(&log).unwrap();
    let length = u32::from_be_bytes(first[8..12].try_into().unwrap());
    for written in [0, 12 + usize::try_from(length).unwrap()] {
        undo_third_commit(&directory, "transacted-0/00000000000000000000.log");
        fs::write(&log, &first[..written]).unwrap();
        check_third_commit(&directory);
    }
}

/// Where the two released voters listened. Each knows of the other there.
const VOTERS: [&str; 2] = ["127.0.0.1:19493", "127.0.0.1:19494"];

/// The epoch in which a node says that somebody leads.
fn leading_epoch(line: &str) -> Option<i32> {
    line.strip_prefix("leader ")?.split_once(" in epoch ")?.1.parse().ok()
}

#[test]
fn two_controllers_lead_the_quorum_of_the_released_ones() {
    // Another run of this test may have the addresses.
    let lock = File::create(std::env::temp_dir().join("kafka-coordination-released")).unwrap();
    lock.lock().unwrap();
    let directories = [Directory::copy("controller/1"), Directory::copy("controller/2")];
    let mut nodes = [0, 1].map(|place| {
        let id = (place + 1).to_string();
        let arguments = ["--id", &id, "--listen", VOTERS[place]];
        Program::start("controller", &directories[place], &arguments)
    });
    let mut clients = nodes.each_mut().map(Program::connect);
    // They were in epoch 1. A leader says so when its first record is committed.
    for node in &mut nodes {
        let epoch = node.wait_for(|line| leading_epoch(line).filter(|epoch| *epoch > 1));
        assert!(epoch.is_some());
    }
    let status = output("controller", &["--status", &VOTERS.join(",")]);
    for directory in ["mq5PtYiBRHi4rjjTLvtmUA", "Cnysjm7vTZCiL-Jr0JXWKA"] {
        let is_voter = |line: &str| line.contains("voter") && line.contains(directory);
        assert!(status.lines().any(is_voter), "{status}");
    }

    // Four writers had appended 40 records each, which are in a log and in a snapshot.
    for client in &mut clients {
        let records = values(&fetch(client, "__cluster_metadata", 0));
        for writer in 0..4 {
            let prefix = format!("ec8409be6a196c25/{writer}/");
            let numbers = records.iter().filter_map(|record| record.strip_prefix(&prefix));
            let expected = (0..40).map(|number| number.to_string());
            assert_eq!(numbers.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
        assert_eq!(records.len(), 160);
    }
}

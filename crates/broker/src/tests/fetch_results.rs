//! What a fetch gets at a damaged batch, and under `fetch.max.bytes`.

use super::crash::Directory;
use super::error_codes::{CORRUPT_MESSAGE, KAFKA_STORAGE_ERROR};
use super::share_fetch::{Member, start};
use crate::args::Args;
use crate::self_test::client::{Client, TestTopic, batch};
use crate::storage::disk::injection::{self, Fault, PAGE_CACHE, PageCache};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use std::fs;

/// The error code and the size of the records.
async fn fetch(client: &mut Client, topic: &TestTopic, offset: i64) -> (i16, usize) {
    let partition =
        FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic =
        FetchTopic::default().with_topic_id(topic.id.into()).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_topics(vec![topic]);
    let response = client.call(13, &request).await.unwrap();
    let partition = &response.responses[0].partitions[0];
    (partition.error_code, partition.records.as_ref().map_or(0, Bytes::len))
}

/// Appends `count` batches, and returns the size of each.
async fn append(client: &mut Client, topic: &TestTopic, count: usize, value_bytes: usize) -> usize {
    let records = batch(&[1], value_bytes).unwrap();
    for _ in 0..count {
        assert_eq!(client.produce(topic, 0, records.clone()).await.unwrap().0, 0);
    }
    records.len()
}

/// Java's consumer throws `CORRUPT_MESSAGE`, and retries `KAFKA_STORAGE_ERROR` in silence.
#[tokio::test]
async fn a_damaged_batch_is_corrupt_and_a_failed_read_is_retriable() {
    let directory = Directory::new("damaged-fetch").unwrap();
    let (broker, mut client, topic) =
        start(&format!("--data-dir {}", directory.path().display())).await;
    let size = append(&mut client, &topic, 3, 10).await;
    let path = directory.path().join(format!("{}-0/00000000000000000000.log", &*topic.name));
    let intact = fs::read(&path).unwrap();
    for page_cache in [PageCache::Opaque, PageCache::Empty] {
        PAGE_CACHE.set(page_cache);
        for damaged in 0..3_u8 {
            let (mut bytes, start) = (intact.clone(), usize::from(damaged) * size);
            bytes[start + 8..start + 12].fill(0);
            fs::write(&path, bytes).unwrap();
            assert_eq!(fetch(&mut client, &topic, damaged.into()).await, (CORRUPT_MESSAGE, 0));
            if damaged > 0 {
                assert_eq!(fetch(&mut client, &topic, 0).await, (0, start));
            }
        }
    }
    fs::write(&path, &intact[..size - 1]).unwrap();
    assert_eq!(fetch(&mut client, &topic, 0).await, (CORRUPT_MESSAGE, 0));
    let topics = broker.broker.topics();
    let found = topics.partition(&topic.name, 0).unwrap().find_timestamp(None);
    assert_eq!(found.map_err(ErrorCode::code), Err(CORRUPT_MESSAGE));
    let mut member = Member::connect(client.address().unwrap(), "member", &topic).await;
    assert_eq!(member.send(600_000, None).await.error_code, CORRUPT_MESSAGE);

    fs::write(&path, &intact).unwrap();
    injection::schedule(Fault::ReadIo, 0, 1);
    assert_eq!(fetch(&mut client, &topic, 0).await, (KAFKA_STORAGE_ERROR, 0));
    injection::clear();
}

#[tokio::test]
async fn fetch_max_bytes_limits_a_response_apart_from_its_first_batch() {
    let (broker, mut client, topic) = start("--config fetch.max.bytes=1024").await;
    assert_eq!(broker.broker.args.static_config().ignored().count(), 0);
    let small = append(&mut client, &topic, 10, 230).await;
    let large = append(&mut client, &topic, 2, 2_000).await;
    let fitting = 1_024 / small * small;
    assert_eq!(fetch(&mut client, &topic, 0).await, (0, fitting));
    assert_eq!(fetch(&mut client, &topic, 10).await, (0, large));
    let mut member = Member::connect(broker.address, "member", &topic).await;
    assert_eq!(member.send(600_000, None).await.records.unwrap().len(), fitting);
}

/// Releases up to 0.1.10 have started with any value.
#[tokio::test]
async fn an_invalid_fetch_max_bytes_gets_a_warning_and_the_default() {
    let option = "--config fetch.max.bytes=1023";
    let warnings =
        Args::load(format!("broker --in-memory {option}").split(' ')).unwrap().startup_warnings();
    assert!(warnings.iter().any(|it| it.starts_with("fetch.max.bytes: expected")), "{warnings:?}");
    let (_broker, mut client, topic) = start(option).await;
    let size = append(&mut client, &topic, 10, 230).await;
    assert_eq!(fetch(&mut client, &topic, 0).await, (0, 10 * size));
}

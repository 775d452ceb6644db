//! What a fetch reads from the disk while it waits for `min_bytes`.

use super::crash::Directory;
use super::share_fetch::{Member, start};
use crate::self_test::client::{Client, TestTopic, batch};
use crate::storage::disk::injection::{BYTES_READ, PAGE_CACHE, PageCache};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use std::net::SocketAddr;

const APPENDS: usize = 1_000;
/// The read-ahead of a lookup.
const READ_AHEAD_BYTES: usize = 8 << 10;

/// Appends batches one by one while `fetch` waits for the given number of bytes. It returns the
/// size of its records.
async fn assert_reads_each_byte_once(
    name: &str,
    fetch: impl AsyncFnOnce(SocketAddr, &TestTopic, i32) -> usize,
) {
    let directory = Directory::new(name).unwrap();
    let (test_broker, mut client, topic) =
        start(&format!("--data-dir {}", directory.path().display())).await;
    let records = batch(&[1], 500).unwrap();
    let size = APPENDS * records.len();
    let append = async {
        for _ in 0..APPENDS {
            assert_eq!(client.produce(&topic, 0, records.clone()).await.unwrap().0, 0);
        }
    };
    // The result must not depend on what the page cache drops.
    PAGE_CACHE.set(PageCache::Opaque);
    let before = BYTES_READ.get();
    let fetch = fetch(test_broker.address, &topic, size.try_into().unwrap());
    assert_eq!(tokio::join!(fetch, append).0, size);
    let read = BYTES_READ.get() - before;
    assert!((size..=size * 11 / 10 + READ_AHEAD_BYTES).contains(&read), "{read} for {size} bytes");
}

#[tokio::test]
async fn a_fetch_reads_each_byte_once() {
    assert_reads_each_byte_once("waiting-fetch", async |address, topic, min_bytes| {
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic =
            FetchTopic::default().with_topic_id(topic.id.into()).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_min_bytes(min_bytes)
            .with_max_wait_ms(600_000)
            .with_topics(vec![topic]);
        let response = Client::connect(address).await.unwrap().call(13, &request).await.unwrap();
        response.responses[0].partitions[0].records.as_ref().unwrap().len()
    })
    .await;
}

#[tokio::test]
async fn a_share_fetch_reads_each_byte_once() {
    assert_reads_each_byte_once("waiting-share-fetch", async |address, topic, min_bytes| {
        let mut member = Member::connect(address, "member", topic).await;
        member.request.min_bytes = min_bytes;
        member.request.max_records = APPENDS.try_into().unwrap();
        member.send(600_000, None).await.records.unwrap().len()
    })
    .await;
}

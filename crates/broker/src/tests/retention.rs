//! Retention, compaction, `DeleteRecords` and `DescribeLogDirs`.

use super::client::{Client, Failure, TestTopic, batch};
use super::configs::create_with;
use super::error_codes::{
    INVALID_RECORD, OFFSET_OUT_OF_RANGE, POLICY_VIOLATION, UNKNOWN_TOPIC_OR_PARTITION,
};
use super::fetcher::Fetcher;
use super::{Checks, FETCH_VERSION_BY_ID, TestBroker};
use crate::scheduler;
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DescribeLogDirsRequest, DescribeTopicPartitionsRequest, FetchRequest,
};
use kafka_protocol::protocol::StrBytes;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    compaction(checks, test_broker, &mut client).await?;
    time_based_retention(checks, test_broker, &mut client).await?;
    delete_records(checks, &mut client).await?;
    describe_log_dirs(checks, &mut client).await?;
    pagination(checks, &mut client).await
}

/// The offsets and keys of all records in partition 0.
async fn keys(client: &mut Client, topic: &TestTopic) -> Result<Vec<(i64, Vec<u8>)>, Failure> {
    let mut found: Vec<(i64, Vec<u8>)> = Vec::new();
    loop {
        let offset = found.last().map_or(0, |(last, _)| last + 1);
        let more = keys_of_one_segment(client, topic, offset).await?;
        if more.is_empty() {
            return Ok(found);
        }
        found.extend(more);
    }
}

async fn keys_of_one_segment(
    client: &mut Client,
    topic: &TestTopic,
    offset: i64,
) -> Result<Vec<(i64, Vec<u8>)>, Failure> {
    let partition =
        FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let requested = FetchTopic::default()
        .with_topic(topic.name.clone().into())
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![requested]);
    let response = client.call(12, &request).await?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut found = Vec::new();
    for records in partitions.filter_map(|partition| partition.records.as_ref()) {
        let mut rest = &records[..];
        while !rest.is_empty() {
            let (batch, remaining) = RecordBatch::read_first(rest)?;
            for record in batch.records()? {
                let record = record?;
                let offset = batch.header().base_offset + i64::from(record.offset_delta);
                found.push((offset, record.key.unwrap_or_default().to_vec()));
            }
            rest = remaining;
        }
    }
    Ok(found)
}

/// Encodes a batch of one record with this key, as a producer sends it.
pub(super) fn keyed_batch(key: &[u8], timestamp: i64) -> Result<Bytes, Failure> {
    let header = BatchHeader::new(Timestamp::from_millis(timestamp));
    Ok(encode_records(header, [(key, Some(&b"value"[..]))])?.into())
}

async fn compaction(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    // The timestamps are more than `segment.ms` apart, so each record rolls a new segment.
    let overrides = [("cleanup.policy", "compact"), ("segment.ms", "1")];
    let topic = create_with(client, "compacted", &overrides).await?;
    let (error, _) = client.produce(&topic, 0, batch(&[1], 1)?).await?;
    checks.equal(error, INVALID_RECORD, "a compacted topic rejects a record without a key");
    for (index, key) in (0..).zip([b"a", b"b", b"a", b"b", b"a"]) {
        client.produce(&topic, 0, keyed_batch(key, 10 * index)?).await?;
    }
    scheduler::compact_logs(&test_broker.broker.topics());
    let expected = [(2, b"a".to_vec()), (3, b"b".to_vec()), (4, b"a".to_vec())];
    checks.equal(
        keys(client, &topic).await?,
        expected.to_vec(),
        "compaction keeps each key's latest value, and the active segment",
    );
    let (error, _) = delete(client, 2, &topic, 1).await?;
    checks.equal(error, POLICY_VIOLATION, "DeleteRecords is rejected on a compacted topic");
    Ok(())
}

async fn time_based_retention(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = create_with(client, "expired", &[("retention.ms", "60000")]).await?;
    client.produce(&topic, 0, keyed_batch(b"old", 1)?).await?;
    scheduler::enforce_retention(&test_broker.broker.topics());
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let response = fetcher.fetch(&[(&topic, 0, 0)]).await?;
    checks.equal(
        response.errors(),
        vec![(0, OFFSET_OUT_OF_RANGE)],
        "records are deleted after retention.ms",
    );
    let response = client.produce(&topic, 0, keyed_batch(b"old", 1)?).await?;
    checks.equal(response, (0, 1), "the log end offset is preserved");
    Ok(())
}

/// Sends `DeleteRecords`, and returns the error code and the low watermark.
pub(super) async fn delete(
    client: &mut Client,
    version: i16,
    topic: &TestTopic,
    offset: i64,
) -> Result<(i16, i64), Failure> {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let requested = DeleteRecordsTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![requested]);
    let response = client.call(version, &request).await?;
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let reply = partitions.next().ok_or("the response has no partition")?;
    Ok((reply.error_code, reply.low_watermark))
}

async fn delete_records(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let topic = client.create("deleted", 1).await?;
    for _ in 0..5 {
        client.produce(&topic, 0, keyed_batch(b"key", 1)?).await?;
    }
    for (version, offset) in (0..).zip([1, 3, 2]) {
        let response = delete(client, version, &topic, offset).await?;
        let low_watermark = offset.max(if version == 2 { 3 } else { 0 });
        let what = format_args!("DeleteRecords {version} deletes up to {offset}");
        checks.equal(response, (0, low_watermark), what);
    }
    let mut fetcher = Fetcher::connect(client.address()?, FETCH_VERSION_BY_ID).await?;
    for (offset, error, has_records) in [(2, OFFSET_OUT_OF_RANGE, false), (3, 0, true)] {
        let response = fetcher.fetch(&[(&topic, 0, offset)]).await?;
        let found = (response.errors(), response.partitions_with_records() == [0]);
        checks.equal(
            found,
            (vec![(0, error)], has_records),
            format_args!("a fetch at offset {offset} respects the log start offset"),
        );
    }
    checks.equal(
        delete(client, 2, &topic, 6).await?,
        (OFFSET_OUT_OF_RANGE, -1),
        "an offset past the end fails",
    );
    checks.equal(delete(client, 2, &topic, -1).await?, (0, 5), "-1 deletes all");
    let unknown = TestTopic { name: StrBytes::from_static_str("no-such"), ..topic };
    checks.equal(
        delete(client, 2, &unknown, 0).await?.0,
        UNKNOWN_TOPIC_OR_PARTITION,
        "an unknown topic fails",
    );
    Ok(())
}

async fn describe_log_dirs(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let topic = client.create("sized", 2).await?;
    let records = keyed_batch(b"key", 1)?;
    client.produce(&topic, 1, records.clone()).await?;
    let size = i64::try_from(records.len())?;
    let requested = DescribableLogDirTopic::default()
        .with_topic(topic.name.clone().into())
        // Partition 2 does not exist.
        .with_partitions(vec![0, 1, 2]);
    let one = DescribeLogDirsRequest::default().with_topics(Some(vec![requested]));
    let all = DescribeLogDirsRequest::default().with_topics(None);
    for version in 1..=4 {
        for request in [&one, &all] {
            let response = client.call(version, request).await?;
            let topics = response.results.iter().flat_map(|directory| &directory.topics);
            let partitions =
                topics.filter(|it| *it.name == topic.name).flat_map(|it| &it.partitions);
            let sizes: Vec<_> =
                partitions.map(|it| (it.partition_index, it.partition_size)).collect();
            let what = format_args!("DescribeLogDirs {version} has the size of each partition");
            checks.equal(sizes, vec![(0, 0), (1, size)], what);
        }
    }
    Ok(())
}

async fn pagination(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    client.create("paged-1", 3).await?;
    client.create("paged-2", 2).await?;
    let names = ["paged-2", "paged-0", "paged-1"].map(StrBytes::from_static_str);
    let topics = names.map(|name| TopicRequest::default().with_name(name.into()));
    let mut request = DescribeTopicPartitionsRequest::default()
        .with_topics(topics.to_vec())
        .with_response_partition_limit(2);
    let mut pages = Vec::new();
    loop {
        let response = client.call(0, &request).await?;
        let topics = response.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| it.partition_index).collect();
            let name = topic.name.as_ref().map(|name| name.to_string());
            (name.unwrap_or_default(), topic.error_code, partitions)
        });
        pages.push(topics.collect::<Vec<(String, i16, Vec<i32>)>>());
        let Some(next) = response.next_cursor.filter(|_| pages.len() < 9) else { break };
        request.cursor = Some(
            Cursor::default()
                .with_topic_name(next.topic_name)
                .with_partition_index(next.partition_index),
        );
    }
    let topic =
        |name: &str, error, partitions: &[i32]| (name.to_owned(), error, partitions.to_vec());
    let expected = vec![
        vec![topic("paged-0", UNKNOWN_TOPIC_OR_PARTITION, &[]), topic("paged-1", 0, &[0, 1])],
        vec![topic("paged-1", 0, &[2]), topic("paged-2", 0, &[0])],
        vec![topic("paged-2", 0, &[1])],
    ];
    checks.equal(pages, expected, "DescribeTopicPartitions resumes at its cursor");
    Ok(())
}

//! `Produce`, `ListOffsets` and `Fetch`: batch validation, offsets, and fetch size limits.

use super::client::{Client, Failure, TestTopic, batch, produce};
use super::error_codes::{
    CORRUPT_MESSAGE, INVALID_RECORD, MESSAGE_TOO_LARGE, NOT_LEADER_OR_FOLLOWER,
    OFFSET_OUT_OF_RANGE, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_ID,
    UNKNOWN_TOPIC_OR_PARTITION,
};
use super::fetcher::Fetcher;
use super::{Checks, FETCH_VERSION_BY_ID, TestBroker};
use bytes::{Bytes, BytesMut};
use kafka_coordination::TopicId;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::protocol::StrBytes;

pub(crate) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("records", 3).await?;
    appends(checks, &mut client, &topic).await?;
    invalid_batches(checks, &mut client, &topic).await?;
    list_offsets(checks, &mut client, &topic).await?;
    fetch_versions(checks, test_broker, &topic).await?;
    fetch_limits(checks, test_broker).await
}

async fn appends(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
) -> Result<(), Failure> {
    for (timestamps, expected) in [([10, 30, 20], 0), ([40, 60, 50], 3)] {
        let (error, offset) = client.produce(topic, 0, batch(&timestamps, 1)?).await?;
        checks.equal(
            (error, offset),
            (0, expected),
            format_args!("a batch is stored at offset {expected}"),
        );
    }
    let mut acks_0_client = Client::connect(client.address()?).await?;
    let request = produce(topic, 1, batch(&[1], 1)?).with_acks(0);
    acks_0_client.send(&super::client::encode(12, 1, &request)?).await?;
    let reply = acks_0_client.produce(topic, 1, batch(&[2], 1)?).await?;
    checks.equal(reply, (0, 1), "acks 0 stores a batch and gets no response");
    let request = produce(topic, 9, batch(&[1], 1)?).with_acks(0);
    acks_0_client.send(&super::client::encode(12, 1, &request)?).await?;
    checks
        .that(acks_0_client.receive().await?.is_none(), "acks 0 closes the connection on an error");
    for version in 3..=13 {
        let mut request = produce(topic, 2, batch(&[5], 1)?);
        for data in &mut request.topic_data {
            if version >= 13 {
                data.name = StrBytes::default().into();
                data.topic_id = topic.id.into();
            }
        }
        let response = client.call(version, &request).await?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let ok = partitions.next().is_some_and(|found| {
            found.error_code == 0 && found.base_offset == i64::from(version) - 3
        });
        checks.that(ok, format_args!("Produce {version} stores a batch"));
    }
    Ok(())
}

async fn invalid_batches(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let valid_batch = batch(&[1, 2], 10)?;
    let two_batches = Bytes::from([&*valid_batch, &*valid_batch].concat());
    let with_byte = |at: usize, to: u8| {
        let mut bytes = BytesMut::from(&*valid_batch);
        if let Some(byte) = bytes.get_mut(at) {
            *byte = to;
        }
        bytes.freeze()
    };
    let with_valid_crc = |at: usize, to: &[u8]| {
        let mut bytes = valid_batch.to_vec();
        if let Some(field) = bytes.get_mut(at..at + to.len()) {
            field.copy_from_slice(to);
        }
        let checksum = crc32c::crc32c(bytes.get(21..).unwrap_or_default());
        if let Some(field) = bytes.get_mut(17..21) {
            field.copy_from_slice(&checksum.to_be_bytes());
        }
        Bytes::from(bytes)
    };
    let excessive_length = (i32::try_from(valid_batch.len())?).to_be_bytes();
    for (what, records, expected) in [
        (
            "a wrong checksum",
            with_byte(20, valid_batch.get(20).map_or(0, |byte| byte ^ 1)),
            CORRUPT_MESSAGE,
        ),
        ("a changed byte", with_byte(valid_batch.len() - 1, 0xee), CORRUPT_MESSAGE),
        ("a truncated batch", valid_batch.slice(..valid_batch.len() - 1), CORRUPT_MESSAGE),
        ("a truncated header", valid_batch.slice(..60), CORRUPT_MESSAGE),
        ("a length beyond the end", with_valid_crc(8, &excessive_length), CORRUPT_MESSAGE),
        ("an old format", with_byte(16, 1), INVALID_RECORD),
        ("no batch", Bytes::new(), INVALID_RECORD),
        ("two batches", two_batches, INVALID_RECORD),
        ("a wrong record count", with_valid_crc(57, &3_i32.to_be_bytes()), INVALID_RECORD),
        ("a huge record count", with_valid_crc(57, &i32::MAX.to_be_bytes()), INVALID_RECORD),
        ("a control batch", with_valid_crc(21, &[0, 0x20]), INVALID_RECORD),
        (
            "a transactional batch",
            with_valid_crc(21, &[0, 0x10]),
            TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        ("a batch over the limit", batch(&[1], 1 << 20)?, MESSAGE_TOO_LARGE),
    ] {
        let (error, _) = client.produce(topic, 1, records).await?;
        checks.equal(error, expected, format_args!("{what} is rejected"));
    }
    let (error, _) = client.produce(topic, 3, valid_batch.clone()).await?;
    checks.equal(
        error,
        UNKNOWN_TOPIC_OR_PARTITION,
        "an unknown partition gets UNKNOWN_TOPIC_OR_PARTITION",
    );
    let mut by_id = produce(topic, 0, valid_batch);
    for data in &mut by_id.topic_data {
        data.name = StrBytes::default().into();
        data.topic_id = TopicId::from_u128(99).into();
    }
    let response = client.call(13, &by_id).await?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    checks.equal(
        partitions.next().map(|found| found.error_code),
        Some(UNKNOWN_TOPIC_ID),
        "an unknown topic id gets UNKNOWN_TOPIC_ID",
    );
    Ok(())
}

async fn list_offsets(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
) -> Result<(), Failure> {
    for (what, timestamp, expected) in [
        ("the latest offset", -1, (-1, 6)),
        ("the earliest offset", -2, (-1, 0)),
        ("the largest timestamp", -3, (60, 4)),
        ("a timestamp", 20, (30, 1)),
        ("a timestamp in a later batch", 45, (60, 4)),
        ("no offset for a timestamp after all records", 61, (-1, -1)),
    ] {
        let partition =
            ListOffsetsPartition::default().with_timestamp(timestamp).with_current_leader_epoch(-1);
        let requested = ListOffsetsTopic::default()
            .with_name(topic.name.clone().into())
            .with_partitions(vec![partition]);
        let request =
            ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![requested]);
        // Version 7 is the first that may ask for the largest timestamp.
        for version in if timestamp == -3 { 7 } else { 1 }..=10 {
            let response = client.call(version, &request).await?;
            let mut found = response.topics.iter().flat_map(|topic| &topic.partitions);
            let found = found.next().map(|found| (found.timestamp, found.offset));
            checks.equal(found, Some(expected), format_args!("ListOffsets {version} finds {what}"));
        }
    }
    Ok(())
}

async fn fetch_versions(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    for version in 4..=18 {
        let mut fetcher = Fetcher::connect(test_broker.address, version).await?;
        let reply = fetcher.fetch(&[(topic, 0, 0), (topic, 1, 0)]).await?;
        let ok = reply.error == 0
            && reply.partitions_with_records() == [0, 1]
            && (reply.session_id != 0) == (version >= 7);
        checks.that(ok, format_args!("Fetch {version} returns records"));
    }
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let reply = fetcher.fetch(&[(topic, 0, 6), (topic, 1, 7), (topic, 2, -1)]).await?;
    checks.equal(
        reply.errors(),
        vec![(0, 0), (1, OFFSET_OUT_OF_RANGE), (2, OFFSET_OUT_OF_RANGE)],
        "invalid offsets get OFFSET_OUT_OF_RANGE",
    );
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.replica_id = 2;
    let follower = fetcher.fetch(&[(topic, 0, 0)]).await?;
    checks.equal(
        follower.errors(),
        vec![(0, NOT_LEADER_OR_FOLLOWER)],
        "an unknown replica gets NOT_LEADER_OR_FOLLOWER",
    );
    Ok(())
}

async fn fetch_limits(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("limits", 3).await?;
    let records = batch(&[1], 1_000)?;
    for partition in [0, 0, 1, 2] {
        client.produce(&topic, partition, records.clone()).await?;
    }
    let size = records.len();
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.max_bytes = 1;
    let reply = fetcher.fetch(&[(&topic, 0, 0), (&topic, 1, 0), (&topic, 2, 0)]).await?;
    checks.equal(
        reply.partitions_with_records(),
        vec![0],
        "only the first batch may exceed max_bytes",
    );
    let first = reply.partitions.first().map(|partition| partition.record_bytes);
    checks.equal(first, Some(size), "the first batch is not truncated");
    let mut served = Vec::new();
    for _ in 0..3 {
        served.extend(fetcher.fetch(&[]).await?.partitions_with_records());
    }
    checks.equal(served, vec![0, 1, 2], "a small max_bytes serves partitions round-robin");
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.partition_max_bytes = i32::try_from(size)? + 1;
    let reply = fetcher.fetch(&[(&topic, 0, 0), (&topic, 1, 0)]).await?;
    let sizes: Vec<_> = reply.partitions.iter().map(|partition| partition.record_bytes).collect();
    checks.equal(sizes, vec![size, size], "partition_max_bytes is enforced");
    Ok(())
}

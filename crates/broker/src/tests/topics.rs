//! Topic administration, and topics that are created or deleted while they are in a fetch session.

use super::client::{Client, Failure, TestTopic, batch};
use super::error_codes::{
    INCONSISTENT_TOPIC_ID, INVALID_PARTITIONS, UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION,
};
use super::fetcher::Fetcher;
use super::{Checks, FETCH_VERSION_BY_ID, FETCH_VERSION_BY_NAME, TestBroker};
use crate::config::ConfigOverrides;
use crate::self_test::producers::{new_producer, nth_batch};
use kafka_coordination::{ErrorCode, TopicId};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    administration(checks, &mut client).await?;
    created_after_produce(checks, &mut client).await?;
    created_after_fetch(checks, test_broker, &mut client).await?;
    unknown_topic_id(checks, test_broker, &mut client).await?;
    recreated_by_id(checks, test_broker, &mut client).await?;
    recreated_by_name(checks, test_broker, &mut client).await?;
    partitions_added(checks, test_broker, &mut client).await
}

/// A producer's first batch comes before its topic, and the second one after it.
async fn created_after_produce(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let producer = new_producer(client).await?;
    let topic = TestTopic { id: TopicId::from_u128(1), name: "overtaken".into() };
    let mut errors = Vec::new();
    for index in [0, 1, 0, 1] {
        errors.push(client.produce(&topic, 0, nth_batch(producer, 0, index)?).await?.0);
        if errors.len() == 1 {
            client.create("overtaken", 1).await?;
        }
    }
    let expected = vec![UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NotEnoughReplicas.code(), 0, 0];
    checks.equal(errors, expected, "no batch overtakes one that came before its topic");
    Ok(())
}

async fn administration(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let topic = client.create("administered", 2).await?;
    for (what, name, partitions) in [
        ("an existing name", "administered", 1),
        ("a bad name", "a b", 1),
        ("a negative number of partitions", "negative", -2),
        ("too many partitions", "huge", i32::MAX),
    ] {
        checks.that(
            client.create(name, partitions).await.is_err(),
            format_args!("{what} is rejected"),
        );
    }
    let requested = MetadataRequestTopic::default().with_name(None).with_topic_id(topic.id.into());
    let by_id = MetadataRequest::default().with_topics(Some(vec![requested]));
    let response = client.call(13, &by_id).await?;
    let found = response.topics.first().ok_or("no topic")?;
    let ok = found.name.as_deref() == Some(&topic.name) && found.partitions.len() == 2;
    checks.that(ok, "Metadata finds a topic by its id");
    let with_empty_name = MetadataRequestTopic::default()
        .with_name(Some(StrBytes::default().into()))
        .with_topic_id(topic.id.into());
    let response = client
        .call(13, &MetadataRequest::default().with_topics(Some(vec![with_empty_name])))
        .await?;
    let found = response.topics.first().and_then(|found| found.name.as_deref());
    checks.equal(found, Some(&topic.name), "Metadata finds a topic by its id if the name is empty");
    delete(client, &topic).await?;
    let response = client.call(13, &by_id).await?;
    checks.equal(
        response.topics.first().map(|found| found.error_code),
        Some(UNKNOWN_TOPIC_ID),
        "a deleted topic's id gets UNKNOWN_TOPIC_ID",
    );

    let auto_created = StrBytes::from_static_str("auto");
    let requested = MetadataRequestTopic::default().with_name(Some(auto_created.into()));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![requested]))
        .with_allow_auto_topic_creation(false);
    for (may_create, expected) in [(false, UNKNOWN_TOPIC_OR_PARTITION), (true, 0)] {
        let request = request.clone().with_allow_auto_topic_creation(may_create);
        let response = client.call(13, &request).await?;
        let code = response.topics.first().map(|found| found.error_code);
        checks.equal(
            code,
            Some(expected),
            format_args!("a requested topic is created: {may_create}"),
        );
    }
    Ok(())
}

/// A topic is created after a session has requested it by name.
async fn created_after_fetch(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = TestTopic { id: TopicId::ZERO, name: StrBytes::from_static_str("late") };
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_NAME).await?;
    for round in ["first", "second"] {
        let response = fetcher.fetch(&[(&topic, 0, 0)]).await?;
        checks.equal(
            response.errors(),
            vec![(0, UNKNOWN_TOPIC_OR_PARTITION)],
            format_args!("the {round} fetch gets UNKNOWN_TOPIC_OR_PARTITION"),
        );
    }
    client.create("late", 1).await?;
    client.produce(&topic, 0, batch(&[1], 1)?).await?;
    let response = fetcher.fetch(&[]).await?;
    checks.equal(
        response.partitions_with_records(),
        vec![0],
        "the topic is served once it is created",
    );
    Ok(())
}

/// A topic id is known to the client before the broker has it in its metadata.
async fn unknown_topic_id(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic =
        TestTopic { id: TopicId::from_u128(0xfeed), name: StrBytes::from_static_str("unresolved") };
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let response = fetcher.fetch(&[(&topic, 0, 0)]).await?;
    let ok = response.error == 0
        && response.session_id > 0
        && response.errors() == [(0, UNKNOWN_TOPIC_ID)];
    checks.that(ok, "an unknown topic id gets UNKNOWN_TOPIC_ID, and a session");
    checks.equal(
        fetcher.fetch(&[]).await?.errors(),
        vec![(0, UNKNOWN_TOPIC_ID)],
        "the next fetch repeats the error",
    );
    let created = test_broker.broker.metadata_source.local().unwrap().create_topic_with_id(
        topic.id,
        &topic.name,
        1,
        ConfigOverrides::new(),
    );
    created.map_err(ErrorCode::name)?;
    client.produce(&topic, 0, batch(&[1], 1)?).await?;
    let response = fetcher.fetch(&[]).await?;
    checks.equal(
        response.partitions_with_records(),
        vec![0],
        "the topic is served once its id is known",
    );
    Ok(())
}

async fn recreated_by_id(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let old = client.create("again", 1).await?;
    let other = client.create("stays", 1).await?;
    client.produce(&old, 0, batch(&[1], 1)?).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.fetch(&[(&old, 0, 1), (&other, 0, 0)]).await?;
    fetcher.max_wait_ms = 10_000;
    let started = Instant::now();
    let (response, deleted) = tokio::join!(fetcher.fetch(&[]), async {
        sleep(Duration::from_millis(200)).await;
        delete(client, &old).await
    });
    deleted?;
    let ok = started.elapsed() < Duration::from_secs(5)
        && response?.errors() == [(0, UNKNOWN_TOPIC_OR_PARTITION)];
    checks.that(ok, "deleting a topic completes a delayed fetch");
    fetcher.max_wait_ms = 0;
    for round in ["reported", "reported again"] {
        checks.equal(
            fetcher.fetch(&[]).await?.errors(),
            vec![(0, UNKNOWN_TOPIC_OR_PARTITION)],
            format_args!("a deleted topic is {round}"),
        );
    }
    let new = client.create("again", 1).await?;
    client.produce(&new, 0, batch(&[1], 1)?).await?;
    checks.equal(
        fetcher.fetch(&[]).await?.errors(),
        vec![(0, INCONSISTENT_TOPIC_ID)],
        "a re-created topic gets INCONSISTENT_TOPIC_ID",
    );
    let response = fetcher.fetch_and_forget(&[(&new, 0, 0)], &[(&old, 0)]).await?;
    let ids: Vec<_> = response.partitions.iter().map(|partition| partition.topic_id).collect();
    checks.that(
        ids == [new.id] && response.partitions_with_records() == [0],
        "the topic is served under its new id",
    );
    Ok(())
}

async fn recreated_by_name(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("again-by-name", 1).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_NAME).await?;
    fetcher.fetch(&[(&topic, 0, 0)]).await?;
    delete(client, &topic).await?;
    checks.equal(
        fetcher.fetch(&[]).await?.errors(),
        vec![(0, UNKNOWN_TOPIC_OR_PARTITION)],
        "a deleted topic fetched by name gets UNKNOWN_TOPIC_OR_PARTITION",
    );
    let topic = client.create("again-by-name", 1).await?;
    client.produce(&topic, 0, batch(&[1], 1)?).await?;
    checks.equal(
        fetcher.fetch(&[]).await?.partitions_with_records(),
        vec![0],
        "the re-created topic is served",
    );
    Ok(())
}

async fn partitions_added(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("grown", 1).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let response = fetcher.fetch(&[(&topic, 0, 0), (&topic, 1, 0)]).await?;
    checks.equal(
        response.errors(),
        vec![(0, 0), (1, UNKNOWN_TOPIC_OR_PARTITION)],
        "a missing partition gets UNKNOWN_TOPIC_OR_PARTITION",
    );
    for (count, expected) in [(1, INVALID_PARTITIONS), (2, 0)] {
        let requested = CreatePartitionsTopic::default()
            .with_name(topic.name.clone().into())
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![requested]);
        let response = client.call(3, &request).await?;
        let code = response.results.first().map(|result| result.error_code);
        checks.equal(code, Some(expected), format_args!("CreatePartitions to {count}"));
    }
    checks.equal(fetcher.fetch(&[]).await?.errors(), vec![(1, 0)], "the new partition is served");
    Ok(())
}

pub(super) async fn delete(client: &mut Client, topic: &TestTopic) -> Result<(), Failure> {
    let requested = DeleteTopicState::default().with_name(None).with_topic_id(topic.id.into());
    let request = DeleteTopicsRequest::default().with_topics(vec![requested]);
    let response = client.call(6, &request).await?;
    match response.responses.first() {
        Some(deleted) if deleted.error_code == 0 => Ok(()),
        response => Err(format!("{} cannot be deleted: {response:?}", topic.name).into()),
    }
}

#[tokio::test]
async fn no_topic_is_deleted_unless_delete_topic_enable_allows_it() {
    for is_enabled in [false, true] {
        let config = vec![("delete.topic.enable".to_owned(), is_enabled.to_string())];
        let args = crate::args::Args { config, ..Default::default() };
        let (test_broker, _server) = TestBroker::start(args).await.unwrap();
        let mut client = Client::connect(test_broker.address).await.unwrap();
        let topic = client.create("t", 1).await.unwrap();
        let error = delete(&mut client, &topic).await.err().map(|it| it.to_string());
        assert_eq!(
            error.as_ref().is_some_and(|it| it.contains("error_code: 73")),
            !is_enabled,
            "{error:?}"
        );
        assert_eq!(test_broker.broker.topics().by_name("t").is_none(), is_enabled);
    }
}

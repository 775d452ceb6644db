//! Requests of admin clients and tools.

use super::{join, start, start_with, str_bytes};
use crate::args::{Args, Endpoint};
use crate::config::ConfigOverrides;
use crate::config::resource::{BROKER_LOGGER, TOPIC};
use crate::storage::{Metadata, Store, StoredTopic};
use crate::tests::configs::{create_with, describe_config};
use crate::tests::crash::Directory;
use crate::tests::error_codes::{
    INVALID_REGULAR_EXPRESSION, INVALID_REQUEST, INVALID_TOPIC_EXCEPTION, MISMATCHED_ENDPOINT_TYPE,
    SECURITY_DISABLED, UNKNOWN_TOPIC_OR_PARTITION, UNSUPPORTED_ENDPOINT_TYPE,
};
use kafka_coordination::TopicId;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeAclsRequest,
    DescribeClusterRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    DescribeProducersRequest, DescribeTopicPartitionsRequest, DescribeTransactionsRequest,
    FindCoordinatorRequest, ListTransactionsRequest, MetadataRequest, describe_producers_request,
};

#[tokio::test]
async fn describe_acls_reports_that_security_is_disabled() {
    let mut client = start().await;
    let match_all = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_operation(1)
        .with_permission_type(1);
    for version in 1..=3 {
        let response = client.call(version, &match_all).await.unwrap();
        assert_eq!((response.error_code, response.resources.len()), (SECURITY_DISABLED, 0));
    }
}

#[tokio::test]
async fn every_operation_is_authorized() {
    let mut client = start().await;
    client.create("topic", 1).await.unwrap();
    client.call(1, &join("group")).await.unwrap();
    for (is_requested, [group, topic, cluster]) in
        [(true, [3400, 3576, 8096]), (false, [i32::MIN; 3])]
    {
        let request = DescribeGroupsRequest::default().with_groups(vec![str_bytes("gone").into()]);
        let request = request.with_include_authorized_operations(is_requested);
        assert_eq!(client.call(5, &request).await.unwrap().groups[0].authorized_operations, group);
        let not_found = client.call(6, &request).await.unwrap();
        assert_eq!(not_found.groups[0].authorized_operations, i32::MIN);

        let request = ConsumerGroupDescribeRequest::default()
            .with_group_ids(vec![str_bytes("group").into()])
            .with_include_authorized_operations(is_requested);
        assert_eq!(client.call(1, &request).await.unwrap().groups[0].authorized_operations, group);

        let request = MetadataRequest::default()
            .with_topics(None)
            .with_include_topic_authorized_operations(is_requested)
            .with_include_cluster_authorized_operations(is_requested);
        let response = client.call(10, &request).await.unwrap();
        assert_eq!(response.topics[0].topic_authorized_operations, topic);
        assert_eq!(response.cluster_authorized_operations, cluster);

        let request = DescribeClusterRequest::default();
        let request = request.with_include_cluster_authorized_operations(is_requested);
        assert_eq!(client.call(0, &request).await.unwrap().cluster_authorized_operations, cluster);
    }
    let response = client.call(0, &DescribeTopicPartitionsRequest::default()).await.unwrap();
    assert_eq!(response.topics[0].topic_authorized_operations, 3576);
}

#[tokio::test]
async fn duplicate_entries_are_described_once() {
    let mut client = start().await;
    let topic = client.create("topic", 1).await.unwrap();
    let requested = describe_producers_request::TopicRequest::default()
        .with_name(topic.name.into())
        .with_partition_indexes(vec![0, 0]);
    let request = DescribeProducersRequest::default().with_topics(vec![requested; 2]);
    let response = client.call(0, &request).await.unwrap();
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    assert_eq!(partitions.map(|it| it.error_code).collect::<Vec<_>>(), [0]);

    let ids = vec![str_bytes("id").into(); 2];
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    assert_eq!(client.call(0, &request).await.unwrap().transaction_states.len(), 1);
}

#[tokio::test]
async fn delete_topics_rejects_a_topic_given_by_both_name_and_id() {
    let (test_broker, mut client) = start_with(Args::default()).await;
    let topic = client.create("topic", 1).await.unwrap();
    let by_name = DeleteTopicState::default().with_name(Some(topic.name.into()));
    let by_id = DeleteTopicState::default().with_name(None).with_topic_id(topic.id.into());
    let request = DeleteTopicsRequest::default().with_topics(vec![by_name, by_id]);
    let response = client.call(6, &request).await.unwrap();
    assert_eq!(
        response.responses.iter().map(|it| it.error_code).collect::<Vec<_>>(),
        [INVALID_REQUEST]
    );
    assert!(test_broker.broker.topics().by_id(topic.id).is_some());
}

#[tokio::test]
async fn invalid_metadata_requests_get_kafkas_errors() {
    let (_, mut client) = start_with(Args { auto_create: false, ..Args::default() }).await;
    let requested = MetadataRequestTopic::default().with_name(Some(str_bytes("a/b").into()));
    let request = MetadataRequest::default().with_topics(Some(vec![requested]));
    assert_eq!(
        client.call(12, &request).await.unwrap().topics[0].error_code,
        INVALID_TOPIC_EXCEPTION
    );

    for (endpoint_type, expected) in [(2, MISMATCHED_ENDPOINT_TYPE), (3, UNSUPPORTED_ENDPOINT_TYPE)]
    {
        let request = DescribeClusterRequest::default().with_endpoint_type(endpoint_type);
        assert_eq!(client.call(1, &request).await.unwrap().error_code, expected);
    }

    for (name, partition, expected) in [
        ("topic", 0, UNKNOWN_TOPIC_OR_PARTITION),
        ("topic", -1, INVALID_REQUEST),
        ("other", 0, INVALID_REQUEST),
    ] {
        let cursor = Cursor::default().with_topic_name(str_bytes(name).into());
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(vec![TopicRequest::default().with_name(str_bytes("topic").into())])
            .with_cursor(Some(cursor.with_partition_index(partition)));
        assert_eq!(client.call(0, &request).await.unwrap().topics[0].error_code, expected);
    }
}

#[tokio::test]
async fn patterns_have_the_syntax_of_re2j() {
    let mut client = start().await;
    client.call(3, &FindCoordinatorRequest::default().with_key_type(1)).await.unwrap();
    for (pattern, expected) in
        [(r"\Qa.b\E", 0), (r"[\w-.]+", 0), (r"\pL+", 0), ("a**", INVALID_REGULAR_EXPRESSION)]
    {
        let request = join(pattern).with_subscribed_topic_regex(Some(str_bytes(pattern)));
        assert_eq!(client.call(1, &request).await.unwrap().error_code, expected, "{pattern}");
        let request = ListTransactionsRequest::default()
            .with_transactional_id_pattern(Some(str_bytes(pattern)));
        assert_eq!(client.call(2, &request).await.unwrap().error_code, expected, "{pattern}");
    }
}

#[tokio::test]
async fn every_response_that_names_the_broker_has_the_advertised_address() {
    let advertised = Some(Endpoint { host: "kafka.example".to_owned(), port: 19_092 });
    let (_, mut client) = start_with(Args { advertised, ..Args::default() }).await;
    let metadata = client.call(12, &MetadataRequest::default()).await.unwrap().brokers.remove(0);
    let cluster =
        client.call(2, &DescribeClusterRequest::default()).await.unwrap().brokers.remove(0);
    let mut found = vec![(metadata.host, metadata.port), (cluster.host, cluster.port)];
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest::default().with_key_type(key_type);
        let single = client.call(3, &request).await.unwrap();
        let request = request.with_coordinator_keys(vec![str_bytes("key")]);
        let batched = client.call(6, &request).await.unwrap().coordinators.remove(0);
        found.extend([(single.host, single.port), (batched.host, batched.port)]);
    }
    assert_eq!(found, vec![(str_bytes("kafka.example"), 19_092); 6]);
}

/// Earlier releases accepted the value 0 for these configs, so a stored topic may have it.
#[tokio::test]
async fn a_stored_topic_opens_with_configs_that_are_now_rejected() {
    let directory = Directory::new("refused-configs").unwrap();
    let configs: ConfigOverrides = ["compression.gzip.level", "max.decompressed.message.bytes"]
        .map(|name| (name.to_owned(), "0".to_owned()))
        .into();
    let topic = StoredTopic { name: "old".to_owned(), partitions: 1, configs: configs.clone() };
    let store = Store::open(directory.path()).unwrap();
    let mut journal = Metadata::open(&store, "cluster".to_owned()).unwrap();
    journal.mark_layout(&store).unwrap();
    journal.put_topic(TopicId::from_u128(7), topic, &store).unwrap();
    drop((store, journal));

    let args = Args { data_dir: Some(directory.path().to_owned()), ..Args::default() };
    let (test_broker, _) = start_with(args).await;
    assert_eq!(test_broker.broker.topics().by_name("old").unwrap().config.overrides(), &configs);
}

#[tokio::test]
async fn a_validated_topic_has_an_id_and_its_configs_as_they_were_sent() {
    let config = CreatableTopicConfig::default()
        .with_name(str_bytes("retention.ms"))
        .with_value(Some(str_bytes(" 07")));
    let topic = CreatableTopic::default()
        .with_name(str_bytes("topic").into())
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![config]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_validate_only(true);
    let result = start().await.call(7, &request).await.unwrap().topics.remove(0);
    assert!(!result.topic_id.is_nil());
    let config = result.configs.iter().flatten().find(|it| &*it.name == "retention.ms");
    assert_eq!(config.unwrap().value.as_deref(), Some(" 07"));
}

#[tokio::test]
async fn the_internal_segment_size_is_described_if_it_is_set() {
    const KEY: &str = "internal.segment.bytes";
    let mut client = start().await;
    create_with(&mut client, "set", &[(KEY, "100")]).await.unwrap();
    client.create("unset", 1).await.unwrap();
    for (topic, expected) in [("set", Some(("100".to_owned(), 1))), ("unset", None)] {
        assert_eq!(describe_config(&mut client, 4, TOPIC, topic, KEY).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn the_broker_describes_that_it_has_no_loggers() {
    let (test_broker, mut client) = start_with(Args::default()).await;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER_LOGGER)
        .with_resource_name(str_bytes(&test_broker.broker.cache.node.id.to_string()));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let result = client.call(4, &request).await.unwrap().results.remove(0);
    assert_eq!((result.error_code, result.configs.len()), (0, 0));
}

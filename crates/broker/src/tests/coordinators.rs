//! Coordinators on several partitions of the internal topics, and their elections.

use super::TestBroker;
use super::client::{BatchProducer, Client, batch_from, produce};
use super::crash::Directory;
use super::transactional::TransactionalProducer;
use crate::args::Args;
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::{ErrorCode, partition_of};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{JoinGroupRequest, ListTransactionsRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Group ids and transactional ids, one for each of three partitions.
const COORDINATOR_KEYS: [&str; 3] = ["c", "a", "b"];
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

fn args_with_data_dir(directory: &Directory) -> Args {
    Args { data_dir: Some(directory.path().to_owned()), ..Args::default() }
}

/// Fetches the error code and the only committed offset of each group in `COORDINATOR_KEYS`.
async fn committed_offsets(client: &mut Client) -> Vec<(i16, Option<i64>)> {
    let group = OffsetFetchRequestGroup::default().with_topics(None);
    let groups = COORDINATOR_KEYS
        .map(|id| group.clone().with_group_id(StrBytes::from_static_str(id).into()));
    let request = OffsetFetchRequest::default().with_groups(groups.into());
    let groups = client.call(9, &request).await.unwrap().groups.into_iter();
    let groups = groups.map(|group| {
        let mut partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
        (group.error_code, partitions.next().map(|it| it.committed_offset))
    });
    groups.collect()
}

#[tokio::test]
async fn transactions_across_several_coordinator_partitions_survive_a_crash() {
    assert_eq!(COORDINATOR_KEYS.map(|id| partition_of(id, 3)), [0, 1, 2]);
    let directory = Directory::new("coordinators").unwrap();
    let (test_broker, _server) = TestBroker::start(args_with_data_dir(&directory)).await.unwrap();
    for topic in [OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC] {
        test_broker.broker.metadata_source.local().unwrap().create_topic(topic, 3).unwrap();
    }
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let topic = client.create("input", 1).await.unwrap();
    let mut producers = Vec::new();
    for (id, group, offset) in [("a", "c", 10), ("b", "a", 11), ("c", "b", 12)] {
        let producer = TransactionalProducer::init(test_broker.address, id, 600_000).await.unwrap();
        let mut producer = if id == "a" { producer } else { producer.with_transaction_v2() };
        assert_eq!(producer.commit_offset(group, &topic, offset).await.unwrap(), 0);
        producers.push(producer);
    }

    let crash_copy = directory.copy_as_if_crashed("coordinators-open").unwrap();
    let (test_broker, _server) = TestBroker::start(args_with_data_dir(&crash_copy)).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let listed = client.call(0, &ListTransactionsRequest::default()).await.unwrap();
    let listed = listed.transaction_states.iter().map(|it| it.transactional_id.as_str());
    assert_eq!(listed.collect::<Vec<_>>(), COORDINATOR_KEYS);
    assert_eq!(committed_offsets(&mut client).await, [(0, None); 3]);
    for (producer, is_commit) in producers.iter_mut().zip([true, false, true]) {
        producer.reconnect(test_broker.address).await.unwrap();
        assert_eq!(producer.end(is_commit).await.unwrap(), 0);
    }
    assert_eq!(committed_offsets(&mut client).await, [(0, Some(10)), (0, None), (0, Some(12))]);
}

#[tokio::test]
async fn a_resigning_coordinator_fails_pending_requests_and_reloads_on_election() {
    let args = Args { rebalance_delay_ms: 600_000, ..Args::default() };
    let (test_broker, _server) = TestBroker::start(args).await.unwrap();
    let broker = &test_broker.broker;
    broker.metadata_source.local().unwrap().create_topic(OFFSETS_TOPIC, 3).unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let topic = client.create("input", 1).await.unwrap();
    let mut producer =
        TransactionalProducer::init(test_broker.address, "t", 600_000).await.unwrap();
    for group in COORDINATOR_KEYS {
        assert_eq!(producer.commit_offset(group, &topic, 7).await.unwrap(), 0);
    }

    let join = JoinGroupRequest::default()
        .with_group_id(StrBytes::from_static_str("a").into())
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![JoinGroupRequestProtocol::default()]);
    let resign = async {
        while broker.group_and_session_stats().groups.members == 0 {
            sleep(POLL_INTERVAL).await;
        }
        broker.coordinators.resign(CoordinatorType::Group, 1, None);
    };
    let joined = timeout(TIMEOUT, async { tokio::join!(client.call(3, &join), resign).0 }).await;
    let not_coordinator = ErrorCode::NotCoordinator.code();
    assert_eq!(joined.unwrap().unwrap().error_code, not_coordinator);

    // The marker for partition 1 of the offsets topic is retried until it has a coordinator again.
    assert_eq!(producer.end(true).await.unwrap(), 0);
    assert_eq!(
        committed_offsets(&mut client).await,
        [(0, Some(7)), (not_coordinator, None), (0, Some(7))]
    );
    broker.coordinators.elect(CoordinatorType::Group, 1, 0);
    let loaded = async {
        while committed_offsets(&mut client).await != [(0, Some(7)); 3] {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TIMEOUT, loaded).await.unwrap();
}

#[tokio::test]
async fn the_partitions_of_one_produce_request_are_added_in_one_write() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut producer =
        TransactionalProducer::init(test_broker.address, "t", 600_000).await.unwrap();
    let topic = producer.client.create("output", 3).await.unwrap();
    let batch_producer =
        BatchProducer { id: producer.id, epoch: producer.epoch, sequence: 0, transactional: true };
    let mut request = produce(&topic, 0, batch_from(batch_producer, &[1], 10).unwrap());
    request.transactional_id = Some(StrBytes::from_static_str("t").into());
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.extend([1, 2].map(|index| partitions[0].clone().with_index(index)));

    let topics = test_broker.broker.topics();
    let end_offset =
        || topics.partition(TRANSACTION_STATE_TOPIC, 0).unwrap().with_log(|log| log.end_offset());
    let before = end_offset();
    // Before `Produce` version 12, the client has to send `AddPartitionsToTxn` itself.
    for (version, error, written) in
        [(11, ErrorCode::TransactionAbortable, 0), (12, ErrorCode::None, 1)]
    {
        let response = producer.client.call(version, &request).await.unwrap();
        let codes = response.responses[0].partition_responses.iter().map(|it| it.error_code);
        assert_eq!(codes.collect::<Vec<_>>(), [error.code(); 3]);
        assert_eq!(end_offset() - before, written);
    }
}

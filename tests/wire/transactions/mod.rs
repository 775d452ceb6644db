//! Transaction requests and responses, compared with the bytes that Apache Kafka 4.4.0 encodes.
//!
//! `kafka.txt` has a request and a response of each API at each version: the kind, API key,
//! version, and the message in hex, header included. `Transactions.java` writes the file; run it as
//! `../altered/README.md` describes.

use bytes::BytesMut;
use kafka_coordination::producer::ProducerIdBlock;
use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, EntryChange, InitProducerId, MarkId, MarkOutcome,
    PartitionChange, ProducerKey, TopicPartitions, TransactionConfig, TransactionCoordinator,
    TransactionEffect, TransactionEntry, TransactionEnv, TransactionError, TransactionMarker,
    TransactionState, encode_transaction_key, encode_transaction_value,
};
use kafka_coordination::wire::transaction::{
    AddPartitionsReply, AddedPartitions, ListFilters, MarkerBatch, add_offsets_response,
    add_partitions_request, add_partitions_results, added_partitions, allocate_producer_ids,
    allocate_producer_ids_response, allocated_producer_ids, end_transaction,
    end_transaction_response, init_producer_id, init_producer_id_response, markers,
    markers_response, transaction_state, with_add_offsets,
};
use kafka_coordination::wire::{decode_response, encode_request};
use kafka_coordination::{
    ErrorCode, Monotonic, Timestamp, TopicName, TopicPartition, TransactionVersion,
};
use kafka_protocol::messages::{
    DescribeTransactionsResponse, InitProducerIdRequest, RequestHeader, RequestKind, ResponseKind,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::kafka_bytes::{self, encoded, messages};

const KAFKA_VECTORS: &str = include_str!("kafka.txt");

const TRANSACTIONAL_ID: &str = "payments-0";
const PRODUCER: ProducerKey = ProducerKey::new(4_000, 5);
const OTHER_PRODUCER: ProducerKey = ProducerKey::new(4_001, 5);
/// The producer id and epoch after the next `EndTxn`.
const BUMPED_PRODUCER: ProducerKey = ProducerKey::new(4_000, 6);

fn kafka_request(key: i16, version: i16) -> RequestKind {
    kafka_bytes::request(KAFKA_VECTORS, key, version)
}

fn orders() -> TopicName {
    TopicName::from("orders")
}

/// The markers that a coordinator sends after it has loaded a prepared transaction.
fn pending_markers(
    producer: ProducerKey,
    state: TransactionState,
    version: TransactionVersion,
    coordinator_epoch: i32,
    partitions: &[i32],
) -> Vec<(MarkId, TransactionMarker, TopicPartition)> {
    let now = Timestamp::from_millis(1_000);
    let mut entry = TransactionEntry::new(producer.id, 60_000, now);
    entry.values.producer_epoch = producer.epoch;
    entry.values.state = state;
    entry.values.client_version = version;
    entry.partitions = partitions.iter().map(|&it| TopicPartition::new("orders", it)).collect();
    let (mut key, mut value) = (Vec::new(), Vec::new());
    encode_transaction_key(TRANSACTIONAL_ID, &mut key);
    let change = EntryChange { values: entry.values, partitions: PartitionChange::Keep };
    encode_transaction_value(&entry, &change, TransactionVersion::V2, &mut value);

    let mut coordinator =
        TransactionCoordinator::new(TransactionConfig::default(), coordinator_epoch);
    coordinator.replay(&key, Some(&value)).unwrap();
    coordinator.loaded_at(
        0,
        0,
        &mut TransactionEnv {
            now: Monotonic::from_millis(0),
            time: now,
            transaction_version: TransactionVersion::V2,
            producer_id: &mut None,
        },
    );
    let mut pending_markers = Vec::new();
    while let Some(effect) = coordinator.poll_effect() {
        let TransactionEffect::Mark { mark, marker, partition } = effect else { panic!() };
        pending_markers.push((mark, marker, partition));
    }
    pending_markers
}

/// The markers of `kafka.txt`, which come from two coordinators.
fn batch() -> MarkerBatch<&'static str> {
    let (commit, abort) = (TransactionState::PrepareCommit, TransactionState::PrepareAbort);
    let mut batch = MarkerBatch::new();
    for (mark, marker, partition) in
        pending_markers(PRODUCER, commit, TransactionVersion::V2, 3, &[0, 1])
    {
        batch.push("one", mark, marker, partition);
    }
    for (mark, marker, partition) in
        pending_markers(OTHER_PRODUCER, abort, TransactionVersion::V0, 9, &[1])
    {
        batch.push("other", mark, marker, partition);
    }
    batch
}

#[test]
fn client_requests_decode_to_what_kafka_has_written() {
    for version in 0..=5 {
        let RequestKind::InitProducerId(request) = kafka_request(22, version) else { panic!() };
        let init = InitProducerId {
            transactional_id: TRANSACTIONAL_ID,
            timeout_ms: 60_000,
            enable_two_phase_commit: false,
            keep_prepared: false,
            expected: (version >= 3).then_some(PRODUCER),
        };
        assert_eq!(init_producer_id(&request), Ok(Some(init)));

        let RequestKind::EndTxn(request) = kafka_request(26, version) else { panic!() };
        let client_version =
            if version >= 5 { TransactionVersion::V2 } else { TransactionVersion::V0 };
        let end = EndTransaction {
            transactional_id: TRANSACTIONAL_ID,
            producer: PRODUCER,
            commit: true,
            client_version,
        };
        assert_eq!(end_transaction(&request, version), end);
    }
    for version in 0..=4 {
        let RequestKind::AddOffsetsToTxn(request) = kafka_request(25, version) else { panic!() };
        let topic = &TopicName::from("__consumer_offsets");
        with_add_offsets(&request, topic, 50, |add| {
            // Java's hash of "billing" is -109829509.
            let partitions = &[TopicPartitions { topic, partitions: &[9] }];
            let client_version = TransactionVersion::V0;
            let expected = AddPartitions {
                transactional_id: TRANSACTIONAL_ID,
                producer: PRODUCER,
                partitions,
                client_version,
            };
            assert_eq!(*add, expected);
        });
    }
}

#[test]
fn init_producer_id_needs_both_producer_id_and_epoch_or_neither() {
    let request = |id: i64, epoch| {
        InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
    };
    for (id, epoch) in [(-1, 5), (4_000, -1)] {
        let error = init_producer_id(&request(id, epoch)).unwrap_err();
        assert_eq!(error, TransactionError::HalfProducer { received: ProducerKey::new(id, epoch) });
        assert_eq!(error.code(), ErrorCode::InvalidRequest);
    }
    // Without a transactional id, the client only wants a producer id.
    assert_eq!(init_producer_id(&request(-1, -1)), Ok(None));
}

/// Returns the topic names of a transaction, on a broker where every partition exists.
fn checked_topic_names(added: &AddedPartitions<'_>) -> Vec<TopicName> {
    added.check(|topic, _| Ok(TopicName::from(topic))).unwrap()
}

#[test]
fn add_partitions_to_txn_is_batched_from_version_4() {
    let orders = orders();
    for version in 0..=5 {
        let RequestKind::AddPartitionsToTxn(request) = kafka_request(24, version) else { panic!() };
        let is_batched = version >= 4;
        let client_version =
            if is_batched { TransactionVersion::V2 } else { TransactionVersion::V0 };
        let mut expected = vec![(TRANSACTIONAL_ID, PRODUCER, false, vec![0, 1])];
        expected.extend(is_batched.then(|| ("payments-1", OTHER_PRODUCER, true, vec![1])));
        let added = added_partitions(&request, version);
        assert_eq!(added.len(), expected.len(), "v{version}");
        for (added, (id, producer, verify_only, partition_indexes)) in added.zip(expected) {
            let names = checked_topic_names(&added);
            let partitions = added.partitions(&names);
            let expected = AddPartitions {
                transactional_id: id,
                producer,
                partitions: &[TopicPartitions { topic: &orders, partitions: &partition_indexes }],
                client_version,
            };
            assert_eq!(added.request(&partitions), expected);
            assert_eq!((added.transactional_id(), added.verify_only()), (id, verify_only));
        }
    }
}

#[test]
fn no_partition_is_added_if_one_is_unknown() {
    let RequestKind::AddPartitionsToTxn(request) = kafka_request(24, 0) else { panic!() };
    let added = added_partitions(&request, 0).next().unwrap();
    let errors = added.check(|topic, partition| {
        if partition == 0 { Ok(topic.into()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
    });
    let expected = [ErrorCode::OperationNotAttempted, ErrorCode::UnknownTopicOrPartition];
    assert_eq!(errors, Err(expected.to_vec()));
}

#[test]
fn inter_broker_requests_equal_kafkas() {
    let mut count = 0;
    for (key, version, bytes) in messages(KAFKA_VECTORS, "request") {
        let orders = orders();
        let request = match key {
            24 if version >= 4 => {
                let client_version = TransactionVersion::V2;
                let add = |transactional_id, producer, partitions| AddPartitions {
                    transactional_id,
                    producer,
                    partitions,
                    client_version,
                };
                let one = [TopicPartitions { topic: &orders, partitions: &[0, 1] }];
                let other = [TopicPartitions { topic: &orders, partitions: &[1] }];
                RequestKind::AddPartitionsToTxn(add_partitions_request([
                    (add(TRANSACTIONAL_ID, PRODUCER, &one), false),
                    (add("payments-1", OTHER_PRODUCER, &other), true),
                ]))
            }
            27 => RequestKind::WriteTxnMarkers(batch().request()),
            67 => RequestKind::AllocateProducerIds(allocate_producer_ids(3, 40)),
            _ => continue,
        };
        let header = RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(7)
            .with_client_id(Some(StrBytes::from_static_str("c")));
        let mut out = BytesMut::new();
        encode_request(&header, &request, &mut out).unwrap();
        assert_eq!(out, bytes, "{key} v{version}");
        count += 1;
    }
    assert_eq!(count, 5);
}

#[test]
fn responses_equal_kafkas() {
    let concurrent = Err(ErrorCode::ConcurrentTransactions);
    for (key, version, bytes) in messages(KAFKA_VECTORS, "response") {
        let response = match kafka_request(key, version) {
            RequestKind::InitProducerId(_) => {
                init_producer_id_response(Ok(BUMPED_PRODUCER), version).into()
            }
            RequestKind::AddPartitionsToTxn(request) => {
                let mut reply = AddPartitionsReply::new(&request, version);
                if version < 4 {
                    reply.answer(0, concurrent);
                } else {
                    reply.answer_each(1, [Err(ErrorCode::TransactionAbortable)]);
                    assert!(!reply.is_complete());
                    reply.answer(0, Ok(()));
                }
                // Only the first result is used.
                reply.answer(0, Err(ErrorCode::NotCoordinator));
                assert!(reply.is_complete());
                reply.finish().into()
            }
            RequestKind::AddOffsetsToTxn(_) => {
                add_offsets_response(Err(ErrorCode::NotCoordinator), version).into()
            }
            RequestKind::EndTxn(_) => {
                end_transaction_response(Ok((version >= 5).then_some(BUMPED_PRODUCER)), version)
                    .into()
            }
            RequestKind::WriteTxnMarkers(_) => markers_response([
                (4_001, "orders", 1, Ok(())),
                (4_000, "orders", 0, Err(ErrorCode::NotLeaderOrFollower)),
            ])
            .into(),
            RequestKind::DescribeTransactions(request) => {
                let mut entry = TransactionEntry::new(4_000, 60_000, Timestamp::from_millis(2_000));
                entry.values.producer_epoch = 5;
                entry.values.state = TransactionState::Ongoing;
                entry.values.started = Timestamp::from_millis(1_000);
                entry.partitions = [0, 1].map(|it| TopicPartition::new("orders", it)).into();
                let states = request.transactional_ids.iter().map(|id| {
                    let is_known = id.as_str() == TRANSACTIONAL_ID;
                    let entry = is_known.then_some(&entry);
                    transaction_state(id, entry.ok_or(ErrorCode::TransactionalIdNotFound))
                });
                let response = DescribeTransactionsResponse::default();
                response.with_transaction_states(states.collect()).into()
            }
            RequestKind::ListTransactions(request) => {
                let filters = ListFilters::new(&request);
                filters.response([(TRANSACTIONAL_ID, PRODUCER, TransactionState::Ongoing)]).into()
            }
            RequestKind::AllocateProducerIds(_) => {
                allocate_producer_ids_response(Ok(ProducerIdBlock::new(5_000, 1_000).unwrap()))
                    .into()
            }
            other => panic!("{other:?}"),
        };
        let response: ResponseKind = response;
        assert_eq!(encoded(key, version, &response), bytes, "{key} v{version}");
    }
}

#[test]
fn old_clients_receive_invalid_producer_epoch() {
    let fenced = ErrorCode::ProducerFenced;
    let (old, new) = (ErrorCode::InvalidProducerEpoch.code(), fenced.code());
    for version in 0..=5 {
        let code = |min_version| if version < min_version { old } else { new };
        assert_eq!(init_producer_id_response(Err(fenced), version).error_code, code(4));
        assert_eq!(end_transaction_response(Err(fenced), version).error_code, code(2));
        assert_eq!(add_offsets_response(Err(fenced), version).error_code, code(2));
        let RequestKind::AddPartitionsToTxn(request) = kafka_request(24, version) else { panic!() };
        let mut reply = AddPartitionsReply::new(&request, version);
        reply.answer(0, Err(fenced));
        let response = reply.finish();
        let topics = match response.results_by_transaction.first() {
            Some(transaction) => &transaction.topic_results,
            None => &response.results_by_topic_v3_and_below,
        };
        for partition in &topics[0].results_by_partition {
            assert_eq!(partition.partition_error_code, code(2), "v{version}");
        }
    }
    // Other errors are not mapped, and come with producer id and epoch -1.
    let response = init_producer_id_response(Err(ErrorCode::NotCoordinator), 0);
    assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
    assert_eq!((*response.producer_id, response.producer_epoch), (-1, -1));
}

#[test]
fn list_transactions_has_the_filters_of_its_version() {
    for version in 0..=2 {
        let RequestKind::ListTransactions(request) = kafka_request(66, version) else { panic!() };
        let filters = ListFilters::new(&request);
        assert_eq!(filters.pattern(), (version >= 2).then_some("pay.*"));
        let matches = |_: &str| true;
        let filter = filters.filter(&matches);
        assert_eq!(filter.producer_ids, [4_000, 1]);
        assert_eq!(filter.states, Some(&[TransactionState::Ongoing][..]));
        assert_eq!(filter.longer_than_ms, (version >= 1).then_some(1_000));
        assert_eq!(filter.matches.is_some(), version >= 2);
    }
}

fn kafka_response(key: i16, version: i16) -> ResponseKind {
    let found =
        messages(KAFKA_VECTORS, "response").find(|it| (it.0, it.1) == (key, version)).unwrap();
    decode_response(found.2, key, version).unwrap().1
}

#[test]
fn a_partition_leader_decodes_the_results_of_add_partitions_to_txn() {
    for version in [4, 5] {
        let ResponseKind::AddPartitionsToTxn(response) = kafka_response(24, version) else {
            panic!()
        };
        let results: Vec<_> = add_partitions_results(&response).unwrap().collect();
        let expected = [
            (TRANSACTIONAL_ID, "orders", 0, ErrorCode::None),
            (TRANSACTIONAL_ID, "orders", 1, ErrorCode::None),
            ("payments-1", "orders", 1, ErrorCode::TransactionAbortable),
        ];
        assert_eq!(results, expected);
        let rejected = response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
        let error = add_partitions_results(&rejected).err();
        assert_eq!(error, Some(ErrorCode::ClusterAuthorizationFailed));
    }
}

#[test]
fn a_partition_leader_decodes_the_markers_of_write_txn_markers() {
    for version in [1, 2] {
        let RequestKind::WriteTxnMarkers(request) = kafka_request(27, version) else { panic!() };
        let found: Vec<_> = markers(&request).collect();
        let indexes: Vec<_> =
            found.iter().map(|&(_, topic, partition)| (topic, partition)).collect();
        assert_eq!(indexes, [("orders", 0), ("orders", 1), ("orders", 1)]);
        let (commit, abort) = (found[0].0, found[2].0);
        assert_eq!((commit.producer, commit.commit, commit.coordinator_epoch), (PRODUCER, true, 3));
        assert_eq!(
            (abort.producer, abort.commit, abort.coordinator_epoch),
            (OTHER_PRODUCER, false, 9)
        );
        assert_eq!(commit.transaction_version.level(), if version == 2 { 2 } else { 0 });
    }
}

/// Returns each coordinator's partitions and their outcomes, as `batch` reads them from `response`.
fn outcomes(
    batch: &MarkerBatch<&'static str>,
    response: Option<&WriteTxnMarkersResponse>,
) -> Vec<(&'static str, Vec<(i32, MarkOutcome)>)> {
    let outcomes = batch.outcomes(response).map(|(coordinator, _, outcomes)| {
        (*coordinator, outcomes.map(|(_, partition, outcome)| (partition, outcome)).collect())
    });
    outcomes.collect()
}

#[test]
fn each_marker_gets_the_results_of_its_own_partitions() {
    let responded = MarkOutcome::Answered;
    let ResponseKind::WriteTxnMarkers(response) = kafka_response(27, 2) else { panic!() };
    // Kafka's response leaves out orders-1 of the first producer.
    let (not_leader, missing) = (ErrorCode::NotLeaderOrFollower, ErrorCode::UnknownServerError);
    let expected = [
        ("one", vec![(0, responded(not_leader)), (1, responded(missing))]),
        ("other", vec![(1, responded(ErrorCode::None))]),
    ];
    assert_eq!(outcomes(&batch(), Some(&response)), expected);

    let lost = [
        ("one", vec![(0, MarkOutcome::Lost), (1, MarkOutcome::Lost)]),
        ("other", vec![(1, MarkOutcome::Lost)]),
    ];
    assert_eq!(outcomes(&batch(), None), lost);

    // One request has two transactions of one producer, whose results are merged in the response.
    let commit = TransactionState::PrepareCommit;
    let mut batch = MarkerBatch::new();
    assert!(batch.is_empty());
    for (coordinator, partition) in [("one", 0), ("other", 1)] {
        let pending_markers =
            pending_markers(PRODUCER, commit, TransactionVersion::V2, 3, &[partition]);
        for (mark, marker, partition) in pending_markers {
            batch.push(coordinator, mark, marker, partition);
        }
    }
    let response =
        markers_response([(4_000, "orders", 0, Ok(())), (4_000, "orders", 1, Err(not_leader))]);
    let expected = [
        ("one", vec![(0, responded(ErrorCode::None))]),
        ("other", vec![(1, responded(not_leader))]),
    ];
    assert_eq!(outcomes(&batch, Some(&response)), expected);

    // With two results for one producer and partition, it is unknown which belongs to this marker.
    for results in [[Ok(()), Err(not_leader)], [Err(not_leader), Ok(())]] {
        let response = markers_response(results.map(|result| (4_000, "orders", 0, result)));
        assert_eq!(outcomes(&batch, Some(&response))[0], ("one", vec![(0, responded(missing))]));
    }
}

#[test]
fn only_a_valid_block_of_producer_ids_is_accepted() {
    let ResponseKind::AllocateProducerIds(response) = kafka_response(67, 0) else { panic!() };
    let block = allocated_producer_ids(&response).unwrap();
    assert_eq!((block.first(), block.end()), (5_000, 6_000));
    let negative_length = response.clone().with_producer_id_len(-1);
    assert_eq!(allocated_producer_ids(&negative_length), Err(ErrorCode::UnknownServerError));
    let rejected = response.with_error_code(ErrorCode::StaleBrokerEpoch.code());
    assert_eq!(allocated_producer_ids(&rejected), Err(ErrorCode::StaleBrokerEpoch));
}

#[test]
fn a_batched_add_partitions_request_has_each_transactional_id_once() {
    let orders = orders();
    let topics = [&[0][..], &[1, 0], &[2]]
        .map(|partitions| [TopicPartitions { topic: &orders, partitions }]);
    let epoch_and_partitions = |producers: [ProducerKey; 3]| {
        let client_version = TransactionVersion::V2;
        let adds = producers.into_iter().zip(&topics).map(|(producer, partitions)| {
            (
                AddPartitions {
                    transactional_id: TRANSACTIONAL_ID,
                    producer,
                    partitions,
                    client_version,
                },
                false,
            )
        });
        let request = add_partitions_request(adds);
        let [transaction] = &request.transactions[..] else { panic!("{request:?}") };
        let [topic] = &transaction.topics[..] else { panic!("{request:?}") };
        (transaction.producer_epoch, topic.partitions.clone())
    };
    assert_eq!(epoch_and_partitions([PRODUCER; 3]), (5, vec![0, 1, 2]));
    assert_eq!(
        epoch_and_partitions([PRODUCER, ProducerKey::new(PRODUCER.id, 6), PRODUCER]),
        (6, vec![1, 0])
    );
}

#[test]
fn only_brokers_add_internal_topics() {
    let topic = &TopicName::from("__transaction_state");
    let partitions = &[TopicPartitions { topic, partitions: &[0] }];
    let client_version = TransactionVersion::V2;
    let add = AddPartitions {
        transactional_id: TRANSACTIONAL_ID,
        producer: PRODUCER,
        partitions,
        client_version,
    };
    let mut request = add_partitions_request([(add, false)]);
    request.v3_and_below_topics = request.transactions[0].topics.clone();
    let check = |version| {
        added_partitions(&request, version).next().unwrap().check(|topic, _| Ok(topic.into()))
    };
    assert_eq!(check(3), Err(vec![ErrorCode::TopicAuthorizationFailed]));
    assert_eq!(check(4), Ok(vec![topic.clone()]));
}

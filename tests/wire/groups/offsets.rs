//! Offset requests with topics that do not exist, are unauthorized, or are identified by topic id.

use bytes::BytesMut;
use kafka_coordination::ErrorCode;
use kafka_coordination::TopicId;
use kafka_coordination::group::GroupResponse;
use kafka_coordination::group::offsets::{OffsetsAnswer, OffsetsError};
use kafka_coordination::metadata::ImageDelta;
use kafka_coordination::wire::group::{
    PendingCommit, PendingDelete, PendingFetch, PendingTxnCommit, offset_fetch_response,
};
use kafka_coordination::wire::{decode_request, encode_request};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, OffsetFetchResponse,
    RequestHeader, RequestKind, ResponseKind, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::host::{Host, ORDERS, USERS};
use super::kafka_request;
use crate::kafka_bytes::encoded;

fn commit_request(version: i16) -> OffsetCommitRequest {
    let RequestKind::OffsetCommit(request) = kafka_request(8, version) else { panic!() };
    request
}

fn txn_request(version: i16) -> TxnOffsetCommitRequest {
    let RequestKind::TxnOffsetCommit(request) = kafka_request(28, version) else { panic!() };
    request
}

fn fetch_request(version: i16) -> OffsetFetchRequest {
    let RequestKind::OffsetFetch(request) = kafka_request(9, version) else { panic!() };
    request
}

fn delete_request() -> OffsetDeleteRequest {
    let RequestKind::OffsetDelete(request) = kafka_request(47, 0) else { panic!() };
    request
}

/// Topic, partition and error code.
type Codes = Vec<(String, i32, i16)>;

macro_rules! codes {
    ($response:expr) => {{ $response.topics.iter() }
        .flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| (topic.name.to_string(), it.partition_index, it.error_code))
        })
        .collect::<Codes>()};
}

fn expected(codes: &[(&str, i32, ErrorCode)]) -> Codes {
    codes.iter().map(|&(topic, partition, error)| (topic.into(), partition, error.code())).collect()
}

#[test]
fn partitions_that_exist_reach_the_coordinator() {
    let host = Host::new();
    for version in 2..=10 {
        let pending =
            PendingCommit::new(commit_request(version), version, &host.image, |_| true).unwrap();
        assert_eq!(pending.group_id(), "simple");
        pending.ask(|commit| {
            assert_eq!((commit.group_id, commit.retention_ms), ("simple", None));
            assert_eq!((commit.caller.version, commit.caller.epoch), (version, -1));
            let topics: Vec<_> =
                commit.offsets.iter().map(|it| (it.topic, it.topic_id, it.partition)).collect();
            assert_eq!(topics, [("orders", ORDERS, 0), ("users", USERS, 1)]);
            let orders = commit.offsets[0];
            assert_eq!((orders.offset, orders.metadata), (42, "note"));
            assert_eq!(orders.leader_epoch, (version >= 6).then_some(5));
        });
    }
    for version in 0..=6 {
        let pending =
            PendingTxnCommit::new(txn_request(version), version, &host.image, |_| true).unwrap();
        assert_eq!((pending.transactional_id(), pending.group_id()), ("payments-0", "simple"));
        pending.ask(|producer, commit| {
            assert_eq!((producer.id, producer.epoch), (4_000, 5));
            let topics: Vec<_> =
                commit.offsets.iter().map(|it| (it.topic, it.topic_id, it.partition)).collect();
            assert_eq!(topics, [("orders", ORDERS, 0), ("users", USERS, 1)]);
        });
    }
}

#[test]
fn the_retention_time_of_an_old_request_is_honoured() {
    let request = commit_request(4).with_retention_time_ms(60_000);
    let pending = PendingCommit::new(request, 4, &Host::new().image, |_| true).unwrap();
    assert_eq!(pending.ask(|commit| commit.retention_ms), Some(60_000));
}

#[test]
fn a_request_without_existing_topics_completes_at_once() {
    let image = &kafka_coordination::metadata::ClusterImage::new();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let names = [("orders", 9), ("orders", 0), ("gone", 0), ("users", 1)];
    let by_name = names.map(|(topic, partition)| (topic, partition, unknown));
    let by_id = names.map(|(_, partition)| ("", partition, ErrorCode::UnknownTopicId));
    for (version, codes) in [(9, by_name), (10, by_id)] {
        let request = commit_request(version);
        let response = PendingCommit::new(request, version, image, |_| true).unwrap_err();
        assert_eq!(codes!(response), expected(&codes), "v{version}");
    }
    for (version, codes) in [(5, by_name), (6, by_id)] {
        let request = txn_request(version);
        let response = PendingTxnCommit::new(request, version, image, |_| true).unwrap_err();
        assert_eq!(codes!(response), expected(&codes), "v{version}");
    }
}

#[test]
fn unauthorized_topics_get_the_same_error_whether_or_not_they_exist() {
    let host = Host::new();
    let rejected = ErrorCode::TopicAuthorizationFailed;
    let may_read = |topic: &str| topic == "orders";
    let pending = PendingCommit::new(commit_request(9), 9, &host.image, may_read).unwrap();
    let response = pending.response(Err(OffsetsError::UnknownMember));
    let codes = [
        ("orders", 9, ErrorCode::UnknownTopicOrPartition),
        ("orders", 0, ErrorCode::UnknownMemberId),
        ("gone", 0, rejected),
        ("users", 1, rejected),
    ];
    assert_eq!(codes!(response), expected(&codes));

    let pending = PendingDelete::new(delete_request(), &host.image, |_| false).unwrap();
    assert_eq!(pending.group_id(), "simple");
    pending.ask(|group_id, partitions| assert_eq!((group_id, partitions.len()), ("simple", 0)));

    let groups = PendingFetch::each(fetch_request(9), 9, &host.image, may_read);
    groups[0].ask(|fetch| {
        let partitions = fetch.partitions.unwrap().iter();
        let requested: Vec<_> = partitions.map(|it| (it.topic, it.partition)).collect();
        assert_eq!(requested, [("orders", 0), ("orders", 1)]);
    });
}

#[test]
fn transactional_commits_and_deletions_need_a_group_id() {
    let image = &Host::new().image;
    let empty_id = GroupId::default();
    let request = txn_request(5).with_group_id(empty_id.clone());
    let response = PendingTxnCommit::new(request, 5, image, |_| true).unwrap_err();
    let codes = [
        ("orders", 9, ErrorCode::UnknownTopicOrPartition),
        ("orders", 0, ErrorCode::InvalidGroupId),
        ("gone", 0, ErrorCode::UnknownTopicOrPartition),
        ("users", 1, ErrorCode::InvalidGroupId),
    ];
    assert_eq!(codes!(response), expected(&codes));
    let request = delete_request().with_group_id(empty_id.clone());
    let response = PendingDelete::new(request, image, |_| true).unwrap_err();
    assert_eq!(response.error_code, ErrorCode::InvalidGroupId.code());
    // Old clients may commit with an empty group id.
    let request = commit_request(2).with_group_id(empty_id);
    assert!(PendingCommit::new(request, 2, image, |_| true).is_ok());
}

/// Encodes and decodes a request, with each `~` replaced by a byte that is invalid UTF-8.
fn with_invalid_utf_8(key: i16, version: i16, request: &RequestKind) -> RequestKind {
    let header =
        RequestHeader::default().with_request_api_key(key).with_request_api_version(version);
    let mut bytes = BytesMut::new();
    encode_request(&header, request, &mut bytes).unwrap();
    let bytes = bytes.iter().map(|&byte| if byte == b'~' { 0xff } else { byte });
    decode_request(bytes.collect()).unwrap().1
}

#[test]
fn a_commit_creates_no_group_whose_id_is_too_long_for_list_groups() {
    // Each byte of the group id decodes to the three bytes of U+FFFD.
    let group_id = GroupId(StrBytes::from_string("~".repeat(20_000)));
    // Only `users-1` is left, and its metadata is too long. So no record is encoded, and the record
    // encoder cannot be what rejects the group id.
    let mut commit = commit_request(9).with_group_id(group_id.clone());
    commit.topics.drain(..2);
    let mut txn_commit = txn_request(5).with_group_id(group_id);
    txn_commit.topics.drain(..2);
    let list_groups = |host: &mut Host| encoded(16, 2, &host.serve(kafka_request(16, 2), 2));
    for (key, version, request) in [(8, 9, commit.into()), (28, 5, txn_commit.into())] {
        let mut host = Host::new();
        let response = host.serve(with_invalid_utf_8(key, version, &request), version);
        assert_eq!(list_groups(&mut host), list_groups(&mut Host::new()));
        let codes = match response {
            ResponseKind::OffsetCommit(response) => codes!(response),
            ResponseKind::TxnOffsetCommit(response) => codes!(response),
            _ => panic!(),
        };
        assert_eq!(codes, expected(&[("users", 1, ErrorCode::UnknownServerError)]));
    }
}

#[test]
fn old_producers_get_coordinator_not_available_during_a_load() {
    for version in 0..=6 {
        let image = &Host::new().image;
        let pending =
            PendingTxnCommit::new(txn_request(version), version, image, |_| true).unwrap();
        let code = ErrorCode::CoordinatorLoadInProgress;
        let response = pending.response(Err(OffsetsError::NotWritten { code }));
        let expected = if version < 2 { ErrorCode::CoordinatorNotAvailable } else { code };
        assert_eq!(response.topics[0].partitions[1].error_code, expected.code(), "v{version}");
    }
}

#[test]
fn a_failed_verification_is_mapped_to_coordinator_errors() {
    let image = &Host::new().image;
    let (not_available, loading) =
        (ErrorCode::CoordinatorNotAvailable, ErrorCode::CoordinatorLoadInProgress);
    for (code, version, expected) in [
        (ErrorCode::NotEnoughReplicas, 5, not_available),
        (ErrorCode::RequestTimedOut, 5, not_available),
        (ErrorCode::UnknownTopicOrPartition, 5, not_available),
        (ErrorCode::NotLeaderOrFollower, 5, ErrorCode::NotCoordinator),
        (ErrorCode::KafkaStorageError, 5, ErrorCode::NotCoordinator),
        (ErrorCode::NetworkException, 5, loading),
        (ErrorCode::NetworkException, 1, not_available),
        (ErrorCode::InvalidProducerEpoch, 5, ErrorCode::InvalidProducerEpoch),
        (ErrorCode::ConcurrentTransactions, 5, ErrorCode::ConcurrentTransactions),
    ] {
        let pending =
            PendingTxnCommit::new(txn_request(version), version, image, |_| true).unwrap();
        let response = pending.response(Err(OffsetsError::NotWritten { code }));
        // A partition that does not exist keeps its own error.
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let orders = self::expected(&[("orders", 9, unknown), ("orders", 0, expected)]);
        assert_eq!(codes!(response)[..2], orders, "{code:?} v{version}");
    }
}

fn fetch_offsets_from(
    host: &mut Host,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    let ResponseKind::OffsetFetch(response) = host.serve(request.into(), version) else { panic!() };
    response
}

#[test]
fn a_recreated_topic_does_not_inherit_committed_offsets() {
    let mut host = Host::new();
    let mut delta = ImageDelta::new(2);
    let id = TopicId::from_u128(9);
    delta.delete_topic(ORDERS).create_topic(id, "orders").add_partition(id, 0, &[1]);
    host.image.apply(&delta).unwrap();
    for version in 1..=7 {
        let response = fetch_offsets_from(&mut host, fetch_request(version), version);
        assert_eq!(response.topics[0].partitions[0].committed_offset, -1, "v{version}");
    }
}

#[test]
fn null_topics_fetch_all_offsets_and_version_10_omits_deleted_topics() {
    let mut host = Host::new();
    for version in 2..=7 {
        let request = fetch_request(version).with_topics(None);
        let response = fetch_offsets_from(&mut host, request, version);
        assert_eq!(response.topics.len(), 1, "v{version}");
    }
    host.image.apply(ImageDelta::new(2).delete_topic(ORDERS)).unwrap();
    // All offsets of the group "simple" are requested. Versions that use topic names include the
    // offset of a deleted topic.
    for (version, count) in [(8, 1), (9, 1), (10, 0)] {
        let response = fetch_offsets_from(&mut host, fetch_request(version), version);
        assert_eq!(response.groups[1].topics.len(), count, "v{version}");
    }
}

#[test]
fn a_request_for_all_topics_returns_the_authorized_ones() {
    let mut host = Host::new();
    for version in 8..=10 {
        for (visible, count) in [("orders", 1), ("users", 0)] {
            let may_describe = |topic: &str| topic == visible;
            // All offsets of the group "simple" are requested, and it has an offset for "orders".
            let request = fetch_request(version);
            let all = PendingFetch::each(request, version, &host.image, may_describe).remove(1);
            let response = host
                .call_and_wait(|groups, id, env| all.ask(|it| groups.fetch_offsets(id, it, env)));
            let GroupResponse::Offsets(OffsetsAnswer::Fetch(result)) = response else { panic!() };
            let group = all.response_for(result, &host.image, may_describe);
            assert_eq!((group.error_code, group.topics.len()), (0, count), "v{version}");
        }
    }
}

#[test]
fn groups_and_partitions_are_in_a_response_once() {
    let topic = || {
        OffsetFetchRequestTopics::default()
            .with_name(StrBytes::from_static_str("orders").into())
            .with_partition_indexes(vec![1, 0, 1])
    };
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(GroupId(StrBytes::from_static_str("billing")))
        .with_topics(Some(vec![topic(), topic()]));
    let request = OffsetFetchRequest::default().with_groups(vec![group.clone(), group]);
    let response = fetch_offsets_from(&mut Host::new(), request, 9);
    assert_eq!(response.groups.len(), 1);
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    let offsets: Vec<_> = partitions.map(|it| (it.partition_index, it.committed_offset)).collect();
    assert_eq!(offsets, [(1, -1), (0, 42)]);
}

#[test]
fn a_group_error_is_in_the_field_that_the_version_has() {
    let image = &Host::new().image;
    let code = ErrorCode::UnknownMemberId.code();
    for version in 1..=10 {
        let groups = PendingFetch::each(fetch_request(version), version, image, |_| true);
        let groups = groups
            .into_iter()
            .map(|group| group.response_for(Err(OffsetsError::UnknownMember), image, |_| true));
        let response = offset_fetch_response(groups.collect(), version);
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let partitions: Vec<_> = partitions.map(|it| it.error_code).collect();
        let groups: Vec<_> = response.groups.iter().map(|it| it.error_code).collect();
        let error_codes = (partitions, response.error_code, groups);
        let expected = match version {
            1 => (vec![code; 3], 0, vec![]),
            2..8 => (vec![], code, vec![]),
            _ => (vec![], 0, vec![code; 2]),
        };
        assert_eq!(error_codes, expected, "v{version}");
    }
}

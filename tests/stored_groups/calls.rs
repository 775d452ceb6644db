//! The requests, the hooks and the warnings of `StoredGroups`.

use crate::consumer::join_group;
use crate::events::{host_mistakes, warnings, without_host_mistakes};
use crate::fixture::{
    BILLING, Fixture, commit, delete, encode, encode_at, error, fetch, image, join, orders,
};
use crate::rows::damaged;
use kafka_coordination::RequestId;
use kafka_coordination::group::streams::StreamsConfig;
use kafka_coordination::group::{GroupConfig, GroupSettings};
use kafka_coordination::metadata::{ChangedTopic, ImageDelta};
use kafka_coordination::wire::decode_request;
use kafka_coordination::wire::dispatch::Resource;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, EndTxnRequest, HeartbeatRequest, ListGroupsRequest,
    OffsetCommitRequest, RequestKind, ResponseKind, SyncGroupRequest, TxnOffsetCommitRequest,
};
use kafka_coordination::wire::stored_groups::{
    RowWrite, StoredGroups, StoredGroupsError, StoredGroupsOutput,
};
use kafka_coordination::{Clock, ErrorCode, SeededRandom, TopicId, WriteOutcome};

const fn assert_send_sync<T: Send + Sync>() {}
const _: () = assert_send_sync::<(StoredGroups, StoredGroupsOutput, RowWrite, StoredGroupsError)>();

fn create(config: GroupConfig, max_metadata: i16) -> Result<StoredGroups, StoredGroupsError> {
    let clock = Fixture::serving().clock;
    StoredGroups::new(config, orders(), max_metadata, SeededRandom::new(7), &clock)
}

fn deleted(id: u128) -> [ChangedTopic; 1] {
    [ChangedTopic { id: TopicId::from_u128(id), name: "orders".into() }]
}

fn is_disconnected(
    host: &mut Fixture,
    key: ApiKey,
    version: i16,
    body: impl Into<RequestKind>,
) -> bool {
    let id = host.send(encode_at(key, version, body));
    host.run();
    host.responses[&id].is_none()
}

/// The ids of the topics that a member gets when it joins again, with their partition counts.
fn assignment(host: &mut Fixture, request: &ConsumerGroupHeartbeatRequest) -> Vec<(u128, usize)> {
    // A regular expression is resolved after the first heartbeat, at most every ten seconds.
    let responses = [(); 2].map(|()| {
        host.clock.advance(11_000);
        host.heartbeat(request.clone())
    });
    let topics = responses[1].assignment.iter().flat_map(|it| &it.topic_partitions);
    let mut topics: Vec<_> =
        topics.map(|it| (it.topic_id.as_u128(), it.partitions.len())).collect();
    topics.sort_unstable();
    topics
}

fn join_with_regex(regex: &'static str) -> ConsumerGroupHeartbeatRequest {
    join("billing")
        .with_subscribed_topic_names(None)
        .with_subscribed_topic_regex(Some(regex.into()))
}

#[test]
fn a_config_that_cannot_be_served_is_refused() {
    let invalid = create(GroupConfig::default().with_groups_max(0), 13);
    assert!(matches!(invalid, Err(StoredGroupsError::Config(_))));
    let streams = create(GroupConfig::default().with_streams_groups(StreamsConfig::default()), 13);
    assert_eq!(streams.unwrap_err(), StoredGroupsError::GroupType);
}

#[test]
fn kip_848_is_advertised_and_served_only_if_metadata_finds_topics_by_id() {
    let mut released = crate::released::requests::APIS.map(|(key, it)| (key as i16, it)).to_vec();
    released.sort_by_key(|it| it.0);
    let old = released.iter().filter(|it| it.0 < ApiKey::ConsumerGroupHeartbeat as i16);
    let old = old.map(|(key, it)| (*key, *it.start()..=9.min(*it.end()))).collect::<Vec<_>>();
    for (max_metadata, expected) in [(9, &old), (10, &old), (11, &old), (12, &released)] {
        let mut host = Fixture::new(GroupConfig::default(), orders());
        host.groups = create(GroupConfig::default(), max_metadata).unwrap();
        let mut apis: Vec<_> = host.groups.apis().collect();
        apis.sort_by_key(|it| it.0);
        assert_eq!(&apis, expected);
        host.commit(BILLING, 1);
        let refused = [
            is_disconnected(&mut host, ApiKey::ConsumerGroupHeartbeat, 1, join("modern")),
            is_disconnected(&mut host, ApiKey::OffsetCommit, 10, OffsetCommitRequest::default()),
        ];
        assert_eq!(refused, [max_metadata < 12; 2]);
    }
}

#[test]
fn a_group_of_kip_848_keeps_its_offsets_for_classic_consumers_when_that_protocol_goes_off() {
    let mut host = Fixture::serving();
    host.commit(BILLING, 5);
    assert_eq!(assignment(&mut host, &join("billing")), [(1, 2)]);
    host.groups = create(GroupConfig::default(), 11).unwrap();
    host.run();
    host.clock.advance(45_000);
    host.run();
    let id = host.send(encode_at(ApiKey::JoinGroup, 3, join_group()));
    host.clock.advance(3000);
    let ResponseKind::JoinGroup(joined) = host.response(id) else { panic!() };
    assert_eq!((joined.error_code, joined.members.len(), host.offset(BILLING)), (0, 1, 5));
}

/// A stable classic group of `count` members. Returns the heartbeat of its leader.
fn classic_group(host: &mut Fixture, count: usize) -> HeartbeatRequest {
    host.run();
    let join = join_group().with_session_timeout_ms(60_000);
    let ids: Vec<_> =
        (0..count).map(|_| host.send(encode_at(ApiKey::JoinGroup, 3, join.clone()))).collect();
    for _ in 0..2 {
        host.clock.advance(3000);
        host.run();
    }
    let ResponseKind::JoinGroup(joined) = host.response(ids[0]) else { panic!() };
    assert_eq!(joined.members.len(), count);
    let sync = SyncGroupRequest::default()
        .with_group_id(join.group_id.clone())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.leader.clone());
    let response = host.call(encode_at(ApiKey::SyncGroup, 3, sync));
    assert!(matches!(response, ResponseKind::SyncGroup(it) if it.error_code == 0));
    HeartbeatRequest::default()
        .with_group_id(join.group_id)
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.leader)
}

#[test]
fn a_classic_heartbeat_waits_for_the_write_of_another_group() {
    let mut host = Fixture::serving();
    let heartbeat = classic_group(&mut host, 1);
    host.send(commit(("other", "orders", 0), 1));
    let write = host.next_write();
    let id = host.send(encode(ApiKey::Heartbeat, heartbeat));
    assert!(host.poll().is_none() && host.responses.is_empty());
    host.store(write);
    assert!(matches!(host.response(id), ResponseKind::Heartbeat(it) if it.error_code == 0));
}

#[test]
fn an_upgrade_above_the_batch_size_that_is_not_stored_is_retried_after_a_pause() {
    let mut host = Fixture::new(GroupConfig::default().with_batch_max_bytes(4000), orders());
    classic_group(&mut host, 20);
    for _ in 0..3 {
        let id = host.send(encode(ApiKey::ConsumerGroupHeartbeat, join("billing")));
        let write = host.next_write();
        let rows = write.changes().iter().flat_map(|(key, row)| [Some(key), row.as_ref()]);
        assert!(rows.flatten().map(Vec::len).sum::<usize>() > 4000);
        host.groups.written(write, WriteOutcome::NotStored, &host.clock);
        let ResponseKind::ConsumerGroupHeartbeat(first) = host.response(id) else { panic!() };
        assert_eq!(first.error_code, ErrorCode::NotCoordinator.code());
        host.clock.advance(4999);
        let table = host.table.clone();
        let retry = host.heartbeat(join("billing"));
        assert_eq!(retry.error_code, ErrorCode::CoordinatorNotAvailable.code());
        assert_eq!(host.table, table);
        host.clock.advance(1);
    }
    assert_eq!(host.heartbeat(join("billing")).error_code, 0);
}

#[test]
fn a_request_of_transactions_closes_its_connection() {
    let host = &mut Fixture::serving();
    assert!(is_disconnected(host, ApiKey::TxnOffsetCommit, 3, TxnOffsetCommitRequest::default()));
    assert!(is_disconnected(host, ApiKey::EndTxn, 3, EndTxnRequest::default()));
}

#[test]
fn each_cut_or_damaged_frame_gets_one_response_or_closes_its_connection() {
    let mut host = Fixture::serving();
    host.commit(("untouched", "orders", 0), 7);
    let frames = [
        commit(BILLING, 1),
        fetch(BILLING),
        delete(BILLING),
        encode(ApiKey::JoinGroup, join_group()),
        encode_at(ApiKey::JoinGroup, 3, join_group()),
        encode(ApiKey::ConsumerGroupHeartbeat, join_with_regex("o.*")),
    ];
    let ids: Vec<_> =
        frames.iter().flat_map(|it| damaged(it)).map(|frame| host.send(frame.into())).collect();
    for _ in 0..3 {
        host.run();
        host.clock.advance(3_600_000);
    }
    assert!(host.responses.keys().eq(&ids));
    let closed = host.responses.values().filter(|it| it.is_none()).count();
    assert!((100..ids.len() - 100).contains(&closed), "{closed} of {}", ids.len());
    assert_eq!(host.offset(("untouched", "orders", 0)), 7);
}

#[test]
fn each_request_has_its_own_authorizer_until_its_response() {
    let mut host = Fixture::serving();
    let denied = host.send_as(commit(BILLING, 1), |_, it| it != Resource::Group("billing"));
    let allowed = host.send_as(commit(("other", "orders", 0), 2), |_, _| true);
    let no_topic = host.send_as(commit(BILLING, 3), |_, it| it != Resource::Topic("orders"));
    let expected =
        [ErrorCode::GroupAuthorizationFailed, ErrorCode::None, ErrorCode::TopicAuthorizationFailed];
    assert_eq!([denied, allowed, no_topic].map(|id| error(&host.response(id))), expected);
    assert_eq!(host.offset(BILLING), -1);

    host.commit(BILLING, 4);
    let list = encode(ApiKey::ListGroups, ListGroupsRequest::default());
    let id = host.send_as(list, |_, it| it == Resource::Group("other"));
    let ResponseKind::ListGroups(listed) = host.response(id) else { panic!() };
    assert!(listed.groups.iter().map(|it| it.group_id.as_str()).eq(["other"]));
}

#[test]
fn a_regular_expression_finds_only_the_topics_that_its_client_may_describe() {
    let topics = image(&[("orders", 1, 1), ("offers", 2, 1), ("payments", 3, 1)]);
    let mut host = Fixture::new(GroupConfig::default(), topics);
    host.run();
    let frame = encode(ApiKey::ConsumerGroupHeartbeat, join_with_regex("o.*"));
    host.send_as(frame, |_, it| it != Resource::Topic("offers"));
    assert_eq!(assignment(&mut host, &join_with_regex("o.*")), [(1, 1)]);

    let invalid = ErrorCode::InvalidRegularExpression.code();
    assert_eq!(host.heartbeat(join_with_regex("(")).error_code, invalid);
}

/// Restarts on rows in which `stored` has replaced a regex of the same length, and with a new topic.
fn restart_with_stored_regex(host: &mut Fixture, regex: &str, stored: &str) {
    let replaced = |mut bytes: Vec<u8>| {
        if let Some(at) = bytes.windows(regex.len()).position(|it| it == regex.as_bytes()) {
            bytes[at..at + regex.len()].copy_from_slice(stored.as_bytes());
        }
        bytes
    };
    let rows = std::mem::take(&mut host.table).into_iter();
    host.table = rows.map(|(key, row)| (replaced(key), replaced(row))).collect();
    host.restart(image(&[("orders", 1, 2), ("orders-eu", 2, 1), ("payments", 3, 1)]));
}

#[test]
fn a_stored_regular_expression_of_another_engine_finds_new_topics() {
    let mut host = Fixture::serving();
    assert_eq!(assignment(&mut host, &join_with_regex("orders(?:).*")), [(1, 2)]);
    restart_with_stored_regex(&mut host, "orders(?:).*", r"\Qorders\E.*");
    assert_eq!(assignment(&mut host, &join_with_regex(r"\Qorders\E.*")), [(1, 2), (2, 1)]);
}

#[test]
fn a_stored_regular_expression_that_does_not_compile_keeps_its_topics() {
    let mut host = Fixture::serving();
    assert_eq!(assignment(&mut host, &join_with_regex("orders.*?")), [(1, 2)]);
    let mut epoch = host.heartbeat(join_with_regex("orders.*?")).member_epoch;
    restart_with_stored_regex(&mut host, "orders.*?", "orders.*(");

    let other = join_with_regex("p.*").with_member_id("other".into());
    host.clock.advance(11_000);
    let (_, warned) = warnings(|| host.heartbeat(other.clone()));
    host.clock.advance(5);
    host.run();
    assert_eq!(assignment(&mut host, &other), [(3, 1)]);
    assert!(warned.iter().any(|it| it.contains("does not compile")), "{warned:?}");

    // After an error, as when its coordinator has moved, a client sends its subscription again.
    let stored = join_with_regex("orders.*(").with_subscribed_topic_names(Some(Vec::new()));
    for _ in 0..2 {
        let response = host.heartbeat(stored.clone().with_member_epoch(epoch));
        let topics = response.assignment.iter().flat_map(|it| &it.topic_partitions);
        assert_eq!(topics.map(|it| it.topic_id.as_u128()).collect::<Vec<_>>(), [1]);
        epoch = response.member_epoch;
    }
    let other_epoch = host.heartbeat(other).member_epoch;
    for (member, epoch) in [("member", 0), ("new", 0), ("other", other_epoch)] {
        let request = stored.clone().with_member_id(member.into()).with_member_epoch(epoch);
        assert_eq!(host.heartbeat(request).error_code, ErrorCode::InvalidRegularExpression.code());
    }
}

#[test]
fn a_costly_regular_expression_is_resolved_in_later_polls() {
    let names: Vec<_> = (1..=40_u128).map(|it| format!("{:b}", it.pow(20))).collect();
    let topics: Vec<_> = names.iter().zip(1..).map(|(name, id)| (&**name, id, 1)).collect();
    let mut host = Fixture::new(GroupConfig::default(), image(&topics));
    let request = join_with_regex("(?:.*){1000}1.{20}");
    host.heartbeat(request.clone());
    let wait_ms =
        |host: &Fixture| host.groups.next_deadline().unwrap().millis_since(host.clock.monotonic());
    // However often the host polls, the next turn waits for the end of the pause.
    (0..100).for_each(|_| host.run());
    assert_eq!(wait_ms(&host), 5);
    host.clock.advance(30_000);
    let ((), warned) = warnings(|| {
        for _ in 0..200 {
            host.run();
            host.clock.advance(wait_ms(&host).clamp(0, 5));
        }
    });
    assert_eq!(warned.iter().filter(|it| it.contains("costly")).count(), 1, "{warned:?}");
    assert!(wait_ms(&host) > 5, "no work is left");
    let matching = topics.iter().filter(|it| it.0.bytes().nth_back(20) == Some(b'1'));
    assert_eq!(assignment(&mut host, &request), matching.map(|it| (it.1, 1)).collect::<Vec<_>>());
}

#[test]
fn a_regular_expression_finds_new_topics_although_each_image_has_the_offset_zero() {
    let mut host = Fixture::serving();
    assert_eq!(assignment(&mut host, &join_with_regex("o.*")), [(1, 2)]);
    let mut topics = vec![("orders", 1, 2), ("offers", 2, 1)];
    host.groups.set_image(image(&topics), &[], &host.clock);
    assert_eq!(assignment(&mut host, &join_with_regex("o.*")), [(1, 2), (2, 1)]);
    topics.push(("outages", 3, 1));
    host.restart(image(&topics));
    assert_eq!(assignment(&mut host, &join_with_regex("o.*")), [(1, 2), (2, 1), (3, 1)]);
}

#[test]
fn a_group_rebalances_for_each_change_of_its_partitions_and_racks() {
    let (mut host, mut image, id) = (Fixture::serving(), orders(), TopicId::from_u128(1));
    let mut epoch = host.heartbeat(join("billing")).member_epoch;
    for (delta, rebalances) in [
        (
            ImageDelta::new(0).register_broker(1, Some("east")).register_broker(2, Some("west")),
            true,
        ),
        (ImageDelta::new(0).register_broker(1, Some("north")), true),
        (ImageDelta::new(0).register_broker(3, Some("south")), false),
        (ImageDelta::new(0).set_replicas(id, 1, &[2]), true),
        (ImageDelta::new(0).unregister_broker(2), true),
        (ImageDelta::new(0).add_partition(id, 2, &[1]), true),
    ] {
        image.apply(delta).unwrap();
        without_host_mistakes(|| host.groups.set_image(image.clone(), &[], &host.clock));
        host.clock.advance(2000);
        let next = host.heartbeat(join("billing").with_member_epoch(epoch)).member_epoch;
        assert_eq!(next, epoch + i32::from(rebalances), "{delta:?}");
        epoch = next;
    }
}

#[test]
fn only_a_topic_that_is_named_and_gone_loses_its_offsets() {
    for (topics, named, mistakes, offset) in [
        (&[][..], &deleted(1)[..], 0, -1),
        (&[("orders", 2, 2)], &deleted(1), 0, -1),
        (&[], &[], 1, 5),
        (&[], &deleted(2), 1, 5),
        (&[("orders", 2, 2)], &[], 1, 5),
        (&[("orders", 1, 2)], &deleted(1), 1, 5),
    ] {
        let mut host = Fixture::serving();
        host.commit(BILLING, 5);
        assert_eq!(assignment(&mut host, &join("modern")), [(1, 2)]);
        let ((), logged) =
            host_mistakes(|| host.groups.set_image(image(topics), named, &host.clock));
        assert_eq!(logged.len(), mistakes, "{topics:?} {named:?}");
        let expected: Vec<_> = topics.iter().map(|it| (it.1, 2)).collect();
        assert_eq!(assignment(&mut host, &join("modern")), expected);
        host.restart(orders());
        assert_eq!(host.offset(BILLING), offset, "{topics:?} {named:?}");
    }
}

#[test]
fn a_deletion_can_be_reported_after_a_restart_and_before_the_load() {
    let mut host = Fixture::serving();
    host.commit(BILLING, 5);
    host.restart(image(&[]));
    without_host_mistakes(|| host.groups.set_image(image(&[]), &deleted(1), &host.clock));
    assert_eq!(host.offset(BILLING), -1);
}

#[test]
fn a_repeated_deletion_keeps_an_offset_of_the_next_topic_that_has_no_id() {
    let mut host = Fixture::serving();
    let decoded = decode_request(commit(BILLING, 5)).unwrap().1;
    let RequestKind::OffsetCommit(request) = decoded else { panic!() };
    host.call(encode_at(ApiKey::OffsetCommit, 2, request.with_retention_time_ms(60_000)));
    host.restart(orders());
    assert_eq!(warnings(|| host.offset(BILLING)), (5, Vec::new()));
    host.groups.set_image(orders(), &deleted(2), &host.clock);
    assert_eq!(host.offset(BILLING), 5);
}

#[test]
fn the_config_of_a_group_outlives_a_reload_until_it_is_removed() {
    let mut host = Fixture::serving();
    let mut settings = GroupSettings::default();
    settings.consumer_heartbeat_interval_ms = Some(7000);
    for (settings, interval_ms) in [(settings, 7000), (GroupSettings::default(), 5000)] {
        host.groups.configure("modern", settings);
        assert_eq!(host.heartbeat(join("modern")).heartbeat_interval_ms, interval_ms);
        host.send(commit(BILLING, 1));
        let write = host.next_write();
        host.groups.written(write, WriteOutcome::Unknown, &host.clock);
        assert!(host.poll().is_none(), "the load waits for its backoff");
        host.clock.advance(100);
        assert_eq!(host.heartbeat(join("modern")).heartbeat_interval_ms, interval_ms);
    }
}

#[test]
fn a_host_leaves_its_loop_of_polls_although_each_write_fails() {
    for outcome in [WriteOutcome::NotStored, WriteOutcome::Unknown] {
        let mut host = Fixture::serving();
        host.commit(BILLING, 1);
        host.heartbeat(join("modern"));
        host.send(encode_at(ApiKey::JoinGroup, 3, join_group()));
        host.groups.set_image(image(&[]), &deleted(1), &host.clock);
        for _ in 0..200 {
            let mut jobs = 0;
            while let Some(job) = host.poll() {
                jobs += 1;
                assert!(jobs < 10, "{outcome:?}: {job:?}");
                match job {
                    StoredGroupsOutput::Write(it) => host.groups.written(it, outcome, &host.clock),
                    _ => host.groups.loaded(&host.table, &host.clock).unwrap(),
                }
            }
            host.clock.advance(1000);
        }
    }
}

#[test]
fn a_dropped_write_and_that_of_another_value_are_reported() {
    let mut host = Fixture::serving();
    host.send(commit(BILLING, 1));
    let foreign = host.next_write();
    host.restart(orders());
    host.run();
    let id = host.send(commit(BILLING, 2));
    let own = host.next_write();
    let ((), mistakes) = host_mistakes(|| {
        host.groups.written(foreign, WriteOutcome::Stored, &host.clock);
        host.run();
        assert!(host.responses.is_empty());
        drop(own);
        assert_eq!(error(&host.response(id)), ErrorCode::NotCoordinator);
    });
    assert_eq!(mistakes[1..], ["StoredGroups::written"]);
}

#[test]
fn closed_groups_refuse_all_requests_and_ask_nothing_of_the_table() {
    for is_polled in [false, true] {
        let mut host = Fixture::serving();
        let waiting = host.send(commit(BILLING, 1));
        let write = is_polled.then(|| host.next_write());
        without_host_mistakes(|| {
            host.groups.close(&host.clock);
            assert!(host.poll().is_none());
            if let Some(write) = write {
                host.groups.written(write, WriteOutcome::Unknown, &host.clock);
            }
            assert_eq!(host.groups.loaded(&host.table, &host.clock), Ok(()));
            assert_eq!(host.groups.import([], &host.clock), Ok(Vec::new()));
        });
        let later = host.send(commit(BILLING, 2));
        assert_eq!(
            [waiting, later].map(|id| error(&host.response(id))),
            [ErrorCode::NotCoordinator; 2]
        );
        assert_eq!(host.groups.next_deadline(), None);
    }
}

#[test]
fn a_call_that_the_host_owes_is_named_every_ten_seconds() {
    let mut host = Fixture::new(GroupConfig::default(), orders());
    for call in ["StoredGroups::loaded", "StoredGroups::import", "StoredGroups::written"] {
        let _job = host.poll().unwrap();
        assert!(format!("{:?}", host.groups).contains(call));
        for (ms, count) in [(9999, 0), (1, 1), (9999, 0), (1, 1)] {
            host.clock.advance(ms);
            let ((), logged) = warnings(|| assert!(host.poll().is_none()));
            assert_eq!(logged.iter().filter(|it| it.contains(call)).count(), count, "{logged:?}");
        }
        _ = host.groups.import([], &host.clock);
        _ = host.groups.loaded(&host.table, &host.clock);
    }
}

#[test]
fn an_output_is_due_at_once_and_a_poll_that_is_overdue_causes_a_warning() {
    let mut host = Fixture::serving();
    let start = host.clock.monotonic();
    for (ms, count) in [(0, 0), (9999, 0), (1, 1), (1, 0), (9999, 1)] {
        host.clock.advance(ms);
        let (_, logged) = warnings(|| host.send(fetch(BILLING)));
        assert_eq!(logged.iter().filter(|it| it.contains("StoredGroups::poll")).count(), count);
        assert_eq!(host.groups.next_deadline(), Some(start));
    }
    assert!(host.groups.poll(&host.clock).is_some());
    assert_eq!(host.groups.next_deadline(), Some(host.clock.monotonic()));
    host.run();
    assert!(host.groups.next_deadline() > Some(host.clock.monotonic()));
}

#[test]
fn the_id_of_an_open_request_causes_a_warning_and_is_free_after_its_output() {
    let mut host = Fixture::serving();
    let send = |host: &mut Fixture, id, frame| {
        let (client, connection, clock) = ([127, 0, 0, 1].into(), &host.connection, &host.clock);
        let send =
            || host.groups.request(RequestId(id), frame, client, connection, |_, _| true, clock);
        warnings(send).1.iter().filter(|it| it.contains("an id of its own")).count()
    };
    for frame in [fetch(BILLING), fetch(BILLING).slice(..3)] {
        let counts = [7, 8, 7].map(|id| send(&mut host, id, frame.clone()));
        assert_eq!(counts, [0, 0, 1]);
        while host.groups.poll(&host.clock).is_some() {}
    }
    assert_eq!(send(&mut host, 7, fetch(BILLING)), 0);
}

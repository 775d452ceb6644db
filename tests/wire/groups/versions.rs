//! Version differences in group membership requests, and which request data a group retains.

use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{ClassicGroupError, ConsumerGroupError, JoinAnswer, JoinedMember};
use kafka_coordination::wire::group::{
    consumer_heartbeat_response, described_consumer_group, described_group, join_group_response,
    leave_group_response, named_groups, sync_group_response, with_consumer_heartbeat,
    with_join_group, with_leave_group, with_sync_group,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, JoinGroupRequest, LeaveGroupRequest, RequestKind,
    ResponseKind, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::host::{CLIENT, Host};
use super::kafka_request;

fn join_request(version: i16) -> JoinGroupRequest {
    let RequestKind::JoinGroup(request) = kafka_request(11, version) else { panic!() };
    request
}

#[test]
fn the_rebalance_timeout_defaults_to_the_session_timeout() {
    for version in 0..=9 {
        let expected = if version == 0 { 45_000 } else { 300_000 };
        with_join_group(&join_request(version), version, CLIENT, |join| {
            assert_eq!((join.version, join.rebalance_timeout_ms), (version, expected));
            assert_eq!(join.instance_id, (version >= 5).then_some("i-1"));
        });
    }
}

#[test]
fn protocol_metadata_and_assignments_are_copied_out_of_the_request() {
    let request = join_request(9);
    let in_request = request.protocols[0].metadata.as_ptr();
    let retained = with_join_group(&request, 9, CLIENT, |join| join.protocols[0].metadata.clone());
    assert_eq!(retained, "one");
    assert_ne!(retained.as_ptr(), in_request);
    let RequestKind::SyncGroup(request) = kafka_request(14, 5) else { panic!() };
    let in_request = request.assignments[0].assignment.as_ptr();
    let retained = with_sync_group(&request, 5, |sync| sync.assignments[0].assignment.clone());
    assert_eq!(retained, Ok(Bytes::from_static(b"all")));
    assert_ne!(retained.unwrap().as_ptr(), in_request);
}

#[test]
fn the_leader_receives_all_members() {
    let member = |member_id: &str, instance_id: Option<&str>| JoinedMember {
        member_id: member_id.into(),
        instance_id: instance_id.map(Into::into),
        metadata: Bytes::from_static(b"one"),
    };
    let result = JoinAnswer {
        result: Ok(()),
        generation: 3,
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        leader: Some("m-1".into()),
        skip_assignment: true,
        member_id: Some("m-1".into()),
        members: vec![member("m-1", Some("i-1")), member("m-2", None)],
    };
    let response = join_group_response(result, 9);
    assert!(response.skip_assignment);
    let members: Vec<_> = { response.members.iter() }
        .map(|it| (it.member_id.as_str(), it.group_instance_id.as_deref(), &it.metadata[..]))
        .collect();
    assert_eq!(members, [("m-1", Some("i-1"), &b"one"[..]), ("m-2", None, b"one")]);
}

#[test]
fn a_missing_protocol_name_is_null_from_version_7_on() {
    for version in 0..=9 {
        let request =
            join_request(version).with_protocol_type(StrBytes::from_static_str("connect"));
        let ResponseKind::JoinGroup(response) = Host::new().serve(request.into(), version) else {
            panic!()
        };
        assert_eq!(response.error_code, ErrorCode::InconsistentGroupProtocol.code());
        let expected = (version < 7).then(StrBytes::default);
        assert_eq!(response.protocol_name, expected, "v{version}");
        assert_eq!((response.member_id.as_str(), response.generation_id), ("m-1", -1));
    }
}

#[test]
fn sync_group_needs_the_protocol_type_and_name_from_version_5_on() {
    let request = SyncGroupRequest::default().with_protocol_type(Some(StrBytes::default()));
    assert_eq!(with_sync_group(&request, 4, |_| ()), Ok(()));
    assert_eq!(with_sync_group(&request, 5, |_| ()), Err(ClassicGroupError::Protocols));
    let request = request.with_protocol_name(Some(StrBytes::default()));
    assert_eq!(with_sync_group(&request, 5, |_| ()), Ok(()));
}

#[test]
fn leave_group_has_a_single_member_up_to_version_2() {
    let request = LeaveGroupRequest::default().with_member_id(StrBytes::from_static_str("m-9"));
    for version in 0..=5 {
        let members = with_leave_group(&request, version, |leave| leave.members.len());
        assert_eq!(members, usize::from(version < 3), "v{version}");
    }
    // The member's error becomes the top-level error of the response.
    let request = request.with_group_id(GroupId(StrBytes::from_static_str("billing")));
    let ResponseKind::LeaveGroup(response) = Host::new().serve(request.into(), 2) else { panic!() };
    assert_eq!(response.error_code, ErrorCode::UnknownMemberId.code());
    assert!(response.members.is_empty());
    // The group's error is in the right field at every version.
    for version in 0..=5 {
        let response = leave_group_response(Err(ClassicGroupError::NoGroupId), version);
        assert_eq!(response.error_code, ErrorCode::InvalidGroupId.code());
    }
}

#[test]
fn a_regex_is_compiled_unless_it_is_cleared() {
    let compile_result = |regex: Option<&'static str>| {
        let regex = regex.map(StrBytes::from_static_str);
        let request = ConsumerGroupHeartbeatRequest::default().with_subscribed_topic_regex(regex);
        let compiles = |regex: &str| regex != "(";
        with_consumer_heartbeat(&request, 1, CLIENT, compiles, |heartbeat| {
            heartbeat.expression.map(|it| it.compiles)
        })
    };
    assert_eq!(
        [None, Some(""), Some("a.*"), Some("(")].map(compile_result),
        [None, Some(true), Some(true), Some(false)]
    );
}

#[test]
fn a_heartbeat_error_response_has_only_a_code_and_a_message() {
    let response = consumer_heartbeat_response("m-1", Err(ConsumerGroupError::NoMember));
    assert_eq!(response.error_code, ErrorCode::UnknownMemberId.code());
    assert_eq!(response.error_message.as_deref(), Some("the member is not in the group"));
    assert_eq!((response.member_id, response.assignment), (None, None));
    // `UNKNOWN_SERVER_ERROR` has no message.
    let response = consumer_heartbeat_response("m-1", Err(ConsumerGroupError::Failed));
    assert_eq!(
        (response.error_code, response.error_message),
        (ErrorCode::UnknownServerError.code(), None)
    );
}

#[test]
fn a_member_receives_its_generated_id() {
    let RequestKind::ConsumerGroupHeartbeat(request) = kafka_request(68, 0) else { panic!() };
    let request = request.with_member_id(StrBytes::default());
    let mut host = Host::new();
    let ResponseKind::ConsumerGroupHeartbeat(response) = host.serve(request.into(), 0) else {
        panic!()
    };
    let group = host.groups.describe_consumer_group("audit", &host.image).unwrap();
    assert_eq!(response.member_id.as_deref(), Some(&*group.members[0].member_id));
}

#[test]
fn a_group_is_described_once() {
    let named = ["a", "b", "a"].map(|id| GroupId(StrBytes::from_static_str(id)));
    assert_eq!(named_groups(&named), ["a", "b"]);
    let host = Host::new();
    let empty_id_group = host.groups.describe_consumer_group("", &host.image);
    let empty_id_group = described_consumer_group("", empty_id_group, &host.image);
    assert_eq!(empty_id_group.error_code, ErrorCode::InvalidGroupId.code());
}

#[test]
fn a_group_of_the_other_type_is_distinguished_from_a_missing_one() {
    let mut host = Host::new();
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("next".into()))
        .with_member_id("m".into())
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_topic_partitions(Some(Vec::new()));
    host.serve(join.into(), 1);

    let classic = |id| described_group(id, host.groups.describe(id), 6).error_message;
    assert_eq!(classic("next").as_deref(), Some("Group next is not a classic group."));
    assert_eq!(classic("none").as_deref(), Some("Group none not found."));
    let consumer = |id| {
        let group = host.groups.describe_consumer_group(id, &host.image);
        described_consumer_group(id, group, &host.image).error_message
    };
    assert_eq!(consumer("billing").as_deref(), Some("Group billing is not a consumer group."));
    assert_eq!(consumer("none").as_deref(), Some("Group none not found."));
}

/// A host sends this error itself while it has no coordinator for the group.
#[test]
fn no_sync_group_response_has_coordinator_load_in_progress() {
    for code in ErrorCode::all() {
        let is_loading = code == ErrorCode::CoordinatorLoadInProgress;
        let expected = if is_loading { ErrorCode::RebalanceInProgress } else { code };
        let response = sync_group_response(Err(ClassicGroupError::Coordinator { code }));
        assert_eq!(response.error_code, expected.code());
    }
}

//! Individual rules of classic groups that no conformance vector (a test case in `tests/golden`)
//! covers.

use bytes::Bytes;
use kafka_coordination::group::{
    ClassicGroupError, ClassicGroupState, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter,
    GroupOutput, GroupProtocol, GroupResponse, GroupWrite, JoinAnswer, JoinGroup, Joiner,
    MemberAssignment, SyncGroup, accepts, validate_member,
};
use kafka_coordination::group_record::{
    GroupMetadataMember, GroupMetadataValue, GroupRecord, List,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, Random, RequestId, SeededRandom, Timestamp};
use std::num::NonZeroU32;

struct Host {
    coordinator: GroupCoordinator,
    image: ClusterImage,
    random: SeededRandom,
    now: i64,
    last_request: u64,
    /// The writes in flight.
    writes: Vec<GroupWrite>,
    responses: Vec<(u64, GroupResponse)>,
}

impl Host {
    fn new(config: GroupConfig, log: &[GroupRecord<'_>]) -> Self {
        let mut host = Self {
            coordinator: GroupCoordinator::new(config),
            image: ClusterImage::new(),
            random: SeededRandom::new(3),
            now: 0,
            last_request: 0,
            writes: Vec::new(),
            responses: Vec::new(),
        };
        for record in log {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            record.encode_key(&mut key).unwrap();
            record.encode_value(&mut value).unwrap();
            host.coordinator.replay(&key, Some(&value)).unwrap();
        }
        host.call(|it, env| it.loaded_at(0, 0, env));
        host
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.coordinator, env);
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                GroupOutput::Append(write) => self.writes.push(write),
                GroupOutput::Respond { request, response } => {
                    self.responses.push((request.0, response));
                }
                other => panic!("a classic group has no {other:?}"),
            }
        }
    }

    /// Completes the oldest write, and commits it immediately.
    fn complete_write(&mut self, result: Result<i64, ErrorCode>) {
        let write = self.writes.remove(0);
        self.call(|it, env| it.appended(write.id(), result, env));
        self.call(|it, env| it.committed(i64::MAX, env));
    }

    fn next_request_id(&mut self) -> RequestId {
        self.last_request += 1;
        RequestId(self.last_request)
    }

    fn join(&mut self, join: &JoinGroup<'_>) -> u64 {
        let request = self.next_request_id();
        self.call(|it, env| it.join(request, join, env));
        request.0
    }

    fn join_response(&self, request: u64) -> Option<&JoinAnswer> {
        self.responses.iter().find_map(|(request_id, response)| match response {
            GroupResponse::JoinGroup(response) if *request_id == request => Some(response),
            _ => None,
        })
    }

    fn assigned_member_id(&self, request: u64) -> String {
        self.join_response(request).unwrap().member_id.as_deref().unwrap().into()
    }

    fn error_code(&self, request: u64) -> Option<ErrorCode> {
        let response = self.join_response(request)?;
        Some(response.result.err().map_or(ErrorCode::None, |error| error.code()))
    }
}

/// The `JoinGroup` request of a consumer that has no member id and subscribes to the topic `t`.
fn join_request<'a>(client_id: &'a str, protocols: &'a [GroupProtocol<'a>]) -> JoinGroup<'a> {
    JoinGroup {
        version: 9,
        group_id: "g",
        member_id: "",
        instance_id: None,
        client_id,
        client_host: "/10.0.0.1",
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer",
        protocols,
    }
}

/// A `ConsumerProtocolSubscription` of version 0, with the topic `t` and no user data.
static SUBSCRIPTION: Bytes =
    Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't', 255, 255, 255, 255]);

#[test]
fn the_oldest_pending_member_id_is_evicted() {
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default().with_pending_members_max(2), &[]);
    let requests = ["a", "b", "c"].map(|client| host.join(&join_request(client, &protocols)));
    let [first, second, third] = requests.map(|request| host.assigned_member_id(request));
    let [first, second, third] = [first, second, third]
        .map(|id| host.join(&JoinGroup { member_id: &id, ..join_request("x", &protocols) }));
    assert_eq!(host.error_code(first), Some(ErrorCode::UnknownMemberId));
    assert_eq!([second, third].map(|request| host.error_code(request)), [None, None]);
}

#[test]
fn an_unknown_member_id_does_not_count_against_the_member_limit() {
    let mut host = Host::new(GroupConfig::default().with_members_max(1), &[]);
    static_join(&mut host, ("", "i"), &["range"]);
    let request = static_join(&mut host, ("expired", "j"), &["range"]);
    assert_eq!(host.error_code(request), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn a_string_too_long_for_a_record_is_rejected() {
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default(), &[]);
    // The generated member id is 37 bytes longer than the client id.
    let [longest, longer] = [32_730, 32_731].map(|length| "c".repeat(length));
    let rejected = host.join(&join_request(&longer, &protocols));
    assert_eq!(host.error_code(rejected), Some(ErrorCode::UnknownServerError));
    assert!(host.writes.is_empty());
    let accepted = host.join(&join_request(&longest, &protocols));
    assert_eq!(host.error_code(accepted), Some(ErrorCode::MemberIdRequired));
}

#[test]
fn a_generated_member_id_is_never_a_duplicate() {
    struct ConstantRandom;
    impl Random for ConstantRandom {
        fn below(&mut self, _: NonZeroU32) -> u32 {
            7
        }
    }
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default(), &[]);
    for (request, expected) in
        [(1, ErrorCode::MemberIdRequired), (2, ErrorCode::CoordinatorNotAvailable)]
    {
        let join = join_request("a", &protocols);
        host.call(|it, env| {
            let mut env = GroupEnv {
                now: env.now,
                time: env.time,
                image: env.image,
                random: &mut ConstantRandom,
            };
            it.join(RequestId(request), &join, &mut env);
        });
        assert_eq!(host.error_code(request), Some(expected));
    }
}

#[test]
fn waiting_members_get_an_error_when_the_write_of_their_group_fails() {
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default(), &[]);
    let [one, other] = ["i1", "i2"].map(|instance_id| {
        host.join(&JoinGroup { instance_id: Some(instance_id), ..join_request("a", &protocols) })
    });
    assert!(host.coordinator.describe("g").is_err(), "its record is not replicated");
    host.complete_write(Err(ErrorCode::MessageTooLarge));
    // Only the first join caused the write.
    assert_eq!(host.error_code(one), Some(ErrorCode::UnknownServerError));
    assert_eq!(host.error_code(other), Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!(host.coordinator.list(&GroupFilter::default()).unwrap().count(), 0);
    assert_eq!(host.coordinator.next_deadline().filter(|due| due.as_millis() > 300_000), None);
}

#[test]
fn a_group_is_described_until_its_deletion_is_replicated() {
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default(), &[]);
    host.join(&join_request("a", &protocols));
    host.complete_write(Ok(0));
    let request = host.next_request_id();
    host.call(|it, env| it.delete_groups(request, &["g", "g", "h"], env));
    assert_eq!(host.coordinator.describe("g").unwrap().state(), ClassicGroupState::Empty);
    assert_eq!(host.coordinator.list(&GroupFilter::default()).unwrap().count(), 1);
    assert_eq!(host.responses.len(), 1);
    host.complete_write(Ok(1));
    assert_eq!(host.coordinator.describe("g").err(), Some(ClassicGroupError::NoSuchGroup));
    let Some((_, GroupResponse::DeleteGroups(deleted))) = host.responses.last() else {
        panic!("deleted")
    };
    let outcomes: Vec<_> = deleted.iter().map(|(id, result)| (&**id, result.is_ok())).collect();
    assert_eq!(outcomes, [("g", true), ("h", false)]);
}

/// A member entry of a `GroupMetadata` record.
fn stored_member(
    id: &'static str,
    instance_id: Option<&'static str>,
    rebalance_timeout_ms: i32,
) -> GroupMetadataMember<'static> {
    GroupMetadataMember {
        member_id: id.into(),
        instance_id: instance_id.map(Into::into),
        client_id: "c".into(),
        client_host: "/10.0.0.1".into(),
        rebalance_timeout_ms,
        session_timeout_ms: 10_000,
        subscription: &SUBSCRIPTION,
        assignment: &[],
    }
}

/// The record of a group whose selected protocol is `range`.
fn stored_group<'a>(
    leader: &'a str,
    members: &'a [GroupMetadataMember<'a>],
) -> GroupMetadataValue<'a> {
    GroupMetadataValue {
        protocol_type: "consumer".into(),
        generation: 4,
        protocol: Some("range".into()),
        leader: Some(leader.into()),
        state_time: None,
        members: List::from(members),
    }
}

/// Kafka never writes such a record. If the coordinator loaded it unchanged, the load would fail or
/// no member could join the group.
#[test]
fn an_inconsistent_record_loads_as_a_usable_group() {
    let members = [("a", Some("i")), ("b", None), ("b", None), ("d", Some("i")), ("d", Some("i"))]
        .map(|(id, instance_id)| stored_member(id, instance_id, -1));
    let value = stored_group("nobody", &members);
    let other = GroupMetadataValue { protocol: None, ..value };
    let log = [("g", value), ("h", other)]
        .map(|(id, value)| GroupRecord::GroupMetadata { group_id: id.into(), value: Some(value) });
    let mut host = Host::new(GroupConfig::default(), &log);
    let view = host.coordinator.describe("g").unwrap();
    assert_eq!(view.members().map(|member| member.member_id).collect::<Vec<_>>(), ["b", "d"]);
    assert!(view.is_subscribed("t") && !view.is_subscribed("u"));
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let rejoin = host.join(&JoinGroup { member_id: "d", ..join_request("c", &protocols) });
    let response = host.join_response(rejoin).unwrap();
    assert_eq!((response.generation, response.leader.as_deref()), (4, Some("b")));
    // Group "h" has no protocol, so no member could join it if it kept its members.
    assert_eq!(host.coordinator.describe("h").unwrap().state().to_string(), "Empty");
}

#[test]
fn a_member_omitted_by_the_leader_gets_an_empty_assignment() {
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default().with_initial_rebalance_delay_ms(0), &[]);
    let request = host.join(&JoinGroup { version: 3, ..join_request("a", &protocols) });
    host.complete_write(Ok(0));
    host.call(GroupCoordinator::handle_timeout);
    let member_id = host.assigned_member_id(request);
    let sent = Bytes::from_static(b"all");
    let assignments = [MemberAssignment { member_id: "stranger", assignment: &sent }];
    let sync = SyncGroup {
        group_id: "g",
        member_id: &member_id,
        instance_id: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments: &assignments,
    };
    let request = host.next_request_id();
    host.call(|it, env| it.sync(request, &sync, env));
    host.complete_write(Ok(1));
    let Some((_, GroupResponse::SyncGroup(Ok(response)))) = host.responses.last() else {
        panic!("synced")
    };
    assert_eq!(response.assignment, Bytes::new());
}

#[test]
fn a_full_group_accepts_existing_members() {
    use ClassicGroupState::{Empty, PreparingRebalance, Stable};
    // `waiting` counts the members that await a `JoinGroup` response. The maximum size is 3.
    for (state, joiner, members, waiting, expected) in [
        (Empty, Joiner::Stranger, 0, 0, true),
        (Stable, Joiner::Stranger, 2, 0, true),
        (Stable, Joiner::Stranger, 3, 0, false),
        (Stable, Joiner::Member, 4, 0, true),
        (PreparingRebalance, Joiner::Stranger, 4, 2, true),
        (PreparingRebalance, Joiner::Member, 4, 3, false),
        (PreparingRebalance, Joiner::Waiting, 4, 3, true),
    ] {
        assert_eq!(accepts(state, joiner, members, waiting, 3), expected, "{state} {joiner:?}");
    }
}

#[test]
fn a_member_is_validated_by_member_id_and_instance_id() {
    use ClassicGroupError::{FencedInstance, UnknownMember};
    for (instance, static_member_id, is_member, expected) in [
        (None, None, true, Ok(())),
        (None, None, false, Err(UnknownMember)),
        (Some("i"), Some("m"), true, Ok(())),
        (Some("i"), Some("other"), true, Err(FencedInstance)),
        (Some("i"), Some("other"), false, Err(FencedInstance)),
        (Some("i"), None, true, Err(UnknownMember)),
    ] {
        assert_eq!(validate_member("m", instance, static_member_id, is_member), expected);
    }
}

/// Creates a stable group whose static members "i" and "j" support `range`. Member "i" rejoins with
/// `sticky` as well, and that write is in flight. Also returns the request id of the rejoin.
fn static_member_rejoins() -> (Host, u64) {
    let members = ["i", "j"].map(|id| stored_member(id, Some(id), 20_000));
    let value = Some(stored_group("i", &members));
    let log = [GroupRecord::GroupMetadata { group_id: "g".into(), value }];
    let mut host = Host::new(GroupConfig::default(), &log);
    let request = static_join(&mut host, ("", "i"), &["range", "sticky"]);
    (host, request)
}

fn static_join(host: &mut Host, (member_id, instance_id): (&str, &str), names: &[&str]) -> u64 {
    let protocols = names.iter().map(|name| GroupProtocol { name, metadata: &SUBSCRIPTION });
    let protocols: Vec<_> = protocols.collect();
    host.join(&JoinGroup {
        member_id,
        instance_id: Some(instance_id),
        ..join_request("c", &protocols)
    })
}

/// GC-9: all members support the selected protocol.
#[test]
fn a_rolled_back_static_rejoin_leaves_the_members_a_common_protocol() {
    let (mut host, request) = static_member_rejoins();
    // The pending member keeps the join phase from completing.
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    host.join(&join_request("pending", &protocols));
    static_join(&mut host, ("j", "j"), &["range", "sticky"]);
    static_join(&mut host, ("j", "j"), &["sticky"]);
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(host.error_code(request), Some(ErrorCode::CoordinatorNotAvailable));
    let rejoin = static_join(&mut host, ("", "i"), &["range", "sticky"]);
    host.now = 10_000;
    while host.coordinator.next_deadline().is_some_and(|due| due.as_millis() <= host.now) {
        host.call(GroupCoordinator::handle_timeout);
    }
    assert_eq!(host.join_response(rejoin).and_then(|it| it.protocol.as_deref()), Some("sticky"));
}

#[test]
fn waiting_members_of_all_groups_in_a_failed_write_get_an_error() {
    let protocols = [GroupProtocol { name: "range", metadata: &SUBSCRIPTION }];
    let mut host = Host::new(GroupConfig::default(), &[]);
    for group_id in (0..100).map(|it| it.to_string()) {
        host.join(&JoinGroup { version: 3, group_id: &group_id, ..join_request("a", &protocols) });
    }
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    for request in 1..=100 {
        assert_eq!(host.error_code(request), Some(ErrorCode::CoordinatorNotAvailable), "{request}");
    }
}

//! Heartbeats and rebalances of a classic group.

use crate::allocations;
use crate::base_offset::base_offset;
use bytes::Bytes;
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupProtocol, GroupResponse, Heartbeat,
    JoinGroup, SyncGroup,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};

/// Calls a coordinator whose log commits every write immediately. Returns the last response.
fn call_and_commit(
    groups: &mut GroupCoordinator,
    now: i64,
    call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
) -> Option<GroupResponse> {
    let env = &mut GroupEnv {
        now: Monotonic::from_millis(now),
        time: Timestamp::from_millis(now),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(1),
    };
    call(groups, env);
    let mut last = None;
    while let Some(effect) = groups.poll() {
        match effect {
            GroupOutput::Append(write) => {
                groups.appended(write.id(), Ok(base_offset(&write)), env);
                groups.committed(i64::MAX, env);
            }
            GroupOutput::Respond { response, .. } => last = Some(response),
            other => assert!(matches!(other, GroupOutput::ResolveRegexes { .. }), "{other:?}"),
        }
    }
    last
}

#[test]
fn a_heartbeat_allocates_nothing() {
    let mut groups =
        GroupCoordinator::new(GroupConfig::default().with_initial_rebalance_delay_ms(0));
    call_and_commit(&mut groups, 0, |it, env| it.loaded_at(0, 0, env));
    let metadata = Bytes::from_static(b"m");
    let join = JoinGroup {
        version: 9,
        group_id: "g",
        member_id: "",
        instance_id: Some("i"),
        client_id: "c",
        client_host: "/10.0.0.1",
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "connect",
        protocols: &[GroupProtocol { name: "p", metadata: &metadata }],
    };
    call_and_commit(&mut groups, 0, |it, env| it.join(RequestId(1), &join, env));
    let joined = call_and_commit(&mut groups, 0, GroupCoordinator::handle_timeout);
    let Some(GroupResponse::JoinGroup(joined)) = joined else { return assert_eq!(joined, None) };
    let member_id = joined.member_id.as_deref().unwrap();
    let sync = SyncGroup {
        group_id: "g",
        member_id,
        instance_id: Some("i"),
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments: &[],
    };
    call_and_commit(&mut groups, 0, |it, env| it.sync(RequestId(2), &sync, env));
    let mut send_heartbeat = |now, instance_id| {
        let heartbeat = Heartbeat { group_id: "g", member_id, instance_id, generation: 1 };
        let response = call_and_commit(&mut groups, now, |it, env| {
            it.heartbeat(RequestId(3), &heartbeat, env);
        });
        assert!(matches!(response, Some(GroupResponse::Heartbeat(Ok(())))));
    };
    send_heartbeat(1, None);
    let count = allocations(|| {
        for now in 2..1_000 {
            send_heartbeat(now, if now % 2 == 0 { Some("i") } else { None });
        }
    });
    assert_eq!(count, 0);
}

//! Steady-state heartbeats of a consumer group.

use crate::allocations;
use crate::base_offset::base_offset;
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
    TopicExpression,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

#[test]
fn a_heartbeat_that_changes_nothing_allocates_nothing() {
    let mut image = ClusterImage::new();
    let orders = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta).unwrap();
    let mut groups = GroupCoordinator::new(GroupConfig::default());
    // Calls the coordinator, and commits its writes. Returns the member epoch in the response.
    let mut call = |now, call: &dyn Fn(&mut GroupCoordinator, &mut GroupEnv<'_>)| {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(now),
            time: Timestamp::from_millis(now),
            image: &image,
            random: &mut SeededRandom::new(1),
        };
        call(&mut groups, env);
        let mut epoch = None;
        while let Some(effect) = groups.poll() {
            match effect {
                GroupOutput::Append(write) => {
                    groups.appended(write.id(), Ok(base_offset(&write)), env);
                    groups.committed(i64::MAX, env);
                }
                GroupOutput::Respond {
                    response: GroupResponse::ConsumerGroupHeartbeat(Ok(response)),
                    ..
                } => epoch = Some(response.member_epoch),
                effect => {
                    assert!(matches!(effect, GroupOutput::ResolveRegexes { .. }), "{effect:?}");
                }
            }
        }
        epoch
    };
    call(0, &|it, env| it.loaded_at(0, 0, env));
    let full_heartbeat = ConsumerHeartbeat {
        group_id: "billing",
        member_id: "m",
        member_epoch: 0,
        instance_id: Some("i"),
        rack_id: Some("r"),
        rebalance_timeout_ms: 300_000,
        topics: Some(&["refunds", "orders", "refunds"]),
        expression: Some(TopicExpression { text: "", compiles: true }),
        assignor: Some("uniform"),
        owned: Some(&[]),
        client_id: "consumer",
        client_host: "/10.0.0.1",
        version: 1,
    };
    let epoch = call(0, &|it, env| it.consumer_heartbeat(RequestId(1), &full_heartbeat, env));
    let partitions: &[i32] = &[0];
    let owned = [(orders, partitions)];
    let full_heartbeat =
        ConsumerHeartbeat { member_epoch: epoch.unwrap(), owned: Some(&owned), ..full_heartbeat };
    let minimal_heartbeat = ConsumerHeartbeat {
        rebalance_timeout_ms: -1,
        rack_id: None,
        topics: None,
        expression: None,
        assignor: None,
        owned: None,
        ..full_heartbeat
    };
    for heartbeat in [minimal_heartbeat, full_heartbeat] {
        let mut send_heartbeat = |now| {
            let response_epoch =
                call(now, &|it, env| it.consumer_heartbeat(RequestId(2), &heartbeat, env));
            assert_eq!(response_epoch, epoch);
        };
        send_heartbeat(1);
        assert_eq!(allocations(|| (2..1_000).for_each(&mut send_heartbeat)), 0);
    }
}

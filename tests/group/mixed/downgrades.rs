//! Downgrades during an unfinished reconciliation, after which no member would trigger a rebalance.

use crate::mixed::client::RebalanceProtocol;
use crate::mixed::world::{Fault, GROUPS, Op, World};
use kafka_coordination::group::MigrationPolicy;

/// The second group has one static and one dynamic client.
const STATIC: usize = 5;
const OTHER: usize = 6;

/// Creates a stable group of a static and a dynamic client with these protocols.
fn group(of_static: RebalanceProtocol, of_other: RebalanceProtocol) -> World {
    let mut world = World::new(Fault::None, MigrationPolicy::Bidirectional, &GROUPS[1..], 1);
    world.restart_with_protocol(STATIC, of_static);
    world.restart_with_protocol(OTHER, of_other);
    world.stabilize(10);
    world
}

#[test]
fn a_topic_change_is_noticed_after_a_static_member_downgrades_the_group() {
    let mut world = group(RebalanceProtocol::Consumer, RebalanceProtocol::Cooperative);
    world.restart_with_protocol(STATIC, RebalanceProtocol::Cooperative);
    world.stabilize(10);
    world.apply_op(Op::Topic(0));
    world.converge();
}

#[test]
fn members_that_wait_for_partitions_receive_them_after_a_downgrade() {
    let mut world = World::new(Fault::None, MigrationPolicy::Bidirectional, &GROUPS[1..], 1);
    world.restart_with_protocol(STATIC, RebalanceProtocol::Consumer);
    world.restart_with_protocol(OTHER, RebalanceProtocol::Cooperative);
    world.step_client(STATIC);
    // The assignment interval elapses.
    world.apply_op(Op::AdvanceClock(200));
    // The classic client gets a member id, joins and syncs while all partitions have an owner.
    for _ in 0..3 {
        world.step_client(OTHER);
    }
    world.restart_with_protocol(STATIC, RebalanceProtocol::Cooperative);
    world.converge();
}

#[test]
fn the_partitions_of_a_member_that_has_left_are_reassigned_after_a_load() {
    let mut world = group(RebalanceProtocol::Cooperative, RebalanceProtocol::Consumer);
    world.retire(OTHER);
    world.step_client(OTHER);
    world.apply_op(Op::Replicated);
    world.apply_op(Op::Failover(0));
    world.converge();
}

#[test]
fn a_join_committed_during_a_failed_removal_keeps_the_member() {
    let mut world = group(RebalanceProtocol::Consumer, RebalanceProtocol::Cooperative);
    world.apply_op(Op::Subscribe(STATIC as u8, 1));
    world.step_client(STATIC);
    // The classic member's heartbeat starts its join timer of 9 seconds, which fires while the
    // write for its join is pending.
    world.step_client(OTHER);
    world.apply_op(Op::AdvanceClock(8_500));
    world.step_client(STATIC);
    for op in
        [Op::NextRequest(OTHER as u8), Op::AdvanceClock(900), Op::WriteSucceeds, Op::Replicated]
    {
        world.apply_op(op);
    }
    assert!(!world.has_member(OTHER));
    world.apply_op(Op::WriteFails(0));
    world.apply_op(Op::AdvanceClock(1_000));
    assert!(world.has_member(OTHER));
    world.converge();
}

//! Downgrades during an unfinished reconciliation, after which no member would trigger a rebalance.

use crate::mixed_protocols::client::RebalanceProtocol;
use crate::mixed_protocols::simulation::{Fault, GROUPS, Op, Simulation};
use kafka_coordination::group::MigrationPolicy;

/// The second group has one static and one dynamic client.
const STATIC_CLIENT: usize = 5;
const DYNAMIC_CLIENT: usize = 6;

/// Creates a stable group of a static and a dynamic client with these protocols.
fn stable_group(
    static_protocol: RebalanceProtocol,
    dynamic_protocol: RebalanceProtocol,
) -> Simulation {
    let mut simulation =
        Simulation::new(Fault::None, MigrationPolicy::Bidirectional, &GROUPS[1..], 1);
    simulation.restart_with_protocol(STATIC_CLIENT, static_protocol);
    simulation.restart_with_protocol(DYNAMIC_CLIENT, dynamic_protocol);
    simulation.stabilize(10);
    simulation
}

#[test]
fn a_topic_change_is_noticed_after_a_static_member_downgrades_the_group() {
    let mut simulation = stable_group(RebalanceProtocol::Consumer, RebalanceProtocol::Cooperative);
    simulation.restart_with_protocol(STATIC_CLIENT, RebalanceProtocol::Cooperative);
    simulation.stabilize(10);
    simulation.apply_op(Op::ChangeTopic(0));
    simulation.converge();
}

#[test]
fn members_that_wait_for_partitions_receive_them_after_a_downgrade() {
    let mut simulation =
        Simulation::new(Fault::None, MigrationPolicy::Bidirectional, &GROUPS[1..], 1);
    simulation.restart_with_protocol(STATIC_CLIENT, RebalanceProtocol::Consumer);
    simulation.restart_with_protocol(DYNAMIC_CLIENT, RebalanceProtocol::Cooperative);
    simulation.send_and_flush(STATIC_CLIENT);
    // The assignment interval elapses.
    simulation.apply_op(Op::AdvanceClock(200));
    // The classic client gets a member id, joins and syncs while all partitions have an owner.
    for _ in 0..3 {
        simulation.send_and_flush(DYNAMIC_CLIENT);
    }
    simulation.restart_with_protocol(STATIC_CLIENT, RebalanceProtocol::Cooperative);
    simulation.converge();
}

#[test]
fn the_partitions_of_a_member_that_has_left_are_reassigned_after_a_load() {
    let mut simulation = stable_group(RebalanceProtocol::Cooperative, RebalanceProtocol::Consumer);
    simulation.leave_permanently(DYNAMIC_CLIENT);
    simulation.send_and_flush(DYNAMIC_CLIENT);
    simulation.apply_op(Op::AdvanceHighWatermark);
    simulation.apply_op(Op::Failover(0));
    simulation.converge();
}

#[test]
fn a_join_committed_during_a_failed_removal_keeps_the_member() {
    let mut simulation = stable_group(RebalanceProtocol::Consumer, RebalanceProtocol::Cooperative);
    simulation.apply_op(Op::Subscribe(STATIC_CLIENT as u8, 1));
    simulation.send_and_flush(STATIC_CLIENT);
    // The classic member's heartbeat starts its join timer of 9 seconds, which fires while the
    // write for its join is pending.
    simulation.send_and_flush(DYNAMIC_CLIENT);
    simulation.apply_op(Op::AdvanceClock(8_500));
    simulation.send_and_flush(STATIC_CLIENT);
    for op in [
        Op::NextRequest(DYNAMIC_CLIENT as u8),
        Op::AdvanceClock(900),
        Op::WriteSucceeds,
        Op::AdvanceHighWatermark,
    ] {
        simulation.apply_op(op);
    }
    assert!(!simulation.has_member(DYNAMIC_CLIENT));
    simulation.apply_op(Op::WriteFails(0));
    simulation.apply_op(Op::AdvanceClock(1_000));
    assert!(simulation.has_member(DYNAMIC_CLIENT));
    simulation.converge();
}

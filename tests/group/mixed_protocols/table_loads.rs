//! A host that stores only the last value of each key restarts at each step of a migration.

use super::simulation::{Fault, GROUPS, Op, Simulation};
use crate::events::without_host_mistakes;
use Op::{CommitOffset, Flush, LoadTable, NextRequestAndFlush, Restart};
use kafka_coordination::group::MigrationPolicy;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The clients of the second group.
const STATIC: u8 = 5;
const DYNAMIC: u8 = 6;

/// The protocols of `Op::Restart`.
const COOPERATIVE: u8 = 0;
const EAGER: u8 = 1;
const CONSUMER: u8 = 2;

/// A stable group with committed offsets, whose clients have these protocols.
fn stable_group(fault: Fault, protocols: [u8; 2]) -> Simulation {
    let mut simulation = Simulation::new(fault, MigrationPolicy::Bidirectional, &GROUPS[1..], 1);
    (0..5).for_each(|client| simulation.leave_permanently(client));
    simulation.apply_op(Restart(STATIC, protocols[0]));
    simulation.apply_op(Restart(DYNAMIC, protocols[1]));
    simulation.stabilize(10);
    simulation.apply_op(CommitOffset(STATIC, false));
    simulation.apply_op(Flush);
    simulation
}

/// Restarts the coordinator before each request of the clients, until they have finished their
/// rebalance. Each restart begins a run of its own, in which the group must become stable.
fn restart_at_each_step(mut simulation: Simulation) {
    for step in 0..10 {
        simulation.apply_op(Flush);
        let mut restarted = simulation.clone();
        restarted.apply_op(LoadTable(step));
        restarted.settle();
        simulation.apply_op(NextRequestAndFlush([DYNAMIC, STATIC][step as usize % 2]));
        simulation.apply_op(Op::AdvanceClock(200));
    }
}

/// The only client of the consumer protocol leaves.
fn downgrade_by_leaving(fault: Fault, classic: u8) {
    let mut simulation = stable_group(fault, [classic, CONSUMER]);
    simulation.leave_permanently(DYNAMIC.into());
    restart_at_each_step(simulation);
}

#[test]
fn a_downgrade_by_a_member_that_leaves_survives_each_restart() {
    for classic in [COOPERATIVE, EAGER] {
        without_host_mistakes(|| downgrade_by_leaving(Fault::None, classic));
    }
}

#[test]
fn a_client_that_changes_its_protocol_survives_each_restart() {
    for (protocols, client, protocol) in [
        ([COOPERATIVE, COOPERATIVE], DYNAMIC, CONSUMER),
        ([EAGER, EAGER], STATIC, CONSUMER),
        ([COOPERATIVE, CONSUMER], STATIC, CONSUMER),
        ([CONSUMER, CONSUMER], DYNAMIC, EAGER),
        ([CONSUMER, COOPERATIVE], STATIC, COOPERATIVE),
        ([EAGER, CONSUMER], DYNAMIC, EAGER),
    ] {
        without_host_mistakes(|| {
            let mut simulation = stable_group(Fault::None, protocols);
            simulation.apply_op(Op::Leave(client));
            simulation.apply_op(Restart(client, protocol));
            simulation.apply_op(NextRequestAndFlush(client));
            restart_at_each_step(simulation);
        });
    }
}

#[test]
fn without_the_tombstone_of_a_downgrade_partitions_get_no_consumer() {
    let run = AssertUnwindSafe(|| downgrade_by_leaving(Fault::DropsDowngradeTombstone, EAGER));
    let panic = catch_unwind(run).expect_err("the group does not become stable");
    assert!(panic.downcast_ref::<String>().is_some_and(|it| it.starts_with("GP-9")));
}

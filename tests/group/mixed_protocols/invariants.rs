//! Checks the invariants of consumer groups (GN-n) and migrations (GM-n) under random operations.
//! The parent module defines the labels. A panic in `checker`, `snapshot` or `simulation` names the
//! violated invariant.

use crate::events::without_host_mistakes;
use crate::mixed_protocols::simulation::{CLIENTS, Fault, GROUPS, Op, Simulation};
use crate::outage::{Outage, outage};
use kafka_coordination::group::MigrationPolicy;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, TestRunner};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Generates an operation, weighted towards client requests, clock ticks and successful writes.
fn operation(clients: Range<usize>) -> impl Strategy<Value = Op> {
    let client = clients.start as u8..clients.end as u8;
    prop_oneof![
        30 => client.clone().prop_map(Op::NextRequest),
        4 => client.clone().prop_map(Op::Heartbeat),
        3 => client.clone().prop_map(Op::LoseResponse),
        3 => (client.clone(), any::<u8>()).prop_map(|(client, protocol)| Op::Restart(client, protocol)),
        2 => client.clone().prop_map(Op::Leave),
        3 => any::<(u8, u8, u64)>().prop_map(|(group, protocol, faults)| Op::RollingRestart(group, protocol, faults)),
        2 => (client.clone(), any::<u8>()).prop_map(|(client, subscription)| Op::Subscribe(client, subscription)),
        6 => (client.clone(), any::<bool>()).prop_map(|(client, is_transactional)| Op::CommitOffset(client, is_transactional)),
        2 => (client, any::<u8>()).prop_map(|(client, kind)| Op::InvalidRequest(client, kind)),
        8 => (0_u16..1_500).prop_map(Op::AdvanceClock),
        1 => (1_500_u16..30_000).prop_map(Op::AdvanceClock),
        1 => any::<i16>().prop_map(Op::SkewWallClock),
        14 => Just(Op::WriteSucceeds),
        1 => any::<u8>().prop_map(Op::WriteFails),
        14 => Just(Op::AdvanceHighWatermark),
        3 => prop::bool::weighted(0.8).prop_map(Op::ResolveRegexes),
        1 => any::<u8>().prop_map(Op::ChangeTopic),
        2 => any::<u64>().prop_map(Op::Failover),
        1 => any::<u64>().prop_map(Op::LoadTable),
        1 => any::<u8>().prop_map(Op::DeleteGroup),
        1 => Just(Op::ExpireOffsets),
        3 => Just(Op::Converge),
    ]
}

/// Three clients of the first group, of which the first is static.
const SMALL_GROUP_CLIENTS: [u8; 3] = [1, 2, 3];

/// Generates an operation for `SMALL_GROUP_CLIENTS`, with frequent protocol changes and log
/// failures.
fn small_group_operation() -> impl Strategy<Value = Op> {
    let client = || prop::sample::select(&SMALL_GROUP_CLIENTS[..]);
    prop_oneof![
        24 => client().prop_map(Op::NextRequestAndFlush),
        12 => client().prop_map(Op::NextRequest),
        5 => (client(), any::<u8>()).prop_map(|(client, protocol)| Op::Restart(client, protocol)),
        3 => client().prop_map(Op::Leave),
        1 => client().prop_map(Op::LoseResponse),
        3 => (100_u16..700).prop_map(Op::AdvanceClock),
        1 => (3_000_u16..10_000).prop_map(Op::AdvanceClock),
        3 => Just(Op::WriteSucceeds),
        3 => any::<u8>().prop_map(Op::WriteFails),
        3 => Just(Op::AdvanceHighWatermark),
        3 => any::<u64>().prop_map(Op::Failover),
        2 => any::<u64>().prop_map(Op::LoadTable),
    ]
}

fn policy() -> impl Strategy<Value = MigrationPolicy> {
    prop_oneof![
        6 => Just(MigrationPolicy::Bidirectional),
        1 => Just(MigrationPolicy::Upgrade),
        1 => Just(MigrationPolicy::Downgrade),
        1 => Just(MigrationPolicy::Disabled),
    ]
}

fn run(operations: &[Op], fault: Fault, policy: MigrationPolicy) -> Simulation {
    run_in(Simulation::new(fault, policy, &GROUPS, 1), operations, None)
}

fn run_in(mut simulation: Simulation, operations: &[Op], outage: Option<&Outage>) -> Simulation {
    without_host_mistakes(|| {
        for &operation in operations {
            simulation.apply_op(operation);
        }
        outage.inspect(|it| simulation.survive(it));
        simulation.converge();
    });
    simulation
}

/// Runs `1 / divisor` of the default number of cases, which `PROPTEST_CASES` overrides.
pub(crate) fn fraction_of_cases(divisor: u32) -> Config {
    let config = crate::seed::cases(256);
    Config { cases: config.cases.div_ceil(divisor), ..config }
}

proptest! {
    #![proptest_config(fraction_of_cases(8))]

    #[test]
    fn invariants_hold_under_random_operations(
        operations in proptest::collection::vec(operation(0..CLIENTS), 1..150),
        policy in policy(),
        outage in outage(),
    ) {
        run_in(Simulation::new(Fault::None, policy, &GROUPS, 1), &operations, Some(&outage));
    }

    /// GN-18: no integer overflows. A group at the maximum epoch rejects changes, so it need not
    /// converge.
    #[test]
    fn invariants_hold_at_the_maximum_epoch_and_time(
        operations in proptest::collection::vec(operation(0..CLIENTS), 1..100),
        policy in policy(),
        epochs_left in 0..8,
        ms_left in 1..100_000_i64,
    ) {
        let mut simulation = Simulation::new(Fault::None, policy, &GROUPS, 1);
        simulation.restart_at(i64::MAX - ms_left, i32::MAX - epochs_left);
        // Consumers come first: a classic member would replace an empty group, and begin at
        // generation 0.
        simulation.send_and_flush(2);
        simulation.send_and_flush(6);
        for operation in operations {
        simulation.apply_op(operation);
        }
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(32))]

    /// GN-17, GM-16: no response or record depends on the iteration order of a hash table.
    #[test]
    fn equal_inputs_give_equal_responses(
        operations in proptest::collection::vec(operation(0..CLIENTS), 1..150),
    ) {
        let policy = MigrationPolicy::Bidirectional;
        let [one, other] = [1, 77].map(|seed| {
            let mut simulation = Simulation::new(Fault::None, policy, &GROUPS, seed);
            simulation.recorded_outputs = Some(Vec::new());
            run_in(simulation, &operations, None)
        });
        prop_assert_eq!(one.recorded_outputs, other.recorded_outputs);
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(4))]

    /// GN-2, GM-2: a group of two clients converges to its target assignment. The scenarios are
    /// short, because a later rebalance often hides that an earlier rebalance was missed.
    #[test]
    fn a_small_group_converges(
        operations in proptest::collection::vec(operation(5..CLIENTS), 1..25),
        outage in outage(),
    ) {
        let simulation = Simulation::new(Fault::None, MigrationPolicy::Bidirectional, &GROUPS[1..], 1);
        run_in(simulation, &operations, Some(&outage));
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(2))]

    /// GM-1, GM-10: no partition has two consumers, and a failed write changes nothing, even if the
    /// group migrates during a rebalance. Rolling restarts and long scenarios seldom reach that
    /// case.
    #[test]
    fn invariants_hold_when_a_group_migrates_between_any_two_steps(
        mut operations in proptest::collection::vec(small_group_operation(), 1..60),
        rebalance_protocol in any::<[u8; 3]>(),
        outage in outage(),
    ) {
        // The first client owns all partitions when the others join.
        let restarts = SMALL_GROUP_CLIENTS.into_iter().zip(rebalance_protocol).map(|(client, protocol)| Op::Restart(client, protocol));
        let first_join = [Op::NextRequestAndFlush(1), Op::AdvanceClock(500), Op::NextRequestAndFlush(1), Op::NextRequestAndFlush(1)];
        operations.splice(..0, restarts.chain(first_join));
        let mut simulation = Simulation::new(Fault::None, MigrationPolicy::Bidirectional, &GROUPS[..1], 1);
        simulation.leave_permanently(0);
        simulation.leave_permanently(4);
        run_in(simulation, &operations, Some(&outage));
    }
}

/// Cases that the protocols leave to the client to handle. Random operations reach each case once
/// in hundreds of runs.
#[test]
fn invariants_hold_in_rare_cases() {
    use Op::{
        AdvanceClock, AdvanceHighWatermark, ChangeTopic, Converge, Failover, Heartbeat, Leave,
        NextRequest, Restart, RollingRestart, Subscribe, WriteSucceeds,
    };
    let cases: [&[Op]; 3] = [
        // A member reports its owned partitions before it has started to consume them, and the
        // response is lost.
        &[
            NextRequest(6),
            WriteSucceeds,
            AdvanceHighWatermark,
            NextRequest(5),
            Heartbeat(6),
            AdvanceClock(100),
            Failover(7_146_809_324_806_154_662),
            Heartbeat(6),
        ],
        // A static leader rejoins with version 8 of JoinGroup, and a topic gets a new partition.
        &[
            Subscribe(0, 26),
            RollingRestart(254, 252, 14_979_678_459_839_948_491),
            Converge,
            AdvanceClock(10_587),
            NextRequest(1),
            Converge,
            Restart(1, 253),
            ChangeTopic(191),
        ],
        // A static member of a classic group rejoins with one more topic.
        &[Restart(6, 0), Converge, Converge, Converge, Leave(5), Subscribe(5, 4)],
    ];
    for operations in cases {
        run(operations, Fault::None, MigrationPolicy::Bidirectional);
    }
    // A load loses the second round of a cooperative rebalance, and the static member that had
    // revoked a partition restarts.
    let operations = [
        RollingRestart(215, 43, 4_096_941_714_176_646_740),
        Failover(0),
        Converge,
        RollingRestart(19, 131, 3_701_777_508_434_745_623),
        Failover(0),
        Subscribe(6, 188),
        Converge,
        RollingRestart(254, 0, 2_342_134_086_493_914_899),
        Restart(5, 44),
    ];
    run(&operations, Fault::None, MigrationPolicy::Upgrade);
}

/// GN-11: after these steps of the wall clock, a regex could be refreshed in just the round in which
/// its group must be steady.
#[test]
fn a_group_with_a_regex_is_steady_after_a_step_of_the_wall_clock() {
    use Op::{ChangeTopic, Converge, DeleteTopic, Failover, SkewWallClock, Subscribe};
    let restart = Op::RollingRestart(144, 206, 10_196_524_399_778_130_640);
    let cases: [(i16, &[Op]); 3] =
        [(-5_435, &[]), (-5_420, &[DeleteTopic(1)]), (470, &[ChangeTopic(2), Failover(0)])];
    for (skew, changes) in cases {
        let resolve = [SkewWallClock(skew), Subscribe(2, 81), restart, Converge];
        run(&[&resolve, changes].concat(), Fault::None, MigrationPolicy::Bidirectional);
    }
}

/// Tests the checker: each injected fault violates an invariant.
#[test]
fn injected_faults_are_detected() {
    let faults = [
        (Fault::KeepsConsuming, "GN-20"),
        (Fault::IgnoresRevocation, "GN-8"),
        (Fault::KeepsFailedWrite, "GN-3"),
        (Fault::FencesAfterLostResponse, "GN-12"),
        (Fault::PartialLoad, "GN-3"),
    ];
    let mut found = Vec::new();
    for (fault, _) in faults {
        let mut runner = TestRunner::deterministic();
        let operations = proptest::collection::vec(operation(0..CLIENTS), 100..150);
        found.push((0..100).find_map(|_| {
            let operations = operations.new_tree(&mut runner).unwrap().current();
            let policy = MigrationPolicy::Bidirectional;
            let run = AssertUnwindSafe(|| _ = run(&operations, fault, policy));
            let panic = catch_unwind(run).err()?;
            Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
        }));
    }
    for ((fault, invariant), found) in faults.into_iter().zip(found) {
        let found = found.unwrap_or_else(|| panic!("{fault:?} is not found"));
        assert!(found.contains(invariant), "{fault:?}: {found}");
    }
}

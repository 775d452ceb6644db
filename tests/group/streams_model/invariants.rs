//! Checks the invariants of streams groups under random operations. A panic in `checker` or
//! `simulation` names the violated invariant by its label, GS-n, from the parent module.

use super::simulation::{CLIENTS, Fault, Op, Simulation};
use crate::events::without_host_mistakes;
use crate::mixed_protocols::fraction_of_cases;
use crate::outage::{Outage, outage};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A maximum batch size that fits every write of these groups.
const LARGE_BATCH_BYTES: usize = 1 << 20;

/// The clients of the second group.
const SECOND_GROUP_CLIENTS: Range<u8> = 5..CLIENTS.len() as u8;

/// Generates an operation, weighted towards client requests, clock ticks and successful writes.
fn operation(clients: Range<u8>) -> impl Strategy<Value = Op> {
    let client = || clients.clone();
    prop_oneof![
        24 => client().prop_map(Op::Heartbeat),
        20 => client().prop_map(Op::HeartbeatAndFlush),
        8 => any::<(u8, u8)>().prop_map(|(lost, mask)| Op::HeartbeatRound(lost & mask)),
        5 => client().prop_map(Op::LoseResponse),
        // `to` is the process in which the client restarts, if it moves.
        4 => (client(), prop::option::weighted(0.3, 0..3_u8)).prop_map(|(it, to)| Op::Restart(it, to)),
        3 => (client(), any::<bool>()).prop_map(|(it, is_temporary)| Op::Leave(it, is_temporary)),
        1 => any::<u8>().prop_map(Op::StopGroup),
        3 => client().prop_map(Op::CommitOffset),
        3 => (client(), any::<u8>()).prop_map(|(it, kind)| Op::InvalidRequest(it, kind)),
        8 => (0_u16..1_500).prop_map(Op::AdvanceClock),
        1 => (1_500_u16..30_000).prop_map(Op::AdvanceClock),
        1 => any::<i16>().prop_map(Op::SkewWallClock),
        8 => Just(Op::WriteSucceeds),
        5 => any::<u8>().prop_map(Op::WriteFails),
        6 => Just(Op::AdvanceHighWatermark),
        4 => Just(Op::CreateTopics),
        2 => any::<u8>().prop_map(Op::ChangeTopic),
        2 => any::<(u8, u8)>().prop_map(|(group, replicas)| Op::SetStandbyReplicas(group, replicas)),
        2 => any::<(u8, u8)>().prop_map(|(group, epochs)| Op::SetDescriptionEpoch(group, epochs)),
        3 => any::<u64>().prop_map(Op::Failover),
        2 => any::<u8>().prop_map(Op::DeleteGroup),
        2 => any::<u8>().prop_map(Op::ClassicJoin),
        1 => Just(Op::ExpireOffsets),
        1 => Just(Op::Converge),
    ]
}

/// Generates a list of operations. Half of the lists start by converging the groups.
fn operations(length: Range<usize>) -> impl Strategy<Value = Vec<Op>> {
    (any::<bool>(), vec(operation(0..CLIENTS.len() as u8), length)).prop_map(
        |(starts_converged, list)| {
            starts_converged.then_some(Op::Converge).into_iter().chain(list).collect()
        },
    )
}

/// A small batch size splits a target assignment into writes, some of which can fail or be lost.
fn batch_max_bytes() -> impl Strategy<Value = usize> {
    prop_oneof![Just(LARGE_BATCH_BYTES), 150..400_usize]
}

fn run(mut simulation: Simulation, operations: &[Op], outage: Option<&Outage>) -> Simulation {
    without_host_mistakes(|| {
        for &operation in operations {
            simulation.apply_op(operation);
        }
        outage.inspect(|it| simulation.survive(it));
        simulation.converge();
    });
    simulation
}

proptest! {
    #![proptest_config(fraction_of_cases(16))]

    #[test]
    fn invariants_hold_under_random_operations(
        operations in operations(1..100),
        batch_bytes in batch_max_bytes(),
        outage in outage(),
    ) {
        run(Simulation::new(Fault::None, batch_bytes, 1), &operations, Some(&outage));
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(4))]

    /// GS-4: a group of two clients becomes stable. The scenarios are short, because a later
    /// rebalance often hides that an earlier rebalance was missed. This group is often empty,
    /// deleted or converted.
    #[test]
    fn a_small_group_converges(
        starts_converged in any::<bool>(),
        operations in vec(operation(SECOND_GROUP_CLIENTS), 1..30),
        batch_bytes in batch_max_bytes(),
        outage in outage(),
    ) {
        let mut simulation = Simulation::new(Fault::None, batch_bytes, 1);
        simulation.apply_op(Op::StopGroup(0));
        if starts_converged {
            simulation.converge();
        }
        run(simulation, &operations, Some(&outage));
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(32))]

    /// GS-14: no output depends on the iteration order of a hash table.
    #[test]
    fn equal_inputs_give_equal_bytes(operations in operations(1..50)) {
        let [one, other] = [1, 77].map(|seed| {
            let mut simulation = Simulation::new(Fault::None, LARGE_BATCH_BYTES, seed);
            simulation.recorded_outputs = Some(Vec::new());
            run(simulation, &operations, None).recorded_outputs
        });
        prop_assert_eq!(one, other);
    }

    /// GS-14: no integer overflows. A group at the maximum epoch rejects changes, so it need not
    /// converge.
    #[test]
    fn invariants_hold_at_the_maximum_epoch_and_time(operations in operations(1..100), epochs_left in 0..12) {
        let mut simulation = Simulation::new(Fault::None, LARGE_BATCH_BYTES, 1);
        simulation.begin_near_overflow(i32::MAX - epochs_left);
        for operation in operations.into_iter().filter(|it| !matches!(it, Op::Converge)) {
            simulation.apply_op(operation);
        }
    }
}

/// Tests the checker: each injected fault violates an invariant.
#[test]
fn injected_faults_are_detected() {
    let faults = [
        (Fault::KeepsRunning, "GS-1:"),
        (Fault::IgnoresProcesses, "GS-2"),
        (Fault::SendsTasksOnce, "GS-4"),
        (Fault::PartialLoad, "GS-5"),
        (Fault::KeepsFailedWrite, "GS-6"),
        (Fault::NoStandbys, "GS-10"),
        (Fault::NoPlugin, "GS-11"),
    ];
    for (fault, invariant) in faults {
        let mut runner = TestRunner::deterministic();
        let is_detected = (0..200).any(|_| {
            let operations = operations(10..40).new_tree(&mut runner).unwrap().current();
            let run = AssertUnwindSafe(|| {
                _ = run(Simulation::new(fault, LARGE_BATCH_BYTES, 1), &operations, None);
            });
            let panic = catch_unwind(run).err();
            panic.is_some_and(|it| {
                it.downcast_ref::<String>().is_some_and(|it| it.contains(invariant))
            })
        });
        assert!(is_detected, "{fault:?} does not break {invariant}");
    }
}

//! Checks GS-n under random operations. A panic in `checker` or `world` names the violated
//! invariant.

use super::world::{CLIENTS, Fault, Op, World};
use crate::mixed::fraction_of_cases;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A maximum batch size that fits every write of these groups.
const LARGE_BATCH: usize = 1 << 20;

/// The clients of the second group.
const SECOND_GROUP_CLIENTS: Range<u8> = 5..CLIENTS.len() as u8;

/// Generates an operation, weighted towards client requests, clock ticks and successful writes.
fn operation(clients: Range<u8>) -> impl Strategy<Value = Op> {
    let client = || clients.clone();
    prop_oneof![
        24 => client().prop_map(Op::Heartbeat),
        20 => client().prop_map(Op::Step),
        8 => any::<(u8, u8)>().prop_map(|(some, others)| Op::Round(some & others)),
        5 => client().prop_map(Op::LoseResponse),
        4 => (client(), prop::option::weighted(0.3, 0..3_u8)).prop_map(|(it, to)| Op::Restart(it, to)),
        3 => (client(), any::<bool>()).prop_map(|(it, is_temporary)| Op::Leave(it, is_temporary)),
        1 => any::<u8>().prop_map(Op::Stop),
        3 => client().prop_map(Op::Commit),
        3 => (client(), any::<u8>()).prop_map(|(it, kind)| Op::InvalidRequest(it, kind)),
        8 => (0_u16..1_500).prop_map(Op::AdvanceClock),
        1 => (1_500_u16..30_000).prop_map(Op::AdvanceClock),
        1 => any::<i16>().prop_map(Op::SetClock),
        8 => Just(Op::WriteSucceeds),
        5 => any::<u8>().prop_map(Op::WriteFails),
        6 => Just(Op::Replicated),
        4 => Just(Op::CreateTopics),
        2 => any::<u8>().prop_map(Op::Topic),
        2 => any::<(u8, u8)>().prop_map(|(group, replicas)| Op::Standbys(group, replicas)),
        2 => any::<(u8, u8)>().prop_map(|(group, stored)| Op::StoredEpoch(group, stored)),
        3 => any::<u64>().prop_map(Op::Failover),
        2 => any::<u8>().prop_map(Op::Delete),
        2 => any::<u8>().prop_map(Op::ClassicJoin),
        1 => Just(Op::ExpireOffsets),
        1 => Just(Op::Converge),
    ]
}

/// Generates a list of operations. Half of the lists start by converging the groups.
fn operations(length: Range<usize>) -> impl Strategy<Value = Vec<Op>> {
    (any::<bool>(), vec(operation(0..CLIENTS.len() as u8), length)).prop_map(
        |(is_running, list)| is_running.then_some(Op::Converge).into_iter().chain(list).collect(),
    )
}

/// A small batch size splits a target assignment into writes, some of which can fail or be lost.
fn batch_max_bytes() -> impl Strategy<Value = usize> {
    prop_oneof![Just(LARGE_BATCH), 150..400_usize]
}

fn run(mut world: World, operations: &[Op]) -> World {
    for &operation in operations {
        world.apply_op(operation);
    }
    world.converge();
    world
}

proptest! {
    #![proptest_config(fraction_of_cases(16))]

    #[test]
    fn invariants_hold_under_random_operations(operations in operations(1..100), batch in batch_max_bytes()) {
        run(World::new(Fault::None, batch, 1), &operations);
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(4))]

    /// GS-4 after short scenarios of two clients. In longer scenarios a later rebalance often hides
    /// a missed one. The group of these clients is often empty, deleted or converted.
    #[test]
    fn a_small_group_converges(
        is_running in any::<bool>(),
        operations in vec(operation(SECOND_GROUP_CLIENTS), 1..30),
        batch in batch_max_bytes(),
    ) {
        let mut world = World::new(Fault::None, batch, 1);
        world.apply_op(Op::Stop(0));
        if is_running {
            world.converge();
        }
        run(world, &operations);
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(32))]

    /// GS-14. Nothing depends on the order of a hash table.
    #[test]
    fn equal_inputs_give_equal_bytes(operations in operations(1..50)) {
        let [one, other] = [1, 77].map(|seed| {
            let mut world = World::new(Fault::None, LARGE_BATCH, seed);
            world.transcript = Some(Vec::new());
            run(world, &operations).transcript
        });
        prop_assert_eq!(one, other);
    }

    /// GS-14. A group at the maximum epoch rejects changes, so it need not converge.
    #[test]
    fn invariants_hold_at_the_maximum_epoch_and_time(operations in operations(1..100), epochs_left in 0..12) {
        let mut world = World::new(Fault::None, LARGE_BATCH, 1);
        world.begin_near_overflow(i32::MAX - epochs_left);
        for operation in operations.into_iter().filter(|it| !matches!(it, Op::Converge)) {
            world.apply_op(operation);
        }
    }
}

/// Tests the checker: each planted fault, a bug injected on purpose, violates an invariant.
#[test]
fn planted_faults_are_detected() {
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
        let is_found = (0..200).any(|_| {
            let operations = operations(10..40).new_tree(&mut runner).unwrap().current();
            let run = AssertUnwindSafe(|| _ = run(World::new(fault, LARGE_BATCH, 1), &operations));
            let panic = catch_unwind(run).err();
            panic.is_some_and(|it| {
                it.downcast_ref::<String>().is_some_and(|it| it.contains(invariant))
            })
        });
        assert!(is_found, "{fault:?} does not break {invariant}");
    }
}

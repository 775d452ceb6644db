//! GC-1 to GC-25 under random operations. `checker` names the violated invariant.

use crate::classic::world::{Fault, Op, World};
use crate::mixed::fraction_of_cases;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Generates an operation, weighted towards client requests, clock ticks and successful writes.
fn operation() -> impl Strategy<Value = Op> {
    prop_oneof![
        30 => any::<u8>().prop_map(Op::NextRequest),
        2 => any::<u8>().prop_map(Op::Retry),
        2 => any::<u8>().prop_map(Op::Restart),
        2 => any::<(u8, u8)>().prop_map(|(client, to)| Op::ChangeProtocols(client, to)),
        1 => any::<u8>().prop_map(Op::Leave),
        3 => any::<(u8, u8)>().prop_map(|(client, kind)| Op::InvalidRequest(client, kind)),
        8 => (-50_i16..1_500).prop_map(Op::AdvanceClock),
        1 => (1_500_i16..30_000).prop_map(Op::AdvanceClock),
        1 => any::<u16>().prop_map(Op::FireTimersLate),
        14 => Just(Op::WriteSucceeds),
        1 => any::<u8>().prop_map(Op::WriteFails),
        14 => Just(Op::Replicated),
        1 => Just(Op::Failover),
        1 => any::<u8>().prop_map(Op::Delete),
        1 => Just(Op::ExpireOffsets),
        2 => Just(Op::Converge),
    ]
}

fn run(operations: &[Op], fault: Fault, max_size: usize, seed: u64) -> World {
    let mut world = World::new(fault, max_size, seed);
    for &operation in operations {
        world.apply_op(operation);
    }
    world.expire_all();
    world
}

proptest! {
    #![proptest_config(fraction_of_cases(4))]

    #[test]
    fn invariants_hold_under_random_operations(
        operations in proptest::collection::vec(operation(), 1..200),
        max_size in prop_oneof![3 => Just(usize::MAX), 1 => 1_usize..5],
    ) {
        run(&operations, Fault::None, max_size, 1);
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(16))]

    /// GC-22. Nothing depends on the order of a hash table.
    #[test]
    fn equal_inputs_give_equal_responses(
        operations in proptest::collection::vec(operation(), 1..200),
    ) {
        let [one, other] = [1, 77].map(|seed| run(&operations, Fault::None, usize::MAX, seed));
        prop_assert_eq!(one.transcript, other.transcript);
    }

    /// GC-23, if every write is committed immediately: a group does not affect other groups.
    #[test]
    fn groups_do_not_affect_each_other(
        operations in proptest::collection::vec(operation(), 1..200),
    ) {
        let of_group = |operation: &Op, group: u8| match *operation {
            Op::NextRequest(client) | Op::Retry(client) | Op::Restart(client) | Op::ChangeProtocols(client, _)
            | Op::Leave(client) | Op::InvalidRequest(client, _) => client % 2 == group,
            Op::Delete(deleted) => deleted % 2 == group,
            Op::AdvanceClock(_) | Op::FireTimersLate(_) => true,
            _ => false,
        };
        let [both, one] = [false, true].map(|is_alone| {
            let mut world = World::new(Fault::None, usize::MAX, 1);
            for operation in &operations {
                if of_group(operation, 0) || !is_alone && of_group(operation, 1) {
                    world.apply_op(*operation);
                    world.commit_all_writes();
                }
            }
            world.transcript.remove("a")
        });
        prop_assert_eq!(both, one);
    }
}

/// Tests the checker: each planted fault, a bug injected on purpose, violates an invariant.
#[test]
fn planted_faults_are_detected() {
    let faults = [
        (Fault::ByClientId, "is taken for"),
        (Fault::EarlyJoin, "GC-24:"),
        (Fault::EarlySync, "GC-12:"),
        (Fault::StaleTimer, "GC-21:"),
        (Fault::StaticMemberNeverExpires, "GC-17:"),
    ];
    let mut found = Vec::new();
    for (fault, _) in faults {
        let mut runner = TestRunner::deterministic();
        let operations = proptest::collection::vec(operation(), 200..300);
        found.push((0..200).find_map(|_| {
            let operations = operations.new_tree(&mut runner).unwrap().current();
            let run = AssertUnwindSafe(|| _ = run(&operations, fault, usize::MAX, 1));
            let panic = catch_unwind(run).err()?;
            Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
        }));
    }
    for ((fault, invariant), found) in faults.into_iter().zip(found) {
        let found = found.unwrap_or_else(|| panic!("{fault:?} is not found"));
        assert!(found.contains(invariant), "{fault:?}: {found}");
    }
}

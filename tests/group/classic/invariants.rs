//! Checks the invariants of classic groups under random operations. A panic in `checker` names the
//! violated invariant by its label, GC-n, from `src/group/classic/mod.rs`.

use crate::classic::simulation::{Fault, Op, Simulation};
use crate::events::without_host_mistakes;
use crate::mixed_protocols::fraction_of_cases;
use crate::outage::{Outage, outage};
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
        1 => any::<(u8, u8)>().prop_map(|(client, to)| Op::FailedRestart(client, to)),
        1 => any::<u8>().prop_map(Op::Leave),
        3 => any::<(u8, u8)>().prop_map(|(client, kind)| Op::InvalidRequest(client, kind)),
        8 => (-50_i16..1_500).prop_map(Op::AdvanceClock),
        1 => (1_500_i16..30_000).prop_map(Op::AdvanceClock),
        1 => any::<u16>().prop_map(Op::FireTimersLate),
        14 => Just(Op::WriteSucceeds),
        1 => any::<u8>().prop_map(Op::WriteFails),
        14 => Just(Op::AdvanceHighWatermark),
        1 => Just(Op::Failover),
        1 => any::<u8>().prop_map(Op::DeleteGroup),
        1 => Just(Op::ExpireOffsets),
        2 => Just(Op::Converge),
    ]
}

fn run(
    operations: &[Op],
    outage: Option<&Outage>,
    fault: Fault,
    max_size: usize,
    seed: u64,
) -> Simulation {
    let mut simulation = Simulation::new(fault, max_size, seed);
    without_host_mistakes(|| {
        for &operation in operations {
            simulation.apply_op(operation);
        }
        outage.inspect(|it| simulation.survive(it));
        simulation.expire_all();
    });
    simulation
}

proptest! {
    #![proptest_config(fraction_of_cases(4))]

    #[test]
    fn invariants_hold_under_random_operations(
        operations in proptest::collection::vec(operation(), 1..200),
        max_size in prop_oneof![3 => Just(usize::MAX), 1 => 1_usize..5],
        outage in outage(),
    ) {
        run(&operations, Some(&outage), Fault::None, max_size, 1);
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(16))]

    /// GC-22: no response or record depends on the iteration order of a hash table.
    #[test]
    fn equal_inputs_give_equal_responses(
        operations in proptest::collection::vec(operation(), 1..200),
    ) {
        let [one, other] = [1, 77].map(|seed| run(&operations, None, Fault::None, usize::MAX, seed));
        prop_assert_eq!(one.recorded_outputs, other.recorded_outputs);
    }

    /// GC-23: a group does not affect other groups, if every write is committed immediately.
    #[test]
    fn groups_do_not_affect_each_other(
        operations in proptest::collection::vec(operation(), 1..200),
    ) {
        let affects_group = |operation: &Op, group: u8| match *operation {
            Op::NextRequest(client) | Op::Retry(client) | Op::Restart(client) | Op::ChangeProtocols(client, _)
            | Op::Leave(client) | Op::InvalidRequest(client, _) => client % 2 == group,
            Op::DeleteGroup(deleted) => deleted % 2 == group,
            Op::AdvanceClock(_) | Op::FireTimersLate(_) => true,
            _ => false,
        };
        let [both, one] = [false, true].map(|is_alone| {
            let mut simulation = Simulation::new(Fault::None, usize::MAX, 1);
            for operation in &operations {
                if affects_group(operation, 0) || !is_alone && affects_group(operation, 1) {
                    simulation.apply_op(*operation);
                    simulation.commit_all_writes();
                }
            }
            simulation.recorded_outputs.remove("a")
        });
        prop_assert_eq!(both, one);
    }
}

/// Tests the checker: each injected fault violates an invariant.
#[test]
fn injected_faults_are_detected() {
    let faults = [
        (Fault::IdentifiesByClientId, "got the member id of"),
        (Fault::EarlyJoin, "GC-24:"),
        (Fault::EarlySync, "GC-12:"),
        (Fault::StaleTimer, "GC-21:"),
        (Fault::StaticMemberNeverExpires, "GC-17:"),
    ];
    let mut panics = Vec::new();
    for (fault, _) in faults {
        let mut runner = TestRunner::deterministic();
        let operations = proptest::collection::vec(operation(), 200..300);
        panics.push((0..200).find_map(|_| {
            let operations = operations.new_tree(&mut runner).unwrap().current();
            let run = AssertUnwindSafe(|| _ = run(&operations, None, fault, usize::MAX, 1));
            let panic = catch_unwind(run).err()?;
            Some(panic.downcast_ref::<String>().cloned().unwrap_or_default())
        }));
    }
    for ((fault, invariant), message) in faults.into_iter().zip(panics) {
        let message = message.unwrap_or_else(|| panic!("{fault:?} is not found"));
        assert!(message.contains(invariant), "{fault:?}: {message}");
    }
}

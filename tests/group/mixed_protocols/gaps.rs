//! Puts each input into each gap of each process of several steps. The simulation checks its
//! invariants at each step, and compares the end state with the plain model.

use super::simulation::{Fault, GROUPS, Gap, Op, Simulation};
use crate::events::without_host_mistakes;
use Op::{
    AdvanceClock, AdvanceHighWatermark, BeginLoad, ChangeTopic, CommitOffset, CommitOldestWrite,
    CommitWithoutMember, Configure, ContinueLoad, DeleteGroup, DeleteOffset, DeleteTopic,
    EndReplay, EndTransaction, ExpireOffsets, ExpireOldOffsets, Failover, Flush, Heartbeat,
    InvalidRequest, Leave, LoseResponse, NextRequest, NextRequestAndFlush, Read, RemoveMember,
    RepeatReports, ResolveLate, ResolveRegexes, Restart, Subscribe, WriteFails, WriteSucceeds,
};
use kafka_coordination::group::MigrationPolicy;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The clients of the group. The first two are members when a process begins.
const STATIC: u8 = 1;
const DYNAMIC: u8 = 2;
const NEW: u8 = 3;

/// The protocols of `Op::Restart`.
const COOPERATIVE: u8 = 0;
const EAGER: u8 = 1;
const CONSUMER: u8 = 2;

/// The subscriptions of `Op::Subscribe`. Clients begin with the topics "a" and "ab".
const ONLY_A: u8 = 1;
const WITHOUT_A: u8 = 2;
const REGEX: u8 = 3;

/// Each input makes at least one call to the coordinator, in whatever state that is.
const INPUTS: &[&[Op]] = &[
    // Clients.
    &[LoseResponse(NEW), NextRequest(NEW)],
    &[LoseResponse(DYNAMIC), NextRequest(DYNAMIC)],
    &[Subscribe(DYNAMIC, ONLY_A), Heartbeat(DYNAMIC), InvalidRequest(DYNAMIC, 0)],
    &[Subscribe(DYNAMIC, WITHOUT_A), Heartbeat(DYNAMIC), InvalidRequest(DYNAMIC, 3)],
    &[Subscribe(STATIC, REGEX), LoseResponse(STATIC), NextRequest(STATIC)],
    &[Leave(DYNAMIC), InvalidRequest(DYNAMIC, 4)],
    &[Leave(STATIC), Restart(STATIC, CONSUMER), NextRequest(STATIC)],
    &[Restart(STATIC, EAGER), NextRequest(STATIC)],
    &[CommitOffset(DYNAMIC, false), CommitOffset(STATIC, true), CommitWithoutMember(0, false)],
    &[EndTransaction(true)],
    &[EndTransaction(false)],
    // Administrators.
    &[RemoveMember(DYNAMIC)],
    &[DeleteOffset(0)],
    &[RemoveMember(STATIC), RemoveMember(DYNAMIC), RemoveMember(NEW), DeleteGroup(0)],
    // The metadata.
    &[ChangeTopic(1)],
    &[DeleteTopic(0)],
    &[DeleteTopic(0), ChangeTopic(0)],
    &[Configure(true)],
    // The host's own reports. The commit provides a write if none is in flight.
    &[CommitWithoutMember(0, true), WriteSucceeds, CommitOldestWrite],
    &[CommitWithoutMember(0, true), WriteFails(0)],
    &[RepeatReports],
    &[ResolveLate(0, true), ResolveRegexes(true)],
    &[ResolveRegexes(false), ResolveLate(0, false)],
    &[ExpireOldOffsets],
    // The load keeps the oldest uncommitted write, or none.
    &[Failover(2)],
    &[Failover(0)],
    // All sessions expire.
    &[AdvanceClock(12_500), ExpireOffsets],
];

/// A process of several steps, in a group with committed offsets and an open transaction.
#[derive(Clone, Copy)]
struct Process {
    /// The protocols of the three clients.
    protocols: [u8; 3],
    /// Each step, with the gap that follows it.
    steps: &'static [(&'static [Op], Gap)],
    /// What ends the process. The clients do the rest.
    end: &'static [Op],
}

/// The new coordinator finds a rebalance, of which the last records are not committed. The
/// resolution that its predecessor has requested is still running.
const LOAD: Process = Process {
    protocols: [COOPERATIVE, CONSUMER, CONSUMER],
    steps: &[
        (
            &[Subscribe(NEW, REGEX), NextRequest(NEW), BeginLoad(18), ContinueLoad(50)],
            Gap::Replaying,
        ),
        (&[ContinueLoad(100)], Gap::Replayed),
        (&[EndReplay], Gap::LoadUncommitted),
    ],
    end: &[AdvanceHighWatermark],
};

const UNCOMMITTED_WRITE: Process = Process {
    protocols: [CONSUMER; 3],
    steps: &[
        (&[NextRequest(NEW), CommitOffset(DYNAMIC, false), EndTransaction(true)], Gap::WriteQueued),
        (&[WriteSucceeds, WriteSucceeds, WriteSucceeds, CommitOldestWrite], Gap::WriteAppended),
        (&[AdvanceClock(5_100)], Gap::WriteTimedOut),
    ],
    end: &[AdvanceHighWatermark],
};

const ROLLBACK_OF_A_DELETION: Process = Process {
    protocols: [CONSUMER; 3],
    steps: &[
        (&[RemoveMember(STATIC), RemoveMember(DYNAMIC), DeleteGroup(0)], Gap::WriteQueued),
        (&[WriteFails(0)], Gap::RolledBack),
    ],
    end: &[],
};

const ROLLBACK_OF_A_DOWNGRADE: Process = Process {
    protocols: [COOPERATIVE, CONSUMER, CONSUMER],
    steps: &[(&[RemoveMember(DYNAMIC)], Gap::WriteInFlight), (&[WriteFails(0)], Gap::RolledBack)],
    end: &[],
};

/// The new member then gives up, so that no later rebalance repairs the group.
const ROLLBACK_OF_AN_UPGRADE: Process = Process {
    protocols: [COOPERATIVE, EAGER, CONSUMER],
    steps: &[(&[NextRequest(NEW)], Gap::WriteInFlight)],
    end: &[WriteFails(0), Restart(NEW, CONSUMER)],
};

/// The topic "ab" is missing, so that an input can create a topic that matches.
const RESOLUTION: Process = Process {
    protocols: [CONSUMER; 3],
    steps: &[
        (
            &[
                DeleteTopic(1),
                Subscribe(STATIC, REGEX),
                Subscribe(DYNAMIC, REGEX),
                NextRequestAndFlush(STATIC),
                NextRequestAndFlush(DYNAMIC),
            ],
            Gap::Resolving,
        ),
        (&[ResolveRegexes(true)], Gap::WriteInFlight),
    ],
    end: &[Flush],
};

/// The new member subscribes to one topic, so that the owner of all partitions revokes only a part.
const CONSUMER_REBALANCE: Process = Process {
    protocols: [CONSUMER; 3],
    steps: &[
        (&[ChangeTopic(0), RemoveMember(STATIC), Flush], Gap::Assigning),
        (
            &[
                NextRequestAndFlush(DYNAMIC),
                NextRequestAndFlush(DYNAMIC),
                AdvanceClock(200),
                Subscribe(NEW, ONLY_A),
                NextRequestAndFlush(NEW),
                NextRequestAndFlush(DYNAMIC),
            ],
            Gap::Unrevoked,
        ),
        (&[NextRequest(DYNAMIC)], Gap::Unreleased),
    ],
    end: &[Flush, NextRequestAndFlush(NEW)],
};

const CLASSIC_REBALANCE: Process = Process {
    protocols: [COOPERATIVE; 3],
    steps: &[
        (&[NextRequest(NEW), NextRequest(DYNAMIC), NextRequest(DYNAMIC)], Gap::PreparingRebalance),
        (&[NextRequest(STATIC), NextRequest(STATIC)], Gap::CompletingRebalance),
        (&[NextRequest(DYNAMIC), NextRequest(STATIC)], Gap::WriteInFlight),
    ],
    end: &[Flush],
};

const PROCESSES: [Process; 8] = [
    LOAD,
    UNCOMMITTED_WRITE,
    ROLLBACK_OF_A_DELETION,
    ROLLBACK_OF_A_DOWNGRADE,
    ROLLBACK_OF_AN_UPGRADE,
    RESOLUTION,
    CONSUMER_REBALANCE,
    CLASSIC_REBALANCE,
];

/// Runs one of many cases, and names it if it fails.
pub(crate) fn run_case(case: &dyn Debug, run: impl FnOnce()) {
    let result = catch_unwind(AssertUnwindSafe(|| without_host_mistakes(run)));
    assert!(result.is_ok(), "the case {case:?} has failed");
}

fn apply(simulation: &mut Simulation, operations: &[Op]) {
    for &operation in operations {
        simulation.apply_op(operation);
    }
}

impl Process {
    /// The stable group with which the process begins.
    fn begin(&self, policy: MigrationPolicy, has_small_batches: bool) -> Simulation {
        let mut simulation = Simulation::new(Fault::None, policy, &GROUPS[..1], 1);
        if has_small_batches {
            simulation.restart_with_small_batches();
        }
        for (client, protocol) in [STATIC, DYNAMIC, NEW].into_iter().zip(self.protocols) {
            simulation.apply_op(Restart(client, protocol));
        }
        simulation.leave_permanently(0);
        simulation.leave_permanently(4);
        // A cooperative group needs two rebalances.
        for _ in 0..12 {
            let round =
                [NextRequestAndFlush(STATIC), NextRequestAndFlush(DYNAMIC), AdvanceClock(600)];
            apply(&mut simulation, &round);
        }
        let commits = [CommitOffset(STATIC, false), CommitOffset(DYNAMIC, false)];
        apply(&mut simulation, &commits);
        apply(&mut simulation, &[CommitOffset(DYNAMIC, true), Flush]);
        simulation
    }

    /// Runs the process from the step `next` on, and then the clients until the group is stable.
    fn finish(&self, simulation: &mut Simulation, next: usize) {
        simulation.apply_op(Read(0));
        self.steps[next..].iter().for_each(|(step, _)| apply(simulation, step));
        apply(simulation, self.end);
        simulation.settle();
    }

    fn survives_each_input_in_each_gap(&self) {
        let mut simulation = self.begin(MigrationPolicy::Bidirectional, false);
        for (index, &(step, gap)) in self.steps.iter().enumerate() {
            apply(&mut simulation, step);
            assert!(simulation.is_in(gap), "the step {index} does not reach {gap:?}");
            for input in INPUTS {
                let mut branch = simulation.clone();
                run_case(&(input, gap, index), || {
                    apply(&mut branch, input);
                    assert!(branch.call_count > simulation.call_count, "the input is no call");
                    self.finish(&mut branch, index + 1);
                });
            }
        }
    }
}

#[test]
fn a_load_survives_each_input_in_each_gap() {
    LOAD.survives_each_input_in_each_gap();
}

#[test]
fn an_uncommitted_write_survives_each_input_in_each_gap() {
    UNCOMMITTED_WRITE.survives_each_input_in_each_gap();
}

#[test]
fn the_rollback_of_a_deletion_survives_each_input_in_each_gap() {
    ROLLBACK_OF_A_DELETION.survives_each_input_in_each_gap();
}

#[test]
fn the_rollback_of_a_migration_survives_each_input_in_each_gap() {
    ROLLBACK_OF_A_DOWNGRADE.survives_each_input_in_each_gap();
    ROLLBACK_OF_AN_UPGRADE.survives_each_input_in_each_gap();
}

#[test]
fn a_resolution_survives_each_input_in_each_gap() {
    RESOLUTION.survives_each_input_in_each_gap();
}

#[test]
fn a_consumer_rebalance_survives_each_input_in_each_gap() {
    CONSUMER_REBALANCE.survives_each_input_in_each_gap();
}

#[test]
fn a_classic_rebalance_survives_each_input_in_each_gap() {
    CLASSIC_REBALANCE.survives_each_input_in_each_gap();
}

/// The inputs are dealt out to the processes, so that each config gets each input. Here an input
/// can also arrive within a step, and the clients exchange their protocols.
#[test]
fn a_process_survives_several_inputs_with_each_config() {
    use MigrationPolicy::{Bidirectional, Disabled, Downgrade, Upgrade};
    let policies = [Bidirectional, Upgrade, Downgrade, Disabled].into_iter();
    let configs = policies.flat_map(|policy| [(policy, true), (policy, false)]);
    let count = INPUTS.len().div_ceil(PROCESSES.len());
    for (shift, (policy, has_small_batches)) in configs.enumerate() {
        for (index, mut process) in PROCESSES.into_iter().enumerate() {
            process.protocols.rotate_left(shift % 3);
            let steps = process.steps.iter().flat_map(|(step, _)| *step).chain(process.end);
            let mut operations: Vec<&[Op]> = steps.map(std::slice::from_ref).collect();
            let length = operations.len();
            let inputs = INPUTS.iter().cycle().skip(shift + index).step_by(PROCESSES.len());
            for (turn, input) in inputs.take(count).enumerate() {
                operations.insert(1 + (shift + 3 * turn) % length, input);
            }
            run_case(&(process.protocols, policy, has_small_batches, &operations), || {
                let mut simulation = process.begin(policy, has_small_batches);
                for operations in &operations {
                    apply(&mut simulation, operations);
                    simulation.apply_op(Read(0));
                }
                simulation.settle();
            });
        }
    }
}

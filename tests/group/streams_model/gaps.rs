//! Puts each input into each gap while a streams group gets its topics, its tasks and a second
//! member, and then checks that the group converges (GS-4).

use super::simulation::{Fault, Gap, Op, Simulation};
use crate::mixed_protocols::run_case;
use Op::{
    AdvanceClock, AdvanceHighWatermark, BeginLoad, ChangeTopic, ClassicJoin, CommitOffset,
    Converge, CreateTopics, DeleteGroup, ExpireOffsets, Failover, Heartbeat, HeartbeatAndFlush,
    Leave, LoseResponse, Restart, SetDescriptionEpoch, SetStandbyReplicas, StopGroup, WriteFails,
    WriteSucceeds,
};

/// The second group, and its clients.
const GROUP: u8 = 1;
const STATIC: u8 = 5;
const DYNAMIC: u8 = 6;

const INPUTS: &[&[Op]] = &[
    &[CommitOffset(STATIC), LoseResponse(STATIC), Heartbeat(STATIC)],
    &[LoseResponse(DYNAMIC), Heartbeat(DYNAMIC)],
    &[Leave(STATIC, true), Restart(STATIC, Some(2)), Heartbeat(STATIC)],
    &[Leave(STATIC, false), Leave(DYNAMIC, false), DeleteGroup(GROUP), Restart(STATIC, None)],
    &[Leave(STATIC, false), Leave(DYNAMIC, false), ClassicJoin(GROUP), Restart(STATIC, None)],
    // The source topic is deleted, the small topic gets another partition, and the others do.
    &[ChangeTopic(0)],
    &[ChangeTopic(1)],
    &[ChangeTopic(3)],
    &[SetStandbyReplicas(GROUP, 0)],
    &[SetDescriptionEpoch(GROUP, 2), WriteFails(1)],
    &[SetDescriptionEpoch(GROUP, 2), WriteSucceeds, AdvanceHighWatermark],
    &[Failover(2)],
    &[AdvanceClock(12_500), ExpireOffsets],
];

/// Each step, with the gap that follows it.
const STEPS: &[(&[Op], Gap)] = &[
    (&[HeartbeatAndFlush(STATIC), AdvanceClock(600), HeartbeatAndFlush(STATIC)], Gap::NotReady),
    (&[CreateTopics, Converge, Restart(DYNAMIC, None), Heartbeat(DYNAMIC)], Gap::WriteInFlight),
    (&[WriteSucceeds, Heartbeat(STATIC), WriteSucceeds], Gap::WriteAppended),
    // During the revocation, the removal of the new member is rolled back.
    (
        &[AdvanceHighWatermark, AdvanceHighWatermark, Leave(DYNAMIC, false), WriteFails(1)],
        Gap::Unrevoked,
    ),
    (&[BeginLoad(1)], Gap::Replaying),
];

#[test]
fn a_streams_group_survives_each_input_in_each_gap() {
    let mut simulation = Simulation::new(Fault::None, 1 << 20, 1);
    simulation.apply_op(StopGroup(0));
    simulation.apply_op(Leave(DYNAMIC, false));
    for (index, &(step, gap)) in STEPS.iter().enumerate() {
        for &operation in step {
            simulation.apply_op(operation);
        }
        assert_eq!(simulation.gap(), Some(gap), "after the step {index}");
        for &input in INPUTS {
            let mut branch = simulation.clone();
            let next_step = STEPS.get(index + 1).map_or(&[][..], |(step, _)| step);
            run_case(&(input, gap), || {
                input.iter().chain(next_step).for_each(|&operation| branch.apply_op(operation));
                branch.converge();
            });
        }
    }
}

/// No later change of a member hides a cache that an input has left stale.
#[test]
fn a_stable_streams_group_survives_each_input() {
    let mut simulation = Simulation::new(Fault::None, 1 << 20, 1);
    simulation.apply_op(StopGroup(0));
    simulation.converge();
    for &input in INPUTS {
        let mut branch = simulation.clone();
        run_case(&input, || {
            for &operation in input {
                branch.apply_op(operation);
            }
            branch.converge();
        });
    }
}

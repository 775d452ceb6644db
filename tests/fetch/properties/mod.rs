//! The invariants of fetch sessions, over random operations. A test has the number of its
//! invariant. They check what the cache returns and exports, not what the model does.
//!
//! - **FS-1** A shard has at most as many sessions as slots; while it keeps the eviction orders,
//!   each session is in the order by last use and in the orders by priority that it belongs to;
//!   cached partitions add up.
//! - **FS-2** What the orders hold of a session is what the session holds.
//! - **FS-3** A session's cached size is the number of its partitions when it was last used.
//! - **FS-4** Every live id is in its shard's range, is found, and is unique and positive.
//! - **FS-5** A consumer's session never displaces a follower's that is not stale.
//! - **FS-6** A creation removes at most one session; a refused one none.
//! - **FS-7** Evictions count the creations that removed a session; closing is none.
//! - **FS-8** No session is empty once a request of it was accepted; epochs are 1 to 2147483647.
//! - **FS-9** An accepted request, replayed, gets error 71 and changes nothing.
//! - **FS-10** A request that gets 70, 71 or 106 changes nothing.
//! - **FS-11** A request leaves its session with what it had and what was listed, without what was
//!   forgotten; what was there keeps its order, what is new follows in the order of the request.
//! - **FS-12** A name is learnt once and never changes.
//! - **FS-13** In a session by name every id is zero and every partition has a name.
//! - **FS-14** The size is that of the encoded response; querying it changes nothing.
//! - **FS-15** With the same reads again, the response includes what has records, an error, a
//!   preferred replica or a diverging epoch.
//! - **FS-16** What an incremental response includes is in the order of the reads.
//! - **FS-17** What is left out has no records, no error, and nothing that was not reported.
//! - **FS-18** The first response of a partition after an error is carried.
//! - **FS-19** What returned records moves to the end in the order of the reads, nothing else
//!   moves.
//! - **FS-20** A throttled response reports nothing and moves nothing; the epoch has moved on.
//! - **FS-21** When a request is accepted, both sides hold the same partitions.
//! - **FS-22** Folding all responses gives what a fetcher without a session sees.
//! - **FS-23** Two round trips without loss lead from any state back into a session.
//! - **FS-24** 1 follows 2147483647.
//! - **FS-25** Visiting what was marked gives the same responses and sessions as visiting
//!   everything.

mod cache;
mod end_to_end;
mod equality;
mod responses;
mod sessions;

use crate::model::driver::{Driver, Step, StepOutcome};
use crate::model::operation::{operations, setup};
use crate::seed::cases;
use kafka_coordination::fetch::ChangeTracking;
use proptest::test_runner::{TestCaseResult, TestRunner};

/// How many lists of operations an invariant is tried with.
const CASES: u32 = 40;

/// Shows each step of random runs to the check that `check` makes for a run.
fn after_each_step<C>(check: impl Fn() -> C)
where
    C: FnMut(&mut Driver, &Step) -> TestCaseResult,
{
    let mut runner = TestRunner::new(cases(CASES));
    let input = (setup(), operations(60));
    let result = runner.run(&input, |(setup, operations)| {
        crate::model::driver::run(&setup, ChangeTracking::Off, &operations, check())
    });
    if let Err(error) = result {
        panic!("{error}\n{runner}");
    }
}

/// The session that a step created.
fn created(step: &Step) -> Option<i32> {
    match &step.did {
        StepOutcome::Finished(finished) => {
            let id = finished.answer.session_id;
            let is_new = id != 0 && step.before.session(id).is_none();
            (is_new && step.after.session(id).is_some()).then_some(id)
        }
        _ => None,
    }
}

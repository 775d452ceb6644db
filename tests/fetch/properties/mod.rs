//! The invariants of fetch sessions, over random operations. A test's name starts with the id of
//! its invariant. The tests check what the cache returns and exports, except for FS-1 and FS-2: the
//! cache's sorted eviction maps are private, so these two check the model's maps against the
//! cache's sessions.
//!
//! - **FS-1** A shard has at most as many sessions as slots. While it maintains the eviction maps,
//!   each session is in the map by last use and in the priority maps that apply to it. The cached
//!   partition count is the sum of the session sizes.
//! - **FS-2** The eviction keys of a session match the session's current state.
//! - **FS-3** A session's cached size is the number of its partitions when it was last used.
//! - **FS-4** Every live id is in its shard's range, is found, and is unique and positive.
//! - **FS-5** A consumer's session never evicts a follower's session that is not stale.
//! - **FS-6** Creating a session removes at most one other; a rejected creation removes at most a
//!   stale one, which counts against a limit. A denied partition removes only its own session.
//! - **FS-7** The eviction count is the number of sessions that were evicted for a new one, or were
//!   idle for over an hour. Closing a session is not an eviction.
//! - **FS-8** No session is empty after it has accepted a request; epochs are 1 to 2147483647.
//! - **FS-9** Replaying an accepted request gets `INVALID_FETCH_SESSION_EPOCH` and changes nothing.
//! - **FS-10** A request that gets `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH` or
//!   `FETCH_SESSION_TOPIC_ID_ERROR` changes nothing.
//! - **FS-11** After a request, a session has its previous and the listed partitions, minus the
//!   forgotten ones. Previous partitions keep their order, and new ones follow in request order.
//! - **FS-12** A topic name is resolved once and never changes.
//! - **FS-13** In a session without topic ids, every id is zero and every partition has a name.
//! - **FS-14** `response_size` matches the encoded response, and calling it changes nothing.
//! - **FS-15** If the reads are unchanged, the next response includes the partitions with records,
//!   an error, a preferred replica or a diverging epoch.
//! - **FS-16** The partitions of an incremental response are the reads, unchanged and in order.
//! - **FS-17** An omitted partition has no records, no error, and no unreported offsets.
//! - **FS-18** The first read of a partition after an error is included in the response.
//! - **FS-19** Partitions that returned records move to the end of the session, in the order of the
//!   reads. No other partition moves.
//! - **FS-20** A throttled response reports and moves no partition, but the epoch has advanced.
//! - **FS-21** When a request is accepted, both sides hold the same partitions.
//! - **FS-22** Applying all responses in order gives the state that a sessionless fetcher sees.
//! - **FS-23** From any state, two round trips without loss re-establish a session.
//! - **FS-24** The session epoch wraps from 2147483647 to 1.
//! - **FS-25** Reading only the partitions that are marked as changed gives the same responses and
//!   sessions as reading all partitions.

mod cache;
mod end_to_end;
mod equality;
mod eviction;
mod responses;
mod sessions;

use crate::model::driver::{Driver, Step, StepOutcome};
use crate::model::operation::{cache_params, operations};
use crate::seed::cases;
use kafka_coordination::fetch::ChangeTracking;
use proptest::test_runner::{TestCaseResult, TestRunner};

/// The number of random runs per invariant.
const CASES: u32 = 40;

/// Checks each step of several random runs. `new_checker` creates a fresh checker for each run.
fn after_each_step<C>(new_checker: impl Fn() -> C)
where
    C: FnMut(&mut Driver, &Step) -> TestCaseResult,
{
    let mut runner = TestRunner::new(cases(CASES));
    let input = (cache_params(), operations(60));
    let result = runner.run(&input, |(cache_params, operations)| {
        crate::model::driver::run(&cache_params, ChangeTracking::Off, &operations, new_checker())
    });
    if let Err(error) = result {
        panic!("{error}\n{runner}");
    }
}

/// The session that a step created.
fn created_session_id(step: &Step) -> Option<i32> {
    match &step.outcome {
        StepOutcome::Finished(finished) => {
            let id = finished.response.session_id;
            let is_new = id != 0 && step.before.session(id).is_none();
            (is_new && step.after.session(id).is_some()).then_some(id)
        }
        _ => None,
    }
}

//! Producer ids, from the controller's blocks.

use kafka_coordination::producer::{ProducerIdBlock, ProducerIds};
use kafka_coordination::{ErrorCode, Monotonic};

const NOW: Monotonic = Monotonic::from_millis(0);
const NO_ID: Result<i64, ErrorCode> = Err(ErrorCode::CoordinatorLoadInProgress);

/// An allocator that has assigned the ids 100 to 119, and has requested the next block.
fn exhausted() -> ProducerIds {
    let mut ids = ProducerIds::new();
    assert_eq!((ids.take(NOW), ids.poll_request()), (NO_ID, true));
    ids.granted(ProducerIdBlock::new(100, 20).unwrap(), NOW);
    for id in 100..120 {
        assert_eq!(ids.take(NOW), Ok(id));
        assert_eq!(ids.poll_request(), id == 118, "the prefetch is nine tenths into the block");
    }
    assert_eq!((ids.take(NOW), ids.poll_request()), (NO_ID, false));
    ids
}

#[test]
fn a_block_is_a_range_of_non_negative_ids() {
    let range = |first, length| ProducerIdBlock::new(first, length).map(|it| it.first()..it.end());
    assert_eq!(range(0, 0), Ok(0..0));
    assert_eq!(range(i64::MAX - 5, 5), Ok(i64::MAX - 5..i64::MAX));
    for (first, length) in [(-1, 5), (5, -1), (i64::MAX - 5, 6)] {
        assert!(range(first, length).is_err(), "{length} from {first}");
    }
}

#[test]
fn a_block_is_used_only_if_it_starts_after_the_assigned_ids() {
    for (first, expected) in [(0, NO_ID), (119, NO_ID), (120, Ok(120)), (500, Ok(500))] {
        let mut ids = exhausted();
        ids.granted(ProducerIdBlock::new(first, 20).unwrap(), NOW);
        assert_eq!(ids.take(NOW), expected, "a block from {first}");
    }
}

#[test]
fn a_request_is_repeated_at_once_after_a_timeout_and_backs_off_after_an_error() {
    let mut ids = exhausted();
    ids.timed_out();
    assert_eq!((ids.take(NOW), ids.poll_request()), (NO_ID, true));
    let grant_used_ids =
        |ids: &mut ProducerIds, now| ids.granted(ProducerIdBlock::new(0, 20).unwrap(), now);
    for (ms, fail) in [1_000, 2_000].into_iter().zip([ProducerIds::refused, grant_used_ids]) {
        fail(&mut ids, NOW.saturating_add(ms));
        assert_eq!((ids.take(NOW.saturating_add(ms + 49)), ids.poll_request()), (NO_ID, false));
        assert_eq!((ids.take(NOW.saturating_add(ms + 50)), ids.poll_request()), (NO_ID, true));
    }
}

/// A broker whose controller's responses come late, twice, out of order or not at all.
#[derive(Clone, Debug)]
struct Broker {
    ids: ProducerIds,
    /// The end of the blocks that the controller has granted.
    granted_end: i64,
    /// The last id that was assigned.
    assigned: i64,
}

impl Broker {
    fn take(&mut self, now: Monotonic) -> bool {
        let Ok(id) = self.ids.take(now) else { return false };
        assert!((self.assigned + 1..self.granted_end).contains(&id), "{id} from {self:?}");
        self.assigned = id;
        true
    }

    fn grant(&mut self, length: i32) {
        let block = ProducerIdBlock::new(self.granted_end, length).unwrap();
        self.granted_end = block.end();
        self.ids.granted(block, NOW);
    }

    /// Checks that ids are assigned again once the controller responds, also after further calls.
    fn explore(&self, calls_left: u8) {
        let mut recovered = self.clone();
        recovered.ids.timed_out();
        let gets_id = (0..3).any(|_| {
            if recovered.ids.poll_request() {
                recovered.grant(2);
            }
            recovered.take(NOW.saturating_add(50))
        });
        assert!(gets_id, "{self:?}");
        let Some(calls_left) = calls_left.checked_sub(1) else { return };
        let calls: [fn(&mut Self); 7] = [
            |it| _ = it.take(NOW),
            |it| _ = it.ids.poll_request(),
            |it| it.grant(0),
            |it| it.grant(2),
            |it| it.ids.granted(ProducerIdBlock::new(it.granted_end - 2, 2).unwrap(), NOW),
            |it| it.ids.refused(NOW),
            |it| it.ids.timed_out(),
        ];
        for call in calls {
            let mut next = self.clone();
            call(&mut next);
            next.explore(calls_left);
        }
    }
}

#[test]
fn no_short_run_of_calls_repeats_an_id_or_stalls_the_allocator() {
    Broker { ids: ProducerIds::new(), granted_end: 2, assigned: -1 }.explore(5);
}

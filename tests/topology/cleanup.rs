//! Which streams groups the periodic cleanup of topology descriptions considers, and which groups
//! stay cleanup candidates.

use crate::fixtures::{SingleGroup, ZeroRandom, at_ms, drain, manager};
use kafka_coordination::topology::{Cleanup, Ending, Fencing, Groups, Life, StreamsGroup};

/// A group `g` that may have uncommitted records, or offsets.
struct LatestAndCommitted {
    latest: Option<StreamsGroup>,
    committed: Option<StreamsGroup>,
    has_offsets: bool,
}

impl Groups for LatestAndCommitted {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        self.latest
    }

    fn committed(&self, _: &str) -> Option<StreamsGroup> {
        self.committed
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        true
    }

    fn has_offsets(&self, _: &str) -> bool {
        self.has_offsets
    }
}

#[test]
fn a_group_is_cleaned_up_once_its_empty_state_is_committed_and_it_has_no_offsets() {
    let mut manager = manager(Fencing::Tokens, None);
    let [empty, live] = [Life::Empty, Life::Live].map(|life| SingleGroup::new(3, life).0);
    manager.observe("g", empty.as_ref());
    let mut group = LatestAndCommitted { latest: empty, committed: live, has_offsets: false };
    assert_eq!(
        manager.start_cleanup(&group, at_ms(0)),
        Cleanup::Idle,
        "the empty state is not committed"
    );
    group.committed = empty;
    group.has_offsets = true;
    assert_eq!(manager.start_cleanup(&group, at_ms(1)), Cleanup::Idle, "the group has offsets");
    assert!(!manager.is_busy("g"));
    group.has_offsets = false;
    assert!(matches!(manager.start_cleanup(&group, at_ms(2)), Cleanup::Started(_)));
    assert!(manager.is_busy("g"));
}

#[test]
fn a_rejoined_group_stays_a_cleanup_candidate_until_the_join_is_committed() {
    let mut manager = manager(Fencing::Tokens, None);
    let [empty, live] = [Life::Empty, Life::Live].map(|life| SingleGroup::new(3, life).0);
    manager.observe("g", empty.as_ref());
    let mut group = LatestAndCommitted { latest: live, committed: empty, has_offsets: true };
    assert_eq!(manager.start_cleanup(&group, at_ms(0)), Cleanup::Idle);
    assert_eq!(manager.uncleaned_count(), 1, "the record of the member may be rolled back");
    group.committed = live;
    assert_eq!(manager.start_cleanup(&group, at_ms(1)), Cleanup::Idle);
    assert_eq!(manager.uncleaned_count(), 0);
}

#[test]
fn a_group_may_not_be_removed_until_the_delete_of_its_description_is_recorded() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(-2, Life::Empty);
    manager.observe("g", group.0.as_ref());
    manager.start_cleanup(&group, at_ms(0));
    let call = drain(&mut manager, &mut group, at_ms(0)).delete_calls.remove(0);
    manager.delete_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(0));
    let nothing_stored = SingleGroup::new(-1, Life::Empty);
    assert!(
        !manager.may_remove("g", nothing_stored.0.as_ref()),
        "the result of the delete is not written yet"
    );
    assert!(!manager.may_remove("g", None), "also if the group no longer exists");
    drain(&mut manager, &mut group, at_ms(0));
    assert!(manager.may_remove("g", group.0.as_ref()));
}

//! The default timeouts of plugin calls.

use crate::fixtures::{PUSH_REQUEST, SingleGroup, ZeroRandom, at_ms, drain, manager};
use kafka_coordination::topology::{Fencing, Life};

/// The member's request times out after 30 seconds.
#[test]
fn a_push_fails_after_twenty_seconds() {
    let (mut manager, mut group) =
        (manager(Fencing::Tokens, None), SingleGroup::new(-1, Life::Live));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    assert_eq!(drain(&mut manager, &mut group, at_ms(0)).set_calls.len(), 1);
    assert_eq!(manager.next_deadline(), Some(at_ms(20_000)));
    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(20_000));
    let responses = drain(&mut manager, &mut group, at_ms(20_000)).push_responses;
    assert!(matches!(responses[..], [(_, Err(_))]), "{responses:?}");
}

#[test]
fn a_delete_fails_after_ten_minutes() {
    let (mut manager, mut group) =
        (manager(Fencing::Tokens, None), SingleGroup::new(3, Life::Empty));
    manager.delete_groups(["g"], &group, at_ms(0));
    assert_eq!(drain(&mut manager, &mut group, at_ms(0)).delete_calls.len(), 1);
    for (ms, failed_deletes) in [(599_999, 0), (600_000, 1)] {
        manager.handle_timeout(&group, &mut ZeroRandom, at_ms(ms));
        assert_eq!(manager.stats().counters.failed_deletes, failed_deletes);
    }
}

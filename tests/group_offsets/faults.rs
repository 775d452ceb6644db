//! Bugs that are injected on purpose, modelled on bugs of other coordinators. The checks of the
//! [host](crate::host) must detect each bug.

use crate::host::{Fault, Host};
use crate::operation::operations;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

/// The maximum number of operation lists that are tried for each fault.
const MAX_ATTEMPTS: usize = 2_000;

fn is_detected(fault: Fault) -> bool {
    let mut runner = TestRunner::deterministic();
    (0..MAX_ATTEMPTS).any(|_| {
        let operations = operations().new_tree(&mut runner).unwrap().current();
        Host::new(fault).run(&operations).is_err()
    })
}

#[test]
fn offsets_of_a_live_group_that_expire_are_detected() {
    assert!(is_detected(Fault::ExpiresLiveGroups));
}

#[test]
fn transactional_offsets_that_are_ordered_by_their_marker_are_detected() {
    assert!(is_detected(Fault::OrdersByMarker));
}

#[test]
fn an_expiration_that_ignores_open_transactions_is_detected() {
    assert!(is_detected(Fault::IgnoresOpenTransactions));
}

#[test]
fn a_failed_write_that_is_not_rolled_back_is_detected() {
    assert!(is_detected(Fault::KeepsFailedWrite));
}

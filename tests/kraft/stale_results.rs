//! A replica that has restarted gets the results that its predecessor was waiting for.

use crate::host::{Host, empty_fetch_response};
use crate::peers::{fetch_response, start_with, vote_response, voted_for};
use crate::random::ZeroRandom;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Leader};
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::{Correlation, ElectionState};

/// The correlation id of the first request that is sent after `delay_ms`.
fn first_request(host: &mut Host, delay_ms: i64) -> Correlation {
    host.advance(delay_ms);
    host.tick();
    host.take_requests()[0].0
}

/// A candidate whose election has timed out asks for pre-votes in its epoch, and is a candidate of
/// that epoch again after a restart. A pre-vote that counted as a vote could elect a second leader.
#[test]
fn a_pre_vote_from_before_a_restart_does_not_count_as_a_vote() {
    let start = || start_with(voted_for(1), &[1, 2, 3]);
    let pre_vote = first_request(&mut start(), 1_000);
    let mut host = start();
    let vote = first_request(&mut host, 0);

    host.respond(pre_vote, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Candidate, 5));
    host.respond(vote, vote_response(true, 5));
    assert_eq!(host.role_and_epoch(), (Leader, 5));
}

#[test]
fn a_fetch_response_from_before_a_restart_is_ignored() {
    let in_epoch_4 = ElectionState::with_elected_leader(4, 2, None, []).unwrap();
    for (mut earlier, delay_ms) in [(Host::follower(), 1), (start_with(in_epoch_4, &[1, 2, 3]), 0)]
    {
        let stale = first_request(&mut earlier, 0);
        let mut host = Host::follower();
        let fetch = first_request(&mut host, delay_ms);

        host.respond(stale, fetch_response(2, 5, empty_fetch_response(Some(10))));
        assert_eq!(host.replica.log().high_watermark(), 0);
        host.respond(fetch, fetch_response(2, 5, empty_fetch_response(Some(10))));
        assert_eq!(host.replica.log().high_watermark(), 10);
    }
}

#[test]
fn a_truncation_or_snapshot_installation_that_was_not_requested_is_ignored() {
    let mut host = Host::follower();
    let before = host.replica.log().clone();
    host.replica.truncated(7, &mut ZeroRandom, host.now);
    assert_eq!(host.replica.log(), &before);
    let snapshot = OffsetAndEpoch::new(50, 5);
    host.replica.snapshot_installed(snapshot, Vec::new(), &mut ZeroRandom, host.now);
    assert_eq!((host.replica.log(), host.replica.fatal()), (&before, None));
}

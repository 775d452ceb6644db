//! The warnings of failures that are normal for a moment, but not for a minute.

use crate::administration::{api_versions_request, catch_up_all, leader, update_voter};
use crate::damage::{REJECTIONS, SILENT_ADDRESS, damage, warning};
use crate::host::{Host, config, empty_fetch_response, endpoints, static_storage};
use crate::peers::{fetch_request, fetch_response, led_by, peer_response};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{Answer, FetchedRecords, Request, Response};
use kafka_coordination::kraft::voters::SupportedVersions;

const NONE: [&str; 0] = [];
const ERROR: ErrorCode = ErrorCode::UnknownServerError;

/// Lets time pass for a leader whose voters fetch.
fn lead(host: &mut Host, ms: i64) {
    for step in core::iter::repeat_n(500, usize::try_from(ms / 500).unwrap()).chain([ms % 500]) {
        host.advance(step);
        catch_up_all(host);
    }
}

/// A voter advertises the address of node 7, whose probe gets this response, if any.
fn advertise(host: &mut Host, id: i32, response: Option<Response>) {
    update_voter(host, id, endpoints(7));
    let (correlation, _) = api_versions_request(host).unwrap();
    if let Some(response) = response {
        host.respond(correlation, response);
    }
}

/// Voter 2 advertises a silent address `count` times, each after `pause_ms`.
fn keep_advertising(host: &mut Host, count: usize, pause_ms: i64) {
    for _ in 0..count {
        lead(host, pause_ms);
        advertise(host, 2, None);
    }
}

#[test]
fn a_leader_names_a_voter_whose_new_address_is_silent_for_a_minute() {
    let mut host = leader();
    assert_eq!(damage(|| keep_advertising(&mut host, 24, 2_500)), NONE);
    let logged = warning(|| keep_advertising(&mut host, 1, 2_500));
    let fields = format!("voter_id=2 endpoint={}", endpoints(7).iter().next().unwrap());
    assert!(logged.contains(SILENT_ADDRESS) && logged.ends_with(&fields), "{logged}");
    assert_eq!(damage(|| keep_advertising(&mut host, 12, 2_500)), [SILENT_ADDRESS; 3]);
}

#[test]
fn attempts_that_are_far_apart_are_no_lasting_failure() {
    let config = config();
    let pause_ms = i64::from(5 * config.quorum.fetch_timeout_ms + config.request_timeout_ms);
    assert_ne!(damage(|| keep_advertising(&mut leader(), 8, pause_ms)), NONE);
    assert_eq!(damage(|| keep_advertising(&mut leader(), 8, pause_ms + 1)), NONE);
}

#[test]
fn only_a_successful_probe_of_that_voter_starts_the_minute_again() {
    // The versions are not those of the update, so the address stays new.
    let supported_versions = Some(SupportedVersions::ONLY_V0);
    let versions = |error| Response::ApiVersions { error, supported_versions };
    for (id, response, warns) in [
        (2, versions(ErrorCode::None), false),
        (3, versions(ErrorCode::None), true),
        (2, versions(ERROR), true),
        (2, Response::Failed(ErrorCode::BrokerNotAvailable), true),
        (2, Response::Broker, true),
    ] {
        let mut host = leader();
        let logged = damage(|| {
            keep_advertising(&mut host, 12, 2_500);
            lead(&mut host, 2_500);
            advertise(&mut host, id, Some(response.clone()));
            keep_advertising(&mut host, 12, 2_500);
        });
        assert_eq!(logged, warns.then_some(SILENT_ADDRESS).as_slice(), "{id}, {response:?}");
    }
}

#[test]
fn a_voter_is_not_blamed_for_the_address_of_another() {
    let mut host = leader();
    keep_advertising(&mut host, 24, 2_500);
    lead(&mut host, 2_500);
    assert_eq!(damage(|| advertise(&mut host, 3, None)), NONE);
}

/// Responds to the replica's requests for `seconds`. Where `respond` has no response, a fetch
/// succeeds, and another request fails.
fn serve(host: &mut Host, seconds: i64, respond: impl Fn(&Request) -> Option<Response>) {
    for _ in 0..seconds * 4 {
        host.advance(250);
        for (correlation, _, request) in host.take_requests() {
            let response = respond(&request).unwrap_or_else(|| match request {
                Request::Fetch(_) => fetch_response(2, 5, empty_fetch_response(None)),
                _ => Response::Failed(ErrorCode::BrokerNotAvailable),
            });
            host.respond(correlation, response);
        }
    }
}

fn follower_among(voters: &[i32]) -> Host {
    Host::start(config(), static_storage(voters, &[(9, 5)], led_by(2)))
}

/// Checks that `run`, which takes a number of seconds, warns of `api` only after a minute.
#[track_caller]
fn assert_warns_of(api: &str, mut run: impl FnMut(i64)) {
    assert_eq!(damage(|| run(60)), NONE);
    let logged = warning(|| run(10));
    let fields = format!("peer_id=2 api={api:?} error={ERROR}");
    assert!(logged.contains(REJECTIONS) && logged.ends_with(&fields), "{logged}");
    assert!(matches!(damage(|| run(30))[..], [REJECTIONS, REJECTIONS] | [_, _, REJECTIONS]));
}

#[test]
fn each_top_level_error_that_has_no_other_report_is_named_after_a_minute() {
    let reported = [ErrorCode::InconsistentClusterId, ErrorCode::ClusterAuthorizationFailed];
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let warns = |response: Response| {
            let mut host = follower_among(&[2, 3]);
            damage(|| serve(&mut host, 62, |_| Some(response.clone()))).contains(&REJECTIONS)
        };
        assert_eq!(
            warns(Response::Fetch(Answer::failed(error))),
            !reported.contains(&error),
            "{error}"
        );
        assert!(!warns(Response::Failed(error)), "the host knows of {error}");
    }
}

#[test]
fn a_follower_names_the_rejected_api_while_its_other_requests_succeed() {
    type Respond = fn(&Request) -> Option<Response>;
    let fetch: Respond = |_| Some(Response::Fetch(Answer::failed(ERROR)));
    let fetch_snapshot: Respond = |request| {
        let snapshot = Some(OffsetAndEpoch::new(50, 5));
        Some(match request {
            Request::FetchSnapshot(_) => Response::FetchSnapshot(Answer::failed(ERROR)),
            _ => fetch_response(2, 5, FetchedRecords { snapshot, ..empty_fetch_response(None) }),
        })
    };
    let update: Respond = |request| {
        matches!(request, Request::UpdateVoter(_)).then(|| Response::UpdateVoter {
            error: ERROR,
            leader_id: Some(2),
            epoch: 5,
            leader_endpoints: endpoints(2),
        })
    };
    let vote: Respond = |request| {
        Some(match request {
            Request::Vote(_) => Response::Vote(Answer::failed(ERROR)),
            _ => Response::Failed(ErrorCode::BrokerNotAvailable),
        })
    };
    for (api, voters, respond) in [
        ("Fetch", [2, 3], fetch),
        ("FetchSnapshot", [2, 3], fetch_snapshot),
        ("UpdateRaftVoter", [1, 2], update),
        ("Vote", [1, 2], vote),
    ] {
        let mut host = follower_among(&voters);
        assert_warns_of(api, |seconds| serve(&mut host, seconds, respond));
    }
}

#[test]
fn a_leader_names_a_voter_that_keeps_rejecting_it() {
    let mut host = leader();
    let end_offset = host.replica.log().end_offset();
    assert_warns_of("BeginQuorumEpoch", |seconds| {
        for _ in 0..seconds * 2 {
            host.serve_fetch(&fetch_request(3, (end_offset, 6), 6));
            host.advance(500);
            for (correlation, ..) in host.take_requests() {
                host.respond(correlation, Response::BeginQuorumEpoch(Answer::failed(ERROR)));
            }
        }
    });
}

#[test]
fn a_response_without_a_top_level_error_starts_the_minute_again() {
    for error in [ErrorCode::None, ErrorCode::NotLeaderOrFollower] {
        let mut host = follower_among(&[2, 3]);
        let response =
            Response::Fetch(peer_response(error, Some(2), 5, empty_fetch_response(None)));
        let logged = damage(|| {
            for _ in 0..3 {
                serve(&mut host, 50, |_| Some(Response::Fetch(Answer::failed(ERROR))));
                serve(&mut host, 1, |_| Some(response.clone()));
            }
        });
        assert_eq!(logged, NONE);
    }
}

//! The rule by which a node chooses among a name's addresses, at times that the tests supply.

use super::net::route::{Route, is_rejection, routes};
use crate::events::events;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::{Answer, PartitionAnswer, Response};
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

#[allow(dead_code, clippy::duplicate_mod, reason = "a table that no other test uses")]
#[path = "../../src/net/route.rs"]
mod flooded;

fn local(ports: &[u16]) -> Vec<SocketAddr> {
    ports.iter().map(|&port| ([127, 0, 0, 1], port).into()).collect()
}

/// Returns the port that is tried first, and lets its connect fail.
fn fail(name: &str, found: &[u16]) -> u16 {
    routes(name, 1, &local(found)).next().unwrap().address.port()
}

fn connect(name: &str, found: &[u16]) -> Route {
    let mut route = routes(name, 1, &local(found)).next().unwrap();
    route.works = true;
    route
}

fn at(second: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_secs(second)
}

/// The second at which a rejection closes the connection.
fn closed_at(mut route: Route, rejections: impl IntoIterator<Item = u64>) -> Option<u64> {
    rejections.into_iter().find(|&second| !route.keep_after(true, at(second)))
}

#[test]
fn each_address_has_its_turn_however_the_lookups_rotate() {
    for step in 0..3 {
        let (name, mut found) = (format!("rotated-by-{step}.test"), [1, 2, 3]);
        for expected in [1, 2, 3, 1] {
            assert_eq!(fail(&name, &found), expected);
            found.rotate_left(step);
        }
    }
}

#[test]
fn an_address_that_works_stays_first_while_the_name_has_it() {
    let lookups = [&[1, 2][..], &[2, 1], &[3, 2, 1], &[3], &[1, 3]];
    assert_eq!(lookups.map(|found| connect("works.test", found).address.port()), [1, 1, 1, 3, 3]);
}

#[test]
fn connects_that_fail_together_skip_no_address() {
    let name = "together.test";
    drop([(); 2].map(|()| routes(name, 1, &local(&[1, 2, 3])).next()));
    assert_eq!(fail(name, &[1, 2, 3]), 2);
}

#[test]
fn each_address_gets_ten_seconds_from_its_first_rejection() {
    for (name, found, turns) in [("two.test", &[1, 2][..], [1, 2, 1]), ("one.test", &[1], [1; 3])] {
        for (port, start) in turns.into_iter().zip([100, 110, 120]) {
            let route = connect(name, found);
            assert_eq!(route.address.port(), port);
            assert_eq!(closed_at(route, start..200), Some(start + 10));
        }
    }
}

#[test]
fn one_rejection_closes_no_idle_connection_and_no_new_one() {
    let mut route = connect("idle.test", &[1, 2]);
    assert!(route.keep_after(false, at(0)));
    assert_eq!(closed_at(route, [600, 610, 1_200]), None);
    assert_eq!(closed_at(connect("idle.test", &[1, 2]), [1_800]), None);
}

#[test]
fn a_success_starts_the_time_again() {
    let mut route = connect("success.test", &[1, 2]);
    assert!((0..=10).all(|second| route.keep_after(second < 10, at(second))));
    assert_eq!(closed_at(route, 11..99), Some(21));
}

#[test]
fn the_time_outlives_a_connection() {
    let reconnect = || connect("reconnected.test", &[1, 2]);
    assert_eq!((0..99).find_map(|second| closed_at(reconnect(), [second])), Some(10));
    assert_eq!(reconnect().address.port(), 2);
}

/// The name has moved, or its one address is a load balancer's.
#[test]
fn the_successes_of_another_connection_keep_no_wrong_one_open() {
    for (name, port) in [("moved.test", 2), ("balanced.test", 1)] {
        let (wrong, mut right) = (connect(name, &[1]), connect(name, &[port]));
        let seconds = (0..99).inspect(|&second| assert!(right.keep_after(false, at(second))));
        assert_eq!(closed_at(wrong, seconds), Some(10));
    }
}

#[test]
fn only_a_name_gets_a_warning() {
    let warnings = |host| events(|| assert_eq!(closed_at(connect(host, &[7]), 0..99), Some(10)));
    assert_eq!(warnings("127.0.0.7"), [""; 0]);
    let [warning]: [String; 1] = warnings("warned.test").try_into().unwrap();
    assert!(warning.starts_with("WARN"), "{warning}");
    assert!(warning.contains(r#"name="warned.test" address=127.0.0.1:7"#), "{warning}");
}

#[test]
fn a_limited_number_of_names_is_remembered() {
    let found = local(&[1, 2, 3]);
    let fail = |port| flooded::routes("many.test", port, &found).next().unwrap().address.port();
    assert!((0..4096).all(|port| fail(port) == 1));
    assert_eq!([0, 4096, 0].map(fail), [2, 1, 1]);
}

#[test]
fn each_error_is_a_rejection_and_a_vote_that_is_not_granted_is_none() {
    for error in ErrorCode::all() {
        let partition = Some(PartitionAnswer { error, leader_id: None, epoch: 1, body: false });
        let vote = Response::Vote(Answer { partition, ..Answer::failed(ErrorCode::None) });
        assert_eq!(is_rejection(&vote), !error.is_none());
        assert_eq!(is_rejection(&Response::VoterChange(error)), !error.is_none());
        assert!(is_rejection(&Response::Fetch(Answer::failed(error))));
    }
}

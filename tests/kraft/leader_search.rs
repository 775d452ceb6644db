//! Which bootstrap servers an observer asks while nodes are silent or refuse connections. The random
//! choice is always the first server here. `tests/simulation` measures whole failovers.

use crate::host::{Host, config, empty_fetch_response, node, storage};
use crate::peers::{fetch_response, led_by, not_leader_response, peer_response};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    FetchedRecords, FetchedSnapshot, Node, Request, Response,
};
use kafka_coordination::kraft::{Correlation, ElectionState};

const TIMEOUT_MS: i64 = 2_000;

/// An observer of the voters 2, 3 and 4. Its bootstrap servers get the ids from -2 downwards.
fn observer(election: ElectionState, servers: &[Node]) -> Host {
    let mut config = config();
    config.bootstrap = (2..).zip(servers).map(|(id, it)| Node { id: -id, ..it.clone() }).collect();
    let mut host = Host::start(config, storage(&[2, 3, 4], &[(9, 4)], election));
    host.tick();
    host
}

fn without_leader() -> ElectionState {
    ElectionState::with_unknown_leader(5, [])
}

/// Lets `count` requests time out. Returns their destinations.
fn time_out(host: &mut Host, count: usize) -> Vec<i32> {
    let mut destination = || {
        let (_, to, _) = host.take_only_request();
        host.advance(TIMEOUT_MS);
        to.id
    };
    (0..count).map(|_| destination()).collect()
}

fn respond(host: &mut Host, response: Response) {
    let (correlation, ..) = host.take_only_request();
    host.respond(correlation, response);
    host.tick();
}

#[test]
fn silent_bootstrap_servers_take_turns() {
    let mut host = observer(without_leader(), &[2, 3, 4].map(node));
    assert_eq!(time_out(&mut host, 7), [-2, -3, -4, -2, -3, -4, -2]);
}

#[test]
fn a_silent_leader_is_asked_once_between_two_other_servers() {
    let mut host = observer(led_by(2), &[2, 3, 4].map(node));
    assert_eq!(time_out(&mut host, 9), [2, -2, -3, 2, -4, 2, -3, 2, -4]);
    // Another port of the leader's host is another node.
    let mut host = observer(led_by(2), &[node(3), Node { port: 1, ..node(2) }, node(2)]);
    assert_eq!(time_out(&mut host, 6), [2, -2, 2, -3, 2, -2]);
}

#[test]
fn the_choice_is_random_for_a_fetch_timeout() {
    for (ms, expected) in [(TIMEOUT_MS - 1, -2), (TIMEOUT_MS, -3)] {
        let mut host = observer(without_leader(), &[2, 3, 4].map(node));
        let (correlation, ..) = host.take_only_request();
        host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
        host.advance(ms);
        assert_eq!(host.take_only_request().1.id, expected);
    }
}

#[test]
fn a_short_search_asks_the_leader_after_its_address_too() {
    let mut host = observer(led_by(2), &[node(2)]);
    assert_eq!(time_out(&mut host, 1), [2]);
    respond(&mut host, Response::Failed(ErrorCode::BrokerNotAvailable));
    assert_eq!(host.take_only_request().1, node(2));
}

#[test]
fn a_search_ends_with_a_successful_fetch_or_a_new_epoch() {
    let success = fetch_response(2, 5, empty_fetch_response(None));
    let mut host = observer(led_by(2), &[3, 4, 5].map(node));
    assert_eq!(time_out(&mut host, 4), [2, -2, 2, -3]);
    respond(&mut host, success);
    assert_eq!(time_out(&mut host, 4), [2, -2, 2, -3]);
    // A request begins this epoch, so no response frees a connection.
    host.begin_quorum_epoch(2, 6);
    host.tick();
    assert_eq!(time_out(&mut host, 4), [2, -2, 2, -3]);
    // A response without news does not end it.
    assert_eq!(time_out(&mut host, 1), [2]);
    respond(&mut host, not_leader_response(Some(2), 6));
    assert_eq!(time_out(&mut host, 4), [2, -2, 2, -3]);
}

/// The only server is the leader itself, or one name stands for all nodes.
#[test]
fn a_single_bootstrap_server_is_asked_again_and_again() {
    for (server, expected) in [(node(2), [2, -2, -2, -2]), (node(9), [2, -2, 2, -2])] {
        let mut host = observer(led_by(2), &[server]);
        assert_eq!(time_out(&mut host, 4), expected);
        respond(&mut host, fetch_response(2, 5, empty_fetch_response(None)));
        assert_eq!(host.take_only_request().1, node(2));
    }
}

#[test]
fn nodes_that_refuse_connections_are_each_asked_once_in_a_backoff() {
    for servers in [&[node(2)][..], &[2, 3, 4].map(node)] {
        let mut host = observer(led_by(2), servers);
        let end = host.now.saturating_add(3 * TIMEOUT_MS);
        let mut requests = 0;
        while host.now < end {
            let sent: Vec<(Correlation, Node, Request)> = host.take_requests();
            let deadline = host.replica.next_deadline().unwrap();
            assert!(deadline > host.now, "the replica spins");
            match sent[..] {
                [] => host.now = deadline,
                [(correlation, ..)] => {
                    requests += 1;
                    host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
                }
                _ => panic!("{sent:?}"),
            }
            host.tick();
        }
        let backoffs = usize::try_from(3 * TIMEOUT_MS / 20).unwrap();
        let expected = backoffs * servers.len()..=backoffs * (servers.len() + 1);
        assert!(expected.contains(&requests), "{requests}");
        respond(&mut host, fetch_response(2, 5, empty_fetch_response(Some(10))));
        assert_eq!(host.replica.log().high_watermark(), 10);
    }
}

#[test]
fn a_download_goes_on_after_a_long_search() {
    let snapshot = OffsetAndEpoch::new(50, 5);
    let mut host = observer(led_by(2), &[2, 3, 4].map(node));
    let offer = FetchedRecords { snapshot: Some(snapshot), ..empty_fetch_response(None) };
    respond(&mut host, fetch_response(2, 5, offer));
    let chunk =
        FetchedSnapshot { snapshot, size: 9, position: 0, bytes: Bytes::from_static(b"one") };
    respond(&mut host, Response::FetchSnapshot(peer_response(ErrorCode::None, Some(2), 5, chunk)));
    assert_eq!(time_out(&mut host, 5), [2, -2, -3, 2, -4]);
    let (_, _, request) = host.take_only_request();
    assert!(matches!(&request, Request::FetchSnapshot(it) if it.position == 3), "{request:?}");
}

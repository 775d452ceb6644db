//! A node's connections, with peers that are silent, slow or wrong.

use super::net::client::decode_leader;
use super::net::connection::Connection;
use super::net::guard::Gate;
use super::net::route::routes;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

/// The error of a connection to a peer that does this, and that then waits until it is closed.
fn failure(timeout: Duration, peer: fn(&TcpStream)) -> Box<dyn std::error::Error + Send + Sync> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut socket, _) = listener.accept()?;
        peer(&socket);
        socket.set_read_timeout(Some(Duration::from_secs(20)))?;
        socket.read_to_end(&mut Vec::new())
    });
    let start = Instant::now();
    let error = Connection::open(
        routes("127.0.0.1", address.port(), &[address]),
        "127.0.0.1",
        &Gate::default(),
        start + timeout,
    )
    .err()
    .unwrap();
    assert!(start.elapsed() < timeout + Duration::from_secs(10), "{error}");
    error
}

#[test]
fn a_silent_or_slow_peer_times_out() {
    let trickle = |mut socket: &TcpStream| {
        let bytes = [0, 0, 2, 0].into_iter().chain([0; 512]);
        for () in bytes.map_while(|byte| socket.write_all(&[byte]).ok()) {
            thread::sleep(Duration::from_millis(50));
        }
    };
    for peer in [|_: &TcpStream| {}, trickle] {
        let error = failure(Duration::from_millis(300), peer).downcast::<io::Error>().unwrap();
        assert!([io::ErrorKind::TimedOut, io::ErrorKind::WouldBlock].contains(&error.kind()));
    }
}

#[test]
fn a_response_that_is_too_large_or_for_another_request_is_refused() {
    let timeout = Duration::from_secs(15);
    let error = failure(timeout, |mut socket| socket.write_all(&[0xff; 4]).unwrap());
    assert_eq!(error.to_string(), "a frame of 4294967295 bytes is larger than 16777216");
    let error = failure(timeout, |mut socket| socket.write_all(&[0, 0, 0, 4, 0, 0, 0, 7]).unwrap());
    assert_eq!(error.to_string(), "the response to request 7, not to 0");
}

#[test]
fn a_description_of_a_cluster_that_is_cut_short_or_has_a_false_count_names_no_leader() {
    let response = |count: &[u8], leader_id: u8| {
        let cluster = [&[0; 12][..], &[2, 0x81, 1], &[b'c'; 128], &[0, 0, 0, leader_id]].concat();
        [&cluster, count, &[0, 0, 0, 7, 2, b'h', 0, 0, 0, 9, 0, 0], &[0; 5]].concat()
    };
    let valid = response(&[2], 7);
    let leader = decode_leader(valid.clone().into()).unwrap();
    assert_eq!(leader, ("c".repeat(128), "h:9".parse().unwrap()));
    let cut = (0..valid.len()).map(|length| valid[..length].to_vec());
    let counts: [&[u8]; 3] = [&[2], &[0xff, 0xff, 0x7f], &[0xff, 0xff, 0xff, 0xff, 0x0f]];
    for invalid in cut.chain(counts.map(|count| response(count, 8))) {
        assert!(decode_leader(invalid.clone().into()).is_err(), "{invalid:?}");
    }
}

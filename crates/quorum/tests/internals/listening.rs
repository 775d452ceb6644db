//! The addresses that a node listens on. Each test supplies the result of the lookup.

use super::example::simulation::disk::MemoryDisk;
use super::example::simulation::format;
use super::net::bind::bind_each;
use super::net::guard::Gate;
use super::net::listen::accept;
use super::server::Event;
use crate::events::warnings;
use kafka_coordination::SeededRandom;
use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(60);

/// Binds the addresses of a lookup on a machine that fails as `error` says, and whose free ports are 1, 2
/// and so on. Returns the bound addresses, and the warnings.
fn bind(
    found: &str,
    error: impl Fn(&str) -> Option<ErrorKind>,
) -> (Result<String, ErrorKind>, Vec<String>) {
    let found: Vec<SocketAddr> = found.split_whitespace().map(|it| it.parse().unwrap()).collect();
    let last_port = Cell::new(0);
    let bind = |mut address: SocketAddr| {
        if address.port() == 0 {
            last_port.set(last_port.get() + 1);
            address.set_port(last_port.get());
        }
        error(&address.to_string()).map_or(Ok(address), |kind| Err(kind.into()))
    };
    warnings(|| {
        let bound = bind_each(&found[..], bind, |it| Ok(*it)).map_err(|error| error.kind())?;
        Ok(bound.iter().map(|it| it.0.to_string()).collect::<Vec<_>>().join(" "))
    })
}

/// The error of a machine on which the addresses with this prefix fail.
fn at(prefix: &str, kind: ErrorKind) -> impl Fn(&str) -> Option<ErrorKind> {
    move |address| address.starts_with(prefix).then_some(kind)
}

#[test]
fn each_address_is_bound_once_and_in_order_on_one_port() {
    let both = |port| (Ok(format!("[::1]:{port} 127.0.0.1:{port}")), vec![]);
    assert_eq!(bind("[::1]:9 127.0.0.1:9 [::1]:9 127.0.0.1:9", |_| None), both(9));
    assert_eq!(bind("[::1]:0 127.0.0.1:0 [::1]:0", |_| None), both(1));
    assert_eq!(bind("[::1]:0 127.0.0.1:0", at("127.0.0.1:1", ErrorKind::AddrInUse)), both(2));
}

#[test]
fn an_address_that_the_machine_lacks_is_left_out() {
    for kind in [ErrorKind::AddrNotAvailable, ErrorKind::Unsupported] {
        for found in ["[::1]:9 127.0.0.1:9", "127.0.0.1:9 [::1]:9"] {
            assert_eq!(bind(found, at("[::1]", kind)), (Ok("127.0.0.1:9".into()), vec![]));
        }
    }
}

#[test]
fn a_port_in_use_gets_a_warning() {
    for (found, busy, left) in [
        ("[::1]:9 127.0.0.1:9", "[::1]:9", "127.0.0.1:9"),
        ("[::1]:9 127.0.0.1:9", "127.0.0.1:9", "[::1]:9"),
        ("[::1]:0 127.0.0.1:0", "127.0.0.1:", "[::1]:"),
    ] {
        let (bound, warnings) = bind(found, at(busy, ErrorKind::AddrInUse));
        assert!(
            bound.as_ref().is_ok_and(|it| it.starts_with(left) && !it.contains(' ')),
            "{bound:?}"
        );
        assert!(matches!(&warnings[..], [it] if it.contains(busy)), "{warnings:?}");
    }
}

#[test]
fn the_start_fails_if_no_address_is_left() {
    assert_eq!(bind("", |_| None).0, Err(ErrorKind::AddrNotAvailable));
    let denied = ErrorKind::PermissionDenied;
    assert_eq!(bind("[::1]:9 127.0.0.1:9", |_| Some(denied)).0, Err(denied));
    for found in ["[::1]:9 127.0.0.1:9", "127.0.0.1:9 [::1]:9"] {
        let lacks_ipv6 = at("[::1]", ErrorKind::AddrNotAvailable);
        let result = bind(found, |it| lacks_ipv6(it).or(Some(ErrorKind::AddrInUse)));
        assert_eq!(result, (Err(ErrorKind::AddrInUse), vec![]));
    }
}

#[test]
fn the_limit_counts_the_connections_of_both_ip_versions() -> io::Result<()> {
    if let Err(error) = TcpListener::bind("[::1]:0") {
        // Unlike `eprintln!`, this is not captured.
        return writeln!(io::stderr(), "skipped, since this machine lacks ::1: {error}");
    }
    let found = ["[::1]:0", "127.0.0.1:0"].map(|it| it.parse::<SocketAddr>().unwrap());
    let bound = bind_each(&found[..], TcpListener::bind, TcpListener::local_addr)?;
    let (addresses, listeners): (Vec<_>, Vec<_>) = bound.into_iter().unzip();
    assert_eq!(addresses, found.map(|it| SocketAddr::new(it.ip(), addresses[0].port())));
    let (events, inbox) = mpsc::sync_channel(1);
    let _listeners = accept(listeners, (2, 0), events, Gate::default())?;

    let mut served = Vec::new();
    for address in &addresses {
        let mut socket = TcpStream::connect(address)?;
        socket.write_all(&[0, 0, 0, 1, 7])?;
        let Ok(Event::Request(frame, respond)) = inbox.recv_timeout(WAIT) else { panic!() };
        assert_eq!(*frame, [7]);
        served.push((socket, respond));
    }
    for address in &addresses {
        let mut socket = TcpStream::connect(address)?;
        // A connection that is served would stay open for twice as long.
        socket.set_read_timeout(Some(WAIT / 2))?;
        assert_eq!(socket.read(&mut [0])?, 0);
    }
    Ok(())
}

#[test]
fn a_wildcard_is_formatted_with_a_warning() {
    for (address, count) in [("0.0.0.0:9", 1), ("[::]:9", 1), ("[::1]:9", 0), ("a:9", 0)] {
        let (disk, random) = (&mut MemoryDisk::new(0), &mut SeededRandom::new(0));
        let (node, logged) = warnings(|| format(disk, ("c", 1), address.parse().unwrap(), random));
        assert!(node.unwrap().to_string().contains(address));
        assert_eq!(logged.iter().filter(|it| it.contains("wildcard")).count(), count, "{address}");
    }
}

//! An address on loopback that answers no connect, like a machine without power.

use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// A listener whose backlog is full. Some systems refuse further connects, and Linux ignores them.
pub(crate) fn bind(address: impl ToSocketAddrs) -> TcpListener {
    let listener = TcpListener::bind(address).unwrap();
    let address = listener.local_addr().unwrap();
    while TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok() {}
    listener
}

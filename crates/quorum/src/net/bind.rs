//! Binds each address of a name. The examples `broker` and `controller` also include this module.
//!
//! Peers disagree on the first address of a name: for `localhost`, the C library often has `::1`, and
//! Java has `127.0.0.1`. A quorum may also have stored either.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};

/// How often port 0 picks another port, if a further address has the last one in use.
const MAX_RETRIES: u32 = 16;

/// Binds the addresses of `name` that this machine has, all on one port, and in the order of the
/// lookup. Warns of those whose port is in use. Fails if none is left.
pub(crate) fn bind_each<S>(
    name: impl ToSocketAddrs,
    bind: impl Fn(SocketAddr) -> io::Result<S>,
    local_address: impl Fn(&S) -> io::Result<SocketAddr>,
) -> io::Result<Vec<(SocketAddr, S)>> {
    let found: Vec<_> = name.to_socket_addrs()?.collect();
    let mut retries = if found.iter().all(|it| it.port() == 0) { MAX_RETRIES } else { 0 };
    loop {
        let (mut bound, mut in_use) = (Vec::<(SocketAddr, S)>::new(), Vec::new());
        let mut last_error = ErrorKind::AddrNotAvailable.into();
        for mut address in found.iter().copied() {
            address.set_port(bound.first().map_or(address, |it| it.0).port());
            // The file `hosts` can list an address twice.
            if bound.iter().any(|it| it.0 == address) {
                continue;
            }
            match bind(address) {
                Ok(socket) => bound.push((local_address(&socket)?, socket)),
                Err(error) if error.kind() == ErrorKind::AddrInUse => in_use.push((address, error)),
                Err(error) => last_error = error,
            }
        }
        if bound.is_empty() {
            return Err(in_use.pop().map_or(last_error, |it| it.1));
        } else if in_use.is_empty() || retries == 0 {
            for (address, _) in in_use {
                tracing::warn!("cannot listen on {address} too: its port is in use");
            }
            return Ok(bound);
        }
        retries -= 1;
    }
}

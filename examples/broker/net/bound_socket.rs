//! A port that is reserved at startup, and refuses connections until the broker is ready.
//!
//! The kernel completes connections to a listening socket even if nobody accepts them. Clients would
//! wait for a response instead of trying another broker, and a TCP readiness probe would pass.

use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, TcpSocket, lookup_host};

const BACKLOG: u32 = 1_024;
/// Whether `SO_REUSEADDR` is needed for a port that has connections in `TIME_WAIT`. On Windows it
/// would take over the port of a running process.
const NEEDS_REUSE: bool = cfg!(not(windows));

/// A socket that is bound, and does not listen yet.
#[derive(Debug)]
pub(crate) struct BoundSocket {
    socket: TcpSocket,
    pub(crate) address: SocketAddr,
    /// The command-line option or the config that has the address.
    option: &'static str,
}

impl BoundSocket {
    /// Binds to the first address of `HOST:PORT` that is available. An empty host is every
    /// interface, of both IP versions if the machine has IPv6.
    pub(crate) async fn bind(option: &'static str, name: &str) -> Result<Self, String> {
        let mut error = io::ErrorKind::AddrNotAvailable.into();
        let addresses: Vec<SocketAddr> = match name.strip_prefix(':').map(str::parse::<u16>) {
            Some(Ok(port)) if cfg!(windows) => vec![(Ipv4Addr::UNSPECIFIED, port).into()],
            Some(Ok(port)) => {
                vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]
            }
            _ => lookup_host(name).await.map_err(|it| message(option, name, &it))?.collect(),
        };
        for address in addresses {
            let socket = bind(address, false).or_else(|_| bind(address, NEEDS_REUSE));
            match socket.and_then(|socket| Ok((socket.local_addr()?, socket))) {
                Ok((address, socket)) => return Ok(Self { socket, address, option }),
                Err(last) => error = last,
            }
        }
        Err(message(option, name, &error))
    }

    pub(crate) fn listen(self) -> Result<TcpListener, String> {
        let Self { socket, address, option } = self;
        // Connections inherit the option, and need it for the next start to bind.
        let listener = socket.set_reuseaddr(NEEDS_REUSE).and_then(|()| socket.listen(BACKLOG));
        listener.map_err(|error| message(option, address, &error))
    }
}

/// Linux lets sockets with `SO_REUSEADDR` share a port until one of them listens. So the option is
/// set only where binding needs it, and is cleared again.
fn bind(address: SocketAddr, reuses_address: bool) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(reuses_address)?;
    socket.bind(address)?;
    socket.set_reuseaddr(false)?;
    Ok(socket)
}

fn message(option: &str, address: impl Display, error: &io::Error) -> String {
    let expected = if option.starts_with("--") { "PORT or HOST:PORT" } else { "port" };
    let is_in_use = error.kind() == io::ErrorKind::AddrInUse;
    let hint = if is_in_use { ". If a broker is shutting down, wait until it exits" } else { "" };
    format!("cannot listen on {address}: {error}; {option} takes a free {expected}{hint}")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn a_bound_port_is_in_use_and_refuses_connections_until_it_listens() {
        let mut name = "127.0.0.1:0".to_owned();
        let mut connections = Vec::new();
        // The second round is a restart, while a connection of the first is still open.
        for _ in 0..2 {
            let socket = BoundSocket::bind("--listen", &name).await.unwrap();
            name = socket.address.to_string();
            let refused = TcpStream::connect(&name).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            let in_use = BoundSocket::bind("--metrics", &name).await.unwrap_err();
            assert!(in_use.contains("in use") && in_use.contains("--metrics"), "{in_use}");
            assert!(in_use.ends_with("wait until it exits"), "{in_use}");

            let listener = socket.listen().unwrap();
            let client = TcpStream::connect(&name).await.unwrap();
            connections.push((client, listener.accept().await.unwrap()));
            assert!(BoundSocket::bind("--listen", &name).await.is_err());
        }
    }
}

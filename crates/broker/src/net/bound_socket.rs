//! A port that is reserved at startup, and refuses connections until the broker is ready.
//!
//! The kernel completes connections to a listening socket even if nobody accepts them. Clients would
//! wait for a response instead of trying another broker, and a TCP readiness probe would pass.

use super::bind::bind_each;
use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use tokio::net::{TcpListener, TcpSocket};
use tracing::{info, warn};

const BACKLOG: u32 = 1_024;
/// Whether `SO_REUSEADDR` is needed for a port that has connections in `TIME_WAIT`. On Windows it
/// would take over the port of a running process.
const NEEDS_REUSE: bool = cfg!(not(windows));

/// The sockets of one `HOST:PORT`, which are bound, and do not listen yet.
#[derive(Debug)]
pub(crate) struct BoundSocket {
    sockets: Vec<(SocketAddr, TcpSocket)>,
    /// That of the first socket.
    pub(crate) address: SocketAddr,
    /// The command-line option or the config that has the address.
    option: &'static str,
}

impl BoundSocket {
    /// Binds to each address of `HOST:PORT` that is available. An empty host is every interface, of
    /// both IP versions if the machine has IPv6.
    fn bind(option: &'static str, name: &str) -> Result<Self, String> {
        let bound = match name.strip_prefix(':').map(str::parse::<u16>) {
            Some(Ok(port)) if cfg!(windows) => Self::bind_to(option, (Ipv4Addr::UNSPECIFIED, port)),
            Some(Ok(port)) => Self::bind_to(option, (Ipv6Addr::UNSPECIFIED, port))
                .or_else(|_| Self::bind_to(option, (Ipv4Addr::UNSPECIFIED, port))),
            _ => Self::bind_to(option, name),
        };
        bound.map_err(|error| message(option, name, &error))
    }

    /// Like [`bind`](Self::bind). Those of `earlier` that have the same port keep only their first
    /// address, so that `localhost` can be `::1` for one listener, beside another at `127.0.0.1`.
    pub(crate) fn bind_after(
        earlier: &mut [Self],
        option: &'static str,
        name: &str,
    ) -> Result<Self, String> {
        let port = name.rsplit(':').next().and_then(|it| it.parse().ok());
        for other in earlier.iter_mut().filter(|it| Some(it.address.port()) == port) {
            for (address, _) in other.sockets.drain(1..) {
                warn!("{} does not open {address} too: {name} has the same port", other.option);
            }
        }
        Self::bind(option, name)
    }

    fn bind_to(option: &'static str, name: impl ToSocketAddrs) -> io::Result<Self> {
        let bind = |address| bind(address, false).or_else(|_| bind(address, NEEDS_REUSE));
        let sockets = bind_each(name, bind, TcpSocket::local_addr)?;
        let address = sockets.first().ok_or(io::ErrorKind::AddrNotAvailable)?.0;
        Ok(Self { sockets, address, option })
    }

    pub(crate) fn listen(self) -> Result<Vec<TcpListener>, String> {
        let listen = |(address, socket): (SocketAddr, TcpSocket)| {
            // Connections inherit the option, and need it for the next start to bind.
            let listener = socket.set_reuseaddr(NEEDS_REUSE).and_then(|()| socket.listen(BACKLOG));
            // Scripts read one line for each listener from standard output, so this goes to the log.
            if address != self.address && listener.is_ok() {
                info!(%address, "a further address of the name is open");
            }
            listener.map_err(|error| message(self.option, address, &error))
        };
        self.sockets.into_iter().map(listen).collect()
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
    use crate::net::accept::accept_any;
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn a_bound_port_is_in_use_and_refuses_connections_until_it_listens() {
        let mut name = "127.0.0.1:0".to_owned();
        let mut connections = Vec::new();
        // The second round is a restart, while a connection of the first is still open.
        for _ in 0..2 {
            let socket = BoundSocket::bind("--listen", &name).unwrap();
            name = socket.address.to_string();
            let refused = TcpStream::connect(&name).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            let in_use = BoundSocket::bind("--metrics", &name).unwrap_err();
            assert!(in_use.contains("in use") && in_use.contains("--metrics"), "{in_use}");
            assert!(in_use.ends_with("wait until it exits"), "{in_use}");

            let listener = socket.listen().unwrap().remove(0);
            let client = TcpStream::connect(&name).await.unwrap();
            connections.push((client, listener.accept().await.unwrap()));
            assert!(BoundSocket::bind("--listen", &name).is_err());
        }
    }

    #[tokio::test]
    async fn a_name_leaves_its_further_addresses_to_a_later_listener_on_its_port() {
        let found = [2, 1].map(|last| SocketAddr::from(([127, 0, 0, last], 0)));
        let mut earlier = [(); 2].map(|()| BoundSocket::bind_to("listeners", &found[..]).unwrap());
        let first = earlier[0].address;
        let further = SocketAddr::new(found[1].ip(), first.port());
        let later = BoundSocket::bind_after(&mut earlier, "listeners", &further.to_string());
        assert_eq!(later.unwrap().address, further);
        assert_eq!(earlier.each_ref().map(|it| it.sockets.len()), [1, 2]);
        let in_use = BoundSocket::bind_after(&mut earlier, "listeners", &first.to_string());
        assert!(in_use.unwrap_err().contains("in use"));
    }

    #[tokio::test]
    async fn each_address_of_a_name_refuses_connections_until_all_listen() {
        let found = [2, 1].map(|last| SocketAddr::from(([127, 0, 0, last], 0)));
        let socket = BoundSocket::bind_to("--listen", &found[..]).unwrap();
        let addresses = found.map(|it| SocketAddr::new(it.ip(), socket.address.port()));
        assert_eq!(socket.address, addresses[0]);
        for address in addresses {
            let refused = TcpStream::connect(address).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        }

        let mut listeners = socket.listen().unwrap();
        for address in [addresses[0], addresses[0], addresses[1], addresses[1]] {
            let (client, accepted) =
                tokio::join!(TcpStream::connect(address), accept_any(&mut listeners));
            let (stream, peer) = accepted.unwrap();
            assert_eq!(stream.local_addr().unwrap(), address);
            assert_eq!(peer, client.unwrap().local_addr().unwrap());
        }
    }
}

//! Accepts on the sockets of a name. The `controller` example also includes this module.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use tokio::net::{TcpListener, TcpStream};

/// The next connection to any of these, which must not be empty. They take turns.
pub(crate) async fn accept_any(sockets: &mut [TcpListener]) -> io::Result<(TcpStream, SocketAddr)> {
    sockets.rotate_left(1);
    poll_fn(|context| {
        let mut polls = sockets.iter().map(|it| it.poll_accept(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

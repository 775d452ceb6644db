//! The receiving side of a socket, which can tell whether its peer has closed it.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;

/// A close behind more bytes than this is not seen.
pub(crate) const MAX_READ_AHEAD_BYTES: usize = 1 << 20;

pub(crate) struct Connection {
    pub(crate) socket: TcpStream,
    /// What `is_closed` has taken from the socket. Reads return it first.
    read_ahead: VecDeque<u8>,
    /// Whether `is_closed` has returned `true`.
    pub(crate) has_seen_close: bool,
}

impl Connection {
    pub(crate) const fn new(socket: TcpStream) -> Self {
        Self { socket, read_ahead: VecDeque::new(), has_seen_close: false }
    }

    /// It never waits. A peer that has closed only its sending side counts as closed.
    pub(crate) fn is_closed(&mut self) -> bool {
        // A socket that fails can carry no response either.
        self.has_seen_close = self.has_seen_close || self.read_to_close().unwrap_or(true);
        self.has_seen_close
    }

    /// Clients send further requests without waiting, and the close is behind those. So a peek at the
    /// next byte would miss it.
    fn read_to_close(&mut self) -> io::Result<bool> {
        let room = MAX_READ_AHEAD_BYTES - self.read_ahead.len();
        let mut bytes = Vec::new();
        self.socket.set_nonblocking(true)?;
        let result = (&self.socket).take(room as u64).read_to_end(&mut bytes);
        self.read_ahead.extend(&bytes);
        self.socket.set_nonblocking(false)?;
        match result {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            result => Ok(result? < room),
        }
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.read_ahead.is_empty() {
            return self.socket.read(buffer);
        }
        self.read_ahead.read(buffer)
    }
}

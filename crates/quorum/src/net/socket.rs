//! A TCP connection with a deadline. A peer that has lost its power closes no connection, and a
//! socket without a timeout would wait for it for ever.

use super::super::server::pending::lock;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// A connection with an owner waits this long before it checks that the owner is still there.
const OWNER_INTERVAL: Duration = Duration::from_secs(1);

/// A TCP connection whose reads and writes fail at the deadline of the node's current request.
///
/// [`fill_buf`](BufRead::fill_buf) shows the first bytes without taking them. The node's own first
/// byte is always 0, and that of TLS is 22.
#[derive(Debug)]
pub struct Socket(BufReader<Limited>);

/// When the reads and writes of a socket fail.
#[derive(Clone, Debug)]
pub(crate) struct Limit {
    pub(crate) deadline: Instant,
    /// Once this is dropped, a long wait ends before the deadline.
    pub(crate) owner: Option<Weak<()>>,
}

#[derive(Debug)]
struct Limited {
    stream: Arc<TcpStream>,
    limit: Arc<Mutex<Limit>>,
    /// The timeout that `stream` has.
    timeout: Duration,
}

impl Socket {
    pub(crate) fn new(stream: Arc<TcpStream>, limit: Arc<Mutex<Limit>>) -> Self {
        Self(BufReader::new(Limited { stream, limit, timeout: Duration::ZERO }))
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl BufRead for Socket {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.0.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.0.consume(count);
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().in_time(|mut stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Limited {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.in_time(|mut stream| stream.read(buffer))
    }
}

impl Limited {
    fn in_time(
        &mut self,
        mut transfer: impl FnMut(&TcpStream) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let Limit { deadline, owner } = lock(&self.limit).clone();
        let longest = if owner.is_some() { OWNER_INTERVAL } else { Duration::MAX };
        loop {
            let left = time_left(deadline)?.min(longest);
            // In whole seconds the timeout seldom changes, which saves most of these system calls.
            let timeout =
                if left.as_secs() > 0 { Duration::from_secs(left.as_secs()) } else { left };
            if timeout != self.timeout {
                self.stream.set_read_timeout(Some(timeout))?;
                self.stream.set_write_timeout(Some(timeout))?;
                self.timeout = timeout;
            }
            match transfer(&self.stream) {
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
                    ) => {}
                result => return result,
            }
            if owner.as_ref().is_some_and(|it| it.strong_count() == 0) {
                return Err(io::Error::other("this node no longer follows that leader"));
            }
        }
    }
}

pub(crate) fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
}

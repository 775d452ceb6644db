//! The sockets: a thread for each listener, and one for each connection.

use crate::fault::Action;
use crate::host::{Arrival, Server};
use crate::login::Login;
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::ApiKey;
use kafka_coordination::wire::standalone::{Broker, CallError, ConnectionId, Output};
use kafka_coordination::wire::{Preamble, decode_fetch_response, encode_response};
use std::io::{self, ErrorKind, Read, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Kafka's `socket.request.max.bytes`.
const MAX_REQUEST_BYTES: u32 = 100 << 20;
/// The pause after an error of `accept` or `connect`, such as a lack of file descriptors.
const BACKOFF: Duration = Duration::from_millis(10);
/// On Windows, a thread that reads notices within this time that its socket was shut down.
const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Dropping any clone closes the connection, and wakes the thread that reads or writes it.
#[derive(Clone)]
pub(crate) struct Socket(Arc<TcpStream>);

impl Drop for Socket {
    fn drop(&mut self) {
        // This fails if it is closed already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl Read for &Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // On Windows, `shutdown` does not wake a read. One that times out may lose bytes, so a peek waits.
        if cfg!(windows) {
            self.0.set_read_timeout(Some(SHUTDOWN_CHECK_INTERVAL))?;
            while self.0.peek(&mut [0]).is_err_and(|error| is_windows_timeout(&error)) {}
            self.0.set_read_timeout(None)?;
        }
        (&*self.0).read(buffer)
    }
}

/// Whether a read on Windows has only reached its timeout, which can also show as `ERROR_IO_PENDING`.
fn is_windows_timeout(error: &io::Error) -> bool {
    const ERROR_IO_PENDING: i32 = 997;
    error.kind() == ErrorKind::TimedOut || error.raw_os_error() == Some(ERROR_IO_PENDING)
}

pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    /// Keeps the port until [`join`](Self::join) has connected, even if the thread ends before.
    socket: Arc<TcpListener>,
    thread: JoinHandle<()>,
}

impl Listener {
    pub(crate) fn start(
        server: &Arc<Server>,
        socket: TcpListener,
        advertised: (String, u16),
    ) -> Self {
        let address = socket.local_addr().expect("the test broker has no address");
        let socket = Arc::new(socket);
        let (server, accepting) = (Arc::clone(server), Arc::clone(&socket));
        let thread = thread::spawn(move || accept(&server, &accepting, &advertised));
        Self { address, socket, thread }
    }

    /// Waits for its threads, once the server is shut down.
    pub(crate) fn join(self) -> thread::Result<()> {
        let ip: IpAddr = match self.address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        // Only a connection wakes a thread in `accept`.
        while !self.thread.is_finished() && TcpStream::connect((ip, self.address.port())).is_err() {
            thread::sleep(BACKOFF);
        }
        drop(self.socket);
        self.thread.join()
    }
}

fn accept(server: &Server, listener: &TcpListener, advertised: &(String, u16)) {
    thread::scope(|scope| {
        let mut threads: Vec<thread::ScopedJoinHandle<'_, _>> = Vec::new();
        while !server.lock().is_shut_down {
            let Ok((socket, peer)) = listener.accept() else {
                thread::sleep(BACKOFF);
                continue;
            };
            threads.retain(|thread| !thread.is_finished());
            let socket = Socket(Arc::new(socket));
            threads.push(scope.spawn(move || serve(server, socket, peer.ip(), advertised)));
        }
        // The scope waits only for the threads' functions, and not for their exit.
        for thread in threads {
            thread.join().expect("a connection's thread has panicked");
        }
    });
}

fn serve(server: &Server, socket: Socket, peer: IpAddr, (name, port): &(String, u16)) {
    let opened = server.call(|host| {
        socket.0.set_nodelay(true).ok()?;
        let id = host.with_broker(|broker| broker.connect(peer))?;
        host.with_broker(|broker| broker.set_advertised_address(id, name, *port))?;
        Some((id, host.add_client(id, Some(socket.clone()))))
    });
    let Some((id, outputs)) = opened else { return };
    let mut connection = Connection { server, id, socket, outputs, login: Login::Handshake };
    while connection.exchange().is_some() {}
    server.call(|host| host.disconnect(id));
}

/// It reads a request only after the response to the one before, so no fault can change their order.
/// Its methods return `None` if the connection has to end.
struct Connection<'a> {
    server: &'a Server,
    id: ConnectionId,
    socket: Socket,
    outputs: mpsc::Receiver<Output>,
    login: Login,
}

impl Connection<'_> {
    fn exchange(&mut self) -> Option<()> {
        let id = self.id;
        let frame = self.read_frame()?;
        let arrival = self.server.begin_request(id, &frame);
        let request = frame.clone();
        match arrival.action {
            Some(Action::LoseRequest) => return None,
            Some(Action::Fail(error)) => self.call(|broker| broker.refuse(id, request, error))?,
            _ => self.call(|broker| broker.receive(id, request))?,
        }
        let response = self.await_response()?.concat().into();
        if arrival.action == Some(Action::LoseResponse) {
            return None;
        }
        let response = self.without_records_after_new_fault(arrival, &frame, response)?;
        (&*self.socket.0).write_all(&response).ok()?;
        // `sent` would let the broker start the client's next guess.
        if self.login == Login::Failed {
            return None;
        }
        self.call(|broker| broker.sent(id))
    }

    /// A fetch that has waited since before a fault must not carry records past it. The consumer fetches them
    /// again, and then gets the fault itself. Closing the connection would show it another failure.
    fn without_records_after_new_fault(
        &self,
        arrival: Arrival,
        frame: &Bytes,
        response: Bytes,
    ) -> Option<Bytes> {
        const LENGTH_BYTES: usize = 4;
        let preamble = Preamble::read(frame).ok()?;
        if preamble.api_key != ApiKey::Fetch as i16
            || !self.server.lock().has_new_fault_for(arrival, preamble.api_key, frame)
        {
            return Some(response);
        }
        let decoded = decode_fetch_response(response.slice(LENGTH_BYTES..), preamble.api_version);
        let (_, mut fetched) = decoded.expect("the response is malformed");
        for partition in fetched.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.records = Some(Bytes::new());
        }
        let mut body = BytesMut::new();
        encode_response(preamble, &fetched.into(), &mut body)
            .expect("the response cannot be encoded");
        let length = u32::try_from(body.len()).ok()?;
        Some([&length.to_be_bytes(), &*body].concat().into())
    }

    fn read_frame(&self) -> Option<Bytes> {
        let mut socket = &self.socket;
        let mut length = [0; 4];
        socket.read_exact(&mut length).ok()?;
        let length = Some(u32::from_be_bytes(length)).filter(|it| *it <= MAX_REQUEST_BYTES)?;
        // Memory is taken only for the bytes that have come.
        let mut frame = Vec::new();
        socket.take(length.into()).read_to_end(&mut frame).ok()?;
        (frame.len() == length as usize).then(|| frame.into())
    }

    fn await_response(&mut self) -> Option<Vec<Bytes>> {
        let id = self.id;
        loop {
            match self.outputs.recv().ok()? {
                Output::Send { response, .. } => return Some(response),
                Output::Request { frame, .. } => {
                    let was_logged_in = self.login == Login::Complete;
                    let response = self.login.respond(frame, &self.server.users)?;
                    // Any authorizer counts as a login, so only a client that had one gets a denying one.
                    let is_logged_in = self.login == Login::Complete;
                    if is_logged_in || was_logged_in {
                        self.call(|broker| broker.set_authorizer(id, move |_, _| is_logged_in))?;
                    }
                    self.call(|broker| broker.respond(id, response))?;
                }
                // The host executes these itself.
                Output::Ready | Output::Storage { .. } | Output::Close { .. } => {}
            }
        }
    }

    fn call(&self, call: impl FnOnce(&mut Broker) -> Result<(), CallError>) -> Option<()> {
        self.server.call(|host| host.with_broker(call))
    }
}

#[cfg(test)]
mod tests {
    use super::is_windows_timeout;
    use std::io::{Error, ErrorKind};

    #[test]
    fn a_peek_is_repeated_for_both_errors_of_a_timeout_and_not_after_a_shutdown() {
        const WSAESHUTDOWN: i32 = 10058;
        assert!(is_windows_timeout(&ErrorKind::TimedOut.into()));
        assert!(is_windows_timeout(&Error::from_raw_os_error(997)));
        assert!(!is_windows_timeout(&Error::from_raw_os_error(WSAESHUTDOWN)));
    }
}

//! What the tests put at the other end of a node's connections.

use crate::cluster::{Result, WAIT, stop_listening};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// The request that asks who a node is.
pub(crate) const IDENTIFY: &[u8] = b"\xff\xfc";

pub(crate) fn connect(address: &str) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(WAIT))?;
    Ok(socket)
}

pub(crate) fn write_frame(mut socket: impl Write, frame: &[u8]) -> Result {
    Ok(socket.write_all(&[&u32::try_from(frame.len())?.to_be_bytes(), frame].concat())?)
}

pub(crate) fn read_frame(mut socket: impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > 16 << 20 {
        return Err("this is no frame, and may be an alert of TLS".into());
    }
    let mut frame = vec![0; length.try_into()?];
    socket.read_exact(&mut frame)?;
    Ok(frame)
}

pub(crate) fn exchange(mut socket: impl Read + Write, request: &[u8]) -> Result<Vec<u8>> {
    write_frame(&mut socket, request)?;
    read_frame(socket)
}

/// A server that has a thread for each connection. It listens until it is dropped.
pub(crate) struct Peer {
    address: SocketAddr,
    is_closed: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Peer {
    pub(crate) fn new(
        address: &str,
        serve: impl Fn(TcpStream) -> Result + Clone + Send + 'static,
    ) -> Result<Self> {
        let listener = TcpListener::bind(address)?;
        let address = listener.local_addr()?;
        let is_closed = Arc::new(AtomicBool::new(false));
        let has_ended = Arc::clone(&is_closed);
        let thread = thread::spawn(move || {
            for socket in listener.incoming().take_while(|_| !has_ended.load(Ordering::SeqCst)) {
                let serve = serve.clone();
                thread::spawn(move || serve(socket?));
            }
            stop_listening(listener);
        });
        Ok(Self { address, is_closed, thread: Some(thread) })
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // A connection of a node can have ended the thread already.
        let _is_refused = TcpStream::connect(self.address);
        self.thread.take().unwrap().join().unwrap();
    }
}

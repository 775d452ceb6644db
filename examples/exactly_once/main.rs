//! A complete broker: sockets, the file of `store.rs`, and `wire::standalone::Broker`. It serves idempotent
//! and transactional producers, groups of both protocols, retention, and the admin APIs of topics.
//!
//! `cargo run --example exactly_once --features wire,codecs -- [--data-dir=DIR] PORT [ADVERTISED PORT]`
//!
//! It has a thread for the broker and one for each connection, and keeps all records in memory. With a data
//! directory, all that it has acknowledged survives `kill -9` and a power failure. Without
//! `codecs` it rejects compressed batches. Your copy needs `tracing-subscriber`, for the broker's warnings.
//!
//! It takes 10,000 connections, or 32 fewer than `ulimit -n` leaves. A further one replaces an idle one, or
//! is closed. All requests that have arrived during a sync share the next one, also those of one connection. The
//! broker's thread waits for each sync, so a slow disk delays all clients. For slow storage, execute its requests
//! elsewhere, as `diskless` does. If a client leaves while it has waited for five seconds, its unread requests are
//! dropped, unless they have `acks=0`.

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod store;

use kafka_coordination::wire::bytes::{Buf, Bytes};
use kafka_coordination::wire::decode_request;
use kafka_coordination::wire::kafka_protocol::messages::RequestKind;
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, CallError, ConnectionId, Output, StorageId, StorageResponse,
};
use kafka_coordination::{Clock, Random, SystemClock};
use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};
use store::{Store, create_directory};
use tracing_subscriber::filter::LevelFilter;

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

const HOST: &str = "127.0.0.1";
const MAX_REQUEST_BYTES: u32 = 100 << 20;
/// How much more all connections may read ahead. Each takes a part of what is left, so at most 4 MiB. Its
/// client's further requests wait in the socket, and the first always passes.
static READ_AHEAD_ROOM: AtomicUsize = AtomicUsize::new(256 << 20);
const READ_AHEAD_PARTS: usize = 64;
/// A connection passes on this many requests at once.
const MAX_PIPELINED_REQUESTS: usize = 1_024;
/// A client that has waited this long may have given up.
const OVERDUE: Duration = Duration::from_secs(5);
/// Half are for the store's files, and half for sockets that the broker has not taken yet, or has closed.
const SPARE_DESCRIPTORS: usize = 32;

/// Unlike `eprintln!`, this does not panic at a closed pipe or a full disk.
fn log(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Stops the process after a failure of the storage. The restart finds out what is stored.
fn or_exit<T>(result: Result<T, impl std::fmt::Display>) -> T {
    result.unwrap_or_else(|error| {
        log(format_args!("the broker has stopped: {error}"));
        std::process::exit(1)
    })
}

/// Numbers that differ at each start, and that clients cannot predict: the hashes of a counter under a random
/// key. With the crate `rand`, pass `rand::make_rng::<StdRng>()` instead.
struct KeyedCounter(RandomState, u64);

impl Random for KeyedCounter {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        self.1 += 1;
        u32::try_from(self.0.hash_one(self.1) % u64::from(bound.get())).unwrap_or_default()
    }
}

/// A connection's socket, which the listener counts until it is closed.
struct Socket {
    stream: TcpStream,
    _count: Arc<()>,
}

/// The socket of a connection, and the way to its thread.
type Client = (Arc<Socket>, mpsc::Sender<Vec<Bytes>>);

/// What the other threads tell that of the broker. A connection's thread then waits for it, which bounds
/// their number.
enum Event {
    Connect(IpAddr, Client, mpsc::Sender<Result<ConnectionId, CallError>>),
    Receive(ConnectionId, Vec<Bytes>),
    Sent(ConnectionId),
    Disconnect(ConnectionId),
}

/// What the broker's thread owns.
struct Host {
    broker: Broker,
    store: Store,
    clock: SystemClock,
    port: u16,
    clients: HashMap<ConnectionId, Client>,
    /// The responses of the store that wait for its sync.
    unconfirmed: Vec<(StorageId, StorageResponse)>,
}

impl Host {
    fn new(mut config: BrokerConfig, store: Store, clock: SystemClock, port: u16) -> Result<Self> {
        config.pipelined_requests_max = MAX_PIPELINED_REQUESTS;
        let broker = Broker::new(config, KeyedCounter(RandomState::new(), 0))?;
        Ok(Self { broker, store, clock, port, clients: HashMap::new(), unconfirmed: Vec::new() })
    }

    /// Executes the broker's outputs until it has none.
    fn poll(&mut self) -> Result<()> {
        while let Some(output) = self.broker.poll(&self.clock)? {
            match output {
                Output::Storage { id, request, .. } => {
                    let response = self.store.execute(request);
                    // A response promises that the objects which it speaks of are durable.
                    if self.store.is_synced() {
                        self.broker.complete(id, response)?;
                    } else {
                        self.unconfirmed.push((id, response));
                    }
                }
                Output::Send { connection, response, .. } => {
                    self.clients.get(&connection).map(|(_, thread)| thread.send(response));
                }
                Output::Close { connection, .. } => {
                    self.clients
                        .remove(&connection)
                        .map(|(socket, _)| socket.stream.shutdown(Shutdown::Both));
                }
                Output::Ready => {
                    let _ = writeln!(std::io::stdout(), "listening on {HOST}:{}", self.port);
                }
                // This host has no `host_apis`.
                Output::Request { .. } => {}
            }
        }
        HAS_POLLED.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Waits for the sync, if there is one. Otherwise it waits for an event, for the broker's deadline, or a
    /// second for the watchdog. It then passes in all that has happened, so that the next sync serves it all.
    fn wait(&mut self, events: &mpsc::Receiver<Event>) -> Result<()> {
        let mut first = None;
        if self.unconfirmed.is_empty() {
            let (deadline, now) = (self.broker.next_deadline(), self.clock.monotonic());
            let wait_ms = deadline.map_or(1_000, |at| at.millis_since(now).clamp(1, 1_000));
            first = events.recv_timeout(Duration::from_millis(wait_ms.unsigned_abs())).ok();
        }
        self.store.sync()?;
        for (id, response) in self.unconfirmed.drain(..) {
            self.broker.complete(id, response)?;
        }
        let arrived: Vec<_> = first.into_iter().chain(events.try_iter()).collect();
        arrived.into_iter().try_for_each(|event| self.handle(event))
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Connect(address, client, reply) => {
                let connected = self.broker.connect(address);
                reply.send(connected.inspect(|id| drop(self.clients.insert(*id, client))))?;
            }
            Event::Receive(connection, frames) => {
                // After an error the broker has closed the connection, and its output says so.
                let _ = frames.into_iter().try_for_each(|it| self.broker.receive(connection, it));
            }
            Event::Sent(connection) => self.broker.sent(connection)?,
            Event::Disconnect(connection) => {
                self.clients.remove(&connection);
                self.broker.disconnect(connection);
            }
        }
        Ok(())
    }
}

/// Whether a poll has ended since the watchdog's last check.
static HAS_POLLED: AtomicBool = AtomicBool::new(false);

/// The broker cannot warn of a disk that hangs, since its thread waits for that.
fn run_watchdog() {
    loop {
        thread::sleep(Duration::from_secs(10));
        if !HAS_POLLED.swap(false, Ordering::Relaxed) {
            log("no client is served: the broker has waited for its storage for ten seconds");
        }
    }
}

/// It does not wait for the broker's thread, or each connection would wait for a sync of its own.
fn run_listener(listener: &TcpListener, sockets_max: usize, events: &mpsc::Sender<Event>) {
    let count = Arc::new(());
    loop {
        // A burst must not take the store's descriptors. The broker soon closes what exceeds its limit.
        while Arc::strong_count(&count) > sockets_max {
            thread::sleep(Duration::from_millis(1));
        }
        let Ok((stream, client)) = listener.accept() else {
            // The process may be out of descriptors until a client leaves.
            thread::sleep(Duration::from_millis(100));
            continue;
        };
        if let Err(error) =
            accept(Socket { stream, _count: Arc::clone(&count) }, client.ip(), events)
        {
            log(format_args!("refused: {error}"));
        }
    }
}

/// Starts the thread of a new connection, which waits until the broker has taken or refused it.
fn accept(socket: Socket, address: IpAddr, events: &mpsc::Sender<Event>) -> Result<()> {
    socket.stream.set_nodelay(true)?;
    let (socket, own_events) = (Arc::new(socket), events.clone());
    let ((sender, responses), (reply, connected)) = (mpsc::channel(), mpsc::channel());
    let connect = Event::Connect(address, (Arc::clone(&socket), sender), reply);
    let accepted_at = Instant::now();
    thread::Builder::new().spawn(move || match connected.recv() {
        Ok(Ok(connection)) => {
            if let Err(error) =
                serve(connection, accepted_at, &socket.stream, &own_events, &responses)
            {
                log(format_args!("disconnected: {error}"));
            }
            let _ = own_events.send(Event::Disconnect(connection));
        }
        Ok(Err(error)) => log(format_args!("refused: {error}")),
        // The broker has stopped.
        Err(mpsc::RecvError) => {}
    })?;
    // Only this thread knows the order of the connections, by which the broker recognizes late requests.
    Ok(events.send(connect)?)
}

/// Passes on all requests that have arrived, and writes their responses, until the connection ends.
fn serve(
    connection: ConnectionId,
    accepted_at: Instant,
    mut socket: &TcpStream,
    events: &mpsc::Sender<Event>,
    responses: &mpsc::Receiver<Vec<Bytes>>,
) -> Result<()> {
    let (mut reader, mut input) = (BufReader::new(socket), Vec::new());
    let mut ahead = ReadAhead { room: &READ_AHEAD_ROOM, bytes: 0 };
    // When the last overdue wait for the broker's thread has ended.
    let mut stall_end = (accepted_at.elapsed() >= OVERDUE).then(Instant::now);
    while let Some(frames) = read_frames(&mut reader, &mut input, &mut ahead)? {
        // The broker has not seen these requests wait, so it would store them beside their retries.
        // A producer with `acks=0` sends none, and takes its records for delivered.
        if stall_end.is_some_and(|it| it.elapsed() < OVERDUE)
            && has_ended(&mut reader)?
            && !frames.iter().any(has_no_acks)
        {
            return Ok(());
        }
        let (count, start) = (frames.len(), Instant::now());
        events.send(Event::Receive(connection, frames))?;
        for _ in 0..count {
            socket.write_all(&responses.recv().or(Err("the broker has closed it"))?.concat())?;
            events.send(Event::Sent(connection))?;
        }
        if start.elapsed() >= OVERDUE {
            stall_end = Some(Instant::now());
        }
    }
    Ok(())
}

/// Whether the client has closed the connection, and all that it has sent is read.
fn has_ended(reader: &mut BufReader<&TcpStream>) -> Result<bool> {
    reader.get_ref().set_nonblocking(true)?;
    let has_ended =
        reader.fill_buf().map_or_else(|it| it.kind() != ErrorKind::WouldBlock, <[u8]>::is_empty);
    reader.get_ref().set_nonblocking(false)?;
    Ok(has_ended)
}

fn has_no_acks(frame: &Bytes) -> bool {
    matches!(decode_request(frame.clone()), Ok((_, RequestKind::Produce(it))) if it.acks == 0)
}

/// The bytes that a connection has taken from the room to read ahead.
struct ReadAhead<'a> {
    room: &'a AtomicUsize,
    bytes: usize,
}

impl ReadAhead<'_> {
    /// Takes a part of the room, and returns its size.
    fn grow(&mut self) -> usize {
        let rest = |room| room - room / READ_AHEAD_PARTS;
        let part = self.room.update(Ordering::Relaxed, Ordering::Relaxed, rest) / READ_AHEAD_PARTS;
        self.bytes += part;
        part
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.room.fetch_add(self.bytes - bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for ReadAhead<'_> {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Waits for a request, and adds those that have wholly arrived behind it. `input` keeps the remaining bytes.
/// Returns `None` at the end of the stream.
fn read_frames(
    reader: &mut BufReader<&TcpStream>,
    input: &mut Vec<u8>,
    ahead: &mut ReadAhead<'_>,
) -> Result<Option<Vec<Bytes>>> {
    // The earlier requests have their responses.
    ahead.shrink_to(input.len());
    let socket = *reader.get_ref();
    // Memory is taken only for the bytes that have come.
    let mut fill = |input: &mut Vec<u8>, len: usize| {
        reader.by_ref().take(len.saturating_sub(input.len()) as u64).read_to_end(input)
    };
    let Some(length) = fill(input, 4).ok().and_then(|_| input.as_slice().try_get_u32().ok()) else {
        return Ok(None);
    };
    let end = (length as usize).saturating_add(4);
    if length > MAX_REQUEST_BYTES || fill(input, end).map(|_| input.len())? < end {
        return Err(format!("a request of {length} bytes is too large or cut short").into());
    }
    socket.set_nonblocking(true)?;
    // This fails once no more has arrived. A broken connection also fails the next call.
    let _ = fill(input, end + ahead.grow());
    ahead.shrink_to(input.len() - end);
    socket.set_nonblocking(false)?;

    let (mut frames, mut rest) = (Vec::new(), input.as_slice());
    while frames.len() < MAX_PIPELINED_REQUESTS
        && let Some((length, after)) = rest.split_first_chunk()
        && let Some((frame, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        frames.push(Bytes::copy_from_slice(frame));
        rest = after;
    }
    // An idle connection keeps no large buffer.
    *input = rest.to_vec();
    Ok(Some(frames))
}

/// How many of these connections the limit on open files allows. The standard library cannot read that
/// limit, so this opens as many descriptors and closes them again.
fn fit_connections(listener: &TcpListener, wanted: usize) -> usize {
    let copies = (0..wanted + SPARE_DESCRIPTORS).map_while(|_| listener.try_clone().ok());
    let open: Vec<_> = copies.collect();
    open.len().saturating_sub(SPARE_DESCRIPTORS).max(1)
}

fn main() -> Result<()> {
    const USAGE: &str = "usage: exactly_once [--data-dir=DIR] PORT [ADVERTISED PORT]";
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr);
    // By default, a line that cannot be written causes a panic.
    subscriber.with_max_level(LevelFilter::WARN).log_internal_errors(false).init();
    let mut arguments = std::env::args().skip(1).peekable();
    let directory = arguments.next_if(|it| it.starts_with("--data-dir="));
    let directory = directory.as_ref().and_then(|it| it.strip_prefix("--data-dir=")).map(Path::new);
    let ports: Vec<u16> =
        arguments.map(|it| it.parse().or(Err(USAGE))).collect::<Result<_, _>>()?;
    let (&port, &advertised_port) = ports.first().zip(ports.last()).ok_or(USAGE)?;
    let listener = TcpListener::bind((HOST, port))?;
    let port = listener.local_addr()?.port();
    thread::spawn(run_watchdog);
    directory.map(create_directory).transpose()?;
    let lock = directory.map(|it| File::create(it.join("lock"))).transpose()?;
    lock.iter().try_for_each(File::try_lock).or(Err("another broker has the data directory"))?;

    let mut config =
        BrokerConfig::new(HOST, if advertised_port == 0 { port } else { advertised_port });
    config.default_partitions = 3;
    config.ignores_replication_factor = true;
    config.connections_max = fit_connections(&listener, config.connections_max);
    let sockets_max = config.connections_max + SPARE_DESCRIPTORS / 2;
    // No initial rebalance delay, which suits development.
    config.groups = config.groups.with_initial_rebalance_delay_ms(0);
    let clock = SystemClock::new();
    let store = directory.map(|it| Store::open(it, clock)).transpose()?.unwrap_or_default();
    let mut host = Host::new(config, store, clock, port)?;
    let (sender, events) = mpsc::channel();
    thread::spawn(move || run_listener(&listener, sockets_max, &sender));
    loop {
        or_exit(host.poll());
        or_exit(host.wait(&events));
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use kafka_coordination::producer::{BatchHeader, encode_records};
    use std::fs;
    use std::net::SocketAddr;
    use std::path::PathBuf;
    use std::sync::Mutex;
    use store::tests::new_directory;

    /// A broker with the topic `t`. Each of its writes begins 20 ms late.
    struct SlowBroker {
        path: PathBuf,
        address: SocketAddr,
        syncs: Arc<AtomicUsize>,
        /// A sync hangs while this is locked.
        disk: Arc<Mutex<()>>,
    }

    impl SlowBroker {
        fn start(name: &str) -> Self {
            let (path, listener) = (new_directory(name), TcpListener::bind((HOST, 0)).unwrap());
            let (address, clock) = (listener.local_addr().unwrap(), SystemClock::new());
            let store = Store::open(&path, clock).unwrap();
            let mut host = Host::new(BrokerConfig::new(HOST, 1), store, clock, 1).unwrap();
            let broker = Self { path, address, syncs: Arc::default(), disk: Arc::default() };
            let disk = Arc::clone(&broker.disk);
            let (syncs, (sender, events)) = (Arc::downgrade(&broker.syncs), mpsc::channel());
            thread::spawn(move || run_listener(&listener, 100, &sender));
            thread::spawn(move || {
                while let Some(syncs) = syncs.upgrade() {
                    host.poll().unwrap();
                    if !host.store.is_synced() {
                        syncs.fetch_add(1, Ordering::SeqCst);
                        thread::sleep(Duration::from_millis(20));
                        drop(disk.lock());
                    }
                    host.wait(&events).unwrap();
                }
            });
            // Metadata (3) version 1, which creates the topic.
            let mut socket = broker.connect();
            socket.write_all(&framed(b"\0\x03\0\x01\0\0\0\0\xff\xff\0\0\0\x01\0\x01t")).unwrap();
            read_response(&socket);
            broker.syncs.store(0, Ordering::SeqCst);
            broker
        }

        fn connect(&self) -> TcpStream {
            let socket = TcpStream::connect(self.address).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            socket
        }

        /// Reads the response to this record, which the file must have by then. Returns its offset.
        fn acknowledged(&self, socket: &TcpStream, record: u32) -> u32 {
            let mut response = read_response(socket);
            let file = fs::read(self.path.join("objects")).unwrap();
            assert!(String::from_utf8_lossy(&file).contains(&format!("<{record}>")), "{record}");
            assert_eq!(response.get_u32(), record);
            response.advance(15);
            assert_eq!(response.get_i16(), 0);
            response.get_i64().try_into().unwrap()
        }

        fn into_sync_count(self) -> usize {
            fs::remove_dir_all(&self.path).unwrap();
            self.syncs.load(Ordering::SeqCst)
        }
    }

    fn framed(bytes: &[u8]) -> Vec<u8> {
        [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
    }

    fn read_response(mut socket: &TcpStream) -> Bytes {
        let mut length = [0; 4];
        socket.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        socket.read_exact(&mut response).unwrap();
        response.into()
    }

    /// Produce (0) version 3 with `acks=1`, and with a timeout of 10 ms, which each sync outlasts.
    fn produce(record: u32) -> Vec<u8> {
        produce_with(1, record)
    }

    fn produce_with(acks: u8, record: u32) -> Vec<u8> {
        let (header, value) =
            (BatchHeader::new(SystemClock::new().timestamp()), format!("<{record}>"));
        let batch = encode_records(header, [(&b""[..], Some(value.as_bytes()))]).unwrap();
        let start = [&b"\0\0\0\x03"[..], &record.to_be_bytes(), b"\xff\xff\xff\xff\0"].concat();
        let fields = b"\0\0\0\x0a\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0";
        framed(&[&start[..], &[acks], fields, &framed(&batch)].concat())
    }

    #[test]
    fn the_requests_that_wait_on_a_connection_share_syncs() {
        for count in [200, 1_500] {
            let broker = SlowBroker::start(&format!("pipelined-{count}"));
            let mut socket = broker.connect();
            let requests: Vec<_> = (0..=count).flat_map(produce).collect();
            // A request that is incomplete holds up no response.
            let (first, last) = requests.split_at(requests.len() - 10);
            socket.write_all(first).unwrap();
            (0..count).for_each(|record| assert_eq!(broker.acknowledged(&socket, record), record));
            socket.write_all(last).unwrap();
            socket.shutdown(Shutdown::Write).unwrap();
            assert_eq!(broker.acknowledged(&socket, count), count);
            let syncs = broker.into_sync_count();
            assert!(syncs <= 20, "{syncs} syncs for {count} requests");
        }
    }

    /// Sends one request, and 100 more once its sync has hung for over five seconds. Returns how many
    /// responses come, and how many records are stored.
    fn produce_during_a_hung_sync(acks: u8, leaves: bool) -> (u32, u32) {
        let broker = SlowBroker::start(&format!("hung-{acks}-{leaves}"));
        let (mut socket, hung) = (broker.connect(), broker.disk.lock().unwrap());
        socket.write_all(&produce_with(acks, 0)).unwrap();
        while broker.syncs.load(Ordering::SeqCst) == 0 {
            thread::sleep(Duration::from_millis(10));
        }
        thread::sleep(Duration::from_millis(5_500));
        let later: Vec<_> = (1..=100).flat_map(|it| produce_with(acks, it)).collect();
        socket.write_all(&later).unwrap();
        if leaves {
            // The broker cannot tell this from a close.
            socket.shutdown(Shutdown::Write).unwrap();
        }
        drop(hung);
        let mut responses = 0;
        while responses <= 100 && socket.peek(&mut [0]).unwrap() > 0 {
            assert_eq!(broker.acknowledged(&socket, responses), responses);
            responses += 1;
        }
        let mut next = broker.connect();
        next.write_all(&produce(101)).unwrap();
        let stored = broker.acknowledged(&next, 101);
        broker.into_sync_count();
        (responses, stored)
    }

    /// A client that gives up sends its requests again, so each one that is stored is stored twice.
    #[test]
    fn behind_an_overdue_sync_only_the_requests_of_a_client_that_has_left_are_dropped() {
        let runs = [(1, true), (1, false), (0, true)]
            .map(|(acks, leaves)| thread::spawn(move || produce_during_a_hung_sync(acks, leaves)));
        assert_eq!(runs.map(|it| it.join().unwrap()), [(1, 1), (101, 101), (0, 101)]);
    }

    #[test]
    fn all_connections_together_read_ahead_within_the_room_and_give_it_back() {
        const ROOM: usize = 32_000;
        let (listener, room) = (TcpListener::bind((HOST, 0)).unwrap(), AtomicUsize::new(ROOM));
        let requests = framed(&[0; 96]).repeat(10);
        // How many requests a new connection passes on, and what it holds while its client does not read.
        let connect = || {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            client.write_all(&requests).unwrap();
            let socket = listener.accept().unwrap().0;
            while socket.peek(&mut requests.clone()).unwrap() < requests.len() {}
            let mut ahead = ReadAhead { room: &room, bytes: 0 };
            let frames = read_frames(&mut BufReader::new(&socket), &mut Vec::new(), &mut ahead);
            (frames.unwrap().unwrap().len(), ahead)
        };
        let (counts, mut held): (Vec<_>, Vec<_>) = (0..200).map(|_| connect()).unzip();
        assert!(counts.iter().map(|count| (count - 1) * 100).sum::<usize>() <= ROOM, "{counts:?}");
        assert_eq!((counts[0], counts[199]), (6, 1));

        // The first waits for a further request, and the others end.
        let idle = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        idle.shutdown(Shutdown::Read).unwrap();
        read_frames(&mut BufReader::new(&idle), &mut Vec::new(), &mut held[0]).unwrap();
        held.truncate(1);
        assert_eq!(room.load(Ordering::Relaxed), ROOM);
    }

    /// The test takes the place of a broker that is in a sync, and so does not reply.
    #[test]
    fn connections_are_accepted_during_a_sync_in_their_order_and_up_to_the_limit() {
        const SOCKETS_MAX: usize = 50;
        let (listener, (sender, events)) = (TcpListener::bind((HOST, 0)).unwrap(), mpsc::channel());
        let connect = |_| TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let clients: Vec<_> = (0..=SOCKETS_MAX).map(connect).collect();
        thread::spawn(move || run_listener(&listener, SOCKETS_MAX, &sender));
        let accepted = |client: &TcpStream| {
            let Ok(Event::Connect(_, own, reply)) = events.recv_timeout(Duration::from_secs(30))
            else {
                panic!("a connection is not accepted");
            };
            assert_eq!(own.0.stream.peer_addr().unwrap(), client.local_addr().unwrap());
            (own, reply)
        };
        let mut waiting: Vec<_> = clients[..SOCKETS_MAX].iter().map(accepted).collect();
        assert!(events.recv_timeout(Duration::from_millis(200)).is_err());

        // A refusal closes its socket, which makes room for the next.
        let (own, reply) = waiting.swap_remove(0);
        drop(own);
        reply.send(Err(CallError::TooManyConnections)).unwrap();
        accepted(&clients[SOCKETS_MAX]);
        assert_eq!((&clients[0]).read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn producers_that_wait_for_each_record_share_syncs() {
        let broker = SlowBroker::start("waiting");
        let run = |producer: u32| {
            let mut socket = broker.connect();
            for record in producer * 25..(producer + 1) * 25 {
                socket.write_all(&produce(record)).unwrap();
                broker.acknowledged(&socket, record);
            }
        };
        thread::scope(|threads| (0..8).for_each(|it| drop(threads.spawn(move || run(it)))));
        let syncs = broker.into_sync_count();
        assert!(syncs <= 100, "{syncs} syncs for 200 records");
    }
}

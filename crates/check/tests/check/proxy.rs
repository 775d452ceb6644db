//! The test broker behind a proxy, whose hooks change its behaviour.

use kafka_coordination::wire::bytes::{Buf, Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiVersionsRequest, ProduceRequest, RequestHeader, ResponseHeader,
};
use kafka_coordination::wire::kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Request,
};
use kafka_coordination_test_broker::TestBroker;
use std::io::{Read, Write};
use std::mem;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

/// Turns the frame of a request into that of its response. `None` closes the connection.
type Handler = dyn Fn(&mut Call<'_>, Bytes) -> Option<Bytes> + Send + Sync;

/// Stands for the key of a `Produce` with `acks=0`, which other hooks do not see.
const NO_ACKS: i16 = -1;

pub(crate) struct Hook {
    /// The API whose requests it handles, or `None` for all.
    key: Option<i16>,
    /// The proxy lists no later version of that API, since its `kafka-protocol` may lack those.
    newest: i16,
    handler: Box<Handler>,
}

impl Hook {
    pub(crate) fn on_frames(
        key: Option<i16>,
        handler: impl Fn(&mut Call<'_>, Bytes) -> Option<Bytes> + Send + Sync + 'static,
    ) -> Self {
        Self { key, newest: i16::MAX, handler: Box::new(handler) }
    }

    pub(crate) fn on<R: Request>(
        handler: impl Fn(&mut Call<'_>, R) -> Option<R::Response> + Send + Sync + 'static,
    ) -> Self {
        let hook = Self::on_frames(Some(R::KEY), move |call, mut frame| {
            let version = call.version;
            // A client sends `ApiVersions` before it knows the versions.
            if R::KEY == ApiVersionsRequest::KEY && version > R::VERSIONS.max {
                return call.forward_frame(&frame);
            }
            let header = RequestHeader::decode(&mut frame, R::header_version(version)).unwrap();
            let response = handler(call, R::decode(&mut frame, version).unwrap())?;
            let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
            let mut frame = BytesMut::new();
            header.encode(&mut frame, R::Response::header_version(version)).unwrap();
            response.encode(&mut frame, version).unwrap();
            Some(frame.freeze())
        });
        Self { newest: R::VERSIONS.max, ..hook }
    }

    /// Makes it a hook for `Produce` with `acks=0`. Its `None` then stands for no response.
    pub(crate) fn without_acks(self) -> Self {
        Self { key: Some(NO_ACKS), ..self }
    }

    /// One mistake that shows in several APIs.
    pub(crate) fn and(self, other: Self) -> Self {
        Self::on_frames(None, move |call, frame| {
            let key = Some((&frame[..2]).get_i16());
            match [&other, &self].into_iter().find(|hook| hook.key.is_none() || hook.key == key) {
                Some(hook) => (hook.handler)(call, frame),
                None => call.forward_frame(&frame),
            }
        })
    }

    /// Handles a request of its API, and forwards any other.
    pub(crate) fn serve(&self, call: &mut Call<'_>, frame: Bytes) -> Option<Bytes> {
        if self.key.is_none_or(|it| it == (&frame[..2]).get_i16()) {
            (self.handler)(call, frame)
        } else {
            call.forward_frame(&frame)
        }
    }

    pub(crate) fn before<R: Request>(
        change: impl Fn(&Call<'_>, &mut R) + Send + Sync + 'static,
    ) -> Self {
        Self::on(move |call, mut request: R| {
            change(call, &mut request);
            call.forward(&request)
        })
    }

    pub(crate) fn after<R: Request>(
        change: impl Fn(&Call<'_>, &R, &mut R::Response) + Send + Sync + 'static,
    ) -> Self {
        Self::on(move |call, request: R| {
            let mut response = call.forward(&request)?;
            change(call, &request, &mut response);
            Some(response)
        })
    }
}

/// What the program's commands have done.
#[derive(Default)]
pub(crate) struct Commands {
    pub(crate) restarts: AtomicUsize,
    pub(crate) writes_fail: AtomicBool,
}

/// The request that a connection serves.
pub(crate) struct Call<'a> {
    pub(crate) version: i16,
    pub(crate) client: TcpStream,
    pub(crate) broker: TcpStream,
    commands: &'a Commands,
}

impl Call<'_> {
    pub(crate) fn restarts(&self) -> usize {
        self.commands.restarts.load(Ordering::SeqCst)
    }

    pub(crate) fn writes_fail(&self) -> bool {
        self.commands.writes_fail.load(Ordering::SeqCst)
    }

    pub(crate) fn forward_frame(&mut self, frame: &[u8]) -> Option<Bytes> {
        write_frame(&mut self.broker, frame)?;
        read_frame(&mut self.broker)
    }

    pub(crate) fn forward<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        self.forward_as(self.version, request)
    }

    pub(crate) fn forward_as<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let header =
            RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, R::header_version(version)).unwrap();
        request.encode(&mut frame, version).unwrap();
        let mut frame = self.forward_frame(&frame)?;
        ResponseHeader::decode(&mut frame, R::Response::header_version(version)).unwrap();
        Some(R::Response::decode(&mut frame, version).unwrap())
    }
}

pub(crate) struct Proxy {
    pub(crate) address: String,
    pub(crate) broker: TestBroker,
    pub(crate) commands: Arc<Commands>,
    pub(crate) has_hooks: bool,
    connections: Mutex<Receiver<JoinHandle<Option<()>>>>,
}

impl Proxy {
    pub(crate) fn start(hooks: impl Into<Vec<Hook>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // A hook can shorten a session below Kafka's minimum.
        let mut broker = TestBroker::builder()
            .config(|it| it.groups = it.groups.clone().with_session_timeouts_ms(1000, 1_800_000))
            .start();
        let behind = broker.add_listener("127.0.0.1:0", ("127.0.0.1", address.port()));
        let (mut hooks, commands): (Vec<Hook>, _) = (hooks.into(), Arc::default());
        let has_hooks = !hooks.is_empty();
        let limits: Vec<_> = hooks.iter().map(|hook| (hook.key, hook.newest)).collect();
        hooks.push(Hook::after(move |_, _: &ApiVersionsRequest, response| {
            for api in &mut response.api_keys {
                let newest = limits.iter().filter(|it| it.0 == Some(api.api_key)).map(|it| it.1);
                api.max_version = newest.fold(api.max_version, i16::min);
            }
        }));
        let shared = Arc::new((hooks, Arc::clone(&commands)));
        let (sender, connections) = mpsc::channel();
        thread::spawn(move || {
            for client in listener.incoming() {
                let shared = Arc::clone(&shared);
                let serve = move || serve(client.unwrap(), behind, &shared.0, &shared.1);
                if sender.send(thread::spawn(serve)).is_err() {
                    return;
                }
            }
        });
        Self {
            address: address.to_string(),
            broker,
            commands,
            has_hooks,
            connections: connections.into(),
        }
    }
}

impl Drop for Proxy {
    /// A hook that panics only closes its connection, which the program may take for the mistake.
    fn drop(&mut self) {
        let connections = mem::replace(self.connections.get_mut().unwrap(), mpsc::channel().1);
        let ended = connections.try_iter().filter(JoinHandle::is_finished);
        let panics = ended.filter_map(|connection| connection.join().err()).count();
        // Without this receiver, the listener ends at its next connection.
        drop(connections);
        _ = TcpStream::connect(&self.address);
        assert!(panics == 0 || thread::panicking(), "a hook has panicked");
    }
}

/// Ends when either side closes its connection.
fn serve(client: TcpStream, behind: SocketAddr, hooks: &[Hook], commands: &Commands) -> Option<()> {
    let mut call = Call { version: 0, client, broker: TcpStream::connect(behind).ok()?, commands };
    loop {
        let request = read_frame(&mut call.client)?;
        let key = (&request[..2]).get_i16();
        call.version = (&request[2..]).get_i16();
        if key == ProduceRequest::KEY && has_no_acks(call.version, request.clone()) {
            match hooks.iter().find(|hook| hook.key == Some(NO_ACKS)) {
                Some(hook) => {
                    let response = (hook.handler)(&mut call, request);
                    response.map_or(Some(()), |it| write_frame(&mut call.client, &it))?;
                }
                None => write_frame(&mut call.broker, &request)?,
            }
            continue;
        }
        let response = match hooks.iter().find(|hook| hook.key.is_none_or(|it| it == key)) {
            Some(hook) => (hook.handler)(&mut call, request),
            None => call.forward_frame(&request),
        };
        write_frame(&mut call.client, &response?)?;
    }
}

fn has_no_acks(version: i16, mut frame: Bytes) -> bool {
    RequestHeader::decode(&mut frame, ProduceRequest::header_version(version)).unwrap();
    ProduceRequest::decode(&mut frame, version).unwrap().acks == 0
}

fn read_frame(stream: &mut TcpStream) -> Option<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
    stream.read_exact(&mut frame).ok()?;
    Some(frame.into())
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> Option<()> {
    stream.write_all(&[&u32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat()).ok()
}

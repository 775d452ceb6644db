//! A client's connection: its frames become calls of `wire::dispatch`.

use crate::broker::Broker;
use crate::logs::NODE_ID;
use crate::state::{Caller, State};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::wire::dispatch::{
    APIS, Call, CallId, CommitCall, Context, DATA_APIS, Exchange, FEATURES, FetchExchange,
    ProduceExchange, ProduceOrder, ProduceOutcome, Reply, api_versions_response, find_coordinator,
    metadata,
};
use kafka_coordination::wire::{Preamble, decode_request, encode_response, kafka_protocol};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse,
    MetadataRequest, MetadataResponse, ProduceRequest, RequestHeader, RequestKind, ResponseKind,
};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{sleep, timeout};

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;
/// `None` for a `Produce` with `acks=0`.
type Response<'a> = BoxFuture<'a, Result<Option<ResponseKind>>>;

const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
const DEFAULT_PARTITIONS: i32 = 3;
const MAX_REQUEST_BYTES: u32 = 16 << 20;
/// A client that stalls within a request keeps its memory from the others for this long.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// How many requests of a connection may wait for their responses.
const MAX_PIPELINED: usize = 16;
/// The APIs that this broker serves in addition to those of `wire::dispatch`.
const OWN_APIS: [(ApiKey, RangeInclusive<i16>); 3] =
    [(ApiKey::Metadata, 1..=12), (ApiKey::ApiVersions, 0..=4), (ApiKey::CreateTopics, 2..=4)];

/// Serves a client until it disconnects or sends an invalid request. The future may be dropped.
///
/// A `Produce` is queued as soon as it is read, so that one put carries all that the client has in
/// flight. Other requests start once the earlier ones have their responses.
pub(crate) async fn serve(
    broker: &Broker,
    stream: impl AsyncRead + AsyncWrite,
    peer: IpAddr,
) -> Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (sender, mut responses) = mpsc::channel::<(Preamble, Response<'_>)>(MAX_PIPELINED);
    let read_requests = async move {
        let mut order = ProduceOrder::default();
        while let Ok(length) = reader.read_u32().await {
            let frame = read_frame(broker, &mut reader, length).await?;
            broker.await_lease().await;
            let preamble = Preamble::read(&frame)?;
            let (header, request) = decode_request(frame)?;
            let handler = Handler { broker, header, peer };
            let response = match request {
                RequestKind::Produce(request) => handler.produce(request, &mut order).await,
                request => handler.respond(request).map(|it| it.map(Some)).boxed(),
            };
            sender.send((preamble, response)).await.or(Err("the responses have ended"))?;
        }
        Result::<()>::Ok(())
    };
    let write_responses = async move {
        while let Some((preamble, response)) = responses.recv().await {
            let Some(response) = response.await? else { continue };
            let mut body = BytesMut::new();
            encode_response(preamble, &response, &mut body)?;
            let length = u32::try_from(body.len())?.to_be_bytes();
            writer.write_all_buf(&mut bytes::Buf::chain(&length[..], body)).await?;
        }
        Ok(())
    };
    tokio::try_join!(read_requests, write_responses).map(drop)
}

/// A request's buffer. A queued batch keeps all of it in memory, also after the response.
struct Frame {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn read_frame(
    broker: &Broker,
    reader: &mut (impl AsyncRead + Unpin),
    length: u32,
) -> Result<Bytes> {
    if length > MAX_REQUEST_BYTES {
        return Err(format!("a request of {length} bytes is too large").into());
    }
    let permit = Arc::clone(&broker.request_bytes).acquire_many_owned(length).await?;
    let mut bytes = vec![0; length.try_into()?];
    timeout(FRAME_TIMEOUT, reader.read_exact(&mut bytes)).await??;
    Ok(Bytes::from_owner(Frame { bytes, _permit: permit }))
}

fn millis(milliseconds: impl Into<i64>) -> Duration {
    Duration::from_millis(milliseconds.into().try_into().unwrap_or(0))
}

struct Handler<'a> {
    broker: &'a Broker,
    header: RequestHeader,
    peer: IpAddr,
}

impl<'a> Handler<'a> {
    fn context<'b>(&'b self, image: &'b ClusterImage) -> Context<'b> {
        Context::new(&self.header, self.peer, image, 1, 1)
    }

    fn with_context<T>(&self, call: impl FnOnce(&Context<'_>) -> T) -> T {
        let image = self.broker.lock().logs.image.clone();
        call(&self.context(&image))
    }

    /// Runs a call, and waits for its reply.
    async fn run(&self, call: Call) -> Reply {
        let start = |call| {
            let (sender, reply) = oneshot::channel();
            self.broker.update(|state| state.start(call, Caller::Client(sender)));
            reply.map(|it| it.unwrap_or_else(|_| ErrorCode::UnknownServerError.into()))
        };
        let Call::Admission(call) = call else { return start(call).await };
        if call.backoff_ms() > 0 {
            sleep(millis(call.backoff_ms())).await;
        }
        let reply = start(call.local_call().into()).await;
        call.finish_local(reply)
    }

    /// Queues the batches. The response waits until they are stored.
    async fn produce(self, request: ProduceRequest, order: &mut ProduceOrder) -> Response<'a> {
        let clock = &self.broker.config.clock;
        let mut exchange =
            self.with_context(|context| order.begin(request, context, clock.timestamp()));
        let mut commits = Vec::new();
        while let Some((id, call)) = exchange.next_call() {
            match call {
                Call::Commit(call) => commits.push((id, call)),
                call => exchange.complete(id, self.run(call).await),
            }
        }
        order.end(&mut exchange, clock.timestamp());
        Box::pin(async move {
            self.await_commits(&mut exchange, commits).await;
            match self.with_context(|context| exchange.into_response(context, 0)) {
                ProduceOutcome::Respond(response) => Ok(Some(response.into())),
                ProduceOutcome::NoResponse => Ok(None),
                ProduceOutcome::Close(_) => Err("a write has failed".into()),
            }
        })
    }

    async fn await_commits(
        &self,
        exchange: &mut ProduceExchange,
        mut commits: Vec<(CallId, CommitCall)>,
    ) {
        let limit = millis(commits.first().map_or(0, |(_, call)| call.timeout_ms()));
        let committed = self.broker.wait(|state| {
            commits.retain(|(id, call)| {
                let reply =
                    state.logs.get_mut(call.partition()).ok().and_then(|it| call.poll(&it.state));
                reply.map(|reply| exchange.complete(*id, reply)).is_none()
            });
            commits.is_empty().then_some(())
        });
        // After the timeout, the exchange reports the partitions that have no reply.
        let _ = timeout(limit, committed).await;
    }

    async fn respond(self, request: RequestKind) -> Result<ResponseKind> {
        let (host, port) = &self.broker.config.advertised;
        Ok(match request {
            RequestKind::Fetch(it) => self.fetch(&it).await.into(),
            RequestKind::ListOffsets(it) => {
                self.exchange(self.with_context(|cx| Exchange::list_offsets(it, cx))).await.into()
            }
            RequestKind::Metadata(it) => self.metadata(&it).await.into(),
            RequestKind::CreateTopics(it) => self.create_topics(it).await.into(),
            RequestKind::ApiVersions(_) => {
                let apis = OWN_APIS.into_iter().chain(DATA_APIS).chain(APIS);
                api_versions_response(self.header.request_api_version, apis, &FEATURES).into()
            }
            RequestKind::FindCoordinator(it) => {
                let this_broker = (NODE_ID, host.as_str(), *port);
                self.with_context(|cx| find_coordinator(it, cx, |_, _| Ok(this_broker))).into()
            }
            it => {
                let exchange = self.with_context(|cx| Exchange::new(it, cx));
                self.exchange(exchange.or(Err("the API is not supported"))?).await
            }
        })
    }

    async fn exchange<R>(&self, mut exchange: Exchange<R>) -> R {
        while let Some((id, call)) = exchange.next_call() {
            let reply = self.run(call).await;
            exchange.complete(id, reply);
        }
        self.with_context(|context| exchange.into_response(context))
    }

    /// While the fetch waits, it looks only at the sizes in the index.
    async fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let (broker, clock) = (self.broker, &self.broker.config.clock);
        let mut fetch = {
            let State { logs, sessions, .. } = &mut *broker.lock();
            FetchExchange::new(request, 0, &self.context(&logs.image), sessions, clock.monotonic())
        };
        loop {
            let stored = broker.stored.notified();
            while let Some(call) = fetch.next_call() {
                match broker.lock().logs.get_mut(call.partition()) {
                    Ok(log) => {
                        if let Some(read) = fetch.start(&call, &log.state) {
                            fetch.available(&call, &log.state, log.available(&read));
                        }
                    }
                    Err(code) => fetch.fail(&call, code),
                }
            }
            while self.read_batches(&mut fetch).await {}
            if fetch.is_ready(clock.monotonic()) {
                let State { logs, sessions, random, .. } = &mut *broker.lock();
                let context = &self.context(&logs.image);
                return fetch
                    .finish(context, sessions, random, 0, clock.monotonic())
                    .into_response();
            }
            let _ = timeout(millis(fetch.deadline().millis_since(clock.monotonic())), stored).await;
            let State { logs, sessions, .. } = &mut *broker.lock();
            fetch.read_again(&self.context(&logs.image), sessions);
        }
    }

    /// Makes all reads that the fetch asks for at once. Returns whether there were any.
    async fn read_batches(&self, fetch: &mut FetchExchange) -> bool {
        let (broker, mut reads) = (self.broker, Vec::new());
        while let Some((call, read)) = fetch.next_read(broker.config.clock.monotonic()) {
            let locations = broker.lock().logs.get_mut(call.partition()).map(|it| it.locate(&read));
            reads.push(async move { (broker.read(locations.unwrap_or_default()).await, call) });
        }
        let has_reads = !reads.is_empty();
        for (buffers, call) in join_all(reads).await {
            match (buffers, broker.lock().logs.get_mut(call.partition())) {
                (Ok(buffers), Ok(log)) => fetch.complete(&call, &log.state, buffers),
                (Err(code), _) | (_, Err(code)) => fetch.fail(&call, code),
            }
        }
        has_reads
    }

    /// Creates the missing topics before it responds, so the client need not ask again.
    async fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let (host, port) = &self.broker.config.advertised;
        let respond = || {
            let (image, brokers) =
                (self.broker.lock().logs.image.clone(), [(NODE_ID, host.as_str(), *port)]);
            let (context, leader) =
                (&self.context(&image), (NODE_ID, self.broker.lock().logs.epoch));
            metadata(request, context, CLUSTER_ID, &brokers, image.topics(), |_, _| Some(leader))
        };
        let (response, missing) = respond();
        if missing.is_empty() {
            return response;
        }
        self.create(missing.iter().map(|it| (it.as_str(), DEFAULT_PARTITIONS)).collect(), false)
            .await;
        respond().0
    }

    async fn create_topics(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let topics = request.topics.iter().map(|it| match it.num_partitions {
            -1 => (it.name.as_str(), DEFAULT_PARTITIONS),
            partitions => (it.name.as_str(), partitions),
        });
        let errors = self.create(topics.collect(), request.validate_only).await;
        let results = request.topics.into_iter().zip(errors).map(|(topic, error)| {
            CreatableTopicResult::default().with_name(topic.name).with_error_code(error.code())
        });
        CreateTopicsResponse::default().with_topics(results.collect())
    }

    /// Returns a result for each name and partition count, once the new topics are stored.
    async fn create(&self, topics: Vec<(&str, i32)>, validate_only: bool) -> Vec<ErrorCode> {
        let errors = self.broker.update(|state| {
            let results =
                topics.iter().map(|&(name, count)| state.create_topic(name, count, validate_only));
            results.map(|it| it.err().unwrap_or(ErrorCode::None)).collect()
        });
        let is_stored =
            |state: &State| topics.iter().all(|(name, _)| !state.new_topics.contains_key(*name));
        self.broker.wait(|state| is_stored(state).then_some(())).await;
        errors
    }
}

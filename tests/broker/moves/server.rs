//! One broker's process: a task for each request that it serves, and for each marker that it sends.

use super::Mistake;
use super::assignment::Assignment;
use super::host::{Broker, Marker};
use super::late_requests::is_dropped_after_close;
use super::logs::Log;
use super::network::{Request, Socket, receive};
use super::world::{SHARDS, Task, World, poll_tasks};
use kafka_coordination::broker::{Shard, TransactionShard};
use kafka_coordination::fetch::{CacheConfig, FetchCache};
use kafka_coordination::transaction::{MarkId, MarkOutcome};
use kafka_coordination::wire::dispatch::{
    AdmissionCall, Call, Context, Exchange, FetchExchange, FetchSessions, ProduceOrder,
    ProduceOutcome, Reply, RequestOrder,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, ProduceRequest, RequestHeader, RequestKind, ResponseKind,
};
use kafka_coordination::wire::transaction::{AdmissionBatch, MarkerBatch};
use kafka_coordination::{ErrorCode, SeededRandom, TopicPartition};
use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::sync::mpsc;

pub(super) struct Process {
    server: Rc<Server>,
    tasks: Vec<Task>,
}

impl Process {
    pub(super) fn new(world: Rc<World>, node: usize) -> Self {
        let broker = RefCell::new(Broker::new(Rc::clone(&world), node));
        Self { server: Rc::new(Server { node, world, broker }), tasks: Vec::new() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn step(&mut self, assignment: &Rc<Assignment>, request: Option<Request>) {
        let broker = &self.server.broker;
        broker.borrow_mut().apply(assignment);
        broker.borrow_mut().poll_all();
        if let Some(request) = request {
            self.tasks.push(Box::pin(Rc::clone(&self.server).serve(request)));
        }
        poll_tasks(&mut self.tasks);
        for marker in mem::take(&mut broker.borrow_mut().outbox) {
            self.tasks.push(Box::pin(Rc::clone(&self.server).send_marker(marker)));
        }
    }
}

struct Server {
    node: usize,
    world: Rc<World>,
    /// A borrow stands for the broker's lock.
    broker: RefCell<Broker>,
}

/// What each call of a request has to check.
struct Origin<'a> {
    header: &'a RequestHeader,
    socket: &'a Socket,
    /// The value of `OwnedLogs::loads` when the request began.
    loads: u64,
}

impl Server {
    async fn serve(self: Rc<Self>, Request { header, body, socket }: Request) {
        let origin = &Origin { header: &header, socket: &socket, loads: self.loads() };
        let (client, image) = ([127, 0, 0, 1].into(), self.broker.borrow().logs.image.clone());
        let context = &Context::new(&header, client, &image, SHARDS, SHARDS);
        let response = match body {
            RequestKind::Produce(it) => self.produce(it, context, origin).await,
            RequestKind::Fetch(it) => self.fetch(&it, context).into(),
            RequestKind::ListOffsets(it) => {
                self.exchange(Exchange::list_offsets(it, context), context, origin).await.into()
            }
            it => {
                // No `RequestOrder` sees a retry on another broker, so this host checks the close. With
                // an order for each request, only that check protects it.
                let mut order = RequestOrder::new(0);
                let exchange = order.accept().begin(it, context, || &mut order).unwrap();
                self.exchange(exchange, context, origin).await
            }
        };
        socket.respond(response);
    }

    async fn exchange<R>(
        &self,
        mut exchange: Exchange<R>,
        context: &Context<'_>,
        origin: &Origin<'_>,
    ) -> R {
        while let Some((id, call)) = exchange.next_call() {
            exchange.complete(id, self.run(call, origin).await);
        }
        exchange.into_response(context)
    }

    async fn produce(
        &self,
        request: ProduceRequest,
        context: &Context<'_>,
        origin: &Origin<'_>,
    ) -> ResponseKind {
        // Each request has a connection of its own.
        let mut order = ProduceOrder::default();
        let mut exchange = order.begin(request, context);
        while let Some((id, call)) = exchange.next_call() {
            exchange.complete(id, self.run(call, origin).await);
        }
        order.end(&mut exchange);
        match exchange.into_response(context, 0) {
            ProduceOutcome::Respond(response) => response.into(),
            other => panic!("{other:?}"),
        }
    }

    /// No fetch of the clients waits, or has a session.
    fn fetch(&self, request: &FetchRequest, context: &Context<'_>) -> FetchResponse {
        let sessions = &mut FetchSessions::new(FetchCache::new(CacheConfig::default()));
        let (logs, now) = (&mut self.broker.borrow_mut().logs, self.world.now());
        let mut fetch = FetchExchange::new(request, 0, context, sessions, now);
        while let Some(call) = fetch.next_call() {
            logs.check_claim(call.partition());
            let Some(Log { state, batches, .. }) = logs.logs.get(call.partition()) else {
                fetch.fail(&call, ErrorCode::NotLeaderOrFollower);
                continue;
            };
            if let Some(read) = fetch.start(&call, state) {
                let batches = batches.range(read.offsets.start..).map(|it| it.1.clone());
                fetch.complete(&call, state, batches);
            }
        }
        fetch.finish(context, sessions, &mut SeededRandom::new(0), 0, now).into_response()
    }

    fn loads(&self) -> u64 {
        let loads = self.broker.borrow().logs.loads;
        if self.world.has(Mistake::UsesLaterLog) { u64::MAX } else { loads }
    }

    async fn run(&self, call: Call, origin: &Origin<'_>) -> Reply {
        if let Call::Admission(call) = call {
            let partition = call.admissions().next().unwrap().partition().clone();
            let reply = self.verify(call).await;
            self.world.move_away_and_back(&partition).await;
            return reply;
        }
        self.world.wait_for_lock(self.node).await;
        let (caller, reply) = mpsc::channel();
        {
            let mut broker = self.broker.borrow_mut();
            if is_dropped_after_close(origin.header) && origin.socket.is_closed() {
                return ErrorCode::RequestTimedOut.into();
            }
            broker.start(call, caller, origin.loads);
            broker.poll_all();
        }
        let reply = receive(&reply, || false).await;
        reply.unwrap_or_else(|| panic!("node {} has dropped a call without a reply", self.node))
    }

    async fn verify(&self, call: AdmissionCall) -> Reply {
        self.world.sleep(call.backoff_ms().into()).await;
        let index = call.local_call().partition().cast_signed();
        let partition = TopicPartition::new(TransactionShard::TOPIC, index);
        let mut batch = AdmissionBatch::default();
        call.admissions().for_each(|admission| batch.push(call.transactional_id(), admission, ()));
        let request = batch.request().into();
        let response = match self.ask(&partition, ApiKey::AddPartitionsToTxn, 5, request).await {
            Some(ResponseKind::AddPartitionsToTxn(response)) => Some(response),
            _ => None,
        };
        call.finish_remote(batch.outcomes(response.as_ref()).map(|((), outcome)| outcome))
    }

    async fn send_marker(self: Rc<Self>, (index, mark, marker, partition): Marker) {
        if self.is_deleted(&partition) {
            let outcome = (partition.topic.as_str(), partition.partition, MarkOutcome::Deleted);
            return self.report(index, mark, [outcome]);
        }
        let mut batch = MarkerBatch::new();
        batch.push(index, mark, marker, partition.clone());
        let request = batch.request().into();
        let response = match self.ask(&partition, ApiKey::WriteTxnMarkers, 2, request).await {
            Some(ResponseKind::WriteTxnMarkers(response)) => Some(response),
            _ => None,
        };
        for (&index, mark, outcomes) in batch.outcomes(response.as_ref()) {
            self.report(index, mark, outcomes);
        }
    }

    /// The transaction may have a topic that is newer than this process's assignment.
    fn is_deleted(&self, partition: &TopicPartition) -> bool {
        self.leader(partition).is_none()
            && self.world.read_assignment(self.node).leader(partition).is_none()
    }

    fn report<'a>(
        &self,
        index: i32,
        mark: MarkId,
        outcomes: impl IntoIterator<Item = (&'a str, i32, MarkOutcome)>,
    ) {
        let mut broker = self.broker.borrow_mut();
        // The shards of a later load ignore this `mark`.
        broker.with_shards(index, |shards, _, env| shards.marked(mark, outcomes, env));
        broker.poll_all();
    }

    fn leader(&self, partition: &TopicPartition) -> Option<i32> {
        self.broker.borrow().assignment.leader(partition)
    }

    /// Sends a request to a partition's leader, even if that is this broker. Gives it up at a move.
    async fn ask(
        &self,
        partition: &TopicPartition,
        api: ApiKey,
        version: i16,
        request: RequestKind,
    ) -> Option<ResponseKind> {
        let leader = self.leader(partition)?;
        let connection = self.world.send(leader, api, version, request);
        let has_moved = || self.leader(partition) != Some(leader);
        let response = connection.receive(has_moved).await;
        // This closes it, so that the former leader drops the request.
        drop(connection);
        response
    }
}

//! Serves `ShareGroupHeartbeat` and the APIs of the share coordinator with `wire::dispatch`, and
//! runs the broker's persister.

use super::requests::{Origin, encode};
use super::{Broker, Bug, InFlightRequest};
use crate::coverage::RareState;
use crate::network::{Context, Node, Request, Response};
use crate::protocol;
use crate::scenario::{OFFSETS_PARTITION, SHARE_PARTITIONS, SHARE_STATE_TOPIC, WRITE_TIMEOUT_MS};
use kafka_coordination::broker::{
    Persister, PersisterOutput, ShareOutput, ShareStateCall, ShareStateOperation,
    ShareStateRequest, ShareStateResponse,
};
use kafka_coordination::metadata::PartitionRegistration;
use kafka_coordination::wire::dispatch::{Call, CallId, Exchange, Reply, RequestOrder};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, TopicIdPartition, partition_of};
use kafka_protocol::messages::{ApiKey, RequestKind};
use std::collections::{BTreeMap, VecDeque};

/// Who gets the result of a call of the persister.
pub(super) enum Caller {
    Groups,
    /// With a copy of the call, for the checker.
    Partitions(ShareStateCall),
    /// Only with an injected bug.
    Nobody,
}

#[derive(Default)]
pub(super) struct ShareState {
    persister: Persister<Caller>,
    exchanges: BTreeMap<RequestId, (Origin, Exchange)>,
    /// The exchange of each call that a shard has not replied to.
    calls: BTreeMap<RequestId, (RequestId, CallId)>,
    replies: VecDeque<(RequestId, Reply)>,
}

impl ShareState {
    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.persister.next_deadline()
    }

    pub(super) fn call(&mut self, call: ShareStateCall, caller: Caller, cx: &Context) {
        self.persister.call(call, caller, cx.now);
    }

    pub(super) fn has_call(&self, request: RequestId) -> bool {
        self.calls.contains_key(&request)
    }

    pub(super) fn reply(&mut self, request: RequestId, reply: impl Into<Reply>) {
        self.replies.push_back((request, reply.into()));
    }
}

impl Broker {
    pub(super) fn serve_exchange(
        &mut self,
        origin: Origin,
        request: RequestKind,
        cx: &mut Context,
    ) {
        if let RequestKind::InitializeShareGroupState(request) = &request {
            let at = self.moment(cx);
            for topic in &request.topics {
                for it in &topic.partitions {
                    let id = TopicIdPartition::new(topic.topic_id.into(), it.partition);
                    cx.checker.shares.initializing(id, it.state_epoch, at);
                }
            }
        }
        // No request of a share coordinator counts as late.
        let (mut order, context) = (RequestOrder::new(0), origin.context(&self.loader));
        let exchange = order.accept().begin(request, &context, || &mut order).unwrap();
        let id = RequestId(cx.unique_id());
        self.share_state.exchanges.insert(id, (origin, exchange));
        self.run_exchange(id, cx);
    }

    /// Starts the next calls of an exchange, and responds if it is complete.
    fn run_exchange(&mut self, id: RequestId, cx: &mut Context) {
        while let Some((call_id, call)) =
            self.share_state.exchanges.get_mut(&id).unwrap().1.next_call()
        {
            let request = RequestId(cx.unique_id());
            self.share_state.calls.insert(request, (id, call_id));
            let (shard, reply) = match call {
                Call::Group(call) => (
                    OFFSETS_PARTITION,
                    self.with_groups(cx, |it, log, _, env| call.start(it, log, request, env)),
                ),
                Call::Share(call) => {
                    let id = TopicIdPartition::new(SHARE_STATE_TOPIC, call.partition() as i32);
                    (
                        id,
                        self.with_shares(id, cx, |it, log, _, env| {
                            call.start(it, log, request, env)
                        }),
                    )
                }
                other => panic!("{other:?}"),
            };
            if let Some(reply) = reply.unwrap_or_else(|error| Some(error.into())) {
                self.share_state.reply(request, reply);
            }
            self.poll_shard(shard, cx);
        }
        if self.share_state.calls.values().all(|it| it.0 != id) {
            let (origin, exchange) = self.share_state.exchanges.remove(&id).unwrap();
            let response = exchange.into_response(&origin.context(&self.loader));
            self.respond_encoded(&origin, encode(origin.preamble, response), cx);
        }
    }

    pub(super) fn execute_share_output(
        &mut self,
        id: TopicIdPartition,
        output: ShareOutput,
        cx: &mut Context,
    ) {
        match output {
            ShareOutput::Respond { request, response } => {
                if response.partitions.iter().any(|it| it.1.is_ok()) {
                    self.check_loaded_records_committed(id, cx);
                }
                self.share_state.reply(request, response);
            }
            ShareOutput::DeleteRecords { before } => {
                // The checker must see the committed records before they are deleted.
                self.check_local_replicas(cx);
                // After a failure, the next prune job catches up.
                let (log, request) = (self.logs.get_mut(&id).unwrap(), RequestId(0));
                let _ =
                    self.replication.delete_records(request, log, before, WRITE_TIMEOUT_MS, cx.now);
            }
        }
    }

    /// Takes one reply of a shard, or one output of the persister. Returns whether there was one.
    pub(super) fn poll_share_state(&mut self, cx: &mut Context) -> bool {
        if let Some((request, reply)) = self.share_state.replies.pop_front() {
            let (id, call_id) = self.share_state.calls.remove(&request).unwrap();
            self.share_state.exchanges.get_mut(&id).unwrap().1.complete(call_id, reply);
            self.run_exchange(id, cx);
            return true;
        }
        let coordinator = |key: &str| {
            let index = partition_of(key, SHARE_PARTITIONS) as i32;
            let partition = self.loader.image().partition(SHARE_STATE_TOPIC, index);
            partition.and_then(PartitionRegistration::leader)
        };
        match self.share_state.persister.poll(cx.now, coordinator) {
            None => return false,
            Some(PersisterOutput::Send { id, broker, request }) => {
                self.send_share_state(id, broker, &request, cx);
            }
            Some(PersisterOutput::Completed { caller: Caller::Groups, result }) => {
                let _ = self.with_groups(cx, |it, _, _, env| it.share_state_completed(result, env));
                self.poll_shard(OFFSETS_PARTITION, cx);
            }
            Some(PersisterOutput::Completed { caller: Caller::Partitions(call), result }) => {
                let request = call.request().clone();
                if request.operation == ShareStateOperation::Write
                    && result == call.complete([Ok(<_>::default())])
                {
                    let (id, state) = &request.partitions[0];
                    cx.checker.shares.stored(*id, state);
                }
                self.with_manager(cx, |it, env| it.state_completed(result, env));
            }
            Some(PersisterOutput::Completed { caller: Caller::Nobody, .. }) => {}
        }
        true
    }

    fn send_share_state(
        &mut self,
        id: RequestId,
        broker: i32,
        request: &ShareStateRequest,
        cx: &mut Context,
    ) {
        let (key, version) = match request.operation {
            ShareStateOperation::Initialize => (ApiKey::InitializeShareGroupState, 0),
            ShareStateOperation::Read => (ApiKey::ReadShareGroupState, 0),
            ShareStateOperation::Write => (ApiKey::WriteShareGroupState, cx.rng.pick(&[0, 1])),
            ShareStateOperation::Delete => (ApiKey::DeleteShareGroupState, 0),
            other => panic!("{other:?}"),
        };
        let message = protocol::encode_kind(key as i16, &request.into(), version, cx);
        let message = Request::Encoded(message);
        self.send(Node::Broker(broker), message, InFlightRequest::ShareState(id), cx);
    }

    pub(super) fn receive_share_state(
        &mut self,
        id: RequestId,
        response: Response,
        cx: &mut Context,
    ) {
        let mut response = protocol::decode(response, cx)
            .map(|it| ShareStateResponse::try_from(it).expect("the response to its request"));
        for (_, result) in response.iter_mut().flat_map(|it| &mut it.partitions) {
            let is_fenced = matches!(result, Err(ErrorCode::FencedLeaderEpoch));
            cx.coverage.reach_if(is_fenced, RareState::ShareLeaderFenced);
            if let Ok(state) = result
                && let Some(first) = state.batches.first()
                && first.first_offset > state.start_offset
            {
                cx.coverage.reach(RareState::ShareStateLoadedWithGap);
                if cx.has_bug(Bug::LoadSkipsGap) {
                    state.start_offset = first.first_offset;
                }
            }
        }
        self.share_state.persister.response(id, response, cx.now);
    }
}

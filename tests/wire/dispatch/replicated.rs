//! `Produce` and `ListOffsets` on logs that are open in a `Replication`.

use super::OK;
use super::data_host::{
    NOW, batch, batch_with, idempotent, partitions, request, response, results, transactional,
};
use super::list_offsets::{Listed, failed, list, listed, search};
use super::produce::next_append;
use bytes::Bytes;
use kafka_coordination::ErrorCode::{
    self, NotEnoughReplicas, NotLeaderOrFollower, OffsetNotAvailable, RequestTimedOut,
    TopicAuthorizationFailed, UnknownServerError,
};
use kafka_coordination::broker::{
    FetchOrigin, LogValidator, MetadataStep, PartitionLog, Replication, ReplicationEffect,
};
use kafka_coordination::fetch::FetchParams;
use kafka_coordination::kraft::log::encode_data_batch;
use kafka_coordination::metadata::record::{
    ConfigRecord, EndpointEntry, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, RemoveTopicRecord, Secret, TopicRecord,
};
use kafka_coordination::metadata::{ClusterImage, MetadataLoader};
use kafka_coordination::partition::ReplicationConfig;
use kafka_coordination::producer::Attempt;
use kafka_coordination::transaction::{ProducerKey, TransactionMarker, TransactionResponse};
use kafka_coordination::wire::dispatch::{
    AppendCall, Call, CallId, Context, Exchange, ProduceExchange, ProduceOrder, ProduceOutcome,
    Reply,
};
use kafka_coordination::{
    LeaderEpochs, Monotonic, RequestId, TopicId, TopicPartition, TransactionVersion,
};
use kafka_protocol::messages::{ProduceRequest, RequestHeader};

const ORDERS: TopicId = TopicId::from_u128(1);
const START: Monotonic = Monotonic::from_millis(0);
const REQUEST: RequestId = RequestId(1);

/// Broker 1, which leads `orders-0`. Broker 2 follows it, and `min.insync.replicas` is 2.
struct Broker {
    loader: MetadataLoader,
    image: ClusterImage,
    replication: Replication,
    log: PartitionLog,
    /// The connection of [`produce`](Self::produce).
    order: ProduceOrder,
}

fn topic_records(topic_id: TopicId) -> Vec<MetadataRecord<'static>> {
    let (replicas, isr) = ((&[1, 2]).into(), (&[1, 2]).into());
    let (name, value) = ("min.insync.replicas".into(), Secret(Some("2".into())));
    vec![
        TopicRecord { name: "orders".into(), topic_id }.into(),
        PartitionRecord { topic_id, replicas, isr, leader: 1, ..Default::default() }.into(),
        ConfigRecord { resource_type: 2, resource_name: "orders".into(), name, value }.into(),
    ]
}

fn new_log() -> PartitionLog {
    PartitionLog::new(TopicPartition::new("orders", 0), <_>::default())
}

fn write(records: Bytes) -> ProduceRequest {
    request([("orders", 0, records)])
}

impl Broker {
    fn new() -> Self {
        let mut replication = Replication::new(ReplicationConfig::default(), 1, 0, START).unwrap();
        replication.set_broker_epoch(1);
        let (loader, image) = (MetadataLoader::new(), ClusterImage::new());
        let mut broker =
            Self { loader, image, replication, log: new_log(), order: ProduceOrder::default() };
        let endpoints = [("INSIDE", 1), ("CLIENTS", 9092)].map(|(name, port)| EndpointEntry {
            name: name.into(),
            host: "host".into(),
            port,
            ..Default::default()
        });
        let brokers = [1, 2].map(|broker_id| RegisterBrokerRecord {
            broker_id,
            broker_epoch: 1,
            end_points: (&endpoints).into(),
            rack: Some("rack".into()),
            fenced: false,
            ..Default::default()
        });
        broker.apply(brokers.map(Into::into).into_iter().chain(topic_records(ORDERS)).collect());
        broker
    }

    fn apply(&mut self, records: Vec<MetadataRecord<'_>>) {
        let values: Vec<_> = records.into_iter().map(|it| it.to_bytes(0).unwrap()).collect();
        let mut bytes = Vec::new();
        encode_data_batch(self.loader.next_offset(), 1, NOW, values, &mut bytes).unwrap();
        self.loader.load_batches(&bytes).unwrap();
        let update = self.loader.publish().unwrap();
        self.image = update.image().clone();
        let Self { replication, log, .. } = self;
        for step in replication.apply(&update, START) {
            match step {
                MetadataStep::Open(change) => {
                    *log = new_log();
                    replication.open(change, log, LeaderEpochs::new(), START).unwrap();
                }
                MetadataStep::Update(change) => replication.update(change, log, START).unwrap(),
                MetadataStep::Remove { reason, .. } => replication.remove(log, reason),
                _ => {}
            }
        }
    }

    fn elect(&mut self, leader: i32, isr: &[i32]) {
        let (topic_id, isr) = (ORDERS, Some(isr.into()));
        self.apply(vec![
            PartitionChangeRecord { topic_id, leader, isr, ..Default::default() }.into(),
        ]);
    }

    fn with_context<T>(&self, version: i16, call: impl FnOnce(Context<'_>) -> T) -> T {
        let header = RequestHeader::default().with_request_api_version(version);
        let context = Context::new(&header, [10, 0, 0, 1].into(), &self.image, 1, 1);
        call(context.with_leader_hints(&self.image, "CLIENTS"))
    }

    fn begin(
        &self,
        version: i16,
        request: ProduceRequest,
    ) -> (ProduceExchange, CallId, AppendCall) {
        let mut exchange =
            self.with_context(version, |it| ProduceOrder::default().begin(request, &it));
        let (id, call) = next_append(&mut exchange);
        (exchange, id, call)
    }

    fn append(&mut self, call: AppendCall) -> (Reply, bool) {
        let mut append = call.validate(&LogValidator::default(), NOW, &mut |_, _| None);
        append.begin_replicated(&self.replication, &mut self.log, REQUEST);
        append.append(&mut self.log, NOW, |_| Ok(()));
        append.finish_replicated(&mut self.replication, &mut self.log, START)
    }

    /// Appends a batch, and checks whether it waits for replication.
    fn produce(&mut self, request: ProduceRequest, must_wait: bool) -> (ProduceExchange, CallId) {
        let mut order = core::mem::take(&mut self.order);
        let mut exchange = self.with_context(12, |it| order.begin(request, &it));
        let (id, call) = next_append(&mut exchange);
        let (reply, waits) = self.append(call);
        exchange.complete(id, reply);
        order.end(&mut exchange);
        self.order = order;
        assert_eq!((waits, exchange.is_complete()), (must_wait, !must_wait));
        assert!(exchange.next_call().is_none());
        (exchange, id)
    }

    fn follower_fetch(&mut self, offset: i64) {
        let (origin, params) = (FetchOrigin::follower(18, 2, 1), FetchParams::new(offset, 1));
        drop(self.replication.read(&mut self.log, &origin, &params, START));
    }

    /// The errors of the `ProduceResponse` effects.
    fn replication_results(&mut self) -> Vec<ErrorCode> {
        let effects = core::iter::from_fn(|| self.replication.poll_effect());
        let errors = effects.filter_map(|effect| match effect {
            ReplicationEffect::ProduceResponse { request: REQUEST, error, .. } => Some(error),
            _ => None,
        });
        errors.collect()
    }

    fn finish(&mut self, (mut exchange, id): (ProduceExchange, CallId)) -> ProduceOutcome {
        self.replication_results().into_iter().for_each(|error| exchange.replicated(id, error));
        assert!(exchange.is_complete());
        self.with_context(12, |context| exchange.into_response(&context, 0))
    }

    fn list(&mut self, replica_id: i32, timestamp: i64) -> Listed {
        let request = list(&[("orders", 0, timestamp)]).with_replica_id(replica_id.into());
        let mut exchange = self.with_context(7, |it| Exchange::list_offsets(request, &it));
        let Some((id, Call::ListOffsets(call))) = exchange.next_call() else { panic!() };
        let found = search(&call, self.log.end_offset());
        exchange.complete(id, call.finish_replicated(&self.replication, &mut self.log, found));
        listed(&self.with_context(7, |context| exchange.into_response(&context)))[0]
    }
}

#[test]
fn acks_all_waits_for_the_follower_and_so_does_a_duplicate() {
    let (mut broker, records) =
        (Broker::new(), batch_with(idempotent(ProducerKey::new(7, 0), 0), 2));
    let first = broker.produce(write(records.clone()), true);
    broker.replication.handle_timeout(START.saturating_add(1_001));
    assert_eq!(results(broker.finish(first)), [(RequestTimedOut, 0)]);

    let duplicate = broker.produce(write(records.clone()), true);
    broker.follower_fetch(1);
    assert_eq!(broker.replication_results(), []);
    broker.follower_fetch(2);
    assert_eq!(results(broker.finish(duplicate)), [(OK, 0)]);

    let committed = broker.produce(write(records), false);
    assert_eq!(results(broker.finish(committed)), [(OK, 0)]);
    let acks_one = broker.produce(write(batch(1)).with_acks(1), false);
    assert_eq!(results(broker.finish(acks_one)), [(OK, 2)]);
}

#[test]
fn the_first_result_of_the_replication_counts_also_before_the_reply() {
    let mut broker = Broker::new();
    let (mut exchange, id, call) = broker.begin(12, write(batch(1)));
    exchange.replicated(id, RequestTimedOut);
    exchange.replicated(id, OK);
    exchange.complete(id, broker.append(call).0);
    exchange.replicated(id, OK);
    assert_eq!(results(broker.finish((exchange, id))), [(RequestTimedOut, 0)]);

    // A second reply to the append is no result of the replication.
    let (mut exchange, id) = broker.produce(write(batch(1)), true);
    exchange.complete(id, OK.into());
    assert!(!exchange.is_complete());
}

/// An unclean election has lost the marker of epoch 0.
#[test]
fn a_verified_transaction_joins_one_whose_marker_is_lost() {
    let mut sole = new_log();
    sole.set_leader_epoch(Some(0));
    for log in [&mut Broker::new().log, &mut sole] {
        for epoch in [0, 1] {
            let bytes = transactional(ProducerKey::new(7, epoch), 0);
            let batch = LogValidator::default().validate(&bytes, 12, NOW, &mut |_, _| None);
            let batch = batch.unwrap();
            let unverified = log.append(&batch, Attempt::WITHOUT_CONNECTION, None, NOW, |_| Ok(()));
            assert_eq!(unverified.map_err(ErrorCode::from), Err(ErrorCode::InvalidTxnState));
            let admission = log.admission(&batch, NOW).unwrap().unwrap();
            let added = TransactionResponse::AddPartitions(Ok(()));
            let admitted = log.finish_admission(admission, added.into()).unwrap();
            log.append(&batch, Attempt::WITHOUT_CONNECTION, Some(admitted), NOW, |_| Ok(()))
                .unwrap();
        }
        assert_eq!(log.producers().first_undecided_offset(), Some(0));
        let marker =
            TransactionMarker::new(ProducerKey::new(7, 2), true, 0, TransactionVersion::V2);
        assert_eq!(log.append_marker(&marker, NOW, |_| Ok(())).unwrap().offsets, 2..3);
        assert_eq!(log.producers().first_undecided_offset(), None);
        assert_eq!(log.aborted_between(0, 3), []);
    }
}

#[test]
fn no_batch_overtakes_one_that_was_refused_for_too_few_replicas() {
    let mut broker = Broker::new();
    let nth = |sequence| write(batch_with(idempotent(ProducerKey::new(7, 0), sequence), 1));
    broker.elect(1, &[1]);
    let refused = broker.produce(nth(0), false);
    assert_eq!(results(broker.finish(refused)), [(NotEnoughReplicas, -1)]);
    broker.elect(1, &[1, 2]);
    let later = broker.produce(nth(1), false);
    assert_eq!(results(broker.finish(later)), [(NotEnoughReplicas, -1)]);
    let retry = broker.produce(nth(0), true);
    broker.follower_fetch(1);
    assert_eq!(results(broker.finish(retry)), [(OK, 0)]);
}

#[test]
fn a_success_is_final_only_once_the_batch_is_replicated() {
    let nth = |sequence| write(batch_with(idempotent(ProducerKey::new(7, 0), sequence), 1));
    for is_replicated in [false, true] {
        let mut broker = Broker::new();
        let first = broker.produce(nth(0), true);
        if is_replicated {
            broker.follower_fetch(1);
            assert_eq!(results(broker.finish(first)), [(OK, 0)]);
        }
        // The log has lost the batch, or has forgotten its producer.
        broker = Broker { order: broker.order, ..Broker::new() };
        let next = broker.produce(nth(1), is_replicated);
        broker.follower_fetch(i64::from(is_replicated));
        let expected = if is_replicated { (OK, 0) } else { (NotEnoughReplicas, -1) };
        assert_eq!(results(broker.finish(next)), [expected]);
    }
}

#[test]
fn acks_all_needs_the_minimum_isr() {
    let mut broker = Broker::new();
    broker.elect(1, &[1]);
    let refused = broker.produce(write(batch(1)), false);
    let refused = &partitions(broker.finish(refused))[0];
    assert_eq!((refused.error_code, refused.log_start_offset), (NotEnoughReplicas.code(), 0));
    let acks_one = broker.produce(write(batch(1)).with_acks(1), false);
    assert_eq!(results(broker.finish(acks_one)), [(OK, 0)]);
}

#[test]
fn a_follower_names_the_leader_from_version_10() {
    let mut broker = Broker::new();
    let waiting = broker.produce(write(batch(1)), true);
    broker.elect(2, &[1, 2]);
    let mut responses = vec![(12, response(broker.finish(waiting)))];
    for version in [9, 10, 13] {
        let mut request = write(batch(1));
        if version == 13 {
            let topic = &mut request.topic_data[0];
            (topic.name, topic.topic_id) = (<_>::default(), ORDERS.into());
        }
        let (mut exchange, id, call) = broker.begin(version, request);
        exchange.complete(id, broker.append(call).0);
        let outcome = broker.with_context(version, |it| exchange.into_response(&it, 0));
        responses.push((version, response(outcome)));
    }
    for (version, response) in responses {
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, NotLeaderOrFollower.code());
        let leader = (*partition.current_leader.leader_id, partition.current_leader.leader_epoch);
        let nodes = response.node_endpoints.iter();
        let nodes: Vec<_> =
            nodes.map(|it| (*it.node_id, &*it.host, it.port, it.rack.as_deref())).collect();
        let hint = ((2, 1), vec![(2, "host", 9092, Some("rack"))]);
        assert_eq!((leader, nodes), if version < 10 { ((-1, -1), vec![]) } else { hint });
    }

    let denied = response(broker.with_context(12, |context| {
        let context = context.with_authorizer(&|_, _| false);
        ProduceOrder::default().begin(write(batch(1)), &context).into_response(&context, 0)
    }));
    let partition = &denied.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, TopicAuthorizationFailed.code());
    assert_eq!((*partition.current_leader.leader_id, denied.node_endpoints.len()), (-1, 0));
}

#[test]
fn a_batch_does_not_reach_a_new_topic_of_the_same_name() {
    let mut broker = Broker::new();
    let (mut exchange, id, call) = broker.begin(12, write(batch(1)).with_acks(1));
    broker.apply(vec![RemoveTopicRecord { topic_id: ORDERS }.into()]);
    broker.apply(topic_records(TopicId::from_u128(2)));
    exchange.complete(id, broker.append(call).0);
    assert_eq!(results(broker.finish((exchange, id))), [(NotLeaderOrFollower, -1)]);
    assert_eq!((broker.log.leader_epoch(), broker.log.end_offset()), (Some(0), 0));
}

#[test]
fn no_offset_is_listed_from_a_new_topic_of_the_same_name() {
    let mut broker = Broker::new();
    let request = list(&[("orders", 0, 5)]).with_replica_id(2.into());
    let mut exchange = broker.with_context(7, |it| Exchange::list_offsets(request, &it));
    let Some((id, Call::ListOffsets(call))) = exchange.next_call() else { panic!() };
    let found = search(&call, 3);
    broker.apply(vec![RemoveTopicRecord { topic_id: ORDERS }.into()]);
    broker.apply(topic_records(TopicId::from_u128(2)));
    drop(broker.produce(write(batch(3)), true));
    exchange.complete(id, call.finish_replicated(&broker.replication, &mut broker.log, found));
    let response = broker.with_context(7, |context| exchange.into_response(&context));
    assert_eq!(listed(&response), [failed(NotLeaderOrFollower)]);
}

#[test]
fn a_step_that_bypasses_the_replication_fails() {
    for begins in [false, true] {
        let mut broker = Broker::new();
        let (mut exchange, id, call) = broker.begin(12, write(batch(1)).with_acks(1));
        let mut append = call.validate(&LogValidator::default(), NOW, &mut |_, _| None);
        if begins {
            append.begin_replicated(&broker.replication, &mut broker.log, REQUEST);
        }
        assert_eq!(append.append(&mut broker.log, NOW, |_| Ok(())).is_some(), begins);
        exchange.complete(id, append.finish(&broker.log));
        assert_eq!(results(broker.finish((exchange, id))), [(UnknownServerError, -1)]);
    }
    let broker = Broker::new();
    let response = broker.with_context(7, |context| {
        let mut exchange = Exchange::list_offsets(list(&[("orders", 0, -1)]), &context);
        let Some((id, Call::ListOffsets(call))) = exchange.next_call() else { panic!() };
        exchange.complete(id, call.finish(&broker.log, None));
        exchange.into_response(&context)
    });
    assert_eq!(listed(&response), [failed(UnknownServerError)]);
}

#[test]
fn a_new_leader_lists_no_latest_offset_below_the_start_of_its_epoch() {
    let mut broker = Broker::new();
    drop(broker.produce(write(batch(3)), true));
    broker.follower_fetch(2);
    let results = [-1, -2, 5, 15].map(|timestamp| broker.list(-1, timestamp));
    assert_eq!(results, [(OK, -1, 2, 0), (OK, -1, 0, 0), (OK, 10, 1, 0), failed(OK)]);

    broker.elect(1, &[1, 2]);
    let results = [-1, -2, 5, 15].map(|timestamp| broker.list(-1, timestamp));
    let unsure = failed(OffsetNotAvailable);
    assert_eq!(results, [unsure, (OK, -1, 0, 0), (OK, 10, 1, 0), unsure]);
    assert_eq!([broker.list(2, -1), broker.list(2, -3)], [(OK, -1, 3, 1), (OK, 20, 2, 0)]);

    broker.elect(2, &[1, 2]);
    assert_eq!(
        [broker.list(-1, -1), broker.list(-2, -1)],
        [failed(NotLeaderOrFollower), (OK, -1, 3, 2)]
    );
}

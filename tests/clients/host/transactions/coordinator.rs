//! The transaction coordinator, on a thread of its own. It knows of the partitions only by messages.

use kafka_coordination::producer::VerificationRequest;
use kafka_coordination::transaction::{
    AddPartitions, MarkId, MarkOutcome, ProducerKey, TopicPartitions, TransactionConfig,
    TransactionCoordinator, TransactionEnv, TransactionMarker, TransactionOutput,
    TransactionResponse, TransactionWrite, decode_transaction_key,
};
use kafka_coordination::wire::kafka_protocol::messages::{RequestKind, ResponseKind};
use kafka_coordination::wire::transaction::{
    AddPartitionsReply, added_partitions, end_transaction, end_transaction_response,
    init_producer_id, init_producer_id_response,
};
use kafka_coordination::{
    Clock, ErrorCode, RequestId, SystemClock, TopicName, TopicPartition, TransactionVersion,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

pub(super) enum Input {
    /// A client's request, with its version.
    Request(Box<RequestKind>, i16, Sender<ResponseKind>),
    Verify(TopicPartition, VerificationRequest),
    Marked(TopicPartition, MarkId, ErrorCode),
    Restart,
    /// These two have a transactional id.
    RestartAfterRecord(String),
    CountRestarts(String, Sender<usize>),
}

pub(super) enum Output {
    Verified(TopicPartition, VerificationRequest, Result<(), ErrorCode>),
    Marker(TopicPartition, MarkId, TransactionMarker),
}

/// Who waits for a response.
enum Requester {
    Client(Box<RequestKind>, i16, Sender<ResponseKind>),
    Partition(TopicPartition, VerificationRequest),
}

struct Coordinator {
    state: TransactionCoordinator,
    epoch: i32,
    /// The records of `__transaction_state`, which outlast a restart.
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    outputs: Sender<Output>,
    waiting: BTreeMap<RequestId, Requester>,
    /// The transactional ids whose next record causes a restart, and how many each has caused.
    traps: BTreeSet<String>,
    restarts: BTreeMap<String, usize>,
}

pub(super) fn spawn(version: TransactionVersion) -> (Sender<Input>, Receiver<Output>) {
    let ((sender, inputs), (outputs, receiver)) = (mpsc::channel(), mpsc::channel());
    // The first load.
    sender.send(Input::Restart).unwrap();
    thread::spawn(move || {
        let state = TransactionCoordinator::new(TransactionConfig::default(), 0);
        let (epoch, log, waiting, traps, restarts) = Default::default();
        Coordinator { state, epoch, log, outputs, waiting, traps, restarts }.run(&inputs, version);
    });
    (sender, receiver)
}

impl Coordinator {
    fn run(&mut self, inputs: &Receiver<Input>, transaction_version: TransactionVersion) {
        let clock = SystemClock::new();
        // The number of a turn is its request id, and its unused producer id.
        for turn in 0..u32::MAX {
            let ms = self
                .state
                .next_deadline()
                .map_or(i64::MAX, |it| it.millis_since(clock.monotonic()));
            let input = inputs.recv_timeout(Duration::from_millis(ms.try_into().unwrap_or(0)));
            let (now, time, producer_id) =
                (clock.monotonic(), clock.timestamp(), &mut Some(Ok(turn.into())));
            let env = &mut TransactionEnv { now, time, transaction_version, producer_id };
            match input {
                Ok(input) => self.handle(RequestId(turn.into()), input, env),
                Err(RecvTimeoutError::Timeout) => self.state.handle_timeout(env),
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.execute_outputs(env);
        }
    }

    fn handle(&mut self, id: RequestId, input: Input, env: &mut TransactionEnv<'_>) {
        match input {
            Input::Request(request, version, to) => {
                self.begin_request(id, &request, version, env);
                self.waiting.insert(id, Requester::Client(request, version, to));
            }
            Input::Verify(key, request) => {
                let add = AddPartitions {
                    transactional_id: &request.transactional_id,
                    producer: ProducerKey::new(request.producer_id, request.producer_epoch),
                    partitions: &[TopicPartitions {
                        topic: &key.topic,
                        partitions: &[key.partition],
                    }],
                    client_version: TransactionVersion::V2,
                };
                if request.is_verify_only {
                    let outcome = self.state.verify_one(&add).map_err(|it| it.code());
                    self.send(Output::Verified(key, request, outcome));
                } else {
                    self.state.add_partitions(id, &add, env);
                    self.waiting.insert(id, Requester::Partition(key, request));
                }
            }
            Input::Marked(key, mark, code) => {
                let outcome = (key.topic.as_str(), key.partition, MarkOutcome::Answered(code));
                self.state.marked(mark, [outcome], env);
            }
            Input::Restart => self.restart(env),
            Input::RestartAfterRecord(id) => assert!(self.traps.insert(id)),
            Input::CountRestarts(id, to) => to.send(*self.restarts.entry(id).or_default()).unwrap(),
        }
    }

    fn begin_request(
        &mut self,
        id: RequestId,
        request: &RequestKind,
        version: i16,
        env: &mut TransactionEnv<'_>,
    ) {
        match request {
            RequestKind::InitProducerId(request) => {
                let init = init_producer_id(request).unwrap().expect("a transactional id");
                self.state.init_producer_id(id, &init, env);
            }
            RequestKind::AddPartitionsToTxn(request) => {
                let added = added_partitions(request, version).next().unwrap();
                let names = added.check(|name, _| Ok(TopicName::from(name))).unwrap();
                self.state.add_partitions(id, &added.request(&added.partitions(&names)), env);
            }
            RequestKind::EndTxn(request) => {
                self.state.end_transaction(id, &end_transaction(request, version), env);
            }
            other => panic!("not served: {other:?}"),
        }
    }

    fn execute_outputs(&mut self, env: &mut TransactionEnv<'_>) {
        while let Some(output) = self.state.poll() {
            match output {
                TransactionOutput::Append(write) => self.append(&write, env),
                TransactionOutput::Respond { request, response } => self.respond(request, response),
                TransactionOutput::WriteMarker { mark, marker, partition } => {
                    self.send(Output::Marker(partition, mark, marker));
                }
            }
        }
    }

    fn append(&mut self, write: &TransactionWrite, env: &mut TransactionEnv<'_>) {
        let base_offset = self.end_offset();
        self.log.extend(write.records().map(|(key, value)| (key.into(), value.map(Into::into))));
        let mut ids = write.records().map(|(key, _)| decode_transaction_key(key).unwrap());
        if let Some(id) = ids.find_map(|it| self.traps.take(it)) {
            *self.restarts.entry(id).or_default() += 1;
            return self.restart(env);
        }
        self.state.appended_at(write.id(), Ok(base_offset), env);
        self.state.committed(self.end_offset(), env);
    }

    fn respond(&mut self, id: RequestId, response: TransactionResponse) {
        let (request, version, to) = match (self.waiting.remove(&id).unwrap(), response) {
            (Requester::Client(request, version, to), _) => (request, version, to),
            (Requester::Partition(key, request), TransactionResponse::AddPartitions(result)) => {
                return self.send(Output::Verified(key, request, result.map_err(|it| it.code())));
            }
            _ => panic!("a partition gets {response:?}"),
        };
        let response = match (response, *request) {
            (TransactionResponse::InitProducerId(result), _) => {
                init_producer_id_response(result.map_err(|it| it.code()), version).into()
            }
            (TransactionResponse::AddPartitions(result), RequestKind::AddPartitionsToTxn(it)) => {
                let mut reply = AddPartitionsReply::new(&it, version);
                reply.answer(0, result.map_err(|it| it.code()));
                reply.finish().into()
            }
            (TransactionResponse::EndTransaction(result), _) => {
                end_transaction_response(result.map_err(|it| it.code()), version).into()
            }
            other => panic!("the response is not that of the request: {other:?}"),
        };
        // The connection may be closed.
        _ = to.send(response);
    }

    /// The requests that wait get `NOT_COORDINATOR`.
    fn restart(&mut self, env: &mut TransactionEnv<'_>) {
        self.state.close();
        self.execute_outputs(env);
        self.epoch += 1;
        self.state = TransactionCoordinator::new(TransactionConfig::default(), self.epoch);
        for (key, value) in &self.log {
            self.state.replay(key, value.as_deref()).unwrap();
        }
        self.state.loaded_at(self.end_offset(), self.end_offset(), env);
    }

    fn end_offset(&self) -> i64 {
        self.log.len().try_into().unwrap()
    }

    fn send(&self, output: Output) {
        // The program may be about to end.
        _ = self.outputs.send(output);
    }
}

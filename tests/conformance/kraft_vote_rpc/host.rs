//! A host (the broker code around a replica) that keeps the log in memory and immediately executes
//! every effect, that is, every action that the replica requests.

use super::{RecordedRandom, messages};
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::message::{BatchContent, LogBatch};
use kafka_coordination::kraft::{
    Correlation, Persist, Replica, ReplicaAppendError, ReplicaConfig, ReplicaEffect, Storage,
};
use serde_json::{Value, json};

/// A batch of the log.
#[derive(Clone, Copy)]
pub(super) struct Batch {
    pub(super) base_offset: i64,
    pub(super) last_offset: i64,
    pub(super) epoch: i32,
    pub(super) control: bool,
}

/// The outputs of the replica in a step.
#[derive(Default)]
pub(super) struct Outputs {
    pub(super) sent: Vec<Value>,
    pub(super) responses: Vec<Value>,
    pub(super) leader_changes: Vec<Value>,
    pub(super) persisted: Vec<Persist>,
}

pub(super) struct Host {
    pub(super) replica: Replica,
    log: Vec<Batch>,
    now: Monotonic,
    outputs: Outputs,
    /// The requests that were sent since the last `take_outputs`, with their destination ids.
    unreported_requests: Vec<(i32, Correlation, Value)>,
    /// The requests that were sent, in order, with their destination ids.
    sent: Vec<(i32, Correlation)>,
    /// The election state that was persisted last.
    pub(super) stored: Option<Persist>,
    /// The API and version of each received request, in order.
    pub(super) received: Vec<(String, i16)>,
}

impl Host {
    pub(super) fn start(
        config: ReplicaConfig,
        storage: Storage,
        log: Vec<Batch>,
        random: &mut RecordedRandom,
        now: Monotonic,
    ) -> Result<Self, String> {
        let replica = Replica::start(config, storage, random, now);
        Ok(Self {
            replica: replica.map_err(|error| error.to_string())?,
            log,
            now,
            outputs: Outputs::default(),
            unreported_requests: Vec::new(),
            sent: Vec::new(),
            stored: None,
            received: Vec::new(),
        })
    }

    pub(super) fn now(&self) -> Monotonic {
        self.now
    }

    pub(super) fn advance(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
    }

    pub(super) fn end_offset(&self) -> i64 {
        self.log.last().map_or(0, |batch| batch.last_offset + 1)
    }

    /// The epoch of the last batch; 0 if there is none.
    pub(super) fn last_epoch(&self) -> i32 {
        self.log.last().map_or(0, |batch| batch.epoch)
    }

    /// Appends records in the replica's epoch.
    pub(super) fn append(&mut self, count: usize) -> Result<i64, ReplicaAppendError> {
        let epoch = self.replica.epoch();
        let records = vec![bytes::Bytes::from_static(b"value"); count];
        let last_offset = self.replica.prepare_append(epoch, records, self.now)?;
        self.replica.schedule_append(self.now)?;
        Ok(last_offset)
    }

    /// Runs the timers, as the first part of a step. Returns the milliseconds until the replica's
    /// next deadline.
    pub(super) fn poll(&mut self, random: &mut RecordedRandom) -> Option<i64> {
        self.replica.handle_timeout(random, self.now);
        self.execute_effects(random);
        self.replica.next_deadline().map(|deadline| deadline.millis_since(self.now))
    }

    /// Returns the base offset of the batch that contains `offset`.
    pub(super) fn batch_base_offset(&self, offset: i64) -> i64 {
        let batch = self.log.iter().find(|batch| batch.last_offset >= offset);
        batch.map_or(offset, |batch| batch.base_offset.min(offset))
    }

    /// Returns the batches starting with the batch that contains `from`.
    pub(super) fn read(&self, from: i64) -> Value {
        let batches = self.log.iter().filter(|batch| batch.last_offset >= from).map(|batch| {
            json!({
                "base_offset": batch.base_offset,
                "last_offset": batch.last_offset,
                "epoch": batch.epoch,
                "control": batch.control,
            })
        });
        batches.collect()
    }

    /// The destination id and the correlation id of a request that was sent.
    pub(super) fn sent_request(&self, number: usize) -> Result<(i32, Correlation), String> {
        self.sent.get(number).copied().ok_or_else(|| format!("request {number} was not sent"))
    }

    pub(super) fn execute_effects(&mut self, random: &mut RecordedRandom) {
        while let Some(effect) = self.replica.poll_effect() {
            match effect {
                ReplicaEffect::Persist(persist) => {
                    self.stored = Some(persist.clone());
                    self.outputs.persisted.push(persist);
                }
                ReplicaEffect::Send { correlation, to, request } => {
                    let (api, data) = messages::request_value(&request);
                    let address = json!({"id": to.id, "host": to.host.as_str(), "port": to.port});
                    let value = json!({"to": address, "api": api, "data": data});
                    self.unreported_requests.push((to.id, correlation, value));
                }
                ReplicaEffect::Reply { request, reply } => {
                    let data = messages::reply(self, request, &reply);
                    self.outputs.responses.push(json!({"to_request": request.0, "data": data}));
                }
                ReplicaEffect::Append(LogBatch { base_offset, last_offset, epoch, content }) => {
                    assert_eq!(base_offset, self.end_offset(), "appends continue the log");
                    let control = matches!(
                        content,
                        BatchContent::Control(_) | BatchContent::Encoded { control: Some(_), .. }
                    );
                    self.log.push(Batch { base_offset, last_offset, epoch, control });
                }
                ReplicaEffect::Flush { end_offset } => {
                    self.replica.flushed(end_offset, random, self.now);
                }
                ReplicaEffect::Truncate { end_offset } => {
                    self.log.retain(|batch| batch.last_offset < end_offset);
                    self.replica.truncated(self.end_offset(), random, self.now);
                }
                ReplicaEffect::Deliver { to, .. } => self.replica.applied(to, random, self.now),
                ReplicaEffect::LoadSnapshot(id) => {
                    self.replica.applied(id.offset, random, self.now);
                }
                ReplicaEffect::LeaderChanged { leader_id, epoch } => {
                    let change = json!({"leader_id": leader_id, "epoch": epoch});
                    self.outputs.leader_changes.push(change);
                }
                ReplicaEffect::StartEpoch { .. } | ReplicaEffect::HighWatermark(_) => {}
                effect => panic!("{effect:?} is not part of these vectors"),
            }
        }
    }

    /// The outputs since the last call, in the order of the vectors.
    pub(super) fn take_outputs(&mut self) -> Outputs {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.unreported_requests.sort_by_key(|(to, correlation, _)| (*to, *correlation));
        for (to, correlation, mut value) in self.unreported_requests.drain(..) {
            value["n"] = json!(self.sent.len());
            self.sent.push((to, correlation));
            outputs.sent.push(messages::normalised_message(&value));
        }
        outputs.responses.sort_by_key(|response| response["to_request"].as_i64());
        outputs.responses = outputs.responses.iter().map(messages::normalised_message).collect();
        outputs
    }
}

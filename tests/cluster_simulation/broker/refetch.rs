//! A follower's copy of its leader's log, which replaces a log that compaction has overtaken.

use super::{Broker, InFlightRequest};
use crate::contents::has_missed_deletion;
use crate::coverage::RareState;
use crate::network::{Context, Node, Response};
use crate::protocol;
use crate::scenario::REPLICA_LAG_MAX_MS;
use crate::storage::Storage;
use kafka_coordination::broker::Refetch;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::partition::fetched_partitions;
use kafka_coordination::{Monotonic, TopicIdPartition};
use kafka_protocol::messages::ResponseKind;

pub(super) struct LogCopy {
    refetch: Refetch,
    storage: Storage,
    /// When its last request times out.
    deadline: Monotonic,
}

impl Broker {
    /// Begins, continues or finishes the copy of each log that needs one.
    pub(super) fn poll_refetches(&mut self, cx: &mut Context) {
        // A leader that crashes does not respond. The example broker then closes the connection.
        self.in_flight
            .retain(|_, it| !matches!(it, InFlightRequest::Refetch(it) if it.deadline <= cx.now));
        let ids = self.logs.iter().filter(|it| it.1.needs_refetch()).map(|it| *it.0);
        for id in ids.collect::<Vec<_>>() {
            let is_own =
                |it: &_| matches!(it, InFlightRequest::Refetch(it) if it.refetch.id() == id);
            if self.in_flight.values().any(is_own) {
                continue;
            }
            let log = self.logs.get_mut(&id).unwrap();
            let copy =
                self.copies.remove(&id).filter(|it| it.refetch.is_current(log)).or_else(|| {
                    let refetch = self.replication.begin_refetch(log, cx.time())?;
                    Some(Box::new(LogCopy {
                        refetch,
                        storage: Storage::default(),
                        deadline: cx.now,
                    }))
                });
            let Some(mut copy) = copy else { continue };
            if let Some(request) = copy.refetch.request() {
                let request = protocol::encode(request, cx.scenario.replica_fetch_version, cx);
                let leader = Node::Broker(copy.refetch.leader_id());
                copy.deadline = cx.now.saturating_add(REPLICA_LAG_MAX_MS);
                self.send(leader, request, InFlightRequest::Refetch(copy), cx);
            } else if copy.refetch.has_caught_up(log) {
                self.replace_log(id, cx, |broker, cx| broker.finish_refetch(id, *copy, cx));
            } else {
                self.copies.insert(id, copy);
            }
        }
    }

    /// After an error the copy is dropped, and the next poll begins another.
    pub(super) fn receive_refetch(
        &mut self,
        mut copy: Box<LogCopy>,
        response: Response,
        cx: &mut Context,
    ) {
        let Ok(ResponseKind::Fetch(response)) = protocol::decode(response, cx) else { return };
        let LogCopy { refetch, storage, .. } = &mut *copy;
        let appended = fetched_partitions(&response).try_for_each(|(_, records)| {
            refetch.append_fetched(&records, cx.time(), |it, _| storage.push(it.bytes().to_vec()))
        });
        if appended.is_ok() {
            self.copies.insert(refetch.id(), copy);
        }
    }

    fn finish_refetch(&mut self, id: TopicIdPartition, copy: LogCopy, cx: &mut Context) {
        let LogCopy { mut refetch, storage: mut copied, .. } = copy;
        let (log, storage) =
            (self.logs.get_mut(&id).unwrap(), self.disk.logs.get_mut(&id).unwrap());
        let appended =
            storage.batches_from(refetch.end_offset()).iter().try_for_each(|(_, bytes)| {
                let batch = RecordBatch::read(bytes).unwrap();
                refetch.append_own(&batch, cx.time(), |_| copied.push(bytes.to_vec()))
            });
        if appended.is_err() || !refetch.can_replace(log) {
            return;
        }
        let epochs = self.replication.partition(log).unwrap().log().epochs();
        storage.epochs = refetch.merged_epochs(epochs);
        storage.replace_batches(copied);
        self.replication.finish_refetch(refetch, log).unwrap();
        cx.coverage.reach(RareState::OvertakenLogReplaced);
        // A gap that `crates/broker/docs/cluster.md` states.
        if has_missed_deletion(storage, cx.checker.log(id)) {
            cx.checker.end_without_violation();
        }
    }

    /// Ends the run at a gap that `crates/broker/docs/cluster.md` states: a replica is elected before its log is
    /// replaced, and serves deleted keys or aborted records, as Kafka's does.
    pub(super) fn check_elected_logs(&self, cx: &mut Context) {
        let mut leading = self.logs.iter().filter(|it| it.1.leader_epoch().is_some());
        if leading.any(|(id, _)| self.disk.logs[id].awaits_refetch) {
            cx.coverage.reach(RareState::OvertakenLogElected);
            cx.checker.end_without_violation();
        }
    }
}

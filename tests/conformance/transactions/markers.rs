//! Sends transaction markers to partition leaders.

use super::coordinator::{Owner, Replay};
use super::listing::names;
use super::topic_partition;
use crate::fields::{Fields, integer};
use crate::value::error_code;
use kafka_coordination::TopicPartition;
use kafka_coordination::transaction::{MarkId, MarkOutcome, TransactionMarker};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A marker that is queued or in flight.
#[derive(Clone)]
pub(super) struct PendingMarker {
    pub(super) owner: Owner<MarkId>,
    pub(super) marker: TransactionMarker,
    pub(super) partitions: Vec<TopicPartition>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Leader {
    Broker(i64),
    /// The partition has no leader, or the leader's node is unknown.
    Unknown,
}

impl Replay {
    pub(super) fn set_leaders(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let is_offline = step.find("offline") == Some(&Value::Bool(true));
        let broker = step.find("broker").unwrap_or(&Value::Null);
        for partition in step.list("partitions")? {
            let partition = topic_partition(partition)?;
            if is_offline || *broker == -1 {
                self.leaders.insert(partition, Leader::Unknown);
            } else if broker.is_null() {
                self.leaders.remove(&partition);
            } else {
                self.leaders.insert(partition, Leader::Broker(integer(broker)?));
            }
        }
        Ok(())
    }

    pub(super) fn complete_marker(
        &mut self,
        sent: &PendingMarker,
        outcome: impl Fn(&TopicPartition) -> Result<MarkOutcome, String>,
    ) -> Result<(), String> {
        let outcomes =
            sent.partitions.iter().map(|it| Ok((it.topic.as_str(), it.partition, outcome(it)?)));
        let outcomes: Vec<_> = outcomes.collect::<Result<_, String>>()?;
        let Owner { partition, epoch, name } = sent.owner;
        self.with(partition, epoch, |coordinator, env| coordinator.marked(name, outcomes, env));
        Ok(())
    }

    pub(super) fn on_markers_response(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let errors = step.value("errors")?;
        for sent in self.sends.remove(&step.integer("send")?).unwrap_or_default() {
            let of_producer = &errors[sent.marker.producer.id.to_string()];
            self.complete_marker(&sent, |partition| {
                let error = of_producer[partition.to_string()].as_str();
                let error = error.ok_or_else(|| format!("no response for {partition}"))?;
                Ok(MarkOutcome::Answered(error_code(error)?))
            })?;
        }
        Ok(())
    }

    /// Sends the markers whose leader is known, in one request per broker. Markers for deleted
    /// partitions complete immediately.
    pub(super) fn send(&mut self) -> Vec<Value> {
        let mut brokers: BTreeMap<i64, Vec<PendingMarker>> = BTreeMap::new();
        let mut still_waiting = Vec::new();
        while let Some(sent) = self.waiting.pop() {
            let mut deleted = Vec::new();
            for partition in &sent.partitions {
                let one = PendingMarker { partitions: vec![partition.clone()], ..sent.clone() };
                match self.leaders.get(partition) {
                    None => deleted.push(partition.clone()),
                    Some(Leader::Unknown) => still_waiting.push(one),
                    Some(&Leader::Broker(broker)) => brokers.entry(broker).or_default().push(one),
                }
            }
            let deleted = PendingMarker { partitions: deleted, ..sent };
            self.complete_marker(&deleted, |_| Ok(MarkOutcome::Deleted))
                .expect("there is an outcome");
        }
        self.waiting = still_waiting;

        let mut sends = Vec::new();
        for (broker, mut markers) in brokers {
            let key = |sent: &PendingMarker| (sent.owner.partition, sent.owner.name);
            markers.sort_by_key(key);
            markers.dedup_by(|next, first| {
                let is_same = key(next) == key(first);
                if is_same {
                    first.partitions.append(&mut next.partitions);
                }
                is_same
            });
            let values: Vec<Value> = markers.iter().map(marker_value).collect();
            self.sent += 1;
            let number = self.sent;
            self.sends.insert(number, markers);
            sends.push(json!({"send": number, "broker": broker, "markers": values}));
        }
        sends
    }
}

/// Merges the markers of each request that differ only in their partitions.
pub(super) fn merge_markers(mut sends: Value) -> Value {
    for send in sends.as_array_mut().into_iter().flatten() {
        let mut joined: BTreeMap<String, (Value, Vec<String>)> = BTreeMap::new();
        for marker in send["markers"].as_array().into_iter().flatten() {
            let mut one = marker.clone();
            let partitions = std::mem::take(&mut one["partitions"]);
            let partitions = partitions.as_array().into_iter().flatten();
            let partitions = partitions.filter_map(Value::as_str).map(str::to_owned);
            joined.entry(one.to_string()).or_insert((one, Vec::new())).1.extend(partitions);
        }
        let markers = joined.into_values().map(|(mut marker, mut partitions)| {
            partitions.sort();
            marker["partitions"] = partitions.into();
            marker
        });
        send["markers"] = markers.collect();
    }
    sends
}

fn marker_value(sent: &PendingMarker) -> Value {
    json!({
        "producer_id": sent.marker.producer.id,
        "producer_epoch": sent.marker.producer.epoch,
        "commit": sent.marker.commit,
        "coordinator_epoch": sent.marker.coordinator_epoch,
        "transaction_version": sent.marker.transaction_version.level(),
        "partitions": names(&sent.partitions),
    })
}

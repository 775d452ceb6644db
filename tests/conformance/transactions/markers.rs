//! Sends transaction markers to partition leaders.

use super::coordinator::{Origin, Replay};
use super::listing::partition_names;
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
    pub(super) origin: Origin<MarkId>,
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
        pending_marker: &PendingMarker,
        outcome: impl Fn(&TopicPartition) -> Result<MarkOutcome, String>,
    ) -> Result<(), String> {
        let outcomes = pending_marker
            .partitions
            .iter()
            .map(|it| Ok((it.topic.as_str(), it.partition, outcome(it)?)));
        let outcomes: Vec<_> = outcomes.collect::<Result<_, String>>()?;
        let Origin { partition, epoch, local_id } = pending_marker.origin;
        self.with_coordinator(partition, epoch, |coordinator, env| {
            coordinator.marked(local_id, outcomes, env);
        });
        Ok(())
    }

    pub(super) fn on_markers_response(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let errors = step.value("errors")?;
        for pending_marker in
            self.marker_requests.remove(&step.integer("send")?).unwrap_or_default()
        {
            let producer_errors = &errors[pending_marker.marker.producer.id.to_string()];
            self.complete_marker(&pending_marker, |partition| {
                let error = producer_errors[partition.to_string()].as_str();
                let error = error.ok_or_else(|| format!("no response for {partition}"))?;
                Ok(MarkOutcome::Answered(error_code(error)?))
            })?;
        }
        Ok(())
    }

    /// Sends the markers whose leader is known, in one request per broker. Markers for deleted
    /// partitions complete immediately.
    pub(super) fn send_markers(&mut self) -> Vec<Value> {
        let mut brokers: BTreeMap<i64, Vec<PendingMarker>> = BTreeMap::new();
        let mut still_waiting = Vec::new();
        while let Some(pending_marker) = self.queued_markers.pop() {
            let mut deleted = Vec::new();
            for partition in &pending_marker.partitions {
                let one =
                    PendingMarker { partitions: vec![partition.clone()], ..pending_marker.clone() };
                match self.leaders.get(partition) {
                    None => deleted.push(partition.clone()),
                    Some(Leader::Unknown) => still_waiting.push(one),
                    Some(&Leader::Broker(broker)) => brokers.entry(broker).or_default().push(one),
                }
            }
            let deleted = PendingMarker { partitions: deleted, ..pending_marker };
            self.complete_marker(&deleted, |_| Ok(MarkOutcome::Deleted))
                .expect("there is an outcome");
        }
        self.queued_markers = still_waiting;

        let mut marker_requests = Vec::new();
        for (broker, mut markers) in brokers {
            let key = |pending_marker: &PendingMarker| {
                (pending_marker.origin.partition, pending_marker.origin.local_id)
            };
            markers.sort_by_key(key);
            markers.dedup_by(|next, first| {
                let is_same = key(next) == key(first);
                if is_same {
                    first.partitions.append(&mut next.partitions);
                }
                is_same
            });
            let values: Vec<Value> = markers.iter().map(marker_value).collect();
            self.marker_request_count += 1;
            let number = self.marker_request_count;
            self.marker_requests.insert(number, markers);
            marker_requests.push(json!({"send": number, "broker": broker, "markers": values}));
        }
        marker_requests
    }
}

/// Merges the markers of each request that differ only in their partitions.
pub(super) fn merge_markers(mut marker_requests: Value) -> Value {
    for request in marker_requests.as_array_mut().into_iter().flatten() {
        let mut merged: BTreeMap<String, (Value, Vec<String>)> = BTreeMap::new();
        for marker in request["markers"].as_array().into_iter().flatten() {
            let mut shared = marker.clone();
            let partitions = std::mem::take(&mut shared["partitions"]);
            let partitions = partitions.as_array().into_iter().flatten();
            let partitions = partitions.filter_map(Value::as_str).map(str::to_owned);
            merged.entry(shared.to_string()).or_insert((shared, Vec::new())).1.extend(partitions);
        }
        let markers = merged.into_values().map(|(mut marker, mut partitions)| {
            partitions.sort();
            marker["partitions"] = partitions.into();
            marker
        });
        request["markers"] = markers.collect();
    }
    marker_requests
}

fn marker_value(pending_marker: &PendingMarker) -> Value {
    json!({
        "producer_id": pending_marker.marker.producer.id,
        "producer_epoch": pending_marker.marker.producer.epoch,
        "commit": pending_marker.marker.commit,
        "coordinator_epoch": pending_marker.marker.coordinator_epoch,
        "transaction_version": pending_marker.marker.transaction_version.level(),
        "partitions": partition_names(&pending_marker.partitions),
    })
}

//! `DescribeTransactions` and `ListTransactions`.

use super::coordinator::Replay;
use crate::fields::{Fields, integer};
use kafka_coordination::transaction::{TransactionError, TransactionFilter, TransactionState};
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};
use serde_json::{Value, json};

impl Replay {
    pub(super) fn describe(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let id = step.string("transactional_id")?;
        let found = if id.is_empty() { Err(TransactionError::NoId.code()) } else { self.route(id) };
        let entry = found.and_then(|(partition, epoch)| {
            let coordinator = self.coordinators.at(partition, epoch);
            let coordinator = coordinator.ok_or(ErrorCode::NotCoordinator)?;
            coordinator.describe(id).cloned().map_err(|error| error.code())
        });
        self.responses.push(match entry {
            Ok(entry) => json!({
                "error": "NONE",
                "state": entry.values.state.name(),
                "producer_id": entry.values.producer_id,
                "producer_epoch": entry.values.producer_epoch,
                "timeout_ms": entry.values.timeout_ms,
                "start_ms": entry.values.started.as_millis(),
                "partitions": partition_names(&entry.partitions),
            }),
            Err(error) => json!({
                "error": error.name(), "state": "", "producer_id": 0, "producer_epoch": 0,
                "timeout_ms": 0, "start_ms": 0, "partitions": [],
            }),
        });
        Ok(())
    }

    pub(super) fn list(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let producer_ids: Vec<i64> =
            step.list("producer_ids_filter")?.iter().map(integer).collect::<Result<_, _>>()?;
        let names = step.list("states")?.iter().filter_map(Value::as_str);
        let (mut states, mut unknown) = (Vec::new(), Vec::new());
        for name in names {
            match TransactionState::from_name(name) {
                Some(state) => states.push(state),
                None => unknown.push(name),
            }
        }
        unknown.sort_unstable();
        let has_filter = !states.is_empty() || !unknown.is_empty();
        let duration: i64 = step.integer("duration_ms")?;
        let pattern = step.value("pattern")?.as_str().filter(|pattern| !pattern.is_empty());
        let response = |error: &str, listed: Vec<Value>| json!({"error": error, "unknown_states": unknown, "transactions": listed});
        if self.coordinators.is_loading() {
            self.responses.push(json!({
                "error": "COORDINATOR_LOAD_IN_PROGRESS", "unknown_states": [], "transactions": [],
            }));
            return Ok(());
        }
        let pattern = pattern.map(|it| regex::Regex::new(&format!("^(?:{it})$"))).transpose();
        let Ok(pattern) = pattern else {
            self.responses.push(json!({"error": "INVALID_REGULAR_EXPRESSION"}));
            return Ok(());
        };
        let matches = |id: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(id));
        let filter = TransactionFilter {
            producer_ids: &producer_ids,
            states: has_filter.then_some(&states),
            longer_than_ms: (duration >= 0).then_some(duration),
            matches: Some(&matches),
        };
        let mut transactions = Vec::new();
        let now = Timestamp::from_millis(self.now);
        for (_, _, coordinator) in self.coordinators.ready() {
            let listed = coordinator.list(&filter, now).map_err(|error| error.to_string())?;
            let rows = listed.map(|(id, producer, state)| json!([id, producer.id, state.name()]));
            transactions.extend(rows);
        }
        transactions.sort_by_key(|it| it[0].as_str().map(str::to_owned));
        self.responses.push(response("NONE", transactions));
        Ok(())
    }
}

pub(super) fn partition_names(partitions: &[TopicPartition]) -> Vec<String> {
    partitions.iter().map(ToString::to_string).collect()
}

//! Recognises the steps in which the crate fixes a Kafka defect that the vectors record.

use super::coordinator::Replay;
use crate::fields::{Fields, integer};
use kafka_coordination::transaction::{ProducerKey, TransactionState, TransactionValues};
use serde_json::Value;

/// Kafka keeps a new transactional id whose first write fails. The comparison continues without
/// that id.
pub(super) const FAILED_FIRST_WRITE: &str = "a refused first write leaves no id";

/// The vectors reload a partition through an election or resignation with a stale coordinator
/// epoch.
pub(super) const STALE_EPOCH: &str = "a stale election or resignation is ignored";

/// An `InitProducerId` without an expected producer id rotates an exhausted producer id. The record
/// format of transaction version 0 has no previous producer id, so at that version only the
/// in-memory entry differs, once the record is written.
pub(super) const PRODUCER_ID_ROTATION: &str =
    "a successor does not record the previous producer id";

const EXHAUSTED_EPOCH: i16 = i16::MAX - 1;

/// Whether Kafka's transaction metadata `entry` belongs to a transactional id whose first write
/// failed.
pub(super) fn has_failed_first_write(entry: &Value) -> bool {
    entry["producer_epoch"] == -1 && entry["pending"].is_null()
}

impl Replay {
    /// Returns the name of the deviation that allows this step to differ, based on the state before
    /// the step.
    pub(super) fn possible_deviation(
        &mut self,
        step: &Fields<'_>,
    ) -> Result<Option<&'static str>, String> {
        let id = step.find("transactional_id").and_then(Value::as_str).unwrap_or_default();
        let sees_failed_first_write = match step.string("op")? {
            "init_producer_id" => {
                let expected = match (step.find("producer_id"), step.find("producer_epoch")) {
                    (Some(id), Some(epoch)) => {
                        Some(ProducerKey::new(integer(id)?, integer(epoch)?))
                    }
                    _ => None,
                };
                let entry = self.coordinators.find(id).ok().and_then(|it| it.describe(id).ok());
                return Ok(
                    entry.and_then(|entry| init_producer_id_deviation(&entry.values, expected))
                );
            }
            "end_txn" if self.is_commit_without_partitions(id, step)? => {
                return Ok(Some("a commit without partitions is written"));
            }
            "list" | "expire_transactional_ids" => {
                self.entries.values().any(has_failed_first_write)
            }
            _ => self.entries.get(id).is_some_and(has_failed_first_write),
        };
        Ok(sees_failed_first_write.then_some(FAILED_FIRST_WRITE))
    }

    /// Whether this `EndTxn` of transaction version 2 commits, with the current epoch, while no
    /// transaction is open.
    fn is_commit_without_partitions(
        &mut self,
        id: &str,
        step: &Fields<'_>,
    ) -> Result<bool, String> {
        let producer =
            ProducerKey::new(step.integer("producer_id")?, step.integer("producer_epoch")?);
        let entry = self.coordinators.find(id).ok().and_then(|it| it.describe(id).ok());
        Ok(step.boolean("commit")?
            && step.integer::<u8>("client_version")? == 2
            && entry
                .is_some_and(|it| it.values.producer() == producer && it.values.state.may_expire()))
    }

    /// Returns the producer id that Kafka has kept for the transactional id of this
    /// `InitProducerId`, and that the crate has to allocate again.
    pub(super) fn kept_producer_id(&mut self, step: &Fields<'_>) -> Result<Option<i64>, String> {
        let id = step.find("transactional_id").and_then(Value::as_str).unwrap_or_default();
        match self.entries.get(id) {
            Some(entry)
                if has_failed_first_write(entry) && step.string("op")? == "init_producer_id" =>
            {
                self.recreated.insert(id.to_owned());
                integer(&entry["producer_id"]).map(Some)
            }
            _ => Ok(None),
        }
    }
}

fn init_producer_id_deviation(
    values: &TransactionValues,
    expected: Option<ProducerKey>,
) -> Option<&'static str> {
    let Some(expected) = expected else {
        let is_rotated = values.producer_epoch >= EXHAUSTED_EPOCH && values.state.may_expire();
        return is_rotated.then_some(PRODUCER_ID_ROTATION);
    };
    if values.state == TransactionState::Ongoing {
        return (expected != values.producer()).then_some("a fenced producer aborts nothing");
    }
    let is_complete =
        matches!(values.state, TransactionState::CompleteCommit | TransactionState::CompleteAbort);
    let is_bumped = is_complete
        && values.client_version.raises_epoch()
        && expected.epoch.checked_add(1) == Some(values.producer_epoch);
    let is_rotated = values.previous_producer_id != values.producer_id
        && (expected.epoch, values.producer_epoch) == (EXHAUSTED_EPOCH, 0);
    let is_retry = values.last_producer_epoch == -1 && (is_bumped || is_rotated);
    is_retry.then_some("a retry is recognized after a load")
}

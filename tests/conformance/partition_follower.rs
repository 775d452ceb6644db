//! The follower of a partition: the operations that the follower's vectors have in addition to
//! those in `partition_leader`.

use crate::fields::{Fields, check_eq, integer};
use crate::partition_leader::{Replay, error_string, flag, optional, optional_list, pair, replay};
use crate::runner::VectorSuite;
use crate::value::{columns, error_code};
use kafka_coordination::partition::{
    FetchPosition, FetchedBatch, FetchedPartition, ListOffsetsTarget, PendingFetch,
    PendingListOffsets,
};
use kafka_coordination::{ErrorCode, OffsetAndEpoch};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "partition_follower", excluded_files: &[], replay };

#[derive(Default)]
pub(crate) struct InFlight {
    fetches: BTreeMap<i32, PendingFetch>,
    /// The partitions of each leader's fetch session, built only from the incremental changes.
    sessions: BTreeMap<i32, BTreeMap<i32, Value>>,
    pub(crate) list_offsets: Option<PendingListOffsets>,
}

impl Replay<'_> {
    pub(crate) fn run_follower_operation(
        &mut self,
        op: &str,
        step: &Fields<'_>,
    ) -> Result<Option<Value>, String> {
        let leader = step.integer("leader")?;
        if op == "fetch_request" {
            return self.fetch_request(leader).map(Some);
        }
        let fetch = self.in_flight.fetches.remove(&leader).ok_or("no fetch is in flight")?;
        if op == "fetch_failed" {
            self.manager.fail_fetch(fetch, self.now);
            return Ok(None);
        }
        let mut targets = Vec::new();
        for entry in optional_list(step, "partitions")? {
            let entry = Fields::of(entry)?;
            targets.extend(self.handle_fetched_partition(&fetch, &entry)?);
            entry.check_all_read()?;
        }
        self.manager.finish_fetch(fetch, ErrorCode::None, self.now);
        Ok((!targets.is_empty()).then(|| json!({"asked": targets})))
    }

    fn fetch_request(&mut self, leader: i32) -> Result<Value, String> {
        let Some((fetch, partitions)) = self.manager.begin_fetch(leader, self.now) else {
            return Ok(json!([]));
        };
        self.in_flight.fetches.insert(leader, fetch);
        let session = self.in_flight.sessions.entry(leader).or_default();
        for (id, _) in partitions.removed() {
            session.remove(&id.partition).ok_or("removed, but not in the session")?;
        }
        session.extend(partitions.changed().map(position));
        check_eq("the incremental session", &partitions.all().map(position).collect(), &*session)?;
        Ok(session.values().cloned().collect())
    }

    /// Handles one partition of a fetch response. Returns the targets of the `ListOffsets` requests
    /// that the follower sent.
    fn handle_fetched_partition(
        &mut self,
        fetch: &PendingFetch,
        entry: &Fields<'_>,
    ) -> Result<Vec<&'static str>, String> {
        let diverging = entry.find("diverging").map(pair).transpose()?;
        let response = FetchedPartition {
            error: error_code(entry.find("error").and_then(Value::as_str).unwrap_or("NONE"))?,
            high_watermark: optional(entry, "high_watermark")?.unwrap_or(-1),
            log_start_offset: optional(entry, "log_start")?.unwrap_or(-1),
            diverging_epoch: diverging.map(|(epoch, end)| OffsetAndEpoch::new(end, epoch as i32)),
        };
        let mut batches = Vec::new();
        let is_corrupt = flag(entry, "corrupt");
        for batch in optional_list(entry, "batches")? {
            let [base, last, epoch] = columns(batch)?;
            batches.push(FetchedBatch {
                base_offset: integer(base)?,
                last_offset: integer(last)?,
                leader_epoch: integer(epoch)?,
                is_valid: !(is_corrupt && batches.is_empty()),
            });
        }
        let (latest, earliest) = (entry.find("latest"), entry.find("earliest"));
        let mut targets = Vec::new();
        let Ok(key) = self.key(entry) else { return Ok(targets) };
        let mut update =
            self.manager.handle_fetch_response(fetch, key, &response, batches, self.now);
        loop {
            if let Some(update) = update {
                self.manager.log_updated(update).map_err(error_string)?;
            }
            self.execute_effects(None)?;
            let Some(request) = self.in_flight.list_offsets.take() else { return Ok(targets) };
            let (name, value) = match request.target() {
                ListOffsetsTarget::Latest => ("latest", latest),
                ListOffsetsTarget::Earliest => ("earliest", earliest),
            };
            targets.push(name);
            let result = match value.ok_or("no response to ListOffsets")? {
                Value::String(error) => Err(error_code(error)?),
                offset => Ok(integer(offset)?),
            };
            update = self.manager.handle_list_offsets_response(request, result, self.now);
        }
    }
}

fn position(position: FetchPosition<'_>) -> (i32, Value) {
    let mut value = json!({
        "partition": position.id.partition,
        "offset": position.fetch_offset,
        "log_start": position.log_start_offset,
        "leader_epoch": position.current_leader_epoch,
    });
    if let Some(epoch) = position.last_fetched_epoch {
        value["last_epoch"] = epoch.into();
    }
    (position.id.partition, value)
}

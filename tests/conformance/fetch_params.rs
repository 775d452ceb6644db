//! What the vectors of both sides of a fetch session share.

use crate::fields::integer;
use crate::value::optional_integer;
use kafka_coordination::fetch::FetchParams;
use serde_json::Value;

/// Reads the fetch parameters of a tuple: the five columns after topic id, topic name and
/// partition.
pub(crate) fn fetch_params(columns: &[Value; 8]) -> Result<FetchParams, String> {
    let [_, _, _, offset, log_start_offset, max_bytes, leader_epoch, last_fetched_epoch] = columns;
    Ok(FetchParams {
        fetch_offset: integer(offset)?,
        log_start_offset: integer(log_start_offset)?,
        max_bytes: integer(max_bytes)?,
        leader_epoch: optional_integer(leader_epoch)?,
        last_fetched_epoch: optional_integer(last_fetched_epoch)?,
    })
}

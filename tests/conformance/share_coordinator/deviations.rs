//! Recognises, from Kafka's records alone, the steps in which the crate has a repair that the
//! vectors do not label.

use crate::share_host::Record;
use kafka_coordination::broker::ShareCoordinatorConfig;

const SNAPSHOT: [u8; 2] = [0, 0];
const UPDATE: [u8; 2] = [0, 1];

/// The rule by which the crate may write other records than `expected`, after those of `log`.
pub(super) fn rule(
    op: &str,
    log: &[Record],
    expected: &[Record],
    config: &ShareCoordinatorConfig,
) -> Option<&'static str> {
    if op == "timer" {
        let ends_with_update = |record| since_snapshot(log, record).0 > 0;
        let has_cold_snapshots = expected.iter().any(|it| snapshot(it).is_some());
        return (!has_cold_snapshots && log.iter().any(ends_with_update))
            .then_some("update_after_cold_snapshot");
    }
    let all = [log, expected].concat();
    (log.len()..).zip(expected).find_map(|(offset, record)| {
        let (state_epoch, start_offset) = snapshot(record)?;
        let (updates, previous) = since_snapshot(&all[..offset], record);
        if op == "initialize" {
            (start_offset == -1 && previous?.0 == state_epoch).then_some("late_initialization")
        } else {
            (updates < config.updates_per_snapshot).then_some("update_count_survives_snapshot")
        }
    })
}

/// The state epoch and the start offset, if the record is a snapshot.
fn snapshot((key, value): &Record) -> Option<(i32, i64)> {
    let value = value.as_ref().filter(|_| key.starts_with(&SNAPSHOT))?;
    let state_epoch = i32::from_be_bytes(*value[6..].first_chunk()?);
    Some((state_epoch, i64::from_be_bytes(*value[14..].first_chunk()?)))
}

/// How many updates of a record's share partition end the log, and the snapshot before them.
fn since_snapshot(log: &[Record], (key, _): &Record) -> (u32, Option<(i32, i64)>) {
    let mut own = log.iter().rev().filter(|it| it.0[2..] == key[2..]).peekable();
    let updates = std::iter::from_fn(|| own.next_if(|it| it.0.starts_with(&UPDATE))).count();
    (updates as u32, own.next().and_then(snapshot))
}

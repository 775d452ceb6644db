//! What the vectors of a stored log share.

use crate::fields::{Fields, integer};
use crate::pins;
use crate::value::columns;
use kafka_coordination::log::LogConfig;
use serde_json::Value;

/// Reads the topic configs that `fields` has. The caller checks that none is left unread.
pub(crate) fn log_config(fields: &Fields<'_>) -> Result<LogConfig, String> {
    fn set<T: TryFrom<i64>>(fields: &Fields<'_>, key: &str, target: &mut T) -> Result<(), String> {
        if fields.find(key).is_some() {
            *target = fields.integer(key)?;
        }
        Ok(())
    }
    let mut config = LogConfig::default();
    (config.delete, config.compact) = (false, false);
    for policy in fields.string("cleanup.policy")?.split(',').map(str::trim) {
        match policy {
            "delete" => config.delete = true,
            "compact" => config.compact = true,
            "" => {}
            _ => return Err(format!("unknown policy {policy}")),
        }
    }
    set(fields, "segment.bytes", &mut config.segment_bytes)?;
    set(fields, "segment.ms", &mut config.segment_ms)?;
    set(fields, "segment.index.bytes", &mut config.segment_index_bytes)?;
    set(fields, "index.interval.bytes", &mut config.index_interval_bytes)?;
    set(fields, "min.compaction.lag.ms", &mut config.min_compaction_lag_ms)?;
    set(fields, "max.compaction.lag.ms", &mut config.max_compaction_lag_ms)?;
    set(fields, "delete.retention.ms", &mut config.delete_retention_ms)?;
    if let Some(bytes) = fields.find("retention.bytes") {
        config.retention_bytes = u64::try_from(integer::<i64>(bytes)?).ok();
    }
    if let Some(ms) = fields.find("retention.ms") {
        config.retention_ms = Some(integer(ms)?).filter(|ms| *ms >= 0);
    }
    if let Some(ratio) = fields.find("min.cleanable.dirty.ratio") {
        config.min_cleanable_dirty_ratio = ratio.as_f64().ok_or("the ratio is not a number")?;
    }
    Ok(config)
}

/// A tuple of `N` integers.
pub(crate) fn integers<const N: usize>(tuple: &Value) -> Result<[i64; N], String> {
    let mut integers = [0; N];
    for (target, column) in integers.iter_mut().zip(columns::<N>(tuple)?) {
        *target = integer(column)?;
    }
    Ok(integers)
}

/// The list `key`, of tuples of `N` integers.
pub(crate) fn rows<const N: usize>(
    fields: &Fields<'_>,
    key: &str,
) -> Result<Vec<[i64; N]>, String> {
    fields.list(key)?.iter().map(integers).collect()
}

/// What the crate must give for a step: Kafka's result, or the repaired one if the step names one
/// of `repairs`.
pub(crate) fn expected<'a>(step: &Fields<'a>, repairs: &[&str]) -> Result<&'a Value, String> {
    let kafka = step.value("expect")?;
    if step.find("repair").is_none() {
        return Ok(kafka);
    }
    let (repair, fixed) = (step.string("repair")?, step.value("expect_fixed")?);
    for rule in repair.split(',').map(str::trim) {
        if !repairs.contains(&rule) {
            return Err(format!("unknown repair {rule}"));
        }
        pins::report_deviation(rule);
    }
    Ok(fixed)
}
